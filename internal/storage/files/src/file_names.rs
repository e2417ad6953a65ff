//! The names of the files that several parts of the storage use.

/// File name of the reserve in a data directory.
pub const RESERVE_FILE: &str = "state.db-reserve";
/// File name of the state database in a data directory.
pub const STATE_FILE: &str = "state.db";
/// Name of the file that notes the claim on a bucket.
pub const BUCKET_FILE: &str = "bucket";
/// The length of the claim in that file. The rest describes the latest cuts, and may be cut off.
pub const BUCKET_NOTE_BYTES: u64 = 8192;
/// Name of the file that notes how much of the disk other programs have used for an hour.
pub const FOREIGN_BYTES_FILE: &str = "foreign.bytes";
/// Name of the file that the running process holds a lock on.
pub const LOCK_FILE: &str = "lock";
/// The sent alerts, which the monitor writes. A directory without data can have them, after a refused start.
pub const ALERTS_FILE: &str = "alerts";
/// An empty file in a directory without data: its bucket has had a broker, so an empty bucket is not a new one.
pub const STANDBY_FILE: &str = "standby";
/// Name of the file that each start creates anew, and by which the next start recognises a copy.
pub const RUNNING_FILE: &str = "running";
/// Name of the file that caches the greatest timestamps of closed segments.
pub const TIMES_FILE: &str = "segment.times";
