//! Gives the restored topic its old settings, and keeps retention and compaction from deleting its records.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ottla_cli_shared::{
    failure::Result,
    lookup::{self, DEAD_LETTERS_ENABLE, ORDER_VIEW},
    terminal,
};
use ottla_client::{
    Admin, Kafka,
    admin::{ConfigDescription, ConfigResource, ConfigSource, NewTopic, OffsetSpec},
};

use super::{Original, space};
use crate::{
    behaviour::Behaviour,
    mirror::Mirror,
    settings,
    topic::{Side, Topic},
};

const AGE_LIMIT: &str = "retention.ms";
const SIZE_LIMIT: &str = "retention.bytes";
const UNLIMITED: &str = "-1";
const TIERING: &str = "remote.storage.enable";
const POLICY: &str = "cleanup.policy";
/// These values make compaction wait, until the new record of each key is its last one. The first is a hundred years.
const HOLD: [(&str, &str); 2] =
    [("min.compaction.lag.ms", "3153600000000"), ("max.compaction.lag.ms", "9223372036854775807")];
/// The topic gets these settings after its records. With protection, the copy could not start at the original's first offset. With
/// dead letters enabled, the letters that wait in the broker would take the offsets of the copy.
const SET_LAST: [&str; 2] = ["deletion.protection.enable", DEAD_LETTERS_ENABLE];
/// The operator has at least this long to look at the records.
const GRACE: Duration = Duration::from_hours(24);
/// A search in more partitions would download too much for one request on a thin link.
const PARTITIONS_PER_SEARCH: usize = 8;

/// Creates the topic, and its `view` with it. Returns `false` if the topic exists.
pub async fn create(admin: &Admin, name: &str, original: &Original<'_>, view: Option<&str>) -> Result<bool> {
    let without = |left_out: &[&str]| {
        let empty = NewTopic::new(name).partitions(original.partition_bytes.len() as i32);
        let empty = view.into_iter().fold(empty, |topic, view| topic.setting(ORDER_VIEW, view));
        let kept =
            original.settings.iter().filter(|it| is_set_first(it.0) && !left_out.contains(&it.0.as_str()));
        kept.fold(empty, |topic, it| topic.setting(it.0, it.1))
    };
    let mut topic = without(&[]);
    let mut is_tiered = was_tiered(original);
    if is_tiered
        && admin.validate_topic(topic.clone()).await.is_err_and(|it| it.code_name() == Some("INVALID_CONFIG"))
    {
        terminal::note(&format!("warning: this broker refuses {TIERING}, so all records stay on its disk"));
        topic = without(&[TIERING]);
        is_tiered = false;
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

/// A new view has the settings that follow from its topic. This adds those that the deleted one had.
pub async fn adapt_view(mirror: &Mirror, view: &Original<'_>) -> Result {
    let present = settings(&mirror.target.admin(), view.name).await?;
    let mut changes =
        Vec::from_iter(view.settings.iter().map(|(setting, value)| (&**setting, Some(&**value))));
    changes.retain(|(setting, value)| is_set_first(setting) && own(&present, setting) != *value);
    Ok(settings::apply(mirror, &ConfigResource::topic(view.name), changes).await?)
}

/// All settings of a topic, including those that it inherits.
pub async fn settings(admin: &Admin, name: &str) -> Result<ConfigDescription> {
    Ok(admin.describe_configs([ConfigResource::topic(name)]).await?.remove(0).1?)
}

pub fn is_tiered(settings: &ConfigDescription) -> bool {
    settings.get(TIERING).is_some_and(|it| it.value.as_deref() == Some("true"))
}

pub fn was_tiered(original: &Original<'_>) -> bool {
    original.settings.get(TIERING).is_some_and(|it| it == "true")
}

/// Makes compaction wait, and lifts each limit that could delete records within [`GRACE`]. Only then does a topic that a client has
/// created get the old settings.
pub async fn prepare(mirror: &Mirror, topic: &Topic, original: &Original<'_>, is_recreated: bool) -> Result {
    let name = &topic.target.name;
    let resource = ConfigResource::topic(&*topic.target.name);
    let present = settings(&mirror.target.admin(), name).await?;
    let old = |setting: &str| original.settings.get(setting).map(String::as_str).filter(|_| is_recreated);
    let mut changes = Vec::new();
    if topic.settings.is_compacted() || old(POLICY).is_some_and(|it| it.contains("compact")) {
        changes.extend(HOLD.map(|(setting, value)| (setting, Some(value))));
    }
    let limit =
        |setting| old(setting).or_else(|| present.get(setting)?.value.as_deref())?.parse::<u64>().ok();
    let policy = if is_recreated { old(POLICY).unwrap_or("delete") } else { topic.settings.cleanup_policy() };
    if policy.contains("delete") && (is_recreated || original.partition_bytes.iter().any(|it| *it > 0)) {
        // The built-in retention of a new topic counts from now.
        let is_built_in = present.get(AGE_LIMIT).is_some_and(|it| it.source == ConfigSource::DefaultConfig);
        if (is_recreated || !is_built_in)
            && let Some(age) = limit(AGE_LIMIT).map(Duration::from_millis)
            && (expires_soon(&mirror.source, &topic.source, age).await
                || (is_recreated && expires_soon(&mirror.target, &topic.target, age).await))
        {
            changes.push((AGE_LIMIT, Some(UNLIMITED)));
        }
        // The new records add to the size of the old ones.
        if limit(SIZE_LIMIT)
            .is_some_and(|max| is_recreated || original.partition_bytes.iter().any(|it| *it > max))
        {
            changes.push((SIZE_LIMIT, Some(UNLIMITED)));
        }
    }
    settings::alter(mirror, &resource, &changes).await?;
    if !is_recreated {
        return Ok(());
    }
    let is_due = |setting: &str| is_set_first(setting) && changes.iter().all(|it| it.0 != setting);
    let mut olds =
        Vec::from_iter(original.settings.iter().map(|(setting, value)| (&**setting, Some(&**value))));
    // Compaction would remove old records that the deleted topic kept.
    olds.extend(old(POLICY).is_none().then_some((POLICY, None)));
    olds.retain(|(setting, value)| is_due(setting) && own(&present, setting) != *value);
    for (setting, value) in &olds {
        if let Some(replaced) = own(&present, setting) {
            let value = value.unwrap_or("the default");
            terminal::note(&format!(
                "{setting} changes from {replaced} to {value}, as in the deleted topic."
            ));
        }
    }
    Ok(settings::apply(mirror, &resource, olds).await?)
}

/// Adds the settings that had to wait for the records, and names the settings that differ from the original's.
pub async fn finish(mirror: &Mirror, name: &str, original: &Original<'_>, cluster_flags: &str) -> Result {
    let present = settings(&mirror.target.admin(), name).await?;
    let is_held = own(&present, HOLD[0].0) == Some(HOLD[0].1);
    let mut lifted = vec![AGE_LIMIT, SIZE_LIMIT];
    lifted.retain(|it| {
        own(&present, it) == Some(UNLIMITED) && original.settings.get(*it).is_none_or(|it| it != UNLIMITED)
    });
    let own = |setting: &str| original.settings.get(setting).map(String::as_str).filter(|it| !it.is_empty());
    let mut last = Vec::from_iter(SET_LAST.into_iter().map(|it| (it, own(it))).filter(|it| it.1.is_some()));
    last.extend(HOLD.into_iter().filter(|_| is_held).map(|(setting, _)| (setting, own(setting))));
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
    Ok(())
}

/// Whether the topic gets this setting before its records.
fn is_set_first(setting: &str) -> bool {
    !SET_LAST.contains(&setting) && !Behaviour::SETTINGS.contains(&setting)
}

/// The value of a setting, unless the topic inherits it.
fn own<'a>(settings: &'a ConfigDescription, name: &str) -> Option<&'a str> {
    settings.get(name).filter(|it| it.source == ConfigSource::DynamicTopicConfig)?.value.as_deref()
}

/// Retention deletes a partition from its start, so the time of the first record decides. An unknown time counts as expired.
async fn expires_soon(kafka: &Kafka, topic: &Side, retention: Duration) -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let oldest_safe_ms = (now + GRACE).saturating_sub(retention).as_millis() as i64;
    // A record without a timestamp ages from now on.
    if retention <= GRACE {
        return true;
    }
    let firsts = (0..topic.partitions).map(|number| (topic.name.clone(), number, OffsetSpec::Timestamp(0)));
    for firsts in Vec::from_iter(firsts).chunks(PARTITIONS_PER_SEARCH) {
        let listed = kafka.admin().list_offsets(firsts.to_vec()).await;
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
