//! A place in a partition as the user writes it, and its offset.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    ops::Range,
    str::FromStr,
    time::Duration,
};

use jiff::{Span, SpanRelativeTo, Timestamp, civil::DateTime, tz::TimeZone};
use ottla_client::{Admin, admin::OffsetSpec};
pub use ottla_health::gaps::Gaps;
use ottla_health::gaps::SKIPPED_OFFSETS;
use ottla_operator::OperatorCall;

use crate::{
    failure::{Failure, Result},
    lookup::Partition,
    operator, units,
};

/// Longer durations could overflow a point in time.
const DURATION_MAX: Duration = Duration::from_secs(10_000 * 365 * 24 * 60 * 60);

/// The most topics in one question for gaps.
const GAP_TOPICS_MAX: usize = 200;

/// Explains positions at the end of a command's help.
pub const HELP: &str = "\
A POSITION is one of:
  beginning, end         the first record, or the place after the last
  1500                   an offset
  -10                    ten offsets before the end
  2026-03-01T12:00:00Z   the first record since that time; local without Z or +01:00
  @1772366400000         the same, in milliseconds since 1970
  90s, 15m, 2h, 7d       the first record of the last 90 seconds, and so on";

/// A topic, a partition and its gaps, as a broker lists them.
type ListedGaps = (String, i32, Vec<Range<i64>>);

/// A place in a partition.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Position {
    /// The first record.
    Beginning,
    /// The place after the last record.
    End,
    Offset(i64),
    /// This many offsets before the end, without the gaps of restores.
    BeforeEnd(i64),
    /// The first record since this time, in milliseconds since 1970. The end if there is none.
    Time(i64),
}

impl Position {
    /// The offset in each partition, in the same order. Only [`Position::Offset`] can lie outside of a log.
    pub async fn offsets(self, admin: &Admin, partitions: &[Partition]) -> Result<Vec<i64>> {
        let bound = async |spec| {
            let offsets: Option<Vec<_>> = list(admin, partitions, spec).await?.into_iter().collect();
            offsets.ok_or_else(|| Failure::other("a broker did not say where a partition begins or ends"))
        };
        Ok(match self {
            Self::Beginning => bound(OffsetSpec::Earliest).await?,
            Self::End => bound(OffsetSpec::Latest).await?,
            Self::Offset(offset) => vec![offset; partitions.len()],
            Self::BeforeEnd(count) => {
                let starts = bound(OffsetSpec::Earliest).await?;
                let ends = bound(OffsetSpec::Latest).await?;
                let gaps = gaps(admin, partitions, ends.iter().copied()).await?;
                let logs = starts.into_iter().zip(ends).zip(gaps);
                logs.map(|((start, end), gaps)| gaps.shift(end, -count).max(start)).collect()
            }
            Self::Time(time) => {
                // The ends come first, so that a record which arrives between the two calls is not passed over.
                let ends = bound(OffsetSpec::Latest).await?;
                let found = list(admin, partitions, OffsetSpec::Timestamp(time)).await?;
                found.into_iter().zip(ends).map(|(found, end)| found.unwrap_or(end)).collect()
            }
        })
    }

    fn parse(text: &str, now: Timestamp, zone: impl FnOnce() -> TimeZone) -> Option<Self> {
        let time = match (text, text.parse::<i64>()) {
            ("beginning" | "earliest", _) => return Some(Self::Beginning),
            ("end" | "latest", _) => return Some(Self::End),
            (_, Ok(number)) if text.starts_with('-') => return number.checked_neg().map(Self::BeforeEnd),
            (_, Ok(offset)) => return Some(Self::Offset(offset)),
            _ => match text.strip_prefix('@') {
                Some(milliseconds) => Timestamp::from_millisecond(milliseconds.parse().ok()?).ok()?,
                None => (text.parse().ok())
                    .or_else(|| now.checked_sub(duration(text.strip_prefix('-').unwrap_or(text)).ok()?).ok())
                    .or_else(|| zone().to_timestamp(text.parse::<DateTime>().ok()?).ok())?,
            },
        };
        // Negative times have other meanings in the protocol.
        Some(Self::Time(time.as_millisecond().max(0)))
    }
}

impl FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text, Timestamp::now(), TimeZone::system).ok_or(
            "write beginning, end, an offset, a time such as 2026-03-01T12:00:00Z, or an age such as 15m",
        )
    }
}

/// Parses a duration such as `90s`, `1h30m`, `1y` or `PT15M`.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    let signed = text.parse::<Span>().and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    (signed.and_then(Duration::try_from).ok())
        .or_else(|| units::duration(text).filter(|it| *it <= DURATION_MAX))
        .ok_or("write a number with a unit, such as 500ms, 30s, 15m, 2h or 7d")
}

/// The first offset and the end of each partition, in the same order. `None` for a partition that has no leader or
/// does not exist, or whose leader does not answer.
pub async fn bounds(admin: &Admin, partitions: &[Partition]) -> Result<Vec<Option<(i64, i64)>>> {
    // Asking for a partition without a leader would take the whole time limit.
    let names: BTreeSet<_> = partitions.iter().map(|(topic, _)| topic).collect();
    let topics: Vec<_> =
        admin.describe_topics(names).await?.into_iter().filter_map(|(_, it)| it.ok()).collect();
    let mut led = HashSet::new();
    for topic in &topics {
        led.extend(
            topic.partitions.iter().filter(|it| it.leader.is_some()).map(|it| (&*topic.name, it.partition)),
        );
    }
    let asked: BTreeSet<_> =
        partitions.iter().filter(|(topic, number)| led.contains(&(topic, *number))).collect();
    let list =
        |spec| admin.list_offsets(asked.iter().map(move |(topic, number)| (topic.clone(), *number, spec)));
    let (starts, ends) = tokio::try_join!(list(OffsetSpec::Earliest), list(OffsetSpec::Latest))?;
    let found: HashMap<_, _> = (starts.into_iter().zip(ends))
        .filter_map(|((topic, number, start), (.., end))| {
            Some(((topic, number), (start.ok()?.offset?, end.ok()?.offset?)))
        })
        .collect();
    Ok(partitions.iter().map(|partition| found.get(partition).copied()).collect())
}

/// The gaps that restores have left in partitions with these ends, in the same order. Kafka and older brokers have none.
pub async fn gaps(
    admin: &Admin,
    partitions: &[Partition],
    ends: impl Iterator<Item = i64>,
) -> Result<Vec<Gaps>> {
    let long = partitions.iter().zip(ends).filter(|(_, end)| *end >= SKIPPED_OFFSETS);
    let topics = Vec::from_iter(BTreeSet::from_iter(long.map(|((topic, _), _)| &**topic)));
    let mut found = HashMap::<Partition, Gaps>::new();
    for topics in topics.chunks(GAP_TOPICS_MAX) {
        let call = OperatorCall::OffsetGaps(topics.iter().map(|&it| it.into()).collect());
        let listed: Option<Vec<ListedGaps>> = operator::call_any(admin, &call).await?;
        for (topic, number, gaps) in listed.unwrap_or_default() {
            found.insert((topic.into(), number), Gaps::from_iter(gaps));
        }
    }
    Ok(partitions.iter().map(|partition| found.get(partition).cloned().unwrap_or_default()).collect())
}

async fn list(admin: &Admin, partitions: &[Partition], spec: OffsetSpec) -> Result<Vec<Option<i64>>> {
    let listed =
        admin.list_offsets(partitions.iter().map(|(topic, number)| (topic.clone(), *number, spec))).await?;
    listed.into_iter().map(|(.., listed)| Ok(listed?.offset)).collect()
}

#[cfg(test)]
mod tests {
    use super::{Position::*, *};

    #[test]
    fn positions_are_parsed() {
        const NOON: i64 = 1_772_366_400_000;
        let now = Timestamp::from_millisecond(NOON).unwrap();
        let parse = |text| Position::parse(text, now, || TimeZone::fixed(jiff::tz::offset(2)));
        for (text, expected) in [
            ("earliest", Beginning),
            ("end", End),
            ("20260301", Offset(20_260_301)),
            ("-10", BeforeEnd(10)),
            ("-0", BeforeEnd(0)),
            ("2026-03-01T12:00:00Z", Time(NOON)),
            ("2026-03-01T13:00:00.005+01:00", Time(NOON + 5)),
            ("2026-03-01 14:00", Time(NOON)),
            ("2026-03-01", Time(NOON - 14 * 3_600_000)),
            ("@1772366400000", Time(NOON)),
            ("@-1", Time(0)),
            ("1h30m", Time(NOON - 5_400_000)),
            ("-1d", Time(NOON - 86_400_000)),
            ("1D", Time(NOON - 86_400_000)),
            ("1y", Time(NOON - 31_557_600_000)),
            ("PT15M", Time(NOON - 900_000)),
        ] {
            assert_eq!(parse(text), Some(expected), "{text}");
        }
        for text in ["", "soon", "1.5", "1M", "2026-02-30", "-9223372036854775808", "99999999999d", "@x"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
