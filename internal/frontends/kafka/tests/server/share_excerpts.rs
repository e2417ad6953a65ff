//! The excerpts that a queue keeps of large batches, for Kafka's members and for HTTP workers.

#![allow(clippy::disallowed_methods, reason = "the tests use the codecs as clients do")]

use std::{sync::Arc, time::Duration};

use ottla_engine::queues::{Queue, QueueRequest};
use ottla_protocol::{Records, messages::share_fetch::ShareFetchRequest};
use ottla_records::{BatchHeader, Compression, Offset, Record, RecordBatch, batch::HEADER_SIZE, recompress};
use ottla_storage::{Clock, ManualClock, Random, ReadRequest, SeededRandom, SystemClock};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Setup, TestBroker, eventually};
use tokio::runtime::{Builder, Runtime};

use crate::{
    delete_records::delete,
    schedules::scheduled,
    share_groups::{Member, configure},
    support::{Topic, create_with, produce},
};

const JOBS: usize = 1000;
/// An excerpt of all jobs is larger, and the rest of a queue's growth is smaller.
const EXCERPT_BYTES_MIN: usize = 20 * JOBS;

/// A queue with one compressed batch. Each job has its offset as its key.
struct Site {
    runtime: Runtime,
    topic: Topic,
    values: Vec<String>,
    member: Member,
    queue: Arc<Queue>,
    broker: TestBroker,
}

#[derive(Clone, Copy, Debug)]
enum Worker {
    Kafka,
    Http,
}

impl Site {
    fn new(broker: TestBroker, settings: &[(&str, &str)]) -> Self {
        let random = SeededRandom::new(1);
        let keys = Vec::from_iter((0..JOBS).map(|it| it.to_string()));
        let values = Vec::from_iter((0..JOBS).map(|_| random.next_u64().to_string()));
        let jobs = Vec::from_iter(keys.iter().zip(&values).map(|(key, value)| (Some(&**key), &**value, 0)));
        let batch = recompress(&RecordBatch::parse(scheduled(&jobs)).unwrap(), Compression::Zstd, 1 << 30);
        let mut client = broker.client();
        let topic = create_with(&mut client, "t", 1, settings);
        produce(&mut client, 9, &topic, 0, &batch.unwrap());
        configure(&mut client, &[]);
        let member = Member::join(&broker, "m", &topic);
        let stored = broker.broker().topics().named("t").unwrap().clone();
        let queue = broker.broker().queues().open(&"q".into(), &stored, 0, &Arc::default()).unwrap();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        Self { runtime, topic, values, member, queue, broker }
    }

    /// Takes one job for each offset, and checks it.
    fn expect(&mut self, worker: Worker, offsets: &[usize]) {
        for &offset in offsets {
            assert_eq!(self.take(worker), [(offset as i64, self.values[offset].clone())], "{worker:?}");
        }
    }

    fn take(&mut self, worker: Worker) -> Vec<(i64, String)> {
        let job = |it: &Record<'_>| (it.offset.0, String::from_utf8_lossy(it.value.unwrap()).into_owned());
        match worker {
            Worker::Kafka => {
                let exact =
                    ShareFetchRequest { share_acquire_mode: 1, ..self.member.request(&[], 1, 60_000) };
                let partition = self.member.client.call(2, &exact).responses.remove(0).partitions.remove(0);
                let Records::Bytes(bytes) = partition.records else { panic!("no records") };
                let plain = recompress(&RecordBatch::parse(bytes).unwrap(), Compression::None, 1 << 30);
                let plain = RecordBatch::parse(plain.unwrap()).unwrap();
                plain.records().unwrap().map(|it| job(&it.unwrap())).collect()
            }
            Worker::Http => {
                let mut asked = QueueRequest {
                    holder: self.broker.broker().queues().new_holder(),
                    records: 1,
                    is_exact: true,
                    has_records: false,
                    bytes: 1 << 20,
                    at_least_one: true,
                };
                let jobs = self.runtime.block_on(self.queue.take_jobs(&mut asked, job)).unwrap();
                jobs.into_iter().map(|it| it.record).collect()
            }
        }
    }

    fn has_excerpt(&self) -> bool {
        self.broker.broker().queues().memory().used() > EXCERPT_BYTES_MIN
    }

    fn records_in_first_batch(&self) -> usize {
        let request = ReadRequest::new(Offset::ZERO, HEADER_SIZE);
        let read = self.runtime.block_on(async { self.queue.log().read_now_or_later(request).await });
        BatchHeader::parse(&read.unwrap().load(HEADER_SIZE).unwrap()).unwrap().record_count as usize
    }
}

#[test]
fn both_kinds_of_workers_share_an_excerpt_until_it_is_idle() {
    for (one, other) in [(Worker::Kafka, Worker::Http), (Worker::Http, Worker::Kafka)] {
        let clock = Arc::new(ManualClock::at(SystemClock::new().wall().0));
        let setup = Setup { clock: clock.clone(), ..Setup::default() };
        let mut site = Site::new(TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup), &[]);
        site.expect(Worker::Kafka, &[0]);
        assert!(!site.has_excerpt());
        site.expect(one, &[1, 2]);
        assert!(site.has_excerpt());
        site.expect(other, &[3, 4]);
        clock.advance(Duration::from_secs(10));
        assert!(eventually(|| !site.has_excerpt()));
        site.expect(one, &[5, 6]);
    }
}

#[test]
fn an_excerpt_gives_no_job_that_was_compacted_or_deleted_since() {
    for worker in [Worker::Kafka, Worker::Http] {
        let dir = tempfile::tempdir().unwrap();
        let broker = TestBroker::in_directory(dir.path(), &["log.cleaner.backoff.ms=20"]);
        let mut client = broker.client();
        let mut site =
            Site::new(broker, &[("cleanup.policy", "compact,delete"), ("max.compaction.lag.ms", "1")]);
        site.expect(Worker::Kafka, &[0]);
        site.expect(worker, &[1, 2]);
        assert!(site.has_excerpt());
        produce(&mut client, 9, &site.topic, 0, &scheduled(&[(Some("3"), "newer", 0)]));
        assert!(eventually(|| site.records_in_first_batch() == JOBS - 1));
        site.expect(worker, &[4, 5]);
        assert_eq!(delete(&mut client, 2, "t", &[(0, 9)])[0].2, 9);
        site.expect(worker, &[9, 10]);
    }
}
