//! Tests failing disks: each operation in turn fails permanently, fails to read (EIO), or finds the disk full
//! for a while (ENOSPC), both while running and while starting. After the next start on a healthy disk,
//! everything acknowledged is there, and nothing that was refused.

use std::{collections::HashSet, path::Path, sync::Arc, time::Duration};

use ottla_records::{
    BatchBuilder, LogId, NewRecord, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs,
};
use ottla_simulator::simulate;
use ottla_storage::{AppendError, Disk, Log, LogSettings, ManualClock};
use ottla_storage_local::{KnownLogs, LocalLog, Options, Sorting};
use ottla_sweep::{amount, sample_or_full};
use ottla_testing_internal::{FailingDisk, Failure, Image, PATIENCE, SimDisk, within};

use crate::harness::{Store, batch, has_sealed, settle};

const ROOT: &str = "/data";
/// The log whose old segments are deleted by retention.
const RETAINED: u64 = 3;
/// The log that is deleted halfway through.
const DOOMED: u64 = 4;

fn options() -> Options {
    Options {
        arena_bytes: 16 << 20,
        wal_file_bytes: 32 << 10,
        bypass_bytes: Some(2300),
        run_bytes: 16 << 10,
        direct_min_bytes: 8 << 10,
        unread_cached_bytes: 32 << 10,
        wal_max: Some(256 << 10),
        checkpoint_interval: Duration::ZERO,
        full_disk_pause: Duration::from_millis(1),
        retention_interval: Duration::from_millis(1),
        readers: 1,
        ..Options::default()
    }
}

fn known(is_deleted: bool) -> KnownLogs {
    let mut live: HashSet<LogId> = (1..=DOOMED).map(LogId).collect();
    let deleting: HashSet<LogId> = is_deleted.then_some(LogId(DOOMED)).into_iter().collect();
    live.retain(|log| !deleting.contains(log));
    KnownLogs { live, deleting, next: None }
}

fn open_log(store: &Store, id: u64) -> Arc<LocalLog> {
    let retention_bytes = (id == RETAINED).then_some(16 << 10);
    let settings = LogSettings {
        segment_bytes: 8 << 10,
        index_interval_bytes: 1024,
        retention_bytes,
        ..LogSettings::default()
    };
    store.store.open_log(LogId(id), settings)
}

/// The observations of a run on a failing disk.
#[derive(Default)]
struct Seen {
    /// The acknowledged values of each log. Each is one record.
    acknowledged: [Vec<String>; RETAINED as usize],
    /// Whether the last log was deleted.
    deleted: bool,
    /// Whether a request failed or the store did not open.
    failed: bool,
    refused_as_full: usize,
    faults: Vec<String>,
}

/// Appends until the end or the first failure, deletes a log meanwhile, and closes the store.
async fn run(disk: Arc<dyn Disk>) -> Seen {
    run_after(disk, &options(), || {}).await
}

/// Like [`run`]. Calls `opened` once the store is open.
async fn run_after(disk: Arc<dyn Disk>, options: &Options, opened: impl FnOnce()) -> Seen {
    let mut seen = Seen::default();
    let Ok(mut store) = Store::on(disk, Path::new(ROOT), &known(false), options) else {
        seen.failed = true;
        return seen;
    };
    opened();
    let logs: Vec<_> = (1..=DOOMED).map(|id| open_log(&store, id)).collect();
    for i in 0..80_usize {
        if i == 50 {
            seen.deleted = true;
            seen.failed |= store.store.delete_log(&logs[DOOMED as usize - 1]).await.is_err();
        }
        let to = if i < 40 { i % 4 } else { i % 3 };
        let value = format!("{i}:{}", "v".repeat(i * 97 % 2500));
        match store.append(&logs[to], batch(&value, 1)).await {
            Ok(_) if to < seen.acknowledged.len() => seen.acknowledged[to].push(value),
            Ok(_) => {}
            Err(AppendError::DiskFull) => {
                seen.refused_as_full += 1;
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            Err(AppendError::Failed(_)) => {
                seen.failed = true;
                break;
            }
            Err(other) => panic!("{other}"),
        }
    }
    let faults = store.faults.clone();
    store.store.close();
    seen.faults.clone_from(&faults.lock().unwrap());
    seen
}

/// Opens the disk without failures, and compares. At most `more` batches in total may exist beyond the
/// acknowledged ones.
async fn check_restart(disk: Arc<dyn Disk>, seen: &Seen, more: usize) -> Result<(), String> {
    let store = Store::on(disk.clone(), Path::new(ROOT), &known(seen.deleted), &options())
        .map_err(|error| error.to_string())?;
    let mut surplus = 0;
    for (index, acknowledged) in seen.acknowledged.iter().enumerate() {
        let id = index as u64 + 1;
        // Without retention, the log start does not move during the comparison.
        let log = store.store.open_log(LogId(id), LogSettings::default());
        let bounds = log.bounds();
        if id != RETAINED && bounds.log_start != Offset(0) {
            return Err(format!("log {id} begins at {}", bounds.log_start));
        }
        let end = bounds.high_watermark.0 as usize;
        if end < acknowledged.len() {
            return Err(format!("log {id} ends at {end} of {}", acknowledged.len()));
        }
        surplus += end - acknowledged.len();
        for (offset, value, _) in store.try_read_all(&log).await? {
            if acknowledged.get(offset as usize).is_some_and(|expected| *expected != value) {
                return Err(format!("log {id} holds another batch at {offset}"));
            }
        }
    }
    if surplus > more {
        return Err(format!("there are {surplus} more batches than were acknowledged"));
    }
    for name in ["logs/4", "logs/4.deleted"] {
        if seen.deleted && disk.list(&Path::new(ROOT).join(name)).is_ok() {
            return Err(format!("{name} is still there"));
        }
    }
    store.try_close()
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
}

#[test]
fn a_broken_disk_stops_the_store_and_loses_nothing_acknowledged() {
    let step = sample_or_full(17, 1);
    let mut stopped = 0;
    for at in (0..).step_by(step) {
        let disk = SimDisk::recording(Path::new(ROOT));
        let failing = FailingDisk::new(Arc::new(disk.clone()), Failure::Broken, at);
        let seen = block_on(run(Arc::new(failing.clone())));
        // One append was in flight.
        if let Err(what) = block_on(check_restart(Arc::new(disk), &seen, 1)) {
            panic!("operation {at}: {what}");
        }
        if !failing.has_failed() {
            assert!(seen.faults.is_empty());
            break;
        }
        stopped += usize::from(!seen.faults.is_empty());
        assert!(seen.failed || !seen.faults.is_empty(), "the failure of operation {at} was not reported");
    }
    assert!(stopped > 20 / step, "only {stopped} faults while running");
}

/// If a thread panics, the store must stop. Otherwise the other threads wait for it forever.
#[test]
fn a_thread_that_panics_stops_the_store_and_leaves_nobody_waiting() {
    let mut threads = HashSet::new();
    let enough_threads = sample_or_full(3, usize::MAX);
    // Every seventh operation is enough, since each thread does many.
    for after in (0..).step_by(7) {
        let disk = SimDisk::recording(Path::new(ROOT));
        let failing = FailingDisk::new(Arc::new(disk.clone()), Failure::Panic, u64::MAX);
        let seen = block_on(run_after(Arc::new(failing.clone()), &options(), || failing.fail_after(after)));
        if let Err(what) = block_on(check_restart(Arc::new(disk), &seen, 1)) {
            panic!("operation {after}: {what}");
        }
        if !failing.has_failed() {
            break;
        }
        let fault = seen.faults.first().expect("a panic is a fault");
        assert!(fault.contains("has panicked: injected panic"), "{fault}");
        threads.extend(
            ["wal", "flusher", "checkpointer", "remover"].into_iter().filter(|name| fault.contains(name)),
        );
        if threads.len() >= enough_threads {
            break;
        }
    }
    assert!(threads.len() > 2, "only {threads:?} have panicked");
}

/// A sync that reports a full disk may refer to acknowledged bytes, so it must not count as temporary. The
/// next sync would succeed without writing them.
#[test]
fn a_sync_that_reports_a_full_disk_stops_the_store() {
    // Every third sync is enough, since neighbours are much alike.
    let (step, least) = sample_or_full((19, 2), (3, 20));
    for is_portable in [false, true] {
        let mut stopped = 0;
        for at in (0..).step_by(step) {
            let disk = SimDisk::recording(Path::new(ROOT));
            let mut failing = FailingDisk::new(Arc::new(disk.clone()), Failure::UnsyncedAsFull, at);
            if is_portable {
                failing = failing.without_direct_writes();
            }
            let seen = block_on(run(Arc::new(failing.clone())));
            assert_eq!(seen.refused_as_full, 0, "the failure of sync {at} was taken for a full disk");
            if let Err(what) = block_on(check_restart(Arc::new(disk), &seen, 1)) {
                panic!("sync {at}: {what}");
            }
            if !failing.has_failed() {
                break;
            }
            stopped += usize::from(!seen.faults.is_empty());
            assert!(seen.failed || !seen.faults.is_empty(), "the failure of sync {at} was not reported");
        }
        assert!(stopped > least, "only {stopped} faults while running");
    }
}

#[test]
fn a_full_disk_refuses_what_it_cannot_take_and_recovers_by_itself() {
    let step = sample_or_full(13, 1);
    let mut refused = 0;
    let mut at = 0;
    loop {
        let disk = SimDisk::recording(Path::new(ROOT));
        let failing = FailingDisk::new(Arc::new(disk.clone()), Failure::Full(4), at);
        let seen = block_on(run(Arc::new(failing.clone())));
        refused += seen.refused_as_full;
        assert_eq!(seen.faults, Vec::<String>::new(), "operation {at}: a full disk must not stop the store");
        if let Err(what) = block_on(check_restart(Arc::new(disk), &seen, 0)) {
            panic!("operation {at}: {what}");
        }
        if !failing.has_failed() {
            break;
        }
        // Timing decides which operations belong to appends. So a sample skips none until it has met enough of them.
        at += if refused > 20 { step } else { 1 };
    }
    assert!(refused > 20, "only {refused} appends met a full disk");
}

/// `OTTLA_FAULT_STEP=1` lets every operation fail in turn.
fn fail_with_sealed_files(sorting: Sorting) {
    let step = amount("OTTLA_FAULT_STEP", 53, 13);
    let mut runs = 0;
    let mut sealing_runs = 0;
    let stopping = [Failure::Broken, Failure::Panic, Failure::UnsyncedAsFull];
    for failure in stopping.into_iter().chain([Failure::Full(4), Failure::Unreadable(3)]) {
        let stops = stopping.contains(&failure);
        for after in (0..).step_by(step) {
            let disk = SimDisk::recording(Path::new(ROOT));
            let mut failing = FailingDisk::new(Arc::new(disk.clone()), failure, u64::MAX);
            if let Failure::Unreadable(_) = failure {
                failing = failing.only_below(&Path::new(ROOT).join("wal"));
            }
            let options = Options { sorting, ..options() };
            let seen = block_on(run_after(Arc::new(failing.clone()), &options, || failing.fail_after(after)));
            let what = format!("{failure:?} at operation {after}");
            assert!(stops || (seen.faults.is_empty() && !seen.failed), "{what}: {:?}", seen.faults);
            assert_eq!(
                block_on(check_restart(Arc::new(disk.clone()), &seen, stops.into())),
                Ok(()),
                "{what}"
            );
            runs += 1;
            sealing_runs += usize::from(has_sealed(&disk.record()));
            if !failing.has_failed() {
                break;
            }
        }
    }
    // A single run may end before the checkpointer has sealed anything.
    assert!(sealing_runs > runs / 4, "only {sealing_runs} of {runs} runs have sealed files");
}

#[test]
fn a_failing_disk_loses_nothing_in_sealed_files() {
    simulate(1, |_| fail_with_sealed_files(Sorting::Never));
}

#[test]
fn a_failing_disk_loses_nothing_while_sealed_files_are_sorted() {
    simulate(1, |_| fail_with_sealed_files(Sorting::Random));
}

/// Returns a disk as a killed store left it, with data of every kind, and what was acknowledged.
fn left_by_a_kill(sorting: Sorting) -> (Image, Seen) {
    let options = Options { sorting, ..options() };
    let disk = SimDisk::recording(Path::new(ROOT));
    block_on(async {
        let mut seen = Seen { deleted: true, ..Seen::default() };
        let mut store = Store::on(Arc::new(disk.clone()), Path::new(ROOT), &known(false), &options).unwrap();
        let logs: Vec<_> = (1..=DOOMED).map(|id| open_log(&store, id)).collect();
        for i in 0..80_usize {
            let value = format!("{i}:{}", "v".repeat(i * 97 % 2500));
            store.append(&logs[i % 4], batch(&value, 1)).await.unwrap();
            if sorting != Sorting::ByLoad && !has_sealed(&disk.record()) {
                settle().await;
            }
            if let Some(values) = seen.acknowledged.get_mut(i % 4) {
                values.push(value);
            }
        }
        assert!(sorting == Sorting::ByLoad || has_sealed(&disk.record()));
        let image = disk.image();
        store.close();
        (image, seen)
    })
}

/// Lets each operation of a start fail in turn. Then starts again on the same disk, which is healthy again.
fn fail_while_starting(failure: Failure) {
    for sorting in [Sorting::ByLoad, Sorting::Never, Sorting::Random] {
        fail_while_starting_on(left_by_a_kill(sorting), failure);
    }
}

fn fail_while_starting_on((image, seen): (Image, Seen), failure: Failure) {
    let step = sample_or_full(5, 1);
    let mut refused = 0;
    for at in (0..).step_by(step) {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::from_image(image.clone()));
        let failing = FailingDisk::new(disk.clone(), failure, at);
        let opened = Store::on(Arc::new(failing.clone()), Path::new(ROOT), &known(true), &options());
        let in_time = failing.has_failed();
        match opened {
            // Other tests cover failures after the start.
            Ok(store) => store.store.close(),
            Err(error) => {
                refused += 1;
                assert!(in_time, "operation {at}: refused without a reason: {error}");
                assert!(error.to_string().contains(ROOT), "operation {at}: no path in: {error}");
            }
        }
        failing.mend();
        if let Err(what) = block_on(check_restart(disk, &seen, 0)) {
            panic!("operation {at} of the start, {failure:?}: {what}");
        }
        if !in_time {
            break;
        }
    }
    assert!(refused > 2 / step, "only {refused} starts were refused");
}

#[test]
fn a_start_on_a_broken_disk_fails_and_changes_nothing_for_the_worse() {
    simulate(1, |_| fail_while_starting(Failure::Broken));
}

#[test]
fn a_start_on_a_full_disk_fails_and_changes_nothing_for_the_worse() {
    simulate(1, |_| fail_while_starting(Failure::Full(1)));
}

#[test]
fn a_start_on_an_unreadable_disk_fails_and_changes_nothing_for_the_worse() {
    simulate(1, |_| fail_while_starting(Failure::Unreadable(1)));
}

#[test]
fn a_read_that_fails_says_so_and_the_next_one_passes() {
    let (image, seen) = left_by_a_kill(Sorting::ByLoad);
    block_on(async {
        let disk = FailingDisk::new(Arc::new(SimDisk::from_image(image)), Failure::Unreadable(1), u64::MAX);
        let options = Options { retention_interval: Duration::from_secs(3600), ..options() };
        let store = Store::on(Arc::new(disk.clone()), Path::new(ROOT), &known(true), &options).unwrap();
        let log = store.store.open_log(LogId(1), LogSettings::default());
        let mut failed = 0;
        for _ in 0..100 {
            disk.fail_from_now();
            let found = match store.try_read_all(&log).await {
                Ok(found) => found,
                Err(error) => {
                    assert!(error.contains("EIO"), "{error}");
                    failed += 1;
                    store.read_all(&log).await
                }
            };
            assert_eq!(found.len(), seen.acknowledged[0].len());
        }
        assert!(failed > 0, "no read met the failure");
        disk.mend();
        // If the flusher could not open a segment, it has stopped the store and reported the reason.
        if let Err(fault) = store.try_close() {
            assert!(fault.contains("EIO"), "{fault}");
        }
    });
}

#[test]
fn reads_and_deletions_go_on_under_a_full_disk_and_writes_resume() {
    block_on(async {
        let disk = SimDisk::recording(Path::new(ROOT));
        let failing = FailingDisk::new(Arc::new(disk.clone()), Failure::Full(u64::MAX), u64::MAX);
        let mut store =
            Store::on(Arc::new(failing.clone()), Path::new(ROOT), &known(false), &options()).unwrap();
        let log = open_log(&store, 1);
        let doomed = open_log(&store, DOOMED);
        let big = "v".repeat(3000);
        for _ in 0..30 {
            store.append(&log, batch(&big, 1)).await.unwrap();
            store.append(&doomed, batch(&big, 1)).await.unwrap();
        }
        let dir = Path::new(ROOT).join("logs/4");
        assert!(within(PATIENCE, async || disk.list(&dir).is_ok()).await);

        failing.fail_from_now();
        assert_eq!(store.append(&log, batch(&big, 1)).await, Err(AppendError::DiskFull));
        assert_eq!(store.read_all(&log).await.len(), 30);
        store.delete(&doomed).await;
        assert!(within(PATIENCE, async || disk.list(&dir).is_err()).await);
        assert_eq!(store.append(&log, batch(&big, 1)).await, Err(AppendError::DiskFull));

        failing.mend();
        let mut tries = 0;
        while store.append(&log, batch(&big, 1)).await.is_err() {
            tries += 1;
            assert!(tries < 10_000, "writes did not resume");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        for _ in 0..100 {
            store.append(&log, batch(&big, 1)).await.unwrap();
        }
        assert_eq!(store.read_all(&log).await.len(), 131);
        store.close();
    });
}

#[test]
fn what_waits_for_time_waits_for_the_injected_clock() {
    block_on(async {
        let clock = Arc::new(ManualClock::at(1_700_000_000_000));
        let disk = Arc::new(SimDisk::recording(Path::new(ROOT)));
        let options = Options {
            retention_interval: Duration::from_secs(300),
            producer_expiration: Duration::from_secs(3600),
            ..options()
        };
        let gone = Box::new(|_| {});
        let mut store =
            Store::beside(disk.clone(), clock.clone(), Path::new(ROOT), &known(false), &options, gone)
                .unwrap();
        let retained = open_log(&store, RETAINED);
        let idempotent = open_log(&store, 1);
        let doomed = open_log(&store, DOOMED);
        let from_producer = |sequence| {
            let mut builder =
                BatchBuilder::new().producer(ProducerId(1), ProducerEpoch(0), Sequence(sequence));
            let record = NewRecord { timestamp: TimestampMs(1_000), ..NewRecord::default() };
            builder.push(&record).unwrap();
            builder.build().unwrap()
        };
        store.append(&idempotent, from_producer(0)).await.unwrap();
        let big = "v".repeat(3000);
        for _ in 0..40 {
            store.append(&retained, batch(&big, 1)).await.unwrap();
            store.append(&doomed, batch(&big, 1)).await.unwrap();
        }
        let dir = Path::new(ROOT).join("logs");
        assert!(
            within(PATIENCE, async || disk.list(&dir.join("3")).is_ok() && disk.list(&dir.join("4")).is_ok())
                .await
        );
        // A deletion shows that the checkpointer has run a round. It must not have done the periodic tasks, because
        // their time has not come.
        store.delete(&doomed).await;
        assert!(within(PATIENCE, async || disk.list(&dir.join("4")).is_err()).await);
        assert_eq!(retained.bounds().log_start, Offset(0));
        let gap = store.append(&idempotent, from_producer(7)).await;
        assert!(matches!(gap, Err(AppendError::OutOfOrderSequence { .. })), "{gap:?}");

        clock.advance(Duration::from_secs(301));
        assert!(within(PATIENCE, async || retained.bounds().log_start > Offset(0)).await);

        clock.advance(Duration::from_secs(3600));
        let mut tries = 0;
        while store.append(&idempotent, from_producer(7)).await.is_err() {
            tries += 1;
            assert!(tries < 10_000, "an idle producer was not forgotten");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        store.close();
    });
}
