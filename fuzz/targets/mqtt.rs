//! Packets as MQTT clients send them, and names and filters.

#![no_main]

use ottla_fuzz_checks::{allocations, mqtt};

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;

libfuzzer_sys::fuzz_target!(|data: &[u8]| mqtt::check_mqtt(data));
