//! Small disks: the limit for the whole disk, and a lack of inodes.

use std::{
    env, fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_records::{BatchBuilder, LogId, NewRecord, Offset, ProducerInstance, Sequence, TimestampMs};
use ottla_storage::{
    Access, BLOCK, CleanerPace, Clock, Compaction, CompactionScope, Disk, DiskFile, FileKind, Log,
    LogSettings, ManualClock, ReadError, ReadRequest, SeededRandom, Storage, SyncError, SystemClock,
    deletion_notes,
};
use ottla_storage_local::{Environment, KnownLogs, LocalLog, LocalStorage, Options, RealDisk};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{NOTHING, PATIENCE, PowerCut, SimDisk, eventually};
use parking_lot::Mutex;

use crate::{
    fixture,
    harness::{self, Store},
};

const ROOT: &str = "/data";
const MIB: u64 = 1 << 20;
const SIZE: u64 = 16 * MIB;
const LIMIT: u64 = SIZE / 2;
/// The limit waits for other files up to here.
const HIGHEST: u64 = SIZE / 4 * 3;
const NO_READER: Offset = Offset(i64::MAX);
/// Batches in a MiB.
const BATCHES: u64 = 32;

/// A disk of [`SIZE`] bytes that holds the segments and the files of other programs.
#[derive(Debug)]
struct SmallDisk {
    inner: Arc<dyn Disk>,
    state: Mutex<SmallDiskState>,
}

#[derive(Debug, Default)]
struct SmallDiskState {
    /// A data directory on the real disk, instead of [`ROOT`].
    real_root: Option<PathBuf>,
    foreign_bytes: u64,
    free_inodes: Option<u64>,
    refuses_new_files: bool,
    unreadable: Option<PathBuf>,
    /// How often the inodes of the logs were counted. Each check does that once.
    checks: u64,
}

impl SmallDisk {
    fn on(inner: impl Disk) -> Arc<Self> {
        Arc::new(Self { inner: Arc::new(inner), state: Mutex::default() })
    }

    fn root(&self) -> PathBuf {
        self.state.lock().real_root.clone().unwrap_or(ROOT.into())
    }

    fn files(&self) -> Vec<PathBuf> {
        let entries =
            |dir: PathBuf| self.list(&dir).unwrap_or_default().into_iter().map(move |name| dir.join(name));
        entries(self.root().join("logs")).flat_map(entries).collect()
    }

    fn used(&self) -> u64 {
        let used = |path: PathBuf| {
            let len = self.file_len(&path).unwrap_or(0).next_multiple_of(BLOCK as u64);
            fs::metadata(path).map_or(len, |real| len.min(real.blocks() * 512))
        };
        self.files().into_iter().map(used).sum::<u64>() + self.state.lock().foreign_bytes
    }
}

impl Disk for SmallDisk {
    fn open(&self, path: &Path, access: Access, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        if access == Access::CreateNew && self.state.lock().refuses_new_files {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if self.state.lock().unreadable.as_deref() == Some(path) {
            return Err(io::Error::other("the file is unreadable"));
        }
        self.inner.open(path, access, kind)
    }

    fn space(&self, _path: &Path) -> io::Result<(u64, u64)> {
        Ok((SIZE.saturating_sub(self.used()), SIZE))
    }

    fn inodes(&self, path: &Path) -> Option<(u64, u64)> {
        let mut state = self.state.lock();
        state.checks += u64::from(path.ends_with("logs"));
        state.free_inodes.map(|free| (free, 10_000))
    }

    fn writes_direct(&self) -> bool {
        self.inner.writes_direct()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir(path)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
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
}

struct SmallStore {
    sim: SimDisk,
    disk: Arc<SmallDisk>,
    clock: Arc<ManualClock>,
    store: Store,
    logs: Vec<Arc<LocalLog>>,
}

fn expendable() -> LogSettings {
    LogSettings { is_expendable: true, ..LogSettings::default() }
}

fn unlimited() -> Options {
    Options { run_bytes: 1, direct_min_bytes: usize::MAX, wal_file_bytes: MIB, ..fixture::options() }
}

fn limited() -> Options {
    Options { retention_disk_percent: Some(50), ..unlimited() }
}

impl SmallStore {
    fn new(logs: u64, options: &Options) -> Self {
        let sim = SimDisk::from_image(SimDisk::recording(Path::new(ROOT)).image());
        Self::open(
            sim.clone(),
            SmallDisk::on(sim),
            Arc::new(ManualClock::at(1_700_000_000_000)),
            logs,
            options,
        )
    }

    fn open(
        sim: SimDisk,
        disk: Arc<SmallDisk>,
        clock: Arc<ManualClock>,
        logs: u64,
        options: &Options,
    ) -> Self {
        let known = KnownLogs { live: (0..logs).map(LogId).collect(), deleting: [].into(), next: None };
        let store =
            Store::beside(disk.clone(), clock.clone(), &disk.root(), &known, options, Box::new(|_| {}))
                .unwrap();
        let logs = Vec::from_iter((0..logs).map(|id| store.store.open_log(LogId(id), expendable())));
        logs.iter().for_each(|log| deletion_notes(&**log).set_hold(NO_READER));
        let opened = Self { sim, disk, clock, store, logs };
        if options.retention_disk_percent.is_some() {
            opened.check_every(Duration::from_secs(6));
        }
        opened
    }

    fn restart(self, change: impl FnOnce(&mut SmallDiskState)) -> Self {
        self.store.close();
        change(&mut self.disk.state.lock());
        Self::open(self.sim, self.disk, self.clock, self.logs.len() as u64, &limited())
    }

    /// Appends batches, and waits until they are in segments. Too little time passes for a regular check.
    async fn write(&mut self, log: usize, batches: u64) {
        self.write_ahead(log, batches, 0).await;
    }

    /// The same for a producer whose clock is ahead.
    async fn write_ahead(&mut self, log: usize, batches: u64, ahead_ms: i64) {
        for _ in 0..batches {
            self.clock.advance(Duration::from_millis(1));
            let mut builder = BatchBuilder::new();
            let timestamp = TimestampMs(self.clock.wall().0 + ahead_ms);
            builder
                .push(&NewRecord { timestamp, value: Some(&[b'v'; 32_500]), ..NewRecord::default() })
                .unwrap();
            self.store.append(&self.logs[log], builder.build().unwrap()).await.unwrap();
        }
        assert!(eventually(|| self.logs[log].memory().records == 0));
    }

    /// Lets time pass until a whole check has run.
    fn check(&self) {
        self.check_every(Duration::from_secs(31));
    }

    fn check_every(&self, interval: Duration) {
        for _ in 0..3 {
            let before = self.disk.state.lock().checks;
            self.clock.advance(interval);
            assert!(eventually(|| self.disk.state.lock().checks > before));
        }
    }

    /// Lets the hour pass for which new files of other programs do not count.
    fn wait_an_hour(&self) {
        self.check();
        self.check_every(Duration::from_secs(1230));
    }

    /// Lets time pass until the disk is within its limit.
    fn settle(&self) {
        assert!(eventually(|| {
            self.check();
            self.disk.used() <= LIMIT
        }));
    }

    /// Lets time pass until the logs have these starts, and the disk is within its limit.
    fn reach(&self, starts: &[i64]) {
        assert!(
            eventually(|| {
                self.settle();
                self.starts()[..] >= *starts
            }),
            "{:?}",
            self.starts()
        );
        assert_eq!((&self.starts()[..], self.excess()), (starts, 0));
    }

    /// The offsets that a consumer gets.
    async fn offsets(&self, log: usize) -> Vec<i64> {
        self.store.read_all(&self.logs[log]).await.iter().map(|batch| batch.0).collect()
    }

    fn starts(&self) -> Vec<i64> {
        self.logs.iter().map(|log| log.bounds().log_start.0).collect()
    }

    /// The reported excess in MiB.
    fn excess(&self) -> u64 {
        let case = self.store.store.conditions().cases("disk-limit-exceeded").pop();
        case.map_or(0, |case| case.detail.split(' ').find_map(|word| word.parse().ok()).unwrap())
    }
}

#[tokio::test]
async fn the_limit_holds_with_default_segments_and_keeps_the_newest_records() {
    for (logs, bypass_bytes) in
        [(1, None), (6, Some(1)), (20, None)].into_iter().step_by(sample_or_full(2, 1))
    {
        let mut small = SmallStore::new(logs, &Options { bypass_bytes, ..limited() });
        for turn in 0..160 {
            // The first log gets half of the traffic.
            small.write(if turn % 2 == 0 { 0 } else { turn / 2 % logs as usize }, 4).await;
        }
        assert!(eventually(|| small.starts().iter().all(|start| *start > 0)), "the appends caused no check");
        small.settle();
        let used = small.disk.used();
        let files = small.disk.files().len();
        assert!(used > LIMIT * 3 / 4 && files < 400, "{logs} logs: {used} bytes in {files} files");
        let small = small.restart(|_| {});
        for log in &small.logs {
            assert!(small.store.read_all(log).await.len() >= 4);
        }
        assert_eq!(small.excess(), 0);
        small.store.close();
    }
}

#[tokio::test]
async fn the_limit_takes_read_records_of_large_topics_first_and_protected_ones_last() {
    let mut small = SmallStore::new(4, &limited());
    for (log, name) in small.logs.iter().zip(["protected-0", "small-0", "unread-0", "read-0"]) {
        log.set_settings(LogSettings { name: name.into(), segment_bytes: 128 << 10, ..expendable() });
    }
    deletion_notes(&*small.logs[0]).set_protected(true);
    [1, 3].into_iter().for_each(|log| deletion_notes(&*small.logs[log]).set_read_end(Offset(i64::MAX)));
    // The oldest records come first.
    for (log, batches) in [(0, 2 * BATCHES), (1, BATCHES / 4), (2, 2 * BATCHES), (3, 6 * BATCHES)] {
        small.write(log, batches).await;
    }
    let has_lost = |small: &SmallStore| {
        small.settle();
        Vec::from_iter(small.starts().iter().map(|start| *start > 0))
    };
    assert_eq!(has_lost(&small), [false, false, false, true]);
    small.write(2, 8 * BATCHES).await;
    assert_eq!(has_lost(&small), [false, false, true, true]);
    small.write(0, 8 * BATCHES).await;
    assert!(has_lost(&small)[0]);
    assert_eq!(deletion_notes(&*small.logs[0]).take_count_of_disk_limit(), small.starts()[0] as u64);
    small.store.close();
}

#[tokio::test]
async fn a_backlog_stays_and_stops_only_its_own_topic() {
    let mut small = SmallStore::new(3, &limited());
    for (log, name) in small.logs.iter().zip(["held-0", "held-1", "small-0"]) {
        log.set_settings(LogSettings { name: name.into(), segment_bytes: 128 << 10, ..expendable() });
    }
    let refused = |small: &SmallStore| {
        small.check();
        Vec::from_iter(small.logs.iter().map(|log| deletion_notes(&**log).is_refused()))
    };
    deletion_notes(&*small.logs[0]).set_hold(Offset(10));
    small.write(2, BATCHES).await;
    small.write(0, 6 * BATCHES).await;
    assert_eq!(refused(&small), [false; 3]);
    small.store.append(&small.logs[0], harness::batch(&"v".repeat(900_000), 1)).await.unwrap();
    assert!(eventually(|| refused(&small) == [true, true, false]), "{}", small.disk.used());
    assert!(matches!(small.starts()[..], [1..=10, 0, 0]), "{:?}", small.starts());

    // The topic without readers is trimmed before the disk is full.
    small.write(2, 8 * BATCHES).await;
    assert!(eventually(|| !refused(&small)[2] && small.starts()[2] > 0 && small.disk.used() <= HIGHEST));
    assert!(small.starts()[0] <= 10);

    deletion_notes(&*small.logs[0]).set_hold(NO_READER);
    small.settle();
    assert_eq!(refused(&small), [false; 3]);
    small.store.close();
}

#[tokio::test]
async fn a_large_segment_stays_while_its_hold_is_unknown_or_inside_it() {
    let mut small = SmallStore::new(1, &unlimited());
    small.write(0, 10 * BATCHES).await;
    small.store.close();
    let SmallStore { sim, disk, clock, .. } = small;
    disk.state.lock().refuses_new_files = true;
    let known = KnownLogs { live: [LogId(0)].into(), deleting: [].into(), next: None };
    let store =
        Store::beside(disk.clone(), clock.clone(), &disk.root(), &known, &limited(), Box::new(|_| {}))
            .unwrap();
    let logs = vec![store.store.open_log(LogId(0), expendable())];
    let small = SmallStore { sim, disk, clock, store, logs };
    let notes = deletion_notes(&*small.logs[0]);
    small.wait_an_hour();
    assert_eq!((small.starts()[0], notes.is_refused()), (0, false));
    notes.set_hold(Offset(100));
    small.check();
    assert_eq!((small.starts()[0], notes.is_refused()), (0, true));
    small.store.close();
}

#[tokio::test]
async fn a_new_limit_shortens_the_oldest_active_segment_or_deletes_it_without_space() {
    for (is_full, start) in [(false, 54), (true, 96)] {
        let mut small = SmallStore::new(4, &unlimited());
        // The oldest log is too small to matter.
        for (log, batches) in [(3, 1), (1, 3 * BATCHES), (0, 3 * BATCHES), (2, 3 * BATCHES)] {
            small.write(log, batches).await;
        }
        let mut small = small.restart(|disk| disk.refuses_new_files = is_full);
        small.reach(&[0, start, 0, 0]);
        small.disk.state.lock().refuses_new_files = false;
        small.write(1, 1).await;
        let small = small.restart(|_| {});
        assert_eq!(small.offsets(1).await, Vec::from_iter(start..97));
        small.store.close();
    }
}

#[tokio::test]
async fn a_new_limit_keeps_as_much_of_each_log_as_the_free_space_allows() {
    // 440 batches fill 85 % of the disk, and 49 take two thirds of the rest.
    for (logs, batches, start) in [(1, 288, 137), (1, 440, 391), (4, 110, 61)] {
        let mut small = SmallStore::new(logs as u64, &unlimited());
        for turn in 0..2 * logs {
            small.write(turn % logs, batches / 2).await;
        }
        let small = small.restart(|_| {});
        small.reach(&vec![start; logs]);
        let small = small.restart(|_| {});
        for log in 0..logs {
            assert_eq!(small.offsets(log).await, Vec::from_iter(start..batches.cast_signed()));
        }
        small.store.close();
    }
}

#[tokio::test]
async fn a_small_excess_costs_only_an_eighth_of_a_large_segment() {
    // Three segments exceed the start of deletions by 0.1 MiB: one in each log, or all in one log.
    for logs in [3, 1] {
        let mut small = SmallStore::new(logs, &unlimited());
        small.logs[0].set_settings(LogSettings { segment_bytes: 81 * 32_600, ..expendable() });
        for turn in 0..3 {
            small.write(turn % logs as usize, 81).await;
        }
        let small = small.restart(|_| {});
        small.reach(&[11, 0, 0][..logs as usize]);
        let small = small.restart(|_| {});
        assert_eq!(small.offsets(0).await, Vec::from_iter(11..243 / logs.cast_signed()));
        small.store.close();
    }
}

#[tokio::test]
async fn other_files_cost_records_only_after_an_hour_even_with_a_restart() {
    let mut small = SmallStore::new(1, &limited());
    small.write(0, 6 * BATCHES).await;
    small.disk.state.lock().foreign_bytes = 4 * MIB;
    small.check();
    let mut small = small.restart(|_| {});
    small.write(0, 4).await;
    small.check_every(Duration::from_secs(1150));
    let case = small.store.store.conditions().cases("disk-limit-exceeded").pop().unwrap();
    assert!(case.detail.starts_with("the disk is 3 MiB above its limit of 50 %, because other files"));
    assert_eq!(small.starts(), [0]);
    small.settle();
    assert!(matches!(small.starts()[..], [84..=112]) && small.excess() == 0, "{:?}", small.starts());
    small.store.close();
}

#[tokio::test]
async fn new_files_of_others_allow_the_logs_no_more_space_and_never_fill_the_disk() {
    let sim = SimDisk::from_image(SimDisk::recording(Path::new(ROOT)).image());
    let disk = SmallDisk::on(sim.clone());
    disk.state.lock().foreign_bytes = 3 * MIB;
    let mut small = SmallStore::open(sim, disk, Arc::new(ManualClock::at(1_700_000_000_000)), 1, &limited());
    small.write(0, 4 * BATCHES).await;
    // The restart must remember that 3 MiB are old.
    let mut small = small.restart(|disk| disk.foreign_bytes += 2 * MIB);
    let stay_within = |small: &SmallStore, range: std::ops::RangeInclusive<u64>| {
        let holds = || {
            small.check_every(Duration::from_secs(11));
            small.disk.used() <= *range.end()
        };
        assert!(eventually(holds) && range.contains(&small.disk.used()), "{}", small.disk.used());
    };
    stay_within(&small, 9 * MIB..=10 * MIB);
    small.write(0, 2 * BATCHES).await;
    stay_within(&small, LIMIT..=LIMIT + 2 * MIB);
    small.disk.state.lock().foreign_bytes = 10 * MIB;
    stay_within(&small, HIGHEST - MIB..=HIGHEST);
    assert!(small.clock.monotonic() < Duration::from_secs(3600));
    small.store.close();
}

#[tokio::test]
async fn a_large_segment_on_a_full_disk_keeps_its_end_even_if_the_broker_stops_before_the_copy() {
    let has_holes = cfg!(target_os = "linux") && env::var_os("OTTLA_PORTABLE_IO").is_none_or(|it| it != "1");
    for is_interrupted in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let disk = SmallDisk::on(RealDisk::new(false));
        disk.state.lock().real_root = Some(dir.path().into());
        let clock = Arc::new(ManualClock::at(1_700_000_000_000));
        let mut small = SmallStore::open(SimDisk::recording(dir.path()), disk, clock, 1, &unlimited());
        small.write(0, 16 * BATCHES).await;
        let small = small.restart(|disk| disk.refuses_new_files = is_interrupted);
        small.settle();
        let start = small.starts()[0];
        // Two fifths stay.
        assert_eq!((300..=310).contains(&start), has_holes, "{start}");
        assert_eq!(small.offsets(0).await, Vec::from_iter(start..512));
        let small = small.restart(|disk| disk.refuses_new_files = false);
        let is_copied = || small.logs[0].size() < 7 * MIB;
        assert!(eventually(|| {
            small.check();
            is_copied()
        }));
        assert_eq!(small.offsets(0).await, Vec::from_iter(start..512));
        small.store.close();
    }
}

#[tokio::test]
async fn a_slow_reader_gets_no_zeros_from_the_freed_start_of_a_segment() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SmallDisk::on(RealDisk::new(false));
    disk.state.lock().real_root = Some(dir.path().into());
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    let mut small = SmallStore::open(SimDisk::recording(dir.path()), disk, clock, 1, &limited());
    small.write(0, 7 * BATCHES).await;
    let log = small.logs[0].clone();
    let mut origin = log.clone().read(ReadRequest::new(Offset::ZERO, 100_000)).await.unwrap().origin;
    log.release_files(&mut origin);
    assert_eq!(log.clone().read_again(origin.clone(), 1000, 10).await.unwrap(), [b'v'; 10][..]);
    let written = small.disk.used();
    small.disk.state.lock().foreign_bytes = SIZE - written;
    assert!(eventually(|| {
        small.check_every(Duration::from_secs(6));
        small.disk.used() < SIZE - MIB / 2
    }));
    let again = log.read_again(origin, 1000, 10).await;
    assert!(matches!(again, Err(ReadError::OutOfRange { .. })), "{again:?}");
    small.store.close();
}

#[tokio::test]
async fn other_logs_do_not_fill_the_disk_while_a_large_segment_waits_for_a_transaction() {
    let mut small = SmallStore::new(2, &unlimited());
    small.write(0, 9 * BATCHES).await;
    let ProducerInstance { id, epoch } = ProducerInstance::new(1, 0);
    let mut open = BatchBuilder::new().producer(id, epoch, Sequence(0)).transactional();
    open.push(&NewRecord { timestamp: small.clock.wall(), ..NewRecord::default() }).unwrap();
    small.store.append(&small.logs[0], open.build().unwrap()).await.unwrap();
    small.write(0, 1).await;
    let mut small = small.restart(|_| {});
    for _ in 0..10 {
        small.write(1, BATCHES).await;
        assert!(eventually(|| {
            small.check();
            small.excess() > 0 && small.disk.used() <= 13 * MIB
        }));
    }
    assert_eq!(small.starts()[0], 0);
    small.store.close();
}

#[tokio::test]
async fn a_power_cut_while_a_segment_is_shortened_keeps_its_end() {
    let sim = SimDisk::recording(Path::new(ROOT));
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    let open =
        |sim: SimDisk| SmallStore::open(sim.clone(), SmallDisk::on(sim), clock.clone(), 1, &unlimited());
    let fill = |disk: &mut SmallDiskState| disk.foreign_bytes = 6 * MIB + MIB / 4;
    let mut small = open(sim.clone());
    small.write(0, 72).await;
    let first = sim.record().ops().len();
    let small = small.restart(fill);
    small.wait_an_hour();
    small.reach(&[33]);
    small.store.close();
    let record = sim.record();
    let mut was_resumed = false;
    for at in first..=record.ops().len() {
        let mut small =
            open(SimDisk::from_image(PowerCut::new(&record, at, NOTHING).image(Path::new(ROOT), at as u64)));
        let start = small.starts()[0];
        assert!(matches!(start, 0 | 33), "{start} after step {at}");
        if start == 33 && small.disk.used() > 2 * MIB && !was_resumed {
            small = small.restart(fill);
            was_resumed = true;
            small.wait_an_hour();
            small.reach(&[33]);
        }
        assert_eq!(small.offsets(0).await, Vec::from_iter(start..72), "after step {at}");
        small.store.close();
    }
    assert!(was_resumed);
}

#[tokio::test]
async fn exempt_and_new_records_stay_and_the_excess_is_reported_until_it_ends() {
    let mut small = SmallStore::new(3, &limited());
    small.logs[0].set_settings(LogSettings::default());
    small.logs[1].set_settings(LogSettings { kept_from: Some(Offset(0)), ..expendable() });
    for log in 0..3 {
        small.write(log, 2 * BATCHES).await;
    }
    small.disk.state.lock().foreign_bytes = 9 * MIB;
    small.wait_an_hour();
    assert!(eventually(|| {
        small.check();
        small.excess() == (small.disk.used() - LIMIT).div_ceil(MIB)
    }));
    assert!(matches!(small.starts()[..], [0, 0, 30..=38]), "{:?}", small.starts());
    assert_eq!(small.logs[0].clone().segments().await.unwrap().len(), 1);
    small.disk.state.lock().foreign_bytes = 0;
    small.check();
    assert_eq!(small.excess(), 0);
    small.store.close();
}

#[tokio::test]
async fn an_unreadable_segment_or_a_future_timestamp_costs_no_other_log_its_records() {
    let first = Path::new(ROOT).join(format!("logs/0/{:020}.log", 0));
    for (unreadable, ahead_ms) in [(Some(first), 0), (None, 1 << 40)] {
        let mut small = SmallStore::new(2, &limited());
        small.sim.report_modified(small.clock.wall());
        small.write_ahead(0, 3 * BATCHES, ahead_ms).await;
        small.write(1, 3 * BATCHES).await;
        let small = small.restart(|disk| (disk.unreadable, disk.foreign_bytes) = (unreadable, 3 * MIB));
        small.wait_an_hour();
        small.settle();
        assert!(matches!(small.starts()[..], [40..=68, 0]), "{:?}", small.starts());
        small.store.close();
    }
}

#[tokio::test]
async fn the_copy_that_the_cleaner_is_writing_costs_no_other_records() {
    let mut small = SmallStore::new(2, &limited());
    let settings = LogSettings { segment_bytes: 400_000, ..LogSettings::default() };
    small.logs[1].set_settings(settings.clone());
    small.write(0, 2 * BATCHES).await;
    small.write(1, 16).await;
    // The cleaner stops in its first write, of at least 256 KiB.
    small.sim.hold_writes(&Path::new(ROOT).join("logs/1"));
    let compaction = Compaction {
        dirty_ratio: 0.0,
        min_lag: Duration::ZERO,
        max_lag: None,
        delete_retention: PATIENCE,
        scope: CompactionScope::AllRecords,
    };
    small.logs[1].set_settings(LogSettings { compaction: Some(compaction), ..settings });
    small.store.store.set_cleaner_pace(CleanerPace { backoff: Duration::ZERO, bytes_per_second: f64::MAX });
    assert!(eventually(|| small.sim.holds_a_write()));
    // Deletions begin half a MiB below the limit.
    let foreign_bytes = LIMIT - MIB / 2 - small.disk.used() + (256 << 10);
    small.disk.state.lock().foreign_bytes = foreign_bytes;
    small.wait_an_hour();
    small.sim.release_writes();
    assert_eq!(small.starts(), [0, 0]);
    small.store.close();
}

#[tokio::test]
async fn a_lack_of_inodes_is_named_and_ends_when_enough_are_free() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SmallDisk::on(RealDisk::new(false));
    let open = |free_inodes, refuses_new_files| {
        *disk.state.lock() = SmallDiskState { free_inodes, refuses_new_files, ..SmallDiskState::default() };
        let clock = Arc::new(ManualClock::at(0));
        let random = Arc::new(SeededRandom::new(1));
        let environment = Environment {
            disk: disk.clone(),
            clock,
            random,
            faults: Arc::new(|fault: &str| panic!("{fault}")),
        };
        LocalStorage::open(environment, dir.path(), &fixture::options()).unwrap()
    };
    let state = |storage: &LocalStorage| {
        let is_present = |code: &&str| !storage.logs().conditions().cases(code).is_empty();
        (
            storage.metrics().is_disk_full,
            Vec::from_iter(["disk-full", "inodes-exhausted"].into_iter().filter(is_present)),
        )
    };
    let has_spare = || dir.path().join("state.db-reserve.1").exists();
    for (free_inodes, refuses_new_files, expected) in [
        (None, false, (false, vec![])),
        (None, true, (true, vec!["disk-full"])),
        // This file system reports a wrong number.
        (Some(0), false, (false, vec![])),
        (Some(0), true, (true, vec!["inodes-exhausted"])),
        (Some(3), false, (true, vec!["inodes-exhausted"])),
    ] {
        let storage = open(free_inodes, refuses_new_files);
        assert_eq!((has_spare(), state(&storage)), (!expected.0, expected), "{free_inodes:?}");
        storage.close().await.unwrap();
        assert_eq!(has_spare(), !refuses_new_files);
    }
    for free_inodes in [Some(0), None] {
        let storage = open(free_inodes, true);
        *disk.state.lock() = SmallDiskState { free_inodes: Some(16), ..SmallDiskState::default() };
        assert!(eventually(|| state(&storage) == (false, vec![])) && has_spare());
        storage.close().await.unwrap();
    }
}

#[tokio::test]
async fn an_unreadable_segment_and_the_retention_that_needs_it_show_until_it_is_readable() {
    let mut small = SmallStore::new(1, &limited());
    small.write(0, 2 * BATCHES).await;
    small.store.close();
    small.disk.state.lock().unreadable = Some(Path::new(ROOT).join(format!("logs/0/{:020}.log", 0)));
    let options = Options { scrub_interval: Some(Duration::from_millis(20)), ..limited() };
    let small = SmallStore::open(small.sim, small.disk, small.clock, 1, &options);
    small.logs[0].set_settings(LogSettings { retention_age: Some(Duration::from_secs(1)), ..expendable() });
    for expected in [[1, 1], [0, 0]] {
        let counts = || {
            ["retention-fails", "file-read-fails"]
                .map(|code| small.store.store.conditions().cases(code).len())
        };
        assert!(
            eventually(|| {
                small.check();
                counts() == expected
            }),
            "{:?}",
            counts()
        );
        small.disk.state.lock().unreadable = None;
    }
    small.store.close();
}

#[tokio::test]
async fn a_timestamp_that_stops_retention_shows_until_its_time_is_near() {
    let mut small = SmallStore::new(1, &limited());
    small.write_ahead(0, 1, 30 * 86_400_000).await;
    small.logs[0].set_settings(LogSettings { retention_age: Some(Duration::from_secs(1)), ..expendable() });
    for expected in [1, 0] {
        small.clock.advance(Duration::from_secs(14 * 86_400));
        assert!(eventually(|| small.store.store.conditions().cases("retention-fails").len() == expected));
    }
    small.store.close();
}

#[test]
fn deleted_records_that_wait_for_the_bucket_cost_no_other_records() {
    harness::simulated(async || {
        let dir = tempfile::tempdir().unwrap();
        let disk = SmallDisk::on(RealDisk::new(false));
        let environment = Environment {
            disk: disk.clone(),
            clock: Arc::new(SystemClock::new()),
            random: Arc::new(SeededRandom::new(1)),
            faults: Arc::new(|fault: &str| panic!("{fault}")),
        };
        let store = LocalStorage::open(environment, dir.path(), &limited()).unwrap();
        let _capture = store.capture();
        let mut writer = fixture::Writer::new(&store);
        let row = store.topics().create(ottla_conformance::topic(1, 2)).await.unwrap();
        let [kept, purged] = [0, 1].map(|at| store.open_log(row.logs[at], expendable()));
        [&kept, &purged].into_iter().for_each(|log| deletion_notes(&**log).set_hold(NO_READER));
        for log in [&kept, &kept, &purged] {
            for _ in 0..BATCHES {
                writer.write(log, harness::batch(&"v".repeat(32_000), 1)).await;
            }
        }
        store.delete_records(&purged, purged.bounds().high_watermark).await.unwrap();
        harness::settle().await;
        let held = purged.size();
        disk.state.lock().foreign_bytes = HIGHEST - HIGHEST / 50;
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!((purged.size() < held, kept.bounds().log_start), (true, Offset::ZERO));
        store.close().await.unwrap();
    });
}
