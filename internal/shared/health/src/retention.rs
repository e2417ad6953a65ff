//! Tells which records new settings of a topic delete, and when. All settings have Kafka's names, and their values are texts without units.

use std::{collections::BTreeSet, time::Duration};

use ottla_text::amounts;

use crate::deletion::{Contents, Loss, NAMES_SHOWN, Partition, count, share};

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
    /// Whether nobody has set the age. The topic can then have older records: it counts from their arrival, and waits for readers.
    is_built_in: bool,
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
    /// The brokers on which the topic keeps less. `None` stands for all.
    brokers: Option<BTreeSet<i32>>,
}

/// A topic whose change can delete records.
pub struct TopicChange {
    pub limits: Shrinking,
    pub contents: Contents,
    /// The leader of each partition, as far as it is known.
    pub leaders: Vec<Option<i32>>,
}

/// The limits at the broker's next check. The leaders know from their segments which records go then.
pub struct NextCheck {
    /// See [`Shrinking::kept_since`].
    pub kept_since: Option<i64>,
    /// For each partition, the offset before which the records exceed `retention.bytes`.
    pub by_size: Vec<i64>,
}

/// The topics that lose records. The broker applies the limits every `check_interval`.
/// `starts_after` asks the leaders for the first offset of each partition after a check, and returns `None` if one does not tell.
pub async fn losses(
    mut changes: Vec<TopicChange>,
    now_ms: i64,
    check_interval: Option<Duration>,
    starts_after: impl AsyncFn(&TopicChange, NextCheck) -> Option<Vec<i64>>,
) -> Vec<Loss> {
    // A plan describes only its first topics by name, so the others need no question.
    changes.sort_by(|one, other| one.contents.topic.cmp(&other.contents.topic));
    let mut all = Vec::new();
    for change in &changes {
        let Some(loss) = change.loss(None, check_interval) else { continue };
        let starts = match change.next_check(now_ms, check_interval).filter(|_| all.len() < NAMES_SHOWN) {
            Some(check) => starts_after(change, check).await,
            None => None,
        };
        all.push(starts.and_then(|it| change.loss(Some(&it), check_interval)).unwrap_or(loss));
    }
    all
}

impl Retention {
    /// `value` returns the effective value of a topic's setting, or of [`PAUSED`]. A limit without a value limits nothing.
    /// `is_built_in` says that neither the topic nor the broker has set `retention.ms`.
    pub fn of(value: &dyn Fn(&str) -> Option<String>, is_built_in: bool) -> Self {
        let policy = value("cleanup.policy").unwrap_or_else(|| "delete".into());
        let deletes = elements(&policy).contains("delete") && !is_on(value(PAUSED).as_deref());
        let limit = |name| value(name)?.trim().parse::<u64>().ok().filter(|_| deletes);
        let groups = value(WAIT_FOR_GROUPS).unwrap_or_default();
        Self {
            age_ms: limit("retention.ms"),
            bytes: limit("retention.bytes"),
            is_built_in,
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
        let is_first_age = self.is_built_in && !new.is_built_in;
        let change = Shrinking {
            age_ms: lowered(self.age_ms.filter(|_| !is_first_age), new.age_ms),
            bytes: lowered(self.bytes, new.bytes),
            compacts: new.compacts && (releases || !self.compacts),
            releases,
            waits: new.waits_for_queues || !new.awaited_groups.is_empty(),
            brokers: None,
        };
        (change.age_ms.is_some() || change.bytes.is_some() || change.compacts).then_some(change)
    }

    /// The same for the view of an ordered topic. It follows its topic, unless it has limits of its own.
    pub fn shrinking_of_view(&self, new: &Self, view: &Self, partitions: usize) -> Option<Shrinking> {
        let limits = |it: &Self| (it.age_ms, it.bytes.map(|bytes| bytes.saturating_mul(partitions as u64)));
        let (age_ms, bytes) = limits(new);
        let is_built_in = view.is_built_in && new.is_built_in;
        view.shrinking_to(&Self { age_ms, bytes, is_built_in, ..view.clone() })
            .filter(|_| (view.age_ms, view.bytes) == limits(self))
    }
}

impl Shrinking {
    /// Limits the change to the partitions that these brokers lead.
    #[must_use]
    pub fn on(self, brokers: impl IntoIterator<Item = i32>) -> Self {
        Self { brokers: Some(brokers.into_iter().collect()), ..self }
    }

    /// Joins the changes of one topic on brokers with different settings. The lowest limits count.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        let lowest = |one: Option<u64>, other: Option<u64>| one.into_iter().chain(other).min();
        Self {
            age_ms: lowest(self.age_ms, other.age_ms),
            bytes: lowest(self.bytes, other.bytes),
            compacts: self.compacts || other.compacts,
            releases: self.releases || other.releases,
            waits: self.waits && other.waits,
            brokers: self.brokers.zip(other.brokers).map(|(one, other)| &one | &other),
        }
    }

    /// The time of the oldest records that outlast the broker's next check. The caller looks it up for [`Partition::kept_from`].
    pub fn kept_since(&self, now_ms: i64, check_interval: Option<Duration>) -> Option<i64> {
        let wait = check_interval.unwrap_or(DEFAULT_CHECK_INTERVAL);
        let checked_at = now_ms.saturating_add(wait.as_millis().try_into().unwrap_or(i64::MAX));
        self.age_ms.map(|age| checked_at.saturating_sub_unsigned(age).saturating_add(1).max(0))
    }

    /// The offset before which records can go.
    fn end(&self, partition: &Partition) -> Option<i64> {
        if self.compacts {
            return Some(partition.offsets.end);
        }
        let start = partition.offsets.start;
        Some(self.end_by_size(partition)?.max(self.age_ms.map_or(start, |_| end_by_age(partition))))
    }

    fn end_by_size(&self, partition: &Partition) -> Option<i64> {
        self.bytes.map_or(Some(partition.offsets.start), |limit| end_by_size(partition, limit))
    }
}

impl TopicChange {
    /// `None` if the contents are unknown, or if compaction removes records at a time of its own.
    fn next_check(&self, now_ms: i64, check_interval: Option<Duration>) -> Option<NextCheck> {
        let partitions = self.contents.partitions.as_ref().filter(|_| !self.limits.compacts)?;
        Some(NextCheck {
            kept_since: self.limits.kept_since(now_ms, check_interval),
            by_size: partitions.iter().map(|it| self.limits.end_by_size(it)).collect::<Option<_>>()?,
        })
    }

    /// The offsets before `end` in each partition whose leader keeps less.
    fn cuts(&self, end: &dyn Fn(&Partition) -> Option<i64>) -> Option<Vec<Partition>> {
        let mut cuts = self.contents.cuts(end)?;
        for (cut, leader) in cuts.iter_mut().zip(&self.leaders) {
            if self.limits.brokers.as_ref().zip(*leader).is_some_and(|(ids, id)| !ids.contains(&id)) {
                cut.offsets.end = cut.offsets.start;
            }
        }
        Some(cuts)
    }

    /// `None` if the topic loses nothing. `starts` has the first offset of each partition after the next check, if that is known.
    fn loss(&self, starts: Option<&[i64]>, check_interval: Option<Duration>) -> Option<Loss> {
        let Self { limits, contents, .. } = self;
        let topic = &contents.topic;
        let all = contents.records();
        if all == Some(0) {
            return None;
        }
        let lost = |end: &dyn Fn(&Partition) -> Option<i64>| Some(count(&self.cuts(end)?)).zip(all);
        let cuts = self.cuts(&|it| limits.end(it));
        let mut sentences = Vec::new();
        if let Some(limit) = limits.age_ms
            && let Some(amount) = amount(lost(&|it| Some(end_by_age(it))), "up to")
        {
            let time = amounts::time_setting(limit);
            sentences.push(format!("retention.ms={limit} means {time}. Topic {topic} loses {amount}."));
        }
        if let Some(limit) = limits.bytes
            && let Some(amount) = amount(lost(&|it| end_by_size(it, limit)), "about")
        {
            let size = amounts::size(limit);
            sentences.push(format!(
                "retention.bytes={limit} means {size} a partition. Topic {topic} loses {amount}."
            ));
        }
        if !sentences.is_empty() {
            sentences.push(self.timing(cuts.as_deref().zip(starts), check_interval));
        }
        if limits.compacts {
            let among = all.map(|all| format!(", among {}", share(all, all, ""))).unwrap_or_default();
            sentences.push(format!(
                "Compaction keeps only the last record of each key in topic {topic}{among}. It begins when a segment is closed."
            ));
        } else if let Some((anywhere, here)) = contents.cuts(&|it| limits.end(it)).zip(cuts.as_ref())
            && let elsewhere @ 1.. = count(&anywhere).saturating_sub(count(here))
        {
            let more = if sentences.is_empty() { "" } else { "more " };
            let records = if elsewhere == 1 { "record" } else { "records" };
            sentences.push(format!(
                "Topic {topic} loses {elsewhere} {more}{records} if partitions move to other brokers."
            ));
        }
        if sentences.is_empty() {
            return None;
        }
        if limits.releases {
            sentences.insert(0, "Retention no longer waits for some readers.".into());
        }
        if limits.waits {
            sentences.push("Records stay until the awaited readers have read them.".into());
        }
        Some(Loss::new(contents, &format!("{limits:?}"), cuts, sentences.join(" ")))
    }

    /// Says when the records go. `known` has their offsets, and the first offsets after the next check.
    fn timing(&self, known: Option<(&[Partition], &[i64])>, check_interval: Option<Duration>) -> String {
        let interval = check_interval.and_then(|it| u64::try_from(it.as_millis()).ok());
        let within = interval.map(|ms| format!(", within {}", amounts::time_setting(ms))).unwrap_or_default();
        let why = match self.limits.bytes {
            None => {
                "Records that share a segment with newer ones can stay for another day, or until those expire."
            }
            Some(_) => "Only whole, closed segments go, so records can stay until further ones arrive.",
        };
        let Some((cuts, starts)) = known.filter(|(cuts, starts)| cuts.len() == starts.len()) else {
            return format!("The broker starts to delete them at its next check{within}. {why}");
        };
        let rest = |(cut, start): (&Partition, &i64)| Partition {
            offsets: cut.offsets.start.max(*start).min(cut.offsets.end)..cut.offsets.end,
            ..cut.clone()
        };
        let later = count(&Vec::from_iter(cuts.iter().zip(starts).map(rest)));
        match count(cuts).saturating_sub(later) {
            _ if later == 0 || self.limits.bytes == Some(0) => {
                format!("They can go at the broker's next check{within}.")
            }
            0 => format!("None go at the broker's next check, and {later} go later. {why}"),
            soon => format!(
                "Up to {soon} go at the broker's next check{within}. The other {later} go later. {why}"
            ),
        }
    }
}

/// Whether a setting of a topic or of a broker takes part in a [`Retention`].
pub fn concerns_retention(name: &str) -> bool {
    let name = name.strip_prefix("log.").unwrap_or(name);
    name.starts_with("retention.") || name == "cleanup.policy"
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

    /// The settings have the form `name=value name=value`. The word `built-in` says that nobody has set the age.
    fn change(old: &str, new: &str, partitions: Option<Vec<Partition>>) -> Option<TopicChange> {
        let of = |settings: &str| {
            let pairs = || settings.split(' ').filter_map(|it| it.split_once('='));
            let value = |name: &str| pairs().find(|it| it.0 == name).map(|it| it.1.to_owned());
            Retention::of(&value, settings.contains("built-in"))
        };
        let contents = Contents { topic: "orders".into(), id: "a".into(), partitions };
        Some(TopicChange { limits: of(old).shrinking_to(&of(new))?, contents, leaders: Vec::new() })
    }

    fn paragraph(change: &TopicChange, starts: Option<&[i64]>) -> Option<String> {
        Plan::new(vec![change.loss(starts, Some(Duration::from_mins(5)))?]).paragraphs().pop()
    }

    fn warning(old: &str, new: &str, partition: Option<Partition>) -> Option<String> {
        paragraph(&change(old, new, partition.map(|it| vec![it]))?, None)
    }

    #[test]
    fn a_warning_says_how_many_records_go_at_the_next_check() {
        let change = change("", "retention.ms=30", Some(vec![FILLED])).unwrap();
        for (start, timing) in [
            (100, "None go at the broker's next check, and 1000 go later."),
            (700, "Up to 600 go at the broker's next check, within 5 minutes. The other 400 go later."),
            (1300, "records. They can go at the broker's next check, within 5 minutes."),
        ] {
            let text = paragraph(&change, Some(&[start])).unwrap();
            assert!(text.contains(timing), "{text}");
        }
    }

    #[test]
    fn only_the_partitions_of_the_affected_brokers_count() {
        let TopicChange { limits, contents, .. } =
            change("", "retention.ms=30", Some(vec![FILLED; 3])).unwrap();
        let mut change = TopicChange {
            limits: limits.clone().on([2]).join(limits.on([3])),
            contents,
            leaders: Vec::new(),
        };
        for (leaders, start, end) in [
            (
                [Some(1), Some(2), None],
                "loses up to 2000 of its 3600 records.",
                "1000 more records if partitions move to other brokers.",
            ),
            ([Some(1); 3], "Topic orders loses 3000 records", "if partitions move to other brokers."),
            ([Some(3); 3], "loses up to 3000 of its 3600 records.", "until those expire."),
        ] {
            change.leaders = leaders.into();
            let text = paragraph(&change, None).unwrap();
            assert!(text.contains(start) && text.ends_with(end), "{text}");
        }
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
            ("retention.ms=30 built-in", "retention.ms=30"),
            ("retention.ms=30 built-in", "retention.ms=31"),
            ("retention.ms=31", "retention.ms=30 built-in"),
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
            ("retention.ms=30 built-in", "retention.ms=-1"),
            ("retention.ms=30", "retention.ms=30 built-in"),
            ("", "retention.bytes=1572864"),
            ("cleanup.policy=compact", "cleanup.policy=compact retention.ms=30"),
            ("retention.ms=30", "retention.ms=30 retention.wait.for.groups=a"),
        ] {
            assert_eq!(warning(old, new, Some(FILLED)), None, "{new}");
        }
        assert_eq!(warning("", "retention.ms=30", Some(Partition { kept_from: Some(100), ..FILLED })), None);
    }
}
