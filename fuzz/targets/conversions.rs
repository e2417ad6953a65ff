//! Messages of format 0 and 1 from clients, and batches that become some.

#![no_main]

use ottla_fuzz_checks::{allocations, conversions};

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;

libfuzzer_sys::fuzz_target!(|data: &[u8]| conversions::check_conversions(data));
