//! Tests of the public API. Valid packets are compared with the crate `mqtt-proto`, and invalid ones with a table.

#[path = "../../../../fuzz/checks/allocations.rs"]
mod allocations;
#[path = "../../../../fuzz/checks/mqtt.rs"]
mod checks;
mod corpus;
mod from_clients;
mod from_servers;
mod invalid;
mod values;
