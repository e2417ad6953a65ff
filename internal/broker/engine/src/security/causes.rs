//! The faults of users and permissions.

pub use ottla_health::catalogue::{ACL_NEVER_MATCHES, SECURED_DATA_OPEN};
