//! Deletes a queue: its group, the group's settings, and the topics that nothing else needs.
//!
//! The group goes last, so a second request completes a failed one. No pending letter outlives the queue: the deletion first ends
//! the windows that could store more letters, and then cancels or awaits the stored ones.

use std::sync::Arc;

use ottla_operator::QueueTopic;
use ottla_security::{CLUSTER, Operation, ResourceKind};
use ottla_storage::QueueChange;

use super::{
    Check, QueueAdminError, check_no_job_is_held, check_protection, is_job_held, sources, unavailable,
};
use crate::{
    Broker, DeleteError, NoRestorePoint, Requester, Topic, begin_deleting_topics,
    groups::{self, GroupDescription, GroupError, Groups},
    lag::{self, Measured},
    metadata::internal_topics::RESEND_GROUP_PREFIX,
    settings::{OwnGroupSettings, SettingChanges},
    topics::restore_points,
};

/// Tells what a deletion would do with each topic, or why it would fail. Only the queue's coordinator can answer.
pub async fn deletion_plan(
    broker: &Broker,
    groups: &Groups,
    queue: &str,
    check: Check<'_>,
) -> Result<Vec<QueueTopic>, QueueAdminError> {
    let require = |operation, kind, name: &str| check(operation, kind, name).map_err(QueueAdminError::Denied);
    require(Operation::Delete, ResourceKind::Group, queue)?;
    let Some(GroupDescription::Share(group)) = groups.describe(queue).await.map_err(unavailable)? else {
        return Err(QueueAdminError::NotFound);
    };
    if !group.members.is_empty() || is_job_held(broker, queue).await.map_err(unavailable)? {
        return Err(QueueAdminError::Refused("the queue has workers; stop them first".into()));
    }
    let (_, mut topics) = sources(broker, queue).await?;
    if broker.live_settings().group_settings(queue) != OwnGroupSettings::default() {
        require(Operation::AlterConfigs, ResourceKind::Group, queue)?;
    }
    let letters = letter_topics(broker, queue);
    for letters in &letters {
        if topics.iter().all(|it| it.id != letters.id) {
            topics.push(letters.clone());
        }
    }
    let readers = lag::measure(broker, groups, None).await.map_err(unavailable)?;
    let mut parts = Vec::new();
    for topic in topics {
        require(Operation::Describe, ResourceKind::Topic, &topic.name)?;
        let is_own = *topic.name == *queue || letters.iter().any(|it| it.id == topic.id);
        let kept_because = match is_own {
            true => other_use(broker, &readers, queue, &topic),
            false => Some("it has another name than the queue"),
        };
        if kept_because.is_none() {
            require(Operation::Delete, ResourceKind::Topic, &topic.name).or_else(|denied| {
                require(Operation::Delete, ResourceKind::Cluster, CLUSTER).or(Err(denied))
            })?;
            check_protection(broker, &topic)?;
        }
        parts.push(QueueTopic { topic: topic.name.clone(), kept_because: kept_because.map(Into::into) });
    }
    Ok(parts)
}

/// Follows the [plan](deletion_plan), but deletes only the topics in `agreed`. `audit` gets each change and its object.
pub async fn delete(
    broker: &Broker,
    groups: &Groups,
    queue: &str,
    agreed: &[String],
    check: Check<'_>,
    requester: Requester,
    audit: &dyn Fn(&str, &str),
) -> Result<Vec<QueueTopic>, QueueAdminError> {
    let mut parts = deletion_plan(broker, groups, queue, check).await?;
    let stays =
        |part: &QueueTopic| part.kept_because.is_some() || agreed.iter().all(|name| **name != *part.topic);
    let refused = |error: NoRestorePoint| QueueAdminError::Refused(error.to_string());
    // A refusal must come before the first change. Each topic then gets its own restore point and time, once it is closed.
    let going = parts.iter().filter(|it| !stays(it));
    let going = Vec::from_iter(going.filter_map(|it| broker.topics().named(&it.topic).cloned()));
    let attempt = restore_points::make_for(broker.env(), &going).await;
    let of_topics = requester.through("the deletion of a queue");
    let requester = of_topics.after(broker.env(), attempt).map_err(refused)?;
    let letters = letter_topics(broker, queue);
    let has_letters = |part: &QueueTopic| letters.iter().any(|it| it.name == part.topic);
    let delete_topic = async |part: &mut QueueTopic| {
        if part.kept_because.is_none() && agreed.iter().all(|name| **name != *part.topic) {
            part.kept_because = Some("the request does not name it".into());
        }
        if part.kept_because.is_none()
            && let Some(id) = broker.topics().named(&part.topic).map(|it| it.id)
        {
            let begun = begin_deleting_topics(broker.controller(), of_topics.clone(), vec![id]).await;
            begun.outcomes().await.remove(0).map_err(|error| match error {
                DeleteError::NoRestorePoint(error) => refused(error),
                error => unavailable(error),
            })?;
            audit("deleted a topic", &part.topic);
        }
        Ok::<(), QueueAdminError>(())
    };
    for part in parts.iter_mut().filter(|it| !has_letters(it)) {
        delete_topic(part).await?;
    }
    forget_deleted_topics(broker, queue).await?;
    // A letter that still waited would create its topic again.
    let keeps_letters = parts.iter().any(|it| has_letters(it) && stays(it));
    settle(broker, queue, keeps_letters).await?;
    // The first letter may have created its topic since the plan.
    if letter_topics(broker, queue).iter().any(|topic| parts.iter().all(|it| it.topic != topic.name)) {
        let mut later = deletion_plan(broker, groups, queue, check).await?;
        later.retain(|new| parts.iter().all(|it| it.topic != new.topic));
        parts.extend(later);
    }
    for part in &mut parts {
        if letter_topics(broker, queue).iter().any(|it| it.name == part.topic) {
            delete_topic(part).await?;
        }
    }
    let reset = SettingChanges::All(Vec::new());
    broker.controller().alter_group(queue, reset, false).await.map_err(unavailable)?;
    groups::delete_group(groups, &requester, queue).await.map_err(unavailable)?;
    audit("deleted a group", queue);
    // Until now, the windows in the topics that stay could store letters.
    settle(broker, queue, keeps_letters).await?;
    Ok(parts)
}

/// Deletes only a group, and the letters that wait for its default dead-letter topic.
///
/// It refuses a work queue that has finished a job. The settings and the jobs would stay, so the next worker would run it again.
pub async fn delete_group(
    broker: &Broker,
    groups: &Groups,
    requester: &Requester,
    group: &str,
) -> Result<(), GroupError> {
    check_no_job_is_held(broker, group).await?;
    if broker.live_settings().queue_settings(group).is_work_queue
        && broker.queues().progress(group).await?.iter().any(|it| it.start.0 > 0 || it.finished_ahead > 0)
    {
        return Err(GroupError::WorkQueue);
    }
    let outcome = groups::delete_group(groups, requester, group).await;
    // A second request completes an interrupted one.
    if matches!(outcome, Ok(()) | Err(GroupError::NotFound))
        && let Err(error) = broker.delivery().cancel_default_letters(group).await
    {
        broker.env().failures.failed("cancelling the dead letters of a deleted group", &error);
    }
    outcome
}

/// The topic that the queue names for its dead letters, and the one that the broker has created for them.
fn letter_topics(broker: &Broker, queue: &str) -> Vec<Arc<Topic>> {
    let delivery = broker.delivery();
    let both = delivery.letter_topic(queue).into_iter().chain([delivery.default_topic(queue)]);
    both.filter_map(|it| it.topic).collect()
}

/// Deletes the queue's rows in deleted topics. A commit of letters that is still under way then fails.
async fn forget_deleted_topics(broker: &Broker, queue: &str) -> Result<(), QueueAdminError> {
    let store = broker.env().storage.groups();
    let rows = store.shares(queue, None).await.map_err(unavailable)?;
    // A topic exists before it has rows. So if it is still missing after this, it has been deleted.
    broker.controller().catch_up().await.map_err(unavailable)?;
    let mut gone = Vec::from_iter(rows.iter().map(|it| it.key.partition.topic));
    gone.dedup();
    gone.retain(|id| broker.topics().with_id(*id).is_none());
    let forget = |id| QueueChange::Forget { group: Some(queue.into()), topic: Some(id) };
    if gone.is_empty() {
        return Ok(());
    }
    store.change_queues(gone.into_iter().map(forget).collect()).await.map_err(unavailable)
}

async fn settle(broker: &Broker, queue: &str, keeps_letters: bool) -> Result<(), QueueAdminError> {
    match broker.delivery().settle_pending(queue, keeps_letters).await.map_err(unavailable)? {
        true => Ok(()),
        false => Err(unavailable(
            "dead letters are still on their way to their topic; see `ottla doctor`, and try again",
        )),
    }
}

/// Why something other than the queue needs a topic, if it does.
fn other_use(broker: &Broker, readers: &Measured, queue: &str, topic: &Topic) -> Option<&'static str> {
    let topics = broker.topics();
    let settings = broker.live_settings();
    let name = Some(&topic.name);
    let mut others = readers
        .groups
        .iter()
        .filter(|it| *it.overview.id != *queue && !it.overview.id.starts_with(RESEND_GROUP_PREFIX));
    let sends_letters =
        |group: &Arc<str>| **group != *queue && settings.queue_settings(group).dead_letters.as_ref() == name;
    if others.any(|group| group.topics.iter().any(|it| it.name == topic.name)) {
        Some("another group reads it")
    } else if readers.is_incomplete {
        Some("there are too many groups to tell whether another one reads it")
    } else if settings.groups_with_settings().iter().any(sends_letters) {
        Some("it takes the dead letters of another group")
    } else if topic.settings.schedule_target.is_some()
        || topics.all().any(|it| it.settings.schedule_target.as_ref() == name)
    {
        Some("a schedule uses it")
    } else if topic.is_internal || topic.is_view() || topics.view_of(topic).is_some() {
        Some("it is an ordered topic, a view, or an internal topic")
    } else {
        None
    }
}
