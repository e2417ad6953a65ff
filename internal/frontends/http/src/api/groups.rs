//! Lists, describes and deletes groups.

use std::{collections::HashMap, sync::Arc};

use ottla_engine::{
    admin::queues::{check_has_no_marks, delete_group},
    coordinator::{
        InstanceId, MemberId,
        consumer::{EmbeddedProtocol, NamedPartitions},
        share,
    },
    groups::{GroupDescription, GroupError},
    lag::{GroupLag, Position, Reading, TopicLag, Total, UNKNOWN_STATE, by_topic, positions},
    queues::{delivery::RESEND_GROUP_PREFIX, named_outcomes, sum_outcomes},
    rules::{Operation, ResourceKind},
};
use ottla_health::queues::has_lag;
use ottla_monitor::{LagSnapshot, PEER_TIMEOUT};
use ottla_storage::GroupKind;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    Visible, complete, done,
    positions::{add_ends, ages_ms},
    queues::add_state,
    ranked, with_lag,
};
use crate::{
    cluster::owners::Owners,
    reply::{Answer, Error, Reply},
    request::{CLUSTER, Query, Request},
};

/// Whether each queue that the user sees has members or HTTP workers. `None` means unknown.
type Workers = HashMap<Arc<str>, Option<bool>>;

pub(crate) async fn list(request: Request) -> Answer {
    let survey = request.services.monitor.survey().await;
    let missing = survey.missing();
    let shared = survey.lag.groups.iter().map(|it| &it.overview).filter(|it| {
        it.kind == GroupKind::Share
            && request.query.finds(&it.id)
            && request.sees(ResourceKind::Group, &it.id)
    });
    let queues =
        Vec::from_iter(shared.map(|it| (it.id.clone(), (it.state != UNKNOWN_STATE).then_some(it.members))));
    let answers = request.services.monitor.has_workers(&queues, &missing).await;
    let workers = Workers::from_iter(queues.into_iter().map(|(id, _)| id).zip(answers));
    let mut listing =
        list_groups(&survey.lag, &workers, &|kind, name| request.sees(kind, name), &request.query)?;
    let deadline = Instant::now() + PEER_TIMEOUT;
    for item in listing["items"].as_array_mut().into_iter().flatten() {
        if let Some((id, has_workers)) = item["id"].as_str().and_then(|id| workers.get_key_value(id)) {
            add_state(&request, item, id, *has_workers, &missing, deadline).await;
        }
    }
    Ok(Reply::partial(&missing, listing))
}

pub(crate) async fn get(request: Request) -> Answer {
    let (group, mut positions) = find(&request).await?;
    let group = group.ok_or(GroupError::NotFound)?;
    if !has_lag(&request.names[0]) {
        positions.clear();
    }
    let protocol = request.services.groups.embedded_protocol();
    Reading::of(&group, protocol).complete(request.broker(), &mut positions);
    let mut missing = add_ends(request.broker(), &request.names[0], &mut positions).await?;
    let mut item =
        describe(&request.names[0], &group, &positions, protocol, &|kind, name| request.sees(kind, name));
    if let GroupDescription::Share(queue) = &group {
        let broker = request.broker();
        let id = request.names[0].as_str();
        item["paused"] = broker.live_settings().queue_settings(id).is_paused.into();
        let queues = [(id.into(), Some(queue.members.len()))];
        let has_workers = request.services.monitor.has_workers(&queues, &missing).await[0];
        add_state(&request, &mut item, id, has_workers, &missing, Instant::now() + PEER_TIMEOUT).await;
        positions.retain(|it| it.is_committed() && request.sees(ResourceKind::Topic, &it.topic));
        let ages = ages_ms(request.broker(), &Vec::from_iter(&positions), Some(0), &mut missing).await?;
        item["in_flight"] = positions.iter().map(|it| it.backlog?.in_flight).sum::<Option<i64>>().into();
        item["outcomes"] = outcomes(sum_outcomes(positions.iter().map(|it| it.outcomes)));
        item["oldest_ms"] = ages.into_iter().try_fold(0, |most: i64, age| Some(most.max(age?))).into();
    }
    Ok(Reply::partial(&missing, item))
}

pub(crate) async fn delete(request: Request) -> Answer {
    complete(Box::pin(async move {
        let services = &request.services;
        let id = &request.names[0];
        request.check(Operation::Delete, ResourceKind::Group, id)?;
        check_coordinates(&request, id)?;
        check_has_no_marks(request.broker(), &services.groups, id).await?;
        delete_group(request.broker(), &services.groups, &request.requester(), id).await?;
        request.audit("deleted a group", id);
        services.renew_groups().await;
        done()
    }))
    .await?
}

/// An object with the count of each outcome, or null.
pub(super) fn outcomes(counts: Option<share::Counts>) -> Value {
    counts.map_or(Value::Null, |it| named_outcomes(it).into_iter().collect())
}

/// The group in the path if it exists, and its offsets, also in the topics that the user does not see.
pub(super) async fn find(request: &Request) -> Result<(Option<GroupDescription>, Vec<Position>), Error> {
    let groups = &request.services.groups;
    let id = &request.names[0];
    request.check(Operation::Describe, ResourceKind::Group, id)?;
    check_coordinates(request, id)?;
    let group = groups.describe(id).await?;
    let positions =
        positions(request.broker(), id, matches!(group, Some(GroupDescription::Share(_)))).await?;
    Ok((group, positions))
}

pub(super) fn check_coordinates(request: &Request, id: &str) -> Result<(), Error> {
    let broker = request.broker();
    if broker.ownership().coordinates(id) { Ok(()) } else { Err(Owners::of(broker).not_coordinator(id)) }
}

fn list_groups(
    snapshot: &LagSnapshot,
    workers: &Workers,
    sees: Visible<'_>,
    query: &Query,
) -> Result<Value, Error> {
    if let Some(error) = &snapshot.error {
        return Err(error.clone().into());
    }
    let sort = query.choice("sort", &["id", "state", "members", "lag"])?;
    // A user who may describe the cluster sees the name and the state of every group, but no more.
    let sees_all = sees(ResourceKind::Cluster, CLUSTER);
    let is_visible = |group: &GroupLag| sees(ResourceKind::Group, &group.overview.id);
    let counts = |group: &GroupLag| match is_visible(group) {
        true => Counts::of(group.overview.members, &group.topics, sees),
        false => Counts { members: 0, topics: 0, total: Total::GAP },
    };
    let has_members = query.value::<bool>("has_members")?;
    let (running, behind) = (query.value::<bool>("running")?, query.value::<bool>("behind")?);
    let is_running =
        |GroupLag { overview: it, .. }: &GroupLag| it.members > 0 || workers.get(&it.id) == Some(&Some(true));
    let is_behind = |group: &GroupLag| {
        let total = counts(group).total;
        total.known > 0 || total.is_incomplete()
    };
    let found = snapshot
        .groups
        .iter()
        .enumerate()
        .filter(|(_, it)| query.finds(&it.overview.id) && (sees_all || is_visible(it)))
        .filter(|(_, it)| {
            has_members.is_none_or(|wanted| is_visible(it) && wanted == (it.overview.members > 0))
        })
        .filter(|(_, it)| running.is_none_or(|wanted| is_visible(it) && wanted == is_running(it)))
        .filter(|(_, it)| behind.is_none_or(|wanted| is_visible(it) && wanted == is_behind(it)))
        .filter(|(_, group)| {
            let reads = |name: &str| group.topics.iter().any(|it| *it.name == *name);
            query
                .text("topic")
                .is_none_or(|it| reads(it) && is_visible(group) && sees(ResourceKind::Topic, it))
        });
    let ranks = found.map(|(at, group)| match sort {
        "state" => (0, group.overview.state, at),
        "members" => (counts(group).members as i64, "", at),
        "lag" => {
            let total = counts(group).total;
            (total.lag().map_or(-1, |lag| lag.saturating_add(total.uncommitted)), "", at)
        }
        _ => (0, "", at),
    });
    ranked(query, ranks.collect(), &|at| {
        let group @ GroupLag { overview, .. } = &snapshot.groups[at];
        let mut item = item(&overview.id, overview.kind, overview.state, &counts(group));
        if !is_visible(group) {
            item["restricted"] = true.into();
        }
        item
    })
}

fn describe(
    id: &str,
    group: &GroupDescription,
    positions: &[Position],
    protocol: EmbeddedProtocol,
    sees: Visible<'_>,
) -> Value {
    let member = |id: &MemberId,
                  instance: &Option<InstanceId>,
                  client: &str,
                  host: &str,
                  assigned: NamedPartitions| {
        let visible = assigned.iter().filter(|(topic, _)| sees(ResourceKind::Topic, topic));
        let partitions = visible.map(|(topic, partitions)| {
            json!({ "topic": topic, "partitions": Value::from_iter(partitions.iter().map(|it| it.0)) })
        });
        json!({
            "id": id.as_str(),
            "instance_id": instance.as_ref().map(InstanceId::as_str),
            "client_id": client,
            "host": host.trim_start_matches('/'),
            "partitions": Value::from_iter(partitions),
        })
    };
    let assigned = |it: &ottla_engine::coordinator::consumer::MemberDescription| {
        let assigned = it.assignment.iter().map(|it| (it.name.clone(), it.partitions.clone())).collect();
        member(&it.member_id, &it.instance_id, &it.client_id, &it.client_host, assigned)
    };
    let (kind, state, members): (_, _, Vec<_>) = match group {
        GroupDescription::Classic(group) => {
            let is_of_consumers = group.protocol_type.as_deref() == Some("consumer");
            let members = group.members.iter().map(|it| {
                let assigned = is_of_consumers.then(|| (protocol.read_assignment)(&it.assignment)).flatten();
                member(
                    &it.member_id,
                    &it.instance_id,
                    &it.client_id,
                    &it.client_host,
                    assigned.unwrap_or_default(),
                )
            });
            (GroupKind::Classic, group.state.as_str(), members.collect())
        }
        GroupDescription::Consumer(group) => {
            (GroupKind::Consumer, group.state.name(), group.members.iter().map(assigned).collect())
        }
        GroupDescription::Streams(group) => {
            (GroupKind::Streams, group.state.name(), group.members.iter().map(assigned).collect())
        }
        GroupDescription::Share(group) => {
            (GroupKind::Share, group.state.name(), group.members.iter().map(assigned).collect())
        }
    };
    let mut item = item(id, kind, state, &Counts::of(members.len(), &by_topic(positions), sees));
    item["member_list"] = members.into();
    item
}

struct Counts {
    members: usize,
    topics: usize,
    total: Total,
}

impl Counts {
    fn of(members: usize, topics: &[TopicLag], sees: Visible<'_>) -> Self {
        let sees = |name: &str| sees(ResourceKind::Topic, name);
        let committed = topics.iter().filter(|it| it.has_commits && sees(&it.name));
        Self { members, topics: committed.count(), total: Total::of_topics(topics, &sees) }
    }
}

fn item(id: &str, kind: GroupKind, state: &str, Counts { members, topics, total }: &Counts) -> Value {
    let members = (state != UNKNOWN_STATE).then_some(members);
    let mut item =
        json!({ "id": id, "type": kind.name(), "state": state, "members": members, "topics": topics });
    if id.starts_with(RESEND_GROUP_PREFIX) {
        item["internal"] = true.into();
    }
    with_lag(total, item)
}
