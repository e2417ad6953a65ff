//! The WAL thread and its inputs. It orders the changes of all partitions, and makes them durable together.

mod active_file;
mod append_queue;
mod appender;
mod arrivals;
mod bypass;
mod deadline;
mod deliveries;
mod durable_end;
mod group_commit;
mod inbox;
mod sequencer;
mod slow_commits;
mod spacing;
mod thread;
mod writer;

pub use self::appender::LocalAppender;
pub(crate) use self::{
    active_file::ActiveFile,
    bypass::{Bypass, BypassThreads},
    durable_end::DurableEnd,
    inbox::{Control, WalInbox},
    sequencer::{SLICE, Sequencer},
    slow_commits::SlowCommits,
    spacing::Spacing,
    thread::run_wal_thread,
    writer::WalWriter,
};
