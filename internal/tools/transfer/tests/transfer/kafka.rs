//! Builds Kafka's directories, without the encoders of the crate.

use std::{fs, path::PathBuf};

use ottla_records::{
    BatchBuilder, LeaderEpoch, Marker, NewRecord, Offset, Outcome, ProducerEpoch, ProducerId,
    ProducerInstance, Sequence, TimestampMs, crc::crc32c,
};
use tempfile::TempDir;

pub const NOW: TimestampMs = TimestampMs(1_800_000_000_000);
pub const METADATA: &str = "__cluster_metadata-0";

/// A log directory.
pub struct Kafka(TempDir);

impl Kafka {
    pub fn new(broker: u8) -> Self {
        let kafka = Self(TempDir::new().unwrap());
        kafka.write("meta.properties", format!("#\nversion=1\nnode.id={broker}\ncluster.id=theirs\n"));
        kafka
    }

    /// Broker 1 with these topics, whose ids count from 1. Each has one partition, without records.
    pub fn with(topics: &[&str]) -> Self {
        let kafka = Self::new(1);
        topics.iter().for_each(|name| kafka.segment(&format!("{name}-0"), 0, &[]));
        let values = topics.iter().zip(1..).flat_map(|(name, id)| [topic(name, id), partition(id, 0, &[1])]);
        kafka.metadata(0, &Vec::from_iter(values));
        kafka
    }

    pub fn path(&self) -> PathBuf {
        self.0.path().into()
    }

    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        let path = self.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    pub fn segment(&self, partition: &str, base: i64, batches: &[Vec<u8>]) {
        self.write(&format!("{partition}/{base:020}.log"), batches.concat());
    }

    pub fn metadata(&self, base: i64, values: &[Vec<u8>]) {
        self.segment(METADATA, base, &numbered(base, values));
    }

    pub fn snapshot(&self, end: i64, values: &[Vec<u8>]) {
        let mut footer = keyed(values.len() as i64, None, &[0, 0, 0, 4], Some(&[0, 0, 0]));
        footer[22] |= 0x20;
        seal(&mut footer);
        self.write(
            &format!("{METADATA}/{end:020}-0000000001.checkpoint"),
            [numbered(0, values).concat(), footer].concat(),
        );
    }
}

fn numbered(base: i64, values: &[Vec<u8>]) -> Vec<Vec<u8>> {
    values.iter().zip(base..).map(|(value, at)| keyed(at, None, b"", Some(value))).collect()
}

/// Corrects the CRC of a batch.
pub fn seal(batch: &mut [u8]) {
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

/// A batch of one record in leader epoch 3. With a producer, it is transactional.
pub fn keyed(offset: i64, producer: Option<i64>, key: &[u8], value: Option<&[u8]>) -> Vec<u8> {
    let mut batch = BatchBuilder::new().base_offset(Offset(offset)).leader_epoch(LeaderEpoch(3));
    if let Some(id) = producer {
        batch = batch.producer(ProducerId(id), ProducerEpoch(0), Sequence(0)).transactional();
    }
    batch.push(&NewRecord { timestamp: NOW, key: Some(key), value, headers: &[] }).unwrap();
    batch.build().unwrap().into()
}

pub fn batch(offset: i64) -> Vec<u8> {
    keyed(offset, None, b"key", Some(&offset.to_be_bytes()))
}

pub fn in_transaction(offset: i64, producer: i64) -> Vec<u8> {
    keyed(offset, Some(producer), b"key", None)
}

pub fn in_epoch(epoch: u8, mut batch: Vec<u8>) -> Vec<u8> {
    batch[12..16].copy_from_slice(&[0, 0, 0, epoch]);
    batch
}

pub fn marker(offset: i64, producer: i64, outcome: Outcome) -> Vec<u8> {
    let batch = Marker { producer: ProducerInstance::new(producer, 0), outcome }.to_batch(NOW, 0);
    in_epoch(3, [&offset.to_be_bytes(), &batch[8..]].concat())
}

pub fn compact(text: &str) -> Vec<u8> {
    [&[text.len() as u8 + 1], text.as_bytes()].concat()
}

fn string(text: &str) -> Vec<u8> {
    [&[0, text.len() as u8], text.as_bytes()].concat()
}

/// A metadata record of version 0, without tagged fields.
pub fn record(kind: u8, fields: &[&[u8]]) -> Vec<u8> {
    [vec![1, kind, 0], fields.concat(), vec![0]].concat()
}

pub fn topic(name: &str, id: u8) -> Vec<u8> {
    record(2, &[&compact(name), &[id; 16]])
}

/// A partition in leader epoch 5.
pub fn partition(id: u8, index: u8, in_sync: &[u8]) -> Vec<u8> {
    let mut brokers = vec![in_sync.len() as u8 + 1];
    brokers.extend(in_sync.iter().flat_map(|id| [0, 0, 0, *id]));
    record(3, &[&[0, 0, 0, index], &[id; 16], &brokers, &brokers, &[1, 1], &[255; 4], &[0, 0, 0, 5], &[0; 4]])
}

/// The setting of a topic, or without a topic the default of all brokers.
pub fn setting(topic: &str, name: &str, value: Option<&str>) -> Vec<u8> {
    let kind = if topic.is_empty() { 4 } else { 2 };
    record(4, &[&[kind], &compact(topic), &compact(name), &value.map_or(vec![0], compact)])
}

/// Denies reading the topics that begin with `t`.
pub fn acl(id: u8, user: &str) -> Vec<u8> {
    record(18, &[&[id; 16], &[2], &compact("t"), &[4], &compact(user), &compact("*"), &[3, 2]])
}

pub fn user(name: &str) -> Vec<u8> {
    record(11, &[&compact(name), &[1], &compact("salt"), &[33], &[7; 32], &[33], &[8; 32], &[0, 0, 16, 0]])
}

/// The key of an offset in `t-0`.
pub fn commit_key(group: &str) -> Vec<u8> {
    [vec![0, 1], string(group), string("t"), vec![0; 4]].concat()
}

/// An offset with the metadata `m`. Version 4 has the topic id 1.
pub fn commit_value(version: u8, offset: i64, epoch: u8) -> Vec<u8> {
    let rest = match version {
        0 | 2 => [string("m"), vec![0; 8]].concat(),
        1 => [string("m"), vec![0; 16]].concat(),
        3 => [vec![0, 0, 0, epoch], string("m"), vec![0; 8]].concat(),
        _ => [vec![0, 0, 0, epoch], compact("m"), vec![0; 8], vec![1, 0, 16], vec![1; 16]].concat(),
    };
    [&[0, version][..], &offset.to_be_bytes(), &rest].concat()
}

/// A batch of `__transaction_state`. State 1 is Ongoing, and 2 is PrepareCommit.
pub fn transaction_state(offset: i64, producer: i64, state: u8) -> Vec<u8> {
    let value = [&[0, 0][..], &producer.to_be_bytes(), &[0; 6], &[state], &[0; 20]].concat();
    keyed(offset, None, &[vec![0, 0], string(&producer.to_string())].concat(), Some(&value))
}
