//! The files of the write-ahead log (WAL): their format and their replay.

mod file;
mod format;
mod records;
mod replay;

pub use self::{
    file::{FILE_LEN, RING_BYTES_MAX, Spare, WalFile, keep_mark, kept_number, number_of, path},
    format::{
        AppendEntry, Entry, FileHeader, FileHeaderError, MAX_RECORD_LEN, RecordHeader, VERSION, record_len,
    },
    records::{find_later, read_record, salvage_records},
    replay::{
        LONGEST_FILE, Replayed, Scan, WalError, read_aligned, read_blocks, read_durable_end, read_header,
        scan,
    },
};
