//! The names of kafka_exporter: the offsets of partitions and of consumer groups.

use ottla_engine::lag::GroupLag;

use super::{
    commits::{Commit, Commits, Reserve, TopicCommits},
    scrape::{PartitionGauge, Scrape, Streamed},
};
use crate::{Monitor, Unavailable, metrics::exposition::Labels};

const PARTITIONS: &[PartitionGauge] = &[
    ("kafka_topic_partition_current_offset", "The offset after the last record.", |it| {
        it.bounds.high_watermark.0
    }),
    ("kafka_topic_partition_oldest_offset", "The first readable offset.", |it| it.bounds.log_start.0),
    ("kafka_topic_partition_leader", "The id of the leader.", |it| it.leader.into()),
    ("kafka_topic_partition_leader_is_preferred", "Always 1: the leader is the first replica.", |_| 1),
    ("kafka_topic_partition_replicas", "The replicas that clients see.", |it| it.replicas),
    ("kafka_topic_partition_in_sync_replica", "The replicas that clients see in sync: all.", |it| {
        it.replicas
    }),
    ("kafka_topic_partition_under_replicated_partition", "Always 0.", |_| 0),
];

/// The name of a gauge, that of its sum over a topic, its help, and its value.
type CommitGauge = (&'static str, &'static str, &'static str, fn(&Commit) -> i64);

const COMMITS: [CommitGauge; 2] = [
    (
        "kafka_consumergroup_current_offset",
        "kafka_consumergroup_current_offset_sum",
        "The committed offset.",
        |it| it.offset,
    ),
    (
        "kafka_consumergroup_lag",
        "kafka_consumergroup_lag_sum",
        "The offsets between the commit and the end.",
        |it| it.lag,
    ),
];

impl Monitor {
    pub async fn kafka_exporter_metrics(&self, reserve: Reserve<'_>) -> Result<Streamed, Unavailable> {
        self.check_cluster()?;
        let commits = Commits::read(self, reserve).await?;
        let (mut scrape, pieces) = Scrape::new(&self.broker);
        let writer = async move {
            // The groups come first, because they hold memory.
            groups(&mut scrape, commits).await;
            scrape
                .out
                .gauge("kafka_exporter_build_info", "Always 1.")
                .sample(&[("version", concat!("ottla-", env!("CARGO_PKG_VERSION")))], &1);
            if scrape.is_controller() {
                cluster(&mut scrape).await;
            }
            scrape.partitions(PARTITIONS).await;
            scrape.finish().await;
        };
        Ok((Box::pin(writer), pieces))
    }
}

async fn cluster(scrape: &mut Scrape) {
    scrape.out.gauge("kafka_brokers", "The living brokers.").value(&scrape.view.nodes.len());
    scrape.out.gauge("kafka_broker_info", "1 for each living broker.");
    for node in &scrape.view.nodes {
        let address = node.endpoints.first().map(|it| format!("{}:{}", it.host, it.port)).unwrap_or_default();
        scrape.out.sample(&[("id", &node.id.to_string()), ("address", &address)], &1);
    }
    scrape.out.gauge("kafka_topic_partitions", "The number of partitions.");
    for topic in scrape.topics.clone().all() {
        scrape.sample(&[("topic", &topic.name)], &topic.partitions.len()).await;
    }
}

async fn groups(scrape: &mut Scrape, commits: Commits) {
    scrape
        .out
        .gauge("ottla_groups_omitted", "1 if this scrape lacks a consumer group, else 0.")
        .value(&u8::from(commits.lacks_groups()));
    scrape.out.gauge("kafka_consumergroup_members", "The number of members.");
    for GroupLag { overview, is_own, .. } in commits.groups() {
        // The group may have moved since the snapshot.
        if *is_own && scrape.broker.ownership().coordinates(&overview.id) {
            scrape.sample(&[("consumergroup", &overview.id)], &overview.members).await;
        }
    }
    scrape
        .out
        .gauge("ottla_consumergroup_uncommitted_records", "The records in partitions without a commit.");
    for GroupLag { overview, topics, .. } in commits.groups() {
        for topic in topics.iter().filter(|it| it.led_uncommitted > 0) {
            scrape
                .sample(&[("consumergroup", &overview.id), ("topic", &topic.name)], &topic.led_uncommitted)
                .await;
        }
    }
    for (name, sum_name, help, value) in COMMITS {
        scrape.out.gauge(name, help);
        for TopicCommits { group, topic, partitions } in &commits.topics {
            for commit in partitions {
                let partition = commit.partition.to_string();
                let labels: Labels<'_> =
                    &[("consumergroup", group), ("topic", topic), ("partition", &partition)];
                scrape.sample(labels, &value(commit)).await;
            }
        }
        scrape.out.gauge(sum_name, "The sum over the partitions that this broker leads.");
        for TopicCommits { group, topic, partitions } in &commits.topics {
            // A client can commit any number.
            let sum = partitions.iter().map(value).fold(0, i64::saturating_add);
            scrape.sample(&[("consumergroup", group), ("topic", topic)], &sum).await;
        }
    }
}
