//! Reads the due time of a scheduled record from its header.

use ottla_records::TimestampMs;
use thiserror::Error;

use super::reference::RecordParts;

/// The header with the due time of a record.
const DELIVER_AT: &str = "deliver-at";

#[derive(Debug, Error)]
#[error(
    "its header {DELIVER_AT} is neither a time since 1970 nor a date with a time zone, such as 2027-01-15T08:00:00Z"
)]
pub(crate) struct UnreadableTime;

/// `None` if the record names no time.
pub(crate) fn due_time(record: &impl RecordParts) -> Result<Option<TimestampMs>, UnreadableTime> {
    record.last_header(DELIVER_AT).map(|bytes| parse_time(bytes).ok_or(UnreadableTime)).transpose()
}

/// Reads a date of RFC 3339, a decimal number or eight big-endian bytes. The size of a number tells its unit, from seconds to
/// nanoseconds: only one of them gives a year from 1978 to 10209.
fn parse_time(bytes: &[u8]) -> Option<TimestampMs> {
    let text = str::from_utf8(bytes).unwrap_or_default().trim().trim_matches('"');
    let decimal = text.parse::<f64>().ok();
    if decimal.is_none()
        && let Ok(date) = text.parse::<jiff::Timestamp>()
    {
        return Some(TimestampMs(date.as_millisecond().max(0)));
    }
    // Programs write the last day of this year for "never", and that is just beyond the range of `jiff`.
    if text.starts_with("9999-12-3") {
        return Some(TimestampMs(jiff::Timestamp::MAX.as_millisecond()));
    }
    let binary = bytes.try_into().ok().filter(|it: &[u8; 8]| it[0] < b' ').map(i64::from_be_bytes);
    let number = decimal.or(binary.map(|it| it as f64))?;
    let in_units = [number * 1e3, number, number / 1e3, number / 1e6];
    in_units
        .into_iter()
        .find(|ms| *ms == 0.0 || (2.6e11..2.6e14).contains(ms))
        .map(|ms| TimestampMs(ms.round() as i64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_needs_its_offset() {
        for date in ["2027-01-15T08:00:00.25Z", "2027-01-15 09:00:00.250+01:00"] {
            assert_eq!(parse_time(date.as_bytes()), Some(TimestampMs(1_800_000_000_250)), "{date}");
        }
        assert!(parse_time(b"9999-12-31T23:59:59Z") > parse_time(b"9999-01-01T00:00:00Z"));
        assert_eq!(parse_time(b"2027-01-15T08:00:00"), None);
    }

    #[test]
    fn the_size_of_a_time_tells_its_unit() {
        let time = 1_800_000_000_250;
        for number in [time, time * 1000, time * 1_000_000] {
            assert_eq!(parse_time(&i64::to_be_bytes(number)), Some(TimestampMs(time)));
            assert_eq!(parse_time(number.to_string().as_bytes()), Some(TimestampMs(time)));
        }
        assert_eq!(parse_time(b"1800000000.25"), Some(TimestampMs(time)));
        for year_9999 in ["253402300799", "253402300799000"] {
            assert_eq!(parse_time(year_9999.as_bytes()), Some(TimestampMs(253_402_300_799_000)));
        }
        for wrong in ["60000", "tomorrow", "-1", "NaN", "1e30", ""] {
            assert_eq!(parse_time(wrong.as_bytes()), None, "{wrong}");
        }
    }
}
