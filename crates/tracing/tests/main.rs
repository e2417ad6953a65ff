//! The tests of the log sink.

mod allocations;
mod chaos;
mod ends;
mod runtimes;
mod security;
mod sending;
mod support;
