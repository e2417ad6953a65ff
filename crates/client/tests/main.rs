//! The tests of the client's public API.

mod admin;
mod admin_broker;
mod broker;
mod cluster;
mod consumer;
mod consumer_broker;
mod consumer_faults;
mod consumer_memory;
mod dropping;
mod everyday;
mod examples;
mod group_examples;
mod group_faults;
mod groups;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod leaks;
mod old_programs;
mod outages;
mod producer;
mod security;
mod share;
mod support;
mod transactions;
