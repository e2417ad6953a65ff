//! Avro's logical types. One that is unknown or does not fit its value is ignored, as the specification requires.

use std::f64::consts::LOG10_2;

use base64::{Engine, engine::general_purpose::STANDARD};
use num_bigint::BigInt;

use super::{put_bytes, put_long};
use crate::{error::Invalid, input::Input, json::Json, json::node::Node, readable};

const DAY_SECONDS: i64 = 86_400;
/// The maximum digits of a decimal that is encoded. The conversion takes quadratic time.
const DIGITS_MAX: u32 = 1000;

/// The times carry their number of units per second.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Logical {
    None,
    Date,
    Time(i64),
    Timestamp(i64),
    LocalTimestamp(i64),
    Decimal { scale: i64, precision: u32 },
    BigDecimal,
    Uuid,
    Duration,
}

impl Logical {
    pub fn of(schema: &Node) -> Self {
        let text = |key: &str| schema[key].as_str().unwrap_or_default();
        let precision = || schema["precision"].as_i64()?.try_into().ok();
        let size = || schema["size"].as_i64();
        match (text("type"), text("logicalType")) {
            ("int", "date") => Self::Date,
            ("int", "time-millis") => Self::Time(1000),
            ("long", "time-micros") => Self::Time(1_000_000),
            ("long", "timestamp-millis") => Self::Timestamp(1000),
            ("long", "timestamp-micros") => Self::Timestamp(1_000_000),
            ("long", "timestamp-nanos") => Self::Timestamp(1_000_000_000),
            ("long", "local-timestamp-millis") => Self::LocalTimestamp(1000),
            ("long", "local-timestamp-micros") => Self::LocalTimestamp(1_000_000),
            ("long", "local-timestamp-nanos") => Self::LocalTimestamp(1_000_000_000),
            ("bytes" | "fixed", "decimal") => {
                schema.get("scale").map_or(Some(0), Node::as_i64).map_or(Self::None, |scale| Self::Decimal {
                    scale,
                    precision: precision().unwrap_or(DIGITS_MAX),
                })
            }
            ("bytes", "big-decimal") => Self::BigDecimal,
            ("fixed", "uuid") if size() == Some(16) => Self::Uuid,
            ("fixed", "duration") if size() == Some(12) => Self::Duration,
            _ => Self::None,
        }
    }

    /// The mistake in a standard logical type, if it has one.
    pub fn mistake(schema: &Node) -> Option<&'static str> {
        let name = schema["logicalType"].as_str()?;
        let is_time = matches!(
            name.rsplit_once('-'),
            Some(("time" | "timestamp" | "local-timestamp", "millis" | "micros" | "nanos"))
        );
        let is_standard = is_time
            || matches!(name, "date" | "decimal" | "big-decimal" | "duration")
            || (name == "uuid" && schema["type"].as_str() != Some("string"));
        match Self::of(schema) {
            Self::None if is_standard => {
                Some("the logical type does not fit its type, so it has no effect; correct or remove it")
            }
            Self::Decimal { scale, .. } => {
                let size = schema["size"].as_i64().filter(|_| schema["type"].as_str() == Some("fixed"));
                let digits_max = size.map_or(i64::MAX, |it| ((8.0 * it as f64 - 1.0) * LOG10_2) as i64);
                let is_valid = scale >= 0
                    && schema["precision"]
                        .as_i64()
                        .is_some_and(|it| (scale.max(1)..=digits_max).contains(&it));
                (!is_valid).then_some("clients refuse or ignore this decimal; give it a precision that fits its size, and a scale from 0 to the precision")
            }
            _ => None,
        }
    }

    /// Whether each value of `old` means the same with this logical type.
    pub fn keeps_values_of(self, old: Self) -> bool {
        match (self, old) {
            (
                Self::Decimal { scale, precision },
                Self::Decimal { scale: old_scale, precision: old_precision },
            ) => scale == old_scale && precision >= old_precision,
            _ => self == old,
        }
    }

    /// Whether both give a stored number a meaning, and the meanings differ.
    pub fn contradicts(self, other: Self) -> bool {
        match (self, other) {
            (Self::None, _) | (_, Self::None) => false,
            (Self::Decimal { scale, .. }, Self::Decimal { scale: other_scale, .. }) => scale != other_scale,
            _ => self != other,
        }
    }

    pub fn name(self) -> String {
        let time = |kind: &str, units: i64| match units {
            1000 => format!("{kind}-millis"),
            1_000_000 => format!("{kind}-micros"),
            _ => format!("{kind}-nanos"),
        };
        match self {
            Self::None => "none".into(),
            Self::Date => "date".into(),
            Self::Time(units) => time("time", units),
            Self::Timestamp(units) => time("timestamp", units),
            Self::LocalTimestamp(units) => time("local-timestamp", units),
            Self::Decimal { scale, precision } => format!("decimal (precision {precision}, scale {scale})"),
            Self::BigDecimal => "big-decimal".into(),
            Self::Uuid => "uuid".into(),
            Self::Duration => "duration".into(),
        }
    }

    pub fn integer(self, value: i64, json: &mut Json) -> Result<(), Invalid> {
        match self.integer_text(value) {
            Some(text) => json.quoted(text),
            None => json.literal(value),
        }
    }

    pub fn bytes(self, bytes: &[u8], json: &mut Json) -> Result<(), Invalid> {
        match self.bytes_text(bytes) {
            Some(text) => json.quoted(text),
            None => json.bytes(bytes),
        }
    }

    /// The reverse of [`Self::integer`]. It refuses a time that is finer than the unit.
    pub fn parse_integer(self, value: &Node) -> Option<i64> {
        let Some(text) = value.as_str() else { return value.as_i64() };
        let (text, unit_nanos) = match self {
            Self::Date => (format!("{text}T00:00:00Z"), DAY_SECONDS * 1_000_000_000),
            Self::Time(units) => (format!("1970-01-01T{text}Z"), 1_000_000_000 / units),
            Self::Timestamp(units) => (text.into(), 1_000_000_000 / units),
            Self::LocalTimestamp(units) => (format!("{text}Z"), 1_000_000_000 / units),
            _ => return None,
        };
        // A sign would begin a year with any number of digits.
        let time: prost_types::Timestamp =
            Some(text).filter(|it| !it.starts_with(['+', '-']))?.parse().ok()?;
        let nanos = i128::from(time.seconds) * 1_000_000_000 + i128::from(time.nanos);
        let unit = i128::from(unit_nanos);
        (nanos / unit).try_into().ok().filter(|_| nanos % unit == 0)
    }

    /// The reverse of [`Self::bytes`]. A decimal may also be a number. It is padded to `size`, and never rounded.
    pub fn parse_bytes(self, value: &Node, size: Option<usize>) -> Option<Vec<u8>> {
        match self {
            Self::Decimal { scale, precision } => {
                let (bytes, _) = parse_decimal(value, Some(scale), precision.min(DIGITS_MAX))?;
                let padding =
                    size.map_or(Some(0), |it| it.min(DIGITS_MAX as usize).checked_sub(bytes.len()))?;
                Some([vec![if *bytes.first()? < 0x80 { 0 } else { 0xff }; padding], bytes].concat())
            }
            Self::BigDecimal => {
                let (unscaled, scale) = parse_decimal(value, None, DIGITS_MAX)?;
                let mut bytes = Vec::new();
                put_bytes(&mut bytes, &unscaled);
                put_long(&mut bytes, scale);
                Some(bytes)
            }
            Self::Uuid => {
                let text = value.as_str()?;
                let bytes = u128::from_str_radix(&text.replace('-', ""), 16).ok()?.to_be_bytes();
                self.bytes_text(&bytes)?.eq_ignore_ascii_case(text).then(|| bytes.into())
            }
            Self::Duration => {
                let (months, rest) = value.as_str()?.strip_prefix('P')?.split_once('M')?;
                let (days, seconds) = rest.strip_suffix('S')?.split_once("DT")?;
                let (whole, fraction) = seconds.split_once('.').unwrap_or((seconds, ""));
                let millis =
                    (!whole.is_empty() && fraction.len() <= 3).then(|| format!("{whole}{fraction:0<3}"))?;
                let bytes = |text: &str| text.parse().ok().map(u32::to_le_bytes);
                Some([bytes(months)?, bytes(days)?, bytes(&millis)?].concat())
            }
            _ => STANDARD.decode(value.as_str()?).ok(),
        }
    }

    /// The error for a string that [`Self::parse_bytes`] takes, if it has another value in Avro's own JSON encoding.
    /// The exact text of [`Self::bytes`] is accepted, unless the record looks like that encoding.
    pub fn doubt(self, value: &Node, suspects_avro_json: bool) -> Option<String> {
        let text = value.as_str().filter(|it| !it.is_empty())?;
        if let Self::Decimal { precision, .. } = self
            && readable::decimal(text.as_bytes(), 0)?.len() > precision as usize
        {
            return None;
        }
        if self == Self::None {
            return suspects_avro_json.then(|| {
                format!(
                    "\"{text:.50}\" is ambiguous, because the record names its branches like Avro's own JSON encoding, \
                     which has no Base64; write bytes in Base64, and name a branch only if several fit"
                )
            });
        }
        let other = self.bytes_text(text.as_bytes())?;
        let printed = self.bytes_text(&self.parse_bytes(value, None)?)?;
        let remedy = match (text == printed, suspects_avro_json) {
            (true, false) => return None,
            (true, true) => "name a branch only if several fit".into(),
            (false, false) => format!("write \"{printed:.50}\""),
            (false, true) => format!("write \"{printed:.50}\", and name a branch only if several fit"),
        };
        Some(format!(
            "\"{text:.50}\" is ambiguous, because it means {other:.50} in Avro's own JSON encoding; \
             if you mean {printed:.50}, {remedy}"
        ))
    }

    /// The expected value in an error.
    pub fn describe(self) -> Option<String> {
        let example = |noun, value| Some(format!("{noun} such as \"{}\"", self.integer_text(value)?));
        match self {
            Self::None => None,
            Self::Date => example("a date", 30),
            Self::Time(_) | Self::Timestamp(_) | Self::LocalTimestamp(_) => example("a time", 1),
            Self::Decimal { scale, precision } => {
                Some(format!("a decimal of up to {precision} digits, {scale} of them after the point"))
            }
            Self::BigDecimal => Some("a decimal".into()),
            Self::Uuid => Some("a UUID".into()),
            Self::Duration => Some(r#"a duration such as "P1M2DT3.004S""#.into()),
        }
    }

    fn integer_text(self, value: i64) -> Option<String> {
        let utc = |units| {
            readable::timestamp(value.div_euclid(units), value.rem_euclid(units) * (1_000_000_000 / units))
        };
        match self {
            Self::Date => {
                Some(readable::timestamp(value.checked_mul(DAY_SECONDS)?, 0)?.split_once('T')?.0.into())
            }
            Self::Time(units) => Some(utc(units)?.strip_prefix("1970-01-01T")?.strip_suffix('Z')?.into()),
            Self::Timestamp(units) => utc(units),
            Self::LocalTimestamp(units) => Some(utc(units)?.strip_suffix('Z')?.into()),
            _ => None,
        }
    }

    fn bytes_text(self, bytes: &[u8]) -> Option<String> {
        match self {
            Self::Decimal { scale, .. } => readable::decimal(bytes, scale),
            Self::BigDecimal => {
                let mut input = Input(bytes);
                let length = input.signed().ok()?;
                readable::decimal(input.take(length).ok()?, input.signed().ok()?)
            }
            Self::Uuid => {
                let hex = format!("{:032x}", u128::from_be_bytes(bytes.try_into().ok()?));
                Some([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"))
            }
            Self::Duration => {
                let (&[months, days, millis], []) = bytes.as_chunks() else { return None };
                let [months, days, millis] = [months, days, millis].map(u32::from_le_bytes);
                Some(format!("P{months}M{days}DT{}.{:03}S", millis / 1000, millis % 1000))
            }
            _ => None,
        }
    }
}

/// Returns the unscaled number in two's complement, and the scale. Without a given scale, the text decides.
fn parse_decimal(value: &Node, scale: Option<i64>, precision: u32) -> Option<(Vec<u8>, i64)> {
    let (Node::String(text) | Node::Number(text)) = value else { return None };
    let text = text.trim_ascii();
    let (sign, text) = text.split_at(text.starts_with(['+', '-']).into());
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    let written_scale = fraction.len() as i64 - i64::from(exponent.parse::<i16>().ok()?);
    let scale = scale.unwrap_or(written_scale);
    let significant = digits.trim_matches('0');
    if significant.is_empty() {
        return Some((vec![0], scale));
    }
    let written_zeros = (digits.len() - digits.trim_end_matches('0').len()) as i64;
    let zeros = usize::try_from(scale.checked_add(written_zeros - written_scale)?).ok()?;
    if zeros.saturating_add(significant.len()) > precision as usize {
        return None;
    }
    let number: BigInt = [sign, significant, &"0".repeat(zeros)].concat().parse().ok()?;
    Some((number.to_signed_bytes_be(), scale))
}
