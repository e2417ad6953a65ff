//! The running store of one broker: a write-ahead log (WAL) for all partitions, and segments in Kafka's formats.
//! `ottla-storage-files` has the formats, and `ottla-storage-state` has topics and groups. `docs/internals/storage.md` shows the way of a record.
//!
//! | folder | contents; each imports only those above it |
//! |---|---|
//! | `schedule` | paces background I/O, so that commits do not wait for it |
//! | `space` | the reserve. `plan.rs` says what happens as the disk fills |
//! | `wal` | the memory for new batches, the ring of WAL files, and the sealed files with unsorted records |
//! | `segment` | open segments, and the cache of their files |
//! | `log` | a partition's state and its reads. `lease.rs` says who may replace a segment |
//! | `work_queues` | the work that threads leave for each other |
//! | `flush` | moves batches into segments, or postpones and sorts them |
//! | `commit` | assigns offsets, and makes batches durable |
//! | `bucket` | reads, evicts and downloads remote files, and heals damage |
//! | `maintenance` | retention, compaction, scrubbing, and the removal of files |
//! | `checkpoint` | writes checkpoints. `mod.rs` says when a WAL file may be reused |
//! | `recovery` | restores the logs at a start |
//! | `store` | starts and stops the parts, implements `Storage`, and serves the continuous backup |

pub mod bucket;
mod checkpoint;
#[cfg(test)]
mod closing_file;
mod commit;
mod flush;
pub mod formats;
#[cfg(test)]
mod golden;
mod log;
mod maintenance;
mod options;
mod recovery;
mod schedule;
mod segment;
mod space;
mod store;
mod upload_room;
mod wal;
mod work_queues;
#[cfg(test)]
mod write_errors;

pub use ottla_storage_files::{
    checkpoint::CheckpointError,
    disk::{RealDisk, lower_priority},
    file_names::STATE_FILE,
    wal::WalError,
};
pub use ottla_storage_state::{BucketWait, StateDb, StateError, StateProblem, catalog, handle_bus_errors};

pub use self::{
    checkpoint::GoneHandler,
    commit::LocalAppender,
    log::LocalLog,
    options::{Options, Sorting},
    recovery::{KnownLogs, RecoveryError},
    store::{AttachedBackup, Environment, LocalStorage, LocalStorageError, LogStore, OpenError, capture},
};
