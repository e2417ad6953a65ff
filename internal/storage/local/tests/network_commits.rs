//! Tests the commits that a network thread makes itself.

use std::{collections::HashSet, path::Path, sync::Arc, time::Duration};

use ottla_records::{BatchHeader, LogId, Offset};
use ottla_storage::{AppendError, Appender, BLOCK, Disk, Log, ManualClock, Produced, Stamp, Ticket};
use ottla_storage_local::{KnownLogs, LocalLog, Options, RealDisk};
use ottla_testing_internal::{FailingDisk, Failure, Op, SimDisk};
use tokio::task::{JoinHandle, yield_now};

use crate::harness::{Store, batch, finish, settle, simulated};

const ROOT: &str = "/data";

fn open(disk: Arc<dyn Disk>, root: &Path) -> Store {
    open_with(Arc::new(ManualClock::at(1_000_000)), disk, root)
}

fn open_with(clock: Arc<ManualClock>, disk: Arc<dyn Disk>, root: &Path) -> Store {
    let known = KnownLogs { live: HashSet::from([LogId(1)]), deleting: HashSet::new(), next: None };
    let options = Options { arena_bytes: 16 << 20, wal_file_bytes: 256 << 10, ..Options::default() };
    Store::beside(disk, clock, root, &known, &options, Box::new(|_| {})).unwrap()
}

/// A store whose log has one record, and whose WAL thread sleeps.
struct Idle {
    clock: Arc<ManualClock>,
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
        let clock = Arc::new(ManualClock::at(1_000_000));
        let mut store = open_with(clock.clone(), Arc::new(failing.clone()), Path::new(ROOT));
        let log = store.log(1);
        store.append(&log, batch("first", 1)).await.unwrap();
        let task = tokio::spawn(store.appender.commit_task().unwrap());
        settle().await;
        Self { clock, disk, failing, store, log, task }
    }

    /// Appends a batch, whose write starts but does not end.
    async fn start_held(&self) -> Ticket {
        self.disk.hold_writes(Path::new("/data/wal"));
        let ticket = self.store.start(&self.log, batch("held", 1));
        settle().await;
        assert_eq!((self.disk.started_writes(), self.log.bounds().high_watermark), (1, Offset(1)));
        ticket
    }

    async fn append(&mut self) -> Result<i64, AppendError> {
        Ok(self.store.append(&self.log, batch("next", 1)).await?.base_offset.0)
    }
}

#[test]
fn a_lone_small_record_takes_one_block_and_no_other_thread() {
    simulated(async || {
        let mut idle = Idle::new(Failure::Broken).await;
        let before = idle.disk.record().ops().len();
        for offset in 1..=3 {
            assert_eq!(idle.append().await, Ok(offset));
        }
        let written = Vec::from_iter(idle.disk.record().ops()[before..].iter().filter_map(|op| match op {
            Op::Write { durable: true, data, .. } => Some(data.len()),
            _ => None,
        }));
        assert_eq!((written, idle.disk.started_writes()), (vec![BLOCK; 3], 3));
        idle.store.close();
    });
}

/// So a frozen file system cannot block the network thread.
#[test]
fn the_wal_thread_writes_for_a_light_producer() {
    simulated(async || {
        let mut idle = Idle::new(Failure::Broken).await;
        for offset in 1..=3 {
            idle.clock.advance(Duration::from_millis(3));
            assert_eq!(idle.append().await, Ok(offset));
            settle().await;
        }
        assert_eq!(idle.disk.started_writes(), 0);
        idle.store.close();
    });
}

#[test]
fn the_wal_thread_finishes_the_commit_of_a_task_that_is_gone() {
    simulated(async || {
        let mut idle = Idle::new(Failure::Broken).await;
        let held = idle.start_held().await;
        idle.task.abort();
        settle().await;
        assert_eq!(idle.log.bounds().high_watermark, Offset(1));
        idle.disk.release_writes();
        assert_eq!(idle.store.finish(held).await.unwrap().base_offset, Offset(1));
        assert_eq!(idle.append().await, Ok(2));
        idle.store.close();
    });
}

#[test]
fn a_blocked_network_thread_delays_no_other() {
    simulated(async || {
        let mut idle = Idle::new(Failure::Broken).await;
        let held = idle.start_held().await;
        idle.disk.release_writes();
        let ((appender, mut deliveries), log) = (idle.store.store.appender(), idle.log.clone());
        let other = std::thread::spawn(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
                tokio::spawn(appender.commit_task().unwrap());
                settle().await;
                let bytes = batch("other", 1);
                let header = BatchHeader::parse(&bytes).unwrap();
                let ticket =
                    appender.append(log, Produced { bytes, header, stamp: Stamp::Keep, order_view: None });
                finish(&mut deliveries, ticket).await
            })
        });
        assert_eq!(other.join().unwrap().unwrap().base_offset, Offset(2));
        assert_eq!(idle.store.finish(held).await.unwrap().base_offset, Offset(1));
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

#[tokio::test]
async fn requests_reach_the_real_disk() {
    write_overlapping_requests().await;
}

#[tokio::test]
async fn requests_reach_the_real_disk_in_a_sandbox_without_aio() {
    refuse_on_this_thread(libc::SYS_io_setup);
    refuse_on_this_thread(libc::SYS_io_submit);
    write_overlapping_requests().await;
}

/// Makes a system call fail on this thread, and on those that it starts.
fn refuse_on_this_thread(call: libc::c_long) {
    let step = |code: u32, jf, k| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut steps = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ, 1, call as u32),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let filter = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    // SAFETY: the call takes no pointers.
    assert_eq!(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64) }, 0);
    let mode = u64::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: the kernel copies the filter during the call.
    assert_eq!(unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const filter) }, 0);
}

/// The store's clock stands still, so only the system's timer can end a pause between commits.
async fn write_overlapping_requests() {
    for is_direct in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mut store = open(Arc::new(RealDisk::new(is_direct)), dir.path());
        let (log, _commits) = (store.log(1), store.appender.commit_task().map(tokio::spawn));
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
