//! The causes that several layers know.

pub use ottla_health::catalogue::{DISK_SLOW, MEMORY_WAITS};
