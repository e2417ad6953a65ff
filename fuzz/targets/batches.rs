//! Record batches, from clients and from disks.

#![no_main]

use ottla_fuzz_checks::{allocations, batches};

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;

libfuzzer_sys::fuzz_target!(|data: &[u8]| batches::check_batches(data));
