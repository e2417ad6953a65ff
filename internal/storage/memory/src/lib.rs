//! A complete implementation of the storage traits in memory. Tests and temporary clusters use this crate:
//! the data is lost when the process ends.
//!
//! Tests of the layers above use [`MemoryStorage`], and other storage implementations are compared with it.
//! By default each append is committed at once. With [`Commits::Manual`], appends are committed when the test
//! calls [`MemoryStorage::commit`].
//!
//! Invariant: the offsets of a log follow the order in which
//! [`Appender::append`](ottla_storage::Appender::append) was called.
//!
//! Modules:
//! - `store` orders the appends, and `log` keeps the batches. Each other module implements the store of its name.

mod groups;
mod log;
mod schemas;
mod security;
mod settings;
mod store;
mod topics;

pub use groups::MemoryGroups;
pub use log::MemoryLog;
pub use schemas::MemorySchemas;
pub use security::MemorySecurity;
pub use settings::MemorySettings;
pub use store::{Commits, MemoryAppender, MemoryOptions, MemoryStorage};
pub use topics::MemoryTopics;
