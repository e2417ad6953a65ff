//! Stores the reported outcomes in a file, so that they do not count as memory of the client.

use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Read, Seek, Write},
};

use ottla_client::{Error, Written};
use parking_lot::Mutex;

/// The size of an entry in bytes.
const ENTRY_BYTES: usize = 24;

/// The reported outcome of a record.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The record was not accepted, or the caller stopped waiting.
    Rejected,
    /// The record was accepted, and its delivery dropped. Unless a failure is reported later, it was
    /// delivered.
    Left,
    /// Delivered at this offset, or at an unknown one.
    Delivered(Option<i64>),
    /// Failed, and not in the log.
    No,
    /// Failed, but may be in the log.
    Maybe,
    /// Failed, and the error does not say whether the record may be in the log.
    Unsaid,
}

impl Outcome {
    /// The outcome according to an error.
    pub fn of(error: &Error) -> Self {
        match error.written() {
            Some(Written::No) => Self::No,
            Some(Written::Maybe) => Self::Maybe,
            None => Self::Unsaid,
        }
    }

    fn to_numbers(self) -> (u64, i64) {
        match self {
            Self::Rejected => (0, 0),
            Self::Left => (1, 0),
            Self::Delivered(offset) => (2, offset.unwrap_or(-1)),
            Self::No => (3, 0),
            Self::Maybe => (4, 0),
            Self::Unsaid => (5, 0),
        }
    }

    fn of_numbers(kind: u64, offset: i64) -> io::Result<Self> {
        Ok(match kind {
            0 => Self::Rejected,
            1 => Self::Left,
            2 => Self::Delivered((offset >= 0).then_some(offset)),
            3 => Self::No,
            4 => Self::Maybe,
            5 => Self::Unsaid,
            _ => return Err(io::ErrorKind::InvalidData.into()),
        })
    }
}

/// Identifies a record by its partition, and its number among the records offered to that partition.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RecordId {
    pub partition: i32,
    pub number: u64,
}

/// Stores reported outcomes.
pub struct Ledger {
    file: Mutex<BufWriter<File>>,
}

impl Ledger {
    /// An empty ledger, in an unnamed temporary file.
    ///
    /// # Errors
    /// The file cannot be created.
    pub fn new() -> io::Result<Self> {
        Ok(Self { file: Mutex::new(BufWriter::new(tempfile::tempfile()?)) })
    }

    /// Stores the outcome of a record.
    ///
    /// # Panics
    /// If the disk is full. The run cannot be judged in that case.
    pub fn note(&self, id: RecordId, outcome: Outcome) {
        let (kind, offset) = outcome.to_numbers();
        // Partition and kind are small enough to share one number.
        let head = (id.partition.unsigned_abs() as u64) << 8 | kind;
        let mut entry = [0; ENTRY_BYTES];
        entry[..8].copy_from_slice(&head.to_le_bytes());
        entry[8..16].copy_from_slice(&id.number.to_le_bytes());
        entry[16..].copy_from_slice(&offset.to_le_bytes());
        self.file.lock().write_all(&entry).expect("the ledger can be written");
    }

    /// All entries, in order.
    ///
    /// # Errors
    /// The file cannot be written or read.
    pub fn entries(&self) -> io::Result<Vec<(RecordId, Outcome)>> {
        let mut file = self.file.lock();
        file.flush()?;
        let mut file = file.get_ref();
        file.rewind()?;
        let mut reader = BufReader::new(file);
        let mut entries = Vec::new();
        let mut entry = [0; ENTRY_BYTES];
        loop {
            match reader.read_exact(&mut entry) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(entries),
                Err(error) => return Err(error),
            }
            let number = |at: usize| {
                let mut bytes = [0; 8];
                bytes.copy_from_slice(&entry[at..at + 8]);
                u64::from_le_bytes(bytes)
            };
            let head = number(0);
            let offset = number(16) as i64;
            let id = RecordId { partition: (head >> 8) as i32, number: number(8) };
            entries.push((id, Outcome::of_numbers(head & 0xff, offset)?));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_outcomes_are_read_back() {
        let ledger = Ledger::new().unwrap();
        let outcomes = [
            Outcome::Rejected,
            Outcome::Left,
            Outcome::Delivered(Some(1 << 40)),
            Outcome::Delivered(None),
            Outcome::No,
            Outcome::Maybe,
            Outcome::Unsaid,
        ];
        let noted: Vec<_> = (0..)
            .zip(outcomes)
            .map(|(partition, outcome)| (RecordId { partition, number: 1 << partition }, outcome))
            .collect();
        noted.iter().for_each(|(id, outcome)| ledger.note(*id, *outcome));
        assert_eq!(ledger.entries().unwrap(), noted);
    }
}
