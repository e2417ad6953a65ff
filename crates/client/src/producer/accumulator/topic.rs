//! A producer's view of one topic.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use super::refresh_schedule::RefreshSchedule;
use crate::{
    accounts::Account,
    error::{Error, ErrorKind},
    metadata::cluster::Topic as Told,
    producer::{
        delivery::Outcome,
        partitioner::{Choice, KeyHash, Partitioner, Partitioning},
        record::Record,
    },
};

/// A topic that has received records.
pub(super) struct Topic {
    pub(super) name: Arc<str>,
    /// The topic id (KIP-516), or zero if unknown.
    pub(super) id: [u8; 16],
    /// The leader of each partition. Empty while the topic is unknown.
    leaders: Vec<Option<i32>>,
    /// The slot of each partition that has received records.
    slots: Vec<Option<usize>>,
    partitioner: Box<dyn Partitioner>,
    /// The partitions whose leader is reachable, and the `state` for which this was computed.
    reachable: (u64, Vec<i32>),
    /// Records that wait until the topic, or the partition that they name, is known.
    pub(super) pending: VecDeque<Pending>,
    /// The account of those records.
    pub(super) pending_account: Account,
    /// The account of the topic's stalled partitions.
    pub(super) stalled_account: Account,
    /// When to ask brokers about the topic. Used only while records wait for it.
    pub(super) refresh: RefreshSchedule,
    /// The brokers' error for this topic, if they reported one instead of its partitions.
    pub(super) missing: Option<Error>,
    /// Whether records have arrived since this flag was last cleared.
    pub(super) is_in_use: bool,
}

/// A record that waits until its topic or partition is known.
pub(super) struct Pending {
    pub(super) record: Record,
    pub(super) outcome: Arc<Outcome>,
    pub(super) since: Duration,
    pub(super) opening: u64,
    pub(super) bytes: usize,
}

impl Topic {
    pub(super) fn new(name: Arc<str>, partitioning: &Partitioning) -> Self {
        let partitioner = partitioning.partitioner(&name);
        Self {
            pending_account: Account::NewTopics,
            stalled_account: Account::Stalled(KeyHash::Murmur2.of(name.as_bytes())),
            name,
            id: [0; 16],
            leaders: Vec::new(),
            slots: Vec::new(),
            partitioner,
            reachable: (0, Vec::new()),
            pending: VecDeque::new(),
            refresh: RefreshSchedule::default(),
            missing: None,
            is_in_use: true,
        }
    }

    /// Whether the partitions are known.
    pub(super) fn is_known(&self) -> bool {
        !self.leaders.is_empty()
    }

    /// Whether a record can go to its partition now. An unknown partition may have been added recently.
    pub(super) fn is_ready_for(&self, record: &Record) -> bool {
        let names_new = |partition| usize::try_from(partition).is_ok_and(|at| at >= self.leaders.len());
        self.is_known() && !record.partition.is_some_and(names_new)
    }

    /// The error for a record that names a missing partition.
    pub(super) fn no_partition(&self, partition: i32) -> Error {
        let count = self.leaders.len();
        let what = format!("topic {} has {count} partitions, but no partition {partition}", self.name);
        Error::new(ErrorKind::UnknownTopic, what)
    }

    /// The reason why a record is still waiting, if brokers have reported one.
    pub(super) fn missing_for(&self, record: &Record) -> Option<Error> {
        let no_partition = || Some(self.no_partition(record.partition.filter(|_| self.is_known())?));
        self.missing.clone().or_else(no_partition)
    }

    /// Whether the brokers describe another topic of the same name.
    pub(super) fn is_replaced_by(&self, told: &Told) -> bool {
        self.id != told.id && ![self.id, told.id].contains(&[0; 16]) && !told.partitions.is_empty()
    }

    /// Applies the brokers' description of the topic.
    pub(super) fn told(&mut self, told: &Told) {
        // Partitions are numbered from 0. One that is missing from the response currently has no leader.
        let count = told.partitions.keys().filter_map(|index| usize::try_from(*index).ok()).max();
        let count = count.map_or(0, |last| last + 1).min(told.partitions.len());
        if count == 0 {
            // Every topic has at least one partition, so this response is useless.
            return;
        }
        let leader = |index| i32::try_from(index).ok().and_then(|index| told.partitions.get(&index)?.leader);
        self.leaders = (0..count).map(leader).collect();
        self.slots.resize(count.max(self.slots.len()), None);
        self.id = told.id;
        self.reachable.0 = 0;
        self.missing = None;
    }

    /// Makes the topic unknown again. Its slots stay.
    pub(super) fn forget_description(&mut self) {
        self.id = [0; 16];
        self.leaders = Vec::new();
        self.missing = None;
    }

    /// The leader of a partition, if it has one.
    pub(super) fn leader(&self, partition: i32) -> Option<i32> {
        *self.leaders.get(usize::try_from(partition).ok()?)?
    }

    /// The partitions that have a leader, each with that leader and its slot.
    pub(super) fn led_partitions(&self) -> impl Iterator<Item = (i32, i32, Option<usize>)> {
        let partitions = (0..).zip(self.leaders.iter().zip(&self.slots));
        partitions.filter_map(|(partition, (leader, slot))| Some((partition, (*leader)?, *slot)))
    }

    /// The slots of the partitions that have received records.
    pub(super) fn slots(&self) -> impl Iterator<Item = usize> {
        self.slots.iter().flatten().copied()
    }

    /// The slot of a partition, if it exists.
    pub(super) fn slot(&mut self, partition: i32) -> Option<&mut Option<usize>> {
        self.slots.get_mut(usize::try_from(partition).ok()?)
    }

    /// Chooses the partition of a record. `state` changes whenever the result of `is_reachable` may change.
    /// That function gets the leader and the slot of a partition.
    ///
    /// # Errors
    /// The record names a missing partition, or the partitioner refuses it.
    pub(super) fn partition(
        &mut self,
        record: &Record,
        random: impl FnOnce() -> u64,
        state: u64,
        is_reachable: impl Fn(i32, Option<usize>) -> bool,
    ) -> Result<i32, Error> {
        let count = self.leaders.len();
        if let Some(partition) = record.partition {
            let is_there = usize::try_from(partition).is_ok_and(|partition| partition < count);
            return if is_there { Ok(partition) } else { Err(self.no_partition(partition)) };
        }
        if self.reachable.0 != state {
            let reachable = self.led_partitions().filter(|(_, leader, slot)| is_reachable(*leader, *slot));
            let reachable = reachable.map(|(partition, ..)| partition).collect();
            self.reachable = (state, reachable);
        }
        let count = i32::try_from(count).unwrap_or(i32::MAX);
        let choice = Choice::new(record.key.as_deref(), count, &self.reachable.1, random());
        let chosen = choice.and_then(|choice| self.partitioner.partition(&choice));
        chosen.filter(|chosen| (0..count).contains(chosen)).ok_or_else(|| {
            let what = match chosen {
                Some(chosen) => {
                    format!("the partitioner chose partition {chosen} of {count} of topic {}", self.name)
                }
                None => format!(
                    "the partitioner chose no partition of topic {}; name one in the record",
                    self.name
                ),
            };
            Error::new(ErrorKind::InvalidRecord, what)
        })
    }

    /// Tells the partitioner that a batch is complete.
    pub(super) fn batch_completed(&mut self, partition: i32) {
        self.partitioner.batch_completed(partition);
    }
}
