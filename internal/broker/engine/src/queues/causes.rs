//! The conditions for lost jobs, and for records that retention keeps in vain.

pub use ottla_health::catalogue::{QUEUE_DELETED, QUEUE_DROPPED, QUEUE_REPEATS, RETENTION_WAITS};
