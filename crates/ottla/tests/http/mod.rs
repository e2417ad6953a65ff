//! Tests HTTP against `ottla serve` as a process.

mod access;
mod admin;
mod api;
mod certificates;
mod memory;
mod metrics;
pub(crate) mod queues;
pub(crate) mod registry;
mod sessions;
mod traffic;
pub(crate) mod web;
