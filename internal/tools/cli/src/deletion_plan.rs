//! Observes topics and groups for the plan of a change that deletes records, and asks the user. [`ottla_health::deletion`] has the rules.
//!
//! A user may have the permission to make the change without the one to read these facts. They then count as unknown.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use ottla_client::{
    Admin,
    admin::{GroupListing, OffsetSpec},
};
use ottla_health::deletion::{Contents, GroupPosition, Loss, Partition, Plan, cancellation};
use ottla_text::amounts::counted;
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    backup_checks, cluster,
    failure::Result,
    group::lag,
    lookup, position,
    terminal::{Consent, note},
    waiting_jobs,
};

/// The change may be the cure for a broker that does not answer, so the command does not wait longer for a fact.
pub const PATIENCE: Duration = Duration::from_secs(5);

pub fn show(plan: &Plan) {
    plan.paragraphs().iter().for_each(|it| note(&format!("warning: {it}")));
}

/// Asks about a plan that the user has seen. If `look` finds a greater loss after the answer, it shows that and asks again.
pub async fn confirm(
    mut plan: Plan,
    question: &str,
    consent: Consent,
    look: impl AsyncFn() -> Plan,
) -> Result {
    while !consent.is_given() {
        consent.ask(question)?;
        let confirmation = plan.confirmation();
        plan = look().await;
        if plan.accept(&confirmation) {
            break;
        }
        show(&plan);
    }
    Ok(())
}

/// Shows and confirms the deletion of topics. `sources` are those that can have scheduled records, each with whether it has a schedule now.
pub async fn confirm_deletion(
    admin: &Admin,
    topics: &[&str],
    sources: &[(&str, bool)],
    question: &str,
    consent: Consent,
) -> Result {
    let look = async || {
        let mut plan = match consent.is_given() {
            true => Plan::default(),
            false => of_request(admin, topics, &|_, _| None).await,
        };
        let deadline = Instant::now() + PATIENCE;
        // Records can outlive their schedule. With `--yes`, no answer depends on such a rare case.
        for &(topic, has_schedule) in sources.iter().filter(|it| it.1 || !consent.is_given()) {
            let count = timeout_at(deadline, waiting_jobs::count(admin, topic)).await.ok().flatten();
            plan.effects.extend(cancellation(topic, count.or((!has_schedule).then_some(0))));
        }
        plan
    };
    if consent.is_given() {
        backup_checks::warn_of_deletion(admin, topics).await;
    }
    let plan = look().await;
    show(&plan);
    confirm(plan, question, consent, look).await
}

/// Shows and confirms the deletion of records. `kept_from` gives the first offset that stays, if any does.
/// With `--yes`, it shows only the unfinished jobs that go, and a backup that fails.
pub async fn confirm_cuts(
    admin: &Admin,
    topics: &[&str],
    kept_from: &dyn Fn(&str, i32) -> Option<i64>,
    consent: Consent,
) -> Result {
    if consent.is_given() {
        backup_checks::warn_of_deletion(admin, topics).await;
        // The user has agreed, so missing facts must not stop the deletion.
        let _ = timeout(PATIENCE, note_lost_jobs(admin, topics, kept_from)).await;
        return Ok(());
    }
    let look = async || of_request(admin, topics, kept_from).await;
    let plan = look().await;
    show(&plan);
    confirm(plan, "Delete these records?", consent, look).await
}

/// The plan for deleting the records of these topics. `kept_from` gives the first offset that stays, if any does.
pub async fn of_request(
    admin: &Admin,
    topics: &[&str],
    kept_from: &dyn Fn(&str, i32) -> Option<i64>,
) -> Plan {
    with_groups(admin, losses(admin, topics, kept_from).await).await
}

/// The contents of topics, in the same order. A topic with a time keeps the records from that time on.
pub async fn observe(admin: &Admin, topics: &[(&str, Option<i64>)]) -> Vec<Contents> {
    let found = timeout(PATIENCE, ask_leaders(admin, topics)).await;
    let mut found = found.ok().and_then(Result::ok).unwrap_or_default();
    let unknown = |topic: &str| Contents { topic: topic.into(), ..Contents::default() };
    topics.iter().map(|(topic, _)| found.remove(*topic).unwrap_or_else(|| unknown(topic))).collect()
}

pub async fn with_groups(admin: &Admin, losses: Vec<Loss>) -> Plan {
    let mut plan = Plan::new(losses);
    if plan.counts_records() {
        let names = Vec::from_iter(plan.topics());
        let lacks = backup_checks::lacks_restore_point(admin, &names).await;
        plan.lacks_restore_point = lacks == Some(true);
        if lacks.is_none() {
            plan.effects.push("It is unknown whether a continuous backup has the newest records.".into());
        }
        let added = timeout(PATIENCE, add_groups(admin, &mut plan)).await;
        plan.lacks_groups |= !matches!(added, Ok(Ok(())));
    }
    plan
}

async fn losses(admin: &Admin, topics: &[&str], kept_from: &dyn Fn(&str, i32) -> Option<i64>) -> Vec<Loss> {
    let mut all = observe(admin, &Vec::from_iter(topics.iter().map(|it| (*it, None)))).await;
    for Contents { topic, partitions, .. } in &mut all {
        for (partition, number) in partitions.iter_mut().flatten().zip(0..) {
            partition.kept_from = kept_from(topic, number);
        }
    }
    all.iter().map(Loss::of_request).collect()
}

async fn note_lost_jobs(
    admin: &Admin,
    topics: &[&str],
    kept_from: &dyn Fn(&str, i32) -> Option<i64>,
) -> Result {
    let mut queues = admin.list_groups().await?.groups;
    queues.retain(|it| it.group_type.as_deref() == Some("share"));
    if queues.is_empty() {
        return Ok(());
    }
    let mut plan = Plan::new(losses(admin, topics, kept_from).await);
    for (queue, count) in add_readers(admin, &queues, &mut plan).await? {
        note(&format!("warning: this deletes up to {} of queue {queue}.", counted(count, "unfinished job")));
    }
    Ok(())
}

async fn ask_leaders(admin: &Admin, wanted: &[(&str, Option<i64>)]) -> Result<HashMap<String, Contents>> {
    let described = admin.describe_topics(wanted.iter().map(|it| it.0)).await?;
    let topics = Vec::from_iter(described.into_iter().filter_map(|(_, it)| it.ok()));
    let partitions = topics.iter().map(|it| lookup::partitions(it, &[])).collect::<Result<Vec<_>>>()?;
    let all = partitions.concat();
    let (bounds, sizes) = tokio::join!(position::bounds(admin, &all), cluster::sizes(admin, &topics));
    let bounds = bounds?;
    let gaps = position::gaps(admin, &all, bounds.iter().map(|it| it.map_or(0, |(_, end)| end))).await?;
    let gaps: HashMap<_, _> = all.iter().zip(gaps).collect();
    let bounds: HashMap<_, _> =
        all.iter().zip(bounds).filter_map(|(it, bounds)| Some((it, bounds?))).collect();
    let times: HashMap<_, _> = wanted.iter().copied().collect();
    let searches =
        bounds.iter().filter(|(_, (start, end))| start < end).filter_map(|((topic, number), _)| {
            Some((topic.clone(), *number, OffsetSpec::Timestamp((*times.get(&**topic)?)?)))
        });
    let found = admin.list_offsets(searches).await?.into_iter();
    let found: HashMap<_, _> = found.map(|(topic, number, it)| ((topic, number), it)).collect();
    let partition = |key: &lookup::Partition| {
        let (start, end) = *bounds.get(key)?;
        let kept_from = match found.get(key) {
            Some(listed) => listed.as_ref().ok()?.offset,
            None => None,
        };
        let bytes = sizes.get(key).and_then(|it| u64::try_from(*it).ok());
        Some(Partition { offsets: start..end, gaps: gaps.get(key)?.clone(), bytes, kept_from })
    };
    let contents = topics.iter().zip(&partitions).map(|(topic, keys)| Contents {
        topic: topic.name.clone(),
        id: format!("{:?}", topic.id),
        partitions: keys.iter().map(partition).collect(),
    });
    Ok(contents.map(|it| (it.topic.clone(), it)).collect())
}

async fn add_groups(admin: &Admin, plan: &mut Plan) -> Result {
    let list = admin.list_groups().await?;
    plan.lacks_groups = !list.failures.is_empty();
    add_readers(admin, &list.groups, plan).await.map(drop)
}

/// Returns the groups that lose unread records, with their numbers.
async fn add_readers<'a>(
    admin: &Admin,
    groups: &'a [GroupListing],
    plan: &mut Plan,
) -> Result<Vec<(&'a str, u64)>> {
    let mut losers = Vec::new();
    for (group, summary) in groups.iter().zip(lag::of_listed(admin, groups).await?) {
        let Ok(lag::Summary { progress, .. }) = summary else {
            plan.lacks_groups = true;
            continue;
        };
        let mut unread = 0_u64;
        for topic in BTreeSet::from_iter(progress.keys().map(|it| &it.0)) {
            unread = unread.saturating_add(plan.add_reader(&group.id, topic, &|partition| {
                let found = progress.get(&(Arc::clone(topic), partition as i32)).cloned().unwrap_or_default();
                GroupPosition { offset: found.committed, backlog: found.backlog }
            }));
        }
        losers.extend((unread > 0).then_some((&*group.id, unread)));
    }
    Ok(losers)
}
