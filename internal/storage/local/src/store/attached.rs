//! The copier of a bucket, as its storage sees it.

use std::time::Duration;

use ottla_storage::{BackupError, BackupStatus, BoxFuture};

/// A continuous backup that lives as long as its storage. Dropping it ends its threads.
pub trait AttachedBackup: Send + Sync {
    /// Does no I/O.
    fn status(&self) -> BackupStatus;

    /// Does no I/O.
    fn measure_conditions(&self);

    fn set_history(&self, history: Duration);

    /// See [`Storage::back_up_now`](ottla_storage::Storage::back_up_now).
    fn back_up_now(&self) -> BoxFuture<Result<(), BackupError>>;

    /// Whether the broker has `durability = "bucket"`.
    fn is_awaited(&self) -> bool;

    /// Ends when the bucket has all earlier changes, in a cut or in a step.
    fn wait_until_copied(&self) -> BoxFuture<Result<(), BackupError>>;

    /// Copies the last changes within a time limit, and ends the threads. The logs are still open.
    fn close(&self);
}
