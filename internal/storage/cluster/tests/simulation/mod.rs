//! The storage over a simulated database and bucket, on a paused runtime.

mod balance;
mod broker;
mod calls;
mod compaction;
mod conditions;
mod conformance;
mod copies;
mod followers;
mod membership;
mod races;
mod random;
mod read_memory;
mod relays;
mod size;
mod slow_bucket;
mod upkeep;
mod warnings;
mod without_bucket;
