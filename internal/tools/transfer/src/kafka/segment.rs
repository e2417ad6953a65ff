//! Reads the batches of one `.log` file or snapshot. Messages of the formats 0 and 1 become batches.

use std::{fs::File, io, ops::Range, os::unix::fs::FileExt, path::Path};

use bytes::Bytes;
use ottla_records::{
    BatchHeader, BatchMut, Compression, ConvertError, FetchedMessages, Offset, RecordBatch,
    batch::{APPEND_TIME_FLAG, HEADER_SIZE, LENGTH_AT, LENGTH_EXCLUDES, MAGIC, MAGIC_AT},
    is_message_set, recompress,
};

use super::{EPOCH_MAX, NUMBER_MAX, fields::Fields};

/// The largest batch, in bytes. Ottla stores no larger one.
pub(super) const BATCH_MAX: usize = 64 << 20;
/// How many bytes to read at a time.
const WINDOW: usize = 256 << 10;
/// The most bytes whose CRC the search for intact batches checks in vain. A file may look like a batch everywhere.
const SEARCH_MAX: usize = 256 << 20;

/// The next part of a file.
pub(super) enum Item {
    /// An intact batch.
    Batch(RecordBatch),
    /// The bytes from this position on are unusable, and an interrupted write does not explain that.
    Damage(u64),
    /// Nothing intact follows this position. A crash leaves such an end.
    Torn(u64),
}

/// A file that is being read.
pub(super) struct SegmentReader {
    file: File,
    len: u64,
    at: u64,
    /// The offsets that later batches may have.
    pub(super) offsets: Range<Offset>,
    window: Bytes,
    window_at: u64,
    searched: usize,
}

impl SegmentReader {
    /// Opens a segment that begins at `base`. The next one begins at `end`.
    pub(super) fn open(path: &Path, base: Offset, end: Option<Offset>) -> io::Result<Self> {
        let file = super::log_dir::open(path)?;
        // No CRC covers the offset of a batch, but Kafka's indexes limit it.
        let offsets = base..end.unwrap_or(base.plus(1 << 31));
        Ok(Self {
            len: file.metadata()?.len(),
            file,
            at: 0,
            offsets,
            window: Bytes::new(),
            window_at: 0,
            searched: 0,
        })
    }

    /// `None` at the end, or if only the zeros of a preallocated file follow.
    pub(super) fn next(&mut self) -> io::Result<Option<Item>> {
        let at = self.at;
        if at >= self.len {
            return Ok(None);
        }
        let head = self.bytes(at, HEADER_SIZE)?;
        let size = head.get(LENGTH_AT..).and_then(|it| usize::try_from(Fields(it).i32()?).ok());
        let size = size.map(|it| it + LENGTH_EXCLUDES).filter(|it| *it as u64 <= self.len - at).unwrap_or(0);
        let parsed =
            if size > BATCH_MAX { Err(ConvertError::Memory) } else { parse(&self.bytes(at, size)?, size) };
        match parsed {
            Ok((batch, size)) => {
                self.at += size as u64;
                if !self.fits(batch.header()) || self.has_wrong_offset(batch.header())? {
                    return Ok(Some(Item::Damage(at)));
                }
                self.offsets.start = batch.header().next_offset();
                Ok(Some(Item::Batch(batch)))
            }
            Err(error) => {
                let is_blank = self.search()?;
                let is_damage =
                    self.at < self.len || self.searched > SEARCH_MAX || error == ConvertError::Memory;
                Ok(if is_damage { Some(Item::Damage(at)) } else { (!is_blank).then_some(Item::Torn(at)) })
            }
        }
    }

    fn fits(&self, header: &BatchHeader) -> bool {
        header.base_offset >= self.offsets.start
            && (0..i32::MAX).contains(&header.last_offset_delta)
            && header.next_offset() <= self.offsets.end
            && header.leader_epoch.0 <= EPOCH_MAX
            && header.producer_id.0 <= NUMBER_MAX
    }

    /// Whether a batch claims a gap before it, while the next batch continues as if there were none.
    fn has_wrong_offset(&mut self, header: &BatchHeader) -> io::Result<bool> {
        let without_gap = self.offsets.start.plus(i64::from(header.last_offset_delta) + 1);
        Ok(header.base_offset > self.offsets.start
            && BatchHeader::parse(&self.bytes(self.at, HEADER_SIZE)?)
                .is_ok_and(|next| next.base_offset == without_gap))
    }

    /// Moves to the next intact batch, or to the end. Returns whether it has passed only zeros.
    fn search(&mut self) -> io::Result<bool> {
        static ZEROS: [u8; 1024] = [0; 1024];
        let from = self.at;
        let mut is_blank = true;
        while self.at < self.len && self.searched <= SEARCH_MAX {
            let bytes = self.bytes(self.at, ZEROS.len())?;
            if bytes.starts_with(&ZEROS) {
                self.at += (ZEROS.len() - MAGIC_AT) as u64;
                continue;
            }
            if let Ok(header) = BatchHeader::parse(&bytes)
                && self.at > from
                && self.fits(&header)
                && header.length <= BATCH_MAX
            {
                if self
                    .bytes(self.at, header.length)?
                    .get(..header.length)
                    .is_some_and(|it| header.crc_matches(it))
                {
                    return Ok(false);
                }
                self.searched += header.length;
            }
            let later = bytes.iter().take(ZEROS.len()).skip(MAGIC_AT + 1);
            let step = 1 + later.take_while(|byte| **byte != MAGIC as u8).count();
            is_blank &= ZEROS.starts_with(&bytes[..step]);
            self.at += step as u64;
        }
        self.at = self.len;
        Ok(is_blank)
    }

    /// The bytes from `at` on: at least `wanted`, unless the file ends first. `at` never decreases.
    fn bytes(&mut self, at: u64, wanted: usize) -> io::Result<Bytes> {
        if (at + wanted as u64).min(self.len) > self.window_at + self.window.len() as u64 {
            let mut window = vec![0; (self.len - at).min(wanted.max(WINDOW) as u64) as usize];
            self.file.read_exact_at(&mut window, at)?;
            self.window = window.into();
            self.window_at = at;
        }
        Ok(self.window.slice((at - self.window_at) as usize..))
    }
}

/// The batch at the start of `bytes`, and how many bytes it stands for. The first batch or message has `size` bytes.
fn parse(bytes: &Bytes, size: usize) -> Result<(RecordBatch, usize), ConvertError> {
    let Some(attributes) = bytes.get(MAGIC_AT + 1).filter(|_| is_message_set(bytes)).map(|it| i16::from(*it))
    else {
        let batch = RecordBatch::parse(bytes.slice(..size))?;
        batch.check_crc()?;
        return Ok((batch, size));
    };
    // A batch has only one append time, so such a message is not joined with the next ones.
    let has_append_time = attributes & APPEND_TIME_FLAG != 0;
    let messages = FetchedMessages::new(if has_append_time { &bytes[..size] } else { bytes })?;
    let (batch, size) = messages.to_batch(BATCH_MAX)?;
    let mut converted = Vec::from(recompress(&batch, Compression::from_attributes(attributes)?, BATCH_MAX)?);
    if has_append_time {
        BatchMut::parse(&mut converted)?.set_append_time(batch.header().max_timestamp);
    }
    Ok((RecordBatch::parse(converted.into())?, size))
}
