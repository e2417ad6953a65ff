//! Observes topics and groups for the plan of a change that deletes records, and asks the user. [`ottla_health::deletion`] has the rules.
//!
//! A user may have the permission to make the change without the one to read these facts. They then count as unknown.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use ottla_client::{Admin, admin::OffsetSpec};
use ottla_health::deletion::{Contents, GroupPosition, Loss, Partition, Plan};
use tokio::time::timeout;

use crate::{
    cluster,
    failure::Result,
    group::lag,
    lookup, position,
    terminal::{Consent, note},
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

/// Shows and confirms the deletion of the records of these topics. `kept_from` gives the first offset that stays, if any does.
pub async fn confirm_request(
    admin: &Admin,
    topics: &[&str],
    kept_from: &dyn Fn(&str, i32) -> Option<i64>,
    question: &str,
    consent: Consent,
) -> Result {
    if consent.is_given() {
        return Ok(());
    }
    let look = async || of_request(admin, topics, kept_from).await;
    let plan = look().await;
    show(&plan);
    confirm(plan, question, consent, look).await
}

/// The plan of [`confirm_request`].
pub async fn of_request(
    admin: &Admin,
    topics: &[&str],
    kept_from: &dyn Fn(&str, i32) -> Option<i64>,
) -> Plan {
    let mut all = observe(admin, &Vec::from_iter(topics.iter().map(|it| (*it, None)))).await;
    for Contents { topic, partitions, .. } in &mut all {
        for (partition, number) in partitions.iter_mut().flatten().zip(0..) {
            partition.kept_from = kept_from(topic, number);
        }
    }
    with_groups(admin, all.iter().map(Loss::of_request).collect()).await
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
        let added = timeout(PATIENCE, add_groups(admin, &mut plan)).await;
        plan.lacks_groups |= !matches!(added, Ok(Ok(())));
    }
    plan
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
    for (group, summary) in list.groups.iter().zip(lag::of_listed(admin, &list.groups).await?) {
        let Ok(lag::Summary { progress, .. }) = summary else {
            plan.lacks_groups = true;
            continue;
        };
        for topic in BTreeSet::from_iter(progress.keys().map(|it| &it.0)) {
            plan.add_reader(&group.id, topic, &|partition| {
                let found = progress.get(&(Arc::clone(topic), partition as i32)).cloned().unwrap_or_default();
                GroupPosition { offset: found.committed, backlog: found.backlog }
            });
        }
    }
    Ok(())
}
