//! Tests HTTP against `ottla serve` as a process.

mod access;
mod api;
mod certificates;
mod memory;
mod metrics;
mod traffic;
pub(crate) mod web;
