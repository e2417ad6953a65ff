//! The order in which the limit for the whole disk deletes segments and unsorted records.
//!
//! Protected topics come last. Among the others, and then among those, the limit takes from the topics that fill the disk. There it
//! takes first the records that every group has read, and then the oldest. It stops in a log at the first segment with a
//! [backlog](super::backlog).

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap},
    io,
    sync::Arc,
};

use ottla_records::{Offset, TimestampMs};
use ottla_storage::{Log, deletion_notes};
use ottla_storage_files::segment::Part;

use super::{
    backlog::{backlog_bytes, hold},
    large_segments::LargeSegment,
};
use crate::{
    log::{LocalLog, Readers, UnsortedRest},
    segment::{Segment, SegmentFiles},
    space::SegmentSizes,
    work_queues::disk_bytes,
};

/// A smaller segment is not worth a copy.
const LARGE_BYTES: u64 = 1 << 20;
/// A shortened segment loses at least one part in this many. So all its copies together are at most seven times as large.
const SHORTENED_PARTS: u64 = 8;
/// With less space, the files of a copy would not fit.
const COPY_BYTES_MIN: u64 = 64 << 10;
/// A topic fills the disk unless the largest one is this many times larger.
pub(super) const SIZE_CLASS_FACTOR: u64 = 4;
/// The time of deleted records that wait for the bucket.
const DELETED: TimestampMs = TimestampMs(i64::MIN);

/// A log whose records may be deleted, at one moment.
pub(super) struct ExpendableLog {
    pub(super) log: Arc<LocalLog>,
    segments: Vec<Arc<Segment>>,
    /// How many of the segments are closed.
    closed: usize,
    /// How many of the segments will be deleted.
    chosen: usize,
    /// The segment after them, if its older part will be deleted.
    pub(super) shortened: Option<LargeSegment>,
    /// The unsorted records that stay.
    unsorted: Option<UnsortedRest>,
    /// The same if the log's candidate goes, and that has unsorted records.
    unsorted_after_candidate: Option<UnsortedRest>,
    /// The new log start, if unsorted records will be deleted.
    pub(super) unsorted_start: Option<Offset>,
    /// The length of the records that stay.
    pub(super) bytes: u64,
}

impl ExpendableLog {
    /// Leaves out the active segment and the unsorted records, if they have less than `spared_bytes` together.
    pub(super) fn of(log: Arc<LocalLog>, spared_bytes: u64) -> Self {
        let (mut segments, unsorted, tail_bytes) = log
            .view(|view| (view.segments.clone(), UnsortedRest::of(log.id(), view), view.tail_bytes as u64));
        let bytes_of = |rest: Option<UnsortedRest>| rest.map_or(0, |rest| rest.unsorted.bytes);
        let is_spared = segments.last().map_or(0, |active| active.len()) + bytes_of(unsorted) < spared_bytes;
        let unsorted = unsorted.filter(|_| !is_spared);
        let closed = segments.len().saturating_sub(1);
        segments.pop_if(|active| is_spared || active.len() == 0);
        let bytes = segments.iter().map(|it| disk_bytes(it)).sum::<u64>() + bytes_of(unsorted) + tail_bytes;
        let (chosen, shortened, unsorted_after_candidate, unsorted_start) = Default::default();
        Self {
            log,
            segments,
            closed,
            chosen,
            shortened,
            unsorted,
            unsorted_after_candidate,
            unsorted_start,
            bytes,
        }
    }

    /// The newest of the segments that will be deleted.
    pub(super) fn last_chosen(&self) -> Option<&Arc<Segment>> {
        self.segments[..self.chosen].last()
    }
}

/// Orders the segments of all logs by their age.
pub(super) struct Oldest<'a> {
    pub(super) readers: &'a Readers,
    pub(super) files: &'a SegmentFiles,
    pub(super) now: TimestampMs,
    pub(super) sizes: SegmentSizes,
    /// The space for the copy of a segment's end.
    pub(super) copy_bytes: u64,
    /// The unsorted records of this many sealed files go together.
    pub(super) files_at_once: u64,
    /// Once backlogs of more than this size have stopped the limit, it takes nothing from the topics that come after theirs.
    pub(super) passed_backlog_max: u64,
}

/// The next segments or unsorted records of a log. The greatest candidate goes first.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
struct Candidate {
    is_deleted: bool,
    rank: Reverse<Rank>,
    is_read: bool,
    time: Reverse<TimestampMs>,
    log_bytes: u64,
    /// The index of the log.
    log: usize,
    /// The index after that of the last segment.
    end: usize,
    /// Whether a reader waits for some of its records.
    is_held: bool,
}

/// Whether a topic is protected, and how many times smaller than the largest of its kind it is, in powers of [`SIZE_CLASS_FACTOR`].
type Rank = (bool, u32);

/// The sizes of the topics, while segments are chosen.
struct TopicSizes {
    /// For each log, the index of its topic, and whether that is protected.
    of_logs: Vec<(usize, bool)>,
    bytes: Vec<u64>,
    /// The size of the largest unprotected and protected topic at the beginning.
    largest: [u64; 2],
}

impl TopicSizes {
    fn of(logs: &[ExpendableLog]) -> Self {
        let mut sizes = Self { of_logs: Vec::new(), bytes: Vec::new(), largest: [0; 2] };
        let mut indexes = HashMap::new();
        for ExpendableLog { log, bytes, .. } in logs {
            let is_protected = deletion_notes(&**log).is_protected();
            let index = *indexes.entry(topic_of(log)).or_insert(sizes.bytes.len());
            sizes.bytes.resize(indexes.len(), 0);
            sizes.bytes[index] += bytes;
            let largest = &mut sizes.largest[usize::from(is_protected)];
            *largest = sizes.bytes[index].max(*largest);
            sizes.of_logs.push((index, is_protected));
        }
        sizes
    }

    fn rank(&self, log: usize) -> Reverse<Rank> {
        let (topic, is_protected) = self.of_logs[log];
        let ratio = self.largest[usize::from(is_protected)] / self.bytes[topic].max(1);
        Reverse((is_protected, ratio.max(1).ilog(SIZE_CLASS_FACTOR)))
    }

    fn take(&mut self, log: usize, bytes: u64) {
        let of_topic = &mut self.bytes[self.of_logs[log].0];
        *of_topic = of_topic.saturating_sub(bytes);
    }
}

pub(super) fn topic_of(log: &LocalLog) -> String {
    log.settings().name.rsplit_once('-').map_or("", |(topic, _)| topic).to_owned()
}

impl Oldest<'_> {
    /// Chooses the next segments, as long as `accept` agrees. It gets the bytes that go together, and those that have stayed
    /// for readers. Of a large segment, only the `needed` bytes go.
    pub(super) fn choose(
        &self,
        logs: &mut [ExpendableLog],
        mut needed: u64,
        mut accept: impl FnMut(u64, u64) -> bool,
    ) {
        let mut candidates = BinaryHeap::new();
        let mut sizes = TopicSizes::of(logs);
        for (number, log) in logs.iter_mut().enumerate() {
            candidates.extend(self.next_of(number, log, &sizes));
        }
        let mut held_bytes = 0;
        let mut backlog = 0;
        let mut last_rank = None;
        while let Some(candidate @ Candidate { log: number, end, .. }) = candidates.pop() {
            // The topic may have shrunk since the candidate was made.
            if candidate.rank != sizes.rank(number) {
                candidates.push(Candidate { rank: sizes.rank(number), ..candidate });
                continue;
            }
            if last_rank.is_some_and(|last| candidate.rank < last) {
                return;
            }
            let log = &mut logs[number];
            if candidate.is_held {
                held_bytes += log.bytes;
                backlog += backlog_bytes(&log.log);
                last_rank = last_rank.or((backlog > self.passed_backlog_max).then_some(candidate.rank));
                continue;
            }
            let rest = log.unsorted_after_candidate.take();
            let kept = if rest.is_none() { self.kept_bytes(log, end - 1, needed) } else { None };
            let bytes = log.segments[log.chosen..end].iter().map(|it| disk_bytes(it)).sum::<u64>()
                + log.unsorted.zip(rest).map_or(0, |(all, rest)| all.unsorted.bytes - rest.unsorted.bytes)
                - kept.unwrap_or(0);
            // If the rest of a shortened segment is the oldest, the next check continues with it.
            if log.shortened.is_some() || !accept(bytes, held_bytes) {
                return;
            }
            log.unsorted = rest.or(log.unsorted);
            log.unsorted_start = rest.map(|rest| rest.start);
            log.shortened = kept.map(|kept_bytes| LargeSegment {
                log: log.log.clone(),
                segment: log.segments[end - 1].clone(),
                kept_bytes,
                needs_hole: self.needs_hole(&log.segments[end - 1], kept_bytes),
            });
            log.chosen = end - usize::from(kept.is_some());
            log.bytes = log.bytes.saturating_sub(bytes);
            needed = needed.saturating_sub(bytes);
            sizes.take(number, bytes);
            candidates.extend(self.next_of(number, log, &sizes));
        }
    }

    /// Whether an open transaction keeps the first segment of a log from being shortened.
    pub(super) fn waits_for_transaction(&self, log: &ExpendableLog) -> bool {
        log.closed > 0
            && self.kept_bytes(log, 0, u64::MAX).is_some()
            && Some(log.log.bounds().last_stable) < log.log.view(|view| view.end_of(&log.segments[0]))
    }

    /// How much of a segment stays, if it is much larger than the limit would have made it. One that holds most of its log loses
    /// at most half at a time, so that its newer records do not go before the older ones of other logs.
    fn kept_bytes(&self, log: &ExpendableLog, at: usize, needed: u64) -> Option<u64> {
        let segment = &log.segments[at];
        let usual = u64::from(self.sizes.of_log(log.bytes));
        let len = segment.stored_len();
        let is_stable = || Some(log.log.bounds().last_stable) >= log.log.view(|view| view.end_of(segment));
        let exceeds_need = || len > needed.max(2 * self.sizes.most()) && is_stable();
        let is_large = len > LARGE_BYTES.max(2 * usual)
            && !segment.is_remote()
            && (len > log.bytes / 2 || exceeds_need());
        let most = match segment.allows_holes() {
            // The copy may also take two thirds of the hole.
            true => Some(self.copy_bytes.max((3 * self.copy_bytes + 2 * len) / 5)),
            false => Some(self.copy_bytes).filter(|it| *it >= COPY_BYTES_MIN && !segment.is_uncopyable()),
        };
        most.filter(|_| is_large && log.shortened.is_none())
            .map(|most| most.min(len - needed.clamp(len / SHORTENED_PARTS, len / 2)))
    }

    fn needs_hole(&self, segment: &Segment, kept_bytes: u64) -> bool {
        let can_copy = kept_bytes <= self.copy_bytes && !segment.is_uncopyable();
        segment.allows_holes() && (!can_copy || self.files.sealed.space.is_full())
    }

    /// A segment of unknown age goes together with the next one, which was written later.
    fn next_of(&self, number: usize, log: &mut ExpendableLog, sizes: &TopicSizes) -> Option<Candidate> {
        let read_end = deletion_notes(&*log.log).read_end();
        let log_bytes = log.bytes;
        let hold = hold(&log.log);
        let candidate = |time, end, next_offset: Option<Offset>| Candidate {
            is_deleted: time == DELETED,
            rank: sizes.rank(number),
            is_read: next_offset.is_some_and(|it| it <= read_end),
            time: Reverse(time),
            log_bytes,
            log: number,
            end,
            is_held: next_offset.is_some_and(|it| it > hold),
        };
        for at in log.chosen..log.segments.len() {
            match self.time(log, at) {
                Ok(time) => {
                    return Some(candidate(
                        time,
                        at + 1,
                        log.log.view(|view| view.end_of(&log.segments[at])),
                    ));
                }
                // Compaction or a deletion has just removed it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(_) => self.readers.suspect(&log.segments[at]),
            }
        }
        let (rest, time) = self.next_unsorted(log)?;
        log.unsorted_after_candidate = Some(rest);
        Some(candidate(time, log.segments.len(), Some(rest.start)))
    }

    /// Chooses the batches of the next few sealed files, and returns their time. All logs stop at the same files, so that these become free.
    fn next_unsorted(&self, log: &ExpendableLog) -> Option<(UnsortedRest, TimestampMs)> {
        let mut rest = log.unsorted?;
        let mut group = None;
        let mut newest = None;
        // Batches that cannot be listed stay. If the disk then exceeds its limit, the check reports that.
        let _ = rest.choose_by_time(&self.files.sealed, self.now, &mut |batch, time| {
            let goes =
                *group.get_or_insert(batch.file / self.files_at_once) == batch.file / self.files_at_once;
            newest = newest.max(goes.then_some(time));
            goes
        });
        // The last ones count like an active segment.
        Some((
            rest,
            if rest.is_empty() { newest?.max(log.log.view(|view| view.appended_at)) } else { newest? },
        ))
    }

    fn time(&self, log: &ExpendableLog, at: usize) -> io::Result<TimestampMs> {
        let segment = &log.segments[at];
        // Deleted records that wait for the bucket go before any others.
        if at < log.closed
            && log.log.view(|view| view.end_of(segment).is_some_and(|end| end <= view.log_start))
        {
            return Ok(DELETED);
        }
        if self.kept_bytes(log, at, u64::MAX).is_some()
            && segment.hole_len() == 0
            && let Ok(first) = self.readers.first_time(&log.log, segment)
            && first <= self.now
        {
            return Ok(first);
        }
        let mut time = self.readers.segment_time(&log.log, segment)?;
        // Otherwise one timestamp in the future would cost all other logs their records.
        if time > self.now {
            time = self.files.disk().modified(&self.files.path(segment.log(), segment.base(), Part::Log))?;
        }
        // Consumers must get the latest records, however old their timestamps are.
        Ok(if at < log.closed || log.unsorted.is_some() {
            time
        } else {
            time.max(log.log.view(|view| view.appended_at))
        })
    }
}
