//! Converts values with units, such as `7d` and `1GiB`, to the plain numbers that Kafka's settings take.
//!
//! The name of a setting tells its unit, so this also works for the settings of a cluster that is not Ottla.
//! Files, commands and the HTTP API use this module. Kafka's protocol takes units only for some of Ottla's own sizes.

use std::{borrow::Cow, time::Duration};

/// The settings that are sizes although their names do not have the word `bytes`.
const OTHER_SIZES: [&str; 5] =
    ["memory.budget", "wal.max", "buffer.memory", "batch.size", "max.request.size"];
/// The last word of a setting that is a time, its unit, and the name of that unit.
const TIMES: [(&str, Duration, &str); 4] = [
    ("ms", Duration::from_millis(1), "milliseconds"),
    ("seconds", Duration::from_secs(1), "seconds"),
    ("minutes", Duration::from_secs(60), "minutes"),
    ("hours", Duration::from_secs(3600), "hours"),
];

/// The value of a setting as a number in the setting's own unit. A value stays as it is if it has no unit, or if the
/// setting is neither a time nor a size.
///
/// # Errors
/// Describes a valid value, such as "must be a size, as in …".
pub fn plain<'a>(setting: &str, value: &'a str) -> Result<Cow<'a, str>, String> {
    let text = value.trim();
    if text.is_empty() || text.parse::<f64>().is_ok() {
        return Ok(value.into());
    }
    let words = || setting.split(['.', '_']);
    let number = match TIMES.iter().find(|(word, ..)| words().next_back() == Some(word)) {
        Some((_, unit, unit_name)) => time(text, *unit, unit_name, words().any(|word| word == "retention"))?,
        None if words().any(|word| word == "kbytes") => size(text)? / 1024,
        None if words().any(|word| word == "bytes" || word == "byte") || OTHER_SIZES.contains(&setting) => {
            size(text.strip_suffix("/s").filter(|_| setting.ends_with("_rate")).unwrap_or(text))?
        }
        None => return Ok(value.into()),
    };
    Ok(number.to_string().into())
}

/// Reads a time with a unit, such as `7d`, `1D` or `1y`. It refuses `M`, which people write for minutes and for months.
pub fn duration(text: &str) -> Option<Duration> {
    let has_clear_unit = text.contains(|it: char| it.is_alphabetic()) && !text.contains('M');
    (has_clear_unit && !has_huge_sum(text))
        .then(|| humantime::parse_duration(&text.to_ascii_lowercase()).ok())?
}

/// `humantime` panics if the parts of a time add up to exactly 2^64 seconds, which are 5.8e11 years.
fn has_huge_sum(text: &str) -> bool {
    let text = text.replace(char::is_whitespace, "");
    let numbers = text.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse::<f64>().ok());
    numbers.clone().count() > 1 && numbers.sum::<f64>() > 5e11
}

fn time(text: &str, unit: Duration, unit_name: &str, is_retention: bool) -> Result<i64, String> {
    let invalid = || format!("must be a number of {unit_name}, or a time such as 2h or 7d");
    // People write M for minutes and for months, and a wrong guess could delete records.
    if text.contains('M')
        || (is_retention && text.split(|it: char| !it.is_ascii_alphabetic()).any(|it| it == "m"))
    {
        return Err(format!("{}; write minutes as min, and months in days", invalid()));
    }
    let nanos = duration(text).ok_or_else(invalid)?.as_nanos();
    if !nanos.is_multiple_of(unit.as_nanos()) {
        return Err(format!("must be a whole number of {unit_name}"));
    }
    i64::try_from(nanos / unit.as_nanos()).map_err(|_| invalid())
}

/// Reads a number of bytes. All units are powers of 1024, as in Docker and Postgres. A fraction of a byte is dropped.
///
/// # Errors
/// Describes a valid size.
pub fn size(text: &str) -> Result<i64, String> {
    let bytes = || {
        let (number, unit) =
            text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != '.').unwrap_or(text.len()));
        let unit = unit.trim_start().to_ascii_lowercase();
        let prefix = unit.strip_suffix('b').unwrap_or(&unit);
        let power = ["", "k", "m", "g", "t"].iter().position(|it| *it == prefix);
        let power =
            power.or_else(|| Some(1 + ["ki", "mi", "gi", "ti"].iter().position(|it| *it == prefix)?))?;
        let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
        // In many countries, 1.500 means fifteen hundred.
        if whole.is_empty() || decimals.len() > 2 || (unit.is_empty() && number.contains('.')) {
            return None;
        }
        let scaled = format!("{whole}{decimals}").parse::<i128>().ok()?.checked_mul(1 << (10 * power))?;
        i64::try_from(scaled / 10_i128.pow(decimals.len() as u32)).ok()
    };
    bytes().ok_or_else(|| "must be a size, as in 268435456, 256MiB or 1GiB".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_beyond_the_longest_time_is_refused() {
        assert_eq!(duration("18446744073709551615s 1000ms"), None);
        assert_eq!(duration("1s 1000ms"), Some(Duration::from_secs(2)));
        assert_eq!(plain("retention.ms", "9223372036854775s").unwrap(), "9223372036854775000");
    }

    #[test]
    fn a_value_gets_the_unit_of_its_setting() {
        for (setting, value, expected) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", " 2 Weeks ", "1209600000"),
            ("retention.ms", "6min 5ms", "360005"),
            ("segment.ms", "1h30m", "5400000"),
            ("linger.ms", "1.5s", "1500"),
            ("log.retention.hours", "7d", "168"),
            ("offsets.retention.minutes", "1d", "1440"),
            ("quota.window.size.seconds", "2m", "120"),
            ("retention.bytes", "1GiB", "1073741824"),
            ("memory.budget", "512MB", "536870912"),
            ("memory.budget", "1G", "1073741824"),
            ("memory.budget", "512Mi", "536870912"),
            ("wal.max", "1.5 gb", "1610612736"),
            ("max.message.bytes", "100B", "100"),
            ("cluster.inline.bytes.per.second", "1k", "1024"),
            ("producer_byte_rate", "1MiB", "1048576"),
            ("producer_byte_rate", "100 KiB/s", "102400"),
            ("queue.buffering.max.kbytes", "2MB", "2048"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "", ""),
            ("producer_byte_rate", "1e6", "1e6"),
            ("num.partitions", "1k", "1k"),
            ("sasl.password", "7d ", "7d "),
            ("sasl.mechanisms", "7d", "7d"),
        ] {
            assert_eq!(plain(setting, value).as_deref(), Ok(expected), "{setting}={value}");
        }
    }

    #[test]
    fn a_doubtful_value_is_refused() {
        for (setting, value, expected) in [
            ("segment.ms", "6M", "write minutes as min"),
            ("retention.ms", "6m", "write minutes as min"),
            ("retention.ms", "1y6m", "write minutes as min"),
            ("retention.ms", "1GiB", "a time such as"),
            ("retention.ms", "-7d", "a time such as"),
            ("retention.ms", "1,5h", "a time such as"),
            ("retention.ms", "99999999999999999d", "a time such as"),
            ("log.retention.hours", "90min", "a whole number of hours"),
            ("retention.bytes", "7d", "a size"),
            ("retention.bytes", "GiB", "a size"),
            ("retention.bytes", "1GiB/s", "a size"),
            ("retention.bytes", "1.500MB", "a size"),
            ("retention.bytes", "1,5GB", "a size"),
            ("retention.bytes", "1..GB", "a size"),
            ("retention.bytes", "9223372036854775807KiB", "a size"),
        ] {
            let demand = plain(setting, value).unwrap_err();
            assert!(demand.contains(expected), "{setting}={value}: {demand}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_value_gives_a_number_or_an_error(value in "[0-9]{0,42}[.,]?[0-9]{0,22} ?[dhmsywkGTiBé]{1,3}") {
            for setting in ["retention.ms", "retention.bytes"] {
                assert!(plain(setting, &value).ok().is_none_or(|it| it.parse::<i64>().is_ok_and(|it| it >= 0)));
            }
        }
    }
}
