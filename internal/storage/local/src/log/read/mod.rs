//! Reads a log from memory, a WAL file, a segment or the bucket. A fetch begins in `fetch`.

mod aborted;
mod by_time;
mod cached_times;
mod content;
mod copy;
mod fetch;
mod large_batches;
mod loader;
mod log_file;
mod offline;
mod read_ahead;
mod readers;
mod remote_readers;
mod reread;
mod retry;
mod seek;
mod segment_range;
mod tail;
mod trusted_range;
mod unflushed;
mod verify;
mod wal_ahead;
mod wal_demand;
mod wal_run;

pub use self::offline::read_sealed;
pub(crate) use self::{
    copy::CopyRead,
    log_file::LogFile,
    readers::Readers,
    remote_readers::RemoteLink,
    reread::release_files,
    tail::{note_flushed_damage, read_batch, read_blocks},
    wal_run::{fill_run, load, open_run},
};
