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

mod access_file;
mod aligned;
mod arena;
mod attached;
mod backup_marks;
mod bad_blocks;
pub mod capture;
mod causes;
mod checkpoint;
mod cleaner;
mod clock_file;
#[cfg(test)]
mod closing_file;
mod data_dir_parts;
mod descriptors;
mod dir_lock;
mod disk;
mod faults;
mod file_names;
mod flusher;
pub mod formats;
mod full_disk;
mod gate;
#[cfg(test)]
mod golden;
mod keeper;
mod known_damage;
mod listing_stores;
mod local;
mod log;
mod options;
mod parent_dirs;
mod pending_writes;
mod recovery;
pub mod remote;
mod remote_access;
mod remover;
mod repair_swap;
mod retention;
mod retention_queue;
mod rewrite_range;
mod scrub;
mod sealed;
mod segment;
mod segment_sizes;
mod space;
mod state;
mod stopping;
mod store;
mod system;
mod topic_list;
mod uncached_file;
mod uncopied;
mod wal;
mod wal_files;
mod watched_disk;
mod watermark;
#[cfg(test)]
mod write_errors;

pub use attached::AttachedBackup;
pub use checkpoint::CheckpointError;
pub use disk::RealDisk;
pub use faults::FaultHandler;
pub use file_names::STATE_FILE;
pub use keeper::GoneHandler;
pub use local::{LocalStorage, LocalStorageError};
pub use log::LocalLog;
pub use options::{Options, Sorting};
pub use recovery::{KnownLogs, RecoveryError};
pub use state::{StateDb, StateError, StateProblem, catalog};
pub use store::{Environment, LogStore, OpenError};
pub use system::{lower_priority, mapped_pages::handle_bus_errors};
pub use wal::{appender::LocalAppender, replay::WalError};
