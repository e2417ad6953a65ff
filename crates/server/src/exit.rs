//! The exit codes of `ottla serve`, and of the commands that work on its data. Their comments become `docs/reference/exit-codes.md`.

/// The system refused a resource, such as threads, or the failure has no code of its own.
pub const FAILED: u8 = 1;
/// The command line or a setting is wrong, or the broker would serve secured data without authentication.
pub const USAGE: u8 = 2;
/// The broker cannot listen on an address.
pub const NO_LISTENER: u8 = 3;
/// The data directory, the bucket, the cluster or the topics for MQTT cannot be used. Or a check, backup or repair could not run.
pub const UNUSABLE: u8 = 4;
/// The disk failed while the broker ran, another broker took over its bucket, a stop left the backup incomplete, or the
/// broker had to leave its cluster.
pub const FAULT: u8 = 5;
/// A check, a drill or a restore found a problem, or nobody confirmed a repair or a deletion.
pub const DAMAGED: u8 = 6;
/// A failure of code 3 or 4 needs an operator. Only with `OTTLA_RESTART_CODES=1`.
pub const NEEDS_OPERATOR: u8 = 7;
/// The topic or the user does not exist.
pub const NOT_FOUND: u8 = 8;
