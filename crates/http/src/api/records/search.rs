//! A search through the partitions of a topic. It merges their matches by time; within a partition, offsets decide.
//!
//! A step first selects matches, of which it knows only offset and time, and then reads those records again. So its memory
//! does not grow with the number of partitions times the size of a record.

use std::{collections::BinaryHeap, ops::Range, time::Duration};

use bytes::Bytes;
use ottla_engine::Topic;
use ottla_storage::{Budget, Reservation, TimeQuery};
use serde_json::{Value, json};
use tokio::{runtime::Handle, time::Instant};

use super::{
    decoder::Decoder,
    line,
    options::{Options, Start},
    reader::Reader,
    scan::{Hit, Scan},
};
use crate::{
    api::{partitions, reserve},
    reply::Error,
};

/// A step ends after this time, or with about this many bytes of lines.
const STEP_TIME: Duration = Duration::from_millis(50);
const STEP_BYTES: usize = 256 << 10;
/// The most matches that wait in all partitions together. Each partition has room for a few more.
const HITS_MAX: usize = 4096;
const HITS_PER_PARTITION: usize = 4;

/// How a search goes on after a step.
pub(super) enum Status {
    Searching,
    /// It follows the topic, and has reached the end.
    Waiting,
    Limit,
    Complete,
}

/// The state of a search between its steps.
pub(super) struct Search {
    options: Options,
    decoder: Decoder,
    scans: Vec<Scan>,
    /// The number of scans at the front that have yet to look up [`Start::Time`].
    unplaced: usize,
    /// The number of offsets in the selected partitions.
    offsets: i64,
    sent: usize,
    memory: Budget,
    /// For `scans`.
    held: Option<Reservation>,
}

/// A match to send: its partition, its offset, and its place among the lines of the step.
type Selected = (usize, i64, usize);

impl Search {
    pub(super) fn new(
        options: Options,
        topic: &Topic,
        decoder: Decoder,
        memory: Budget,
    ) -> Result<Self, Error> {
        let (mut scans, mut offsets) = (Vec::new(), 0);
        for (at, partition) in partitions::select(topic, options.partition)?.enumerate() {
            let all = readable(topic, partition, &options);
            offsets += all.end - all.start;
            scans.push(Scan::new(
                partition,
                match &options.start {
                    Start::End => starting_at(i64::MAX, &all, &options),
                    Start::Offsets(starts) => {
                        starting_at(starts.get(at).copied().unwrap_or(0), &all, &options)
                    }
                    Start::Time(_) => all,
                },
            ));
        }
        let unplaced = if matches!(options.start, Start::Time(_)) { scans.len() } else { 0 };
        Ok(Self { options, decoder, scans, unplaced, offsets, sent: 0, memory, held: None })
    }

    /// Searches for a moment, and returns the lines of the next records. This blocks. After the outer error, the previous
    /// [`progress`](Self::progress) counts. The inner one follows the lines.
    pub(super) fn step(&mut self, topic: &Topic) -> Result<(Vec<Bytes>, Result<Status, Error>), Error> {
        if topic.id != self.options.topic {
            return Err(Error::not_found("the topic has been deleted"));
        }
        let deadline = Instant::now() + STEP_TIME;
        if !self.place(topic, deadline)? {
            return Ok((Vec::new(), Ok(Status::Searching)));
        }
        if self.options.follows {
            self.catch_up(topic);
            // An idle search takes no buffers.
            if self.held.is_some() && self.scans.iter().all(|it| it.unsent(false).is_empty()) {
                return Ok((Vec::new(), Ok(Status::Waiting)));
            }
        }
        // The lists of hits may have twice the capacity that they need.
        let state_bytes = self.scans.len() * (size_of::<Scan>() + 2 * self.hits_max() * size_of::<Hit>());
        if self.held.as_ref().is_none_or(|it| it.bytes() < state_bytes) {
            self.held = Some(reserve(&self.memory, state_bytes)?);
        }
        let (memory, mut selected) = (self.memory.clone(), Vec::new());
        let _decoding = reserve(&memory, self.decoder.memory())?;
        let mut reader = Reader::new(topic, self.options.isolation, &memory)?;
        let status = self.select(&mut reader, deadline, &mut selected);
        Ok((self.lines(&mut reader, selected)?, status))
    }

    /// The line that tells how far the search has come.
    pub(super) fn progress(&self) -> Value {
        let newest_first = self.options.newest_first;
        let unsent = self.scans.iter().map(|it| it.unsent(newest_first));
        let left: i64 = unsent.clone().map(|it| it.end - it.start).sum();
        let starts = Vec::from_iter(unsent.map(|it| if newest_first { it.end } else { it.start }));
        let mut line = json!({
            "type": "progress",
            "records": self.scans.iter().map(|it| it.searched.0).sum::<u64>(),
            "bytes": self.scans.iter().map(|it| it.searched.1).sum::<u64>(),
            "fraction": 1.0 - left as f64 / self.offsets.max(1) as f64,
            "cursor": (self.unplaced == 0).then(|| self.options.cursor(&starts)),
        });
        let failure = self.decoder.failure.as_ref();
        let failure =
            failure.map(|error| format!("some records were searched without their schema: {error}"));
        let warnings = Vec::from_iter(self.options.warning.iter().chain(&failure).map(String::as_str));
        if !warnings.is_empty() {
            line["warning"] = warnings.join("; ").into();
        }
        line
    }

    /// Looks up the start time in each partition. Returns whether that is complete.
    fn place(&mut self, topic: &Topic, deadline: Instant) -> Result<bool, Error> {
        while let Start::Time(time) = self.options.start
            && let Some(scan) = self.scans[..self.unplaced].last_mut()
            && Instant::now() < deadline
        {
            // The range of another broker's partition is empty.
            if !scan.rest.is_empty() {
                let found = Handle::current().block_on(
                    topic.partitions[scan.partition].clone().find_by_time(TimeQuery::AtOrAfter(time)),
                )?;
                scan.rest = starting_at(found.map_or(i64::MAX, |it| it.offset.0), &scan.rest, &self.options);
            }
            self.unplaced -= 1;
        }
        Ok(self.unplaced == 0)
    }

    /// Adds the records and partitions that are new.
    fn catch_up(&mut self, topic: &Topic) {
        if self.options.partition.is_none() {
            let new = self.scans.len()..topic.partitions.len();
            self.scans.extend(new.map(|partition| Scan::new(partition, 0..0)));
        }
        for scan in &mut self.scans {
            let end = readable(topic, scan.partition, &self.options).end.max(scan.rest.end);
            self.offsets += end - scan.rest.end;
            scan.rest.end = end;
        }
    }

    fn hits_max(&self) -> usize {
        (HITS_MAX / self.scans.len() + HITS_PER_PARTITION).min(self.options.limit - self.sent)
    }

    fn select(
        &mut self,
        reader: &mut Reader<'_>,
        deadline: Instant,
        selected: &mut Vec<Selected>,
    ) -> Result<Status, Error> {
        let (newest_first, hits_max, mut bytes) = (self.options.newest_first, self.hits_max(), 0);
        let entry = |(at, scan): (usize, &Scan)| Some((scan.priority(newest_first)?, at));
        let mut queue = BinaryHeap::from_iter(self.scans.iter().enumerate().filter_map(entry));
        let mut is_late = false;
        while let Some((_, at)) = queue.pop() {
            let scan = &mut self.scans[at];
            if self.sent == self.options.limit {
                return Ok(Status::Limit);
            } else if bytes >= STEP_BYTES || (is_late && scan.hits.is_empty()) {
                return Ok(Status::Searching);
            } else if let Some(hit) = scan.hits.pop_front() {
                selected.push((scan.partition, hit.offset, selected.len()));
                (self.sent, bytes) = (self.sent + 1, bytes + hit.len);
            } else {
                scan.advance(reader, &self.options, &mut self.decoder, hits_max)?;
                is_late = Instant::now() >= deadline;
            }
            queue.extend(entry((at, scan)));
        }
        if !self.options.follows {
            return Ok(Status::Complete);
        }
        self.decoder.renew_patience();
        Ok(Status::Waiting)
    }

    /// Reads the selected records. Retention or compaction may have removed some since they were found.
    fn lines(&mut self, reader: &mut Reader<'_>, mut selected: Vec<Selected>) -> Result<Vec<Bytes>, Error> {
        /// Records that are at most this many offsets apart are read together.
        const NEAR: i64 = 16;
        let mut lines = Ok(vec![None; selected.len()]);
        selected.sort_unstable();
        for mut rest in selected.chunk_by(|one, other| one.0 == other.0) {
            while let Some(&(partition, first, _)) = rest.first() {
                let near = rest.windows(2).take_while(|pair| pair[1].1 - pair[0].1 <= NEAR).count();
                let mut next = first;
                let covered = reader.read(partition, first..rest[near].1 + 1, &mut |record| {
                    next = record.offset.0 + 1;
                    if let (Ok(all), Ok(at)) =
                        (&mut lines, rest.binary_search_by_key(&record.offset.0, |it| it.1))
                    {
                        match line::of(partition, record, self.options.full, &mut self.decoder, &self.memory)
                        {
                            Ok(line) => all[rest[at].2] = Some(line),
                            Err(error) => lines = Err(error),
                        }
                    }
                })?;
                rest = &rest[rest.partition_point(|it| it.1 < next.max(covered.offsets.end))..];
            }
        }
        Ok(lines?.into_iter().flatten().collect())
    }
}

fn readable(topic: &Topic, partition: usize, options: &Options) -> Range<i64> {
    let Some(bounds) = partitions::led_bounds(topic, partition) else { return 0..0 };
    bounds.log_start.0..options.isolation.end(bounds).0
}

/// The offsets that remain for a search that starts before this one.
fn starting_at(offset: i64, all: &Range<i64>, options: &Options) -> Range<i64> {
    let offset = offset.max(all.start).min(all.end);
    if options.newest_first { all.start..offset } else { offset..all.end }
}
