//! Reads the due time of a scheduled record from its headers.

use jiff::{Span, SpanRelativeTo};
use ottla_records::TimestampMs;
use ottla_storage::Clock;
use thiserror::Error;

use super::reference::RecordParts;

const DELIVER_AT: &str = "deliver-at";
const DELIVER_AFTER: &str = "deliver-after";
const MEAN_YEAR_MS: i64 = 31_556_952_000;
/// A delay of whole hours in milliseconds, or of quarters of an hour in nanoseconds, reads as a multiple of this time.
const ROUND_MS: i64 = 3_600_000_000;

#[derive(Debug, Error, PartialEq)]
pub(crate) enum InvalidTime {
    #[error(
        "its header {DELIVER_AT} is neither a time since 1970 nor a date with a time zone, such as 2027-01-15T08:00:00Z; \
         a delay belongs in {DELIVER_AFTER}, such as 30s"
    )]
    Unreadable,
    #[error(
        "its header {DELIVER_AT} is no plausible time: the number means the year {0}; put a delay into {DELIVER_AFTER}, \
         such as 7d, or write a date, such as 2027-01-15T08:00:00Z"
    )]
    Implausible(i64),
    #[error("its header {DELIVER_AFTER} is no delay with a unit, such as 500ms, 30s, 15m, 2h or 7d")]
    Delay,
}

/// If a record has both headers, the later time counts. An implausible time counts too, because an earlier release may have
/// acknowledged the record.
pub(crate) fn due_time(record: &impl RecordParts, now: TimestampMs) -> Result<TimestampMs, InvalidTime> {
    let time = record.last_header(DELIVER_AT).map(|it| parse_time(it).ok_or(InvalidTime::Unreadable));
    let delay = record.last_header(DELIVER_AFTER).map(|it| parse_delay_ms(it).ok_or(InvalidTime::Delay));
    match (time, delay.map(|it| it.map(|ms| TimestampMs(now.0.saturating_add(ms))))) {
        (Some(Ok(one)), Some(Ok(other))) => Ok(one.max(other)),
        (time, delayed) => time.or(delayed).unwrap_or(Ok(now)),
    }
}

/// Checks the headers of a record that a producer sends.
pub(super) fn check(record: &impl RecordParts, clock: &dyn Clock) -> Result<(), InvalidTime> {
    if let Some(delay) = record.last_header(DELIVER_AFTER) {
        parse_delay_ms(delay).ok_or(InvalidTime::Delay)?;
    }
    record.last_header(DELIVER_AT).map_or(Ok(()), |time| check_time(time, &|| clock.wall()))
}

/// Refuses a number that is more likely a delay than a time. The clock can only allow more, because it may be wrong.
fn check_time(bytes: &[u8], now: &dyn Fn() -> TimestampMs) -> Result<(), InvalidTime> {
    let Some(time) = parse_number(bytes) else {
        return parse_date(bytes).map(drop).ok_or(InvalidTime::Unreadable);
    };
    let year_of = |time: TimestampMs| 1970 + time.0 / MEAN_YEAR_MS;
    let year = year_of(time);
    let is_plausible = match year {
        // Programs write 0 for "now", and the end of a millennium for "never".
        1970 | 2020..2040 | 9998.. => true,
        1999..2300 | 2999 | 3000 => time.0 % ROUND_MS != 0 || (2040..=year_of(now()) + 10).contains(&year),
        _ => false,
    };
    if is_plausible { Ok(()) } else { Err(InvalidTime::Implausible(year)) }
}

/// Reads `90s`, `1h30m` or ISO 8601's `PT1H30M`. A bare number would mean seconds to a user of SQS, and milliseconds to a user
/// of RabbitMQ. A computed delay may be negative, and is then over.
fn parse_delay_ms(bytes: &[u8]) -> Option<i64> {
    let span = if text_of(bytes) == "0" { Span::new() } else { text_of(bytes).parse().ok()? };
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.as_millis().max(0).try_into().ok()
}

fn parse_time(bytes: &[u8]) -> Option<TimestampMs> {
    parse_number(bytes).or_else(|| parse_date(bytes))
}

/// Reads a date of RFC 3339.
fn parse_date(bytes: &[u8]) -> Option<TimestampMs> {
    let text = text_of(bytes);
    // Programs write the last day of this year for "never", and that is just beyond the range of `jiff`.
    let date = text.parse().ok().or(text.starts_with("9999-12-3").then_some(jiff::Timestamp::MAX))?;
    Some(TimestampMs(date.as_millisecond().max(0)))
}

/// Reads a decimal number or eight big-endian bytes. The size of a number tells its unit, from seconds to nanoseconds: only one
/// of them gives a year from 1978 to 10209.
fn parse_number(bytes: &[u8]) -> Option<TimestampMs> {
    let decimal = text_of(bytes).parse::<f64>().ok();
    let binary = bytes.try_into().ok().filter(|it: &[u8; 8]| it[0] < b' ').map(i64::from_be_bytes);
    let number = decimal.or(binary.map(|it| it as f64))?;
    let in_units = [number * 1e3, number, number / 1e3, number / 1e6];
    in_units
        .into_iter()
        .find(|ms| *ms == 0.0 || (2.6e11..2.6e14).contains(ms))
        .map(|ms| TimestampMs(ms.round() as i64))
}

fn text_of(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default().trim().trim_matches('"')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn real_times_pass_and_delays_are_refused_with_any_clock() {
        for now in [0, 1_800_000_000_000] {
            let check = |text: &str| check_time(text.as_bytes(), &|| TimestampMs(now));
            let real = "0 946684800 1500000001000 1800000000 2147483647 4102444800 4102444800000 9999999999 \
                9223372036854775807 32503680000000 253370764800 253402300799000 1989-03-02T00:00:00Z";
            real.split(' ').for_each(|time| assert_eq!(check(time), Ok(()), "{time}"));
            for (delay, year) in [
                ("604800000", 1989),
                ("604799987", 1989),
                ("1209600000", 2008),
                ("2592000000", 2052),
                ("31536000000", 2969),
                ("60000000000", 3871),
                ("3600000000000", 2084),
                ("20270115080000", 2612),
            ] {
                assert_eq!(check(delay), Err(InvalidTime::Implausible(year)), "{delay}");
            }
        }
        assert_eq!(check_time(b"2592000000", &|| TimestampMs(2_500_000_000_000)), Ok(()));
    }

    #[test]
    fn a_delay_needs_its_unit() {
        let delays = ["0", "-3s", "1.5s", "1h30m0s", "PT1H30M", "7d", "604800000ms"];
        let expected = [0, 0, 1500, 5_400_000, 5_400_000, 604_800_000, 604_800_000];
        assert_eq!(delays.map(|it| parse_delay_ms(it.as_bytes())), expected.map(Some));
        for wrong in ["60", "", "soon", "1M", "1 month", "99999999999999999999d"] {
            assert_eq!(parse_delay_ms(wrong.as_bytes()), None, "{wrong}");
        }
    }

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
