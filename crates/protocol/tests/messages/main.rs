//! Tests every message in every version against Kafka's schemas and against another implementation.
//!
//! * [`schema`] reads Kafka's schemas from a fixture, and [`value`] generates and encodes random values for
//!   them. This oracle shares no code with the crate.
//! * [`differential`]: the crate, the oracle and the `kafka-protocol` crate produce the same bytes, and
//!   reject the same values.
//! * [`facts`]: versions, keys and error codes are the same as in Kafka.
//! * [`frames`]: headers and frames.
//! * [`hostile`]: malformed messages.
//! * [`memory`]: allocations while decoding.
//! * [`consumer_protocol`]: messages that come after their own version.
//! * [`corpus`]: the fuzzer's corpus.

mod consumer_protocol;
mod corpus;
mod differential;
mod facts;
mod frames;
mod hostile;
mod memory;
mod registry;
mod schema;
mod value;

use ottla_fuzz_checks::{allocations, messages as checks};

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;
