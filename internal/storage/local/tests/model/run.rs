//! Applies the events to the model and to a store on a recorded disk, and compares the two.

use std::{path::Path, sync::Arc, time::Duration};

use ottla_conformance as conformance;
use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{
    AppendError, Appended, Clock as _, Log as _, LogSettings, ManualClock, ReadError, ReadRequest, Ticket,
    TimeQuery,
};
use ottla_storage_local::{KnownLogs, LocalLog, Options, Sorting};
use ottla_testing_internal::{NOTHING, PowerCut, SimDisk};

use super::{
    events::{Append, Event, LOGS},
    harness::{Store, has_sealed},
    reference::{Log, Outcome},
    segments,
};

pub const ROOT: &str = "/data";
/// `retention.bytes` of each log. The first one keeps everything.
const RETENTION: [Option<u64>; LOGS] = [None, Some(24 << 10), None];
/// `retention.ms` of each log.
const RETENTION_AGE: [Option<Duration>; LOGS] = [None, None, Some(Duration::from_secs(600))];
/// How much time passes at once.
const PAUSE: Duration = Duration::from_secs(300);
/// How far somebody may set the clock without being noticed.
const TOLERANCE: Duration = Duration::from_secs(60);
/// The wall-clock time at the beginning.
const BEGIN: i64 = 1_700_000_000_000;

fn options(sorting: Sorting) -> Options {
    Options {
        sorting,
        arena_bytes: 16 << 20,
        wal_file_bytes: 64 << 10,
        bypass_bytes: Some(2500),
        run_bytes: 16 << 10,
        direct_min_bytes: 8 << 10,
        unread_cached_bytes: 32 << 10,
        wal_max: Some(256 << 10),
        checkpoint_interval: Duration::ZERO,
        retention_interval: Duration::from_secs(1),
        readers: 1,
        ..Options::default()
    }
}

pub fn settings(log: usize) -> LogSettings {
    LogSettings {
        name: "t-0".into(),
        segment_bytes: 16 << 10,
        segment_age: Duration::from_secs(5),
        index_interval_bytes: 1024,
        retention_bytes: RETENTION[log],
        retention_age: RETENTION_AGE[log],
        ..LogSettings::default()
    }
}

struct ModelledStore {
    sorting: Sorting,
    disk: SimDisk,
    clock: Arc<ManualClock>,
    store: Store,
    logs: Vec<Arc<LocalLog>>,
    model: [Log; LOGS],
    epoch: i32,
    /// The timestamp of the next records.
    time: i64,
    /// The time that the wall clock would show if nobody had set it since the store was opened.
    right_time: i64,
    /// The same in the run before, until the log starts that it left were checked.
    right_time_before: i64,
    /// The end of each log when this run of the store began.
    opened: [i64; LOGS],
}

/// Returns whether the store has sealed files since the last power cut.
pub async fn run(history: &[Event], sorting: Sorting) -> bool {
    let disk = SimDisk::recording(Path::new(ROOT));
    let clock = Arc::new(ManualClock::at(BEGIN));
    let (store, logs) = open(&disk, &clock, sorting);
    let mut run = ModelledStore {
        sorting,
        disk,
        clock,
        store,
        logs,
        model: Default::default(),
        epoch: 0,
        time: BEGIN,
        right_time: BEGIN,
        right_time_before: BEGIN,
        opened: [0; LOGS],
    };
    for event in history {
        run = run.apply(event).await;
        run.check_bounds();
    }
    run = run.restart(Ended::InOrder).await;
    run.check_everything().await;
    run.store.close();
    has_sealed(&run.disk.record())
}

fn open(disk: &SimDisk, clock: &Arc<ManualClock>, sorting: Sorting) -> (Store, Vec<Arc<LocalLog>>) {
    let ids = 1..=LOGS as u64;
    let known = KnownLogs { live: ids.clone().map(LogId).collect(), deleting: [].into(), next: None };
    let disk = Arc::new(disk.clone());
    let gone = Box::new(|log| panic!("{log} is not deleted"));
    let store = Store::beside(disk, clock.clone(), Path::new(ROOT), &known, &options(sorting), gone).unwrap();
    let logs = ids.map(|id| store.store.open_log(LogId(id), settings(id as usize - 1))).collect();
    (store, logs)
}

/// How a run of the store ends.
enum Ended {
    InOrder,
    /// With a power cut that leaves the image with this number.
    Crash(u64),
}

impl ModelledStore {
    async fn apply(mut self, event: &Event) -> Self {
        match event {
            Event::Append(append) => self.append_all(std::slice::from_ref(append)).await,
            Event::Appends(appends) => self.append_all(appends).await,
            Event::Read { log, place, max_bytes, at_least_one } => {
                let end = self.model[*log].end();
                let offset = Offset((end + 2) * i64::from(*place) / 65_536 - i64::from(*place == 0));
                let request =
                    ReadRequest { at_least_one: *at_least_one, ..ReadRequest::new(offset, *max_bytes) };
                self.read(*log, request).await;
            }
            Event::EpochEnd { log, back } => self.ask_epoch(*log, self.epoch - back),
            Event::Find { log, place } => self.find(*log, *place).await,
            Event::DeleteRecords { log, place } => {
                self.check_bounds();
                let (start, end) = (self.model[*log].start, self.model[*log].end());
                let offset = start + (end - start + 1) * i64::from(*place) / 65_536;
                let moved = self.store.store.delete_records(&self.logs[*log], Offset(offset)).await.unwrap();
                assert!(moved.0 >= offset, "log {log}: {moved} is before {offset}");
                self.model[*log].start = offset;
            }
            Event::SetClock { minutes } => self.clock.set_wall_by(minutes * 60_000),
            Event::Pause => {
                // The engine reports the timestamps of producers.
                self.store.store.time().check();
                self.store.store.time().note_appended(TimestampMs(self.right_time));
                self.clock.advance(PAUSE);
                self.right_time += PAUSE.as_millis() as i64;
                // The clients' clocks go on too.
                self.time += PAUSE.as_millis() as i64;
                // Lets the checkpointer begin. It may run in parallel with everything that follows.
                tokio::task::yield_now().await;
            }
            Event::Restart => return self.restart(Ended::InOrder).await,
            Event::Crash { image } => return self.restart(Ended::Crash(*image)).await,
            Event::CrashAmid { appends, image } => {
                let mut possible = self.model.each_ref().map(|log| vec![log.clone()]);
                let mut under_way = Vec::new();
                for append in appends {
                    under_way.push(self.start(append));
                    possible[append.log].push(self.model[append.log].clone());
                }
                let shown: Vec<i64> = self.logs.iter().map(|log| log.bounds().high_watermark.0).collect();
                return self.crash(*image).await.settle(possible, &shown);
            }
        }
        self
    }

    fn start(&mut self, append: &Append) -> (usize, Outcome, Ticket) {
        self.time += append.later_ms;
        let (bytes, outcome) = self.model[append.log].append(append, self.time, self.epoch);
        (append.log, outcome, self.store.start(&self.logs[append.log], bytes))
    }

    async fn append_all(&mut self, appends: &[Append]) {
        let started: Vec<_> = appends.iter().map(|append| self.start(append)).collect();
        for (log, expected, ticket) in started {
            let answer = self.store.finish(ticket).await;
            let outcome = match &answer {
                Ok(Appended { base_offset, duplicate: false, .. }) => Outcome::Stored(base_offset.0),
                Ok(Appended { base_offset, duplicate: true, .. }) => Outcome::Duplicate(base_offset.0),
                Err(AppendError::OutOfOrderSequence { .. }) => Outcome::OutOfOrder,
                Err(AppendError::StaleProducerEpoch { .. }) => Outcome::StaleEpoch,
                Err(other) => panic!("log {log}: {other}"),
            };
            assert_eq!(outcome, expected, "log {log}: {answer:?}");
        }
    }

    async fn read(&mut self, log: usize, request: ReadRequest) {
        let ReadRequest { offset, max_bytes, at_least_one, .. } = request;
        let read = match self.logs[log].read_now(request) {
            Ok(Some(read)) => Ok(read),
            Ok(None) => self.logs[log].clone().read(request).await,
            Err(error) => Err(error),
        };
        let model = &self.model[log];
        let (got, more) = match read {
            Ok(read) => (conformance::bytes(&read), read.more),
            Err(ReadError::OutOfRange { bounds, .. }) => {
                assert_eq!(bounds.high_watermark.0, model.end());
                let outside = offset < bounds.log_start || offset > bounds.high_watermark;
                assert!(outside, "log {log}: {offset} is within {bounds:?}");
                return self.check_bounds();
            }
            Err(other) => panic!("log {log} at {offset}: {other}"),
        };
        let what = format!("log {log} at {request:?}");
        assert!((model.start..=model.end()).contains(&offset.0), "{what} is outside");
        let (expected, first) = model.from(offset.0, &got);
        assert!(expected.starts_with(&got), "{what} gave other bytes");
        let fits = at_least_one || first <= max_bytes;
        assert!(!fits || got.len() >= first, "{what} gave {} bytes, a batch has {first}", got.len());
        assert!(fits || got.is_empty(), "{what} gave a part of a batch");
        assert!(more || got.len() == expected.len(), "{what} did not report that there is more");
        let limit = if at_least_one { max_bytes.max(first) } else { max_bytes };
        assert!(got.len() <= limit, "{what} gave {} bytes", got.len());
    }

    async fn find(&mut self, log: usize, place: u16) {
        // The log start may move during the search.
        loop {
            self.check_bounds();
            let time = BEGIN - 10 + (self.time - BEGIN + 20) * i64::from(place) / 65_536;
            let time = TimestampMs(time);
            let answer = self.logs[log].clone().find_by_time(TimeQuery::AtOrAfter(time)).await.unwrap();
            if self.logs[log].bounds().log_start.0 == self.model[log].start {
                let answer = answer.map(|found| (found.offset.0, found.timestamp.0));
                assert_eq!(answer, self.model[log].find(time.0), "log {log} at {time:?}");
                return;
            }
        }
    }

    fn ask_epoch(&mut self, log: usize, epoch: i32) {
        // The log start may move between the two calls.
        loop {
            self.check_bounds();
            let answer = self.logs[log].end_of_epoch(LeaderEpoch(epoch));
            if self.logs[log].bounds().log_start.0 == self.model[log].start {
                assert_eq!(answer, self.model[log].end_of_epoch(epoch), "log {log}, epoch {epoch}");
                return;
            }
        }
    }

    /// Checks the bounds against the model. The log start may have moved to an allowed position.
    fn check_bounds(&mut self) {
        for (number, (log, model)) in self.logs.iter().zip(&mut self.model).enumerate() {
            let bounds = log.bounds();
            assert_eq!(bounds.high_watermark.0, model.end(), "log {number}");
            assert_eq!(bounds.leader_epoch.0, model.batches.last().map_or(-1, |last| last.epoch));
            let start = bounds.log_start.0;
            if start != model.start {
                assert!(start > model.start, "log {number}: the log start went back to {start}");
                assert!(model.is_boundary(start), "log {number}: {start} lies within a batch");
                let left = model.from(start, &[]).0.len() as u64;
                let is_too_much = RETENTION[number].is_some_and(|keep| left >= keep);
                let newest = model.batches.iter().filter(|batch| batch.next <= start).map(|batch| batch.time);
                let right_time = self.right_time.max(self.right_time_before);
                let age = Duration::from_millis((right_time - newest.max().unwrap()).max(0) as u64);
                let is_old = RETENTION_AGE[number].is_some_and(|keep| age + TOLERANCE > keep);
                assert!(
                    is_too_much || is_old,
                    "log {number}: {left} bytes are left, and {age:?} was not old"
                );
                model.start = start;
            }
        }
        self.right_time_before = self.right_time;
    }

    async fn restart(self, ended: Ended) -> Self {
        match ended {
            Ended::Crash(image) => self.crash(image).await,
            Ended::InOrder => {
                let Self {
                    sorting,
                    disk,
                    clock,
                    store,
                    model,
                    epoch,
                    time,
                    opened,
                    right_time: right_time_before,
                    ..
                } = self;
                store.close();
                segments::check(&disk, &model, &opened);
                let opened = model.each_ref().map(Log::end);
                let (store, logs) = open(&disk, &clock, sorting);
                let right_time = clock.wall().0;
                let run = Self {
                    sorting,
                    disk,
                    clock,
                    store,
                    logs,
                    model,
                    epoch: epoch + 1,
                    time,
                    right_time,
                    right_time_before,
                    opened,
                };
                run.assert_epoch();
                run
            }
        }
    }

    async fn crash(self, image: u64) -> Self {
        let Self { sorting, disk, clock, store, model, epoch, time, right_time: right_time_before, .. } =
            self;
        // A power cut affects the last operation of the record. Make that an empty one.
        disk.mark(0);
        let record = disk.record();
        let cut = PowerCut::new(&record, record.ops().len(), NOTHING);
        let disk = SimDisk::recording_on(cut.image(Path::new(ROOT), image));
        // Whatever the old store still does, it does on the old disk.
        store.close();
        let (store, logs) = open(&disk, &clock, sorting);
        let opened = [0, 1, 2].map(|number: usize| logs[number].bounds().high_watermark.0);
        let right_time = clock.wall().0;
        let epoch = epoch + 1;
        let run = Self {
            sorting,
            disk,
            clock,
            store,
            logs,
            model,
            epoch,
            time,
            right_time,
            right_time_before,
            opened,
        };
        run.assert_epoch();
        run
    }

    fn assert_epoch(&self) {
        assert_eq!(self.store.store.epoch().0, self.epoch, "the epoch rises with each start");
    }

    /// Checks the appends that were in flight: in each log, the first ones may have survived, and at least
    /// those that readers could see.
    fn settle(mut self, possible: [Vec<Log>; LOGS], shown: &[i64]) -> Self {
        for (number, possible) in possible.into_iter().enumerate() {
            let end = self.logs[number].bounds().high_watermark.0;
            assert!(end >= shown[number], "log {number}: {end} is before {}, which was shown", shown[number]);
            let log = possible.into_iter().find(|log| log.end() == end);
            let mut log = log.unwrap_or_else(|| panic!("log {number} ends at {end}, where no batch ends"));
            log.start = self.model[number].start;
            self.model[number] = log;
        }
        self
    }

    async fn check_everything(&mut self) {
        for log in 0..LOGS {
            for epoch in -1..=self.epoch + 1 {
                self.ask_epoch(log, epoch);
            }
            for at in 0..self.model[log].batches.len() {
                let batch = &self.model[log].batches[at];
                if batch.base >= self.model[log].start {
                    let offset = Offset(batch.next - 1);
                    self.read(log, ReadRequest::new(offset, 1)).await;
                }
            }
            let everything = ReadRequest {
                at_least_one: false,
                ..ReadRequest::new(self.logs[log].bounds().log_start, 1 << 20)
            };
            self.read(log, everything).await;
        }
    }
}
