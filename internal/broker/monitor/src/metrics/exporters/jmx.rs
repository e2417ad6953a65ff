//! The names that Prometheus's JMX exporter gives to Kafka's metrics with Strimzi's rules. Nothing of a JVM is here.

use std::collections::BTreeMap;

use ottla_engine::Topic;
use ottla_storage::{Counter, GroupKind, LogTraffic, Shard};

use super::scrape::{PartitionGauge, Scrape, Streamed};
use crate::{
    Monitor,
    history::process,
    lag::LagSnapshot,
    metrics::{exposition::Exposition, list},
};

const PARTITIONS: &[PartitionGauge] = &[
    ("kafka_log_log_size", "The length of the stored batches.", |it| it.log.local_size() as i64),
    ("kafka_log_log_logstartoffset", "The first readable offset.", |it| it.bounds.log_start.0),
    ("kafka_log_log_logendoffset", "The offset after the last record.", |it| it.bounds.high_watermark.0),
    ("kafka_cluster_partition_laststableoffsetlag", "The offsets that open transactions hide.", |it| {
        it.bounds.high_watermark.0 - it.bounds.last_stable.0
    }),
    ("kafka_cluster_partition_replicascount", "The replicas that clients see.", |it| it.replicas),
    ("kafka_cluster_partition_insyncreplicascount", "The replicas that clients see in sync: all.", |it| {
        it.replicas
    }),
    ("kafka_cluster_partition_atminisr", "1 if no other broker could take over, else 0.", |it| {
        it.has_last_broker.into()
    }),
    ("kafka_cluster_partition_underminisr", "Always 0.", |_| 0),
    ("kafka_cluster_partition_underreplicated", "Always 0.", |_| 0),
];

/// The name of a counter, its help, and its value for a topic.
type TopicCounter = (&'static str, &'static str, fn(&Topic) -> u64);

/// The first three are in the order of the broker's totals.
const TOPICS: [TopicCounter; 7] = [
    ("kafka_server_brokertopicmetrics_bytesin_total", "Bytes of appended batches.", |topic| {
        sum(topic, |it| &it.bytes_in)
    }),
    ("kafka_server_brokertopicmetrics_bytesout_total", "Bytes of fetched batches.", |topic| {
        sum(topic, |it| &it.bytes_out)
    }),
    ("kafka_server_brokertopicmetrics_messagesin_total", "Appended records.", |topic| {
        sum(topic, |it| &it.records_in)
    }),
    ("kafka_server_brokertopicmetrics_totalproducerequests_total", "Appended batches.", |topic| {
        sum(topic, |it| &it.batches_in)
    }),
    (
        "kafka_server_brokertopicmetrics_totalfetchrequests_total",
        "Fetches, counted for each partition.",
        |topic| sum(topic, |it| &it.fetches),
    ),
    ("kafka_server_brokertopicmetrics_failedproducerequests_total", "Refused batches.", |topic| {
        topic.failures.produces.get()
    }),
    (
        "kafka_server_brokertopicmetrics_failedfetchrequests_total",
        "Failed fetches, counted for each partition.",
        |topic| topic.failures.fetches.get(),
    ),
];

/// Faults that cannot happen here: no replica copies records, and a broker with a failed disk stops.
const NEVER: [&str; 8] = [
    "kafka_server_replicamanager_underreplicatedpartitions",
    "kafka_server_replicamanager_underminisrpartitioncount",
    "kafka_server_replicamanager_offlinereplicacount",
    "kafka_server_replicamanager_isrshrinks_total",
    "kafka_server_replicamanager_isrexpands_total",
    "kafka_controller_kafkacontroller_preferredreplicaimbalancecount",
    "kafka_controller_controllerstats_uncleanleaderelections_total",
    "kafka_log_logmanager_offlinelogdirectorycount",
];

/// Gauges of classic groups, and the state that each counts.
const GROUPS: [(&str, Option<&str>); 5] = [
    ("kafka_coordinator_group_groupmetadatamanager_numgroups", None),
    ("kafka_coordinator_group_groupmetadatamanager_numgroupsempty", Some("Empty")),
    ("kafka_coordinator_group_groupmetadatamanager_numgroupsstable", Some("Stable")),
    ("kafka_coordinator_group_groupmetadatamanager_numgroupspreparingrebalance", Some("PreparingRebalance")),
    (
        "kafka_coordinator_group_groupmetadatamanager_numgroupscompletingrebalance",
        Some("CompletingRebalance"),
    ),
];

/// Kafka's number for a running broker.
const RUNNING: u64 = 3;

impl Monitor {
    pub async fn jmx_metrics(&self) -> Streamed {
        let lag = self.lag.for_report().await;
        let (mut scrape, pieces) = Scrape::new(&self.broker);
        controller(&mut scrape);
        server(&mut scrape);
        connections(&mut scrape.out, self);
        let now = self.broker.clock().monotonic();
        let requests = self.broker.metrics().requests();
        let threads = self.broker.metrics().network_threads.times();
        self.scrapes.recent_requests.borrow_mut().write(&mut scrape.out, &requests, threads, now);
        if let Some(lag) = lag.filter(|it| !it.is_incomplete) {
            groups(&mut scrape.out, &lag);
        }
        self.count_topics();
        let totals = self.rates.total();
        let writer = async move {
            topics(&mut scrape, &totals).await;
            scrape.partitions(PARTITIONS).await;
            scrape.finish().await;
        };
        (Box::pin(writer), pieces)
    }
}

fn controller(scrape: &mut Scrape) {
    let is_controller = scrape.is_controller();
    let Scrape { out, topics, view, .. } = scrape;
    let logs = || topics.all().flat_map(|topic| &topic.partitions);
    let offline =
        logs().filter(|log| view.leader(Shard::of_log(log.id())).node.and_then(|id| view.node(id)).is_none());
    for (name, help, value) in [
        ("kafka_controller_kafkacontroller_activecontrollercount", "1 on the broker with the lowest id.", 1),
        ("kafka_controller_kafkacontroller_activebrokercount", "The living brokers.", view.nodes.len()),
        ("kafka_controller_kafkacontroller_globaltopiccount", "All topics.", topics.all().count()),
        ("kafka_controller_kafkacontroller_globalpartitioncount", "All partitions.", logs().count()),
        (
            "kafka_controller_kafkacontroller_offlinepartitionscount",
            "Leaderless partitions.",
            offline.count(),
        ),
    ] {
        out.gauge(name, help).value(&if is_controller { value } else { 0 });
    }
}

fn server(Scrape { out, broker, topics, view, .. }: &mut Scrape) {
    let led =
        topics.all().flat_map(|topic| &topic.partitions).filter(|log| broker.ownership().leads(log)).count();
    for name in ["kafka_server_replicamanager_leadercount", "kafka_server_replicamanager_partitioncount"] {
        out.gauge(name, "The partitions that this broker leads.").value(&led);
    }
    out.gauge(
        "kafka_server_replicamanager_atminisrpartitioncount",
        "Partitions that no other broker could take over.",
    )
    .value(&if view.nodes.len() == 1 { led } else { 0 });
    for name in NEVER {
        let begin = if name.ends_with("_total") { Exposition::counter } else { Exposition::gauge };
        begin(out, name, "Always 0.").value(&0);
    }
    out.gauge("kafka_server_kafkaserver_brokerstate", "3 while the broker serves clients.")
        .known(broker.ownership().is_in_touch().then_some(RUNNING));
    out.gauge(
        "kafka_log_logcleanermanager_uncleanable_partitions_count",
        "Partitions whose latest compaction failed.",
    )
    .value(&broker.env().storage_metrics().compaction_failing);
    let (read, written) = process::disk_bytes().unzip();
    out.gauge(
        "kafka_server_kafkaserver_linux_disk_read_bytes",
        "Bytes that the process has read from disks.",
    )
    .known(read);
    out.gauge(
        "kafka_server_kafkaserver_linux_disk_write_bytes",
        "Bytes that the process has written to disks.",
    )
    .known(written);
    list::of_process(out);
}

fn connections(out: &mut Exposition, monitor: &Monitor) {
    let open = monitor.broker.metrics().connections.all();
    let mut counts = BTreeMap::<&str, usize>::new();
    for connection in &open {
        *counts.entry(&connection.listener).or_default() += 1;
    }
    let mut listeners = monitor.scrapes.listeners.borrow_mut();
    listeners.extend(counts.keys().map(|name| Box::<str>::from(*name)));
    out.gauge("kafka_server_socket_server_metrics_connection_count", "Open connections.");
    for listener in listeners.iter() {
        out.sample(&[("listener", listener)], counts.get(&**listener).unwrap_or(&0));
    }
}

fn groups(out: &mut Exposition, lag: &LagSnapshot) {
    for (name, state) in GROUPS {
        let own = lag.groups.iter().filter(|it| it.is_own && it.overview.kind == GroupKind::Classic);
        out.gauge(name, "Classic groups that this broker coordinates.")
            .value(&own.filter(|it| state.is_none_or(|state| it.overview.state == state)).count());
    }
}

/// As in Kafka, the series without a topic is the broker's total. It includes deleted topics.
async fn topics(scrape: &mut Scrape, totals: &[u64]) {
    let topics = scrape.topics.clone();
    for (at, (name, help, counter)) in TOPICS.into_iter().enumerate() {
        scrape.out.counter(name, help).known(totals.get(at).copied());
        for topic in topics.all() {
            let count = counter(topic);
            if count > 0 || topic.partitions.iter().any(|log| scrape.broker.ownership().leads(log)) {
                scrape.sample(&[("topic", &topic.name)], &count).await;
            }
        }
    }
}

fn sum(topic: &Topic, counter: fn(&LogTraffic) -> &Counter) -> u64 {
    topic.partitions.iter().map(|log| counter(log.traffic()).get()).sum()
}
