//! `kafka-topics --describe`.

use std::collections::BTreeSet;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ottla_cli_shared::lookup;
use ottla_client::{
    Admin,
    admin::{ConfigDescription, ConfigResource, PartitionDescription, TopicDescription},
};

use crate::{
    args::Args,
    error::{Result, illegal_argument},
    output::{joined, say},
};

pub const PARTITION_FILTERS: &str =
    "under-replicated-partitions unavailable-partitions under-min-isr-partitions at-min-isr-partitions";

pub async fn run(admin: &Admin, names: &[String], args: &Args) -> Result {
    args.refuse_with("topics-with-overrides", PARTITION_FILTERS)?;
    let mut topics = lookup::topics(admin, names).await?;
    if let Some(wanted) = args.value("topic-id") {
        topics.retain(|it| id(it).as_deref() == Some(wanted));
        if topics.is_empty() && !args.has("if-exists") {
            return Err(illegal_argument(format!("TopicId '{wanted}' does not exist as expected")));
        }
    }
    let described = admin.describe_configs(topics.iter().map(|it| ConfigResource::topic(&it.name))).await?;
    for (topic, (_, settings)) in topics.iter().zip(described) {
        let settings = settings?;
        if !args.has(PARTITION_FILTERS) {
            print_topic(topic, &settings, args.has("topics-with-overrides"))?;
        }
        let in_sync_min = settings.get("min.insync.replicas").and_then(|it| it.value.as_ref()?.parse().ok());
        for partition in topic.partitions.iter().filter(|it| is_shown(it, in_sync_min, args)) {
            // Ottla has no eligible leader replicas (KIP-966).
            say!(
                "\tTopic: {}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}\tElr: \tLastKnownElr: ",
                topic.name,
                partition.partition,
                partition.leader.map_or("none".into(), |it| it.to_string()),
                joined(&partition.replicas, ","),
                joined(&partition.in_sync, ","),
            )?;
        }
    }
    Ok(())
}

fn print_topic(topic: &TopicDescription, settings: &ConfigDescription, needs_overrides: bool) -> Result {
    let overrides = settings.entries.iter().filter(|it| !it.is_default());
    let overrides = BTreeSet::from_iter(
        overrides.map(|it| format!("{}={}", it.name, it.value.as_deref().unwrap_or("null"))),
    );
    if needs_overrides && overrides.is_empty() {
        return Ok(());
    }
    say!(
        "Topic: {}{}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}",
        topic.name,
        id(topic).map(|id| format!("\tTopicId: {id}")).unwrap_or_default(),
        topic.partitions.len(),
        topic.partitions.first().map_or(0, |it| it.replicas.len()),
        joined(overrides, ","),
    )
}

fn is_shown(partition: &PartitionDescription, in_sync_min: Option<usize>, args: &Args) -> bool {
    let in_sync = partition.in_sync.len();
    !args.has(PARTITION_FILTERS) && !args.has("topics-with-overrides")
        || args.has("under-replicated-partitions") && in_sync < partition.replicas.len()
        || args.has("unavailable-partitions under-min-isr-partitions") && partition.leader.is_none()
        || args.has("under-min-isr-partitions") && Some(in_sync) < in_sync_min
        || args.has("at-min-isr-partitions") && Some(in_sync) == in_sync_min
}

fn id(topic: &TopicDescription) -> Option<String> {
    topic.id.map(|it| URL_SAFE_NO_PAD.encode(it))
}
