//! The current figures of the broker, for Prometheus and for reports.
//!
//! | module | contents |
//! |---|---|
//! | `facts`, `queues` | read the state of the broker, and that of share groups and waiting records |
//! | `list`, `exporters` | the list of metrics; the same under the names of exporters for Apache Kafka |
//! | `lag_series`, `requests` | the metrics that depend on earlier scrapes |
//! | `memory` | the memory report |
//! | `exposition` | Prometheus's format |

mod exporters;
mod exposition;
pub(crate) mod facts;
mod lag_series;
mod list;
mod memory;
mod queues;
mod requests;

use std::{cell::RefCell, collections::BTreeSet};

use serde_json::{Value, json};
use tokio::sync::Mutex;

pub use self::{exporters::Streamed, exposition::METRICS_CONTENT_TYPE, queues::waiting_kind};
use self::{facts::Facts, lag_series::LagSeries, queues::QueueFacts, requests::RecentRequests};
use crate::{Monitor, Visible, history::gauges};

/// The state between scrapes.
#[derive(Default)]
pub(crate) struct Scrapes {
    lag_series: RefCell<LagSeries>,
    uncommitted_series: RefCell<LagSeries>,
    recent_requests: RefCell<RecentRequests>,
    /// The listeners that have had a connection at a scrape. Their series stay when the last one closes.
    listeners: RefCell<BTreeSet<Box<str>>>,
    /// Held while a scrape reads offsets, because those of the current group are not counted against the budget yet.
    reading_commits: Mutex<()>,
}

impl Monitor {
    /// The text of a scrape.
    pub async fn metrics(&self) -> String {
        let broker = &self.broker;
        let (lag, waiting, ()) =
            tokio::join!(self.lag.for_report(), queues::waiting(broker), broker.condition_checks().measure());
        let queues = QueueFacts::of(broker, lag.as_deref(), waiting).await;
        self.count_topics();
        list::write(self, lag.as_deref(), &queues)
    }

    pub fn memory_report(&self, visible: Visible<'_>) -> Value {
        memory::report(Facts::of(self), visible)
    }

    /// The figures for the list of brokers that only this one knows.
    pub fn load(&self) -> Value {
        let facts = Facts::of(self);
        let topics = self.broker.topics();
        let rates = topics.all().map(|it| self.rates.of_topic(it.id));
        let (bytes_in, bytes_out) = rates.fold((0.0, 0.0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        json!({
            "version": env!("CARGO_PKG_VERSION"),
            "uptime_ms": facts.uptime.as_millis() as u64,
            "partitions": facts.share.partitions,
            "bytes": facts.topics.iter().map(|it| it.size).sum::<u64>(),
            "bytes_in_rate": bytes_in,
            "bytes_out_rate": bytes_out,
            "connections": facts.gauges.connections.len(),
            "memory_used": gauges::of_budget(&facts.gauges),
            "memory_budget": facts.settings.memory_budget,
        })
    }
}
