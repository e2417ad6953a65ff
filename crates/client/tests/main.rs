//! The tests of the client's public API.

mod admin;
mod admin_broker;
mod batches;
mod broker;
mod cluster;
mod cluster_identity;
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
mod isolation;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod leaks;
mod outages;
mod producer;
mod producer_faults;
mod security;
mod share;
mod support;
mod transactions;
