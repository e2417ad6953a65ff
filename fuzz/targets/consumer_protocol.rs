//! What members of consumer groups say, and what they are told.

#![no_main]

use ottla_fuzz_checks::{allocations, messages};

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;

libfuzzer_sys::fuzz_target!(|data: &[u8]| messages::check_consumer_protocol(data));
