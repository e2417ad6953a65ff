//! The tests of the client's public API. Tests that count the threads or descriptors of their process are separate programs.

mod admin;
mod admin_broker;
mod broker;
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
mod old_programs;
mod outages;
mod producer;
mod security;
mod share;
mod support;
mod transactions;
