//! Compressed records, from clients and from disks.

#![no_main]

use ottla_fuzz_checks::{allocations, compression};

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;

libfuzzer_sys::fuzz_target!(|data: &[u8]| compression::check_compression(data));
