//! Kills the broker under load. Every acknowledged record must still exist afterwards, exactly once.
//!
//! Four connections write to two topics, two of them idempotently, and a fifth one creates and deletes
//! topics. In the middle of this, the process is killed (SIGKILL), restarted, and all its data is read and
//! checked. This repeats. `OTTLA_KILLS=1000 cargo test --release -p ottla kill::` runs more repetitions
//! than the default.

mod client;
pub(crate) mod process;
mod turnover;
mod writer;

use std::{sync::mpsc, thread, time::Duration};

use client::Client;
use ottla_protocol::ErrorCode;
use ottla_storage::{Random, SeededRandom};
use ottla_sweep::amount;
use process::Broker;
use turnover::Turnover;
use writer::{End, TOPICS, Writer, verify};

/// Everything that outlives the broker process.
struct Workload {
    data: tempfile::TempDir,
    writers: Vec<Writer>,
    turnover: Turnover,
}

impl Workload {
    fn new() -> Self {
        let writers = (0..4).map(|number| Writer::new(number, number % 2 == 0)).collect();
        let workload = Self { data: tempfile::tempdir().unwrap(), writers, turnover: Turnover::default() };
        let broker = Broker::start(workload.data.path());
        let mut client = Client::connect(broker.address).unwrap();
        for (name, segment_bytes) in TOPICS {
            let settings = [("segment.bytes", segment_bytes)];
            assert_eq!(client.create_topic(name, 2, &settings).unwrap(), ErrorCode::NONE);
        }
        broker.kill();
        workload
    }

    /// Starts the broker, checks its data, runs the load until `acknowledgements` requests are answered, and
    /// then ends the broker with `end`.
    fn run_until(&mut self, acknowledgements: u64, end: fn(Broker)) -> Vec<End> {
        let broker = Broker::start(self.data.path());
        let address = broker.address;
        self.verify(&broker);
        let (acknowledged, heard) = mpsc::channel();
        let writers = &mut self.writers;
        let turnover = &mut self.turnover;
        thread::scope(|scope| {
            let work = |writer| {
                let acknowledged = acknowledged.clone();
                scope.spawn(move || Writer::write(writer, address, &acknowledged))
            };
            let working: Vec<_> = writers.iter_mut().map(work).collect();
            drop(acknowledged);
            scope.spawn(|| turnover.run(address));
            let heard = (0..acknowledgements).take_while(|_| heard.recv().is_ok()).count();
            end(broker);
            let ends = working.into_iter().map(|writer| writer.join().unwrap()).collect();
            assert_eq!(heard as u64, acknowledgements, "the writers stopped: {ends:?}");
            ends
        })
    }

    fn verify(&mut self, broker: &Broker) {
        let mut client = Client::connect(broker.address).unwrap();
        verify(&mut client, &mut self.writers);
        self.turnover.verify(&mut client);
    }
}

#[test]
fn a_killed_broker_keeps_all_acknowledged_records() {
    let kills = amount("OTTLA_KILLS", 2, 4);
    let random = SeededRandom::new(3);
    let mut workload = Workload::new();
    for kill in 0..kills {
        // Usually soon, but sometimes only after the write-ahead log has reused its files.
        let limit = if kill % 4 == 3 { 3000 } else { 200 };
        let ends = workload.run_until(1 + random.next_u64() % limit, Broker::kill);
        for end in ends {
            if let End::Refused(error) = end {
                panic!("a healthy broker refused a batch with {error:?}");
            }
        }
        if kill % 2 == 0 {
            Broker::start_and_kill(workload.data.path(), Duration::from_millis(random.next_u64() % 60));
        }
    }
    let broker = Broker::start(workload.data.path());
    workload.verify(&broker);
}

#[test]
fn a_broker_shuts_down_cleanly_under_load() {
    let mut workload = Workload::new();
    let mut epochs = Vec::new();
    for _ in 0..3 {
        workload.run_until(150, Broker::terminate);
    }
    let broker = Broker::start(workload.data.path());
    workload.verify(&broker);
    let mut client = Client::connect(broker.address).unwrap();
    for partition in [("plain", 0), ("small-segments", 1)] {
        let batches = client.read_all(partition).unwrap();
        epochs.extend(batches.iter().map(|batch| batch.header().leader_epoch.0));
    }
    epochs.sort();
    epochs.dedup();
    assert_eq!(epochs.len(), 3, "the leader epoch rises with each start");
}
