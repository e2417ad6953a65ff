//! A storage with a simulated bucket. All calls block, and work inside and outside of a simulation.

use std::{
    collections::HashMap,
    fs,
    hash::{BuildHasher, RandomState},
    path::Path,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ottla_conformance as conformance;
use ottla_records::{BatchBuilder, BatchHeader, Batches, LogId, NewRecord, Offset, TimestampMs};
use ottla_storage::{
    AppendError, Appender, Clock, DeliveryReceiver, Disk, Log, LogSettings, ManualClock, Produced, ReadError,
    ReadRequest, SeededRandom, Stamp, Storage, SystemClock,
};
use ottla_storage_bucket::{
    Bucket, BucketOptions, Copier, CopyOptions, OpenError,
    cuts::{CutId, Target},
    restore::{self, RestoreError, RestoreOptions},
};
use ottla_storage_local::{Environment, LocalStorage, Options, RealDisk};
use ottla_testing_internal::{SimBucket, scratch_dir};
use parking_lot::Mutex;
use tempfile::TempDir;

/// A data directory, and the options of its next start. By default, it cuts only on request.
#[derive(Clone)]
pub struct Machine {
    pub dir: Arc<TempDir>,
    pub disk: Arc<dyn Disk>,
    pub sim: SimBucket,
    pub clock: Arc<ShiftedClock>,
    pub options: Options,
    pub copy: CopyOptions,
    pub bucket_options: BucketOptions,
    /// For all logs.
    pub settings: LogSettings,
    pub faults: Arc<Mutex<Vec<String>>>,
}

/// A running storage. Dropping it takes no last cut.
pub struct Store {
    pub storage: LocalStorage,
    copier: Option<Arc<Copier>>,
    writer: Mutex<(Box<dyn Appender>, DeliveryReceiver)>,
    logs: Mutex<HashMap<LogId, Arc<dyn Log>>>,
    settings: LogSettings,
    clock: Arc<ShiftedClock>,
    is_closed: bool,
    _dir: Arc<TempDir>,
}

/// A clock that runs by itself, and that a test can also move.
#[derive(Default)]
pub struct ShiftedClock {
    system: SystemClock,
    pub shift: ManualClock,
}

impl Machine {
    /// With an empty bucket.
    pub fn new(seed: u64) -> Self {
        Self::with(SimBucket::new(seed))
    }

    pub fn with(sim: SimBucket) -> Self {
        let dir = scratch_dir();
        let never = Duration::from_hours(10_000);
        Self {
            disk: Arc::new(RealDisk::probe(dir.path()).unwrap()),
            dir: Arc::new(dir),
            sim,
            clock: Arc::default(),
            options: Options {
                arena_bytes: 8 << 20,
                wal_max: Some(16 << 20),
                wal_file_bytes: 256 << 10,
                checkpoint_interval: Duration::from_millis(10),
                retention_interval: Duration::from_millis(500),
                max_batch: 2 << 20,
                ..Options::default()
            },
            copy: CopyOptions {
                interval: never,
                base_interval: never,
                stop_limit: never,
                waits_for_clones: false,
                erasure_patience: Duration::ZERO,
                ..CopyOptions::default()
            },
            bucket_options: BucketOptions {
                object_bytes: 128 << 10,
                ..BucketOptions::new("sim://bucket", 8 << 20)
            },
            settings: LogSettings { segment_bytes: 64 << 10, ..LogSettings::default() },
            faults: Arc::default(),
        }
    }

    /// An empty directory with the same options and clock, and its own way to the same bucket.
    pub fn other(&self) -> Self {
        Self {
            clock: self.clock.clone(),
            options: self.options.clone(),
            copy: self.copy.clone(),
            bucket_options: self.bucket_options.clone(),
            settings: self.settings.clone(),
            ..Self::with(self.sim.other_host())
        }
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    pub fn bucket(&self) -> Bucket {
        Bucket::new(self.sim.objects(), self.bucket_options.clone()).unwrap()
    }

    pub fn environment(&self) -> Environment {
        let faults = self.faults.clone();
        Environment {
            disk: self.disk.clone(),
            clock: self.clock.clone(),
            random: Arc::new(SeededRandom::new(RandomState::new().hash_one(()))),
            faults: Arc::new(move |fault: &str| faults.lock().push(fault.into())),
        }
    }

    /// Starts, and waits for the first base.
    pub fn open(&self) -> Store {
        self.try_open(None).unwrap().with_first_base()
    }

    /// Starts with `--restore`, and waits for the first base.
    pub fn take_over(&self, target: Target) -> Store {
        self.try_open(Some(target)).unwrap().with_first_base()
    }

    pub fn try_open(&self, restore: Option<Target>) -> Result<Store, OpenError> {
        let restore = restore.map(|target| RestoreOptions { target, ..RestoreOptions::default() });
        let (storage, copier) = ottla_storage_bucket::open(
            self.environment(),
            self.path(),
            &self.options,
            self.bucket(),
            &self.copy,
            restore,
        )?;
        Ok(self.store(storage, Some(copier)))
    }

    pub fn open_without_bucket(&self) -> Store {
        self.store(LocalStorage::open(self.environment(), self.path(), &self.options).unwrap(), None)
    }

    /// Makes an independent copy on another machine, and starts it.
    pub fn restore(&self, target: Target) -> Result<Store, RestoreError> {
        let other = self.other();
        let options = RestoreOptions { target, ..RestoreOptions::default() };
        restore::copy_to(&other.environment(), other.path(), &other.bucket(), &options)?;
        Ok(other.open_without_bucket())
    }

    fn store(&self, storage: LocalStorage, copier: Option<Arc<Copier>>) -> Store {
        Store {
            writer: Mutex::new(storage.appender()),
            storage,
            copier,
            logs: Mutex::default(),
            settings: self.settings.clone(),
            clock: self.clock.clone(),
            is_closed: false,
            _dir: self.dir.clone(),
        }
    }
}

impl Store {
    /// Creates a topic with one partition.
    pub fn create(&self, number: u8) -> LogId {
        let row = block_on(self.storage.topics().create(conformance::topic(number, 1))).unwrap();
        self.log(row.logs[0]).id()
    }

    /// The first call gives the log its settings.
    pub fn log(&self, id: LogId) -> Arc<dyn Log> {
        self.logs.lock().entry(id).or_insert_with(|| self.storage.open_log(id, self.settings.clone())).clone()
    }

    pub fn append(&self, log: LogId, value: &str) -> Offset {
        self.try_append(log, batch(self.clock.wall(), None, value)).unwrap()
    }

    pub fn try_append(&self, log: LogId, bytes: Bytes) -> Result<Offset, AppendError> {
        let (appender, deliveries) = &mut *self.writer.lock();
        block_on(async {
            appender.ready(bytes.len()).await;
            let header = BatchHeader::parse(&bytes).unwrap();
            let mut ticket = appender
                .append(self.log(log), Produced { bytes, header, stamp: Stamp::Keep, order_view: None });
            loop {
                tokio::select! {
                    biased;
                    answer = &mut ticket => return answer.map(|it| it.base_offset),
                    delivery = deliveries.recv() => {
                        delivery.unwrap().answers.into_iter().for_each(|(sender, answer)| drop(sender.send(answer)));
                    }
                }
            }
        })
    }

    pub fn delete_records(&self, log: LogId, before: Offset) {
        block_on(self.storage.delete_records(&self.log(log), before)).unwrap();
    }

    /// The values of all records.
    pub fn values(&self, log: LogId) -> Vec<String> {
        self.try_values(log).unwrap()
    }

    pub fn try_values(&self, log: LogId) -> Result<Vec<String>, ReadError> {
        let log = self.log(log);
        let mut values = Vec::new();
        let mut offset = log.bounds().log_start;
        while offset < log.bounds().high_watermark {
            let read = block_on(conformance::read(log.clone(), ReadRequest::new(offset, 1 << 20)))?;
            let before = offset;
            for batch in Batches::new(conformance::bytes(&read)).map_while(Result::ok) {
                batch.check_crc().unwrap();
                // A repair ends a log with a marker of no producer.
                let is_filler = batch.header().is_control() && !batch.header().has_producer_id();
                let records = batch.records().unwrap().filter_map(|record| record.unwrap().value);
                let records = records.filter(|_| !is_filler);
                values.extend(records.map(|value| str::from_utf8(value).unwrap().to_owned()));
                offset = batch.header().next_offset();
            }
            assert!(offset > before, "the read at {before} returned no batch");
        }
        Ok(values)
    }

    pub fn copier(&self) -> &Copier {
        self.copier.as_ref().expect("the store has a bucket")
    }

    pub fn cut(&self) -> CutId {
        self.copier().cut_now().unwrap()
    }

    pub fn base(&self) -> CutId {
        self.copier().base_now().unwrap()
    }

    /// The details of the present cases of a condition.
    pub fn cases(&self, code: &str) -> Vec<String> {
        self.storage.measure_conditions();
        self.storage.logs().conditions().cases(code).into_iter().map(|case| case.detail).collect()
    }

    /// Stops with a last cut.
    pub fn close(self) {
        self.stop();
    }

    /// Like [`close`](Self::close). Returns the reason if the copy is incomplete.
    pub fn stop(mut self) -> Option<String> {
        self.is_closed = true;
        block_on(self.storage.close()).unwrap();
        self.copier.as_ref()?.stop_failure()
    }

    fn with_first_base(self) -> Self {
        self.cut();
        self
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        if !self.is_closed {
            self.copier.iter().for_each(|copier| copier.abandon());
            let _ = block_on(self.storage.close());
        }
    }
}

impl Clock for ShiftedClock {
    fn wall(&self) -> TimestampMs {
        TimestampMs(self.system.wall().0 + self.shift.wall().0)
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic() + self.shift.monotonic()
    }

    fn is_synchronized(&self) -> bool {
        self.shift.is_synchronized()
    }
}

/// A batch of one record.
pub fn batch(timestamp: TimestampMs, key: Option<&str>, value: &str) -> Bytes {
    let mut builder = BatchBuilder::new();
    let (key, value) = (key.map(str::as_bytes), Some(value.as_bytes()));
    builder.push(&NewRecord { timestamp, key, value, headers: &[] }).unwrap();
    builder.build().unwrap()
}

pub fn change(path: &Path, edit: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    edit(&mut bytes);
    fs::write(path, bytes).unwrap();
}

pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
}

/// Lets simulated time pass.
#[expect(clippy::disallowed_methods, reason = "the simulator replaces it")]
pub fn pass_seconds(seconds: u64) {
    std::thread::sleep(Duration::from_secs(seconds));
}
