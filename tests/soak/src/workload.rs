//! Workloads: topics with one writer each, with the progress of their clients.

use std::{cell::Cell, rc::Rc, time::UNIX_EPOCH};

use ottla_client::{
    Record,
    admin::NewTopic,
    config::{Compression, GroupProtocol},
};

use crate::{ordered, queues, schemas, sequence};

/// The retention of each topic.
pub const RETENTION_BYTES: u64 = 4 << 20;
/// The number of different keys in a workload.
const KEYS: u64 = 500;
/// An upper limit for the bytes that a record adds to its value, if it is alone in its batch.
const OVERHEAD_BYTES: u64 = 100;

/// The feature that a workload tests, beside an idempotent producer and retention by size.
#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    /// None.
    Plain,
    /// The broker sets the timestamps, so they show its clock.
    Stamped,
    /// Compaction instead of retention.
    Compacted,
    /// A group with the name of the topic reads the workload.
    Group(GroupProtocol),
    /// Each transaction writes to all workloads of this kind.
    Transactional,
    /// Several partitions with a view.
    Ordered,
    /// A share group with dead letters reads the workload.
    Queue,
    /// The broker passes each record on after up to two seconds.
    Scheduled,
    /// The broker checks each value against its schema.
    Validated,
    /// The writer uses HTTP, and searches for its records.
    Http,
    /// Writer and reader use MQTT with this QoS.
    Mqtt(u8),
}

/// A topic with numbered records.
pub struct Workload {
    /// The name of the topic.
    pub topic: &'static str,
    /// The feature that it tests.
    pub kind: Kind,
    /// The codec of its writer.
    pub compression: Compression,
    /// The size of each value in bytes.
    pub size: usize,
    /// The id of the schema of a validated workload.
    pub schema: Cell<u32>,
    /// The number of records that the writer has begun to send.
    pub sent: Cell<u64>,
    /// The number of records that the broker has acknowledged, or committed in transactions.
    pub acknowledged: Cell<u64>,
    /// The number of records that the reader has passed.
    pub read: Cell<u64>,
}

impl Workload {
    /// The workloads of a run.
    pub fn all() -> Vec<Rc<Self>> {
        let workload = |topic, kind, compression, size| {
            let (schema, sent, acknowledged, read) = Default::default();
            Rc::new(Self { topic, kind, compression, size, schema, sent, acknowledged, read })
        };
        vec![
            workload("small", Kind::Stamped, Compression::None, 40),
            workload("large", Kind::Plain, Compression::None, 200_000),
            workload("gzip", Kind::Plain, Compression::Gzip, 300),
            workload("zstd", Kind::Plain, Compression::Zstd, 10_000),
            workload("compacted", Kind::Compacted, Compression::Lz4, 1000),
            workload("classic", Kind::Group(GroupProtocol::Classic), Compression::Snappy, 1000),
            workload("consumer", Kind::Group(GroupProtocol::Consumer), Compression::Lz4, 1000),
            workload("debits", Kind::Transactional, Compression::None, 500),
            workload("credits", Kind::Transactional, Compression::None, 500),
            workload("ordered", Kind::Ordered, Compression::None, 2000),
            workload("jobs", Kind::Queue, Compression::Lz4, 500),
            workload("later", Kind::Scheduled, Compression::Snappy, 500),
            workload("validated", Kind::Validated, Compression::Zstd, 1000),
            workload("posted", Kind::Http, Compression::None, 300),
            workload("qos1", Kind::Mqtt(1), Compression::None, 5000),
            workload("qos2", Kind::Mqtt(2), Compression::None, 1000),
        ]
    }

    /// The topics to create, in this order.
    pub fn new_topics(&self) -> Vec<NewTopic> {
        let topic = NewTopic::new(self.topic).partitions(self.partitions() as i32);
        match self.kind {
            Kind::Stamped => vec![topic.setting("message.timestamp.type", "LogAppendTime")],
            Kind::Compacted => vec![topic.setting("cleanup.policy", "compact")],
            Kind::Ordered => {
                let bytes = RETENTION_BYTES / self.partitions();
                vec![topic.setting("order.view", ordered::VIEW).setting("retention.bytes", bytes.to_string())]
            }
            Kind::Queue => {
                let letters = NewTopic::new(queues::LETTERS).partitions(1);
                vec![letters.setting("errors.deadletterqueue.group.enable", "true"), topic]
            }
            Kind::Scheduled => vec![
                NewTopic::new(queues::TARGET).partitions(1),
                topic.setting("schedule.target", queues::TARGET),
            ],
            Kind::Validated => {
                let topic = topic.setting("confluent.value.schema.validation", "true");
                vec![topic.setting("schema.validation.payload", "true")]
            }
            // The broker creates the topics of its routes.
            Kind::Mqtt(_) => Vec::new(),
            _ => vec![topic],
        }
    }

    /// The records go to this many partitions in turn.
    pub fn partitions(&self) -> u64 {
        if self.kind == Kind::Ordered { ordered::PARTITIONS } else { 1 }
    }

    /// The record with this number.
    pub fn record(&self, number: u64) -> Record {
        let record = Record::new(self.topic).key(key(number)).value(sequence::value(number, self.size));
        match self.kind {
            Kind::Ordered => record.partition((number % self.partitions()) as i32),
            Kind::Scheduled => {
                let due = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64 + number % 3 * 1000;
                record.header("deliver-at", due.to_be_bytes().to_vec())
            }
            Kind::Validated => schemas::with_id(record, self.schema.get()),
            _ => record,
        }
    }

    /// Whether a retry of the writer can store a record twice.
    pub fn has_repeats(&self) -> bool {
        matches!(self.kind, Kind::Http | Kind::Mqtt(1))
    }

    /// The most records that a writer sends at once.
    pub fn burst_max(&self) -> u64 {
        match self.kind {
            // These writers wait for each record.
            Kind::Ordered | Kind::Mqtt(_) => 8,
            _ => (self.retained_min() / 4).min(100),
        }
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

/// The key of the record with this number.
pub fn key(number: u64) -> String {
    (number % KEYS).to_string()
}
