//! Reads partitions, alone or in a group, and tracks which have reached `--until`.
//!
//! The last offset before the limit may have no record, because of transactions or compaction. So a partition also
//! ends at a later record, and at the end of its log.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
    time::{Duration, Instant},
};

use ottla_client::{
    Admin, Consumer, Error, ErrorKind, GroupConsumer,
    consumer::{Event, Rebalance, Record, StartAt},
};

use super::{
    Flags,
    compaction::FoundKeys,
    growth::Growth,
    range::{self, Range},
    unreadable::StorageWarning,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup::Partition,
    open_transactions::{self, Owner},
    position::Position,
    slow_transfers::SlowTransfers,
    terminal,
};

const GROUP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The records that the flags select.
pub struct Source {
    reader: Reader,
    pub admin: Admin,
    pub transfers: SlowTransfers,
    ranges: BTreeMap<Partition, Range>,
    growth: Option<Growth>,
    /// The partitions that have appeared since the start. They have no range.
    added: BTreeSet<Partition>,
    /// The partitions that have not reached `--until`. `None` without that flag.
    unfinished: Option<BTreeSet<Partition>>,
    /// The partition of the last record, and its limit. This saves a lookup for each record.
    current: Option<(Partition, i64)>,
    /// The number of offsets before `--until` whose records have not arrived.
    unseen: i64,
    /// Only for a read to the end without a group.
    found_keys: Option<FoundKeys>,
    has_from: bool,
    /// Whether open transactions hide records.
    is_committed: bool,
    stops_at_transactions: bool,
    /// Whether an open transaction has kept a partition from its end.
    pub has_met_transaction: bool,
    /// Whether the user has chosen what happens if a position is not in the log.
    has_reset_rule: bool,
    storage_warning: StorageWarning,
}

enum Reader {
    Alone(Box<Consumer>),
    Member { member: Box<GroupConsumer>, group: String, checked_at: Instant },
}

/// Calls a method that both kinds of reader have.
macro_rules! either {
    ($reader:expr, $($call:tt)*) => {
        match $reader {
            Reader::Alone(consumer) => consumer.$($call)*,
            Reader::Member { member, .. } => member.$($call)*,
        }
    };
}

impl Source {
    /// Connects, and starts to fetch.
    pub async fn open(flags: &Flags, context: &Context) -> Result<Self> {
        // It can take an empty fetch to find the end of a partition.
        let defaults = Vec::from_iter(flags.until.map(|_| ("fetch.max.wait.ms", "50")));
        let level = flags.read_committed.then_some(("isolation.level", "read_committed"));
        let kafka = context.connect(&defaults, level.as_slice()).await?;
        let mut ranges = range::find(&kafka, flags, context).await?;
        let is_committed = flags.read_committed
            || context
                .property("isolation.level")
                .is_none_or(|it| !it.eq_ignore_ascii_case("read_uncommitted"));
        // With `--until`, the end of each partition tells the same.
        if is_committed && flags.matching.is_search() && flags.until.is_none() {
            let partitions = Vec::from_iter(ranges.keys().cloned());
            for (partition, offset) in open_transactions::held_back(&kafka.admin(), &partitions).await? {
                note_hidden(&partition, offset);
            }
        }
        let builder = kafka.consumer().auto_ack(false).report_partition_ends(flags.until.is_some());
        let reader = if let Some(group) = flags.group.clone() {
            if context.property("enable.auto.commit") == Some("false") {
                terminal::note("The group commits nothing, because enable.auto.commit is false.");
            }
            if flags.from == Some(Position::End) {
                // An offset wins over the end, as in any other member of the group.
                let starts = kafka.admin().list_group_offsets([&group]).await?.remove(0).1?;
                for (partition, range) in &mut ranges {
                    range.start =
                        starts.get(partition).map_or(range.from, |it| range.from.min(*it).max(range.first));
                }
            }
            let member = match &flags.include {
                Some(pattern) => builder.group_id(&group).subscribe_pattern(pattern)?,
                None => builder.group_id(&group).subscribe(&flags.topics)?,
            };
            Reader::Member { member: Box::new(member), group, checked_at: Instant::now() }
        } else {
            ranges.retain(|_, range| range.from < range.until);
            let mut consumer = builder.build()?;
            consumer.assign(
                ranges.iter().map(|((topic, number), it)| (topic.clone(), *number, StartAt::Offset(it.from))),
            );
            Reader::Alone(Box::new(consumer))
        };
        let found_keys = if flags.until == Some(Position::End) && flags.group.is_none() {
            Some(FoundKeys::of_topics(&kafka.admin(), ranges.keys().map(|it| it.0.clone()).collect()).await)
        } else {
            None
        };
        Ok(Self {
            reader,
            admin: kafka.admin(),
            transfers: SlowTransfers::of(&kafka),
            unfinished: flags.until.map(|_| ranges.keys().cloned().collect()),
            unseen: ranges.values().fold(0, |sum, it| sum.saturating_add(it.until - it.from)),
            found_keys,
            ranges,
            growth: Growth::of(flags, kafka.admin())?,
            added: BTreeSet::new(),
            current: None,
            has_from: flags.from.is_some(),
            is_committed,
            stops_at_transactions: flags.stops_at_transactions,
            has_met_transaction: false,
            has_reset_rule: context.property("auto.offset.reset").is_some(),
            storage_warning: StorageWarning::new(),
        })
    }

    /// Waits for an event. Dropping the future loses nothing.
    pub async fn next_event(&mut self) -> Result<Event, Error> {
        while let (Reader::Alone(consumer), Some(growth)) = (&mut self.reader, &mut self.growth) {
            let partitions = match growth.lookups.try_recv() {
                Ok(partitions) => partitions,
                Err(_) => tokio::select! {
                    biased;
                    event = consumer.next_event() => return event,
                    Some(partitions) = growth.lookups.recv() => partitions,
                },
            };
            self.add(partitions);
        }
        either!(&mut self.reader, next_event().await)
    }

    /// Looks for new partitions at once. Returns whether there are some.
    pub async fn has_grown(&mut self) -> Result<bool> {
        let Some(growth) = &self.growth else { return Ok(false) };
        let partitions = growth.now().await?;
        Ok(self.add(partitions))
    }

    /// Whether all partitions have reached `--until`.
    pub fn has_ended(&self) -> bool {
        self.unfinished.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// Whether any partition is assigned.
    pub fn has_partitions(&self) -> bool {
        !either!(&self.reader, assignment()).is_empty()
    }

    /// Tells the user what the command waits for.
    pub fn awaited(&self) -> &'static str {
        match self.has_partitions() {
            false => "the group",
            true if self.has_met_transaction => "an open transaction",
            true => "records",
        }
    }

    pub fn storage_error(&self) -> Option<Error> {
        either!(&self.reader, storage_error())
    }

    pub fn warn_of_storage(&mut self) {
        self.storage_warning.check(|| either!(&self.reader, storage_error()));
    }

    /// Whether a record belongs to the output. Finishes its partition if no later record does.
    pub fn admit(&mut self, record: &Record) -> Result<bool> {
        if self.unfinished.is_none() {
            return Ok(true);
        }
        let partition = || (record.topic().clone(), record.partition());
        let until = match &self.current {
            Some(((topic, number), until)) if *number == record.partition() && topic == record.topic() => {
                *until
            }
            // A partition without a range is newer than the command, and so are its records.
            _ => self.current.insert((partition(), self.ranges.get(&partition()).map_or(0, |it| it.until))).1,
        };
        if record.offset().saturating_add(1) >= until {
            self.finish(&partition())?;
        }
        self.unseen -= i64::from(record.offset() < until);
        Ok(record.offset() < until && self.found_keys.as_mut().is_none_or(|it| it.add(record)))
    }

    /// After a read that has crossed a gap, goes on with the newer records of [compacted topics](super::compaction). Returns whether
    /// there is more to read.
    pub async fn follow_compaction(&mut self) -> Result<bool> {
        let (Reader::Alone(consumer), Some(unfinished), Some(found_keys), 1..) =
            (&mut self.reader, &mut self.unfinished, &mut self.found_keys, self.unseen)
        else {
            return Ok(false);
        };
        let ranges =
            Vec::from_iter(self.ranges.iter_mut().filter(|((topic, _), _)| found_keys.is_compacted(topic)));
        if ranges.is_empty() {
            return Ok(false);
        }
        let partitions = Vec::from_iter(ranges.iter().map(|it| it.0.clone()));
        let ends = Position::End.offsets(&self.admin, &partitions).await?;
        // Compaction stops at an open transaction, so the read need not wait for one.
        let held = BTreeMap::from_iter(open_transactions::held_back(&self.admin, &partitions).await?);
        let ends =
            partitions.iter().zip(ends).map(|(it, end)| held.get(it).map_or(end, |held| end.min(*held)));
        let grown = ranges.into_iter().zip(ends).filter(|((_, range), end)| *end > range.until);
        if !found_keys.renew() {
            for topic in BTreeSet::from_iter(grown.map(|(((topic, _), _), _)| topic)) {
                terminal::note(&format!(
                    "Warning: the compacted topic {topic} has got new records meanwhile, so their keys may be missing here."
                ));
            }
            return Ok(false);
        }
        self.unseen = 0;
        self.current = None;
        for ((partition, range), end) in grown {
            consumer.assign([(partition.0.clone(), partition.1, StartAt::Offset(range.until))]);
            unfinished.insert(partition.clone());
            self.unseen += end - range.until;
            range.until = end;
        }
        Ok(!unfinished.is_empty())
    }

    /// Handles anything but a record.
    pub async fn handle(&mut self, event: Result<Event, Error>) -> Result {
        if let Ok(Event::Retrying(error)) | Err(error) = &event {
            self.refuse_share_group(error).await?;
            if self.handle_in_added_topic(error) {
                return Ok(());
            }
        }
        match event {
            Ok(Event::EndOfPartition { topic, partition, offset, .. }) => {
                let partition = (topic, partition);
                if self.is_committed && self.ranges.get(&partition).is_some_and(|it| offset < it.until) {
                    if !self.stops_at_transactions {
                        self.has_met_transaction = true;
                        return Ok(());
                    }
                    note_hidden(&partition, offset);
                }
                self.finish(&partition)?
            }
            Ok(Event::Rebalance(Rebalance::Assigned(partitions))) => self.apply_from(&partitions)?,
            Ok(Event::Rebalance(Rebalance::Lost(_))) => {
                terminal::note(
                    "The group has dropped this member. Joining again; some records may be repeated.",
                );
            }
            Ok(Event::Retrying(error)) if error.kind() == ErrorKind::Auth => return Err(error.into()),
            Ok(Event::Retrying(error)) => terminal::note(&format!("Still trying: {error}")),
            Ok(_) => {}
            Err(error) => match (error.kind(), error.topic(), error.partition()) {
                (ErrorKind::OffsetOutOfRange, Some(topic), Some(number)) if !self.has_reset_rule => {
                    // After a truncation, the first record would repeat the whole log.
                    let first = Position::Beginning.offsets(&self.admin, &[(topic.into(), number)]).await?[0];
                    if either!(&self.reader, position(topic, number)).is_some_and(|it| it >= first) {
                        return Err(Failure::from(error).hint("The log has lost its end. Move a group with `ottla group reset-offsets`. Without a group, use --from."));
                    }
                    terminal::note(&format!("Continuing at the first record: {error}"));
                    either!(&mut self.reader, seek(topic, number, StartAt::Earliest))?;
                }
                _ => return Err(error.into()),
            },
        }
        Ok(())
    }

    /// Finishes the partitions in which the group has reached `--until`. This member may never be assigned them.
    pub async fn check_other_members(&mut self) -> Result {
        if let (Reader::Member { group, checked_at, .. }, Some(unfinished)) =
            (&mut self.reader, &mut self.unfinished)
            && checked_at.elapsed() >= GROUP_CHECK_INTERVAL
        {
            for (_, committed) in self.admin.list_group_offsets([group]).await? {
                let committed = committed?;
                unfinished.retain(|partition| {
                    let Range { first, until, .. } = self.ranges[partition];
                    first < until && committed.get(partition).is_none_or(|offset| *offset < until)
                });
            }
            *checked_at = Instant::now();
        }
        Ok(())
    }

    /// Looks whether an open transaction hides records that the command should read. If the time is up, that is a failure.
    pub async fn check_transactions(&mut self, is_time_up: bool) -> Result {
        let hidden = self.first_hidden().await?;
        self.has_met_transaction = hidden.is_some();
        let Some((partition, offset)) = hidden.filter(|_| is_time_up) else { return Ok(()) };
        // Reading needs no permission for transactional ids.
        let open =
            open_transactions::find(&self.admin, slice::from_ref(&partition)).await.unwrap_or_default();
        let transaction = match open.first().map(|it| &it.owner) {
            Some(Owner::Id(id, _)) => format!("the open transaction of {id:?}"),
            Some(Owner::Missing) => "a hanging transaction".into(),
            _ => "an open transaction".into(),
        };
        let message = format!("{transaction} {}", hidden_records(&partition, offset));
        Err(Failure::new(Exit::NeedsAttention, message)
            .hint("--timeout waits longer, and `ottla transaction abort` ends a transaction whose producer has gone."))
    }

    /// A check that fails if a leader or the coordinator does not answer. It tells an outage from a quiet topic.
    pub fn cluster_check(&self) -> impl AsyncFn() -> Result + use<> {
        let admin = self.admin.clone();
        let partitions = Vec::from_iter(self.ranges.keys().cloned());
        let group = if let Reader::Member { group, .. } = &self.reader { Some(group.clone()) } else { None };
        async move || {
            Position::End.offsets(&admin, &partitions).await?;
            admin.list_group_offsets(&group).await?.into_iter().try_for_each(|(_, it)| Ok(it.map(drop)?))
        }
    }

    /// Commits the acknowledged records, and leaves the group.
    pub async fn close(self) -> Result {
        let Reader::Member { member, .. } = self.reader else { return Ok(()) };
        member
            .close()
            .await
            .map_err(|error| Failure::from(error).hint("The group may read the last records again."))
    }

    /// A partition whose unread records an open transaction hides, and the first offset of that transaction.
    async fn first_hidden(&self) -> Result<Option<(Partition, i64)>> {
        if !self.is_committed || self.stops_at_transactions {
            return Ok(None);
        }
        let partitions = match &self.unfinished {
            Some(unfinished) => unfinished.iter().cloned().collect(),
            None => either!(&self.reader, assignment()),
        };
        let held = open_transactions::held_back(&self.admin, &partitions).await?;
        let partitions = Vec::from_iter(held.iter().map(|it| it.0.clone()));
        let ends = Position::End.offsets(&self.admin, &partitions).await?;
        let is_wanted = |(partition, offset): &(Partition, i64), end: i64| {
            let position = either!(&self.reader, position(&partition.0, partition.1)).unwrap_or(0);
            position.max(*offset) < self.ranges.get(partition).map_or(end, |it| it.until.min(end))
        };
        Ok(held.into_iter().zip(ends).find(|(it, end)| is_wanted(it, *end)).map(|it| it.0))
    }

    /// Fails if the cause of an error is that the group is a share group. The codes have other causes too.
    async fn refuse_share_group(&self, error: &Error) -> Result {
        if let Reader::Member { group, .. } = &self.reader
            && matches!(error.code_name(), Some("INCONSISTENT_GROUP_PROTOCOL" | "GROUP_ID_NOT_FOUND"))
            && let Ok(mut described) = self.admin.describe_groups([group]).await
            && described.remove(0).1.is_ok_and(|it| it.is_share_group())
        {
            let failure = Failure::usage(format!("group {group} is a share group, and no consumer group"));
            return Err(failure.hint("Join it with --share, or choose another name."));
        }
        Ok(())
    }

    /// Reads the unknown ones among these partitions from their start, because all their records are newer than the command.
    /// Returns whether there are some.
    fn add(&mut self, partitions: Vec<Partition>) -> bool {
        let Reader::Alone(consumer) = &mut self.reader else { return false };
        let known = self.added.len();
        for partition in partitions {
            if !self.ranges.contains_key(&partition) && self.added.insert(partition.clone()) {
                consumer.assign([(partition.0, partition.1, StartAt::Earliest)]);
            }
        }
        self.added.len() > known
    }

    /// A topic that has appeared since the start may be deleted, created again or forbidden, and that must not end the command.
    /// Returns false for other errors.
    fn handle_in_added_topic(&mut self, error: &Error) -> bool {
        let (Reader::Alone(consumer), Some(topic), Some(number)) =
            (&mut self.reader, error.topic(), error.partition())
        else {
            return false;
        };
        let partition = (topic.into(), number);
        if !self.added.contains(&partition) || self.ranges.keys().any(|it| *it.0 == *topic) {
            return false;
        }
        match error.kind() {
            ErrorKind::OffsetOutOfRange if !self.has_reset_rule => {
                terminal::note(&format!("Continuing at the first record: {error}"));
                consumer.assign([(topic, number, StartAt::Earliest)]);
            }
            kind @ (ErrorKind::UnknownTopic | ErrorKind::Auth) => {
                terminal::note(&format!("Warning: not reading {topic}:{number}: {error}"));
                consumer.unassign([(topic, number)]);
                // A lookup finds a deleted topic again if it returns. A forbidden one would warn after each lookup.
                if kind == ErrorKind::UnknownTopic {
                    self.added.remove(&partition);
                }
            }
            _ => return false,
        }
        true
    }

    fn finish(&mut self, partition: &Partition) -> Result {
        if let Some(unfinished) = &mut self.unfinished {
            unfinished.remove(partition);
        }
        match &mut self.reader {
            Reader::Alone(consumer) => consumer.unassign([(&*partition.0, partition.1)]),
            Reader::Member { member, .. } => member.pause(&partition.0, partition.1)?,
        }
        Ok(())
    }

    /// Committed offsets win over `--from`, so that a restart neither skips nor repeats records.
    fn apply_from(&mut self, assigned: &[Partition]) -> Result {
        let Reader::Member { member, .. } = &mut self.reader else { return Ok(()) };
        let mut is_overruled = false;
        for ((topic, number), range) in assigned.iter().filter_map(|it| self.ranges.get_key_value(it)) {
            let committed = member.committed(topic, *number);
            if committed.is_none() {
                member.seek(topic, *number, StartAt::Offset(range.start))?;
            }
            is_overruled |= committed.unwrap_or(range.start) != range.from;
        }
        if is_overruled && self.has_from {
            terminal::note(
                "The group continues at its offsets, not at --from. `ottla group reset-offsets` moves them.",
            );
        }
        Ok(())
    }
}

fn hidden_records((topic, number): &Partition, offset: i64) -> String {
    format!("hides the records of {topic}:{number} from offset {offset}")
}

pub fn note_hidden(partition: &Partition, offset: i64) {
    terminal::note(&format!("An open transaction {}.", hidden_records(partition, offset)));
}
