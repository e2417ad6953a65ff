//! Finds records by their timestamps.
//!
//! Timestamps come from clients, so they need not increase. An entry of the time index names the first batch
//! that has a greater timestamp than all batches before it in the segment. So the wanted batch lies after the
//! last entry of the offset index before that batch, and the search reads a few headers only. Records are
//! decompressed only in a batch that can contain the wanted one.
//!
//! The indexes are hints here too. If an entry does not match the batch that it names, the whole segment is
//! searched, and its indexes are rebuilt.
//!
//! Versions up to 0.2.0 stored batches whose header [lacks the greatest timestamp](BatchHeader::lacks_max_timestamp). The time
//! index ignores them. So a search reads on from the last entry before the wanted time, in each segment that was written since.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use bytes::Bytes;
use ottla_records::{BatchHeader, Offset, RecordBatch, TimestampMs, find_by_time, greatest_timestamp};
use ottla_storage::{DiskFile, FoundRecord, Log, ReadError, TimeQuery};

use super::{
    LocalLog,
    content::{SegmentError, ends_too_late, header_at},
    read::{LARGE_BATCH, Readers},
    seek::Seek,
    tail::read_batch,
    view::TailEntry,
};
use crate::segment::{
    Segment,
    files::Part,
    headers::Headers,
    index::{TIME_ENTRY, read_time_entry},
    walk::{Fault, Found, Walk, crc_matches},
};

/// The most memory for the decompressed part of a batch, in bytes.
const DECOMPRESS_MAX: usize = 64 << 20;
/// How often a search begins again because retention has removed the segments that it read.
const ATTEMPTS: usize = 4;

impl Readers {
    /// See [`Log::find_by_time`]. May wait for the disk.
    pub(super) fn find_by_time(
        &self,
        log: &LocalLog,
        wanted: TimeQuery,
    ) -> Result<Option<FoundRecord>, ReadError> {
        repeat(log, || match wanted {
            TimeQuery::AtOrAfter(time) => self.find_at_or_after(log, time),
            TimeQuery::Greatest => match self.greatest(log)? {
                TimestampMs::NONE => Ok(None),
                time => self.find_at_or_after(log, time),
            },
        })
    }

    /// See [`Log::segments`]. May wait for the disk.
    pub(super) fn segments(&self, log: &LocalLog) -> Result<Vec<(Offset, TimestampMs)>, ReadError> {
        repeat(log, || {
            let (segments, log_start, tail_time) =
                log.with(|view| (view.segments.clone(), view.log_start, view.tail_time()));
            let mut found = Vec::with_capacity(segments.len());
            for segment in &segments {
                found.push((segment.base().max(log_start), self.segment_time(log, segment)?));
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
        if let Some(cleaned) = segment.cleaned().filter(|it| it.time != TimestampMs::NONE) {
            return Ok(cleaned.time);
        }
        match self.newest_timestamp(log, segment)? {
            TimestampMs::NONE => self.written_at(segment),
            time => Ok(time),
        }
    }

    /// Whether all records of a segment are older than `limit`. If it was written later, its indexes are no proof: they ignore
    /// batches without a greatest timestamp.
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
        let file = self.files.of(segment, Part::Log)?;
        let young = each_intact_batch(segment, file.as_ref(), |at, header| {
            let is_young = match header.lacks_max_timestamp() {
                true => {
                    greatest_in_batch(read_at(file.as_ref(), at, header)?, Offset::ZERO)
                        .unwrap_or(header.base_timestamp)
                        >= limit
                }
                // Compaction writes segments again, and empty batches, however old the records are.
                false => {
                    header.max_timestamp == TimestampMs::NONE
                        && header.record_count > 0
                        && !segment.has_gaps()
                }
            };
            Ok(is_young.then_some(()))
        })?;
        Ok(young.is_none())
    }

    fn written_at(&self, segment: &Segment) -> io::Result<TimestampMs> {
        self.files.disk().modified(&self.files.path(segment.log(), segment.base(), Part::Log))
    }

    /// The greatest timestamp of a segment; [`TimestampMs::NONE`] if it has none.
    fn newest_timestamp(&self, log: &LocalLog, segment: &Arc<Segment>) -> io::Result<TimestampMs> {
        if let Some(known) = segment.newest_timestamp() {
            return Ok(known);
        }
        let file = self.files.of(segment, Part::Log)?;
        let read = match self.read_newest_timestamp(log, segment, file.as_ref()) {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                self.want_rebuild(log, segment);
                let mut newest = TimestampMs::NONE;
                each_intact_batch(segment, file.as_ref(), |_, header| {
                    newest = newest.max(header.max_timestamp);
                    Ok(None::<()>)
                })?;
                newest
            }
            read => read?,
        };
        segment.set_newest_timestamp(read);
        Ok(read)
    }

    /// Reads the greatest timestamp from the last index entries and the headers after them.
    fn read_newest_timestamp(
        &self,
        log: &LocalLog,
        segment: &Arc<Segment>,
        file: &dyn DiskFile,
    ) -> io::Result<TimestampMs> {
        let indexes = self.open_indexes(segment)?;
        let search = Search::new(log, segment, file, &indexes);
        let last = match search.time_entries().checked_sub(1) {
            None => TimestampMs::NONE,
            Some(last) => search.checked_time_entry(last)?.0,
        };
        let mut newest = last;
        let mut headers = search.headers_after(Offset(i64::MAX))?;
        while let Some((_, header)) = headers.next()? {
            newest = newest.max(header.max_timestamp);
        }
        // The last entry of a closed segment has its greatest timestamp.
        if newest == last { Ok(newest) } else { Err(invalid("the time index does not reach the end")) }
    }

    fn find_at_or_after(&self, log: &LocalLog, time: TimestampMs) -> io::Result<Option<FoundRecord>> {
        let mut from = Offset::ZERO;
        loop {
            let segments;
            let in_tail: Option<TailEntry>;
            (from, segments, in_tail) = log.with(|view| {
                let from = from.max(view.log_start);
                let first = view.segments.partition_point(|segment| segment.base() <= from).saturating_sub(1);
                let segments =
                    if from < view.flushed_end { view.segments[first..].to_vec() } else { Vec::new() };
                let fits = |entry: &&TailEntry| {
                    entry.max_timestamp >= time || entry.max_timestamp == TimestampMs::NONE
                };
                let first = view.tail.partition_point(|entry| entry.next <= from);
                (from, segments, view.tail.range(first..).find(fits).cloned())
            });
            for segment in &segments {
                if (self.newest_timestamp(log, segment)? >= time || self.written_at(segment)? >= time)
                    && let Some(found) = self.find_in_segment(log, segment, from, time)?
                {
                    return Ok(Some(found));
                }
            }
            let Some(entry) = in_tail else { return Ok(None) };
            if let Some(found) = find_in_batch(batch_of(&entry)?, from, time)? {
                return Ok(Some(found));
            }
            // The header promised a timestamp that no record has, or only a deleted one.
            from = entry.next;
        }
    }

    fn find_in_segment(
        &self,
        log: &LocalLog,
        segment: &Arc<Segment>,
        from: Offset,
        time: TimestampMs,
    ) -> io::Result<Option<FoundRecord>> {
        let file = self.files.of(segment, Part::Log)?;
        match self.find_by_index(log, segment, file.as_ref(), from, time) {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                self.want_rebuild(log, segment);
                each_intact_batch(segment, file.as_ref(), |at, header| {
                    find_at(segment, file.as_ref(), (at, header), from, time)
                })
            }
            found => found,
        }
    }

    fn find_by_index(
        &self,
        log: &LocalLog,
        segment: &Arc<Segment>,
        file: &dyn DiskFile,
        from: Offset,
        time: TimestampMs,
    ) -> io::Result<Option<FoundRecord>> {
        let indexes = self.open_indexes(segment)?;
        let search = Search::new(log, segment, file, &indexes);
        let (named, mut headers) = search.begin(from, time)?;
        while let Some((at, header)) = headers.next()? {
            if let Some(found) = find_at(segment, file, (at, &header), from, time)? {
                return Ok(Some(found));
            }
            if named == Some(header.last_offset()) && header.max_timestamp < time {
                return Err(invalid("the time index names a batch with an earlier timestamp"));
            }
        }
        Ok(None)
    }

    /// The greatest timestamp of all records from the log start on.
    fn greatest(&self, log: &LocalLog) -> io::Result<TimestampMs> {
        let (from, segments, tail) = log.with(|view| {
            let from = view.log_start;
            let first = view.segments.partition_point(|segment| segment.base() <= from).saturating_sub(1);
            let segments = if from < view.flushed_end { view.segments[first..].to_vec() } else { Vec::new() };
            let times = view.tail.iter().filter(|entry| entry.base >= from).map(|entry| entry.max_timestamp);
            let cut = view.tail.iter().find(|entry| entry.base < from && from < entry.next).cloned();
            (from, segments, (times.max(), cut))
        });
        let mut greatest = tail.0.unwrap_or(TimestampMs::NONE);
        if let Some(entry) = tail.1 {
            greatest = greatest.max(greatest_in_batch(batch_of(&entry)?, from)?);
        }
        for segment in &segments {
            let in_segment = if segment.base() < from {
                self.greatest_from(log, segment, from)?
            } else {
                self.newest_timestamp(log, segment)?
            };
            greatest = greatest.max(in_segment);
        }
        Ok(greatest)
    }

    /// The greatest timestamp in a segment that begins before the log start.
    fn greatest_from(&self, log: &LocalLog, segment: &Arc<Segment>, from: Offset) -> io::Result<TimestampMs> {
        let file = self.files.of(segment, Part::Log)?;
        match self.greatest_by_index(log, segment, file.as_ref(), from) {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                self.want_rebuild(log, segment);
                let mut greatest = TimestampMs::NONE;
                each_intact_batch(segment, file.as_ref(), |at, header| {
                    if header.last_offset() >= from && header.max_timestamp > greatest {
                        let batch = read_at(file.as_ref(), at, header)?;
                        greatest = greatest.max(greatest_in_batch(batch, from)?);
                    }
                    Ok(None::<()>)
                })?;
                Ok(greatest)
            }
            found => found,
        }
    }

    fn greatest_by_index(
        &self,
        log: &LocalLog,
        segment: &Arc<Segment>,
        file: &dyn DiskFile,
        from: Offset,
    ) -> io::Result<TimestampMs> {
        let indexes = self.open_indexes(segment)?;
        let search = Search::new(log, segment, file, &indexes);
        let mut greatest = TimestampMs::NONE;
        let mut headers = search.headers_after(from)?;
        while let Some((at, header)) = headers.next()? {
            let in_batch = if header.base_offset >= from {
                header.max_timestamp
            } else if header.last_offset() >= from {
                greatest_in_batch(read_at(file, at, &header)?, from)?
            } else {
                continue;
            };
            greatest = greatest.max(in_batch);
        }
        Ok(greatest)
    }

    fn open_indexes(&self, segment: &Segment) -> io::Result<Indexes> {
        let open = |part| match self.files.of(segment, part) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                // Without its batches, the segment was removed.
                self.files.of(segment, Part::Log)?;
                Err(invalid("an index is missing"))
            }
            file => file,
        };
        Ok(Indexes { offsets: open(Part::Index)?, times: open(Part::TimeIndex)? })
    }
}

/// The open index files of a segment.
struct Indexes {
    offsets: Arc<dyn DiskFile>,
    times: Arc<dyn DiskFile>,
}

/// A search in one segment.
struct Search<'a> {
    segment: &'a Segment,
    file: &'a dyn DiskFile,
    times: &'a dyn DiskFile,
    seek: Seek<'a>,
    len: u64,
}

impl<'a> Search<'a> {
    fn new(log: &LocalLog, segment: &'a Segment, file: &'a dyn DiskFile, indexes: &'a Indexes) -> Self {
        let interval = log.settings().index_interval_bytes.into();
        let index = Some(indexes.offsets.as_ref());
        let seek = Seek { segment, log: file, index, may_wait: true, interval };
        Self { segment, file, times: indexes.times.as_ref(), seek, len: segment.len() }
    }

    /// Where to look for the first batch that has this time or a later one. Also returns the last offset of the
    /// batch that the time index names for it.
    fn begin(&self, from: Offset, time: TimestampMs) -> io::Result<(Option<Offset>, Headers<'a>)> {
        let (mut low, mut high) = (0, self.time_entries());
        let entries = high;
        while low < high {
            let middle = low + (high - low) / 2;
            if self.time_entry(middle)?.0 < time { low = middle + 1 } else { high = middle }
        }
        let earlier = low.checked_sub(1).map(|last| self.checked_time_entry(last)).transpose()?;
        let named = if low < entries { Some(self.time_entry(low)?.1) } else { None };
        Ok((named, self.headers_after(earlier.map_or(self.segment.base(), |(_, offset)| offset).max(from))?))
    }

    /// The headers from the last index entry on that is not above `offset`.
    fn headers_after(&self, offset: Offset) -> io::Result<Headers<'a>> {
        let entry = self.seek.entry_before(offset, self.len).map_err(as_io)?;
        let from = |at| Headers::new(self.file, at, self.len).with_gaps(self.segment.has_gaps());
        let Some((last, at)) = entry else { return Ok(from(0)) };
        let named = from(at).next()?;
        if named.is_none_or(|(_, header)| header.last_offset() != last) {
            return Err(invalid("the offset index names another batch"));
        }
        Ok(from(at))
    }

    fn time_entries(&self) -> u64 {
        self.segment.time_index_len() / TIME_ENTRY as u64
    }

    fn time_entry(&self, number: u64) -> io::Result<(TimestampMs, Offset)> {
        let mut entry = [0; TIME_ENTRY];
        if self.times.read_at(&mut entry, number * TIME_ENTRY as u64)? < TIME_ENTRY {
            return Err(invalid("the time index is cut off"));
        }
        let (timestamp, offset) = read_time_entry(self.segment.base(), entry);
        Ok((TimestampMs(timestamp), offset))
    }

    /// An entry of the time index, after comparing it with the batch that it names.
    fn checked_time_entry(&self, number: u64) -> io::Result<(TimestampMs, Offset)> {
        let entry = self.time_entry(number)?;
        let named = self.seek.seek(entry.1, self.len).map_err(as_io)?.header;
        if (named.max_timestamp, named.last_offset()) == entry {
            Ok(entry)
        } else {
            Err(invalid("the time index names another batch"))
        }
    }
}

/// Searches again if retention has removed a segment meanwhile.
fn repeat<T>(log: &LocalLog, mut search: impl FnMut() -> io::Result<T>) -> Result<T, ReadError> {
    for _ in 0..ATTEMPTS {
        if log.is_deleted() {
            return Err(ReadError::Deleted);
        }
        match search() {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                let detail = format!("log {}: {error}", log.id()).into();
                return Err(match error.kind() {
                    ErrorKind::InvalidData => ReadError::Damaged { offset: log.bounds().log_start, detail },
                    _ => ReadError::Failed(detail),
                });
            }
            Ok(found) => return Ok(found),
        }
    }
    Err(ReadError::Failed("the segments were deleted during the search".into()))
}

/// Calls `look` with the position and header of every intact batch, until it returns something.
fn each_intact_batch<T>(
    segment: &Segment,
    file: &dyn DiskFile,
    mut look: impl FnMut(u64, &BatchHeader) -> io::Result<Option<T>>,
) -> io::Result<Option<T>> {
    let mut walk = Walk::new(file, segment.len(), Some(segment.base())).with_gaps(segment.has_gaps());
    while let Some(found) = walk.next()? {
        if let Found::Batch { at, header, fault: None | Some(Fault::Offset { .. }) } = found
            && let Some(found) = look(at, &header)?
        {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Searches the batch at a position of a segment, if its header allows a match.
fn find_at(
    segment: &Segment,
    file: &dyn DiskFile,
    (at, header): (u64, &BatchHeader),
    from: Offset,
    time: TimestampMs,
) -> io::Result<Option<FoundRecord>> {
    if header.last_offset() < from || (header.max_timestamp < time && !header.lacks_max_timestamp()) {
        return Ok(None);
    }
    let Some(found) = find_in_batch(read_at(file, at, header)?, from, time)? else { return Ok(None) };
    // The CRC does not cover the offset, and a damaged one looks like a gap in a cleaned segment.
    if ends_too_late(segment, header, None, || header_at(segment, file, at + header.length as u64))? {
        return Err(invalid("a batch overlaps the next batch or segment"));
    }
    Ok(Some(found))
}

fn find_in_batch(batch: RecordBatch, from: Offset, time: TimestampMs) -> io::Result<Option<FoundRecord>> {
    let found = find_by_time(&batch, from, time, DECOMPRESS_MAX).map_err(io::Error::other)?;
    let leader_epoch = batch.header().leader_epoch;
    Ok(found.map(|(offset, timestamp)| FoundRecord { offset, timestamp, leader_epoch }))
}

fn greatest_in_batch(batch: RecordBatch, from: Offset) -> io::Result<TimestampMs> {
    greatest_timestamp(&batch, from, DECOMPRESS_MAX).map_err(io::Error::other)
}

/// Reads a batch of a segment, and checks its CRC.
fn read_at(file: &dyn DiskFile, at: u64, header: &BatchHeader) -> io::Result<RecordBatch> {
    // A damaged header may claim any length, so check the batch before allocating that much memory.
    if header.length > LARGE_BATCH && !crc_matches(|buf, at| file.read_at(buf, at), at, header)? {
        return Err(invalid("a batch does not match its CRC"));
    }
    let mut bytes = vec![0; header.length];
    let read = file.read_at(&mut bytes, at)?;
    bytes.truncate(read);
    parse(bytes.into())
}

fn batch_of(entry: &TailEntry) -> io::Result<RecordBatch> {
    parse(match &entry.bytes {
        Some(bytes) => bytes.clone(),
        None => read_batch(entry)?,
    })
}

fn parse(bytes: Bytes) -> io::Result<RecordBatch> {
    let batch = RecordBatch::parse(bytes).map_err(|_| invalid("a batch is damaged"))?;
    batch.check_crc().map_err(|_| invalid("a batch does not match its CRC"))?;
    Ok(batch)
}

fn as_io(error: SegmentError) -> io::Error {
    match error {
        SegmentError::Io(error) => error,
        SegmentError::WouldWait | SegmentError::Damaged { .. } => invalid("a batch is damaged"),
    }
}

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what)
}
