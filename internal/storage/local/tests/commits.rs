//! Tests how a network thread hands batches to the WAL thread.

use std::{collections::HashSet, path::Path, sync::Arc};

use ottla_records::{LogId, Offset};
use ottla_storage::{AppendError, Appender, BLOCK, Disk, Log, ManualClock, Ticket};
use ottla_storage_local::{KnownLogs, LocalLog, Options, RealDisk};
use ottla_testing_internal::{Data, FailingDisk, Failure, Op, SimDisk};
use tokio::task::{JoinHandle, yield_now};

use crate::harness::{Store, batch, settle, simulated};

const ROOT: &str = "/data";

fn open(disk: Arc<dyn Disk>, root: &Path) -> Store {
    let clock = Arc::new(ManualClock::at(1_000_000));
    let known = KnownLogs { live: HashSet::from([LogId(1)]), deleting: HashSet::new(), next: None };
    let options = Options { arena_bytes: 16 << 20, wal_file_bytes: 256 << 10, ..Options::default() };
    Store::beside(disk, clock, root, &known, &options, Box::new(|_| {})).unwrap()
}

/// A store whose log has one record, and whose WAL thread sleeps.
struct Idle {
    disk: SimDisk,
    failing: FailingDisk,
    store: Store,
    log: Arc<LocalLog>,
    task: JoinHandle<()>,
}

impl Idle {
    async fn new(failure: Failure) -> Self {
        let disk = SimDisk::recording(Path::new(ROOT));
        let failing =
            FailingDisk::new(Arc::new(disk.clone()), failure, u64::MAX).only_below(Path::new("/data/wal"));
        let mut store = open(Arc::new(failing.clone()), Path::new(ROOT));
        let log = store.log(1);
        store.append(&log, batch("first", 1)).await.unwrap();
        let task = tokio::spawn(store.appender.wake_task().unwrap());
        settle().await;
        Self { disk, failing, store, log, task }
    }

    /// Appends a batch, whose write starts but does not end.
    async fn start_held(&self) -> Ticket {
        self.disk.hold_writes(Path::new("/data/wal"));
        let ticket = self.store.start(&self.log, batch("held", 1));
        settle().await;
        ticket
    }

    /// The lengths of the durable writes, except for the zeros of new files.
    fn writes(&self) -> Vec<usize> {
        Vec::from_iter(self.disk.record().ops().iter().filter_map(|op| match op {
            Op::Write { durable: true, data: Data::Bytes(bytes), .. } if bytes[0] != 0 => Some(bytes.len()),
            _ => None,
        }))
    }

    async fn append(&mut self) -> Result<i64, AppendError> {
        Ok(self.store.append(&self.log, batch("next", 1)).await?.base_offset.0)
    }
}

#[test]
fn a_lone_small_request_takes_one_block_whatever_its_number_of_batches() {
    simulated(async || {
        let mut idle = Idle::new(Failure::Broken).await;
        let before = idle.writes().len();
        for batches in [1, 5, 3] {
            for ticket in Vec::from_iter((0..batches).map(|_| idle.store.start(&idle.log, batch("next", 1))))
            {
                idle.store.finish(ticket).await.unwrap();
            }
            settle().await;
        }
        assert_eq!(idle.writes()[before..], [BLOCK; 3]);
        idle.store.close();
    });
}

/// The test's only thread appends, runs the wake task, and reads.
#[test]
fn reads_go_on_while_the_write_of_a_busy_wal_hangs() {
    simulated(async || {
        let mut idle = Idle::new(Failure::Broken).await;
        for offset in 1..50 {
            assert_eq!(idle.append().await, Ok(offset));
        }
        let tickets = [idle.start_held().await, idle.start_held().await];
        assert_eq!(idle.store.read_all(&idle.log).await.len(), 50);
        idle.disk.release_writes();
        for (ticket, offset) in tickets.into_iter().zip(50..) {
            assert_eq!(idle.store.finish(ticket).await.unwrap().base_offset, Offset(offset));
        }
        idle.store.close();
    });
}

#[test]
fn a_commit_fills_its_file_before_the_next_one_begins() {
    simulated(async || {
        let mut idle = Idle::new(Failure::Broken).await;
        let held = idle.start_held().await;
        let before = idle.writes().len();
        let tickets =
            [2, 3].map(|id| idle.store.start(&idle.store.log(id), batch(&"x".repeat(39 * BLOCK), 1)));
        idle.disk.release_writes();
        for ticket in [held].into_iter().chain(tickets) {
            idle.store.finish(ticket).await.unwrap();
        }
        // The third write is the header of the next file.
        assert_eq!(idle.writes()[before..], [BLOCK, 41 * BLOCK, BLOCK, 41 * BLOCK]);
        idle.store.close();
    });
}

#[test]
fn batches_are_committed_when_the_wake_task_is_gone() {
    simulated(async || {
        let mut idle = Idle::new(Failure::Broken).await;
        let unannounced = idle.store.start(&idle.log, batch("next", 1));
        idle.task.abort();
        assert_eq!(idle.store.finish(unannounced).await.unwrap().base_offset, Offset(1));
        assert_eq!(idle.append().await, Ok(2));
        idle.store.close();
    });
}

#[test]
fn a_stop_commits_what_is_started_and_what_waits() {
    simulated(async || {
        let idle = Idle::new(Failure::Broken).await;
        let _tickets = (idle.start_held().await, idle.store.start(&idle.log, batch("waiting", 1)));
        idle.disk.release_writes();
        idle.store.close();
        let store = open(Arc::new(idle.disk), Path::new(ROOT));
        let values = Vec::from_iter(store.read_all(&store.log(1)).await.into_iter().map(|it| it.1));
        assert_eq!(values, ["first", "held", "waiting"]);
        store.close();
    });
}

#[test]
fn a_full_disk_uses_up_no_offset() {
    simulated(async || {
        let mut idle = Idle::new(Failure::Full(u64::MAX)).await;
        idle.failing.fail_from_now();
        assert_eq!(idle.append().await, Err(AppendError::DiskFull));
        idle.failing.mend();
        assert_eq!(idle.append().await, Ok(1));
        idle.store.close();
    });
}

#[test]
fn a_failed_write_or_a_panic_stops_the_store() {
    simulated(async || {
        for (failure, cause) in [(Failure::Broken, "injected EIO"), (Failure::Panic, "has panicked")] {
            let mut idle = Idle::new(failure).await;
            idle.failing.fail_from_now();
            for _ in 0..2 {
                assert!(matches!(idle.append().await, Err(AppendError::Failed(_))));
            }
            assert_eq!(idle.log.bounds().high_watermark, Offset(1));
            let fault = idle.store.try_close().unwrap_err();
            assert!(fault.contains(cause), "{fault}");
        }
    });
}

/// The store's clock stands still, so only the system's timer can end a pause between commits.
#[tokio::test]
async fn overlapping_requests_reach_the_real_disk() {
    for is_direct in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mut store = open(Arc::new(RealDisk::new(is_direct)), dir.path());
        let log = store.log(1);
        let _task = store.appender.wake_task().map(tokio::spawn);
        let values =
            Vec::from_iter((0..300).map(|number| format!("{number},").repeat(number * 977 % 3000 + 1)));
        for some in values.chunks(7) {
            let mut tickets = Vec::new();
            for value in some {
                tickets.push(store.start(&log, batch(value, 1)));
                yield_now().await;
            }
            for ticket in tickets {
                store.finish(ticket).await.unwrap();
            }
        }
        store.close();
        let store = open(Arc::new(RealDisk::new(is_direct)), dir.path());
        assert!(store.read_all(&store.log(1)).await.into_iter().map(|it| it.1).eq(values));
        store.close();
    }
}
