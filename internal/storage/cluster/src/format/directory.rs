//! The directory of an object: which batches of which logs it has, and where.

use bytes::{Buf, BufMut, Bytes};
use ottla_records::{
    BatchHeader, LeaderEpoch, LogId, Offset, Outcome, TimestampMs,
    batch::ATTRIBUTES_AT,
    batch::HEADER_SIZE,
    crc::{crc32c_append, crc32c_join},
};
use ottla_storage::Aborted;

use super::{FormatError, decode, encode, get_aborted, get_list, put_aborted, put_list};

/// Below this length, computing a CRC is faster than joining a known one.
const JOINED_CRC_MIN: usize = 8 << 10;

/// Consecutive batches of one log in an object. Merging joins runs, but never splits one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Run {
    /// Its first offset.
    pub base: Offset,
    /// The offset after its last one.
    pub next: Offset,
    /// Its greatest timestamp, or -1.
    pub max_time: TimestampMs,
    /// The leader epoch of its last batch.
    pub epoch: LeaderEpoch,
    /// Its position in the object.
    pub at: u32,
    /// Its length.
    pub len: u32,
    /// The CRC-32C of its bytes.
    pub crc: u32,
}

impl Run {
    /// Runs are joined up to this length. A consumer that needs one batch gets its whole run from the bucket.
    pub const LEN_MAX: u32 = 512 << 10;

    /// Its bytes within the object.
    pub fn range(&self) -> std::ops::Range<usize> {
        self.at as usize..self.at as usize + self.len as usize
    }
}

/// A batch that the next owner of its log must know, because it changes a producer or a transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Note {
    pub log: LogId,
    pub header: BatchHeader,
    /// The outcome, if it is a marker.
    pub outcome: Option<Outcome>,
}

/// The index at the end of an object.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Directory {
    /// The runs, sorted by log and offset. They fill the object without gaps.
    pub runs: Vec<(LogId, Run)>,
    /// In a fresh object: the batches of transactions, and the last batches of each producer.
    pub notes: Vec<Note>,
    /// In a segment: the aborted transactions whose markers it has.
    pub aborted: Vec<Aborted>,
}

impl Directory {
    /// The last bytes of an object, after its directory.
    pub fn tail(directory: &[u8]) -> Bytes {
        [&(directory.len() as u32).to_be_bytes()[..], b"OTTL"].concat().into()
    }

    /// The length of all runs.
    pub fn size(&self) -> u32 {
        self.runs.last().map_or(0, |(_, run)| run.at + run.len)
    }

    /// The CRC-32C of all runs. `None` if they are so short that reading them is faster.
    pub(crate) fn crc(&self) -> Option<u32> {
        (self.size() as usize >= self.runs.len() * JOINED_CRC_MIN)
            .then(|| self.runs.iter().fold(0, |crc, (_, run)| crc32c_join(crc, run.crc, run.len as usize)))
    }

    /// Adds a run behind the others. Its `at` and `crc` are ignored. It joins the previous run if it continues it.
    pub fn push(&mut self, log: LogId, run: Run, bytes: &[u8]) {
        self.add(log, run, |before| crc32c_append(before, bytes));
    }

    /// The same for a run whose `crc` is known. The bytes of a long one are not read again.
    pub(crate) fn push_checked(&mut self, log: LogId, run: Run, bytes: &[u8]) {
        if bytes.len() < JOINED_CRC_MIN {
            return self.push(log, run, bytes);
        }
        self.add(log, run, |before| crc32c_join(before, run.crc, bytes.len()));
    }

    /// The same for one batch, which has this CRC in its header.
    pub(crate) fn push_batch(&mut self, log: LogId, run: Run, batch: &[u8], crc: u32) {
        if batch.len() < JOINED_CRC_MIN {
            return self.push(log, run, batch);
        }
        let (head, covered) = batch.split_at(ATTRIBUTES_AT);
        self.add(log, run, |before| crc32c_join(crc32c_append(before, head), crc, covered.len()));
    }

    /// `crc` continues a CRC over the bytes of the run.
    fn add(&mut self, log: LogId, run: Run, crc: impl FnOnce(u32) -> u32) {
        match self.runs.last_mut() {
            Some((last_log, last))
                if *last_log == log && last.next == run.base && last.len + run.len <= Run::LEN_MAX =>
            {
                last.next = run.next;
                last.max_time = last.max_time.max(run.max_time);
                last.epoch = run.epoch;
                last.len += run.len;
                last.crc = crc(last.crc);
            }
            _ => self.runs.push((log, Run { at: self.size(), crc: crc(0), ..run })),
        }
    }

    /// Its bytes.
    pub fn encode(&self) -> Bytes {
        encode(|out| {
            put_list(out, &self.runs, |out, (log, run)| {
                out.put_u64(log.0);
                [run.base.0, run.next.0, run.max_time.0].into_iter().for_each(|number| out.put_i64(number));
                out.put_i32(run.epoch.0);
                out.put_u32(run.len);
                out.put_u32(run.crc);
            });
            put_list(out, &self.notes, |out, note| {
                out.put_u64(note.log.0);
                out.put_slice(&note.header.to_bytes());
                out.put_u8(note.outcome.map_or(0, |outcome| 1 + u8::from(outcome == Outcome::Commit)));
            });
            put_list(out, &self.aborted, put_aborted);
        })
    }

    /// Reads a directory.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes, |input| {
            let mut at = 0_u32;
            let runs = get_list(input, |input| {
                let log = LogId(input.try_get_u64()?);
                let run = Run {
                    base: Offset(input.try_get_i64()?),
                    next: Offset(input.try_get_i64()?),
                    max_time: TimestampMs(input.try_get_i64()?),
                    epoch: LeaderEpoch(input.try_get_i32()?),
                    at,
                    len: input.try_get_u32()?,
                    crc: input.try_get_u32()?,
                };
                let is_valid = run.len > 0 && (Offset::ZERO..run.next).contains(&run.base);
                at = at.checked_add(run.len).filter(|_| is_valid).ok_or(FormatError::Damaged)?;
                Ok((log, run))
            })?;
            Ok(Self { runs, notes: get_list(input, get_note)?, aborted: get_list(input, get_aborted)? })
        })
    }
}

fn get_note(input: &mut &[u8]) -> Result<Note, FormatError> {
    let log = LogId(input.try_get_u64()?);
    let header = BatchHeader::parse(input).map_err(|_| FormatError::Damaged)?;
    input.advance(HEADER_SIZE);
    let outcome = match input.try_get_u8()? {
        0 => None,
        1 => Some(Outcome::Abort),
        2 => Some(Outcome::Commit),
        _ => return Err(FormatError::Damaged),
    };
    Ok(Note { log, header, outcome })
}
