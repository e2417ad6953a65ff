//! Creates the restored topic with its own settings, and keeps retention from deleting its records again.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ottla_cli_base::{
    failure::Result,
    lookup::{self, DEAD_LETTERS_ENABLE, ORDER_TOPIC, ORDER_VIEW, SCHEDULE_TARGET},
    terminal,
};
use ottla_client::{
    Admin,
    admin::{ConfigDescription, ConfigResource, ConfigSource, NewTopic, OffsetSpec},
};

use super::{Original, space};
use crate::{mirror::Mirror, settings, topic::Topic};

const AGE_LIMIT: &str = "retention.ms";
const SIZE_LIMIT: &str = "retention.bytes";
const UNLIMITED: &str = "-1";
const TIERING: &str = "remote.storage.enable";
/// The topic gets these settings after its records. With protection, the copy could not start at the original's first offset. With
/// dead letters enabled, the letters that wait in the broker would take the offsets of the copy.
const SET_LAST: [&str; 2] = ["deletion.protection.enable", DEAD_LETTERS_ENABLE];
/// An ordered topic and a view take no records with offsets, and a schedule would deliver all records again.
const LEFT_OUT: [&str; 3] = [ORDER_VIEW, ORDER_TOPIC, SCHEDULE_TARGET];
/// The operator has at least this long to look at the records.
const GRACE: Duration = Duration::from_hours(24);
/// A search in more partitions would download too much for one request on a thin link.
const PARTITIONS_PER_SEARCH: usize = 8;

/// Returns `false` if the topic exists.
pub async fn create(admin: &Admin, name: &str, original: &Original<'_>) -> Result<bool> {
    let without = |left_out: &[&str]| {
        let is_kept =
            |name: &str| !SET_LAST.contains(&name) && !LEFT_OUT.contains(&name) && !left_out.contains(&name);
        let empty = NewTopic::new(name).partitions(original.partition_bytes.len() as i32);
        original.settings.iter().filter(|it| is_kept(it.0)).fold(empty, |topic, it| topic.setting(it.0, it.1))
    };
    let (mut topic, mut is_tiered) =
        (without(&[]), original.settings.get(TIERING).is_some_and(|it| it == "true"));
    if is_tiered
        && admin.validate_topic(topic.clone()).await.is_err_and(|it| it.code_name() == Some("INVALID_CONFIG"))
    {
        terminal::note(&format!("warning: this broker refuses {TIERING}, so all records stay on its disk"));
        (topic, is_tiered) = (without(&[TIERING]), false);
    }
    if !is_tiered {
        space::check(admin, name, original).await?;
    }
    match admin.create_topics([topic]).await?.remove(0).1 {
        Err(error) if error.code_name() == Some("TOPIC_ALREADY_EXISTS") => return Ok(false),
        created => created?,
    }
    lookup::wait_until_known(admin, &[name.into()], original.partition_bytes.len()).await;
    Ok(true)
}

/// All settings of a topic, including those that it inherits.
pub async fn settings(admin: &Admin, name: &str) -> Result<ConfigDescription> {
    Ok(admin.describe_configs([ConfigResource::topic(name)]).await?.remove(0).1?)
}

pub fn is_tiered(settings: &ConfigDescription) -> bool {
    settings.get(TIERING).is_some_and(|it| it.value.as_deref() == Some("true"))
}

/// Lifts each limit that could delete records within [`GRACE`]. Returns their names, and those that an interrupted run has lifted.
pub async fn lift_retention(
    mirror: &Mirror,
    topic: &Topic,
    original: &Original<'_>,
    present: &ConfigDescription,
) -> Result<Vec<&'static str>> {
    let value = |name| present.get(name).and_then(|it| it.value.as_deref()?.parse::<u64>().ok());
    let mut lifted = Vec::new();
    if topic.settings.cleanup_policy().contains("delete") && original.partition_bytes.iter().any(|it| *it > 0)
    {
        if let Some(age_ms) = value(AGE_LIMIT)
            && expires_soon(mirror, topic, Duration::from_millis(age_ms)).await
        {
            lifted.push(AGE_LIMIT);
        }
        if value(SIZE_LIMIT).is_some_and(|limit| original.partition_bytes.iter().any(|it| *it > limit)) {
            lifted.push(SIZE_LIMIT);
        }
    }
    let changes = Vec::from_iter(lifted.iter().map(|name| (*name, Some(UNLIMITED))));
    settings::alter(mirror, &ConfigResource::topic(&*topic.target.name), &changes).await?;
    let is_lifted = |name: &&str| {
        present.get(name).is_some_and(|it| {
            it.source == ConfigSource::DynamicTopicConfig && it.value.as_deref() == Some(UNLIMITED)
        }) && original.settings.get(*name).is_none_or(|it| it != UNLIMITED)
    };
    lifted.extend([AGE_LIMIT, SIZE_LIMIT].into_iter().filter(is_lifted));
    Ok(lifted)
}

/// Adds the settings that had to wait for the records, and names the settings that differ from the original's.
pub async fn finish(
    mirror: &Mirror,
    name: &str,
    original: &Original<'_>,
    lifted: &[&str],
    cluster_flags: &str,
) -> Result {
    let own = |setting: &str| original.settings.get(setting).map(String::as_str).filter(|it| !it.is_empty());
    let last = Vec::from_iter(SET_LAST.into_iter().map(|it| (it, own(it))).filter(|it| it.1.is_some()));
    settings::alter(mirror, &ConfigResource::topic(name), &last).await?;
    let suggest = |setting: &str| {
        let change = own(setting).map_or(format!("--unset {setting}"), |it| format!("--set {setting}={it}"));
        terminal::note(&format!("  ottla topic alter {name} {change}{cluster_flags}"));
    };
    for setting in lifted {
        terminal::note(&format!(
            "{setting} is {UNLIMITED} now, because it could delete restored records within a day. To put it back, run"
        ));
        suggest(setting);
    }
    if own(SCHEDULE_TARGET).is_some() {
        terminal::note(
            "The topic has no schedule now. This delivers all its records, also those that were delivered before:",
        );
        suggest(SCHEDULE_TARGET);
    }
    if let Some(view) = own(ORDER_VIEW) {
        terminal::note(&format!(
            "The topic is not ordered any more. Its view {view} can be brought back too, as a plain topic."
        ));
    }
    if own(ORDER_TOPIC).is_some() {
        terminal::note("The view is a plain topic now.");
    }
    Ok(())
}

/// Retention deletes a partition from its start, so the time of the first record decides. An unknown time counts as expired.
async fn expires_soon(mirror: &Mirror, topic: &Topic, retention: Duration) -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let oldest_safe_ms = (now + GRACE).saturating_sub(retention).as_millis() as i64;
    // A record without a timestamp ages from now on.
    if retention <= GRACE {
        return true;
    }
    let firsts = topic.partitions().map(|(name, number)| (name, number, OffsetSpec::Timestamp(0)));
    for firsts in Vec::from_iter(firsts).chunks(PARTITIONS_PER_SEARCH) {
        let listed = mirror.source.admin().list_offsets(firsts.to_vec()).await;
        let times = listed
            .and_then(|all| all.into_iter().map(|it| Ok(it.2?.timestamp)).collect::<Result<Vec<_>, _>>());
        match times {
            Ok(times) if times.iter().flatten().all(|time| *time >= oldest_safe_ms) => {}
            Ok(_) => return true,
            Err(error) => {
                terminal::note(&format!("warning: the age of the first records is unknown: {error}"));
                return true;
            }
        }
    }
    false
}
