//! Checks the batches of a segment, and compares its indexes with them. The scrubber and `ottla storage check` share this.

use std::{io, ops::Range, sync::Arc};

use ottla_records::{BatchHeader, Offset, TimestampMs};
use ottla_storage::{BLOCK, DiskFile, LogSettings};

use super::{
    cleaned::has_gap,
    digest::{BatchList, Digest},
    index::{OFFSET_ENTRY, TIME_ENTRY, entries_before, read_offset_entry, read_time_entry},
    names::Part,
    walk::{Fault, Found, Walk, crc_matches},
};

/// Describes a missing `.cleaned` file.
pub const LOST_CLEANED: &str = "it is missing, so the gaps in its segment look like damage";

/// The entries of an index file, of `N` bytes each.
pub struct Entries<'a, const N: usize> {
    file: &'a dyn DiskFile,
    len: u64,
    at: u64,
    window: Vec<[u8; N]>,
    used: usize,
}

impl<'a, const N: usize> Entries<'a, N> {
    const WINDOW: usize = 4096;

    /// Iterates over the entries in the first `len` bytes of a file.
    pub fn new(file: &'a dyn DiskFile, len: u64) -> Self {
        Self { file, len, at: 0, window: Vec::new(), used: 0 }
    }

    /// The next entry; `None` at the end.
    #[expect(clippy::should_implement_trait, reason = "a read can fail")]
    pub fn next(&mut self) -> io::Result<Option<[u8; N]>> {
        if self.used == self.window.len() {
            let left = usize::try_from((self.len - self.at) / N as u64).unwrap_or(Self::WINDOW);
            let mut bytes = vec![0; left.min(Self::WINDOW) * N];
            let read = self.file.read_at(&mut bytes, self.at)?;
            self.window = bytes[..read].as_chunks::<N>().0.to_vec();
            self.used = 0;
            self.at += (self.window.len() * N) as u64;
        }
        let entry = self.window.get(self.used).copied();
        self.used += usize::from(entry.is_some());
        Ok(entry)
    }

    /// The number of bytes after the last whole entry.
    pub fn rest(&self) -> u64 {
        self.len % N as u64
    }
}

/// A segment to verify, and what is known about it.
#[derive(Clone)]
pub struct SegmentToVerify {
    pub base: Offset,
    /// The offset after the last record, if known.
    pub end: Option<Offset>,
    /// Whether it is known to be closed. Its time index must then reach as far as its offset index. The entry for the last
    /// batches may be missing, because a restore closes segments that it has not downloaded.
    pub is_closed: bool,
    /// Whether it is known that compaction has written it.
    pub is_cleaned: bool,
    pub digest: Option<Digest>,
    /// The `.log`, `.index` and `.timeindex`. Any file with a length of 0 can stand for a missing index.
    pub files: [Arc<dyn DiskFile>; 3],
    /// How many bytes of each file are valid.
    pub lens: [u64; 3],
    /// The topic's `index.interval.bytes`.
    pub interval: u64,
}

/// A fault in a file of a segment.
pub struct Finding {
    pub part: Part,
    /// The position in the file.
    pub at: Option<u64>,
    pub what: String,
    /// The offsets that need a repair; `None` for an index that the broker rebuilds. Of several faults in a row, the last one has
    /// the offsets of all.
    pub offsets: Option<Range<Offset>>,
}

impl SegmentToVerify {
    /// Reads the whole segment. Returns the number of its batches.
    pub fn verify(&self, report: &mut dyn FnMut(Finding)) -> io::Result<u64> {
        let &Self { base, end, lens: [len, index_len, times_len], .. } = self;
        let [log, index, times] = &self.files;
        let mut offsets = IndexChecker::<OFFSET_ENTRY>::new(index.as_ref(), index_len, Part::Index);
        let mut stamps = IndexChecker::<TIME_ENTRY>::new(times.as_ref(), times_len, Part::TimeIndex);
        let mut list = BatchList::new(base, self.digest, Some(index.clone()));
        if !list.is_intact()? && list.is_wrong() {
            offsets.fault = Some("it does not match the CRC in the `.cleaned` file");
        }
        let mut walk = Walk::new(log.as_ref(), len, Some(base)).with_gaps(self.is_cleaned).with_list(list);
        let mut uncleaned_end = end.filter(|_| !self.is_cleaned);
        let mut batches = 0;
        let mut digest = Digest::EMPTY;
        let mut newest = TimestampMs::NONE;
        let mut is_whole = true;
        let mut indexed_newest = TimestampMs::NONE;
        // The offsets after the last intact batch, and after the one before it.
        let mut next = base;
        let mut earlier = base;
        // The latest fault. It waits for the next intact batch, which tells the lost offsets.
        let mut pending = None;
        let lost =
            |(at, what), offsets| Finding { part: Part::Log, at: Some(at), what, offsets: Some(offsets) };
        while let Some(found) = walk.next()? {
            let fault = match found {
                // Without a checkpoint, nothing says where the last segment ends.
                Found::Gap { at, .. } if end.is_none() && is_padding(log.as_ref(), at, len)? => continue,
                Found::Gap { at, until, what } => {
                    offsets.skip(|entry| read_offset_entry(base, entry).1 < until)?;
                    stamps.damaged = true;
                    (at, format!("{what}; {} bytes after offset {} are lost", until - at, next.0 - 1))
                }
                Found::Batch { at, header, fault } => {
                    if matches!(fault, Some(Fault::Offset { .. })) {
                        // The first wrong offset may be a gap.
                        if let Some(end) = uncleaned_end.take()
                            && has_gap(log.as_ref(), base, end)?
                        {
                            report(self.wrong_state(LOST_CLEANED));
                            return Self { is_cleaned: true, ..self.clone() }.verify(report);
                        }
                        // Between gaps, the previous batch may be the one with the wrong offset.
                        next = if self.is_cleaned { earlier } else { next };
                    }
                    batches += 1;
                    offsets.match_offset(base, at, &header, fault)?;
                    stamps.match_time(base, &header, fault)?;
                    let Some(what) = describe(&header, fault) else {
                        if let Some(fault) = pending.take() {
                            report(lost(fault, next..header.base_offset));
                        }
                        digest.add(base, at, &header);
                        earlier = next;
                        next = header.next_offset();
                        newest = newest.max(header.max_timestamp);
                        if at > 0 && offsets.last == at {
                            indexed_newest = newest;
                        }
                        continue;
                    };
                    (at, what)
                }
            };
            is_whole = false;
            if let Some(fault) = pending.replace(fault) {
                report(lost(fault, next..next));
            }
        }
        let end = end.unwrap_or(next);
        let wrong_end =
            || (end != next).then(|| (len, format!("it ends at offset {next}, but {end} was expected")));
        if let Some(fault) = pending.or_else(wrong_end) {
            report(lost(fault, if next > end { earlier..end } else { next..end }));
        } else if is_whole && self.digest.is_some_and(|stored| stored != digest) {
            offsets.fault = None;
            report(self.wrong_state("it belongs to another version of its segment"));
        }
        if self.is_closed && stamps.newest < indexed_newest {
            stamps.fault = Some("it lacks the greatest timestamp");
        }
        offsets.finish(self.interval)?.into_iter().chain(stamps.finish(u64::MAX)?).for_each(report);
        Ok(batches)
    }

    /// Whether a reader certainly gets from the index to the batch with `offset`. A damaged header on the way prevents that.
    pub fn leads_to(&self, offset: Offset) -> io::Result<bool> {
        let &Self { base, lens: [len, index_len, _], .. } = self;
        let [log, index, _] = &self.files;
        let mut entry = [0; OFFSET_ENTRY];
        let before = entries_before(|buf, at| index.read_at(buf, at), index_len, base, offset, len)?;
        if let Some(last) = before.checked_sub(1) {
            index.read_at(&mut entry, last * OFFSET_ENTRY as u64)?;
        }
        let mut headers = Walk::headers(log.as_ref(), read_offset_entry(base, entry).1, len);
        loop {
            match headers.next_header() {
                Ok(Some((_, header))) if header.next_offset() <= offset => {}
                Ok(Some((at, header))) => {
                    // No CRC covers the offsets, so the next header must confirm them.
                    let fits = header.base_offset <= offset && headers.next_header().is_ok();
                    return Ok(fits && crc_matches(log.as_ref(), at, &header)?);
                }
                Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
                Ok(None) | Err(_) => return Ok(false),
            }
        }
    }

    fn wrong_state(&self, what: &str) -> Finding {
        let offsets = Some(self.base..self.end.unwrap_or(self.base));
        Finding { part: Part::Cleaned, at: None, what: what.into(), offsets }
    }
}

fn describe(header: &BatchHeader, fault: Option<Fault>) -> Option<String> {
    match fault? {
        Fault::Crc => Some(format!(
            "the batch with offsets {} to {} does not match its CRC",
            header.base_offset,
            header.last_offset()
        )),
        Fault::Offset { expected } => {
            Some(format!("a batch begins at offset {}, but {expected} was expected", header.base_offset))
        }
    }
}

/// Compares an index with the batches of its log, while the log is read in order.
struct IndexChecker<'a, const N: usize> {
    part: Part,
    entries: Entries<'a, N>,
    next: Option<[u8; N]>,
    begun: bool,
    /// The position of the next entry in bytes.
    at: u64,
    /// The first wrong entry, with its position.
    wrong: Option<(u64, String)>,
    wrong_count: u64,
    /// The position of the last batch seen.
    batch: u64,
    /// The position of the last indexed batch, and the largest distance so far between indexed batches.
    last: u64,
    longest: u64,
    /// Whether an entry may refer to a damaged part of the log.
    damaged: bool,
    /// The timestamp of the last entry of a time index.
    newest: TimestampMs,
    /// A fault of the index as a whole.
    fault: Option<&'static str>,
}

impl<'a, const N: usize> IndexChecker<'a, N> {
    fn new(file: &'a dyn DiskFile, len: u64, part: Part) -> Self {
        Self {
            part,
            fault: None,
            newest: TimestampMs::NONE,
            entries: Entries::new(file, len),
            next: None,
            begun: false,
            at: 0,
            wrong: None,
            wrong_count: 0,
            batch: 0,
            last: 0,
            longest: 0,
            damaged: false,
        }
    }

    fn peek(&mut self) -> io::Result<Option<[u8; N]>> {
        if !self.begun {
            self.next = self.entries.next()?;
            self.begun = true;
        }
        Ok(self.next)
    }

    fn advance(&mut self) {
        self.begun = false;
        self.at += N as u64;
    }

    fn is_wrong(&mut self, what: impl FnOnce() -> String) {
        let at = self.at;
        self.wrong.get_or_insert_with(|| (at, what()));
        self.wrong_count += 1;
    }

    /// Skips the entries for which `within` is true.
    fn skip(&mut self, within: impl Fn([u8; N]) -> bool) -> io::Result<()> {
        while self.peek()?.is_some_and(&within) {
            self.advance();
        }
        Ok(())
    }

    /// Whether the index ends too early. The segment may have been written with a larger interval than the topic's, which came
    /// from the broker's configuration or has changed since. So only the distances between its own entries are proof.
    fn lacks_last_entries(&self, interval: u64) -> bool {
        let rest = self.batch.saturating_sub(self.last);
        // A start completes an index with the default interval, because it knows no settings yet.
        rest > interval.max(LogSettings::default().index_interval_bytes.into())
            && (1..=rest).contains(&self.longest)
    }

    /// Returns the first fault of the index after the whole log was read. Up to `interval` bytes need no entry.
    fn finish(mut self, interval: u64) -> io::Result<Option<Finding>> {
        while self.peek()?.is_some() {
            if !self.damaged {
                self.is_wrong(|| "it refers to no batch of the log".into());
            }
            self.advance();
        }
        let (at, what) = if let Some((at, what)) = self.wrong {
            let more = if self.wrong_count > 1 {
                format!(" ({} such entries)", self.wrong_count)
            } else {
                String::new()
            };
            (at, format!("an entry is wrong: {what}{more}"))
        } else if self.entries.rest() > 0 {
            (self.at, format!("{} bytes after the last entry are not a complete entry", self.entries.rest()))
        } else if self.lacks_last_entries(interval) {
            (self.at, format!("there is no entry between positions {} and {}", self.last, self.batch))
        } else if let Some(what) = self.fault {
            (self.at, what.into())
        } else {
            return Ok(None);
        };
        Ok(Some(Finding { part: self.part, at: Some(at), what, offsets: None }))
    }
}

impl IndexChecker<'_, OFFSET_ENTRY> {
    fn match_offset(
        &mut self,
        base: Offset,
        at: u64,
        header: &BatchHeader,
        fault: Option<Fault>,
    ) -> io::Result<()> {
        while let Some(entry) = self.peek()? {
            let (offset, position) = read_offset_entry(base, entry);
            if position > at {
                break;
            }
            if position < at || position == 0 {
                self.is_wrong(|| format!("no indexed batch begins at position {position}"));
            } else if fault.is_none() && offset != header.last_offset() {
                let last = header.last_offset();
                self.is_wrong(|| format!("it says offset {offset} for a batch that ends at offset {last}"));
            } else {
                self.longest = self.longest.max(at - self.last);
                self.last = at;
            }
            self.advance();
        }
        self.batch = at;
        Ok(())
    }
}

impl IndexChecker<'_, TIME_ENTRY> {
    fn match_time(&mut self, base: Offset, header: &BatchHeader, fault: Option<Fault>) -> io::Result<()> {
        while let Some(entry) = self.peek()? {
            let (time, offset) = read_time_entry(base, entry);
            if offset > header.last_offset() {
                break;
            }
            self.newest = TimestampMs(time);
            let same = offset == header.last_offset() && time == header.max_timestamp.0;
            if !same && fault.is_none() && !(self.damaged && offset < header.base_offset) {
                self.is_wrong(|| format!("no batch ends at offset {offset} with timestamp {time}"));
            }
            self.advance();
        }
        self.damaged = fault.is_some();
        Ok(())
    }
}

/// Whether a file of this length has only zeros from a position on.
pub fn is_padding(file: &dyn DiskFile, from: u64, len: u64) -> io::Result<bool> {
    let mut bytes = [0; BLOCK];
    for at in (from..len).step_by(BLOCK) {
        let read = file.read_at(&mut bytes[..(len - at).min(BLOCK as u64) as usize], at)?;
        if bytes[..read].iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}
