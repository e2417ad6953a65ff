//! The state of the broker at one moment, in types that do not depend on its storage.

use std::{sync::Arc, time::Duration};

use ottla_engine::{Broker, Topic, settings::BrokerSettings, transactions::TransactionMetrics};
use ottla_records::TimestampMs;
use ottla_storage::{Log, LogMemory, Shard};

use crate::{Monitor, history::gauges::Gauges, lag::led_bounds};

/// About how much memory the name of a topic and its entries in the broker's tables take.
const LISTED_BYTES: usize = 464;

pub(crate) struct Facts<'a> {
    pub(crate) broker: &'a Broker,
    pub(crate) gauges: Gauges<'a>,
    now: TimestampMs,
    pub(crate) uptime: Duration,
    pub(crate) settings: Arc<BrokerSettings>,
    pub(crate) transactions: TransactionMetrics,
    pub(crate) group_bytes: usize,
    pub(crate) queue_bytes: usize,
    pub(crate) worker_bytes: usize,
    pub(crate) registry: ottla_engine::registry::RegistrySize,
    pub(crate) history_bytes: usize,
    pub(crate) topics: Vec<TopicFacts>,
    pub(crate) share: Share,
}

/// The broker's share of the work.
pub(crate) struct Share {
    /// `None` while the broker is out of touch with the cluster.
    pub(crate) brokers: Option<usize>,
    pub(crate) shards: usize,
    /// The topics whose first partition it leads.
    pub(crate) topics: usize,
    pub(crate) partitions: usize,
}

impl<'a> Facts<'a> {
    pub(crate) fn of(monitor: &'a Monitor) -> Self {
        let broker = &monitor.broker;
        let topics = broker.topics();
        let is_led = |log: &&Arc<dyn Log>| broker.ownership().leads(log);
        Self {
            broker,
            topics: topics.all().map(|topic| TopicFacts::of(broker, topic)).collect(),
            share: Share {
                brokers: broker.ownership().is_in_touch().then(|| broker.ownership().view().nodes.len()),
                shards: Shard::all().filter_map(|shard| broker.ownership().epoch(shard)).count(),
                topics: topics.all().filter_map(|it| it.partitions.first()).filter(is_led).count(),
                partitions: topics.all().flat_map(|it| &it.partitions).filter(is_led).count(),
            },
            now: broker.clock().wall(),
            uptime: broker.clock().monotonic(),
            settings: broker.settings(),
            transactions: broker.transactions().transaction_metrics(),
            group_bytes: monitor.groups.memory_bytes(),
            worker_bytes: broker.workers().used(),
            queue_bytes: broker.queues().memory().used(),
            registry: broker.registry().size(),
            history_bytes: monitor.history.borrow().bytes()
                + monitor.trends.borrow().bytes()
                + ottla_engine::lag::review::history_bytes(broker),
            gauges: Gauges::of(broker),
        }
    }

    /// The age of the oldest open transaction, or 0.
    pub(crate) fn transaction_seconds(&self) -> f64 {
        let oldest = self.transactions.oldest.as_ref();
        oldest.map_or(0, |(start, _)| self.now.0.saturating_sub(start.0).max(0)) as f64 / 1e3
    }
}

/// Sums over the partitions of a topic. Those of other brokers add only their memory.
pub(crate) struct TopicFacts {
    pub(crate) name: Arc<str>,
    pub(crate) size: u64,
    /// The part of `size` that is only in the bucket of a single broker.
    pub(crate) remote_size: u64,
    pub(crate) memory: LogMemory,
    /// The offsets after the last stable ones.
    pub(crate) unstable: i64,
}

impl TopicFacts {
    fn of(broker: &Broker, topic: &Topic) -> Self {
        let memory = LogMemory { state: size_of_val(topic) + LISTED_BYTES, records: 0 };
        let mut sum = Self { name: topic.name.clone(), size: 0, remote_size: 0, memory, unstable: 0 };
        for log in &topic.partitions {
            let memory = log.memory();
            let bounds = led_bounds(broker, log);
            sum.size += log.size();
            sum.remote_size += log.tiers().map_or(0, |it| it.remote_bytes);
            sum.memory.state += memory.state;
            sum.memory.records += memory.records;
            sum.unstable += bounds.map_or(0, |it| it.high_watermark.0 - it.last_stable.0);
        }
        sum
    }
}
