//! The files of a data directory: their formats, and the disk that holds them. `docs/internals/formats/` describes each file.
//!
//! The broker and `ottla storage` both use this code, so they agree on what is intact. It has no thread of its own, and knows no running store.

pub mod checkpoint;
pub mod data_dir;
pub mod disk;
pub mod faults;
pub mod file_names;
pub mod repair_swap;
pub mod sealed;
pub mod segment;
pub mod wal;
pub mod watermark;
