//! The fault of having more topics than memory.

pub use ottla_health::catalogue::TOO_MANY_PARTITIONS;
