//! The history besides the disk operations: acknowledgements, and the commits of the state database.
//!
//! The recorded disk does not contain SQLite's own files. SQLite guarantees that commits become durable in
//! order, each before it is acknowledged. So after a power cut, all acknowledged commits exist, and any
//! number of the commits in flight.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, Mutex},
};

use ottla_records::LogId;
use ottla_storage_local::KnownLogs;
use ottla_testing_internal::{PowerCut, SimDisk};

/// A commit to the state database.
#[derive(Clone, Copy, Debug)]
pub enum Change {
    /// A log was created.
    Created(u64),
    /// A log was marked as deleted. Its row stays.
    Deleting(u64),
    /// Nothing on the disk refers to a deleted log any more. Its row is removed.
    Dropped(u64),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Row {
    Live,
    Deleting,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// This many batches of a log are acknowledged.
    Acknowledged(u64, u64),
    /// The deletion of a log's records before this offset was requested.
    DeletionBegun(u64, i64),
    /// That deletion was acknowledged.
    Deleted(u64, i64),
    /// This many changes were sent to the database.
    Begun(usize),
    /// This many changes are durable, in order.
    Committed(usize),
}

/// The guarantees that held at one moment.
#[derive(Clone, Debug, Default)]
pub struct Promised {
    /// The rows of the database.
    pub rows: BTreeMap<u64, Row>,
    /// The number of acknowledged batches of each log.
    pub acknowledged: BTreeMap<u64, u64>,
    /// The log starts after acknowledged deletions of records.
    pub deleted: BTreeMap<u64, i64>,
    /// The log starts after all deletions of records that were requested.
    pub deletions: BTreeMap<u64, i64>,
    /// The highest log id so far.
    pub ids: u64,
}

/// The history of a recorded load.
#[derive(Clone, Debug)]
pub struct History {
    start: Promised,
    changes: Vec<Change>,
    events: Vec<Event>,
}

/// Records a history. The load and the store's threads share it.
#[derive(Clone)]
pub struct Recorder {
    disk: SimDisk,
    history: Arc<Mutex<History>>,
}

impl Promised {
    fn apply(&mut self, change: Change) {
        match change {
            Change::Created(log) => {
                self.rows.insert(log, Row::Live);
                self.ids = self.ids.max(log);
            }
            Change::Deleting(log) => {
                self.rows.insert(log, Row::Deleting);
            }
            Change::Dropped(log) => {
                self.rows.remove(&log);
            }
        }
    }

    /// The logs whose rows have this state.
    pub fn logs(&self, state: Row) -> impl Iterator<Item = u64> + '_ {
        self.rows.iter().filter(move |(_, row)| **row == state).map(|(log, _)| *log)
    }

    /// The logs to list when opening the store.
    pub fn known(&self) -> KnownLogs {
        let of = |state| -> HashSet<LogId> { self.logs(state).map(LogId).collect() };
        KnownLogs { live: of(Row::Live), deleting: of(Row::Deleting), next: None }
    }
}

impl History {
    /// Whether this mark in the record stands for the removal of a deleted log's row.
    pub fn is_drop(&self, mark: u64) -> bool {
        match self.events[mark as usize] {
            Event::Committed(count) => {
                let last = count.checked_sub(1).map(|index| self.changes[index]);
                matches!(last, Some(Change::Dropped(_)))
            }
            _ => false,
        }
    }

    /// Returns the history up to a kill, before which `marks` events were recorded. `choice` selects which of
    /// the commits in flight the database has. It keeps these, because a start syncs what it finds.
    pub fn until_kill(&self, marks: usize, choice: u64) -> Self {
        let mut events = self.events[..marks].to_vec();
        let mut begun = 0;
        let mut committed = 0;
        for event in &events {
            match event {
                Event::Acknowledged(..) | Event::DeletionBegun(..) | Event::Deleted(..) => {}
                Event::Begun(count) => begun = *count,
                Event::Committed(count) => committed = *count,
            }
        }
        let kept = committed + choice as usize % (begun - committed + 1);
        // Changes of the next run replace the lost ones.
        for event in &mut events {
            if let Event::Begun(count) = event {
                *count = kept.min(*count);
            }
        }
        Self { start: self.start.clone(), changes: self.changes[..kept].to_vec(), events }
    }

    /// Returns the guarantees at a cut. `choice` selects which of the commits in flight survived.
    pub fn at(&self, cut: &PowerCut<'_>, choice: u64) -> Promised {
        let mut promised = self.start.clone();
        let mut begun = 0;
        let mut committed = 0;
        for mark in cut.marks() {
            match self.events[mark as usize] {
                Event::Acknowledged(log, batches) => {
                    promised.acknowledged.insert(log, batches);
                }
                Event::DeletionBegun(log, start) => drop(promised.deletions.insert(log, start)),
                Event::Deleted(log, start) => drop(promised.deleted.insert(log, start)),
                Event::Begun(count) => begun = count,
                Event::Committed(count) => committed = count,
            }
        }
        let count = committed + choice as usize % (begun - committed + 1);
        for change in &self.changes[..count] {
            promised.apply(*change);
        }
        promised
    }
}

impl Recorder {
    /// Records the history of this disk from now on. `start` was guaranteed before.
    pub fn new(disk: &SimDisk, start: Promised) -> Self {
        Self::going_on(disk, History { start, changes: Vec::new(), events: Vec::new() })
    }

    /// Continues a history whose changes are all durable.
    pub fn going_on(disk: &SimDisk, mut history: History) -> Self {
        let changes = history.changes.len();
        history.note(disk, Event::Begun(changes));
        history.note(disk, Event::Committed(changes));
        Self { disk: disk.clone(), history: Arc::new(Mutex::new(history)) }
    }

    pub fn acknowledged(&self, log: u64, batches: u64) {
        self.history.lock().unwrap().note(&self.disk, Event::Acknowledged(log, batches));
    }

    /// Records that a log's records before `start` are about to be deleted.
    pub fn delete_records(&self, log: u64, start: i64) {
        self.history.lock().unwrap().note(&self.disk, Event::DeletionBegun(log, start));
    }

    /// Records that they are deleted.
    pub fn records_deleted(&self, log: u64, start: i64) {
        self.history.lock().unwrap().note(&self.disk, Event::Deleted(log, start));
    }

    /// Sends a change to the database.
    pub fn begin(&self, change: Change) {
        let mut history = self.history.lock().unwrap();
        history.changes.push(change);
        let begun = history.changes.len();
        history.note(&self.disk, Event::Begun(begun));
    }

    /// Records that all changes sent to the database are durable.
    pub fn commit(&self) {
        let mut history = self.history.lock().unwrap();
        let begun = history.changes.len();
        history.note(&self.disk, Event::Committed(begun));
    }

    /// The rows of the database after all commits.
    pub fn rows(&self) -> Promised {
        let history = self.history.lock().unwrap();
        let mut promised = history.start.clone();
        for change in &history.changes {
            promised.apply(*change);
        }
        promised
    }

    pub fn history(&self) -> History {
        self.history.lock().unwrap().clone()
    }
}

impl History {
    fn note(&mut self, disk: &SimDisk, event: Event) {
        disk.mark(self.events.len() as u64);
        self.events.push(event);
    }
}
