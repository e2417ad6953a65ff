//! `kafka-configs` for topics, brokers and groups.

use ottla_cli::config::warn_of_no_effect;
use ottla_cli_shared::{context::Pair, failure::Failure};
use ottla_client::{
    Admin,
    admin::{ConfigChanges, ConfigEntry, ConfigResource, ConfigSource},
};

use super::entity::{Entity, Kind, Name};
use crate::{
    args::parsed,
    error::{Result, usage},
    output::{joined, say},
    topic_pattern,
};

pub async fn alter(admin: &Admin, entity: Entity<'_>, set: &[Pair], unset: &[&str]) -> Result {
    let (resource, _) = resource(entity)?;
    if let (Kind::Broker, Name::Given(id)) = (entity.kind, entity.name)
        && !existing(admin, Kind::Broker).await?.iter().any(|it| it == id)
    {
        return Err(Failure::other(format!("the cluster has no running broker {id}")).into());
    }
    let changes = unset.iter().copied().fold(ConfigChanges::of(resource.clone()), ConfigChanges::delete);
    let changes = set.iter().fold(changes, |changes, (name, value)| changes.set(name, value));
    admin.alter_configs([changes]).await?.remove(0).1?;
    warn_of_no_effect(admin, resource, set).await;
    Ok(())
}

pub async fn describe(admin: &Admin, Entity { kind, name }: Entity<'_>, shows_all: bool) -> Result {
    let existing = existing(admin, kind).await?;
    if name != Name::Any {
        let exists = name == Name::Default || existing.iter().any(|it| Name::Given(it) == name);
        return describe_one(admin, Entity { kind, name }, exists, shows_all).await;
    }
    for name in
        existing.iter().map(|it| Name::Given(it)).chain((kind == Kind::Broker).then_some(Name::Default))
    {
        describe_one(admin, Entity { kind, name }, true, shows_all).await?;
    }
    Ok(())
}

async fn describe_one(admin: &Admin, entity: Entity<'_>, exists: bool, shows_all: bool) -> Result {
    let (resource, own_source) = resource(entity)?;
    // A group can have settings before it exists.
    let mut entries = match exists || entity.kind == Kind::Group {
        true => admin.describe_configs([resource]).await?.remove(0).1?.entries,
        false => Vec::new(),
    };
    entries.retain(|it| shows_all || it.source == own_source);
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    let kind = entity.kind.word();
    match entity.name {
        Name::Given(name) if !exists && entries.is_empty() => {
            say!("The {kind} '{name}' doesn't exist and doesn't have dynamic config.")?
        }
        Name::Given(name) => {
            say!("{} configs for {kind} {name} are:", if shows_all { "All" } else { "Dynamic" })?
        }
        _ => say!("Default configs for {kind}s in the cluster are:")?,
    }
    entries.iter().try_for_each(print_entry)
}

fn print_entry(entry: &ConfigEntry) -> Result {
    let pair = |name: &str, value: Option<&str>| format!("{name}={}", value.unwrap_or("null"));
    let synonyms = entry
        .synonyms
        .iter()
        .map(|it| format!("{}:{}", source_name(it.source), pair(&it.name, it.value.as_deref())));
    say!(
        "  {} sensitive={} synonyms={{{}}}",
        pair(&entry.name, entry.value.as_deref()),
        entry.is_sensitive,
        joined(synonyms, ", ")
    )
}

async fn existing(admin: &Admin, kind: Kind) -> Result<Vec<String>> {
    Ok(match kind {
        Kind::Topic => topic_pattern::all_names(admin, false).await?,
        Kind::Broker => admin.describe_cluster().await?.brokers.iter().map(|it| it.id.to_string()).collect(),
        _ => admin.list_groups().await?.groups.into_iter().map(|it| it.id).collect(),
    })
}

/// The resource, and the source of the values that are set on it.
fn resource(entity: Entity<'_>) -> Result<(ConfigResource, ConfigSource)> {
    Ok(match (entity.kind, entity.name) {
        (Kind::Topic, Name::Given(name)) => (ConfigResource::topic(name), ConfigSource::DynamicTopicConfig),
        (Kind::Group, Name::Given(id)) => (ConfigResource::group(id), ConfigSource::DynamicGroupConfig),
        (Kind::Broker, Name::Given(id)) => {
            (ConfigResource::Broker(parsed("broker", id)?), ConfigSource::DynamicBrokerConfig)
        }
        (Kind::Broker, _) => (ConfigResource::AllBrokers, ConfigSource::DynamicDefaultBrokerConfig),
        (kind, _) => return Err(usage(format!("--entity-default does not apply to {}s", kind.word()))),
    })
}

fn source_name(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::DynamicTopicConfig => "DYNAMIC_TOPIC_CONFIG",
        ConfigSource::DynamicGroupConfig => "DYNAMIC_GROUP_CONFIG",
        ConfigSource::DynamicBrokerConfig => "DYNAMIC_BROKER_CONFIG",
        ConfigSource::DynamicDefaultBrokerConfig => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        ConfigSource::StaticBrokerConfig => "STATIC_BROKER_CONFIG",
        ConfigSource::DefaultConfig => "DEFAULT_CONFIG",
        _ => "UNKNOWN",
    }
}
