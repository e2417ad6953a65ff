//! Tests HTTP against `ottla serve` as a process.

mod access;
mod api;
mod memory;
mod metrics;
#[allow(dead_code, reason = "the tests of `serve` use the rest")]
#[path = "../serve/process.rs"]
mod process;
mod traffic;
mod web;
