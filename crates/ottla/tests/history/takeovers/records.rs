//! The clients that write and read records.

use std::{collections::BTreeMap, net::TcpStream, time::Duration};

use ottla_records::ControlRecord;
use ottla_testing_internal::{
    eventually,
    mqtt::client::{self as mqtt, Got, Hello, Message, PUBACK},
};
use serde_json::json;

use super::{Client, insist, node::Addresses};
use crate::history::{
    connection::{Failure, Outcome},
    consumer::batches,
    events::{Batch, Isolation, Partition, RecordId, TxnId},
    requests::{Identity, LATEST, Protocol},
    run::Dice,
};

/// Both producers and HTTP write to it.
pub const ORDERS: Partition = ("orders", 0);
pub const MQTT: Partition = ("mqtt", 0);
const BATCHES_PER_TRANSACTION: usize = 2;
/// The longest that Kafka allows. It outlasts every takeover.
const TRANSACTION_TIMEOUT_MS: i32 = 900_000;

/// The entries of each partition. The index of an entry is its offset.
#[derive(Default)]
pub struct Logs(BTreeMap<Partition, Vec<Entry>>);

#[derive(Debug, Eq, PartialEq)]
pub enum Entry {
    Produced(RecordId),
    Published(String),
    Commit,
}

/// It keeps its id, its epoch and its open transaction through all takeovers.
pub struct Producer {
    number: u32,
    pub who: Identity,
    /// Each has one record. The offset is that of the acknowledgement.
    written: Vec<(RecordId, i64)>,
    pending: Option<Batch>,
    /// The last acknowledged batch, with the sequence that it had.
    last: Option<(Identity, Batch)>,
    commits: usize,
}

/// A client of HTTP or MQTT. It sends each value once.
pub struct Publisher {
    partition: Partition,
    send: fn(Addresses, &str) -> Outcome,
    sent: usize,
    acknowledged: Vec<String>,
}

#[derive(Default)]
pub struct Reader(Logs);

impl Logs {
    /// Reads up to the end. It panics at a gap, and at an abort, which no client asks for.
    pub fn read_on(&mut self, at: Addresses) -> Outcome {
        let mut connection = at.connect()?;
        for partition in [ORDERS, MQTT] {
            let log = self.0.entry(partition).or_default();
            loop {
                let position = log.len() as i64;
                let data = connection.fetch(partition, Isolation::Uncommitted, position, 1 << 20)?;
                for batch in batches(&data.records) {
                    batch.check_crc().unwrap();
                    let header = batch.header();
                    assert!(!header.is_control() || header.has_producer_id(), "a gap: {header:?}");
                    for record in batch.records().unwrap().map(Result::unwrap) {
                        assert_eq!(record.offset.0, log.len() as i64, "a gap in {partition:?}");
                        let value = record.value.unwrap();
                        log.push(if header.is_control() {
                            let marker = ControlRecord::parse(&record).unwrap();
                            assert!(matches!(marker, ControlRecord::Commit { .. }), "an abort: {header:?}");
                            Entry::Commit
                        } else if value.starts_with(b".") {
                            let id = record.headers.clone().next().unwrap().value.unwrap();
                            Entry::Produced(RecordId::from_header(id))
                        } else {
                            Entry::Published(str::from_utf8(value).unwrap().to_owned())
                        });
                    }
                }
                if log.len() as i64 >= data.high_watermark {
                    break;
                }
                assert!(log.len() as i64 > position, "{partition:?} has no record at {position}");
            }
        }
        Ok(())
    }

    pub fn of(&self, partition: Partition) -> &[Entry] {
        &self.0[&partition]
    }
}

impl Producer {
    pub fn new(at: Addresses, number: u32, protocol: Protocol) -> Self {
        let who = insist(|| at.connect()?.init(&Identity::new(number, protocol), TRANSACTION_TIMEOUT_MS));
        Self { number, who, written: Vec::new(), pending: None, last: None, commits: 0 }
    }

    pub fn next_batch(&self, padding: usize) -> Batch {
        let txn = TxnId { producer: self.number, number: self.commits as u32 };
        let record = RecordId { producer: self.number, number: self.written.len() as u32 };
        let txn = (self.who.protocol != Protocol::Idempotent).then_some(txn);
        Batch { partition: ORDERS, txn, records: vec![record], padding }
    }

    /// Whether the log has a marker for each commit, and readers of committed records can reach its end.
    fn has_all_commits(&self, at: Addresses) -> Outcome<bool> {
        let mut logs = Logs::default();
        logs.read_on(at)?;
        let log = logs.of(ORDERS);
        let markers = log.iter().filter(|it| **it == Entry::Commit).count();
        let stable = at.connect()?.list_offset(ORDERS, Isolation::Committed, LATEST)?;
        Ok(markers >= self.commits && stable == log.len() as i64)
    }
}

impl Client for Producer {
    fn step(&mut self, at: Addresses, dice: &Dice) -> Outcome {
        let mut connection = at.connect()?;
        let protocol = self.who.protocol;
        let in_transaction = self.written.len() - self.commits * BATCHES_PER_TRANSACTION;
        if protocol != Protocol::Idempotent && in_transaction == BATCHES_PER_TRANSACTION {
            self.who = connection.end(&self.who, true)?;
            self.commits += 1;
            return Ok(());
        }
        if protocol == Protocol::V1 && in_transaction == 0 {
            connection.add_partition(&self.who, ORDERS)?;
        }
        let next = self.next_batch(if dice.one_in(20) { 50_000 } else { 10 });
        let batch = self.pending.get_or_insert(next).clone();
        let before = self.who.clone();
        let offset = connection.produce(&mut self.who, &batch)?;
        self.written.push((batch.records[0], offset));
        self.pending = None;
        self.last = Some((before, batch));
        Ok(())
    }

    fn check(&self, _: Addresses, logs: &Logs) {
        let own = |(entry, offset): (&Entry, i64)| match entry {
            Entry::Produced(id) if id.producer == self.number => Some((*id, offset)),
            _ => None,
        };
        let mut stored = Vec::from_iter(logs.of(ORDERS).iter().zip(0..).filter_map(own));
        stored.pop_if(|(id, _)| self.pending.as_ref().is_some_and(|batch| batch.records[0] == *id));
        assert_eq!(stored, self.written);
    }

    fn resume(&mut self, at: Addresses, dice: &Dice) {
        if self.who.protocol == Protocol::Idempotent {
            if let Some((who, batch)) = &self.last {
                let offset = insist(|| at.connect()?.produce(&mut who.clone(), batch));
                assert_eq!(self.written.last(), Some(&(batch.records[0], offset)), "a repeated batch");
            }
            return insist(|| self.step(at, dice));
        }
        let before = self.commits;
        while self.commits == before {
            insist(|| self.step(at, dice));
        }
        assert!(eventually(|| insist(|| self.has_all_commits(at))), "a commit is missing");
    }
}

impl Publisher {
    pub fn http() -> Self {
        Self { partition: ORDERS, send: post, sent: 0, acknowledged: Vec::new() }
    }

    pub fn mqtt() -> Self {
        Self { partition: MQTT, send: publish, ..Self::http() }
    }
}

impl Client for Publisher {
    fn step(&mut self, at: Addresses, _: &Dice) -> Outcome {
        self.sent += 1;
        let value = format!("value-{}", self.sent);
        (self.send)(at, &value)?;
        self.acknowledged.push(value);
        Ok(())
    }

    fn check(&self, _: Addresses, logs: &Logs) {
        let mut stored = logs.of(self.partition).iter();
        for value in &self.acknowledged {
            let is_stored = stored.any(|entry| matches!(entry, Entry::Published(it) if it == value));
            assert!(is_stored, "{:?} lacks {value}, or has it out of order", self.partition);
        }
    }
}

impl Client for Reader {
    fn step(&mut self, at: Addresses, _: &Dice) -> Outcome {
        self.0.read_on(at)
    }

    fn check(&self, _: Addresses, logs: &Logs) {
        for (partition, seen) in &self.0.0 {
            assert_eq!(logs.of(*partition).get(..seen.len()), Some(&seen[..]), "{partition:?} has changed");
        }
    }
}

pub fn post(at: Addresses, value: &str) -> Outcome {
    let path = format!("/api/v1/topics/{}/records", ORDERS.0);
    at.http("POST", &path, &json!({"records": [{"value": value}]})).map(drop)
}

pub fn publish(at: Addresses, value: &str) -> Outcome {
    let stream = TcpStream::connect(at.mqtt)?;
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    let mut client = mqtt::Client::greet(stream, &Hello::new("lamp"));
    if matches!(client.try_receive(), Ok(Got::ConnAck { code: 0, .. })) {
        client.send_message(&Message::new("lamp/state", value, 1));
        if matches!(client.try_receive(), Ok(Got::Ack(PUBACK, _, 0..0x80))) {
            return Ok(());
        }
    }
    Err(Failure::Disconnected)
}
