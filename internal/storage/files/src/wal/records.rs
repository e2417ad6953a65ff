//! Finds and checks the records in the bytes of a WAL file. There is no I/O here.

use ottla_records::BatchHeader;
use ottla_storage::BLOCK;

use super::format::{AppendEntry, Entry, FileHeader, RecordHeader};

/// Searches for a record after the invalid one at `at`, with number `lsn` or higher and a valid header.
/// Returns its position.
pub fn find_later(bytes: &[u8], at: usize, file: &FileHeader, lsn: u64) -> Option<usize> {
    let mut later = (at + BLOCK..bytes.len()).step_by(BLOCK);
    later.find(|&later| read_any_record(&bytes[later..], file, lsn))
}

/// A complete record.
pub struct Record {
    /// Length in bytes.
    pub len: usize,
    /// The entries. Each append comes with its batch header.
    pub entries: Vec<(Entry, Option<BatchHeader>)>,
}

/// Reads the record with number `lsn`. `None` if it is missing or incomplete.
pub fn read_record(bytes: &[u8], file: &FileHeader, lsn: u64) -> Option<Record> {
    let header = RecordHeader::peek(bytes).filter(|header| header.lsn == lsn)?;
    let entries = check_directory(bytes, file, &header)?;
    let bytes = bytes.get(..header.len as usize)?;
    let checked = |entry: Entry| match &entry {
        Entry::Append(append) => Some((entry, Some(check_batch(bytes, append)?))),
        Entry::LogStart { .. } => Some((entry, None)),
    };
    let entries = entries.into_iter().map(checked).collect::<Option<Vec<_>>>()?;
    Some(Record { len: header.len as usize, entries })
}

/// Whether a record with number `lsn` or higher and a valid header begins here.
fn read_any_record(bytes: &[u8], file: &FileHeader, lsn: u64) -> bool {
    RecordHeader::peek(bytes)
        .is_some_and(|header| header.lsn >= lsn && check_directory(bytes, file, &header).is_some())
}

fn check_directory(bytes: &[u8], file: &FileHeader, header: &RecordHeader) -> Option<Vec<Entry>> {
    if header.file_sequence != file.sequence {
        return None;
    }
    header.directory(file.salt, bytes.get(..RecordHeader::padded_len(header.entries as usize))?)
}

/// Checks the batch that an entry refers to, and returns its header.
fn check_batch(record: &[u8], append: &AppendEntry) -> Option<BatchHeader> {
    let start = append.position as usize;
    let batch = record.get(start..start.checked_add(append.len as usize)?)?;
    let header = BatchHeader::parse(batch).ok()?;
    let same = header.base_offset == append.base_offset
        && header.leader_epoch == append.epoch
        && i64::from(header.last_offset_delta) + 1 == i64::from(append.count);
    let is_intact = match append.bypassed {
        Some(_) => crc32c::crc32c(batch) == append.crc,
        None => header.length == batch.len() && header.crc == append.crc && header.crc_matches(batch),
    };
    (same && is_intact).then_some(header)
}

/// Calls `each` with the position and header of every record of a file whose header is intact, and with its
/// entries, also after damage. An append has no batch header if its batch is damaged.
pub fn salvage_records(
    bytes: &[u8],
    file: &FileHeader,
    mut each: impl FnMut(usize, RecordHeader, Vec<(Entry, Option<BatchHeader>)>),
) {
    let mut at = BLOCK;
    while at < bytes.len() {
        let rest = &bytes[at..];
        let record = RecordHeader::peek(rest).and_then(|it| Some((it, check_directory(rest, file, &it)?)));
        let Some((header, entries)) = record else {
            at += BLOCK;
            continue;
        };
        let record = &rest[..rest.len().min(header.len as usize)];
        let checked = |entry: Entry| match &entry {
            Entry::Append(append) => (entry, check_batch(record, append)),
            Entry::LogStart { .. } => (entry, None),
        };
        each(at, header, entries.into_iter().map(checked).collect());
        at += header.len as usize;
    }
}
