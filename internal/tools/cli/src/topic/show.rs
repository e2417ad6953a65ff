//! `ottla topic list` and `describe`.

use std::collections::BTreeSet;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use ottla_client::{
    Admin, ErrorKind,
    admin::{ConfigResource, ConfigSource, TopicDescription},
};

use crate::{
    cluster::sizes,
    context::Context,
    failure::Result,
    lookup, position,
    table::{Table, row},
    terminal,
};

const NONE: &str = "There are no topics. `ottla topic create` adds one.";

/// Prints one line for each topic.
pub async fn list(admin: &Admin, internal: bool, context: &Context) -> Result {
    let rows = all(admin, internal, context).await?.into_iter().map(|topic| {
        let replicas = topic.partitions.iter().map(|it| it.replicas.len()).min();
        row![topic.name, topic.partitions.len(), replicas]
    });
    context.print_or(&Table::of(&["topic", "partitions", "replicas"], rows), NONE)
}

/// Prints a section for each of these topics, or for all.
pub async fn describe(admin: &Admin, names: Vec<String>, context: &Context) -> Result {
    let topics = if names.is_empty() {
        all(admin, false, context).await?
    } else {
        lookup::topics(admin, &names).await?
    };
    let partitions =
        topics.iter().map(|it| lookup::partitions(it, &[])).collect::<Result<Vec<_>>>()?.concat();
    let (bounds, settings, sizes) = tokio::join!(
        position::bounds(admin, &partitions),
        admin.describe_configs(topics.iter().map(|topic| ConfigResource::topic(&topic.name))),
        sizes(admin, &topics),
    );
    let mut logs = partitions.into_iter().zip(bounds?);
    let mut table = Table::new(&["topic", "id", "partitions", "settings"]);
    let mut views = BTreeSet::new();
    for (topic, (_, settings)) in topics.into_iter().zip(settings?) {
        let rows = topic.partitions.into_iter().zip(&mut logs).map(|(it, (partition, bounds))| {
            let (start, end) = bounds.unzip();
            row![it.partition, it.leader, it.replicas, it.in_sync, start, end, sizes.get(&partition).copied()]
        });
        let partitions =
            Table::of(&["partition", "leader", "replicas", "in_sync", "start", "end", "bytes"], rows);
        let mut settings = match settings {
            // Producers and consumers usually lack this permission.
            Err(error) if error.kind() == ErrorKind::Auth => {
                terminal::note(&format!("You may not read the settings of topic {}.", topic.name));
                Vec::new()
            }
            settings => context.check(settings).map(|it| it.entries).unwrap_or_default(),
        };
        settings.retain(|it| it.source == ConfigSource::DynamicTopicConfig);
        for setting in &settings {
            if let (lookup::ORDER_VIEW, ordered, Some(view)) | (lookup::ORDER_TOPIC, view, Some(ordered)) =
                (&*setting.name, &topic.name, &setting.value)
                && views.insert(view.clone())
            {
                terminal::note(&format!(
                    "Topic {view} is a read-only view with all records of {ordered} in one order."
                ));
            }
        }
        settings.sort_by(|one, other| one.name.cmp(&other.name));
        let settings =
            Table::of(&["setting", "value"], settings.into_iter().map(|it| row![it.name, it.value]));
        table.push(row![
            topic.name,
            topic.id.map(|id| BASE64_URL_SAFE_NO_PAD.encode(id)),
            partitions,
            settings
        ]);
    }
    context.print_or(&table, NONE)
}

async fn all(admin: &Admin, internal: bool, context: &Context) -> Result<Vec<TopicDescription>> {
    let listed = admin.list_topics().await?;
    let names = listed.iter().filter(|it| internal || !it.is_internal).map(|it| &it.name);
    let topics = admin.describe_topics(names).await?.into_iter().filter_map(|(_, topic)| match topic {
        // It was deleted between the two calls.
        Err(error) if error.kind() == ErrorKind::UnknownTopic => None,
        topic => context.check(topic),
    });
    Ok(topics.collect())
}
