//! The settings of copied topics.

use std::{collections::BTreeSet, rc::Rc};

use futures_util::future::join_all;
use ottla_cli_shared::failure::Result;
use ottla_client::{
    Error,
    admin::{ConfigChanges, ConfigDescription, ConfigResource, ConfigSource},
};

use crate::{
    behaviour::Behaviour,
    left_behind,
    mirror::{Mirror, OBJECTS_PER_REQUEST, in_source, in_target},
    topic::{Settings, Topic, Topics},
};

/// These decide which records a topic takes and keeps. So they are copied even if the topic inherits them from its broker.
const ESSENTIAL: [&str; 9] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// Settings with these prefixes depend on the brokers of a cluster. An ordered topic and its view become plain topics.
const OF_CLUSTER: [&str; 11] = [
    "order.",
    "confluent.key.",
    "confluent.value.",
    "schema.validation.",
    "schedule.",
    "min.insync.replicas",
    "leader.replication.",
    "follower.replication.",
    "remote.",
    "local.retention.",
    "message.format.version",
];
/// Kafka would refuse or replace old timestamps. So until the switch, it gets these values.
const WHILE_COPYING: [(&str, &str); 4] = [
    ("message.timestamp.after.max.ms", UNLIMITED),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", UNLIMITED),
    ("message.timestamp.difference.max.ms", UNLIMITED),
];
/// With other values, the target could delete records that the source keeps.
const REQUIRED: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];
const UNLIMITED: &str = "9223372036854775807";

/// A setting with its new value, or `None` to remove it.
type Change<'a> = (&'a str, Option<&'a str>);

/// Reads settings from the source. Topics with equal settings share their memory.
#[derive(Default)]
pub struct Reader(BTreeSet<Rc<Settings>>);

impl Reader {
    /// The settings of these topics, in their order.
    pub async fn read(&mut self, mirror: &Mirror, topics: &[&str]) -> Result<Vec<Result<Rc<Settings>>>> {
        let resources = Vec::from_iter(topics.iter().copied().map(ConfigResource::topic));
        let described =
            mirror.source.admin().describe_changed_configs(resources, &ESSENTIAL).await.map_err(in_source)?;
        for (topic, (_, settings)) in topics.iter().zip(&described) {
            settings.iter().for_each(|it| left_behind::warn_of_topic(mirror, topic, it));
        }
        Ok(described.into_iter().map(|(_, it)| Ok(self.select(it.map_err(in_source)?))).collect())
    }

    fn select(&mut self, described: ConfigDescription) -> Rc<Settings> {
        let behaviour = Behaviour::described(&described);
        let entries = described.entries.into_iter().filter_map(|it| {
            let is_own = it.source == ConfigSource::DynamicTopicConfig;
            let is_copied = ESSENTIAL.contains(&&*it.name)
                || (is_own && !OF_CLUSTER.iter().any(|prefix| it.name.starts_with(prefix)));
            is_copied.then_some((it.name, (it.value?, is_own)))
        });
        let settings = Rc::new(Settings { copied: entries.collect(), behaviour });
        self.0.insert(settings.clone());
        self.0.get(&settings).cloned().unwrap_or(settings)
    }
}

/// Whether the source still has the known values of the [`ESSENTIAL`] settings.
pub async fn have_same_essentials(mirror: &Mirror, topics: &[&Topic]) -> Result<bool> {
    let resources = Vec::from_iter(topics.iter().map(|it| ConfigResource::topic(&*it.source.name)));
    let described = mirror.source.admin().describe_named_configs(resources, &ESSENTIAL).await?;
    Ok(topics.iter().zip(described).all(|(topic, (_, now))| {
        now.is_ok_and(|now| {
            ESSENTIAL
                .iter()
                .all(|name| now.get(name).and_then(|it| it.value.as_deref()) == topic.settings.value(name))
        })
    }))
}

/// Whether a setting has a value that is not empty.
pub fn is_set(settings: &ConfigDescription, name: &str) -> bool {
    settings.get(name).and_then(|it| it.value.as_deref()).is_some_and(|it| !it.is_empty())
}

/// Copies the settings that differ from those in `earlier`. Returns the topics that are now ready for records.
pub async fn copy(mirror: &Mirror, topics: &Topics, earlier: &Topics, is_final: bool) -> Result<Topics> {
    let before = |topic: &Topic| {
        earlier.get(&topic.source.name).filter(|it| topic.is_same(it)).map(|it| &*it.settings)
    };
    let mut ready = topics.clone();
    ready.retain(|_, topic| topic.is_created());
    let changed =
        Vec::from_iter(ready.values().filter(|topic| before(topic) != Some(&*topic.settings)).cloned());
    for changed in changed.chunks(OBJECTS_PER_REQUEST) {
        let resources =
            Vec::from_iter(changed.iter().map(|topic| ConfigResource::topic(&*topic.target.name)));
        let described = mirror.target.admin().describe_configs(resources).await.map_err(in_target)?;
        let changes = changed.iter().zip(described).map(|(topic, (_, current))| {
            let before = before(topic);
            async move { change(mirror, topic, before, &current.map_err(in_target)?, is_final).await }
        });
        for (topic, copied) in changed.iter().zip(join_all(changes).await) {
            if mirror.notes.check_one(copied)?.is_none() {
                ready.remove(&topic.source.name);
            }
        }
    }
    Ok(ready)
}

/// Gives the copy of a topic its settings.
async fn change(
    mirror: &Mirror,
    topic: &Topic,
    before: Option<&Settings>,
    current: &ConfigDescription,
    is_final: bool,
) -> Result {
    let is_relaxed = !is_final && !mirror.keeps_offsets;
    let removed = before
        .iter()
        .flat_map(|it| it.copied.keys())
        .filter(|name| !topic.settings.copied.contains_key(*name) && current.get(name).is_some());
    let mut changes = Vec::from_iter(removed.map(|name| (&**name, None)));
    for (name, (value, is_own)) in &topic.settings.copied {
        let interim = WHILE_COPYING.iter().find(|it| it.0 == name && is_relaxed);
        // A switch may have set the final value since the last round.
        if interim.is_some() && before.is_some_and(|it| it.value(name) == Some(&**value)) {
            continue;
        }
        let value = interim.map_or(&**value, |it| it.1);
        match current.get(name) {
            // Old records may exceed today's limit.
            Some(it)
                if is_relaxed
                    && name == "max.message.bytes"
                    && it.value.as_deref().and_then(|it| it.parse().ok())
                        > Some(topic.settings.batch_bytes_max()) => {}
            Some(it)
                if it.value.as_deref() != Some(value)
                    || (*is_own && it.source != ConfigSource::DynamicTopicConfig) =>
            {
                changes.push((name, Some(value)));
            }
            // Ottla lists its newer settings only for the topics that have them.
            None if *is_own && mirror.keeps_offsets => changes.push((name, Some(value))),
            None if *is_own => {
                mirror.notes.warn(format!("the target has no topic setting {name}, so it is not copied"))
            }
            _ => {}
        }
    }
    apply(mirror, &ConfigResource::topic(&*topic.target.name), changes).await.map_err(in_target)
}

/// Makes all changes in one step, because a mix of old and new values can delete records. If the target refuses that, the
/// required settings still change together, and the others one by one.
pub async fn apply(
    mirror: &Mirror,
    resource: &ConfigResource,
    changes: Vec<Change<'_>>,
) -> Result<(), Error> {
    apply_accepted(mirror, resource, changes).await.map(drop)
}

/// Like [`apply`], but it also returns the first refusal of a single setting.
pub async fn apply_accepted(
    mirror: &Mirror,
    resource: &ConfigResource,
    changes: Vec<Change<'_>>,
) -> Result<Option<Error>, Error> {
    let is_refusal = |error: &Error| matches!(error.code_name(), Some("INVALID_CONFIG" | "POLICY_VIOLATION"));
    match alter(mirror, resource, &changes).await {
        Err(error) if is_refusal(&error) => {}
        result => return result.map(|()| None),
    }
    let (required, others): (Vec<_>, _) = changes.into_iter().partition(|(name, _)| REQUIRED.contains(name));
    alter(mirror, resource, &required).await?;
    let mut refusal = None;
    for change in others {
        match alter(mirror, resource, &[change]).await {
            Err(error) if is_refusal(&error) => {
                mirror.notes.warn(format!("{} is not copied: {error}", change.0));
                refusal.get_or_insert(error);
            }
            result => result?,
        }
    }
    Ok(refusal)
}

/// Sends one request. The target makes all of its changes or none.
pub async fn alter(mirror: &Mirror, resource: &ConfigResource, changes: &[Change<'_>]) -> Result<(), Error> {
    if changes.is_empty() {
        return Ok(());
    }
    let request = changes.iter().fold(ConfigChanges::of(resource.clone()), |request, change| match *change {
        (name, Some(value)) => request.set(name, value),
        (name, None) => request.delete(name),
    });
    mirror.target.admin().alter_configs([request]).await?.into_iter().try_for_each(|(_, result)| result)
}
