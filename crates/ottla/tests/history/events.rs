//! A history: what the clients asked for and what they saw, in the order in which it happened.
//!
//! A client records a request before it sends it, and an answer after it has arrived. So every prefix of a
//! history is a history too, in which some requests have an unknown outcome.

use std::{collections::BTreeMap, ops::Range};

use ottla_testing_internal::SimDisk;
use parking_lot::Mutex;

use super::{producer::Producer, requests::Protocol};

/// The name of a topic, and an index.
pub type Partition = (&'static str, i32);

/// The partition with `cleanup.policy=compact`.
pub const COMPACTED: Partition = ("compacted", 0);

/// The name of the ordered topic, and its view.
pub const ORDERED: &str = "small-segments";
pub const VIEW: Partition = ("view", 0);

/// A transaction. Its number identifies the offset that it commits for the group of its producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TxnId {
    pub producer: u32,
    pub number: u32,
}

/// A record. No two records of a history have the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordId {
    pub producer: u32,
    pub number: u32,
}

impl RecordId {
    /// All producers share a few keys.
    pub fn key(self) -> [u8; 1] {
        [b'a' + (self.number % 7) as u8]
    }

    /// The id travels in a header, because a tombstone has no value.
    pub fn to_header(self) -> Vec<u8> {
        [self.producer.to_be_bytes(), self.number.to_be_bytes()].concat()
    }

    pub fn from_header(value: &[u8]) -> Self {
        let field = |at: usize| u32::from_be_bytes(value[at..at + 4].try_into().unwrap());
        Self { producer: field(0), number: field(4) }
    }
}

#[derive(Clone, Debug)]
pub struct Batch {
    pub partition: Partition,
    pub txn: Option<TxnId>,
    pub records: Vec<RecordId>,
    /// The length of each value.
    pub padding: usize,
}

impl Batch {
    /// Only transactions delete keys. No crash loses their records, so the checker knows the offset of an expired tombstone.
    pub fn is_tombstone(&self, record: RecordId) -> bool {
        self.partition == COMPACTED && self.txn.is_some() && record.number.is_multiple_of(3)
    }
}

/// The values are those of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    Uncommitted = 0,
    Committed = 1,
}

#[derive(Clone, Debug)]
pub struct Poll {
    pub partition: Partition,
    pub isolation: Isolation,
    /// The consumer's position before and after.
    pub passed: Range<i64>,
    /// The records that an application would get, with their offsets.
    pub records: Vec<(i64, RecordId)>,
}

#[derive(Clone, Debug)]
pub enum Event {
    Sending(Batch),
    Written {
        batch: Batch,
        offset: i64,
    },
    /// The broker has added offsets to the transaction.
    OffsetsAdded(TxnId),
    /// The rightful producer asks to commit. All batches of the transaction are acknowledged by then.
    Committing(TxnId),
    Committed(TxnId),
    Aborted(TxnId),
    Polled(Poll),
    /// The end of the view. `asked_at` is the length of the history before the request.
    ViewEnds {
        at: i64,
        asked_at: usize,
    },
    /// A fetch has returned fewer records than offsets, so the cleaner has worked.
    Gap,
    /// The committed offset of a producer's group, or 0. If the request required stable offsets, `stable_since`
    /// is the length of the history before it.
    OffsetFetched {
        offset: TxnId,
        stable_since: Option<usize>,
    },
    Deleting {
        partition: Partition,
        before: i64,
    },
    /// The broker refused a request, as it may or must.
    Refused,
    /// The broker refused a valid request, or accepted one that it must refuse.
    WrongAnswer(String),
    /// A client gave up waiting for the end of a transaction.
    StillOpen(String),
    /// `may_lose` is set for a power cut with `durability=os`, which may lose records outside transactions.
    Crashed {
        may_lose: bool,
    },
    /// A backup begins. It has everything that was acknowledged or observed before.
    BackingUp,
    /// The broker has ended, and the next one starts from the last backup.
    Restored,
    /// All producers have ended. The polls after this read everything, with each isolation.
    FinalRead,
    /// The state from which a producer continues after a crash. The checker ignores it.
    Saved(Box<Producer>),
}

#[derive(Default)]
pub struct History {
    events: Mutex<Vec<Event>>,
    /// It gets the length of the history as a mark after each event.
    disk: Option<SimDisk>,
    /// From this length on, the clients pause between their steps. That keeps the history short while a test waits.
    pub slow_from: Mutex<Option<usize>>,
}

impl History {
    pub fn on_disk(events: Vec<Event>, disk: &SimDisk) -> Self {
        Self { events: Mutex::new(events), disk: Some(disk.clone()), ..Self::default() }
    }

    pub fn record(&self, event: Event) {
        let mut events = self.events.lock();
        events.push(event);
        if let Some(disk) = &self.disk {
            disk.mark(events.len() as u64);
        }
    }

    pub fn len(&self) -> usize {
        self.events.lock().len()
    }

    pub fn has_gap(&self) -> bool {
        self.events.lock().iter().any(|event| matches!(event, Event::Gap))
    }

    /// The last state of each producer.
    pub fn producers(&self) -> Vec<Producer> {
        let events = self.events.lock();
        let mut last = BTreeMap::new();
        let mut lossy_crash = 0;
        let mut restore = 0;
        for (at, event) in events.iter().enumerate() {
            match event {
                Event::Saved(producer) => drop(last.insert(producer.planner.producer, (at, &**producer))),
                Event::Crashed { may_lose: true } => lossy_crash = at,
                Event::Restored => restore = at,
                _ => {}
            }
        }
        let resume = |(at, saved): (usize, &Producer)| {
            let mut producer = saved.clone();
            producer.may_be_refused |=
                at < restore || (at < lossy_crash && saved.planner.protocol == Protocol::Idempotent);
            producer
        };
        last.into_values().map(resume).collect()
    }

    pub fn into_events(self) -> Vec<Event> {
        self.events.into_inner()
    }
}
