//! The state of the broker at one moment, in types that do not depend on its storage.

use std::{rc::Rc, sync::Arc, time::Duration};

use ottla_engine::{Broker, Topic, settings::BrokerSettings, transactions::TransactionMetrics};
use ottla_records::TimestampMs;
use ottla_storage::{LogMemory, Shard};
use tokio::time::timeout;

use crate::{lag::LagSnapshot, observed::gauges::Gauges, partitions::led_bounds, services::Services};

/// About how much memory the name of a topic and its entries in the broker's tables take.
const LISTED_BYTES: usize = 464;
/// How long a report waits for the lag, which needs the disk.
pub(super) const LAG_PATIENCE: Duration = Duration::from_secs(2);

pub(super) struct Facts<'a> {
    pub(super) broker: &'a Broker,
    pub(super) gauges: Gauges<'a>,
    now: TimestampMs,
    pub(super) uptime: Duration,
    pub(super) settings: Arc<BrokerSettings>,
    pub(super) transactions: TransactionMetrics,
    pub(super) group_bytes: usize,
    pub(super) queue_bytes: usize,
    pub(super) worker_bytes: usize,
    pub(super) registry: ottla_engine::registry::RegistrySize,
    pub(super) history_bytes: usize,
    pub(super) topics: Vec<TopicFacts>,
    pub(super) share: Share,
}

/// The broker's share of the work.
pub(super) struct Share {
    /// Whether it can change.
    pub(super) moves: bool,
    /// `None` while the broker is out of touch with the cluster.
    pub(super) brokers: Option<usize>,
    pub(super) shards: usize,
    /// The topics whose first partition it leads.
    pub(super) topics: usize,
    pub(super) partitions: usize,
}

impl<'a> Facts<'a> {
    pub(super) fn of(services: &'a Services) -> Self {
        let broker = services.broker();
        let topics = services.broker().topics();
        Self {
            broker,
            topics: topics.all().map(|topic| TopicFacts::of(broker, topic)).collect(),
            share: Share {
                moves: broker.capabilities().moves_shards,
                brokers: broker.ownership().is_in_touch().then(|| broker.ownership().view().nodes.len()),
                shards: Shard::all().filter_map(|shard| broker.ownership().epoch(shard)).count(),
                topics: topics
                    .all()
                    .filter(|it| it.partitions.first().is_some_and(|log| broker.ownership().leads(log)))
                    .count(),
                partitions: topics
                    .all()
                    .flat_map(|it| &it.partitions)
                    .filter(|log| broker.ownership().leads(log))
                    .count(),
            },
            now: broker.clock().wall(),
            uptime: broker.clock().monotonic(),
            settings: broker.settings(),
            transactions: broker.transactions().transaction_metrics(),
            group_bytes: services.groups.memory_bytes(),
            worker_bytes: broker.workers().used(),
            queue_bytes: broker.queues().memory().used(),
            registry: broker.registry().size(),
            history_bytes: services.observed.history.borrow().bytes()
                + services.observed.trends.borrow().bytes()
                + ottla_engine::unread::history_bytes(broker),
            gauges: Gauges::of(broker),
        }
    }

    /// The age of the oldest open transaction, or 0.
    pub(super) fn transaction_seconds(&self) -> f64 {
        self.transactions.oldest.as_ref().map_or(0, |(start, _)| self.now.0.saturating_sub(start.0).max(0))
            as f64
            / 1e3
    }
}

/// Sums over the partitions of a topic. Those of other brokers add only their memory.
pub(super) struct TopicFacts {
    pub(super) name: Arc<str>,
    pub(super) size: u64,
    /// The part of `size` that is only in the bucket of a single broker.
    pub(super) remote_size: u64,
    pub(super) memory: LogMemory,
    /// The offsets after the last stable ones.
    pub(super) unstable: i64,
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

/// The lag of all groups. `None` while the disk hangs or fails, because the other facts matter most then.
pub(super) async fn lag(services: &Services) -> Option<Rc<LagSnapshot>> {
    timeout(LAG_PATIENCE, services.lag.snapshot()).await.ok().filter(|lag| lag.error.is_none())
}
