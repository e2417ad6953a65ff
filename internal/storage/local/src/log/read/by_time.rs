//! Finds records by their timestamps.
//!
//! Timestamps come from clients, so they need not increase. An entry of the time index names the first batch
//! that has a greater timestamp than all batches before it in the segment. So the wanted batch lies after the
//! last entry of the offset index before that batch, and the search reads a few batches only. Records are
//! decompressed only in a batch that can contain the wanted one.
//!
//! The indexes are hints here too. If an entry does not match the batch that it names, the whole segment is
//! searched, and its indexes are rebuilt. A search checks every batch that it passes, and fails if a damaged one may hide
//! the answer.
//!
//! Old logs may have batches whose header [lacks the greatest timestamp](BatchHeader::lacks_max_timestamp). The time
//! index ignores them. So a search reads on from the last entry before the wanted time, in each segment that was written since.
//!
//! A search skips closed segments by their [cached times](super::cached_times), without opening their files.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use bytes::Bytes;
use ottla_budget::{DECODER_BYTES, UnreadableBatch, Worker};
use ottla_records::{BatchHeader, Compression, ConvertError, Offset, RecordBatch, TimestampMs};
use ottla_storage::{DiskFile, FoundRecord, Log, ReadError, TimeQuery};
use ottla_storage_files::{
    disk::{RemoteError, read_around_bad_blocks},
    segment::{BatchList, Found, Part, SegmentTimes, TIME_ENTRY, Walk, read_time_entry},
};

use super::{
    content::{SegmentError, WRONG_CRC, ends_too_late},
    log_file::LogFile,
    readers::Readers,
    remote_readers::RemoteLink,
    retry::{Attempt, AttemptError, retry},
    seek::Seek,
    tail,
};
use crate::{log::LocalLog, segment::Segment};

impl Readers {
    /// See [`Log::find_by_time`]. May wait for the disk.
    pub(crate) fn find_by_time(
        &self,
        log: &LocalLog,
        wanted: TimeQuery,
    ) -> Attempt<Option<FoundRecord>, ReadError> {
        repeat(log, || {
            let end = log.bounds().high_watermark;
            let (found, boundary) = match wanted {
                TimeQuery::AtOrAfter(time) => {
                    let found = self.find_at_or_after(log, time)?;
                    let found = found.filter(|it| it.offset < log.bounds().high_watermark);
                    (found, found.map_or(end, |found| found.offset))
                }
                TimeQuery::Greatest => match self.greatest(log)? {
                    TimestampMs::NONE => (None, end),
                    time => (self.find_at_or_after(log, time)?, end),
                },
            };
            Ok(self.check_segment_ending_at(log, boundary).map(|()| found)?)
        })
    }

    /// See [`Log::segments`]. May wait for the disk.
    pub(crate) fn segments(&self, log: &LocalLog) -> Attempt<Vec<(Offset, TimestampMs)>, ReadError> {
        repeat(log, || {
            let (segments, log_start, tail_time) =
                log.view(|view| (view.segments.clone(), view.log_start, view.tail_time()));
            let mut found = Vec::with_capacity(segments.len());
            for segment in &segments {
                let time = self.time_by(segment, &|| Ok(self.times_for_search(log, segment)?.newest))?;
                found.push((segment.base().max(log_start), time));
            }
            if let Some(tail_time) = tail_time {
                match found.last_mut() {
                    Some(last) => last.1 = last.1.max(tail_time),
                    None => found.push((log_start, tail_time)),
                }
            }
            Ok(found)
        })
    }

    /// The time by which retention judges a segment: its greatest timestamp. Without timestamps, it is the time
    /// of the last write to the segment, as in Kafka.
    pub(crate) fn segment_time(&self, log: &LocalLog, segment: &Arc<Segment>) -> io::Result<TimestampMs> {
        self.time_by(segment, &|| self.newest_timestamp(log, segment))
    }

    /// The [time of a segment](Self::segment_time) whose greatest timestamp comes from `newest`.
    fn time_by(
        &self,
        segment: &Segment,
        newest: &dyn Fn() -> io::Result<TimestampMs>,
    ) -> io::Result<TimestampMs> {
        if let Some(cleaned) = segment.cleaned().filter(|it| it.time != TimestampMs::NONE) {
            return Ok(cleaned.time);
        }
        match newest()? {
            TimestampMs::NONE => self.written_at(segment),
            time => Ok(time),
        }
    }

    /// The time of a segment's first batch.
    pub(crate) fn first_time(&self, log: &LocalLog, segment: &Arc<Segment>) -> io::Result<TimestampMs> {
        let file = self.open_log(segment)?;
        let first = Walk::headers(&file, 0, segment.len()).next_header();
        match first.inspect_err(|_| file.suspect())? {
            Some((_, header)) if header.max_timestamp != TimestampMs::NONE => Ok(header.max_timestamp),
            _ => self.segment_time(log, segment),
        }
    }

    /// Whether all records of a segment are older than `limit`. If it was written later, its indexes are no proof: they ignore
    /// batches without a greatest timestamp. A damaged batch may be such a one.
    pub(crate) fn is_older(
        &self,
        log: &LocalLog,
        segment: &Arc<Segment>,
        limit: TimestampMs,
    ) -> io::Result<bool> {
        if self.segment_time(log, segment)? >= limit {
            return Ok(false);
        }
        if self.written_at(segment)? < limit {
            return Ok(true);
        }
        if segment.is_remote() {
            return Ok(!segment.has_untimed());
        }
        let search = Search::new(self, log, segment)?;
        let mut has_young = false;
        let walked = search.each_batch(None, Offset::ZERO, &mut |at, header| {
            let is_young = match header.lacks_max_timestamp() {
                true => match greatest_in_batch(log, &read_at(&search.file, at, header)?, Offset::ZERO) {
                    Ok(greatest) => greatest >= limit,
                    Err(UnreadableBatch::TooLarge(_)) => true,
                    Err(UnreadableBatch::Invalid(..)) => header.base_timestamp >= limit,
                },
                // Compaction writes segments again, and empty batches, however old the records are.
                false => {
                    header.max_timestamp == TimestampMs::NONE
                        && header.record_count > 0
                        && !segment.has_gaps()
                }
            };
            has_young = is_young || header.max_timestamp >= limit;
            Ok(has_young)
        });
        Ok(is_valid(walked)? && !has_young)
    }

    /// The first batch from `from` on whose offset and greatest timestamp `matches` accepts. It fails if it passes a damaged batch.
    pub(crate) fn find_batch(
        &self,
        log: &LocalLog,
        segment: &Arc<Segment>,
        from: Offset,
        matches: &dyn Fn(Offset, TimestampMs) -> bool,
    ) -> io::Result<Option<(Offset, TimestampMs)>> {
        let search = Search::new(self, log, segment)?;
        let mut found = None;
        search.run(search.entry_before(from), from, &mut |at, header| {
            if header.next_offset() > from && header.record_count > 0 {
                let time = match header.lacks_max_timestamp() {
                    true => greatest_in_batch(log, &read_at(&search.file, at, header)?, Offset::ZERO)?,
                    false => header.max_timestamp,
                };
                found = matches(header.base_offset, time).then_some((header.base_offset, time));
            }
            Ok(found.is_some())
        })?;
        Ok(found)
    }

    pub(crate) fn written_at(&self, segment: &Segment) -> io::Result<TimestampMs> {
        let path = self.files.path(segment.log(), segment.base(), Part::Log);
        self.files.disk().modified(&path).inspect_err(|_| self.suspect(segment))
    }

    /// The times of a segment, from the cache if possible. No deletion may depend on them.
    fn times_for_search(&self, log: &LocalLog, segment: &Arc<Segment>) -> io::Result<SegmentTimes> {
        let read = || {
            let newest = self.newest_timestamp(log, segment).ok()?;
            Search::new(self, log, segment).ok()?.checked_times().ok().filter(|it| it.newest == newest)
        };
        if let Some(cached) = log.cached_times(segment, &read) {
            return Ok(cached);
        }
        let newest = self.newest_timestamp(log, segment)?;
        Ok(SegmentTimes { newest, has_untimed: !segment.is_remote() || segment.has_untimed() })
    }

    /// The greatest timestamp of a segment; [`TimestampMs::NONE`] if it has none.
    fn newest_timestamp(&self, log: &LocalLog, segment: &Arc<Segment>) -> io::Result<TimestampMs> {
        if let Some(known) = segment.newest_timestamp() {
            return Ok(known);
        }
        let search = Search::new(self, log, segment)?;
        let mut newest = TimestampMs::NONE;
        if !is_valid(search.indexed_newest().map(|time| newest = time))? {
            let walked = search.each_batch(None, Offset::ZERO, &mut |_, header| {
                newest = newest.max(header.max_timestamp);
                Ok(false)
            });
            if is_valid(walked)? {
                self.want_rebuild(log, segment);
            } else {
                // The time index still knows the timestamps of the damaged batches.
                newest = newest.max(match search.time_entry(search.time_entries().saturating_sub(1)) {
                    Err(error) if !RemoteError::is_not_local(&error) => self.written_at(segment)?,
                    last => last?.0,
                });
            }
        }
        segment.set_newest_timestamp(newest);
        Ok(newest)
    }

    fn find_at_or_after(&self, log: &LocalLog, time: TimestampMs) -> Attempt<Option<FoundRecord>> {
        let mut from = Offset::ZERO;
        let end = log.bounds().high_watermark;
        while from < end {
            let (segments, flushed_end);
            (from, segments, flushed_end) = segments_from(log, from);
            for segment in &segments {
                let times = self.times_for_search(log, segment)?;
                let reaches_time = times.newest >= time;
                if reaches_time || (times.has_untimed && self.written_at(segment)? >= time) {
                    match self.find_in_segment(log, segment, from, time) {
                        Ok(None) => {}
                        // Damage among earlier timestamps does not concern this search.
                        Err(error) if error.kind() == ErrorKind::InvalidData && !reaches_time => {}
                        found => return Ok(found?),
                    }
                }
            }
            from = from.max(flushed_end);
            match find_unflushed(self, log, from, time) {
                Err(AttemptError::Moved) if !log.is_deleted() => {}
                found => return found,
            }
        }
        Ok(None)
    }

    /// Fails if a segment should end at `end`, but its last records are damaged or missing, and the time index does
    /// not know them. A search that ends just behind them has probably skipped its answer.
    fn check_segment_ending_at(&self, log: &LocalLog, end: Offset) -> io::Result<()> {
        let (is_boundary, segment) = log.view(|view| {
            let (before, after) = view.segments.split_at(view.segments.partition_point(|it| it.base() < end));
            (
                end > view.log_start && after.first().map_or(view.flushed_end, |it| it.base()) == end,
                before.last().cloned(),
            )
        });
        if !is_boundary {
            return Ok(());
        }
        let segment = segment.ok_or_else(|| invalid("the first segment is missing"))?;
        // The upload has verified all its batches.
        if segment.is_remote() && !segment.has_untimed() {
            return Ok(());
        }
        let search = Search::new(self, log, &segment)?;
        let last = end.plus(-1);
        if search.time_entry(search.time_entries().saturating_sub(1)).is_ok_and(|entry| entry.1 == last) {
            return Ok(());
        }
        search.run(search.entry_before(last), last, &mut |_, header| Ok(header.next_offset() >= end))
    }

    fn find_in_segment(
        &self,
        log: &LocalLog,
        segment: &Arc<Segment>,
        from: Offset,
        time: TimestampMs,
    ) -> io::Result<Option<FoundRecord>> {
        let search = Search::new(self, log, segment)?;
        let mut found = None;
        search.run(search.start_for(from, time), from, &mut |at, header| {
            found = find_at(&search, (at, header), from, time)?;
            Ok(found.is_some())
        })?;
        // The CRC does not cover the epoch.
        Ok(found.map(|found| {
            let epoch = log.view(|view| view.epochs.at(found.offset));
            FoundRecord { leader_epoch: epoch.unwrap_or(found.leader_epoch), ..found }
        }))
    }

    /// The greatest timestamp of all records from the log start on.
    fn greatest(&self, log: &LocalLog) -> Attempt<TimestampMs> {
        // The segments come second, so they have all batches that move meanwhile.
        let mut greatest = greatest_unflushed(self, log)?;
        let (from, segments, _) = segments_from(log, Offset::ZERO);
        for segment in &segments {
            let in_segment = if segment.base() < from {
                self.greatest_from(log, segment, from)?
            } else {
                self.times_for_search(log, segment)?.newest
            };
            greatest = greatest.max(in_segment);
        }
        Ok(greatest)
    }

    /// The greatest timestamp in a segment that begins before the log start.
    fn greatest_from(&self, log: &LocalLog, segment: &Arc<Segment>, from: Offset) -> io::Result<TimestampMs> {
        let search = Search::new(self, log, segment)?;
        let mut greatest = TimestampMs::NONE;
        search.run(search.entry_before(from), from, &mut |at, header| {
            if header.base_offset >= from {
                greatest = greatest.max(header.max_timestamp);
            } else if header.last_offset() >= from {
                greatest = greatest.max(greatest_in_batch(log, &read_at(&search.file, at, header)?, from)?);
            }
            Ok(false)
        })?;
        Ok(greatest)
    }
}

/// The position of a batch that the offset index names. `None` stands for the first batch.
type Start = Option<u64>;

/// Gets the position and the header of an intact batch. Returns `true` to end the search.
type Look<'a> = &'a mut dyn FnMut(u64, &BatchHeader) -> io::Result<bool>;

/// A search in one segment. Its functions fail with `InvalidData` if an index or a batch is damaged.
struct Search<'a> {
    log: &'a LocalLog,
    segment: &'a Arc<Segment>,
    file: LogFile,
    offsets: Option<Arc<dyn DiskFile>>,
    times: Option<Arc<dyn DiskFile>>,
    len: u64,
    /// The offset after the last record, unless the segment has left the log.
    end: Option<Offset>,
    /// Set if the search may load large batches from the bucket.
    link: Option<Arc<dyn RemoteLink>>,
}

impl<'a> Search<'a> {
    fn new(readers: &Readers, log: &'a LocalLog, segment: &'a Arc<Segment>) -> io::Result<Self> {
        let (len, end) =
            log.view(|view| (segment.len(), view.end_of(segment).filter(|end| *end > view.log_start)));
        let file = readers.open_log(segment)?;
        let offsets = readers.index(segment, Part::Index)?;
        let times = readers.index(segment, Part::TimeIndex)?;
        let link = readers.link.clone().filter(|_| readers.is_unrestricted() && segment.is_remote());
        Ok(Self { log, segment, file, offsets, times, len, end, link })
    }

    /// Looks at the batches from `start` on. If the indexes gave no start, it looks at all batches.
    fn run(&self, start: io::Result<Start>, from: Offset, look: Look<'_>) -> io::Result<()> {
        match start {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                self.each_batch(None, from, look)?;
                self.log.readers.want_rebuild(self.log, self.segment);
                Ok(())
            }
            start => self.each_batch(start?, from, look),
        }
    }

    /// Looks at the intact batches. Afterwards it fails if it has passed damaged or missing offsets from `from` on.
    fn each_batch(&self, start: Start, from: Offset, look: Look<'_>) -> io::Result<()> {
        let base = self.segment.base();
        let mut walk = Walk::new(&self.file, self.len, start.is_none().then_some(base))
            .starting_at(start.unwrap_or(0))
            .with_gaps(self.segment.has_gaps())
            .with_list(BatchList::new(base, self.segment.digest(), self.offsets.clone()));
        let mut next = base;
        let mut is_damaged = false;
        // The batch of an index entry comes before the wanted one.
        self.announce(start.unwrap_or(0), if start.is_some() { 2 } else { 1 });
        loop {
            match walk.next()? {
                Some(Found::Batch { at, header, fault: None }) => {
                    is_damaged &= header.base_offset > from;
                    next = header.next_offset();
                    if look(at, &header)? {
                        break;
                    }
                    self.announce(at + header.length as u64, 1);
                }
                Some(_) => is_damaged = true,
                None => {
                    is_damaged |= self.end.is_some_and(|end| end != next);
                    break;
                }
            }
        }
        if is_damaged { Err(damaged(&self.file)) } else { Ok(()) }
    }

    /// Requests `count` batches of the length of the one at `at`. A walk would wait for each part of them in turn.
    fn announce(&self, at: u64, count: u64) {
        if let Some(link) = &self.link
            && let Ok(Some(header)) = self.file.header_at(at)
        {
            link.announce(self.segment, at..self.len.min(at + count * header.length as u64));
        }
    }

    /// The greatest timestamp of a closed segment, which is in the last entry of its time index. That index may be cut, so the
    /// headers after the entry must confirm it. If a restore has closed the segment, the batches after the last indexed one can be newer.
    fn indexed_newest(&self) -> io::Result<TimestampMs> {
        let (mut newest, mut next) = self.last_time_entry_of(self.time_entries())?;
        let at = self.entry_before(next)?.unwrap_or(0);
        let mut headers = Walk::headers(&self.file, at, self.len).with_gaps(self.segment.has_gaps());
        while let Some((at, header)) = headers.next_header()? {
            if header.max_timestamp > newest {
                if self.entry_before(self.segment.base().plus(i32::MAX.into()))? >= Some(at) {
                    return Err(invalid("the time index does not reach the end"));
                }
                self.each_batch(Some(at), Offset::ZERO, &mut |_, header| {
                    newest = newest.max(header.max_timestamp);
                    Ok(false)
                })?;
                return Ok(newest);
            }
            next = header.next_offset();
        }
        if self.end.is_some_and(|end| end != next) { Err(damaged(&self.file)) } else { Ok(newest) }
    }

    /// Reads the batches that a search for a time after all indexed ones would read. It checks their CRCs, because a stored
    /// result must stay true after the segment is healed.
    fn checked_times(&self) -> io::Result<SegmentTimes> {
        let mut times = SegmentTimes { newest: TimestampMs::NONE, has_untimed: false };
        let start = self.last_time_entry_of(self.time_entries()).and_then(|last| self.entry_before(last.1));
        self.run(start, Offset::ZERO, &mut |at, header| {
            times.newest = times.newest.max(header.max_timestamp);
            if header.lacks_max_timestamp() && !times.has_untimed {
                // A correct header looks the same if compaction has removed a first record that was the newest.
                let greatest = greatest_in_batch(self.log, &read_at(&self.file, at, header)?, Offset::ZERO);
                times.has_untimed = !greatest.is_ok_and(|it| it <= header.max_timestamp);
            }
            Ok(false)
        })?;
        Ok(times)
    }

    /// Where to look for the first batch that has this time or a later one.
    fn start_for(&self, from: Offset, time: TimestampMs) -> io::Result<Start> {
        let (mut low, mut high) = (0, self.time_entries());
        while low < high {
            let middle = low + (high - low) / 2;
            if self.time_entry(middle)?.0 < time { low = middle + 1 } else { high = middle }
        }
        self.entry_before(self.last_time_entry_of(low)?.1.max(from))
    }

    /// The batch of the last index entry that is not above `offset`.
    fn entry_before(&self, offset: Offset) -> io::Result<Start> {
        if self.offsets.is_none() || self.times.is_none() {
            return Err(invalid("an index is missing"));
        }
        let Some((last, at)) = self.seek().entry_before(offset, self.len).map_err(as_io)? else {
            return Ok(None);
        };
        if last > offset || self.file.header_at(at)?.is_none_or(|header| header.last_offset() != last) {
            return Err(invalid("the offset index names another batch"));
        }
        Ok(Some(at))
    }

    fn seek(&self) -> Seek<'_> {
        Seek::waiting(&self.file, self.offsets.as_ref())
    }

    fn time_entries(&self) -> u64 {
        self.segment.time_index_len() / TIME_ENTRY as u64
    }

    fn time_entry(&self, number: u64) -> io::Result<(TimestampMs, Offset)> {
        let mut entry = [0; TIME_ENTRY];
        let times = self.times.as_deref().ok_or_else(|| invalid("an index is missing"))?;
        if read_around_bad_blocks(times, &mut entry, number * TIME_ENTRY as u64)? < TIME_ENTRY {
            return Err(invalid("the time index is cut off"));
        }
        let (timestamp, offset) = read_time_entry(self.segment.base(), entry);
        Ok((TimestampMs(timestamp), offset))
    }

    /// The last of the first `count` entries of the time index, after comparing it with the batch that it names.
    fn last_time_entry_of(&self, count: u64) -> io::Result<(TimestampMs, Offset)> {
        let Some(number) = count.checked_sub(1) else { return Ok((TimestampMs::NONE, self.segment.base())) };
        let entry = self.time_entry(number)?;
        let named = self.seek().seek(entry.1, self.len).map_err(as_io)?.header;
        if (named.max_timestamp, named.last_offset()) == entry {
            Ok(entry)
        } else {
            Err(invalid("the time index names another batch"))
        }
    }
}

/// Searches again if retention has removed a segment meanwhile.
fn repeat<T>(log: &LocalLog, mut search: impl FnMut() -> Attempt<T>) -> Attempt<T, ReadError> {
    retry("the segments were deleted during the search", || {
        if log.is_deleted() {
            return Err(ReadError::Deleted.into());
        }
        let start = log.bounds().log_start;
        // A deleted remote file gives the error of an outage.
        let is_deleted = |error: &io::Error| {
            error.kind() == ErrorKind::NotFound
                || RemoteError::is_outage(error) && log.bounds().log_start > start
        };
        search().map_err(|error| match error {
            AttemptError::Failed(error) if is_deleted(&error) => AttemptError::Moved,
            error => error.described(|error| {
                let detail = format!("log {}: {error}", log.id()).into();
                match error.kind() {
                    ErrorKind::InvalidData => ReadError::Damaged { offset: log.bounds().log_start, detail },
                    _ => ReadError::Failed(detail),
                }
            }),
        })
    })
}

/// The first undeleted offset from `from` on, the segments from there on, and the offset after them.
fn segments_from(log: &LocalLog, from: Offset) -> (Offset, Vec<Arc<Segment>>, Offset) {
    log.view(|view| {
        let from = from.max(view.log_start);
        let first = view.segments.partition_point(|segment| segment.base() <= from).saturating_sub(1);
        let segments = if from < view.flushed_end { view.segments[first..].to_vec() } else { Vec::new() };
        (from, segments, view.flushed_end)
    })
}

/// Searches the batches that are in no segment.
fn find_unflushed(
    readers: &Readers,
    log: &LocalLog,
    from: Offset,
    time: TimestampMs,
) -> Attempt<Option<FoundRecord>> {
    let too_old = log.view(|view| view.unsorted.filter(|it| it.time < time && from >= view.flushed_end));
    for batch in log.unflushed(readers, too_old.map_or(from, |it| it.end.max(from))) {
        let batch = batch?;
        // A header may promise a timestamp that no record has, or only a deleted one.
        if (batch.max_timestamp >= time || batch.max_timestamp == TimestampMs::NONE)
            && let Some(found) = find_in_batch(log, &copy_unflushed(readers, log, batch.base)?, from, time)?
        {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// The greatest timestamp of the undeleted records that are in no segment. It skips those that move meanwhile.
fn greatest_unflushed(readers: &Readers, log: &LocalLog) -> Attempt<TimestampMs> {
    let mut greatest = TimestampMs::NONE;
    let end = log.bounds().high_watermark;
    loop {
        let from = log.view(|view| view.log_start.max(view.flushed_end));
        let walked = log.unflushed(readers, from).try_for_each(|batch| {
            greatest = greatest.max(match batch? {
                batch if batch.base >= from => batch.max_timestamp,
                _ => greatest_in_batch(log, &copy_unflushed(readers, log, from)?, from)
                    .map_err(io::Error::from)?,
            });
            Ok(())
        });
        match walked {
            Err(error) if !matches!(error, AttemptError::Moved) || log.is_deleted() => return Err(error),
            Err(_) if from < end => {}
            _ => return Ok(greatest),
        }
    }
}

/// Searches the batch at a position of a segment, if its header allows a match.
fn find_at(
    Search { log, file, .. }: &Search<'_>,
    (at, header): (u64, &BatchHeader),
    from: Offset,
    time: TimestampMs,
) -> io::Result<Option<FoundRecord>> {
    if header.last_offset() < from || (header.max_timestamp < time && !header.lacks_max_timestamp()) {
        return Ok(None);
    }
    let Some(found) = find_in_batch(log, &read_at(file, at, header)?, from, time)? else { return Ok(None) };
    // The CRC does not cover the offset, and a damaged one looks like a gap in a cleaned segment.
    if ends_too_late(&file.segment, header, None, || file.header_at(at + header.length as u64))? {
        return Err(damaged(file));
    }
    Ok(Some(found))
}

fn find_in_batch(
    log: &LocalLog,
    batch: &RecordBatch,
    from: Offset,
    time: TimestampMs,
) -> io::Result<Option<FoundRecord>> {
    let found = open(log, batch, |worker| worker.find_by_time(batch, from, time))?;
    let leader_epoch = batch.header().leader_epoch;
    Ok(found.map(|(offset, timestamp)| FoundRecord { offset, timestamp, leader_epoch }))
}

fn greatest_in_batch(
    log: &LocalLog,
    batch: &RecordBatch,
    from: Offset,
) -> Result<TimestampMs, UnreadableBatch> {
    open(log, batch, |worker| worker.greatest_timestamp(batch, from))
}

/// Runs a search in a batch. Only a compressed batch needs memory, and may wait for it.
fn open<T>(
    log: &LocalLog,
    batch: &RecordBatch,
    mut search: impl FnMut(&mut Worker) -> Result<T, ConvertError>,
) -> Result<T, UnreadableBatch> {
    let workers = &log.readers.workers;
    let header = batch.header();
    let found = match header.compression() {
        Ok(Compression::None) => search(&mut workers.dedicated(0)),
        _ => workers.run_blocking(DECODER_BYTES, search),
    };
    found.map_err(|error| workers.limits().unreadable(header, error))
}

/// Reads a batch that a walk has found intact.
fn read_at(file: &dyn DiskFile, at: u64, header: &BatchHeader) -> io::Result<RecordBatch> {
    let mut bytes = vec![0; header.length];
    let read = file.read_at(&mut bytes, at)?;
    bytes.truncate(read);
    parse(bytes.into())
}

/// A search must not hold the arena while it waits for the workers, because writers hold them while they wait for the arena.
fn copy_unflushed(readers: &Readers, log: &LocalLog, offset: Offset) -> Attempt<RecordBatch> {
    Ok(parse(Bytes::copy_from_slice(&tail::bytes_at(readers, log, offset, 0)?))?)
}

fn parse(bytes: Bytes) -> io::Result<RecordBatch> {
    let batch = RecordBatch::parse(bytes).map_err(|_| invalid("a batch is damaged"))?;
    batch.check_crc().map_err(|_| invalid(WRONG_CRC))?;
    Ok(batch)
}

fn as_io(error: SegmentError) -> io::Error {
    match error {
        SegmentError::Io(error) => error,
        // A search may wait for the disk, but not for the bucket on every thread.
        SegmentError::WouldWait => RemoteError::NotLocal.into(),
        SegmentError::Damaged { .. } => invalid("a batch is damaged"),
    }
}

/// Turns the error `InvalidData` into `false`.
fn is_valid(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Err(error) if error.kind() == ErrorKind::InvalidData => Ok(false),
        result => result.map(|()| true),
    }
}

/// Lets the scrubber examine a segment with damaged batches, and returns the error of the search.
fn damaged(file: &LogFile) -> io::Error {
    file.suspect();
    io::Error::new(ErrorKind::InvalidData, format!("segment {:020} is damaged", file.segment.base().0))
}

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what)
}
