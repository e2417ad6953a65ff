//! A search through the partitions of a topic. It merges their matches by time; within a partition, offsets decide.
//!
//! A step first selects matches, of which it knows only offset and time, and then reads those records again. So its memory
//! does not grow with the number of partitions times the size of a record.

use std::{
    collections::BinaryHeap,
    mem,
    ops::{ControlFlow, Range},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_budget::Reservation;
use ottla_engine::{Broker, Topic, topics::read::Isolation};
use ottla_monitor::known_bounds;
use ottla_records::{BatchHeader, TimestampMs};
use ottla_storage::TimeQuery;
use serde_json::{Value, json};
use tokio::{runtime::Handle, time::Instant};

use super::{
    judge::Judge,
    line::{self, Found, Line, LineMemory},
    options::{Options, Start},
    reader::{Missed, Reader, plenty, transaction_mark},
    scan::{Hit, RENEWALS_MAX, Scan},
    step_size::{StepCost, StepSize, USUAL_BYTES},
};
use crate::{
    kept_batches::KeptBatches,
    memory::{reserve, try_reserve},
    reply::Error,
    searches::Searches,
};

/// A step ends when its lines have their [size](StepSize), or after this time. A step that has grown gets a multiple of the time.
const STEP_TIME: Duration = Duration::from_millis(50);
const STEP_TIMES_MAX: usize = 5;
/// A step needs at least this much memory for its reads and codecs.
const WORK_BYTES: usize = 3 << 20;
/// In all partitions together, one match may wait for this many bytes of a step. Each partition may have a few more.
const BYTES_PER_HIT: usize = 64;
const HITS_PER_PARTITION: usize = 4;
/// The same for a step that has grown.
const GROWN_BYTES_PER_HIT: usize = 256;
/// The memory of a line in the lists of a step. [`WORK_BYTES`] includes it for the lines of a usual step.
const LISTED_BYTES: usize = size_of::<Option<(Line, usize, BatchHeader)>>() + 3 * size_of::<Selected>();
const USUAL_LINES: usize = 1024;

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
    judge: Judge,
    scans: Vec<Scan>,
    /// The number of scans at the front that have yet to look up their times.
    time_lookups: usize,
    /// The number of offsets in the selected partitions.
    offsets: i64,
    /// The sum of their end offsets at the start, or at the last renewal.
    ends: i64,
    sent: usize,
    /// The matches whose lines a step has failed to build. They count as sent.
    selected: Vec<Selected>,
    broker: Arc<Broker>,
    line_memory: Arc<LineMemory>,
    kept_batches: KeptBatches,
    reads_at_once: usize,
    /// The offsets that open transactions hide, and the first partition that has some.
    hidden: (i64, usize),
    missed: Missed,
    /// The number of CSV lines that are not exact, and the partition and the offset of the first.
    guarded: Option<(u64, usize, i64)>,
    /// How often it has [gone on with newer records](Self::follow_compaction).
    renewals: u8,
    /// Whether compaction may have moved keys to offsets that it does not read.
    may_lack_keys: bool,
    step_size: StepSize,
    /// For `scans`, `selected` and `judge`.
    held: Option<Reservation>,
}

/// A match to send.
struct Selected {
    partition: usize,
    offset: i64,
    /// About the length of its line.
    len: usize,
}

/// The partition and the offset of a match, and its index among the lines of the step.
type Place = (usize, i64, usize);

impl Search {
    pub(super) fn new(
        options: Options,
        topic: &Topic,
        judge: Judge,
        searches: &Searches,
        reads_at_once: usize,
    ) -> Result<Self, Error> {
        let mut scans = Vec::new();
        let mut offsets = 0;
        let mut missed = Missed::default();
        for (at, partition) in options.partitions(topic)?.into_iter().enumerate() {
            if options.left_out.binary_search(&partition).is_ok() {
                // The cursor keeps the start, so that a later search can read this partition.
                let start = match &options.start {
                    Start::Offsets(starts) => starts.get(at).map_or(0, |it| 0.max(*it)),
                    Start::Time if !options.newest_first => 0,
                    Start::Time | Start::End => i64::MAX,
                };
                scans.push(Scan::new(partition, start..start));
                continue;
            }
            let all = readable(topic, partition, &options).ok_or_else(moving)?;
            offsets += all.end - all.start;
            scans.push(Scan::new(
                partition,
                match &options.start {
                    Start::End => starting_at(i64::MAX, &all, &options),
                    Start::Offsets(starts) => {
                        let is_behind = starts.get(at).is_some_and(|it| *it < all.start);
                        if is_behind && options.continues && !options.newest_first {
                            missed.deleted.get_or_insert(partition);
                        }
                        starting_at(starts.get(at).copied().unwrap_or(0), &all, &options)
                    }
                    Start::Time => all,
                },
            ));
        }
        // A log knows only the greatest timestamp of each segment. So it can skip records that are too early, but not too late.
        let time_lookups = if options.earliest.is_some() { scans.len() } else { 0 };
        let broker = searches.broker.clone();
        let large = searches.large_lines.clone();
        let mut search = Self {
            // Only a file may get the lines of a step in parts, because it has no cursor.
            step_size: StepSize::new(options.format.is_file()),
            kept_batches: searches.kept_batches.clone(),
            options,
            judge,
            scans,
            time_lookups,
            offsets,
            ends: 0,
            sent: 0,
            selected: Vec::new(),
            line_memory: Arc::new(LineMemory { responses: broker.memory().clone(), large }),
            broker,
            reads_at_once,
            hidden: (0, 0),
            missed,
            guarded: None,
            renewals: 0,
            may_lack_keys: false,
            held: None,
        };
        search.ends = search.ends_now(topic);
        search.count_hidden(topic);
        Ok(search)
    }

    /// Whether the client has yet to take some of its lines.
    pub(super) fn has_unsent_lines(&self) -> bool {
        Arc::strong_count(&self.line_memory) > 1
    }

    /// Searches for a moment, and returns the lines of the next records. This blocks. After the outer error, the previous
    /// [`progress`](Self::progress) counts. The inner one follows the lines. After either, another step can try again.
    pub(super) fn step(&mut self, topic: &Topic) -> Result<(Vec<Bytes>, Result<Status, Error>), Error> {
        let start = Instant::now();
        if !self.seek(topic, start + STEP_TIME)? {
            return Ok((Vec::new(), Ok(Status::Searching)));
        }
        if self.options.follows {
            self.catch_up(topic);
            self.count_hidden(topic);
            // An idle search takes no buffers.
            let is_idle = self.selected.is_empty() && self.scans.iter().all(|it| it.unsent(false).is_empty());
            if self.held.is_some() && is_idle {
                return Ok((Vec::new(), Ok(Status::Waiting)));
            }
        }
        let spare = self.broker.memory().spare().saturating_sub(WORK_BYTES);
        self.step_size.begin(spare, plenty(&self.broker));
        let deadline =
            start + STEP_TIME * (self.step_size.bytes / USUAL_BYTES.1).clamp(1, STEP_TIMES_MAX) as u32;
        // The lists of hits may have twice the capacity that they need.
        let had = self.held.as_ref().map_or(0, Reservation::bytes);
        let mut held =
            reserve(self.broker.memory(), self.state_bytes(2 * self.hits_max()).saturating_sub(had))?;
        if let Some(earlier) = self.held.take() {
            held.merge(earlier);
        }
        let found = self.find(topic, deadline);
        if found.as_ref().is_err_and(|it| it.is_short_of_memory) {
            self.step_size.back_off();
        }
        for scan in self.scans.iter_mut().filter(|it| it.hits.is_empty()) {
            scan.hits.shrink_to_fit();
        }
        held.shrink(self.state_bytes(0));
        self.held = Some(held);
        found
    }

    /// The part of a step that reads records.
    fn find(
        &mut self,
        topic: &Topic,
        deadline: Instant,
    ) -> Result<(Vec<Bytes>, Result<Status, Error>), Error> {
        let broker = self.broker.clone();
        let _decoding = self.judge.decoder.reserve()?;
        let is_later_step = self.options.continues || self.sent > 0;
        let keeps_batches = is_later_step && !self.options.follows && !self.options.format.is_file();
        let kept_batches = keeps_batches.then(|| self.kept_batches.clone());
        let mut reader = Reader::new(&broker, topic, self.options.isolation, kept_batches)?;
        let mut selected = mem::take(&mut self.selected);
        let status = if selected.is_empty() {
            self.select(topic, &mut reader, deadline, &mut selected)
        } else {
            Ok(Status::Searching)
        };
        // A line tells by itself why it is not decoded, and that hides no match.
        let failure = self.judge.decoder.failure.take();
        // The matches of a larger step that has failed may take several steps.
        let wanted = if self.options.format.is_file() {
            fitting(&selected, self.step_size.bytes)
        } else {
            selected.len()
        };
        let lines = self.lines(topic, &mut reader, &selected[..wanted]);
        self.judge.decoder.failure = failure;
        self.judge.decoder.release();
        self.missed.add(reader.missed);
        self.selected = selected;
        let (lines, cost) = lines?;
        self.selected.drain(..wanted);
        if self.selected.is_empty() {
            self.selected.shrink_to_fit();
        }
        self.step_size.learn(&cost);
        // A match that was removed meanwhile does not count towards the limit.
        let removed = wanted - cost.sent;
        self.sent -= removed;
        let goes_on =
            removed > 0 || (matches!(status, Ok(Status::Complete)) && self.follow_compaction(topic));
        Ok((lines, status.map(|it| if goes_on { Status::Searching } else { it })))
    }

    /// The line that tells how far the search has come.
    pub(super) fn progress(&self) -> Value {
        let newest_first = self.options.newest_first;
        let unsent = self.scans.iter().map(|it| it.unsent(newest_first));
        let left: i64 = unsent.clone().map(|it| it.end - it.start).sum();
        let starts = Vec::from_iter(unsent.map(|it| if newest_first { it.end } else { it.start }));
        let has_started = self.time_lookups == 0 || !matches!(self.options.start, Start::Time);
        let mut line = json!({
            "type": "progress",
            "records": self.scans.iter().map(|it| it.passed().records).sum::<u64>(),
            "bytes": self.scans.iter().map(|it| it.passed().bytes).sum::<u64>(),
            "fraction": 1.0 - left as f64 / self.offsets.max(1) as f64,
            "cursor": has_started.then(|| self.options.cursor(&starts)),
        });
        if self.hidden.0 > 0 {
            line["hidden"] = self.hidden.0.into();
        }
        if let Some((count, partition, offset)) = self.guarded {
            line["guarded"] = ottla_search::export::guard_warning(count, partition, offset).into();
        }
        if let Some(warning) = self.warning() {
            line["warning"] = warning.into();
        }
        line
    }

    /// All reasons why the search may have missed records.
    fn warning(&self) -> Option<String> {
        const LARGER: &str = "because they need a larger memory.budget";
        let (hidden, partition) = self.hidden;
        let unparsed = self.scans.iter().map(|it| it.passed().unparsed).sum();
        let warnings = [
            self.options.warning.clone(),
            // A search that follows gets those records as soon as the transaction ends.
            (hidden > 0 && !self.options.follows).then(|| {
                format!("open transactions hide up to {hidden} of the newest records, the first in partition {partition}")
            }),
            self.judge.decoder.failure.clone(),
            // A file is complete all the same, and has its own line for this.
            self.judge.decoder.ambiguity.clone().filter(|_| !self.options.format.is_file()),
            self.judge.too_large.map(|(partition, offset)| {
                format!("some records were not searched in full, {LARGER}, the first at offset {offset} of partition {partition}")
            }),
            // The last value of a key is not among older records that are gone.
            self.missed.deleted.filter(|_| self.judge.query.key.is_none()).map(|partition| {
                format!("some records were deleted before the search reached them, the first in partition {partition}")
            }),
            self.may_lack_keys.then(|| {
                let cause = match self.options.newest_first {
                    true => "the compacted topic has got new records, which only order=oldest includes",
                    false => "compaction replaces records faster than they are read",
                };
                format!("{cause}, so some keys may be missing")
            }),
            self.missed.too_large.as_ref().map(|it| format!("some records were skipped, the first in {it}")),
            (unparsed > 0).then(|| ottla_search::unparsed_warning(unparsed)),
            self.judge.has_undecoded.then(|| {
                let advice = "if their subject is not named for the topic, read values as Schema of any subject (value_as=schema)";
                format!("{}; {advice}", ottla_search::UNDECODED_WARNING)
            }),
        ];
        Some(Vec::from_iter(warnings.into_iter().flatten()).join("; ")).filter(|it| !it.is_empty())
    }

    /// Adds to the last line what is known only at the end.
    pub(super) fn conclude(&self, status: &Status, line: &mut Value) {
        // With the oldest first, the cursor finds the records that arrive later.
        if matches!(status, Status::Complete) && self.options.newest_first {
            line["cursor"] = Value::Null;
        }
        if let Some(analysis) = &self.judge.analysis {
            line["analysis"] = json!(analysis.report(self.judge.decoder.key_as));
        }
        if self.options.format.is_file() {
            line["error"] = self.warning().into();
            match &self.judge.decoder.ambiguity {
                Some(warning) if self.options.has_warning_line => line["ambiguity"] = warning.as_str().into(),
                // No condition: it concerns one download, whose client has not asked for warnings.
                Some(warning) => tracing::warn!("in a download without warnings=true, {warning}"),
                None => {}
            }
        }
        if self.judge.query.key.is_some() {
            line["reason"] = "complete".into();
            line["cursor"] = Value::Null;
            line["partitions"] = self.scans.iter().map(|it| it.partition).collect();
        }
    }

    fn count_hidden(&mut self, topic: &Topic) {
        self.hidden = (0, 0);
        for scan in self.scans.iter().rev() {
            if let Some(bounds) = known_bounds(&topic.partitions[scan.partition])
                && let hidden @ 1.. = bounds.high_watermark.0 - self.options.isolation.end(bounds).0
            {
                self.hidden = (self.hidden.0 + hidden, scan.partition);
            }
        }
    }

    /// Looks up the earliest time in each partition. Returns whether that is complete.
    fn seek(&mut self, topic: &Topic, deadline: Instant) -> Result<bool, Error> {
        let Some(time) = self.options.earliest else { return Ok(true) };
        while self.time_lookups > 0 && Instant::now() < deadline {
            let first = self.time_lookups.saturating_sub(self.reads_at_once);
            let seek = async |scan: &mut Scan| {
                let start = first_since(topic, scan.partition, time).await?;
                scan.rest.start = start.max(scan.rest.start).min(scan.rest.end);
                Ok::<_, Error>(())
            };
            // The range of a partition that is left out is empty.
            let scans = self.scans[first..self.time_lookups].iter_mut().filter(|it| !it.rest.is_empty());
            let outcomes = Handle::current().block_on(join_all(scans.map(&seek)));
            outcomes.into_iter().collect::<Result<(), _>>()?;
            self.time_lookups = first;
        }
        Ok(self.time_lookups == 0)
    }

    /// Adds the records and partitions that are new.
    fn catch_up(&mut self, topic: &Topic) {
        if self.options.partition.is_none() {
            let new = self.scans.len()..topic.partitions.len();
            self.scans.extend(new.map(|partition| Scan::new(partition, 0..0)));
        }
        self.extend_scans(topic);
    }

    /// Lets each scan end where its partition ends now.
    fn extend_scans(&mut self, topic: &Topic) {
        for scan in &mut self.scans {
            let end =
                readable(topic, scan.partition, &self.options).map_or(0, |it| it.end).max(scan.rest.end);
            self.offsets += end - scan.rest.end;
            scan.rest.end = end;
        }
    }

    /// Lets a lookup go on with newer records where it has found nothing. Since it began, a producer may have written the key
    /// again, and compaction may have removed the older record. Returns whether there is more to read.
    fn renew_lookup(&mut self, topic: &Topic) -> bool {
        let before = self.offsets;
        if self.judge.query.key.is_some() && self.sent == 0 && topic.settings.compaction.is_some() {
            for scan in self.scans.iter_mut().filter(|it| it.unsent(true).is_empty()) {
                self.offsets +=
                    scan.renew(readable(topic, scan.partition, &self.options).map_or(0, |it| it.end));
            }
        }
        self.offsets > before
    }

    /// Lets a complete search go on with newer records if it has crossed a gap. Compaction may have made that gap during the search,
    /// and the keys are then only among the newer records. Those would break the order of a file with the newest first, so it
    /// gets a warning instead. Returns whether there is more to read.
    fn follow_compaction(&mut self, topic: &Topic) -> bool {
        if !mem::take(&mut self.missed.has_gaps) || topic.settings.compaction.is_none() {
            return false;
        }
        let ends = self.ends_now(topic);
        if ends <= mem::replace(&mut self.ends, ends) {
            return false;
        }
        if self.options.newest_first || self.renewals == RENEWALS_MAX {
            self.may_lack_keys = !self.options.newest_first || self.options.format.is_file();
            return false;
        }
        self.renewals += 1;
        self.extend_scans(topic);
        true
    }

    fn ends_now(&self, topic: &Topic) -> i64 {
        let ends = self.scans.iter().filter_map(|it| readable(topic, it.partition, &self.options));
        ends.fold(0, |sum, it| sum.saturating_add(it.end))
    }

    /// The memory of `scans`, `selected` and `judge`, if each scan can hold at least this many hits.
    fn state_bytes(&self, hits: usize) -> usize {
        let of_scan = |it: &Scan| size_of::<Scan>() + it.hits.capacity().max(hits) * size_of::<Hit>();
        self.judge.memory()
            + self.selected.capacity() * size_of::<Selected>()
            + self.scans.iter().map(of_scan).sum::<usize>()
    }

    fn hits_max(&self) -> usize {
        let bytes = self.step_size.bytes;
        let hits = (bytes.min(USUAL_BYTES.1) / BYTES_PER_HIT).max(bytes / GROWN_BYTES_PER_HIT);
        (hits / self.scans.len() + HITS_PER_PARTITION).min(self.options.limit - self.sent)
    }

    fn select(
        &mut self,
        topic: &Topic,
        reader: &mut Reader<'_>,
        deadline: Instant,
        selected: &mut Vec<Selected>,
    ) -> Result<Status, Error> {
        let newest_first = self.options.newest_first;
        let hits_max = self.hits_max();
        let mut bytes = 0;
        let entry = |(at, scan): (usize, &Scan)| Some((scan.priority(newest_first)?, at));
        let mut queue = BinaryHeap::from_iter(self.scans.iter().enumerate().filter_map(entry));
        let mut is_late = false;
        while let Some((_, at)) = queue.pop() {
            if self.renew_lookup(topic) {
                return Ok(Status::Searching);
            }
            if let Some(rival) = self.rival(topic, at)? {
                self.scans[rival].advance(reader, &self.options, &mut self.judge, hits_max)?;
                return Ok(Status::Searching);
            }
            let scan = &mut self.scans[at];
            if self.sent == self.options.limit {
                return Ok(Status::Limit);
            } else if bytes >= self.step_size.bytes || (is_late && scan.hits.is_empty()) {
                return Ok(Status::Searching);
            } else if let Some(hit) = scan.hits.pop_front() {
                selected.push(Selected { partition: scan.partition, offset: hit.offset, len: hit.len });
                self.sent += 1;
                bytes += hit.len;
            } else {
                // The partitions whose turn comes soon share the wait.
                let is_small = scan.needs_small_window();
                let count = self.reads_at_once - 1;
                let next = Vec::from_iter(std::iter::from_fn(|| queue.pop()).take(count).map(|(_, at)| at));
                let mut together = vec![at];
                for &other in &next {
                    match &mut self.scans[other] {
                        scan if is_small && scan.needs_small_window() => together.push(other),
                        scan => scan.prepare(reader, newest_first),
                    }
                }
                self.advance(&together, reader, hits_max)?;
                queue.extend(next.into_iter().filter_map(|at| entry((at, &self.scans[at]))));
                is_late = Instant::now() >= deadline;
            }
            queue.extend(entry((at, &self.scans[at])));
        }
        if !self.options.follows {
            return Ok(if self.renew_lookup(topic) { Status::Searching } else { Status::Complete });
        }
        self.judge.decoder.renew_patience();
        Ok(Status::Waiting)
    }

    /// Searches the next window of the first scan, and of as many others as the time of a step allows.
    fn advance(&mut self, scans: &[usize], reader: &mut Reader<'_>, hits_max: usize) -> Result<(), Error> {
        let window = |it: &Scan| (it.partition, it.next_window(self.options.newest_first));
        reader.read_ahead(scans.iter().map(|at| window(&self.scans[*at])).collect());
        let deadline = Instant::now() + STEP_TIME;
        for at in scans {
            self.scans[*at].advance(reader, &self.options, &mut self.judge, hits_max)?;
            if Instant::now() >= deadline {
                break;
            }
        }
        Ok(())
    }

    /// Another partition that may still have a record of the key that is not older than this one's. The merge can overlook it if
    /// timestamps are out of order. The partitions that it passes drop their older offsets.
    fn rival(&mut self, topic: &Topic, at: usize) -> Result<Option<usize>, Error> {
        let is_lookup = self.options.is_lookup && self.sent == 0;
        let Some(hit) = self.scans[at].hits.front().filter(|_| is_lookup) else { return Ok(None) };
        let since = TimestampMs(hit.time.max(0));
        for (at, scan) in self.scans.iter_mut().enumerate() {
            if scan.hits.is_empty() && !scan.rest.is_empty() {
                let start = Handle::current().block_on(first_since(topic, scan.partition, since))?;
                scan.rest.start = start.clamp(scan.rest.start, scan.rest.end);
                if !scan.rest.is_empty() {
                    return Ok(Some(at));
                }
            }
        }
        Ok(None)
    }

    /// Reads the selected records. Retention or compaction may have removed some since they were found.
    fn lines(
        &mut self,
        topic: &Topic,
        reader: &mut Reader<'_>,
        selected: &[Selected],
    ) -> Result<(Vec<Bytes>, StepCost), Error> {
        let _lists =
            try_reserve(self.broker.memory(), selected.len().saturating_sub(USUAL_LINES) * LISTED_BYTES)?;
        let mut cost =
            StepCost { expected_bytes: selected.iter().map(|it| it.len).sum(), ..StepCost::default() };
        let mut lines = Vec::from_iter(selected.iter().map(|_| None));
        let mut places =
            Vec::from_iter(selected.iter().enumerate().map(|(at, it)| (it.partition, it.offset, at)));
        places.sort_unstable();
        let partitions = Vec::from_iter(places.chunk_by(|one, other| one.0 == other.0));
        for (at, mut rest) in partitions.iter().copied().enumerate() {
            if at % self.reads_at_once == 0 {
                reader.read_ahead(
                    partitions[at..]
                        .iter()
                        .take(self.reads_at_once)
                        .filter_map(|it| first_read(it))
                        .collect(),
                );
            }
            while let Some((partition, offsets)) = first_read(rest) {
                let mut next = offsets.start;
                let mut failure = Ok(());
                let mut unseen = rest.iter().peekable();
                let useful = next..rest.last().map_or(next, |it| it.1 + 1);
                let covered = reader.read(partition, offsets, useful, &mut |record, batch| {
                    let offset = record.offset.0;
                    next = offset + 1;
                    while unseen.next_if(|it| it.1 < offset).is_some() {}
                    let Some(&(_, _, at)) = unseen.next_if(|it| it.1 == offset) else {
                        return ControlFlow::Continue(());
                    };
                    let found = Found { topic: &topic.name, partition, record };
                    match line::of(&found, self.options.format, &mut self.judge, &self.line_memory) {
                        Ok(Some(line)) => lines[at] = Some((line, partition, *batch.header())),
                        Ok(None) => {
                            let why = format!("the line for offset {offset} needs a larger memory.budget");
                            self.missed.too_large.get_or_insert(format!("{}-{partition}: {why}", topic.name));
                        }
                        Err(error) => failure = Err(error),
                    }
                    if failure.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                })?;
                failure?;
                cost.opened += usize::try_from(next - covered.offsets.start.0).unwrap_or(0);
                rest = &rest[rest.partition_point(|it| it.1 < next.max(covered.offsets.end.0))..];
            }
        }
        // The marks come last, because a job must not wait for a log.
        let has_marks = self.options.isolation == Isolation::Uncommitted && !self.options.format.is_file();
        let finished = lines.into_iter().flatten().map(|(mut line, partition, batch)| {
            if has_marks && let Some(word) = transaction_mark(topic, partition, &batch)? {
                line.mark_transaction(word)?;
            }
            if let Some(offset) = line.guarded_offset {
                self.guarded.get_or_insert((0, partition, offset)).0 += 1;
            }
            cost.sent += 1;
            cost.memory_bytes += line.memory_bytes() + LISTED_BYTES;
            Ok(line)
        });
        let pieces = line::joined(finished)?;
        Ok((pieces, cost))
    }
}

/// How many of these matches a step of this size takes. The last one may exceed the size.
fn fitting(selected: &[Selected], step_bytes: usize) -> usize {
    let starts = selected.iter().scan(0, |bytes, it| Some(mem::replace(bytes, *bytes + it.len)));
    starts.take_while(|start| *start < step_bytes).count()
}

/// The partition and the offsets of the first read for these sorted matches of one partition.
fn first_read(selected: &[Place]) -> Option<(usize, Range<i64>)> {
    /// Records that are at most this many offsets apart are read together.
    const NEAR: i64 = 16;
    let near = selected.chunk_by(|one, next| next.1 - one.1 <= NEAR).next()?;
    Some((near[0].0, near[0].1..near.last()?.1 + 1))
}

fn readable(topic: &Topic, partition: usize, options: &Options) -> Option<Range<i64>> {
    let is_searched = options.left_out.binary_search(&partition).is_err();
    let bounds = known_bounds(&topic.partitions[partition]).filter(|_| is_searched)?;
    Some(bounds.log_start.0..options.isolation.end(bounds).0)
}

fn moving() -> Error {
    Error::unavailable("a partition is moving to another broker; search again")
}

/// The first offset with this time or a later one, or else the greatest number.
async fn first_since(topic: &Topic, partition: usize, time: TimestampMs) -> Result<i64, Error> {
    let found = topic.partitions[partition].clone().find_by_time(TimeQuery::AtOrAfter(time));
    Ok(found.await?.map_or(i64::MAX, |it| it.offset.0))
}

/// The offsets that remain for a search that starts before this one.
fn starting_at(offset: i64, all: &Range<i64>, options: &Options) -> Range<i64> {
    let offset = offset.max(all.start).min(all.end);
    if options.newest_first { all.start..offset } else { offset..all.end }
}
