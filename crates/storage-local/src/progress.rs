//! How far a command on a data directory has come.

use ottla_storage::Counter;

/// The bytes of segments that this process has copied, checked or converted. A command shows its progress with it.
pub static SEGMENT_BYTES_DONE: Counter = Counter::new();
