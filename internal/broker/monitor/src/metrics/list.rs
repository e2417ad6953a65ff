//! The list of metrics. `UPDATE_DOCS=1 cargo test -p ottla http::` writes it into `docs/reference/metrics.md`.

use ottla_engine::{
    conditions::{Health, ShownCondition},
    diagnostics::metrics::MqttMetrics,
};
use ottla_storage::{BackupStatus, BucketCall, BucketCalls, BucketMetrics, conditions::Severity};

use super::{exposition::Exposition, facts::Facts, memory, queues::QueueFacts};
use crate::{
    Monitor,
    history::{
        process,
        rates::{OTHER, Rates},
    },
    lag::LagSnapshot,
};

/// How many cases of a condition have series of their own.
const CASE_SERIES_MAX: usize = 20;

pub(super) fn write(monitor: &Monitor, lag: Option<&LagSnapshot>, queues: &QueueFacts) -> String {
    let Monitor { rates, scrapes, .. } = monitor;
    let facts = &Facts::of(monitor);
    let mut out = Exposition::default();
    clients(&mut out, facts);
    topics(&mut out, facts, rates);
    out.gauge(
        "ottla_group_lag_records",
        "The offsets between the commits of a group and the end of a topic, without deleted records. For a share group, the unfinished records.",
    );
    if let Some(lag) = lag {
        scrapes.lag_series.borrow_mut().write(&mut out, &Vec::from_iter(lag.pairs()));
    }
    out.gauge(
        "ottla_group_uncommitted_records",
        "The records in partitions that a group reads without a commit. The lag leaves them out.",
    );
    if let Some(lag) = lag {
        scrapes.uncommitted_series.borrow_mut().write(&mut out, &Vec::from_iter(lag.uncommitted()));
    }
    out.gauge(
        "ottla_group_lag_incomplete",
        "1 if the broker could not measure the lag of all groups, else 0.",
    )
    .value(&u8::from(lag.is_none_or(|it| it.is_incomplete)));
    queues.write(&mut out, &|group, topic| scrapes.lag_series.borrow().has(group, topic));
    match &facts.gauges.storage.bucket {
        Some(metrics) => {
            cluster(&mut out, facts);
            bucket(&mut out, metrics);
        }
        None => {
            disk(&mut out, facts);
            scrubber(&mut out, facts);
            if let Some(status) = facts.broker.env().backup() {
                backup(&mut out, facts, &status);
            }
        }
    }
    conditions(&mut out, &facts.broker.condition_checks().health(&|_, _| true));
    compaction(&mut out, facts);
    out.counter(
        "ottla_producers_forgotten_total",
        "Idempotent producers that were forgotten for lack of memory.",
    )
    .value(&facts.gauges.storage.forgotten_producers);
    if !facts.settings.mqtt.listen.is_empty() {
        mqtt(&mut out, &facts.gauges.counters.mqtt);
    }
    resources(&mut out, facts);
    out.text
}

fn clients(out: &mut Exposition, facts: &Facts<'_>) {
    let counters = facts.gauges.counters;
    let apis = facts.gauges.counters.requests().0;
    out.counter("ottla_requests_total", "Kafka requests that have arrived.");
    for (api, counts) in &apis {
        out.sample(&[("api", api)], &counts.requests);
    }
    out.histogram(
        "ottla_request_seconds",
        "The time from a complete request until its response is next to be written.",
    );
    for (api, counts) in &apis {
        out.buckets(&[("api", api)], &counts.times);
    }
    out.counter(
        "ottla_errors_total",
        "Error codes in responses. A response can have one for each partition.",
    );
    for (api, counts) in &apis {
        for (code, count) in &counts.errors {
            out.sample(&[("api", api), ("code", code)], count);
        }
    }
    out.gauge("ottla_connections", "Open connections of Kafka and MQTT clients.");
    let mqtt = ["MQTT", "MQTT_SSL"].into_iter().filter(|_| !facts.settings.mqtt.listen.is_empty());
    for protocol in ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"].into_iter().chain(mqtt) {
        let open = facts.gauges.connections.iter().filter(|it| it.protocol == protocol);
        out.sample(&[("protocol", protocol)], &open.count());
    }
    out.counter("ottla_connections_opened_total", "Connections that were accepted.")
        .value(&counters.connections.opened());
    out.counter("ottla_connections_refused_total", "Connections that exceeded a limit or a quota.")
        .value(&counters.refused_connections.get());
    out.counter("ottla_failed_logins_total", "Wrong passwords and tokens.")
        .value(&counters.failed_logins.get());
    out.counter("ottla_memory_long_waits_total", "Waits of clients for memory that took more than 5 s.")
        .value(&(counters.long_memory_waits.get() + facts.gauges.storage.long_memory_waits));
    out.gauge(
        "ottla_certificate_expiry_timestamp_seconds",
        "When the certificate of a listener with TLS expires, in seconds since 1970.",
    );
    for certificate in counters.listener_certificates() {
        out.sample(&[("listener", &certificate.listener)], &certificate.expiry_seconds);
    }
}

fn mqtt(out: &mut Exposition, mqtt: &MqttMetrics) {
    out.counter(
        "ottla_mqtt_messages_total",
        "MQTT messages that clients have published (in), or were sent (out).",
    );
    out.sample(&[("direction", "in")], &mqtt.received.get());
    out.sample(&[("direction", "out")], &mqtt.sent.get());
    out.counter("ottla_mqtt_dropped_total", "MQTT messages that a subscriber did not get.")
        .value(&mqtt.dropped.get());
    out.counter(
        "ottla_mqtt_skipped_records_total",
        "Records of routed topics that are not valid MQTT messages.",
    )
    .value(&mqtt.skipped_records.get());
    out.gauge("ottla_mqtt_active", "1 while this broker takes MQTT clients.").value(&mqtt.active.get());
    out.gauge("ottla_mqtt_sessions", "MQTT sessions, connected or not.").value(&mqtt.sessions.get());
    out.gauge("ottla_mqtt_subscriptions", "The filters of all MQTT sessions.")
        .value(&mqtt.subscriptions.get());
    out.gauge("ottla_mqtt_retained_messages", "MQTT topics with a retained message.")
        .value(&mqtt.retained.get());
}

fn topics(out: &mut Exposition, facts: &Facts<'_>, rates: &Rates) {
    out.gauge("ottla_topics", "The number of topics.").value(&facts.share.topics);
    out.gauge("ottla_partitions", "The number of partitions.").value(&facts.share.partitions);
    out.gauge("ottla_schema_versions", "The versions in the schema registry, with soft-deleted ones.")
        .value(&facts.registry.versions);
    let series = rates.series();
    out.counter(
        "ottla_topic_bytes_total",
        "Bytes of batches that were appended (in), or fetched by Kafka clients (out).",
    );
    for (topic, [bytes_in, bytes_out, _]) in &series {
        out.sample(&[("topic", topic), ("direction", "in")], bytes_in);
        out.sample(&[("topic", topic), ("direction", "out")], bytes_out);
    }
    out.counter(
        "ottla_topic_records_total",
        "Appended records, without duplicates and markers of transactions.",
    );
    for (topic, [.., records]) in &series {
        out.sample(&[("topic", topic)], records);
    }
    out.counter(
        "ottla_refused_records_total",
        "The records that producers could not write. Each attempt counts.",
    );
    for (topic, reason, count) in facts.broker.refused().refused_records() {
        out.sample(&[("topic", &topic), ("cause", reason.name())], &count);
    }
    out.gauge("ottla_topic_size_bytes", "The length of the stored batches.");
    let mut other: u64 = facts.topics.iter().map(|topic| topic.size).sum();
    for (topic, _) in series.iter().filter(|(topic, _)| &**topic != OTHER) {
        let size =
            facts.topics.binary_search_by(|it| it.name.cmp(topic)).map_or(0, |at| facts.topics[at].size);
        out.sample(&[("topic", topic)], &size);
        other -= size;
    }
    out.sample(&[("topic", OTHER)], &other);
    out.gauge("ottla_transactions_open", "Unfinished transactions.").value(&facts.transactions.open);
    out.gauge("ottla_transaction_oldest_seconds", "The age of the oldest unfinished transaction, or 0.")
        .value(&facts.transaction_seconds());
    out.gauge(
        "ottla_unstable_records",
        "The offsets that open transactions hide from consumers of committed records.",
    )
    .value(&facts.topics.iter().map(|topic| topic.unstable).sum::<i64>());
}

fn cluster(out: &mut Exposition, facts: &Facts<'_>) {
    let share = &facts.share;
    out.gauge("ottla_cluster_brokers", "The living brokers, as this one sees them.")
        .known(share.brokers.map(|it| it as u64));
    out.gauge("ottla_cluster_shards", "The shards that this broker serves, of 1,024.").value(&share.shards);
    out.gauge("ottla_cluster_out_of_touch", "1 while the broker is out of touch with its cluster, else 0.")
        .value(&u8::from(share.brokers.is_none()));
    out.histogram("ottla_cluster_commit_seconds", "The time of one commit of batches to the database.")
        .buckets(&[], &facts.gauges.storage.wal_commits);
}

fn backup(out: &mut Exposition, facts: &Facts<'_>, status: &BackupStatus) {
    out.gauge(
        "ottla_backup_lag_seconds",
        "The age of the oldest change that the bucket lacks, or 0. Absent until the first copy after a start.",
    );
    if let Some(lag) = status.lag {
        out.value(&lag.as_secs_f64());
    }
    out.gauge(
        "ottla_backup_lag_bytes",
        "The batches that the bucket lacks. Absent until the first copy after a start.",
    )
    .known(status.lag.map(|_| status.uncopied_bytes));
    out.gauge(
        "ottla_backup_checked_timestamp_seconds",
        "When the daily check of the backup last succeeded, in seconds since 1970. Absent until the first success after a start.",
    )
    .known(status.checked_at.and_then(|it| u64::try_from(it.0 / 1000).ok()));
    out.gauge(
        "ottla_backup_download_bytes",
        "The files that the broker has yet to download from the bucket.",
    )
    .value(&status.download_bytes);
    out.gauge("ottla_backup_remote_bytes", "The segments that are only in the bucket.")
        .value(&facts.topics.iter().map(|topic| topic.remote_size).sum::<u64>());
    bucket_requests(out, &status.calls);
}

fn bucket_requests(out: &mut Exposition, calls: &[BucketCalls]) {
    let calls = || BucketCall::ALL.iter().map(|(_, name)| [("operation", *name)]).zip(calls);
    let mut counter = |name, help, count: fn(&BucketCalls) -> u64| {
        out.counter(name, help);
        calls().for_each(|(labels, calls)| out.sample(&labels, &count(calls)));
    };
    counter("ottla_bucket_requests_total", "Requests to the bucket.", |it| it.requests);
    counter("ottla_bucket_second_requests_total", "Requests that were sent beside a late one.", |it| {
        it.second_requests
    });
    counter("ottla_bucket_errors_total", "Requests that failed or ran out of time.", |it| it.errors);
    counter("ottla_bucket_bytes_total", "Bytes that were uploaded or downloaded.", |it| it.bytes);
    out.histogram("ottla_bucket_request_seconds", "The time of a request that succeeded.");
    calls().for_each(|(labels, calls)| out.buckets(&labels, &calls.times));
}

fn bucket(out: &mut Exposition, bucket: &BucketMetrics) {
    bucket_requests(out, &bucket.calls);
    out.gauge("ottla_bucket_failing", "1 while the broker's tests of the bucket fail, else 0.")
        .value(&u8::from(bucket.is_failing));
    out.counter("ottla_bucket_deleted_objects_total", "Objects that this broker has deleted.")
        .value(&bucket.deleted_objects);
    out.counter(
        "ottla_cluster_written_bytes_total",
        "Acknowledged batches, by where they were stored first.",
    );
    out.sample(&[("to", "database")], &bucket.inline_bytes);
    out.sample(&[("to", "bucket")], &bucket.uploaded_bytes);
    out.gauge("ottla_cluster_inline_allowance_bytes", "The bytes that the database may take each second.")
        .value(&bucket.inline_allowance);
    out.gauge(
        "ottla_cluster_inline_backlog_bytes",
        "Batches in the database that wait to be merged into the bucket.",
    )
    .value(&bucket.inline_backlog);
    out.counter("ottla_cluster_merged_bytes_total", "The bytes that merging has written.")
        .value(&bucket.merged_bytes);
    out.counter("ottla_cluster_merge_errors_total", "Merges that could not read their records.")
        .value(&bucket.failed_merges);
    out.gauge("ottla_cluster_index_runs", "Entries in the index of records that are not in segments.")
        .value(&bucket.runs);
    out.gauge("ottla_cluster_index_limit_runs", "The number of entries at which producers wait for merging.")
        .value(&bucket.runs_max);
    out.counter(
        "ottla_cluster_cache_reads_total",
        "Reads of records that found them in the cache, or needed a download.",
    );
    out.sample(&[("result", "hit")], &bucket.cache_hits);
    out.sample(&[("result", "miss")], &bucket.cache_misses);
    out.gauge("ottla_cluster_cache_bytes", "The memory of the cache.").value(&bucket.cache_bytes);
}

fn disk(out: &mut Exposition, facts: &Facts<'_>) {
    let storage = &facts.gauges.storage;
    let measured = facts.broker.condition_checks().disk_use();
    let disk = measured.as_ref().map(|it| &it.dir);
    out.gauge("ottla_disk_size_bytes", "The size of the data directory's file system.")
        .known(disk.map(|it| it.total_bytes));
    out.gauge("ottla_disk_free_bytes", "The free space of the data directory's file system.")
        .known(disk.map(|it| it.free_bytes));
    let (free_inodes, inodes) = measured.and_then(|it| it.inodes).unzip();
    out.gauge(
        "ottla_disk_inodes",
        "The inodes of the data directory's file system. Absent if it has no fixed number.",
    )
    .known(inodes);
    out.gauge("ottla_disk_free_inodes", "The free inodes of the data directory's file system.")
        .known(free_inodes);
    out.gauge("ottla_disk_full", "1 from a write that found no space until there is space again, else 0.")
        .value(&u8::from(storage.is_disk_full));
    out.histogram("ottla_wal_commit_seconds", "The time of one write to the write-ahead log.")
        .buckets(&[], &storage.wal_commits);
    out.gauge("ottla_wal_bytes", "The files of the write-ahead log that are in use and not sealed.")
        .value(&storage.wal_bytes);
    out.gauge("ottla_wal_limit_bytes", "The value of ottla_wal_bytes at which producers wait.")
        .value(&storage.wal_bytes_max);
    let sorting = facts.broker.env().sorting_metrics();
    out.gauge(
        "ottla_wal_sealed_bytes",
        "The sealed files of the write-ahead log. Sorting and retention delete them.",
    )
    .known(sorting.map(|it| it.sealed_bytes));
    out.gauge(
        "ottla_wal_unsorted_bytes",
        "The records that wait in the write-ahead log until the disk has time to sort them into segments.",
    )
    .known(sorting.map(|it| it.unsorted_bytes));
}

fn scrubber(out: &mut Exposition, facts: &Facts<'_>) {
    let report = facts.broker.env().damage();
    let report = report.as_ref();
    out.counter("ottla_scrub_bytes_total", "The bytes that the scrubber has read to find damage.")
        .known(report.map(|it| it.scrubbed_bytes));
    out.gauge(
        "ottla_scrub_finished_timestamp_seconds",
        "When the scrubber last finished a round, in seconds since 1970. Absent until then.",
    )
    .known(report.and_then(|it| u64::try_from(it.scrubbed_at?.0 / 1000).ok()));
    out.gauge(
        "ottla_scrub_interval_seconds",
        "The setting scrub.interval.ms. Absent if the scrubber makes no rounds.",
    );
    if let Some(interval) = report.and(facts.settings.scrub_interval) {
        out.value(&interval.as_secs_f64());
    }
}

fn conditions(out: &mut Exposition, Health { conditions, .. }: &Health) {
    let count = |it: &ShownCondition| it.cases.len() + it.left_out;
    out.gauge(
        "ottla_condition_cases",
        "The known cases of a fault. Absent until the broker has met or measured it, and while it cannot tell.",
    );
    for it in conditions.iter().filter(|it| count(it) > 0 || !it.is_unknown) {
        out.sample(&[("code", it.cause.code)], &count(it));
    }
    out.gauge("ottla_conditions_unknown", "The conditions whose last measurement has failed.")
        .value(&conditions.iter().filter(|it| it.is_unknown).count());
    out.gauge("ottla_condition_info", "1 for each present warning or problem. Its labels are code, severity, what and why; for damage also topic, partition, offsets, file and command; for consumer lag also group, topic and command.");
    for ShownCondition { cause, cases, .. } in
        conditions.iter().filter(|it| count(it) > 0 && it.cause.severity > Severity::Note)
    {
        let common = [
            ("code", cause.code),
            ("severity", cause.severity.name()),
            ("what", cause.what),
            ("why", cause.why),
        ];
        let labelled = Vec::from_iter(cases.iter().filter(|it| !it.labels.is_empty()).take(CASE_SERIES_MAX));
        if labelled.is_empty() {
            out.sample(&common, &1);
        }
        for (at, case) in labelled.iter().enumerate() {
            // A scrape must not repeat a series.
            if labelled[..at].iter().all(|it| it.labels != case.labels) {
                let command = case.command.as_ref().map(|it| it.with_flags("-b HOST:PORT"));
                let mut labels = Vec::from(common);
                labels.extend(case.labels.iter().map(|(name, value)| (*name, &**value)));
                labels.extend(command.as_deref().map(|it| ("command", it)));
                out.sample(&labels, &1);
            }
        }
    }
}

fn compaction(out: &mut Exposition, facts: &Facts<'_>) {
    let storage = &facts.gauges.storage;
    out.counter("ottla_compaction_bytes_total", "The segments that finished compactions have worked on.")
        .value(&storage.compacted_bytes);
    out.counter("ottla_compaction_removed_bytes_total", "The bytes that finished compactions have removed.")
        .value(&storage.compaction_removed_bytes);
    out.gauge("ottla_compaction_failing_partitions", "Partitions whose latest compaction failed.")
        .value(&storage.compaction_failing);
}

fn resources(out: &mut Exposition, facts: &Facts<'_>) {
    let uses = memory::uses(facts);
    out.gauge("ottla_memory_budget_bytes", "The setting memory.budget.").value(&facts.settings.memory_budget);
    out.gauge("ottla_memory_bytes", "Memory by use, as in the memory report.");
    for it in &uses {
        out.sample(&[("use", it.name)], &it.bytes);
    }
    out.gauge("ottla_memory_limit_bytes", "The limits of the uses that have one.");
    for (name, limit) in uses.iter().filter_map(|it| Some((it.name, it.limit?))) {
        out.sample(&[("use", name)], &limit);
    }
    out.gauge("ottla_build_info", "Always 1.").sample(&[("version", env!("CARGO_PKG_VERSION"))], &1);
    out.gauge("ottla_uptime_seconds", "The time since the broker started.").value(&facts.uptime.as_secs());
    out.counter("ottla_log_lines_dropped_total", "Lines of the log that could not be written.")
        .known(facts.gauges.counters.dropped_log_lines.get().map(|it| it.get()));
    of_process(out);
}

pub(super) fn of_process(out: &mut Exposition) {
    out.counter("process_cpu_seconds_total", "The processor time of all threads.")
        .value(&process::cpu_seconds());
    out.gauge("process_resident_memory_bytes", "Resident memory. Only on Linux.")
        .known(process::resident().map(|it| it.total as u64));
    out.gauge("process_open_fds", "Open files and sockets. Only on Linux.").known(process::open_files());
    out.gauge("process_max_fds", "The limit of open files and sockets.").known(process::files_max());
}
