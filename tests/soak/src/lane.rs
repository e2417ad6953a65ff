//! Lanes: topics of one partition and one writer each, with the progress of their clients.

use std::{cell::Cell, rc::Rc};

use ottla_client::{
    Record,
    admin::NewTopic,
    config::{Compression, GroupProtocol},
};

use crate::sequence;

const RETENTION_BYTES: u64 = 4 << 20;
/// The number of different keys in a lane.
const KEYS: u64 = 500;
/// An upper limit for the bytes that a record adds to its value, if it is alone in its batch.
const OVERHEAD_BYTES: u64 = 100;

/// The feature that a lane tests, beside an idempotent producer and retention by size.
#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    /// None.
    Plain,
    /// The broker sets the timestamps, so they show its clock.
    Stamped,
    /// Compaction instead of retention.
    Compacted,
    /// A group with the name of the topic reads the lane.
    Group(GroupProtocol),
    /// Each transaction writes to all lanes of this kind.
    Transactional,
}

/// A topic with numbered records.
pub struct Lane {
    /// The name of the topic.
    pub topic: &'static str,
    /// The feature that it tests.
    pub kind: Kind,
    /// The codec of its writer.
    pub compression: Compression,
    /// The size of each value in bytes.
    pub size: usize,
    /// The number of records that the writer has begun to send.
    pub sent: Cell<u64>,
    /// The number of records that the broker has acknowledged, or committed in transactions.
    pub acknowledged: Cell<u64>,
    /// The number of records that the reader has passed.
    pub read: Cell<u64>,
}

impl Lane {
    /// The lanes of a run.
    pub fn all() -> Vec<Rc<Self>> {
        let lane = |topic, kind, compression, size| {
            let (sent, acknowledged, read) = Default::default();
            Rc::new(Self { topic, kind, compression, size, sent, acknowledged, read })
        };
        vec![
            lane("small", Kind::Stamped, Compression::None, 40),
            lane("large", Kind::Plain, Compression::None, 200_000),
            lane("gzip", Kind::Plain, Compression::Gzip, 300),
            lane("zstd", Kind::Plain, Compression::Zstd, 10_000),
            lane("compacted", Kind::Compacted, Compression::Lz4, 1000),
            lane("classic", Kind::Group(GroupProtocol::Classic), Compression::Snappy, 1000),
            lane("consumer", Kind::Group(GroupProtocol::Consumer), Compression::Lz4, 1000),
            lane("debits", Kind::Transactional, Compression::None, 500),
            lane("credits", Kind::Transactional, Compression::None, 500),
        ]
    }

    /// The topic with its settings.
    pub fn new_topic(&self) -> NewTopic {
        let topic =
            NewTopic::new(self.topic).partitions(1).setting("retention.bytes", RETENTION_BYTES.to_string());
        match self.kind {
            Kind::Stamped => topic.setting("message.timestamp.type", "LogAppendTime"),
            Kind::Compacted => topic.setting("cleanup.policy", "compact"),
            _ => topic,
        }
    }

    /// The record with this number.
    pub fn record(&self, number: u64) -> Record {
        Record::new(self.topic).key((number % KEYS).to_string()).value(sequence::value(number, self.size))
    }

    /// The most records that a writer sends at once.
    pub fn burst_max(&self) -> u64 {
        (self.retained_min() / 4).min(100)
    }

    /// Whether the writer must wait, so that retention cannot overtake the reader.
    pub fn is_reader_behind(&self) -> bool {
        self.acknowledged.get() > self.read.get() + self.retained_min() / 2
    }

    /// The first record that neither retention nor compaction may have removed.
    pub fn kept_from(&self) -> u64 {
        self.sent.get().saturating_sub(if self.kind == Kind::Compacted { KEYS } else { self.retained_min() })
    }

    /// The most records that the topic can hold while retention and compaction work.
    pub fn retained_max(&self) -> u64 {
        5 * RETENTION_BYTES / self.size as u64
    }

    /// Half of the space is left for aborted records and markers.
    fn retained_min(&self) -> u64 {
        RETENTION_BYTES / 2 / (self.size as u64 + OVERHEAD_BYTES)
    }
}
