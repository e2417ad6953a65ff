//! Tests `ottla cluster import`, and HTTP in a cluster, with the binary, Postgres and MinIO.

mod access;
mod ahead;
mod check;
mod http;
mod import;
mod mqtt;
mod operators;
mod queues;
mod refusals;
mod schema_rows;
pub(crate) mod site;
mod transactions;
