//! Writes counts, sizes and times for people.

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;

/// A number with its noun, such as `1 topic` or `2 topics`.
pub fn counted(count: impl ToString, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// A size, such as `100 bytes` or `1.5 MiB`.
pub fn size(bytes: u64) -> String {
    match in_largest_unit(bytes, &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")]) {
        Some((count, unit)) => format!("{count:.1} {unit}"),
        None => counted(bytes, "byte"),
    }
}

/// An age or a wait, rounded down, such as `5 min`.
pub fn time_span(ms: i64) -> String {
    match ms.max(0) {
        ms if ms < 2 * MINUTE_MS => format!("{} s", ms / 1000),
        ms if ms < 2 * HOUR_MS => format!("{} min", ms / MINUTE_MS),
        ms if ms < 3 * DAY_MS => format!("{} h", ms / HOUR_MS),
        ms => format!("{} days", ms / DAY_MS),
    }
}

/// The value of a setting, such as `30 milliseconds` or `1.5 days`. It spells the unit out, because the user may have meant another.
pub fn time_setting(ms: u64) -> String {
    let units = [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1000, "second")];
    match in_largest_unit(ms, &units) {
        Some((count, unit)) => counted(count, unit),
        None => counted(ms, "millisecond"),
    }
}

/// The amount in the first unit that it reaches, with at most one decimal.
fn in_largest_unit(amount: u64, units: &[(u64, &'static str)]) -> Option<(f64, &'static str)> {
    let (size, unit) = *units.iter().find(|(size, _)| amount >= *size)?;
    Some(((amount as f64 / size as f64 * 10.0).round() / 10.0, unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        assert_eq!([0, 1, 11].map(|it| counted(it, "topic")), ["0 topics", "1 topic", "11 topics"]);
    }

    #[test]
    fn a_size_has_the_largest_unit_that_it_reaches() {
        let sizes = [0, 1, 1023, 1024, 3 << 19, 5 << 30].map(size);
        assert_eq!(sizes, ["0 bytes", "1 byte", "1023 bytes", "1.0 KiB", "1.5 MiB", "5.0 GiB"]);
    }

    #[test]
    fn a_span_is_rounded_down() {
        let spans = [-1, 119_999, 120_000, 2 * HOUR_MS, 3 * DAY_MS - 1, 3 * DAY_MS].map(time_span);
        assert_eq!(spans, ["0 s", "119 s", "2 min", "2 h", "71 h", "3 days"]);
    }

    #[test]
    fn a_setting_has_its_unit_in_words() {
        let times = [1, 30, 60_000, 129_600_000].map(time_setting);
        assert_eq!(times, ["1 millisecond", "30 milliseconds", "1 minute", "1.5 days"]);
    }
}
