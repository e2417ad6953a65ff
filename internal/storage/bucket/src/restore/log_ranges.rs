//! Follows the first and the last offset of each log through a chain, without writing a file.

use std::{
    collections::HashMap,
    io::{self, ErrorKind},
    mem,
    ops::Range,
    path::Path,
};

use ottla_records::{BatchHeader, LogId, Offset};
use ottla_storage::gaps::Gaps;
use ottla_storage_files::checkpoint::{Checkpoint, decode_frames};

use crate::cuts::{FileKind, Item};

#[derive(Default)]
pub(super) struct LogRanges {
    /// The bytes of the base's checkpoint, until they are complete.
    checkpoint: Vec<u8>,
    ranges: HashMap<LogId, Range<Offset>>,
}

impl LogRanges {
    /// Input that is invalid fails with `InvalidData`.
    pub(super) fn follow(&mut self, item: &Item<'_>) -> io::Result<()> {
        if !matches!(item, Item::File { .. }) && !self.checkpoint.is_empty() {
            self.apply_checkpoint()?;
        }
        match *item {
            Item::File { kind: FileKind::Checkpoint, at, bytes } => {
                self.checkpoint.truncate(at as usize);
                self.checkpoint.extend_from_slice(bytes);
            }
            Item::LogStart { log, offset } => {
                let range = self.range(log);
                range.start = range.start.max(offset);
            }
            Item::Batches { log, mut bytes } => {
                while !bytes.is_empty() {
                    let damaged = || invalid(format!("a batch of log {log} is damaged"));
                    let header = BatchHeader::parse(bytes).map_err(|_| damaged())?;
                    bytes = bytes.get(header.length..).ok_or_else(damaged)?;
                    self.range(log).end = header.next_offset();
                }
            }
            Item::Hole { log, ref offsets } => self.range(log).end = offsets.end,
            _ => {}
        }
        Ok(())
    }

    /// The number of offsets in a log, without its gaps. Compaction and transactions leave some without a record.
    pub(super) fn offsets(&self, log: LogId, gaps: &Gaps) -> u64 {
        self.ranges.get(&log).map_or(0, |it| gaps.records(it.start.0..it.end.0).cast_unsigned())
    }

    fn range(&mut self, log: LogId) -> &mut Range<Offset> {
        self.ranges.entry(log).or_insert(Offset::ZERO..Offset::ZERO)
    }

    fn apply_checkpoint(&mut self) -> io::Result<()> {
        let bytes = mem::take(&mut self.checkpoint);
        let mut checkpoint = Checkpoint::default();
        decode_frames(&bytes, Path::new("checkpoint"), |_, frame| checkpoint.apply(frame))
            .map_err(|error| invalid(error.to_string()))?;
        for (id, log) in checkpoint.logs.iter() {
            self.ranges.insert(*id, log.log_start..log.unsorted.map_or(log.flushed_end, |it| it.end));
        }
        Ok(())
    }
}

fn invalid(what: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what)
}
