//! Tests of the public API. Valid packets are compared with the crate `mqtt-proto`, and invalid ones with a table.

mod corpus;
mod from_clients;
mod from_servers;
mod invalid;
mod values;

use ottla_fuzz_checks::{allocations, mqtt as checks};

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;
