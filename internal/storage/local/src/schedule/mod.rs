//! Decides when background work may use the disk.

mod budget;
mod commits;
mod cost;
mod job;
mod limits;
mod scheduler;
mod signal;
mod stolen_time;

pub(crate) use self::{
    cost::Cost,
    job::Job,
    scheduler::{Scheduler, Urgency},
    signal::Signal,
};
