//! Three brokers as processes, over a real Postgres and a real S3 server. `.ci/check-cluster` runs these tests.
//!
//! `OTTLA_CLUSTER_ROUNDS=10` repeats the timed faults, and then requires their medians. `OTTLA_BINARY` names a release build
//! for that. `bench/cluster/README.md` has the commands and the requirements.

#![allow(clippy::disallowed_methods, reason = "the tests wait for other processes")]

mod balance;
mod clients;
mod costs;
pub(crate) mod deployment;
mod encryption;
mod faults;
mod load;
mod registry;
mod released_data;
mod start;
mod upgrade;
mod without_bucket;
mod zone_reads;
mod zone_writes;
