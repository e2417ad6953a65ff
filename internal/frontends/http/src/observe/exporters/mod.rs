//! The broker's figures under the names of two exporters for Apache Kafka, so that existing dashboards work.
//!
//! These names have a series for each partition. So a scrape is sent in pieces, and its text is never in memory as a whole.
//!
//! Invariant: in a cluster, one broker reports each figure. That is the leader of a partition, the coordinator of a group,
//! or else the controller.

mod commits;
pub(super) mod jmx;
pub(super) mod kafka_exporter;
mod requests;
mod scrape;

use std::cell::RefCell;

use ottla_lean::SortedSet;
use tokio::sync::Mutex;

/// The state between scrapes.
#[derive(Default)]
pub(super) struct Exporters {
    recent_requests: RefCell<requests::RecentRequests>,
    /// The listeners that have had a connection at a scrape. Their series stay when the last one closes.
    listeners: RefCell<SortedSet<Box<str>>>,
    /// Held while a scrape reads offsets, because those of the current group are not counted against the budget yet.
    reading_commits: Mutex<()>,
}
