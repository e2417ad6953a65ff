//! Decides when background work may use the disk.

mod commits;
mod job;
mod scheduler;
mod signal;

pub(crate) use self::{
    job::Job,
    scheduler::{OPERATION, Scheduler, Urgency},
    signal::Signal,
};
