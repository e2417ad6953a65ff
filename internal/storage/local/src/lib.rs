//! Storage on local disk: one write-ahead log (WAL) for all partitions, segments in Kafka's formats, and a
//! SQLite database for topics, groups and committed offsets.
//!
//! The path of a batch:
//! 1. A network thread copies it into the arena (`arena`, `wal::intake`).
//! 2. The WAL thread assigns its offset and writes it to the disk, together with all other waiting batches
//!    (`wal::writer`). From then on it is readable from memory (`log`).
//! 3. The flusher writes it into a segment (`flusher`, `segment`). Under heavy load, it first stays in a `sealed` file.
//! 4. The keeper writes a checkpoint (`keeper`, `checkpoint`), and the WAL file can be reused.
//!
//! After a crash, `recovery` restores the logs from the checkpoint, the segments and the WAL. It tells a torn
//! write from damage by a `watermark`. While the broker runs, `scrub` searches for damage.
//!
//! `ottla-storage-tools` inspects, repairs, copies and imports data directories through [`formats`].
//!
//! Modules:
//! - `store` opens the logs and starts their threads. `state` is the database, and `listing_stores` copies its
//!   topics into the `topic_list`.
//! - `retention` deletes old records, `cleaner` compacts logs, and `space` handles a full disk.
//! - `remover` deletes files. `retention_queue` has the work for `retention`.
//! - A `log` reads from `segment` and `wal_files`, and reports to `known_damage`.
//! - `capture` serves the copy in a bucket, and `uncopied` tracks the changes that this copy lacks.
//! - `remote` has the files that are only in the bucket, and `remote_access` says which threads may read them.
//! - All background work gives way to commits at the `gate`.
//! - `disk` and `system` make the system calls.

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
mod wal;
mod work_queues;
#[cfg(test)]
mod write_errors;

pub use ottla_storage_files::{
    checkpoint::CheckpointError,
    disk::{RealDisk, lower_priority},
    faults::FaultHandler,
    file_names::STATE_FILE,
    wal::WalError,
};
pub use ottla_storage_state::{StateDb, StateError, StateProblem, catalog, handle_bus_errors};

pub use self::{
    checkpoint::GoneHandler,
    commit::LocalAppender,
    log::LocalLog,
    options::{Options, Sorting},
    recovery::{KnownLogs, RecoveryError},
    store::{AttachedBackup, Environment, LocalStorage, LocalStorageError, LogStore, OpenError, capture},
};
