//! Finds the selected topics in both clusters, and creates the topics and partitions that the target lacks.

use std::{collections::BTreeMap, rc::Rc};

use ottla_cli_shared::failure::{Failure, Result};
use ottla_client::{
    ErrorKind,
    admin::{NewPartitions, NewTopic, TopicDescription},
};

use crate::{
    left_behind,
    mirror::{Mirror, OBJECTS_PER_REQUEST, in_source, in_target},
    settings,
    topic::{Side, Topic, Topics},
};

/// Describes the selected topics. Those that fail are reported and left out.
pub async fn find(mirror: &Mirror) -> Result<Topics> {
    Ok(find_and_count_failures(mirror).await?.0)
}

/// Like [`find`], but it also returns the number of topics that have failed.
pub async fn find_and_count_failures(mirror: &Mirror) -> Result<(Topics, usize)> {
    let names = Vec::from_iter(select(mirror).await?);
    let mut failures = 0;
    let mut topics = Topics::new();
    let mut reader = settings::Reader::default();
    for names in names.chunks(OBJECTS_PER_REQUEST) {
        let (targets, sources): (Vec<&str>, Vec<&str>) =
            names.iter().map(|(to, from)| (&**to, &**from)).unzip();
        let settings = reader.read(mirror, &sources).await?;
        let sources = mirror.source.admin().describe_topics(sources).await.map_err(in_source)?;
        let targets = mirror.target.admin().describe_topics(targets).await.map_err(in_target)?;
        for ((source, target), settings) in sources.into_iter().zip(targets).zip(settings) {
            let topic = || {
                Ok(Topic {
                    source: side(source).map_err(in_source)?,
                    target: side(target).map_err(in_target)?,
                    settings: settings?,
                })
            };
            let topic = mirror.notes.check(topic());
            failures += usize::from(topic.is_none());
            if let Some(topic) = topic.filter(|it| it.source.partitions > 0) {
                topics.insert(topic.source.name.clone(), Rc::new(topic));
            }
        }
    }
    Ok((topics, failures))
}

/// Creates missing topics and partitions. Returns whether it has created any.
pub async fn create(mirror: &Mirror, topics: &Topics, replicas: Option<i16>) -> Result<bool> {
    let mut missing = Vec::new();
    let mut short = Vec::new();
    for Topic { source, target, settings } in topics.values().map(Rc::as_ref) {
        if target.partitions == 0 {
            // Some services allow no later change of the policy.
            let topic = NewTopic::new(&*target.name)
                .partitions(source.partitions)
                .setting("cleanup.policy", settings.cleanup_policy());
            missing.push(replicas.into_iter().fold(topic, NewTopic::replication_factor));
        } else if target.partitions < source.partitions {
            short.push(NewPartitions::increase_to(&*target.name, source.partitions));
        }
    }
    let admin = mirror.target.admin();
    let mut results = Vec::new();
    for missing in missing.chunks(OBJECTS_PER_REQUEST) {
        results.extend(admin.create_topics(missing.to_vec()).await.map_err(in_target)?);
    }
    for short in short.chunks(OBJECTS_PER_REQUEST) {
        results.extend(admin.create_partitions(short.to_vec()).await.map_err(in_target)?);
    }
    // The metadata of Kafka's brokers shows a new topic a moment late.
    results
        .retain(|(_, it)| !it.as_ref().is_err_and(|error| error.code_name() == Some("TOPIC_ALREADY_EXISTS")));
    Ok(results.into_iter().filter_map(|(_, it)| mirror.notes.check(it.map_err(in_target))).count() > 0)
}

/// The names in the source, by the names in the target.
async fn select(mirror: &Mirror) -> Result<BTreeMap<String, String>> {
    let mut names = BTreeMap::new();
    for topic in mirror.source.admin().list_topics().await.map_err(in_source)? {
        left_behind::warn_of_mqtt(mirror, &topic.name);
        let Some(target) = mirror.selection.target_of(&topic.name).filter(|_| !topic.is_internal) else {
            continue;
        };
        if mirror.writes_to_source && mirror.selection.target_of(&target).is_some() {
            return Err(Failure::usage(format!(
                "source and target are one cluster, so the mirror would copy its own topic {target}"
            ))
            .hint(
                "Check --from and --to. Within a cluster, use --rename, and do not select the new names. \
                 A restored copy needs another path for its data directory than the original.",
            ));
        }
        if let Some(other) = names.insert(target.clone(), topic.name.clone()) {
            return Err(Failure::usage(format!(
                "the topics {other} and {} would both become {target}",
                topic.name
            ))
            .hint("Change --rename, and put it in single quotes if it has a $."));
        }
    }
    Ok(names)
}

pub fn side((name, described): (String, Result<TopicDescription, ottla_client::Error>)) -> Result<Side> {
    match described {
        Ok(topic) => Ok(Side { name: name.into(), id: topic.id, partitions: topic.partitions.len() as i32 }),
        Err(error) if error.kind() == ErrorKind::UnknownTopic => {
            Ok(Side { name: name.into(), id: None, partitions: 0 })
        }
        Err(error) => Err(error.into()),
    }
}
