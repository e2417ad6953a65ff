//! Plans changes of settings that delete records, and warns of those that keep them for a missing group. [`ottla_health::retention`]
//! has the rule.
//!
//! A user may have the permission to change settings without the one to read them. They then count as unknown.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ottla_client::{
    Admin,
    admin::{ConfigDescription, ConfigResource, ConfigSource},
};
use ottla_health::{
    deletion::Plan,
    retention::{
        NextCheck, PAUSED, Retention, Shrinking, TopicChange, WAIT_FOR_GROUPS, concerns_retention, elements,
        losses,
    },
};
use ottla_operator::OperatorCall;
use tokio::time::timeout;

use crate::{
    cluster,
    context::Pair,
    deletion_plan::{self, PATIENCE},
    failure::Result,
    lookup, operator,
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

/// The topics whose changes can delete records.
#[derive(Default)]
struct ShrinkingTopics(BTreeMap<String, Shrinking>);

impl ShrinkingTopics {
    /// Adds the change of a topic on one broker, or on all.
    fn add(&mut self, topic: &str, broker: Option<i32>, change: Option<Shrinking>) {
        let Some(change) = change else { return };
        let change = match broker {
            Some(id) => change.on([id]),
            None => change,
        };
        let joined = self.0.remove(topic).into_iter().fold(change, Shrinking::join);
        self.0.insert(topic.into(), joined);
    }
}

/// The values that topics inherit from a broker.
#[derive(PartialEq)]
struct Defaults {
    values: Changes,
    /// Whether the broker has no time of retention but the built-in one.
    is_built_in: bool,
}

impl Defaults {
    /// The values after the changes of one source, if there are any.
    fn of(broker: Option<&ConfigDescription>, change: Option<(ConfigSource, &Changes)>) -> Self {
        let value = |name: &str| broker_value(broker, name, &SOURCES, change);
        let limits = LIMITS.iter().map(|(name, _)| ((*name).into(), default_of(name, &value)));
        let given = |name: &str| broker_value(broker, name, &SOURCES[..3], change);
        Self {
            values: limits.chain([(PAUSED.into(), value(PAUSED))]).collect(),
            is_built_in: default_of("retention.ms", &given).is_none(),
        }
    }

    fn get(&self, name: &str) -> Option<String> {
        self.values.get(name)?.clone()
    }
}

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
            _ => ShrinkingTopics::default(),
        };
        plan(admin, shrinking).await
    };
    let plan = look().await;
    if plan.is_empty() {
        return Ok(());
    }
    deletion_plan::show(&plan);
    deletion_plan::confirm(plan, "Change the settings?", consent, look).await
}

pub async fn plan_of_topics(admin: &Admin, changes: &[(&str, Changes)]) -> Plan {
    plan(admin, of_topics(admin, changes).await).await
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

async fn of_topics(admin: &Admin, changes: &[(&str, Changes)]) -> ShrinkingTopics {
    let mut shrinking = ShrinkingTopics::default();
    let changes =
        Vec::from_iter(changes.iter().filter(|(_, it)| it.keys().any(|name| concerns_retention(name))));
    if changes.is_empty() {
        return shrinking;
    }
    let brokers = describe_brokers(admin, None).await;
    let mut brokers = Vec::from_iter(brokers.iter().map(|(id, it)| (*id, Defaults::of(it.as_ref(), None))));
    // One broker describes a topic. Its values hold for all, unless their defaults differ.
    let differ = brokers.iter().any(|it| it.1 != brokers[0].1);
    if !differ {
        brokers.truncate(1);
        brokers[0].0 = None;
    }
    for changes in changes.chunks(TOPICS_PER_REQUEST) {
        let described = describe_topics(admin, &Vec::from_iter(changes.iter().map(|it| it.0))).await;
        for ((topic, changes), present) in changes.iter().zip(described) {
            for (id, defaults) in &brokers {
                let [old, new] = before_and_after(present.as_ref(), changes, defaults, differ);
                shrinking.add(topic, *id, old.shrinking_to(&new));
                if let Some(view) = present.as_ref().and_then(|it| it.get(lookup::ORDER_VIEW)?.value.as_ref())
                {
                    shrinking.add(view, *id, view_change(admin, topic, view, [old, new]).await);
                }
            }
        }
    }
    shrinking
}

/// The retention of a topic on a broker with these defaults. If the brokers `differ`, they replace the inherited values of `present`.
fn before_and_after(
    present: Option<&ConfigDescription>,
    changes: &Changes,
    defaults: &Defaults,
    differ: bool,
) -> [Retention; 2] {
    let entry = |name: &str| present?.get(name);
    let of_broker = |name: &str| defaults.get(name).filter(|_| differ);
    // Kafka's synonyms omit a default that the broker has in another unit.
    let inherited = |name: &str| {
        let synonyms = entry(name).map_or(&[][..], |it| &it.synonyms);
        let synonym = |name: &str| synonyms.iter().find(|it| it.name == name)?.value.clone();
        let (_, of_kafka) = LIMITS.iter().find(|it| it.0 == name)?;
        let value = of_broker(name).or_else(|| default_of(name, &synonym)).or_else(|| defaults.get(name));
        Some(value.unwrap_or_else(|| (*of_kafka).into()))
    };
    let old = |name: &str| {
        let entry = entry(name)?;
        of_broker(name).filter(|_| !is_own(present, name)).or_else(|| entry.value.clone())
    };
    let new = |name: &str| match changes.get(name) {
        Some(value) => value.clone().or_else(|| inherited(name)),
        None => old(name),
    };
    let was_built_in = match differ {
        true => defaults.is_built_in && !is_own(present, "retention.ms"),
        false => is_built_in(present),
    };
    let gets_age = changes.get("retention.ms").is_some_and(Option::is_some);
    [Retention::of(&old, was_built_in), Retention::of(&new, was_built_in && !gets_age)]
}

/// The topics that inherit a changed setting of one broker, or of all.
async fn of_brokers(admin: &Admin, id: Option<i32>, changes: &Changes) -> ShrinkingTopics {
    let mut shrinking = ShrinkingTopics::default();
    if !changes.keys().any(|name| concerns_retention(name)) {
        return shrinking;
    }
    let change = Some((if id.is_some() { SOURCES[0] } else { SOURCES[1] }, changes));
    let brokers = describe_brokers(admin, id).await;
    let each =
        brokers.iter().map(|(id, it)| (*id, [None, change].map(|change| Defaults::of(it.as_ref(), change))));
    let affected = Vec::from_iter(each.filter(|(_, [old, new])| old != new));
    if affected.is_empty() {
        return shrinking;
    }
    let topics = admin.list_topics().await.unwrap_or_default();
    let names = Vec::from_iter(topics.iter().filter(|it| !it.is_internal).map(|it| &*it.name));
    for names in names.chunks(TOPICS_PER_REQUEST) {
        for (topic, present) in names.iter().zip(describe_topics(admin, names).await) {
            let present = present.as_ref();
            let retention = |defaults: &Defaults| {
                let value = |name: &str| {
                    let inherited = defaults.get(name).filter(|_| !is_own(present, name));
                    inherited.or_else(|| present?.get(name)?.value.clone())
                };
                Retention::of(&value, defaults.is_built_in && !is_own(present, "retention.ms"))
            };
            for (id, [old, new]) in &affected {
                shrinking.add(topic, *id, retention(old).shrinking_to(&retention(new)));
            }
        }
    }
    shrinking
}

fn is_own(topic: Option<&ConfigDescription>, name: &str) -> bool {
    topic.and_then(|it| it.get(name)).is_some_and(|it| it.source == ConfigSource::DynamicTopicConfig)
}

fn is_built_in(topic: Option<&ConfigDescription>) -> bool {
    topic.and_then(|it| it.get("retention.ms")).is_some_and(|it| it.source == ConfigSource::DefaultConfig)
}

async fn view_change(
    admin: &Admin,
    topic: &str,
    view: &str,
    [old, new]: [Retention; 2],
) -> Option<Shrinking> {
    let partitions = lookup::topic(admin, topic).await.ok()?.partitions.len();
    let settings = describe_topics(admin, &[view]).await.remove(0)?;
    let present = Retention::of(&|name| settings.get(name)?.value.clone(), is_built_in(Some(&settings)));
    old.shrinking_of_view(&new, &present, partitions)
}

async fn plan(admin: &Admin, ShrinkingTopics(changes): ShrinkingTopics) -> Plan {
    if changes.is_empty() {
        return Plan::default();
    }
    let brokers = describe_brokers(admin, None).await;
    let intervals =
        brokers.iter().filter_map(|(_, it)| it.as_ref()?.get(CHECK_INTERVAL)?.value.as_ref()?.parse().ok());
    let interval = intervals.max().map(Duration::from_millis);
    let now = jiff::Timestamp::now().as_millisecond();
    let topics = changes.iter().map(|(topic, change)| (&**topic, change.kept_since(now, interval)));
    let contents = deletion_plan::observe(admin, &Vec::from_iter(topics)).await;
    let mut leaders = leaders(admin, &Vec::from_iter(changes.keys().map(String::as_str))).await;
    let observed = changes.into_iter().zip(contents).map(|((topic, limits), contents)| TopicChange {
        limits,
        contents,
        leaders: leaders.remove(&topic).unwrap_or_default(),
    });
    let starts = async |change: &TopicChange, check: NextCheck| {
        timeout(PATIENCE, starts_after(admin, change, check)).await.ok().flatten()
    };
    deletion_plan::with_groups(admin, losses(observed.collect(), now, interval, starts).await).await
}

/// The leader of each partition, for the topics that the brokers describe.
async fn leaders(admin: &Admin, topics: &[&str]) -> BTreeMap<String, Vec<Option<i32>>> {
    let described = timeout(PATIENCE, admin.describe_topics(topics.iter().copied())).await;
    let topics = described.into_iter().flatten().flatten().filter_map(|(_, it)| it.ok());
    topics.map(|topic| (topic.name, topic.partitions.iter().map(|it| it.leader).collect())).collect()
}

/// The first offset of each partition after the next check. Kafka and older brokers do not tell.
async fn starts_after(admin: &Admin, change: &TopicChange, check: NextCheck) -> Option<Vec<i64>> {
    let NextCheck { kept_since, by_size } = check;
    let mut starts = vec![None; by_size.len()];
    let call = OperatorCall::StartsAfterCheck { topic: change.contents.topic.clone(), kept_since, by_size };
    for leader in BTreeSet::from_iter(change.leaders.iter().flatten()) {
        let answer: Vec<Option<i64>> = operator::call(admin, *leader, &call).await.ok()?;
        starts.iter_mut().zip(answer).for_each(|(start, told)| *start = start.or(told));
    }
    starts.into_iter().collect()
}

async fn describe_topics(admin: &Admin, names: &[&str]) -> Vec<Option<ConfigDescription>> {
    describe(admin, names.iter().copied().map(ConfigResource::topic).collect()).await
}

/// One broker, or all, with their ids. The result is never empty.
async fn describe_brokers(admin: &Admin, id: Option<i32>) -> Vec<(Option<i32>, Option<ConfigDescription>)> {
    match cluster::brokers(admin, id).await {
        Ok(ids) if !ids.is_empty() => {
            let described = describe(admin, ids.iter().copied().map(ConfigResource::Broker).collect()).await;
            ids.into_iter().map(Some).zip(described).collect()
        }
        _ => vec![(id, None)],
    }
}

async fn describe(admin: &Admin, resources: Vec<ConfigResource>) -> Vec<Option<ConfigDescription>> {
    let count = resources.len();
    match timeout(PATIENCE, admin.describe_configs(resources)).await {
        Ok(Ok(described)) => described.into_iter().map(|(_, it)| it.ok()).collect(),
        _ => vec![None; count],
    }
}

/// The value of a broker's setting from the first of these sources that has one, after the changes of one source if there are any.
fn broker_value(
    broker: Option<&ConfigDescription>,
    name: &str,
    sources: &[ConfigSource],
    change: Option<(ConfigSource, &Changes)>,
) -> Option<String> {
    let stored = |source| {
        let entry = broker?.get(name)?;
        let synonym = entry.synonyms.iter().find(|it| it.name == name && it.source == source);
        synonym.map_or_else(|| entry.value.clone().filter(|_| entry.source == source), |it| it.value.clone())
    };
    sources.iter().copied().find_map(|source| {
        let changed = change.filter(|it| it.0 == source).and_then(|(_, changes)| changes.get(name));
        changed.map_or_else(|| stored(source), Clone::clone)
    })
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
