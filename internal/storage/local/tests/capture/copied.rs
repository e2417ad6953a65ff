//! A storage, and a copy that follows its cuts.

use std::{collections::HashMap, io, ops::Range, sync::Arc, thread, time::Duration};

use bytes::Bytes;
use ottla_budget::block_thread_on as wait;
use ottla_conformance as conformance;
use ottla_records::{Batches, LeaderEpoch, LogId, Offset, PartitionIndex, TimestampMs};
use ottla_storage::{Log, OffsetKey, OffsetRow, Storage};
use ottla_storage_local::{
    LocalStorage, Options, StateError,
    capture::{Capture, CaptureError, Captured, Moment, Since, StateCopy},
};
use ottla_storage_state::{AdoptingDb, GroupPart, ReadOnlyStateDb};
use ottla_testing_internal::scratch_dir;
use tempfile::TempDir;

use crate::fixture::{self, Writer};

pub struct Original {
    pub dir: TempDir,
    pub store: LocalStorage,
    pub capture: Capture,
    /// The only logs of the topics 1 and 2.
    pub logs: [Arc<dyn Log>; 2],
}

/// Runs a test in simulated time, after a first base.
pub fn check(options: &Options, test: impl Fn(&Original, &mut Copied) + Sync) {
    ottla_simulator::simulate(2, |_| {
        let dir = scratch_dir();
        let store = fixture::try_open_with(dir.path(), options).unwrap();
        let logs = [1, 2].map(|number| {
            let row = wait(store.topics().create(conformance::topic(number, 1))).unwrap();
            store.open_log(row.logs[0], fixture::settings())
        });
        let it = Original { dir, capture: store.capture(), store, logs };
        let mut copy = Copied::default();
        assert_eq!(copy.cut(&it), Err(CaptureError::Gap));
        copy.base(&it.capture).unwrap();
        test(&it, &mut copy);
        wait(it.store.close()).unwrap();
    });
}

pub fn pass(seconds: u64) {
    // A wake-up that is left over would end the next call early.
    thread::park_timeout(Duration::ZERO);
    thread::park_timeout(Duration::from_secs(seconds));
}

impl Original {
    /// Appends batches of one record and 1 kB.
    pub fn append(&self, log: usize, count: i64) {
        let mut writer = Writer::new(&self.store);
        for number in 0..count {
            wait(writer.write(&self.logs[log], fixture::plain(number)));
        }
    }

    /// Deletes all records of the first log.
    pub fn purge(&self) {
        wait(self.store.delete_records(&self.logs[0], self.logs[0].bounds().high_watermark)).unwrap();
        pass(2);
    }

    /// Commits the same offset for these partitions. Each takes about a page.
    pub fn commit(&self, partitions: Range<i32>, offset: i64) {
        let row = |partition| OffsetRow {
            key: OffsetKey { topic: conformance::topic(1, 1).id, partition: PartitionIndex(partition) },
            topic_name: "first".into(),
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(0),
            metadata: format!("{offset:08}").repeat(400).as_str().into(),
            committed_at: TimestampMs(1),
            expires_at: None,
        };
        wait(self.store.groups().commit_offsets("group", partitions.map(row).collect())).unwrap();
    }
}

#[derive(Clone, Default)]
pub struct Copied {
    pub pages: Vec<u8>,
    /// The start and the end of each log.
    pub logs: HashMap<LogId, Range<i64>>,
    pub holes: Vec<Range<i64>>,
    pub access: Vec<u8>,
}

impl Copied {
    /// Takes a base whose checkpoint has the ends of this copy.
    pub fn base(&mut self, capture: &Capture) -> Result<(), CaptureError> {
        self.pages.clear();
        let state = capture.whole_state(&mut |part| self.apply(part))?;
        let logs = self.logs.clone();
        let ends = |log| Offset(logs.get(&log).map_or(0, |it| it.end));
        capture
            .cut(Since::Base { state, ends: &ends }, &mut |part| self.apply(part))
            .map(|it| capture.confirm(it))
    }

    pub fn cut(&mut self, of: &Original) -> Result<(), CaptureError> {
        self.cut_beside(of, &mut |_| {}).map(|moment| of.capture.confirm(moment))
    }

    /// Returns whether the cut has ended at a kept moment.
    pub fn cut_oldest(&mut self, of: &Original, bytes_max: u64) -> bool {
        let moment = of.capture.cut_oldest(bytes_max, &mut |part| self.apply(part)).unwrap();
        let is_earlier = moment.is_earlier;
        of.capture.confirm(moment);
        is_earlier
    }

    /// Calls `meanwhile` during the upload of each part.
    pub fn cut_beside(
        &mut self,
        of: &Original,
        meanwhile: &mut dyn FnMut(&Captured<'_>),
    ) -> Result<Moment, CaptureError> {
        of.capture.cut(Since::LastCut, &mut |part| {
            meanwhile(&part);
            self.apply(part)
        })
    }

    /// Builds the database, and returns its committed offsets.
    pub fn offsets(&self) -> io::Result<Vec<i64>> {
        let dir = scratch_dir();
        let path = dir.path().join("copy");
        let mut offsets = Vec::new();
        let mut copy = StateCopy::create(&path)?;
        copy.apply(&self.pages)?;
        copy.finish()?;
        // A restore writes to the file before a broker verifies it.
        AdoptingDb::of_copy(path.clone()).unwrap().pause_retention().unwrap();
        ottla_storage_state::edit(&path, "").unwrap();
        let read = ReadOnlyStateDb::open(&path).unwrap().groups(&mut |part: GroupPart<'_>| {
            if let GroupPart::Offset(row) = part {
                offsets.push(row.offset.0);
            }
            Ok::<_, StateError>(())
        });
        read.map(|()| offsets).map_err(io::Error::other)
    }

    fn apply(&mut self, part: Captured<'_>) -> Result<(), CaptureError> {
        match part {
            Captured::Pages(pages) => self.pages.extend(pages),
            Captured::LogStart { log, offset } => self.logs.entry(log).or_default().start = offset.0,
            Captured::Batches { log, bytes } => {
                for batch in Batches::new(Bytes::copy_from_slice(bytes)).map(Result::unwrap) {
                    batch.check_crc().unwrap();
                    self.extend(log, batch.header().base_offset..batch.header().next_offset());
                }
            }
            Captured::Hole { log, offsets } => {
                self.holes.push(offsets.start.0..offsets.end.0);
                self.extend(log, offsets);
            }
            Captured::Access(bytes) => self.access = bytes.into(),
            Captured::Clock(_) => {}
        }
        Ok(())
    }

    fn extend(&mut self, log: LogId, offsets: Range<Offset>) {
        let copied = self.logs.entry(log).or_default();
        assert_eq!(copied.end, offsets.start.0);
        copied.end = offsets.end.0;
    }
}
