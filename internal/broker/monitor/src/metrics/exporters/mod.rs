//! The broker's figures under the names of two exporters for Apache Kafka, so that existing dashboards work.
//!
//! These names have a series for each partition. So a scrape is sent in pieces, and its text is never in memory as a whole.
//!
//! Invariant: in a cluster, one broker reports each figure. That is the leader of a partition, the coordinator of a group,
//! or else the controller.

mod commits;
mod jmx;
mod kafka_exporter;
mod scrape;

pub use self::scrape::Streamed;
