//! Where the value of a setting is stored, which values are valid, and how it is parsed.

use std::{fmt, ops::RangeInclusive, time::Duration};

/// The value of a setting in `C`. As text, times are in milliseconds and may have decimals.
pub(super) enum Field<C> {
    Time { at: fn(&mut C) -> &mut Duration, ms: RangeInclusive<u64> },
    Bytes { at: fn(&mut C) -> &mut usize, range: RangeInclusive<usize> },
    Level { at: fn(&mut C) -> &mut i32, range: RangeInclusive<i32>, or: Option<i32> },
    Flag { at: fn(&mut C) -> &mut bool },
    Text { at: fn(&mut C) -> &mut String },
    MaybeText { at: fn(&mut C) -> &mut Option<String> },
    List { at: fn(&mut C) -> &mut Vec<String> },
    Word { read: fn(&mut C, &str) -> bool, show: fn(&C) -> &'static str, words: fn() -> String },
}

/// A value that is written as a word. If several words mean the same value, the first is its name.
pub(super) trait Word: Clone + PartialEq + 'static {
    const WORDS: &'static [(&'static str, Self)];

    fn word(&self) -> &'static str {
        Self::WORDS.iter().find(|(_, value)| value == self).map_or("custom", |(word, _)| word)
    }

    /// Parses a word into `self`. Returns whether the word is known.
    fn read(&mut self, text: &str) -> bool {
        let found = Self::WORDS.iter().find(|(word, _)| word.eq_ignore_ascii_case(text));
        found.map(|(_, value)| *self = value.clone()).is_some()
    }

    fn words() -> String {
        Self::WORDS.iter().map(|(word, _)| *word).collect::<Vec<_>>().join(", ")
    }
}

/// How many bytes one unit of a property's number stands for. librdkafka has properties in KiB, whose names
/// say so.
fn unit(property: &str) -> usize {
    if property.ends_with(".kbytes") { 1024 } else { 1 }
}

impl<C> Field<C> {
    /// Parses the value of a property.
    ///
    /// # Errors
    /// A description of the valid values, such as "a number of bytes from 1 to 9".
    pub(super) fn read(&self, config: &mut C, property: &str, text: &str) -> Result<(), String> {
        let read = match self {
            Self::Time { at, .. } => milliseconds(text).map(|time| *at(config) = time),
            Self::Bytes { at, .. } => {
                let number = text.parse().ok();
                let bytes = number.and_then(|number: usize| number.checked_mul(unit(property)));
                bytes.map(|bytes| *at(config) = bytes)
            }
            Self::Level { at, .. } => text.parse().ok().map(|level| *at(config) = level),
            Self::Flag { at } => text.to_ascii_lowercase().parse().ok().map(|flag| *at(config) = flag),
            Self::Text { at } => Some(text).filter(|it| !it.is_empty()).map(|it| *at(config) = it.into()),
            Self::MaybeText { at } => {
                *at(config) = Some(text.to_owned()).filter(|it| !it.is_empty());
                Some(())
            }
            Self::List { at } => {
                let elements = text.split(',').map(|element| element.trim().to_owned());
                *at(config) = elements.filter(|element| !element.is_empty()).collect();
                Some(())
            }
            Self::Word { read, .. } => read(config, text).then_some(()),
        };
        let in_range = read.is_some() && self.is_valid(config);
        if in_range { Ok(()) } else { Err(self.demand(unit(property)).to_string()) }
    }

    /// Whether the value is valid.
    pub(super) fn is_valid(&self, config: &mut C) -> bool {
        match self {
            Self::Time { at, ms } => {
                let time = *at(config);
                (Duration::from_millis(*ms.start())..=Duration::from_millis(*ms.end())).contains(&time)
            }
            Self::Bytes { at, range } => range.contains(at(config)),
            Self::Level { at, range, or } => {
                let level = *at(config);
                range.contains(&level) || *or == Some(level)
            }
            Self::Text { at } => !at(config).is_empty(),
            Self::Flag { .. } | Self::MaybeText { .. } | Self::List { .. } | Self::Word { .. } => true,
        }
    }

    /// A description of the valid values. Sizes are in units of `unit` bytes.
    pub(super) fn demand(&self, unit: usize) -> Demand<'_, C> {
        Demand { field: self, unit }
    }

    /// The value as text.
    pub(super) fn show(&self, config: &mut C) -> String {
        match self {
            Self::Time { at, .. } => format!("{:?}", at(config)),
            Self::Bytes { at, .. } => at(config).to_string(),
            Self::Level { at, .. } => at(config).to_string(),
            Self::Flag { at } => at(config).to_string(),
            Self::Text { at } => at(config).clone(),
            Self::MaybeText { at } => at(config).clone().unwrap_or_default(),
            Self::List { at } => at(config).join(","),
            Self::Word { show, .. } => show(config).to_owned(),
        }
    }
}

/// A description of the valid values of a setting.
pub(super) struct Demand<'a, C> {
    field: &'a Field<C>,
    unit: usize,
}

impl<C> fmt::Display for Demand<'_, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.field {
            Field::Time { ms, .. } => {
                write!(f, "a number of milliseconds from {} to {}", ms.start(), ms.end())
            }
            Field::Bytes { range, .. } => {
                let (least, most) = (range.start().div_ceil(self.unit), range.end() / self.unit);
                let unit = if self.unit == 1 { "bytes" } else { "KiB" };
                match *range.end() {
                    usize::MAX => write!(f, "a number of {unit}, at least {least}"),
                    _ => write!(f, "a number of {unit} from {least} to {most}"),
                }
            }
            Field::Level { range, or, .. } => {
                write!(f, "a number from {} to {}", range.start(), range.end())?;
                or.map_or(Ok(()), |or| write!(f, ", or {or}"))
            }
            Field::Flag { .. } => f.write_str("true or false"),
            Field::Text { .. } => f.write_str("a non-empty string"),
            Field::MaybeText { .. } => f.write_str("a string, or empty"),
            Field::List { .. } => f.write_str("a comma-separated list"),
            Field::Word { words, .. } => write!(f, "one of {}", words()),
        }
    }
}

/// Parses a time, to the microsecond.
fn milliseconds(text: &str) -> Option<Duration> {
    let (whole, part) = text.split_once('.').unwrap_or((text, "0"));
    let micros: u64 = format!("{part:0<3}").get(..3)?.parse().ok()?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let whole = (is_number(whole) && is_number(part)).then_some(whole)?;
    Duration::from_millis(whole.parse().ok()?).checked_add(Duration::from_micros(micros))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_may_have_decimals() {
        for (text, micros) in
            [("0", 0), ("5", 5_000), ("0.5", 500), ("1.0009", 1_000), ("900000", 900_000_000), ("7.", 0)]
        {
            let expected = (text != "7.").then(|| Duration::from_micros(micros));
            assert_eq!(milliseconds(text), expected, "{text}");
        }
        for text in ["", "-1", "+1", ".5", "1e3", "1.x", "1.5.5", "5ms", "1.é", "99999999999999999999"] {
            assert_eq!(milliseconds(text), None, "{text}");
        }
    }
}
