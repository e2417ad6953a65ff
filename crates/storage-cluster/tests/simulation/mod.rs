//! The storage over a simulated database and bucket, on a paused runtime.

mod broker;
mod compaction;
mod conformance;
mod membership;
mod races;
mod random;
mod upkeep;
