//! The storage over a simulated database and bucket, on a paused runtime.

mod broker;
mod compaction;
mod conformance;
mod copies;
mod lanes;
mod membership;
mod races;
mod random;
mod upkeep;
