//! Segments in Kafka's formats: batches in `.log`, offsets in `.index`, times in `.timeindex`, and aborted transactions in `.txnindex`.

mod active;
mod cleaned;
mod digest;
pub mod index;
mod names;
mod times;
pub(crate) mod txn_index;
mod verify;
mod walk;

pub use self::{
    active::{ActiveSegment, IndexedBatch, SegmentEnd, add_batch, add_time_entry},
    cleaned::{Cleaned, has_gap},
    digest::{BatchList, Digest, ListedBatch, UNLISTED},
    index::{OFFSET_ENTRY, TIME_ENTRY, entries_before, read_offset_entry, read_time_entry},
    names::{Part, committed_base, file_name, is_temporary, parse_dir_name, parse_name},
    times::{SegmentIdentity, SegmentTimes, TimesEntry},
    txn_index::{MARKER_MAX, TXN_ENTRY, TxnIndex, entries},
    verify::{Entries, Finding, LOST_CLEANED, SegmentToVerify, is_padding},
    walk::{FIRST_WINDOW, Fault, Found, Walk, crc_matches, header_at, may_follow, whole_batches},
};
