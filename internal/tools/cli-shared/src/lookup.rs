//! Finds the topics and partitions that the user names, and suggests a name if one is nearly right.

use std::{collections::HashSet, sync::Arc, time::Duration};

use ottla_client::{
    Admin, ErrorKind, Kafka,
    admin::{ConfigResource, TopicDescription},
    consumer::StartAt,
};
pub use ottla_health::consumers::MIRROR_SOURCE_GROUP;
use ottla_text::spelling;

use crate::failure::{Exit, Failure, Result};

/// A topic's name, and the number of one of its partitions.
pub type Partition = (Arc<str>, i32);

/// Waits until the topics exist. Brokers create them when a consumer asks, but not for an admin client.
pub async fn auto_create(kafka: &Kafka, names: &[String]) -> Result {
    let mut consumer = kafka.consumer().build()?;
    consumer.assign(names.iter().map(|name| (name.as_str(), 0, StartAt::Latest)));
    let mut pause = Duration::from_millis(100);
    while let Ok(topics) = kafka.admin().describe_topics(distinct(names)).await
        && topics
            .iter()
            .any(|(_, it)| it.as_ref().is_err_and(|error| error.kind() == ErrorKind::UnknownTopic))
    {
        tokio::time::sleep(pause).await;
        pause = Duration::from_secs(1).min(pause * 2);
    }
    Ok(())
}

/// Describes topics, each once. Fails if one of them is missing.
pub async fn topics(admin: &Admin, names: &[String]) -> Result<Vec<TopicDescription>> {
    let mut topics = Vec::new();
    for (name, topic) in admin.describe_topics(distinct(names)).await? {
        match topic {
            Ok(topic) => topics.push(topic),
            Err(error) => return Err(topic_failure(admin, &name, error).await),
        }
    }
    Ok(topics)
}

/// Describes one topic.
pub async fn topic(admin: &Admin, name: &str) -> Result<TopicDescription> {
    Ok(topics(admin, &[name.to_owned()]).await?.remove(0))
}

/// Gives the brokers up to five seconds to hear of new partitions, so that the next command finds them.
pub async fn wait_until_known(admin: &Admin, names: &[String], partitions: usize) {
    let is_missing = |(_, topic): &(_, Result<TopicDescription, ottla_client::Error>)| match topic {
        Ok(topic) => topic.partitions.len() < partitions,
        Err(error) => matches!(error.kind(), ErrorKind::UnknownTopic | ErrorKind::Retriable),
    };
    for _ in 0..100 {
        if !admin.describe_topics(names).await.is_ok_and(|topics| topics.iter().any(is_missing)) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The setting that names the view of an ordered topic.
pub const ORDER_VIEW: &str = "order.view";
/// The setting that names the ordered topic of a view.
pub const ORDER_TOPIC: &str = "order.topic";
/// The setting of a share group that `ottla queue create` has made.
pub const WORK_QUEUE: &str = "share.work.queue.enable";
/// The setting of a topic that passes its records on when they are due.
pub const SCHEDULE_TARGET: &str = "schedule.target";
/// The topic settings that tie a dead-letter topic that the broker has created to its group, and to the topics of its jobs.
pub const LETTER_GROUP: &str = "errors.deadletterqueue.source.group";
pub const LETTER_SOURCES: &str = "errors.deadletterqueue.source.topics";
/// The topic setting that lets the broker write dead letters to the topic.
pub const DEAD_LETTERS_ENABLE: &str = "errors.deadletterqueue.group.enable";

/// The name of a topic's view, if the topic is ordered.
pub async fn view(admin: &Admin, name: &str) -> Result<Option<String>> {
    match admin.describe_named_configs([ConfigResource::topic(name)], &[ORDER_VIEW]).await?.remove(0).1 {
        Ok(settings) => Ok(settings.get(ORDER_VIEW).and_then(|it| it.value.clone())),
        Err(error) => Err(topic_failure(admin, name, error).await),
    }
}

/// The chosen partitions of a topic, or all if none is chosen.
pub fn partitions(topic: &TopicDescription, chosen: &[i32]) -> Result<Vec<Partition>> {
    let name: Arc<str> = topic.name.as_str().into();
    let all: Vec<_> = topic.partitions.iter().map(|it| it.partition).collect();
    if let Some(missing) = chosen.iter().find(|it| all.binary_search(it).is_err()) {
        let failure = Failure::new(Exit::NotFound, format!("topic {name} has no partition {missing}"));
        return Err(failure.hint(format!("Its partitions are 0 to {}.", all.len().saturating_sub(1))));
    }
    let mut numbers = if chosen.is_empty() { all } else { chosen.to_vec() };
    numbers.sort();
    numbers.dedup();
    Ok(numbers.into_iter().map(|number| (name.clone(), number)).collect())
}

/// Converts an error about a topic. If the topic is missing, the failure suggests a similar one.
pub async fn topic_failure(admin: &Admin, name: &str, error: ottla_client::Error) -> Failure {
    if error.kind() != ErrorKind::UnknownTopic {
        return error.into();
    }
    let topics = admin.list_topics().await.unwrap_or_default();
    let hint = suggestion(name, topics.iter().map(|topic| &topic.name));
    Failure::new(Exit::NotFound, format!("there is no topic {name}")).hint(
        hint.unwrap_or_else(|| {
            "`ottla topic list` lists the topics, and `ottla topic create` adds one.".into()
        }),
    )
}

/// The topics that a share group has begun, sorted. There are none if the group does not exist.
pub async fn queue_topics(admin: &Admin, queue: &str) -> Result<Vec<String>> {
    let offsets = match admin.describe_groups([queue]).await?.remove(0).1 {
        Ok(group) if !group.is_share_group() => {
            return Err(Failure::usage(format!("group {queue} is a consumer group, and no queue")).hint(
                "A queue can have another name than its topic: `ottla queue create NAME --topic TOPIC`.",
            ));
        }
        _ => admin.list_share_group_offsets([queue]).await?.remove(0).1?,
    };
    let mut topics = Vec::from_iter(offsets.keys().map(|(topic, _)| topic.to_string()));
    topics.dedup();
    Ok(topics)
}

/// The same, but it fails if there are none.
pub async fn queue(admin: &Admin, name: &str) -> Result<Vec<String>> {
    let topics = queue_topics(admin, name).await?;
    if !topics.is_empty() {
        return Ok(topics);
    }
    if admin.describe_share_groups([name]).await?.remove(0).1.is_ok() {
        return Err(Failure::new(
            Exit::NotFound,
            format!("queue {name} reads no topic that you may describe"),
        )
        .hint("If its topic was deleted, run `ottla queue create` again."));
    }
    let groups = admin.list_groups().await.map(|it| it.groups).unwrap_or_default();
    let hint = suggestion(name, groups.iter().filter(|it| it.protocol_type == "share").map(|it| &it.id));
    Err(Failure::new(Exit::NotFound, format!("there is no queue {name}"))
        .hint(hint.unwrap_or_else(|| "`ottla queue create` adds one, also for a topic that exists.".into())))
}

/// Asks whether the user meant the nearest of the known names, if one is near.
pub fn suggestion(name: &str, known: impl IntoIterator<Item = impl AsRef<str>>) -> Option<String> {
    let others = known.into_iter().filter(|it| it.as_ref() != name);
    // Users' names often differ in only one word, so few edits count as a misspelling.
    let nearest = spelling::nearest_within(name, others, name.len().div_ceil(4).min(3))?;
    Some(format!("Did you mean {}?", nearest.as_ref()))
}

/// The names in their order, without repetitions.
pub fn distinct(names: &[String]) -> Vec<&str> {
    let mut seen = HashSet::new();
    names.iter().map(String::as_str).filter(|name| seen.insert(*name)).collect()
}
