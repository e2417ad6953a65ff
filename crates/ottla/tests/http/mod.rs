//! Tests HTTP against `ottla serve` as a process.

mod access;
mod admin;
mod api;
mod certificates;
mod memory;
mod metrics;
mod queue_full_disk;
mod queue_outcomes;
mod queue_retries;
pub(crate) mod queues;
pub(crate) mod registry;
mod sessions;
pub mod traffic;
pub(crate) mod web;
mod workers;
