//! Collects the state of all logs and writes it into the checkpoint.

use std::{collections::HashSet, io, sync::Arc};

use ottla_records::{LogId, Offset};
use ottla_storage::Log;
use ottla_storage_files::{
    checkpoint::{Checkpoints, Increment, LogCheckpoint},
    sealed::{SealedFile, needed_files},
};

use crate::{
    commit::{SLICE, WalInbox},
    log::{LocalLog, Logs},
    segment::SegmentFiles,
    work_queues::{Dirty, WorkQueues},
};

/// Writes checkpoints.
pub(crate) struct CheckpointWriter {
    pub(crate) checkpoints: Checkpoints,
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) queues: Arc<WorkQueues>,
    pub(crate) inbox: Arc<WalInbox>,
    pub(crate) logs: Logs,
    /// Logs that stay in the checkpoint although they were not recovered.
    pub(crate) unknown: Arc<HashSet<LogId>>,
    /// The leader epoch of this run of the broker.
    pub(crate) epoch: i32,
    /// Changes that no checkpoint has recorded yet, apart from those in the queue.
    pub(crate) unsaved: Dirty,
    /// How many logs the last checkpoint found changed.
    pub(crate) changed_logs: usize,
}

impl CheckpointWriter {
    /// Writes the checkpoint of a clean shutdown. Batches that are in no segment yet stay in the WAL.
    pub(super) fn write_last(&mut self, replay_from: u64) -> io::Result<()> {
        // With the ends of their logs, a repair can name the offsets that a damaged WAL has lost, and never reuses them.
        let mut logs = self.logs.all();
        logs.retain(|log| log.view(|view| !view.tail.is_empty()));
        self.unsaved.logs.extend(logs.into_iter().map(|log| (log.id(), log)));
        self.write(replay_from, true, &|| 0)
    }

    /// Syncs what was written to segments, and records their lengths. Replay will begin with the WAL file
    /// that has sequence `replay_from`.
    pub(super) fn write(
        &mut self,
        replay_from: u64,
        clean: bool,
        headroom: &dyn Fn() -> u64,
    ) -> io::Result<()> {
        let unsaved = &mut self.unsaved;
        unsaved.merge(self.queues.checkpoint.take_dirty());
        // Take the lengths before the sync, so that the sync covers at least these bytes.
        let mut changed: Vec<(LogId, LogCheckpoint)> = unsaved
            .logs
            .values()
            .filter(|log| !log.is_deleted())
            .map(|log| (log.id(), log_checkpoint(log)))
            .collect();
        // A segment created meanwhile may already be in `changed`, because it is marked before it becomes
        // visible.
        let later = self.queues.checkpoint.take_dirty();
        unsaved.segments.extend(later.segments.iter().copied());
        unsaved.dirs.extend(later.dirs.iter().copied());
        unsaved.root |= later.root;
        let synced = unsaved.sync(&self.files, headroom);
        unsaved.logs.extend(later.logs.iter().map(|(id, log)| (*id, log.clone())));
        synced?;
        self.changed_logs = changed.len();
        for (id, saved) in &changed {
            let base = saved.active.map(|active| active.base);
            unsaved.logs[id].state.mark_synced(base);
        }
        let removed: Vec<LogId> = {
            let logs = self.logs.lock();
            let is_removed = |id: &&LogId| !logs.contains_key(id) && !self.unknown.contains(id);
            self.checkpoints.current().logs.keys().filter(is_removed).copied().collect()
        };
        let sealed = self.needed_files(&changed, &removed);
        if !sealed.is_empty() {
            self.checkpoints.leave_older_format();
        }
        if self.checkpoints.begins_file() {
            let others = self.unchanged(&changed, &removed);
            changed.extend(others.map(|(id, log)| (*id, log.clone())));
        }
        self.add_producers(&mut changed)?;
        let increment = Increment { replay_from, epoch: self.epoch, clean, changed, removed, sealed };
        self.checkpoints.write(increment)?;
        for (id, log) in std::mem::replace(&mut self.unsaved, later).logs {
            let base = self.checkpoints.current().logs.get(&id).and_then(|saved| Some(saved.active?.base));
            log.state.mark_checkpointed(base);
        }
        Ok(())
    }

    /// The sealed files that a start needs after a checkpoint with these changes.
    fn needed_files(&self, changed: &[(LogId, LogCheckpoint)], removed: &[LogId]) -> Vec<SealedFile> {
        let files = self.files.sealed.list();
        if files.is_empty() {
            return Vec::new();
        }
        let logs =
            self.unchanged(changed, removed).map(|(_, log)| log).chain(changed.iter().map(|(_, log)| log));
        needed_files(&files, logs.filter_map(|log| log.unsorted).collect())
    }

    /// The other logs of the last checkpoint.
    fn unchanged<'a>(
        &'a self,
        changed: &[(LogId, LogCheckpoint)],
        removed: &[LogId],
    ) -> impl Iterator<Item = (&'a LogId, &'a LogCheckpoint)> + use<'a> {
        let named: HashSet<LogId> =
            changed.iter().map(|(id, _)| *id).chain(removed.iter().copied()).collect();
        self.checkpoints.current().logs.iter().filter(move |(id, _)| !named.contains(id))
    }

    /// Adds the producers of each log as the WAL thread knows them. They arrive in slices, so that the WAL
    /// thread can write in between. The batches it writes meanwhile lie after `state_end`, so replay finds
    /// them.
    fn add_producers(&self, logs: &mut [(LogId, LogCheckpoint)]) -> io::Result<()> {
        let mut done = 0;
        let mut after = None;
        while done < logs.len() {
            let wanted = logs[done..].iter().take(SLICE).map(|(id, _)| *id).collect();
            let states = self.inbox.states(wanted, after);
            if states.is_empty() {
                return Err(io::Error::other("the thread of the write-ahead log has ended"));
            }
            for state in states {
                let log = &mut logs[done].1;
                if after.is_none() {
                    log.state_end = state.next;
                }
                after = state.producers.last().map(|last| last.producer_id);
                log.producers.extend(state.producers);
                if state.complete {
                    done += 1;
                    after = None;
                }
            }
        }
        Ok(())
    }
}

fn log_checkpoint(log: &LocalLog) -> LogCheckpoint {
    log.state.read_checked(|view| LogCheckpoint {
        log_start: view.log_start,
        flushed_end: view.flushed_end,
        active: view.active,
        unsorted: view.unsorted,
        epochs: view.epochs.entries().to_vec(),
        state_end: Offset::ZERO,
        producers: Vec::new(),
        transactions: view.transactions.clone(),
    })
}

impl Dirty {
    /// Adds the marks of another set.
    fn merge(&mut self, other: Dirty) {
        self.logs.extend(other.logs);
        self.segments.extend(other.segments);
        self.dirs.extend(other.dirs);
        self.root |= other.root;
    }
}
