//! Tells which records new settings of a topic delete, and when. All settings have Kafka's names, and their values are texts without units.

use std::{collections::BTreeSet, time::Duration};

use ottla_text::amounts;

use crate::deletion::{Contents, Loss, Partition, count, share};

pub const WAIT_FOR_QUEUES: &str = "retention.wait.for.queues";
pub const WAIT_FOR_GROUPS: &str = "retention.wait.for.groups";
/// A setting of the brokers.
pub const PAUSED: &str = "log.retention.paused";

const DEFAULT_CHECK_INTERVAL: Duration = Duration::from_mins(5);

/// The settings that decide which records a topic keeps.
#[derive(Clone, Debug)]
pub struct Retention {
    /// `None` without a limit, like `bytes`.
    age_ms: Option<u64>,
    bytes: Option<u64>,
    compacts: bool,
    waits_for_queues: bool,
    awaited_groups: BTreeSet<String>,
}

/// The limits of a change that can delete records.
#[derive(Clone, Debug)]
pub struct Shrinking {
    /// `None` unless it keeps less than before, like `bytes`.
    age_ms: Option<u64>,
    bytes: Option<u64>,
    compacts: bool,
    /// Whether retention no longer waits for some readers.
    releases: bool,
    waits: bool,
}

impl Retention {
    /// `value` returns the effective value of a topic's setting, or of [`PAUSED`]. A limit without a value limits nothing.
    pub fn of(value: &dyn Fn(&str) -> Option<String>) -> Self {
        let policy = value("cleanup.policy").unwrap_or_else(|| "delete".into());
        let deletes = elements(&policy).contains("delete") && !is_on(value(PAUSED).as_deref());
        let limit = |name| value(name)?.trim().parse::<u64>().ok().filter(|_| deletes);
        let groups = value(WAIT_FOR_GROUPS).unwrap_or_default();
        Self {
            age_ms: limit("retention.ms"),
            bytes: limit("retention.bytes"),
            compacts: elements(&policy).contains("compact"),
            waits_for_queues: is_on(value(WAIT_FOR_QUEUES).as_deref()),
            awaited_groups: elements(&groups).into_iter().map(String::from).collect(),
        }
    }

    /// `None` if the change to `new` deletes no records, whatever the topic has.
    pub fn shrinking_to(&self, new: &Self) -> Option<Shrinking> {
        // A reader that is no longer awaited may have kept records beyond the old limits.
        let releases = (self.waits_for_queues && !new.waits_for_queues)
            || !self.awaited_groups.is_subset(&new.awaited_groups);
        let lowered =
            |old: Option<u64>, new: Option<u64>| new.filter(|new| releases || old.is_none_or(|it| *new < it));
        let change = Shrinking {
            age_ms: lowered(self.age_ms, new.age_ms),
            bytes: lowered(self.bytes, new.bytes),
            compacts: new.compacts && (releases || !self.compacts),
            releases,
            waits: new.waits_for_queues || !new.awaited_groups.is_empty(),
        };
        (change.age_ms.is_some() || change.bytes.is_some() || change.compacts).then_some(change)
    }

    /// The same for the view of an ordered topic. It follows its topic, unless it has limits of its own.
    pub fn shrinking_of_view(&self, new: &Self, view: &Self, partitions: usize) -> Option<Shrinking> {
        let limits = |it: &Self| (it.age_ms, it.bytes.map(|bytes| bytes.saturating_mul(partitions as u64)));
        let (age_ms, bytes) = limits(new);
        view.shrinking_to(&Self { age_ms, bytes, ..view.clone() })
            .filter(|_| (view.age_ms, view.bytes) == limits(self))
    }
}

impl Shrinking {
    /// The time of the oldest records that outlast the broker's next check. The caller looks it up for [`Partition::kept_from`].
    pub fn kept_since(&self, now_ms: i64, check_interval: Option<Duration>) -> Option<i64> {
        let wait = check_interval.unwrap_or(DEFAULT_CHECK_INTERVAL);
        let checked_at = now_ms.saturating_add(wait.as_millis().try_into().unwrap_or(i64::MAX));
        self.age_ms.map(|age| checked_at.saturating_sub_unsigned(age).saturating_add(1).max(0))
    }

    /// `None` if the topic loses nothing at the next check. The broker applies the limits every `check_interval`.
    pub fn loss(&self, contents: &Contents, check_interval: Option<Duration>) -> Option<Loss> {
        let topic = &contents.topic;
        let all = contents.records();
        if all == Some(0) {
            return None;
        }
        let lost = |end: &dyn Fn(&Partition) -> Option<i64>| Some(count(&contents.cuts(end)?)).zip(all);
        let interval = check_interval.and_then(|it| u64::try_from(it.as_millis()).ok());
        let within = interval.map(|ms| format!(", within {}", amounts::time_setting(ms))).unwrap_or_default();
        let mut sentences = Vec::new();
        if let Some(limit) = self.age_ms
            && let Some(amount) = amount(lost(&|it| Some(end_by_age(it))), "up to")
        {
            sentences.push(format!(
                "retention.ms={limit} means {}. Topic {topic} loses {amount}. The broker starts to delete them at its next check{within}. \
                 Those that share a segment with newer records can stay for another day, or until the newer ones expire.",
                amounts::time_setting(limit)
            ));
        }
        if let Some(limit) = self.bytes
            && let Some(amount) = amount(lost(&|it| end_by_size(it, limit)), "about")
        {
            sentences.push(format!(
                "retention.bytes={limit} means {} a partition. Topic {topic} loses {amount}. They go only in whole, closed segments, \
                 from the broker's next check on{within}. A small partition can keep them all until its segment has reached \
                 segment.bytes or segment.ms.",
                amounts::size(limit)
            ));
        }
        if self.compacts {
            let among = all.map(|all| format!(", among {}", share(all, all, ""))).unwrap_or_default();
            sentences.push(format!(
                "Compaction keeps only the last record of each key in topic {topic}{among}. It begins when a segment is closed."
            ));
        }
        if sentences.is_empty() {
            return None;
        }
        if self.releases {
            sentences.insert(0, "Retention no longer waits for some readers.".into());
        }
        if self.waits {
            sentences.push("Records stay until the awaited readers have read them.".into());
        }
        Some(Loss::new(
            contents,
            &format!("{self:?}"),
            contents.cuts(&|it| self.end(it)),
            sentences.join(" "),
        ))
    }

    /// The offset before which records can go.
    fn end(&self, partition: &Partition) -> Option<i64> {
        if self.compacts {
            return Some(partition.offsets.end);
        }
        let start = partition.offsets.start;
        let by_size = self.bytes.map_or(Some(start), |limit| end_by_size(partition, limit))?;
        Some(by_size.max(self.age_ms.map_or(start, |_| end_by_age(partition))))
    }
}

/// Whether one setting of a topic, or [`PAUSED`], keeps fewer records with its new value, whatever the other settings are.
/// An unknown limit or policy counts as the worst one.
pub fn keeps_less(name: &str, old: Option<&str>, new: Option<&str>) -> bool {
    let limit = |value: Option<&str>| Some(u64::try_from(value?.parse::<i64>().ok()?).unwrap_or(u64::MAX));
    match name {
        "retention.ms" | "retention.bytes" | "delete.retention.ms" | "min.compaction.lag.ms" => {
            limit(new).unwrap_or(0) < limit(old).unwrap_or(u64::MAX)
        }
        "cleanup.policy" => {
            !elements(new.unwrap_or("compact,delete")).is_subset(&elements(old.unwrap_or("")))
        }
        WAIT_FOR_GROUPS => !elements(old.unwrap_or("")).is_subset(&elements(new.unwrap_or(""))),
        // Retention waits for the records that a schedule has not read.
        "schedule.target" => old.is_some_and(|it| !it.is_empty()) && new.is_none_or(str::is_empty),
        WAIT_FOR_QUEUES | PAUSED | "remote.storage.enable" => is_on(old) && !is_on(new),
        _ => false,
    }
}

/// The elements of a setting that is a list.
pub fn elements(list: &str) -> BTreeSet<&str> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty()).collect()
}

pub fn is_on(value: Option<&str>) -> bool {
    value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

fn end_by_age(partition: &Partition) -> i64 {
    partition.kept_from.unwrap_or(partition.offsets.end)
}

/// An estimate for records of equal size, because Kafka's protocol tells only the size of a whole partition.
fn end_by_size(Partition { offsets, gaps, bytes, .. }: &Partition, limit: u64) -> Option<i64> {
    let records = u128::from(gaps.records(offsets.clone()).unsigned_abs());
    if records == 0 {
        return Some(offsets.start);
    }
    let kept = (records * u128::from(limit)).checked_div((*bytes)?.into()).unwrap_or(records).min(records);
    Some(gaps.shift(offsets.end, -(kept as i64)))
}

/// The lost records among all, in words. `None` if there are none.
fn amount(lost: Option<(u64, u64)>, precision: &str) -> Option<String> {
    match lost {
        Some((0, _)) => None,
        Some((lost, all)) => Some(share(lost, all, precision)),
        None => Some("an unknown number of records".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{deletion::Plan, gaps::Gaps};

    /// Of its 1,200 records in 1.5 MiB, 200 are young enough.
    const FILLED: Partition =
        Partition { offsets: 100..1300, gaps: Gaps::NONE, bytes: Some(3 << 19), kept_from: Some(1100) };

    /// The settings have the form `name=value name=value`.
    fn warning(old: &str, new: &str, partition: Option<Partition>) -> Option<String> {
        let of = |settings: &str| {
            let pairs = || settings.split(' ').filter_map(|it| it.split_once('='));
            Retention::of(&|name| pairs().find(|it| it.0 == name).map(|it| it.1.into()))
        };
        let contents =
            Contents { topic: "orders".into(), id: "a".into(), partitions: partition.map(|it| vec![it]) };
        let loss = of(old).shrinking_to(&of(new))?.loss(&contents, Some(Duration::from_mins(5)))?;
        Plan::new(vec![loss]).paragraphs().pop()
    }

    #[test]
    fn a_warning_explains_the_number_and_counts_the_records() {
        for (new, partition, loss) in [
            (
                "retention.ms=30",
                FILLED,
                "30 milliseconds. Topic orders loses up to 1000 of its 1200 records.",
            ),
            ("retention.ms=30", Partition { kept_from: None, ..FILLED }, "loses all its 1200 records."),
            (
                "retention.bytes=524288",
                FILLED,
                "512.0 KiB a partition. Topic orders loses about 800 of its 1200 records.",
            ),
            ("retention.bytes=1", Partition { bytes: None, ..FILLED }, "loses an unknown number of records."),
        ] {
            let text = warning("", new, Some(partition)).unwrap();
            assert!(text.contains(loss) && text.contains(", within 5 minutes. "), "{text}");
        }
    }

    #[test]
    fn each_way_to_keep_less_warns_unless_the_topic_is_empty() {
        for (old, new) in [
            ("retention.ms=31", "retention.ms=30"),
            ("", "retention.bytes=0"),
            ("cleanup.policy=delete", "cleanup.policy=compact,delete"),
            ("cleanup.policy=compact retention.ms=30", "cleanup.policy=delete retention.ms=30"),
            ("retention.ms=30 log.retention.paused=true", "retention.ms=30"),
            ("retention.ms=30 retention.wait.for.queues=true", "retention.ms=30"),
            ("retention.ms=30 retention.wait.for.groups=a,b", "retention.ms=30 retention.wait.for.groups=b"),
        ] {
            assert!(warning(old, new, Some(FILLED)).is_some(), "{new}");
            assert!(warning(old, new, None).is_some(), "{new}, with unknown contents");
            assert_eq!(warning(old, new, Some(Partition { offsets: 5..5, ..FILLED })), None, "{new}");
            assert_eq!(warning(new, new, Some(FILLED)), None, "{new}");
        }
    }

    #[test]
    fn a_change_that_deletes_nothing_now_has_no_warning() {
        for (old, new) in [
            ("retention.ms=30", "retention.ms=31"),
            ("retention.ms=30", "retention.ms=-1"),
            ("", "retention.bytes=1572864"),
            ("cleanup.policy=compact", "cleanup.policy=compact retention.ms=30"),
            ("retention.ms=30", "retention.ms=30 retention.wait.for.groups=a"),
        ] {
            assert_eq!(warning(old, new, Some(FILLED)), None, "{new}");
        }
        assert_eq!(warning("", "retention.ms=30", Some(Partition { kept_from: Some(100), ..FILLED })), None);
    }
}
