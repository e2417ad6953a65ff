//! Tests of the public API: batches are compared with golden bytes and with an independent implementation,
//! and malformed bytes are rejected.

#[path = "../../../../fuzz/checks/allocations.rs"]
mod allocations;
#[path = "../../../../fuzz/checks/batches.rs"]
mod checks;
mod compressed;
mod compressed_hostile;
#[path = "../../../../fuzz/checks/compression.rs"]
mod compression_checks;
#[path = "../../../../fuzz/checks/conversions.rs"]
mod conversion_checks;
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
