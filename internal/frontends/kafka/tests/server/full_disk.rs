//! The disk fills up while the broker runs: producers get an error, and all other requests still work.

use std::{
    io::{self, IoSlice},
    os::fd::BorrowedFd,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Records,
    messages::{
        delete_topics::DeleteTopicsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        metadata::MetadataRequest,
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    },
};
use ottla_records::TimestampMs;
use ottla_storage::{Access, Clock, Disk, DiskFile, FileKind, SyncError, SystemClock, SystemRandom};
use ottla_storage_local::{Environment, LocalStorage, Options, RealDisk};
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually};

use crate::{
    share_groups::{ACCEPT, Member, REJECT, configure, progress, records},
    support::{Log, Topic, batch, create, create_with, produce},
};

/// The disk of a directory, with space for `capacity` bytes of file contents.
#[derive(Clone, Debug)]
struct SmallDisk {
    inner: Arc<RealDisk>,
    capacity: u64,
    used: Arc<AtomicU64>,
}

#[derive(Debug)]
struct SmallFile {
    inner: Arc<dyn DiskFile>,
    disk: SmallDisk,
}

impl SmallDisk {
    fn new(capacity: u64) -> Self {
        Self { inner: Arc::new(RealDisk::new(false)), capacity, used: Arc::default() }
    }

    fn resize(&self, from: u64, to: u64) -> io::Result<()> {
        let resized = |used: u64| (to <= from || used + to - from <= self.capacity).then(|| used + to - from);
        let done = self.used.try_update(Ordering::SeqCst, Ordering::SeqCst, resized);
        done.map(drop).map_err(|_| io::ErrorKind::StorageFull.into())
    }
}

impl Disk for SmallDisk {
    fn open(&self, path: &Path, access: Access, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(SmallFile { inner: self.inner.open(path, access, kind)?, disk: self.clone() }))
    }

    fn writes_direct(&self) -> bool {
        self.inner.writes_direct()
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let len = self.inner.file_len(path)?;
        self.inner.remove_file(path)?;
        self.resize(len, 0)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.inner.list(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        self.inner.file_len(path)
    }

    fn modified(&self, path: &Path) -> io::Result<TimestampMs> {
        self.inner.modified(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<(), SyncError> {
        self.inner.sync_dir(path)
    }

    fn sync_fs(&self, path: &Path) -> Result<bool, SyncError> {
        self.inner.sync_fs(path)
    }

    fn space(&self, _path: &Path) -> io::Result<(u64, u64)> {
        Ok((self.capacity - self.used.load(Ordering::SeqCst), self.capacity))
    }
}

impl DiskFile for SmallFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.inner.read_at(buf, at)
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.inner.read_at_nowait(buf, at)
    }

    fn start_reading(&self, at: u64, len: u64) -> io::Result<()> {
        self.inner.start_reading(at, len)
    }

    fn write_all_at(&self, bufs: &[IoSlice<'_>], at: u64) -> io::Result<()> {
        let len = self.inner.len()?;
        let end = at + bufs.iter().map(|buf| buf.len() as u64).sum::<u64>();
        self.disk.resize(len, len.max(end))?;
        self.inner.write_all_at(bufs, at)
    }

    fn sync(&self) -> Result<(), SyncError> {
        self.inner.sync()
    }

    fn start_writeback(&self, at: u64, len: u64) -> Result<(), SyncError> {
        self.inner.start_writeback(at, len)
    }

    fn wait_writeback(&self, at: u64, len: u64) -> Result<(), SyncError> {
        self.inner.wait_writeback(at, len)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.resize(self.inner.len()?, len)?;
        self.inner.set_len(len)
    }

    /// Returns `None`, because writes to the descriptor itself would not be counted.
    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

fn first_batch(client: &mut TestClient, topic: &str) -> Bytes {
    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topics =
        vec![FetchTopic { topic: topic.into(), partitions: vec![partition], ..FetchTopic::default() }];
    let answer = client.call(11, &FetchRequest { topics, max_wait_ms: 1, ..FetchRequest::default() });
    let partition = &answer.responses[0].partitions[0];
    assert_eq!(partition.error_code, ErrorCode::NONE);
    let Records::Bytes(bytes) = &partition.records else { panic!("{partition:?}") };
    bytes.clone()
}

fn commit(client: &mut TestClient, topic: &str, committed_offset: i64) -> ErrorCode {
    let partition = OffsetCommitRequestPartition { committed_offset, ..Default::default() };
    let topics = vec![OffsetCommitRequestTopic {
        name: topic.into(),
        partitions: vec![partition],
        ..OffsetCommitRequestTopic::default()
    }];
    let request = OffsetCommitRequest { group_id: "readers".into(), topics, ..Default::default() };
    client.call(8, &request).topics[0].partitions[0].error_code
}

#[test]
fn a_full_disk_refuses_only_records_and_only_until_space_is_freed() {
    let log = Log::from_now_on();
    let dir = tempfile::tempdir().unwrap();
    let environment = Environment {
        disk: Arc::new(SmallDisk::new(48 << 20)),
        clock: Arc::new(SystemClock::new()),
        random: Arc::new(SystemRandom::open().unwrap()),
        faults: Arc::new(|fault: &str| panic!("{fault}")),
    };
    let options = Options {
        arena_bytes: 8 << 20,
        wal_file_bytes: 2 << 20,
        wal_max: Some(8 << 20),
        full_disk_pause: Duration::from_millis(50),
        ..Options::default()
    };
    let storage = LocalStorage::open(environment, dir.path(), &options).unwrap();
    let broker = TestBroker::over(storage, &Setup::default());
    let mut client = broker.client();
    let kept = create(&mut client, "kept", 1);
    let large = create(&mut client, "large", 1);
    assert_eq!(produce(&mut client, 9, &kept, 0, &batch(&["1"])).error_code, ErrorCode::NONE);

    let value = "v".repeat(900 << 10);
    let taken = (0..100).take_while(|_| {
        let answer = produce(&mut client, 9, &large, 0, &batch(&[&value]));
        assert!([ErrorCode::NONE, ErrorCode::KAFKA_STORAGE_ERROR].contains(&answer.error_code), "{answer:?}");
        answer.error_code == ErrorCode::NONE
    });
    let taken = taken.count();
    assert!((20..60).contains(&taken), "{taken} batches of 900 KiB were accepted");

    // Requests that need no disk space still work, even on the producer's connection.
    let topics = client.call(12, &MetadataRequest::default()).topics;
    assert!(topics.iter().any(|topic| topic.name.as_deref() == Some("kept")), "{topics:?}");
    let first = first_batch(&mut client, "kept");
    assert!(!first.is_empty());
    assert_eq!(commit(&mut client, "kept", 1), ErrorCode::NONE);
    let request = DeleteTopicsRequest {
        topic_names: vec!["large".into()],
        timeout_ms: 30_000,
        ..DeleteTopicsRequest::default()
    };
    assert_eq!(client.call(4, &request).responses[0].error_code, ErrorCode::NONE);

    let clock = SystemClock::new();
    let next = loop {
        let answer = produce(&mut client, 9, &kept, 0, &batch(&["2"]));
        if answer.error_code == ErrorCode::NONE {
            break answer.base_offset;
        }
        assert_eq!(answer.error_code, ErrorCode::KAFKA_STORAGE_ERROR);
        assert!(
            clock.monotonic() < Duration::from_secs(60),
            "records are still refused although the disk has room again"
        );
        std::thread::yield_now();
    };
    assert_eq!(next, 1);
    assert!(first_batch(&mut client, "kept").starts_with(&first));
    let data = dir.path().to_str().unwrap();
    for said in ["the disk is full", "the condition has ended"] {
        assert_eq!(log.lines(&[said, data]).len(), 1, "{said}");
    }
}

/// Waits until the disk has space again, and appends the value `last`.
fn make_space(broker: &TestBroker, topic: &Topic) {
    let mut client = broker.client();
    broker.storage().simulate_full_disk(false);
    assert!(eventually(|| produce(&mut client, 9, topic, 0, &batch(&["last"])).error_code.is_none()));
}

#[test]
fn an_ordered_topic_and_its_view_refuse_the_same_records() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let client = &mut broker.client();
    let topic = &create_with(client, "orders", 1, &[("order.view", "all")]);
    produce(client, 9, topic, 0, &batch(&["first"]));
    broker.storage().simulate_full_disk(true);
    assert_eq!(produce(client, 9, topic, 0, &batch(&["refused"])).error_code, ErrorCode::KAFKA_STORAGE_ERROR);
    assert_eq!(records(client, "all", 1), ["first"]);
    make_space(&broker, topic);
    assert_eq!(["orders", "all"].map(|name| records(client, name, 2)), [["first", "last"]; 2]);
}

#[test]
fn a_queue_goes_on_and_its_dead_letters_wait_for_space() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let client = &mut broker.client();
    let topic = &create(client, "jobs", 1);
    create_with(client, "dlq.jobs", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    configure(client, &[("errors.deadletterqueue.topic.name", "dlq.jobs")]);
    produce(client, 9, topic, 0, &batch(&["good", "bad", "slow"]));
    broker.storage().simulate_full_disk(true);
    let mut member = Member::join(&broker, "m", topic);
    assert_eq!(member.take(500), [(0, 2, 1)]);
    assert_eq!(member.answer(&[(0..=0, ACCEPT), (1..=1, REJECT)]), ErrorCode::NONE);
    assert_eq!(member.answer(&[(2..=2, ACCEPT)]), ErrorCode::NONE);
    assert!(first_batch(client, "dlq.jobs").is_empty());
    make_space(&broker, topic);
    assert_eq!(records(client, "dlq.jobs", 1), ["jobs 0 1 q 1 Offset rejected by client."]);
    assert_eq!(progress(client), [(3, 1)]);
}

#[test]
fn scheduled_records_wait_for_space() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let client = &mut broker.client();
    let later = &create_with(client, "later", 1, &[("schedule.target", "now")]);
    produce(client, 9, later, 0, &batch(&["first", "second"]));
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let routes = || runtime.block_on(broker.broker().storage().groups().routes()).unwrap();
    assert!(eventually(|| !routes().is_empty()));
    broker.storage().simulate_full_disk(true);
    create(client, "now", 1);
    assert!(eventually(|| routes()[0].route.to_row().partition == 0));
    assert_eq!(produce(client, 9, later, 0, &batch(&["refused"])).error_code, ErrorCode::KAFKA_STORAGE_ERROR);
    assert!(first_batch(client, "now").is_empty());
    make_space(&broker, later);
    assert_eq!(records(client, "now", 3), ["first", "second", "last"]);
}
