//! The write-ahead log (WAL). There is one for all partitions, and it determines the order of their changes.

pub(crate) mod active_file;
pub(crate) mod appender;
mod arrivals;
pub(crate) mod bypass;
mod commit;
mod deadline;
mod deliveries;
pub(crate) mod durable_end;
pub(crate) mod inbox;
pub(crate) mod intake;
pub(crate) mod new_wal;
pub(crate) mod replay;
pub(crate) mod sequencer;
pub(crate) mod spacing;
pub(crate) mod thread;
pub(crate) mod writer;
