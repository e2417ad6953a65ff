//! Frames as clients send them.

#![no_main]

use ottla_fuzz_checks::{allocations, messages};

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;

libfuzzer_sys::fuzz_target!(|data: &[u8]| messages::check_request(data));
