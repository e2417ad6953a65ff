//! The logs of the loaded shards: their `content`, their producers, and the `objects` that they need. `install` builds a log from
//! its rows.

mod content;
mod install;
mod objects;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use ottla_budget::ClusterPlan;
use ottla_records::{BatchHeader, LogId, Offset, Sequence, TimestampMs};
use ottla_storage::{
    AppendError, Copies, PRODUCER_ENTRY_BYTES, Producers, Sender, Stamp, TimeJudge,
    clock_numbers::lowest_producer_id, limit_of_age,
};
use tokio::time::Instant;

pub(crate) use self::{
    content::{Content, EPOCHS_MAX},
    install::FoundLog,
    objects::{Stored, StoredObjects},
};
use super::invariants::{check_offsets, check_unused, offsets_of};
use crate::{
    format::{Directory, Note, Run},
    meta::{LogRow, ObjectRow, ShardSet},
    objects::ObjectId,
    options::Options,
    runs::Placed,
};

/// For this long after a start, a transaction may be one that has begun before it.
const AFTER_START_MS: i64 = 900_000;

/// A log of a loaded shard that this broker does not serve, because its end or its transactions are unknown.
#[derive(Debug)]
pub(crate) struct Withheld {
    /// The objects that may have its runs.
    pub(crate) objects: Vec<ObjectId>,
    pub(crate) why: Arc<str>,
}

pub(crate) struct Logs {
    /// Empty logs may be missing.
    contents: BTreeMap<LogId, Content>,
    withheld: BTreeMap<LogId, Withheld>,
    objects: StoredObjects,
    /// The object and the position of each run that a merge could not read. Plans leave these runs out.
    damaged_runs: BTreeSet<(ObjectId, u32)>,
    /// How many changes of logs have begun.
    changes: u64,
    /// The producers, including their pending batches.
    producers: Producers,
    copies: Copies,
    producer_expiration: Duration,
    deletion_delay: Duration,
}

impl Logs {
    pub(super) fn new(options: &Options, limits: &ClusterPlan) -> Self {
        let (contents, withheld, objects, damaged_runs, changes, copies) = Default::default();
        let Options { producer_expiration, deletion_delay, .. } = *options;
        let producers = Producers::new(limits.producers / PRODUCER_ENTRY_BYTES);
        Self {
            contents,
            withheld,
            objects,
            damaged_runs,
            changes,
            producers,
            copies,
            producer_expiration,
            deletion_delay,
        }
    }

    pub(crate) fn get(&self, log: LogId) -> Option<&Content> {
        self.contents.get(&log)
    }

    pub(crate) fn all(&self) -> &BTreeMap<LogId, Content> {
        &self.contents
    }

    pub(crate) fn withheld(&self) -> &BTreeMap<LogId, Withheld> {
        &self.withheld
    }

    pub(crate) fn objects(&self) -> &StoredObjects {
        &self.objects
    }

    pub(crate) fn producers(&self) -> &Producers {
        &self.producers
    }

    pub(crate) fn deletion_delay(&self) -> Duration {
        self.deletion_delay
    }

    pub(crate) fn is_damaged(&self, placed: &Placed) -> bool {
        self.damaged_runs.contains(&(placed.object, placed.run.at))
    }

    /// The loaded and the withheld logs of these shards.
    pub(super) fn of_shards(&self, shards: &ShardSet) -> Vec<LogId> {
        self.contents.keys().chain(self.withheld.keys()).copied().filter(|log| shards.has_log(*log)).collect()
    }

    /// Changes a loaded log, and checks its offsets.
    fn change<T>(
        &mut self,
        log: LogId,
        change: impl FnOnce(&mut Content, &mut StoredObjects) -> T,
    ) -> Option<T> {
        let content = self.contents.get_mut(&log)?;
        let before = offsets_of(content);
        let result = change(content, &mut self.objects);
        check_offsets(log, before, content);
        Some(result)
    }
}

/// The steps of an append.
impl Logs {
    /// Checks a batch whose stamp prescribes its offsets.
    pub(super) fn check_copy(
        &mut self,
        log: LogId,
        header: &BatchHeader,
        stamp: Stamp,
        next: Offset,
    ) -> Result<(), AppendError> {
        self.copies.check(log, header, stamp, || next)
    }

    /// Gives a batch the next offsets of its log, and notes it for its producer.
    pub(super) fn assign_offsets(
        &mut self,
        log: LogId,
        header: &mut BatchHeader,
        needs_upload: bool,
        stamp: Stamp,
        now: TimestampMs,
    ) {
        let content = self.contents.entry(log).or_default();
        let before = offsets_of(content);
        header.base_offset = content.next;
        content.next = header.next_offset();
        if needs_upload {
            content.uploading_until = content.next;
        }
        check_offsets(log, before, content);
        if Sender::of(header).is_some() {
            let _stays = self.producers.apply(log, header, header.base_offset, stamp.append_time(), now);
        }
        self.producers.follow_transaction(log, header);
    }

    /// Returns how many producers were too many.
    pub(super) fn forget_excess_producers(&mut self) -> usize {
        self.producers.forget_excess()
    }

    /// Whether nobody has checked in this version of topics that the log exists. From now on, that counts as done.
    pub(super) fn must_confirm(&mut self, log: LogId, topics_version: u64) -> bool {
        self.change(log, |it, _| mem::replace(&mut it.existed_at, topics_version) != topics_version)
            == Some(true)
    }

    pub(super) fn add_object(&mut self, row: &ObjectRow) {
        self.objects.add(row);
    }

    pub(super) fn follow(&mut self, note: &Note) {
        self.change(note.log, |content, _| content.follow(note));
    }

    /// Makes a committed run readable.
    pub(super) fn acknowledge(&mut self, log: LogId, row: &ObjectRow, run: Run) {
        let acknowledged = self.change(log, |content, objects| {
            assert_eq!(run.base, content.end, "a committed run does not continue log {log}");
            assert!(run.next <= content.next, "log {log} has not given out the offsets of a committed run");
            content.push(Placed::in_row(row, run), objects);
        });
        acknowledged.expect("a committed run has no log");
    }

    pub(super) fn note_released(&mut self, log: LogId, now: Instant) {
        self.change(log, |content, _| content.released_at = Some(now));
    }
}

/// The steps of upkeep.
impl Logs {
    /// Announces rows that are about to be stored. Returns the number of that change.
    pub(super) fn begin_change<'a>(&mut self, rows: impl Iterator<Item = &'a LogRow>) -> u64 {
        for row in rows {
            self.change(row.id, |content, _| content.next_start = content.next_start.max(row.start));
        }
        self.changes += 1;
        self.changes
    }

    pub(super) fn replace_runs(&mut self, row: &ObjectRow, directory: &Directory) {
        self.objects.add(row);
        for (log, run) in &directory.runs {
            self.change(*log, |content, objects| content.replace(Placed::in_row(row, *run), objects));
        }
    }

    /// Applies a row that the change with this number has stored.
    pub(super) fn trim(&mut self, row: &LogRow, segment_bytes: u64, number: u64) {
        self.change(row.id, |content, objects| {
            if content.measured_by < number {
                content.segment_bytes = segment_bytes;
                content.measured_by = number;
            }
            // Otherwise the log was deleted meanwhile, and a late marker has begun it again.
            if row.state_end <= content.end {
                content.saved_end = content.saved_end.max(row.state_end);
                content.trim(row.start, row.cut, objects);
            }
        });
    }

    pub(super) fn take_unused(&mut self, most: usize) -> Vec<ObjectId> {
        let unused = self.objects.take_unused(most);
        check_unused(self, &unused);
        unused
    }

    pub(super) fn set_foreign_bytes(&mut self, object: ObjectId, bytes: u32) {
        self.objects.set_foreign_bytes(object, bytes);
    }

    pub(super) fn want_cut(&mut self, log: LogId, end: Offset) {
        self.change(log, |content, _| content.wanted_cut = end);
    }

    pub(super) fn block(&mut self, log: LogId) {
        self.change(log, |content, _| content.blocked_at = Some(content.runs_start()));
    }

    pub(super) fn note_damage(&mut self, placed: &Placed) {
        self.damaged_runs.insert((placed.object, placed.run.at));
    }

    /// Forgets the damaged runs of one log, or all.
    pub(super) fn forget_damage(&mut self, log: Option<LogId>) {
        let Some(log) = log else { return self.damaged_runs.clear() };
        for placed in self.contents.get(&log).into_iter().flat_map(|content| &content.runs) {
            self.damaged_runs.remove(&(placed.object, placed.run.at));
        }
    }

    /// Refuses a new transactional batch that does not begin with 0, if the log should know its producer. The broker may have
    /// started on a snapshot of the database that lacks the earlier batches. A producer cannot commit after this refusal.
    pub(super) fn check_first_batch(
        &self,
        log: LogId,
        header: &BatchHeader,
        started_at: TimestampMs,
        now: TimestampMs,
    ) -> Result<(), AppendError> {
        if !header.is_transactional() || header.base_sequence.0 <= 0 || now.0 - started_at.0 > AFTER_START_MS
        {
            return Ok(());
        }
        // A producer id tells its age, and a log forgets a producer that has been idle.
        let expiration_ms = i64::try_from(self.producer_expiration.as_millis()).unwrap_or(i64::MAX);
        let unexpired = lowest_producer_id(TimestampMs(now.0.saturating_sub(expiration_ms)));
        let producer = header.producer_id;
        if (unexpired..lowest_producer_id(started_at)).contains(&producer)
            && self.producers.epoch(log, producer).is_none()
        {
            return Err(AppendError::OutOfOrderSequence {
                producer: producer.0,
                expected: Sequence(0),
                got: header.base_sequence,
            });
        }
        Ok(())
    }

    pub(super) fn expire_producers(&mut self, time: &TimeJudge) {
        self.producers.expire(limit_of_age(time, self.producer_expiration));
    }

    pub(super) fn set_producer_expiration(&mut self, age: Duration) {
        self.producer_expiration = age;
    }

    pub(super) fn set_deletion_delay(&mut self, delay: Duration) {
        self.deletion_delay = delay;
    }
}

/// The steps that forget.
impl Logs {
    /// Drops a log from memory. If it `has_moved`, its next owner needs its runs.
    pub(super) fn remove(&mut self, log: LogId, has_moved: bool) {
        self.producers.forget_log(log);
        self.copies.forget(log);
        self.stop_withholding(log);
        let Some(mut content) = self.contents.remove(&log) else { return };
        for placed in content.runs.iter().filter(|_| has_moved) {
            self.objects.set_foreign_bytes(placed.object, u32::MAX);
        }
        content.remove(0..content.runs.len(), &mut self.objects);
    }

    /// Returns whether the log was withheld.
    pub(super) fn stop_withholding(&mut self, log: LogId) -> bool {
        let Some(withheld) = self.withheld.remove(&log) else { return false };
        withheld.objects.into_iter().for_each(|id| self.objects.count_user(id, -1, 0));
        true
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use ottla_records::LeaderEpoch;
    use ottla_storage::Node;
    use parking_lot::Mutex;

    use super::*;
    use crate::{cache::Cache, runs::RUN_BYTES, state::State};

    const LOG: LogId = LogId(7);

    /// Makes a mistake in a log with one run, and then gives up the unused objects. Returns why the broker has to stop.
    fn reason_after(mistake: fn(&mut Logs, &ObjectRow, Run)) -> Option<String> {
        let options = Options::new(Node::default());
        let reason = Arc::new(Mutex::new(None));
        let limits = ClusterPlan::of(1 << 20, 1 << 20, RUN_BYTES);
        let noted = reason.clone();
        let faults = Arc::new(move |why: &str| *noted.lock() = Some(why.to_owned()));
        let state = State::new(&options, limits, Arc::default(), Arc::new(Cache::new(0)), faults);
        let id = ObjectId::default();
        let shards = ShardSet::ALL;
        let written_at = TimestampMs(0);
        let row = ObjectRow {
            id,
            level: 0,
            size: 9,
            written_at,
            shards,
            directory_len: 0,
            directory: None,
            body: None,
        };
        let base = Offset(0);
        let next = Offset(5);
        let epoch = LeaderEpoch(1);
        let run = Run { base, next, max_time: written_at, epoch, at: 0, len: 9, crc: 0 };
        let unused = catch_unwind(AssertUnwindSafe(|| {
            state.change("mistake", |state| {
                state.logs.contents.insert(LOG, Content { next: Offset(20), ..Content::default() });
                state.logs.add_object(&row);
                state.logs.acknowledge(LOG, &row, run);
                mistake(&mut state.logs, &row, run);
            });
            state.take_unused(usize::MAX).0
        }));
        assert!(unused.unwrap_or_default().is_empty());
        reason.lock().take()
    }

    #[test]
    fn a_mistake_stops_the_broker_before_it_gives_up_an_object() {
        assert_eq!(reason_after(|_, _, _| ()), None);
        let wrong_count = reason_after(|logs, row, _| logs.objects.count_user(row.id, -1, 0)).unwrap();
        assert!(
            wrong_count.starts_with("the state is invalid after `take_unused`: a log still needs"),
            "{wrong_count}"
        );
        let gap = reason_after(|logs, row, run| {
            logs.acknowledge(LOG, row, Run { base: Offset(6), next: Offset(7), ..run })
        });
        assert!(gap.unwrap().contains("a committed run does not continue log 7"));
        let too_far = reason_after(|logs, _, _| {
            _ = logs.change(LOG, |it, objects| it.trim(Offset(6), Offset(0), objects))
        });
        assert!(too_far.unwrap().contains("the offsets of log 7 are out of order"));
    }
}
