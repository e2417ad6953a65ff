//! The copier of a bucket, as its storage sees it.

use std::time::Duration;

use ottla_storage::{BackupStatus, BoxFuture};

/// A continuous backup that lives as long as its storage. Dropping it ends its threads.
pub trait AttachedBackup: Send + Sync {
    /// Does no I/O.
    fn status(&self) -> BackupStatus;

    /// Does no I/O.
    fn measure_conditions(&self);

    fn set_history(&self, history: Duration);

    /// See [`Storage::back_up_now`](ottla_storage::Storage::back_up_now).
    fn back_up_now(&self) -> BoxFuture<()>;

    /// Copies the last changes within a time limit, and ends the threads. The logs are still open.
    fn close(&self);
}
