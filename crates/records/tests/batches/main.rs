//! Tests of the public API: batches are compared with golden bytes and with an independent implementation,
//! and malformed bytes are rejected.

mod compressed;
mod compressed_hostile;
mod copies;
mod corpus;
mod differential;
mod fetched;
mod forge;
mod golden;
mod hostile;
mod kafka_conversions;
mod large_records;
mod old_formats;
mod produced;
mod recompressed;
mod round_trip;

use ottla_fuzz_checks::{
    allocations, batches as checks, compression as compression_checks, conversions as conversion_checks,
};

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;
