//! The plan of a change that deletes records: how many go, which groups have not read them, and whether a confirmation still holds.
//!
//! The command line and the HTTP API observe the topics in their own ways. Counts are differences of offsets, without the gaps
//! of restores. They are upper bounds, because compaction removes records, and because the markers of transactions have offsets too.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    ops::Range,
};

use crate::{gaps::Gaps, lag::records_behind, shortened};

/// How many topics a plan names, and how many groups for each. It counts the rest.
pub(crate) const NAMES_SHOWN: usize = 5;
/// The numbers of a busy topic never stand still. So a repeated question allows for this many times the growth that has caused it.
const ALLOWANCE_FACTOR: u64 = 10;

/// Ends the confirmation of a plan that [lacks a restore point](Plan::lacks_restore_point).
const WITHOUT_BACKUP: &str = "-without-backup";
/// The paragraph of such a plan.
pub const NO_RESTORE_POINT: &str =
    "The continuous backup fails or is behind, so an undelete would lack the newest records.";

/// The records that a change deletes. A plan is empty if the change needs no confirmation.
#[derive(Default)]
pub struct Plan {
    losses: BTreeMap<String, Loss>,
    /// Whether the change can delete records of topics that the user may not describe.
    pub has_hidden_topics: bool,
    /// Whether some groups are unknown, or hidden from the user.
    pub lacks_groups: bool,
    /// Whether the continuous backup lacks records of the topics, and cannot copy them now.
    pub lacks_restore_point: bool,
    /// Further effects of the change, such as a [`cancellation`].
    pub effects: Vec<String>,
    /// How many further records its confirmation covers. `None` unless it replaces a confirmed plan with smaller numbers.
    allowance: Option<u64>,
}

/// The records of a topic.
#[derive(Clone, Default)]
pub struct Contents {
    pub topic: String,
    /// It changes if the topic is created again.
    pub id: String,
    /// `None` unless all leaders have answered.
    pub partitions: Option<Vec<Partition>>,
}

#[derive(Clone)]
pub struct Partition {
    pub offsets: Range<i64>,
    pub gaps: Gaps,
    pub bytes: Option<u64>,
    /// The first offset that stays: the one that the user has named, or that of the first record which is young enough.
    /// `None` if none is known to stay.
    pub kept_from: Option<i64>,
}

/// Where a group stands in a partition.
#[derive(Clone, Copy, Default)]
pub struct GroupPosition {
    /// `None` without a commit.
    pub offset: Option<i64>,
    /// The unfinished jobs of a queue.
    pub backlog: Option<i64>,
}

/// The part of a plan for one topic.
pub struct Loss {
    topic: String,
    /// The topic's id and the change. A confirmation is only for these.
    subject: String,
    /// The offsets that go, for each partition. `None` if they are unknown.
    cuts: Option<Vec<Partition>>,
    text: String,
    /// The groups with the most unread records, and their numbers.
    readers: Vec<(String, u64)>,
    reader_count: usize,
    /// The sum over all groups.
    unread: u64,
}

impl Plan {
    pub fn new(losses: Vec<Loss>) -> Self {
        Self { losses: losses.into_iter().map(|it| (it.topic.clone(), it)).collect(), ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.losses.is_empty() && !self.has_hidden_topics
    }

    /// Whether the groups matter at all.
    pub fn counts_records(&self) -> bool {
        self.losses.values().any(|it| it.records() > Some(0))
    }

    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.losses.keys().map(String::as_str)
    }

    pub fn concerns(&self, topic: &str) -> bool {
        self.losses.contains_key(topic)
    }

    /// Counts the records that a group of the topic loses unread, and returns their number. `position` gets the number of a partition.
    pub fn add_reader(&mut self, group: &str, topic: &str, position: &dyn Fn(usize) -> GroupPosition) -> u64 {
        let Some(loss) = self.losses.get_mut(topic) else { return 0 };
        let unread = loss.cuts.iter().flatten().enumerate().map(|(partition, cut)| {
            let GroupPosition { offset, backlog } = position(partition);
            let behind = records_behind(offset.unwrap_or(0), cut.offsets.clone(), &cut.gaps);
            behind.min(backlog.unwrap_or(i64::MAX)).max(0).unsigned_abs()
        });
        let unread = unread.fold(0, u64::saturating_add);
        if unread > 0 {
            let rank = loss.readers.partition_point(|it| it.1 >= unread);
            loss.readers.insert(rank, (shortened(group).into(), unread));
            loss.readers.truncate(NAMES_SHOWN);
            loss.reader_count += 1;
            loss.unread = loss.unread.saturating_add(unread);
        }
        unread
    }

    /// The plan for the user, with one paragraph for each topic.
    pub fn paragraphs(&self) -> Vec<String> {
        let mut all = Vec::from_iter(self.losses.values().take(NAMES_SHOWN).map(Loss::paragraph));
        if let more @ 1.. = self.losses.len().saturating_sub(NAMES_SHOWN) {
            all.push(format!("Further topics that can lose records: {more}."));
        }
        all.extend(self.effects.iter().cloned());
        let remarks = [
            (self.lacks_restore_point, NO_RESTORE_POINT),
            (self.has_hidden_topics, "Topics that you may not describe can lose records."),
            (self.lacks_groups, "Groups that are unknown or hidden from you may not have read the records."),
        ];
        all.extend(remarks.into_iter().filter(|it| it.0).map(|it| it.1.into()));
        all.extend(self.allowance.map(|more| {
            format!("The numbers have grown since the last question. Your answer also covers up to {more} further records.")
        }));
        all
    }

    /// The text with which a user agrees to this plan.
    pub fn confirmation(&self) -> String {
        let [records, unread] = self.numbers().map(|it| it.saturating_add(self.allowance.unwrap_or(0)));
        let backup = if self.lacks_restore_point { WITHOUT_BACKUP } else { "" };
        format!("{:x}-{records}-{unread}{backup}", self.subject())
    }

    /// Whether the plan deletes nothing beyond what the user has confirmed. If not, the user must see this plan.
    pub fn accept(&mut self, confirmation: &str) -> bool {
        if self.lacks_restore_point && !accepts_missing_restore_point(confirmation) {
            return false;
        }
        let confirmation = confirmation.strip_suffix(WITHOUT_BACKUP).unwrap_or(confirmation);
        let subject = format!("{:x}-", self.subject());
        let Some((records, unread)) = confirmation.strip_prefix(&subject).and_then(|it| it.split_once('-'))
        else {
            return self.is_empty();
        };
        let growths = [records, unread].into_iter().zip(self.numbers()).filter_map(|(text, number)| {
            let excess = number.checked_sub(text.parse().unwrap_or(0)).filter(|it| *it > 0)?;
            Some(if number == u64::MAX { 0 } else { excess })
        });
        self.allowance = growths.max().map(|it| it.saturating_mul(ALLOWANCE_FACTOR));
        self.allowance.is_none()
    }

    fn subject(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.losses.values().for_each(|it| (&it.topic, &it.subject).hash(&mut hasher));
        self.has_hidden_topics.hash(&mut hasher);
        hasher.finish()
    }

    /// The records that go, and the unread ones of all groups. An unknown number counts as the greatest.
    fn numbers(&self) -> [u64; 2] {
        let records = self.losses.values().map(|it| it.records().unwrap_or(u64::MAX));
        let unread = self.losses.values().map(|it| it.unread);
        [
            records.fold(0, u64::saturating_add),
            if self.lacks_groups { u64::MAX } else { unread.fold(0, u64::saturating_add) },
        ]
    }
}

impl Contents {
    pub(crate) fn records(&self) -> Option<u64> {
        self.partitions.as_deref().map(count)
    }

    /// The offsets before `end` in each partition.
    pub(crate) fn cuts(&self, end: &dyn Fn(&Partition) -> Option<i64>) -> Option<Vec<Partition>> {
        let cut = |it: &Partition| {
            Some(Partition { offsets: it.offsets.start..end(it)?.min(it.offsets.end), ..it.clone() })
        };
        self.partitions.as_ref()?.iter().map(cut).collect()
    }
}

impl Loss {
    /// The deletion of a topic, or of its records before [`Partition::kept_from`].
    pub fn of_request(contents: &Contents) -> Self {
        let topic = &contents.topic;
        let cuts = contents.cuts(&|it| Some(it.kept_from.unwrap_or(i64::MAX)));
        let text = match cuts.as_deref().map(count).zip(contents.records()) {
            None => format!("It is unknown how many records topic {topic} loses."),
            Some((0, _)) => format!("Topic {topic} loses no records."),
            Some((lost, all)) => format!("Topic {topic} loses {} at once.", share(lost, all, "up to")),
        };
        Self::new(contents, "", cuts, text)
    }

    pub(crate) fn new(contents: &Contents, change: &str, cuts: Option<Vec<Partition>>, text: String) -> Self {
        let subject = format!("{} {change}", contents.id);
        Self {
            topic: contents.topic.clone(),
            subject,
            cuts,
            text,
            readers: Vec::new(),
            reader_count: 0,
            unread: 0,
        }
    }

    fn records(&self) -> Option<u64> {
        self.cuts.as_deref().map(count)
    }

    fn paragraph(&self) -> String {
        let mut text = self.text.clone();
        if !self.readers.is_empty() {
            let named =
                Vec::from_iter(self.readers.iter().map(|(group, unread)| format!("{group} ({unread})")));
            text += &format!(" Groups that have not read them: {}", named.join(", "));
            text += &match self.reader_count - named.len() {
                0 => ".".into(),
                more => format!(", and {more} more."),
            };
        }
        text
    }
}

/// Whether the user has agreed to a plan that [lacks a restore point](Plan::lacks_restore_point).
pub fn accepts_missing_restore_point(confirmation: &str) -> bool {
    confirmation.ends_with(WITHOUT_BACKUP)
}

/// Says that the deletion of a topic cancels its scheduled records. `waiting` is `None` if their number is unknown.
pub fn cancellation(topic: &str, waiting: Option<u64>) -> Option<String> {
    let count = waiting.map_or("unknown".into(), |it| it.to_string());
    (waiting != Some(0)).then(|| {
        format!("Deleting topic {topic} cancels its scheduled records, so they never arrive. Waiting records: {count}.")
    })
}

pub(crate) fn count(partitions: &[Partition]) -> u64 {
    partitions
        .iter()
        .map(|it| it.gaps.records(it.offsets.clone()).unsigned_abs())
        .fold(0, u64::saturating_add)
}

/// Such as "up to 3 of its 5 records".
pub(crate) fn share(part: u64, all: u64, precision: &str) -> String {
    match all {
        1 => "its only record".into(),
        _ if part == all => format!("all its {all} records"),
        _ => format!("{precision} {part} of its {all} records"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two partitions, of which the second keeps its last ten records. The group `billing` has this offset in the first.
    fn plan(id: &str, end: i64, offset: i64) -> Plan {
        let partitions = [(10..end, None), (0..30, Some(20))].map(|(offsets, kept_from)| Partition {
            offsets,
            gaps: Gaps::NONE,
            bytes: None,
            kept_from,
        });
        let contents =
            Contents { topic: "orders".into(), id: id.into(), partitions: Some(partitions.into()) };
        let mut plan = Plan::new(vec![Loss::of_request(&contents)]);
        plan.add_reader("billing", "orders", &|at| GroupPosition {
            offset: Some([offset, 25][at]),
            backlog: None,
        });
        plan
    }

    #[test]
    fn a_plan_names_the_groups_that_lose_most() {
        let mut plan = plan("a", 50, 45);
        plan.add_reader("new", "orders", &|_| GroupPosition::default());
        plan.add_reader("queue", "orders", &|_| GroupPosition { offset: Some(0), backlog: Some(3) });
        plan.add_reader("done", "orders", &|_| GroupPosition { offset: Some(50), backlog: None });
        plan.add_reader("other", "payments", &|_| GroupPosition::default());
        for group in ["a", "b", "c"] {
            plan.add_reader(group, "orders", &|_| GroupPosition { offset: Some(49), backlog: None });
        }
        assert_eq!(
            plan.paragraphs(),
            ["Topic orders loses up to 60 of its 70 records at once. \
              Groups that have not read them: new (60), queue (6), billing (5), a (1), b (1), and 1 more."]
        );
    }

    #[test]
    fn a_confirmation_covers_no_greater_loss_and_no_other_topic() {
        let confirmation = plan("a", 50, 45).confirmation();
        for (id, end, offset, is_covered) in [
            ("a", 50, 45, true),
            ("a", 50, 46, true),
            ("a", 50, 44, false),
            ("a", 51, 51, false),
            ("b", 50, 45, false),
        ] {
            assert_eq!(plan(id, end, offset).accept(&confirmation), is_covered, "{id} {end} {offset}");
        }
        assert!(!Plan { lacks_groups: true, ..plan("a", 50, 45) }.accept(&confirmation));
        let unknown = Contents { topic: "orders".into(), id: "a".into(), partitions: None };
        assert!(!Plan::new(vec![Loss::of_request(&unknown)]).accept(&confirmation));
        assert!(!plan("a", 50, 45).accept("") && Plan::default().accept(""));
    }

    #[test]
    fn only_a_plan_that_names_the_failing_backup_confirms_a_deletion_without_it() {
        let failing = || Plan { lacks_restore_point: true, ..plan("a", 50, 45) };
        assert_eq!(failing().paragraphs()[1], NO_RESTORE_POINT);
        assert!(!failing().accept(&plan("a", 50, 45).confirmation()));
        assert!(failing().accept(&failing().confirmation()));
        assert!(plan("a", 50, 45).accept(&failing().confirmation()));
        assert!(!plan("a", 51, 45).accept(&failing().confirmation()));
    }

    #[test]
    fn a_repeated_question_allows_for_a_bounded_growth() {
        let mut second = plan("a", 60, 45);
        assert!(!second.accept(&plan("a", 50, 45).confirmation()));
        assert!(second.paragraphs()[1].ends_with("covers up to 100 further records."));
        assert!(plan("a", 160, 45).accept(&second.confirmation()));
        assert!(!plan("a", 161, 45).accept(&second.confirmation()));
        assert!(!plan("b", 60, 45).accept(&second.confirmation()));
    }
}
