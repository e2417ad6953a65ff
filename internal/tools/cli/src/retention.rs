//! Plans changes of settings that delete records, and warns of those that keep them for a missing group. [`ottla_health::retention`]
//! has the rule.
//!
//! A user may have the permission to change settings without the one to read them. They then count as unknown.

use std::{collections::BTreeMap, time::Duration};

use ottla_client::{
    Admin,
    admin::{ConfigDescription, ConfigResource, ConfigSource},
};
use ottla_health::{
    deletion::Plan,
    retention::{PAUSED, Retention, Shrinking, WAIT_FOR_GROUPS, elements, keeps_less},
};
use tokio::time::timeout;

use crate::{
    cluster,
    context::Pair,
    deletion_plan::{self, PATIENCE},
    failure::Result,
    lookup,
    terminal::{Consent, note},
};

/// The limits of a topic, with Kafka's defaults.
const LIMITS: [(&str, &str); 3] =
    [("retention.ms", "604800000"), ("retention.bytes", "-1"), ("cleanup.policy", "delete")];
/// The sources of a broker's values, in the order of precedence.
const SOURCES: [ConfigSource; 4] = [
    ConfigSource::DynamicBrokerConfig,
    ConfigSource::DynamicDefaultBrokerConfig,
    ConfigSource::StaticBrokerConfig,
    ConfigSource::DefaultConfig,
];
const CHECK_INTERVAL: &str = "log.retention.check.interval.ms";
/// The descriptions of settings are large.
const TOPICS_PER_REQUEST: usize = 500;

/// New values by name. `None` returns a setting to its default.
pub type Changes = BTreeMap<String, Option<String>>;

/// A topic whose change can delete records.
type TopicChange = (String, Shrinking);

/// If the changes delete records, shows the plan and asks.
pub async fn confirm(
    admin: &Admin,
    resource: &ConfigResource,
    (set, unset): (&[Pair], &[String]),
    consent: Consent,
) -> Result {
    let set = set.iter().map(|(name, value)| (name.clone(), Some(value.clone())));
    let changes = Changes::from_iter(set.chain(unset.iter().map(|name| (name.clone(), None))));
    let look = async || {
        let shrinking = match resource {
            ConfigResource::Topic(name) => of_topics(admin, &[(name, changes.clone())]).await,
            ConfigResource::Broker(id) => of_brokers(admin, Some(*id), &changes).await,
            ConfigResource::AllBrokers => of_brokers(admin, None, &changes).await,
            _ => Vec::new(),
        };
        plan(admin, &shrinking).await
    };
    let plan = look().await;
    if plan.is_empty() {
        return Ok(());
    }
    deletion_plan::show(&plan);
    deletion_plan::confirm(plan, "Change the settings?", consent, look).await
}

pub async fn plan_of_topics(admin: &Admin, changes: &[(&str, Changes)]) -> Plan {
    plan(admin, &of_topics(admin, changes).await).await
}

/// Warns of each group in the value of `retention.wait.for.groups` that has no offsets in the topic.
pub async fn warn_of_missing_groups(admin: &Admin, topic: &str, groups: &str) {
    for group in elements(groups) {
        let Ok(mut listed) = admin.list_group_offsets([group]).await else { return };
        let has_offsets = match listed.remove(0).1 {
            Ok(offsets) => offsets.keys().any(|(name, _)| **name == *topic),
            // Brokers give this answer for a share group.
            Err(error) if error.code_name() == Some("GROUP_ID_NOT_FOUND") => false,
            Err(_) => continue,
        };
        if has_offsets || lookup::queue_topics(admin, group).await.is_ok_and(|it| it.contains(&topic.into()))
        {
            continue;
        }
        let known = admin.list_groups().await.map(|it| it.groups).unwrap_or_default();
        let hint = lookup::suggestion(group, known.iter().map(|it| &it.id));
        note(&format!(
            "warning: group {group} has no offsets in topic {topic}. Until it has, {WAIT_FOR_GROUPS} keeps all records.{}",
            hint.map(|it| format!(" {it}")).unwrap_or_default()
        ));
    }
}

async fn of_topics(admin: &Admin, changes: &[(&str, Changes)]) -> Vec<TopicChange> {
    let can_matter = |(name, _): (&String, _)| name.starts_with("retention.") || name == "cleanup.policy";
    let changes = Vec::from_iter(changes.iter().filter(|(_, it)| it.iter().any(can_matter)));
    let resets = changes.iter().any(|(_, it)| LIMITS.iter().any(|(name, _)| it.get(*name) == Some(&None)));
    let broker = if resets { describe_brokers(admin, None).await.remove(0) } else { None };
    let defaults = defaults(&|name| broker_value(broker.as_ref(), name, None));
    let mut shrinking = Vec::new();
    for changes in changes.chunks(TOPICS_PER_REQUEST) {
        let described = describe_topics(admin, &Vec::from_iter(changes.iter().map(|it| it.0))).await;
        for ((topic, changes), present) in changes.iter().zip(described) {
            let entry = |name: &str| present.as_ref()?.get(name);
            // Kafka's synonyms omit a default that the broker has in another unit.
            let inherited = |name: &str| {
                let synonyms = entry(name).map_or(&[][..], |it| &it.synonyms);
                let synonym = |name: &str| synonyms.iter().find(|it| it.name == name)?.value.clone();
                let (_, of_kafka) = LIMITS.iter().find(|it| it.0 == name)?;
                let value = default_of(name, &synonym).or_else(|| defaults.get(name)?.clone());
                Some(value.unwrap_or_else(|| (*of_kafka).into()))
            };
            let old = |name: &str| entry(name)?.value.clone();
            let new = |name: &str| match changes.get(name) {
                Some(value) => value.clone().or_else(|| inherited(name)),
                None => old(name),
            };
            shrinking.extend(topic_change(topic, &old, &new));
            if let Some(view) = old(lookup::ORDER_VIEW) {
                shrinking.extend(
                    view_change(admin, topic, view, [Retention::of(&old), Retention::of(&new)]).await,
                );
            }
        }
    }
    shrinking
}

/// The topics that inherit a changed setting of one broker, or of all.
async fn of_brokers(admin: &Admin, id: Option<i32>, changes: &Changes) -> Vec<TopicChange> {
    if !changes.keys().any(|name| name.starts_with("log.retention.") || name == "log.cleanup.policy") {
        return Vec::new();
    }
    let change = Some((if id.is_some() { SOURCES[0] } else { SOURCES[1] }, changes));
    let brokers = describe_brokers(admin, id).await;
    let mut all = brokers.iter().map(|broker| {
        [None, change].map(|change| defaults(&|name| broker_value(broker.as_ref(), name, change)))
    });
    let is_shorter = |[old, new]: &[Changes; 2]| {
        new.iter()
            .any(|(name, new)| old[name] != *new && keeps_less(name, old[name].as_deref(), new.as_deref()))
    };
    let Some([old, new]) = all.find(is_shorter) else { return Vec::new() };
    let topics = admin.list_topics().await.unwrap_or_default();
    let names = Vec::from_iter(topics.iter().filter(|it| !it.is_internal).map(|it| &*it.name));
    let mut shrinking = Vec::new();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        for (topic, present) in names.iter().zip(describe_topics(admin, names).await) {
            let value = |defaults: &Changes, name: &str| {
                let entry = present.as_ref().and_then(|it| it.get(name));
                let is_own = entry.is_some_and(|it| it.source == ConfigSource::DynamicTopicConfig);
                let inherited = defaults.get(name).filter(|_| !is_own).cloned().flatten();
                inherited.or_else(|| entry?.value.clone())
            };
            shrinking.extend(topic_change(topic, &|name| value(&old, name), &|name| value(&new, name)));
        }
    }
    shrinking
}

fn topic_change(
    topic: &str,
    old: &dyn Fn(&str) -> Option<String>,
    new: &dyn Fn(&str) -> Option<String>,
) -> Option<TopicChange> {
    Some((topic.into(), Retention::of(old).shrinking_to(&Retention::of(new))?))
}

async fn view_change(
    admin: &Admin,
    topic: &str,
    view: String,
    [old, new]: [Retention; 2],
) -> Option<TopicChange> {
    let partitions = lookup::topic(admin, topic).await.ok()?.partitions.len();
    let settings = describe_topics(admin, &[&view]).await.remove(0)?;
    let present = Retention::of(&|name| settings.get(name)?.value.clone());
    Some((view, old.shrinking_of_view(&new, &present, partitions)?))
}

async fn plan(admin: &Admin, changes: &[TopicChange]) -> Plan {
    if changes.is_empty() {
        return Plan::default();
    }
    let brokers = describe_brokers(admin, None).await;
    let intervals =
        brokers.iter().filter_map(|it| it.as_ref()?.get(CHECK_INTERVAL)?.value.as_ref()?.parse().ok());
    let interval = intervals.max().map(Duration::from_millis);
    let now = jiff::Timestamp::now().as_millisecond();
    let topics = changes.iter().map(|(topic, change)| (&**topic, change.kept_since(now, interval)));
    let contents = deletion_plan::observe(admin, &Vec::from_iter(topics)).await;
    let losses = changes.iter().zip(&contents).filter_map(|((_, change), it)| change.loss(it, interval));
    deletion_plan::with_groups(admin, losses.collect()).await
}

async fn describe_topics(admin: &Admin, names: &[&str]) -> Vec<Option<ConfigDescription>> {
    describe(admin, names.iter().copied().map(ConfigResource::topic).collect()).await
}

/// One broker, or all. The result is never empty.
async fn describe_brokers(admin: &Admin, id: Option<i32>) -> Vec<Option<ConfigDescription>> {
    match cluster::brokers(admin, id).await {
        Ok(ids) if !ids.is_empty() => {
            describe(admin, ids.into_iter().map(ConfigResource::Broker).collect()).await
        }
        _ => vec![None],
    }
}

async fn describe(admin: &Admin, resources: Vec<ConfigResource>) -> Vec<Option<ConfigDescription>> {
    let count = resources.len();
    match timeout(PATIENCE, admin.describe_configs(resources)).await {
        Ok(Ok(described)) => described.into_iter().map(|(_, it)| it.ok()).collect(),
        _ => vec![None; count],
    }
}

/// The value of a broker's setting, after the changes of one source if there are any.
fn broker_value(
    broker: Option<&ConfigDescription>,
    name: &str,
    change: Option<(ConfigSource, &Changes)>,
) -> Option<String> {
    let stored = |source| {
        let entry = broker?.get(name)?;
        let synonym = entry.synonyms.iter().find(|it| it.name == name && it.source == source);
        synonym.map_or_else(|| entry.value.clone().filter(|_| entry.source == source), |it| it.value.clone())
    };
    SOURCES.into_iter().find_map(|source| {
        let changed = change.filter(|it| it.0 == source).and_then(|(_, changes)| changes.get(name));
        changed.map_or_else(|| stored(source), Clone::clone)
    })
}

/// The values that topics inherit from a broker with these settings.
fn defaults(broker: &dyn Fn(&str) -> Option<String>) -> Changes {
    let limits = LIMITS.iter().map(|(name, _)| ((*name).into(), default_of(name, broker)));
    limits.chain([(PAUSED.into(), broker(PAUSED))]).collect()
}

fn default_of(name: &str, broker: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let in_ms = |(name, unit_ms): (&str, i64)| {
        Some(broker(name)?.trim().parse::<i64>().ok()?.saturating_mul(unit_ms).max(-1).to_string())
    };
    let other_units = [("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)];
    let of_other_unit = || other_units.into_iter().filter(|_| name == "retention.ms").find_map(in_ms);
    broker(&format!("log.{name}")).or_else(of_other_unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_finest_unit_of_a_broker_gives_the_default() {
        let default = |settings: &[(&str, &str)]| {
            default_of("retention.ms", &|name| Some(settings.iter().find(|it| it.0 == name)?.1.into()))
        };
        let all = [("log.retention.ms", "5"), ("log.retention.minutes", "2"), ("log.retention.hours", "1")];
        assert_eq!([0, 1, 2].map(|from| default(&all[from..]).unwrap()), ["5", "120000", "3600000"]);
        assert_eq!(default(&[("log.retention.hours", "-1")]).unwrap(), "-1");
        assert_eq!(default(&[]), None);
    }
}
