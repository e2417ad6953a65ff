//! The load: several kinds of appends, retention, deleted records, new and deleted logs, clean shutdowns, and runs that begin
//! where a power cut or a kill ended the previous one.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_records::{BatchBuilder, LogId, NewRecord, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use ottla_storage::{AppendError, Log, LogSettings, Random, SeededRandom, SystemClock, Ticket};
use ottla_storage_local::{LocalLog, Options, Sorting};
use ottla_testing_internal::{Image, NOTHING, Op, PowerCut, Recording, SimDisk};

use super::{
    ROOT,
    harness::Store,
    history::{Change, History, Promised, Recorder, Row},
};

/// Bytes between index entries.
pub const INDEX_INTERVAL: u32 = 1024;

/// The operations on a disk, and what was guaranteed meanwhile.
pub struct Load {
    pub record: Recording,
    pub history: History,
    /// Earlier operations belong to another load.
    pub from: usize,
}

pub fn options() -> Options {
    Options {
        arena_bytes: 16 << 20,
        wal_file_bytes: 64 << 10,
        bypass_bytes: Some(usize::MAX),
        run_bytes: 16 << 10,
        direct_min_bytes: 8 << 10,
        unread_cached_bytes: 32 << 10,
        wal_max: Some(512 << 10),
        checkpoint_interval: Duration::ZERO,
        full_disk_pause: Duration::from_millis(1),
        retention_interval: Duration::from_millis(1),
        readers: 1,
        ..Options::default()
    }
}

/// About a fifth of the batches bypass the WAL.
pub fn bypassing() -> Options {
    Options { bypass_bytes: Some(2600), ..options() }
}

/// Most batches bypass the WAL, and go through the page cache.
pub fn in_cached_runs() -> Options {
    Options { bypass_bytes: Some(300), direct_min_bytes: usize::MAX, ..options() }
}

/// Leaves records in sealed files.
pub fn sealing(sorting: Sorting) -> Options {
    Options { sorting, ..bypassing() }
}

/// Most commits go through the page cache, and the others past it.
pub fn in_cached_commits() -> Options {
    Options { unread_cached_bytes: usize::MAX, ..sealing(Sorting::Random) }
}

/// Acknowledges from the page cache.
pub fn buffered() -> Options {
    Options { is_buffered: true, bypass_bytes: Some(4000), ..options() }
}

/// Appends without any checkpoint, so that only the runs themselves sync segments.
pub fn load_without_checkpoints(options: Options) -> Load {
    let options =
        Options { wal_max: Some(8 << 20), checkpoint_interval: Duration::from_secs(3600), ..options };
    let rows = (1..=3).map(|id| (id, Row::Live)).collect();
    let disk = SimDisk::recording(Path::new(ROOT));
    let recorder = Recorder::new(&disk, Promised { ids: 3, rows, ..Promised::default() });
    let mut store =
        Store::on(Arc::new(disk.clone()), Path::new(ROOT), &recorder.rows().known(), &options).unwrap();
    let mut user = User {
        recorder: &recorder,
        random: &SeededRandom::new(5),
        logs: BTreeMap::new(),
        ids: 3,
        is_buffered: false,
    };
    (1..=3).for_each(|id| user.open(&store, id));
    for _ in 0..40 {
        // While one run waits for the disk, the batches for the next one gather.
        disk.hold_writes(&Path::new(ROOT).join("logs"));
        let tickets = user.start_some(&store);
        disk.release_writes();
        super::block_on(user.finish(&mut store, tickets));
    }
    let load = Load { record: disk.record(), history: recorder.history(), from: 0 };
    store.close();
    load
}

/// Whether the log's batches come from an idempotent producer.
pub fn is_idempotent(id: u64) -> bool {
    id % 4 == 2
}

/// Whether retention deletes the log's old segments.
pub fn is_retained(id: u64) -> bool {
    id.is_multiple_of(4)
}

fn settings(id: u64) -> LogSettings {
    LogSettings {
        segment_bytes: 32 << 10,
        retention_bytes: id.is_multiple_of(8).then_some(64 << 10),
        // All timestamps are older than this.
        retention_age: (id % 8 == 4).then_some(Duration::from_secs(3600)),
        index_interval_bytes: INDEX_INTERVAL,
        ..LogSettings::default()
    }
}

/// Creates the batch with this number. It has one record, whose size and timestamp depend on the number.
pub fn batch(id: u64, number: u64) -> Bytes {
    // A large batch fills a whole run, so a flush may leave nothing in the tail.
    let limit = if is_large(number) { 32 << 10 } else { 3000 };
    let size = SeededRandom::new(id << 32 | number).next_u64() % limit;
    let value = format!("{number}:{}", "z".repeat(size as usize));
    let mut builder = BatchBuilder::new();
    if is_idempotent(id) {
        let sequence = Sequence(i32::try_from(number).unwrap());
        builder = builder.producer(ProducerId(77), ProducerEpoch(0), sequence);
    }
    let timestamp = timestamp(number);
    builder.push(&NewRecord { timestamp, key: None, value: Some(value.as_bytes()), headers: &[] }).unwrap();
    builder.build().unwrap()
}

fn is_large(number: u64) -> bool {
    number % 16 == 15
}

/// The timestamp of the batch with this number.
pub fn timestamp(number: u64) -> TimestampMs {
    TimestampMs(1000 + number.cast_signed())
}

/// Runs the store several times, with about this many appends in total and `logs` logs at first. The second
/// part begins where a power cut ended the first one, and the third part where a kill ended it.
pub fn load(seed: u64, logs: u64, appends: u64) -> Vec<Load> {
    load_with(&options(), seed, logs, appends)
}

/// Like [`load`], with other options.
pub fn load_with(options: &Options, seed: u64, logs: u64, appends: u64) -> Vec<Load> {
    let random = SeededRandom::new(seed);
    let mut start = Promised { ids: logs, ..Promised::default() };
    start.rows = (1..=logs).map(|id| (id, Row::Live)).collect();
    let mut disk = SimDisk::recording(Path::new(ROOT));
    let mut loads: Vec<Load> = Vec::new();
    for part in 0..2 {
        if let Some(Load { record, history, .. }) = loads.last() {
            let (image, promised) = cut(record, history, &random);
            disk = SimDisk::recording_on(image);
            start = promised;
        }
        let recorder = Recorder::new(&disk, start.clone());
        for _incarnation in part..2 {
            super::block_on(incarnation(options, &disk, &recorder, &random, appends / 3));
        }
        loads.push(Load { record: disk.record(), history: recorder.history(), from: 0 });
    }
    let killed = after_kill(options, &loads[0], &random, appends / 3);
    loads.push(killed);
    loads
}

/// Runs the store on a disk that a kill left in the middle of a load.
fn after_kill(options: &Options, load: &Load, random: &SeededRandom, steps: u64) -> Load {
    let ops = load.record.ops();
    let is_commit = |(op, path): (&Op, &Path)| {
        let may_be_cached = !options.is_buffered && path.extension().is_some_and(|it| it == "wal");
        matches!(op, Op::Write { durable, at: 1.., .. } if may_be_cached || *durable != options.is_buffered)
    };
    let second_half = load.record.iter().enumerate().skip(ops.len() / 2);
    let commits = Vec::from_iter(second_half.filter_map(|(at, it)| is_commit(it).then_some(at)));
    let at = commits[random.next_u64() as usize % commits.len()];
    let disk = SimDisk::after_kill(&load.record, at, random.next_u64());
    let marks = ops[..at].iter().filter(|op| matches!(op, Op::Mark(_))).count();
    let recorder = Recorder::going_on(&disk, load.history.until_kill(marks, random.next_u64()));
    super::block_on(incarnation(options, &disk, &recorder, random, steps));
    Load { record: disk.record(), history: recorder.history(), from: at }
}

fn cut(record: &Recording, history: &History, random: &SeededRandom) -> (Image, Promised) {
    let ops = record.ops().len();
    let cut = PowerCut::new(record, ops / 2 + random.next_u64() as usize % (ops / 2), NOTHING);
    (cut.image(Path::new(ROOT), random.next_u64()), history.at(&cut, random.next_u64()))
}

/// Runs the store once, and closes it cleanly.
async fn incarnation(
    options: &Options,
    disk: &SimDisk,
    recorder: &Recorder,
    random: &SeededRandom,
    steps: u64,
) {
    // Slow down segment writes, so that checkpoints happen during a flush.
    disk.slow_down(&Path::new(ROOT).join("logs"), Duration::from_millis(1));
    let gone = recorder.clone();
    let mut store = Store::beside(
        Arc::new(disk.clone()),
        Arc::new(SystemClock::new()),
        Path::new(ROOT),
        &recorder.rows().known(),
        options,
        Box::new(move |log: LogId| gone.begin(Change::Dropped(log.0))),
    )
    .unwrap();
    let known = recorder.rows();
    let mut user =
        User { recorder, random, logs: BTreeMap::new(), ids: known.ids, is_buffered: options.is_buffered };
    for id in known.logs(Row::Live) {
        user.open(&store, id);
    }
    for _ in 0..steps {
        match random.next_u64() % 40 {
            0 => {
                user.ids += 1;
                let id = user.ids;
                recorder.begin(Change::Created(id));
                user.append_some(&mut store).await;
                recorder.commit();
                user.open(&store, id);
            }
            1 if user.logs.len() > 2 => user.delete_one(&mut store).await,
            2 if user.logs.len() > 2 => user.leave_one(&mut store).await,
            3..6 => recorder.commit(),
            6 | 7 => user.delete_records(&store).await,
            _ => user.append_some(&mut store).await,
        }
    }
    store.close();
    user.logs.iter().for_each(|(id, (_, next))| recorder.acknowledged(*id, *next));
    recorder.commit();
}

struct User<'a> {
    recorder: &'a Recorder,
    random: &'a SeededRandom,
    /// The open logs, each with the number of its next batch.
    logs: BTreeMap<u64, (Arc<LocalLog>, u64)>,
    ids: u64,
    is_buffered: bool,
}

impl User<'_> {
    fn open(&mut self, store: &Store, id: u64) {
        let log = store.store.open_log(LogId(id), settings(id));
        let next = log.bounds().high_watermark.0.cast_unsigned();
        self.logs.insert(id, (log, next));
    }

    /// A buffered store promises nothing until it is closed, or until a log start has moved.
    fn acknowledged(&self, id: u64, count: u64) {
        if !self.is_buffered {
            self.recorder.acknowledged(id, count);
        }
    }

    fn pick(&self) -> u64 {
        let at = self.random.next_u64() as usize % self.logs.len();
        *self.logs.keys().nth(at).unwrap()
    }

    async fn append_some(&mut self, store: &mut Store) {
        let tickets = self.start_some(store);
        self.finish(store, tickets).await;
    }

    /// Starts a few appends. Returns each with its log, and the number of batches that the log has with it.
    fn start_some(&mut self, store: &Store) -> Vec<(u64, u64, Ticket)> {
        let mut tickets = Vec::new();
        for _ in 0..=self.random.next_u64() % 6 {
            let id = self.pick();
            let (log, next) = self.logs.get_mut(&id).unwrap();
            tickets.push((id, *next + 1, store.start(log, batch(id, *next))));
            *next += 1;
        }
        tickets
    }

    async fn finish(&self, store: &mut Store, tickets: Vec<(u64, u64, Ticket)>) {
        for (id, count, ticket) in tickets {
            store.finish(ticket).await.unwrap();
            self.acknowledged(id, count);
        }
    }

    /// Appends to a log until a large batch ends it, and then leaves it alone for the rest of this run. So no
    /// later flush hides what an earlier one missed.
    async fn leave_one(&mut self, store: &mut Store) {
        let id = self.pick();
        let (log, mut next) = self.logs.remove(&id).unwrap();
        loop {
            let ticket = store.start(&log, batch(id, next));
            store.finish(ticket).await.unwrap();
            next += 1;
            self.acknowledged(id, next);
            if is_large(next - 1) {
                return;
            }
        }
    }

    /// Deletes the oldest records of a log, up to any acknowledged one.
    async fn delete_records(&mut self, store: &Store) {
        let id = self.pick();
        let (log, next) = &self.logs[&id];
        let bounds = log.bounds();
        let left = next - bounds.log_start.0.cast_unsigned();
        let start = bounds.log_start.plus((self.random.next_u64() % (left + 1)).cast_signed());
        self.recorder.delete_records(id, start.0);
        let moved = store.store.delete_records(log, start).await.unwrap();
        assert!(moved >= start);
        self.recorder.acknowledged(id, start.0.cast_unsigned());
        self.recorder.records_deleted(id, start.0);
    }

    /// Deletes a log that is being written to.
    async fn delete_one(&mut self, store: &mut Store) {
        let id = self.pick();
        let (log, next) = self.logs.remove(&id).unwrap();
        self.recorder.begin(Change::Deleting(id));
        let before = store.start(&log, batch(id, next));
        store.finish(before).await.unwrap();
        self.acknowledged(id, next + 1);
        let under_way = store.start(&log, batch(id, next + 1));
        self.recorder.commit();
        let deleted = store.store.delete_log(&log);
        let late = store.start(&log, batch(id, next + 2));
        match store.finish(under_way).await {
            Ok(_) | Err(AppendError::Deleted) => {}
            Err(other) => panic!("{other}"),
        }
        deleted.await.unwrap();
        assert_eq!(store.finish(late).await, Err(AppendError::Deleted));
    }
}
