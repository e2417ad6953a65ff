//! The conditions of stored settings.

pub use ottla_health::catalogue::{CLEANUP_POLICIES_DIFFER, IGNORED_SETTINGS, RETENTION_PAUSED};
