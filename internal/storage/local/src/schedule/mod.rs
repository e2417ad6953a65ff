//! Decides when background work may use the disk.

mod gate;
mod signal;
mod spread;

pub(crate) use self::{
    gate::{Backlog, Gate, Turn},
    signal::Signal,
};
