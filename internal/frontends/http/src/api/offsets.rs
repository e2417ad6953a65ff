//! The committed offsets of a group, or the start offsets of a share group: their lag, and their reset.

use std::{
    collections::{BTreeSet, HashMap},
    pin::Pin,
    sync::Arc,
};

use hyper::StatusCode;
use ottla_engine::{
    Broker, Topic,
    admin::queues::{check_has_no_marks, check_no_job_is_held},
    coordinator::consumer::CommitVia,
    groups::{CommitClaim, GroupDescription, GroupError},
    lag::{Position, Reading},
    rules::{Operation, ResourceKind},
};
use ottla_health::reset::{Change, Move, Standing, foreign_topic, scope};
use ottla_monitor::Missing;
use ottla_records::{LeaderEpoch, Offset, PartitionIndex};
use ottla_storage::{OffsetKey, OffsetRow, Shard, gaps::gaps_of};
use serde::Deserialize;
use serde_json::json;

use super::{
    Rank, complete,
    groups::{self, outcomes},
    positions::{add_ends, ages_ms},
    topics,
};
use crate::{
    cluster::{
        calls::Detail,
        leaders::{self, Led},
        owners::Owners,
    },
    memory::{UNCOUNTED_BYTES, try_reserve},
    partitions,
    reply::{Answer, Error, Reply},
    request::{Query, Request, parse_json},
};

/// The longest id that every version of Kafka's protocol can list.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// Finds a topic, and checks the permission.
type FindTopic<'a> = &'a dyn Fn(&str) -> Result<Arc<Topic>, Error>;
/// A topic, a partition, and the group's position in it.
type Current<'a> = (&'a str, usize, Option<&'a Position>);
type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + 'a>>;

pub(crate) async fn list(request: Request) -> Answer {
    let (group, mut positions) = groups::find(&request).await?;
    let group = group.ok_or(GroupError::NotFound)?;
    if request.query.value("assigned")? == Some(true) {
        Reading::of(&group, request.services.groups.embedded_protocol())
            .complete(request.broker(), &mut positions);
    }
    positions.retain(|it| request.sees(ResourceKind::Topic, &it.topic));
    let find: FindTopic<'_> = &|name| topics::find(&request, Operation::Describe, name);
    let missing = add_ends(request.broker(), &request.names[0], &mut positions).await?;
    page(request.broker(), &positions, &request.query, find, missing).await
}

pub(crate) async fn reset(request: Request) -> Answer {
    complete(Box::pin(async move {
        let services = &request.services;
        let id = &request.names[0];
        let reset = Reset::parse(&request.body)?;
        let operation = if reset.dry_run { Operation::Describe } else { Operation::Read };
        request.check(operation, ResourceKind::Group, id)?;
        let (group, mut positions) = groups::find(&request).await?;
        reset.check(id, group.as_ref())?;
        check_has_no_marks(request.broker(), &services.groups, id).await?;
        let find: FindTopic<'_> = &|name| topics::find(&request, operation, name);
        if let (Some(GroupDescription::Share(_)), Some(name)) = (&group, &reset.topic) {
            let own = BTreeSet::from_iter(positions.iter().map(|it| &*it.topic));
            let is_work_queue = request.broker().live_settings().queue_settings(id).is_work_queue;
            if let Some(why) = foreign_topic(&own, is_work_queue, [&*find(name)?.name]) {
                return Err(Error::new(StatusCode::CONFLICT, why));
            }
        }
        positions.retain(|it| request.sees(ResourceKind::Topic, &it.topic));
        let (rows, reply) = reset.plan(request.broker(), &positions, find).await?;
        let held = try_reserve(request.broker().memory(), reply.len().saturating_sub(UNCOUNTED_BYTES))?;
        if !reset.dry_run {
            // The group refuses either call if a member has joined in the meantime.
            if matches!(group, Some(GroupDescription::Share(_))) {
                check_no_job_is_held(request.broker(), id).await?;
                services
                    .groups
                    .reset_share_offsets(id, rows.iter().map(|it| (it.key, it.offset)).collect())
                    .await?;
            } else {
                let claim = CommitClaim {
                    member_id: "".into(),
                    instance_id: None,
                    epoch: -1,
                    via: CommitVia::Commit,
                };
                services.groups.commit(id, claim, rows).await?;
            }
            request.audit("reset the offsets of a group", id);
            services.renew_groups().await;
        }
        Ok(reply.holding(held))
    }))
    .await?
}

fn page<'a>(
    broker: &'a Broker,
    positions: &'a [Position],
    query: &'a Query,
    find: FindTopic<'a>,
    mut missing: Missing,
) -> Pending<'a, Reply> {
    Box::pin(async move {
        let by_lag = query.choice("sort", &["topic", "lag"])? == "lag";
        let found = positions.iter().enumerate().filter(|(_, it)| query.finds(&it.topic));
        let mut ranks: Vec<Rank<'_>> =
            found.map(|(at, it)| (if by_lag { it.lag().unwrap_or(-1) } else { 0 }, &*it.topic, at)).collect();
        ranks.sort();
        let shown = Vec::from_iter(query.page(&mut ranks)?.iter().map(|rank| &positions[rank.2]));
        let ages = ages_ms(broker, &shown, None, &mut missing).await?;
        let mut items = Vec::new();
        let owners = Owners::of(broker);
        for (position, age) in shown.into_iter().zip(ages) {
            let mut item = json!({
                "topic": position.topic,
                "partition": position.partition,
                "offset": position.is_committed().then_some(position.offset.0),
                "end": position.end.map(Offset::get),
                "lag": position.lag(),
                "lag_ms": age,
            });
            if let Some(backlog) = position.backlog {
                item["in_flight"] = backlog.in_flight.into();
                item["outcomes"] = outcomes(position.outcomes);
            }
            if owners.shows_leaders {
                let topic = find(&position.topic).ok().filter(|it| position.partition < it.partitions.len());
                item["leader"] = topic
                    .and_then(|it| owners.leader(Shard::of_log(it.partitions[position.partition].id())))
                    .into();
            }
            items.push(item);
        }
        Ok(Reply::partial(&missing, json!({ "total": ranks.len(), "items": items })))
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reset {
    to: Target,
    topic: Option<String>,
    partition: Option<usize>,
    #[serde(default)]
    dry_run: bool,
    /// The figures of a preview, by topic and partition.
    #[serde(default)]
    expect: HashMap<String, HashMap<usize, Shown>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Shown {
    old: Option<i64>,
    again: Option<i64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Target {
    Earliest,
    Latest,
    Time(i64),
    Offset(i64),
    Shift(i64),
    /// By topic and partition, as a preview has shown them. Other partitions stay as they are.
    Offsets(HashMap<String, HashMap<usize, i64>>),
}

impl Reset {
    fn parse(body: &[u8]) -> Result<Self, Error> {
        parse_json(body)
    }

    fn check(&self, id: &str, group: Option<&GroupDescription>) -> Result<(), Error> {
        let members = match group {
            Some(GroupDescription::Classic(group)) => group.members.len(),
            Some(GroupDescription::Consumer(group)) => group.members.len(),
            Some(GroupDescription::Share(group)) => group.members.len(),
            Some(GroupDescription::Streams(group)) => group.members.len(),
            None if self.topic.is_none() => return Err(GroupError::NotFound.into()),
            None if (1..=ID_BYTES_MAX).contains(&id.len()) => 0,
            None => return Err(Error::invalid(format!("the id of a group has 1 to {ID_BYTES_MAX} bytes"))),
        };
        if members > 0 {
            return Err(Error::new(StatusCode::CONFLICT, "the group has members; stop its consumers first"));
        }
        Ok(())
    }

    /// The new offsets, and the answer that lists them.
    fn plan<'a>(
        &'a self,
        broker: &'a Broker,
        positions: &'a [Position],
        find: FindTopic<'a>,
    ) -> Pending<'a, (Vec<OffsetRow>, Reply)> {
        Box::pin(async move {
            let current = self.to.narrow(self.partitions(positions, find)?)?;
            let mut lookups = Vec::new();
            for (name, partition, _) in &current {
                let topic = find(name)?;
                partitions::select(&topic, Some(*partition))?;
                lookups.push((topic.name.clone(), *partition, 0));
            }
            let advise = |error: Error| {
                let why = format!(
                    "nothing was reset: {}. `ottla group reset-offsets` connects to each leader",
                    error.message
                );
                Error::new(error.status, why)
            };
            // A search for a time may take long, so a leader that hangs must be found first.
            let mut found = leaders::require(broker, &lookups, &Detail::None).await.map_err(advise)?;
            if let Target::Time(time @ 0..) = self.to {
                found = leaders::require(broker, &lookups, &Detail::OffsetAt(time)).await?;
            }
            // The list can be long, so it is text from the start.
            let mut rows = Vec::new();
            let mut changes = Vec::new();
            let now = broker.clock().wall();
            for ((name, partition, position), led) in current.into_iter().zip(found) {
                let standing = Standing {
                    log: led.extent.start..led.extent.end,
                    gaps: find(name)?
                        .partitions
                        .get(partition)
                        .map(|log| gaps_of(&**log))
                        .unwrap_or_default(),
                    offset: position.map(|it| it.offset.0),
                    finished: position.and_then(|it| it.finished_ahead),
                };
                let Some(change) = standing.plan(self.to.resolve(name, partition, &led)?) else { continue };
                self.check_expected(name, partition, &change)?;
                let mut shown =
                    json!({ "topic": name, "partition": partition, "old": change.old, "new": change.new });
                if let Some(again) = change.again {
                    shown["again"] = again.into();
                }
                if change.old.is_some_and(|old| change.new > old) {
                    shown["skipped"] = change.skipped.into();
                }
                changes.push(shown.to_string());
                rows.push(OffsetRow {
                    key: OffsetKey { topic: find(name)?.id, partition: PartitionIndex(partition as i32) },
                    topic_name: name.into(),
                    offset: Offset(change.new),
                    leader_epoch: LeaderEpoch::NONE,
                    metadata: String::new(),
                    committed_at: now,
                    expires_at: None,
                });
            }
            if rows.is_empty() && matches!(self.to, Target::Shift(_)) {
                return Err(Error::invalid("the group has no offset to shift in these partitions"));
            }
            Ok((rows, Reply::text("application/json", format!("{{\"changes\":[{}]}}\n", changes.join(",")))))
        })
    }

    /// The partitions to reset, each with the group's position in it.
    fn partitions<'a>(
        &'a self,
        positions: &'a [Position],
        find: FindTopic<'_>,
    ) -> Result<Vec<Current<'a>>, Error> {
        let named = match self.topic.as_deref() {
            Some(name) => vec![(name, self.partition)],
            None if self.partition.is_some() => return Err(Error::invalid("a partition needs a topic")),
            None if positions.is_empty() => {
                return Err(Error::invalid("the group has no offsets; name a topic"));
            }
            None => Vec::new(),
        };
        let known: HashMap<_, _> = positions.iter().map(|it| ((&*it.topic, it.partition), it)).collect();
        let mut all = Vec::new();
        for (name, partition) in scope(named, positions.iter().map(|it| &*it.topic), |name| (name, None)) {
            let selected = partitions::select(&*find(name)?, partition)?;
            all.extend(selected.map(|index| (name, index, known.get(&(name, index)).copied())));
        }
        Ok(all)
    }

    /// Fails if the group is no longer where the preview has shown it.
    fn check_expected(&self, topic: &str, partition: usize, change: &Change) -> Result<(), Error> {
        let shown = self.expect.get(topic).and_then(|it| it.get(&partition));
        if shown.is_some_and(|it| !change.is_confirmed_by(it.old, it.again)) {
            let why = "nothing was reset: the group has moved since the preview; preview it again";
            return Err(Error::new(StatusCode::CONFLICT, why));
        }
        Ok(())
    }
}

impl Target {
    /// Leaves out the partitions for which the target has no offset.
    fn narrow<'a>(&self, mut partitions: Vec<Current<'a>>) -> Result<Vec<Current<'a>>, Error> {
        if let Self::Offsets(offsets) = self {
            partitions.retain(|(name, partition, _)| {
                offsets.get(*name).is_some_and(|it| it.contains_key(partition))
            });
            if partitions.len() < offsets.values().map(HashMap::len).sum() {
                let why = "nothing was reset: the offsets name a partition that is not among those of the group, or of `topic`";
                return Err(Error::new(StatusCode::CONFLICT, why));
            }
        }
        Ok(partitions)
    }

    fn resolve(&self, topic: &str, partition: usize, Led { extent, found, .. }: &Led) -> Result<Move, Error> {
        Ok(match self {
            Self::Earliest => Move::To(extent.start),
            Self::Latest => Move::To(extent.end),
            Self::Time(..0) => return Err(Error::invalid("a time cannot be negative")),
            Self::Time(_) => {
                Move::To(found.ok_or_else(|| Error::unavailable("a leader has not looked up the time"))?)
            }
            Self::Offset(offset) => Move::To(*offset),
            Self::Offsets(offsets) => Move::To(offsets[topic][&partition]),
            Self::Shift(by) => Move::By(*by),
        })
    }
}
