//! The names of the files that several parts of the storage use.

/// File name of the reserve in a data directory.
pub const RESERVE_FILE: &str = "state.db-reserve";
/// File name of the state database in a data directory.
pub const STATE_FILE: &str = "state.db";
/// Name of the file that notes the claim on a bucket.
pub const BUCKET_FILE: &str = "bucket";
/// Name of the file that the running process holds a lock on.
pub const LOCK_FILE: &str = "lock";
/// Name of the file that caches the greatest timestamps of closed segments.
pub const TIMES_FILE: &str = "segment.times";
