//! The files of the write-ahead log. `wal` writes them, and a log reads its newest batches from them.

pub(crate) mod doorbell;
pub(crate) mod format;
pub(crate) mod records;
pub(crate) mod ring;
