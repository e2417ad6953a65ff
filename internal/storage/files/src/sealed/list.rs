//! The list of sealed files, and the part of them that each log needs. The checkpoint stores both. There is no I/O here.

use ottla_records::{Offset, TimestampMs};

/// A WAL file that holds unsorted records.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SealedFile {
    pub sequence: u64,
    /// The number in its name.
    pub number: u64,
    /// Its length in bytes.
    pub len: u64,
    /// The number of its directory, which is the sequence of the first file that was sealed with it.
    pub directory: u64,
}

/// The records of a log that are only in sealed files. They begin where its segments end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Unsorted {
    /// The offset after the last record.
    pub end: Offset,
    /// The length of the batches.
    pub bytes: u64,
    /// No batch lies in a file with a lower sequence.
    pub first_file: u64,
    /// The sequence of the file with the last batch.
    pub last_file: u64,
    /// No batch has a greater timestamp. A batch without timestamps counts by the time of its append.
    pub time: TimestampMs,
}

impl Unsorted {
    /// The unsorted records after one more batch, which ends at `end`.
    pub fn with_batch(before: Option<Self>, end: Offset, len: u64, file: u64, time: TimestampMs) -> Self {
        let before = before.unwrap_or(Self { end, bytes: 0, first_file: file, last_file: file, time });
        Self { end, bytes: before.bytes + len, last_file: file, time: time.max(before.time), ..before }
    }
}

/// Those of `files` that may hold a batch of these logs.
pub fn needed_files(files: &[SealedFile], mut logs: Vec<Unsorted>) -> Vec<SealedFile> {
    logs.sort_by_key(|log| log.first_file);
    let mut logs = logs.into_iter().peekable();
    let mut needed_until = None;
    let is_needed = |file: &SealedFile| {
        while let Some(log) = logs.next_if(|log| log.first_file <= file.sequence) {
            needed_until = needed_until.max(Some(log.last_file));
        }
        needed_until >= Some(file.sequence)
    };
    files.iter().copied().filter(is_needed).collect()
}

/// The files with this sequence or a higher one.
pub fn files_from(files: &[SealedFile], sequence: u64) -> &[SealedFile] {
    &files[files.partition_point(|file| file.sequence < sequence)..]
}

/// Whether any of these files belongs to the directory with this number.
pub fn has_directory(files: &[SealedFile], number: u64) -> bool {
    files_from(files, number).first().is_some_and(|file| file.directory == number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_needed_if_it_lies_between_the_first_and_the_last_file_of_a_log() {
        let files =
            Vec::from_iter((1..10).map(|it| SealedFile { sequence: it, number: it, len: 0, directory: 1 }));
        let log = |(first_file, last_file)| Unsorted {
            end: Offset(1),
            bytes: 1,
            first_file,
            last_file,
            time: TimestampMs(0),
        };
        let needed = needed_files(&files, [(8, 8), (2, 5), (3, 3)].map(log).into());
        assert_eq!(Vec::from_iter(needed.iter().map(|file| file.sequence)), [2, 3, 4, 5, 8]);
    }
}
