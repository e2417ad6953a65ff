//! The files of the write-ahead log. `wal` writes them, and a log reads its newest batches from them.

mod arena;
mod new_wal;
mod ring;
pub(crate) mod sealed;
mod wakeup;

pub(crate) use self::{
    arena::{ARENA_BLOCK, Arena, Loan, Piece},
    ring::{NoSpace, Pressure, Ring, RingLengths},
    sealed::{FileName, SealedBatches, SealedSpace, has_several_file_systems},
    wakeup::Doorbell,
};
pub use self::{new_wal::NewWal, sealed::SealedFiles};
