//! Holds the batches that are in no segment yet: in the arena, in the ring of WAL files, or in sealed files.

mod arena;
mod new_wal;
mod ring;
pub(crate) mod sealed;
mod wakeup;

pub(crate) use self::{
    arena::{ARENA_BLOCK, Arena, Loan, Piece},
    ring::{NoSpace, Pressure, Ring, RingLengths},
    sealed::{FileName, SealedBatches, SealedSpace, has_several_file_systems},
    wakeup::Wakeup,
};
pub use self::{new_wal::NewWal, sealed::SealedFiles};
