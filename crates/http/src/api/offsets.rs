//! The committed offsets of a group, or the start offsets of a share group: their lag, and their reset.

use std::{pin::Pin, sync::Arc, time::Duration};

use hyper::StatusCode;
use ottla_engine::{
    Topic,
    coordinator::consumer::CommitVia,
    groups::{CommitClaim, GroupDescription, GroupError},
    rules::{Operation, ResourceKind},
};
use ottla_records::{LeaderEpoch, Offset, PartitionIndex, TimestampMs};
use ottla_storage::{LogBounds, OffsetKey, OffsetRow, Shard, TimeQuery};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    Rank, UNCOUNTED_BYTES, assigned, complete, groups, partitions, peers::Peers, topics, try_reserve,
};
use crate::{
    lag::Position,
    reply::{Answer, Error, Reply},
    request::{Query, Request, parse_json},
};

/// After this time, a page stops reading the times of unread records, and leaves `lag_ms` empty.
pub(super) const TIMES_PATIENCE: Duration = Duration::from_millis(150);
/// The longest id that every version of Kafka's protocol can list.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// Finds a topic, and checks the permission.
type FindTopic<'a> = &'a dyn Fn(&str) -> Result<Arc<Topic>, Error>;
/// A topic, a partition, and its committed offset.
type Current<'a> = (&'a str, usize, Option<Offset>);
type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + 'a>>;

pub(crate) async fn list(request: Request) -> Answer {
    let (group, mut positions) = groups::find(&request).await?;
    let group = group.ok_or(GroupError::NotFound)?;
    if request.query.value("assigned")? == Some(true) {
        assigned::add(&request, &group, &mut positions);
    }
    let find: FindTopic<'_> = &|name| topics::find(&request, Operation::Describe, name);
    page(&positions, &request.query, find, &Peers::of(request.broker()), request.broker().clock().wall())
        .await
}

pub(crate) async fn reset(request: Request) -> Answer {
    complete(Box::pin(async move {
        let (services, id, reset) = (&request.services, &request.names[0], Reset::parse(&request.body)?);
        let operation = if reset.dry_run { Operation::Describe } else { Operation::Read };
        request.check(operation, ResourceKind::Group, id)?;
        let (group, positions) = groups::find(&request).await?;
        reset.check(id, group.as_ref())?;
        let find: FindTopic<'_> = &|name| topics::find(&request, operation, name);
        let (rows, reply) = reset
            .plan(&positions, find, &Peers::of(request.broker()), request.broker().clock().wall())
            .await?;
        let held = try_reserve(request.broker().memory(), reply.len().saturating_sub(UNCOUNTED_BYTES))?;
        if !reset.dry_run {
            // The group refuses either call if a member has joined in the meantime.
            if matches!(group, Some(GroupDescription::Share(_))) {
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
            services.lag.renew(services).await;
        }
        Ok(reply.holding(held))
    }))
    .await?
}

fn page<'a>(
    positions: &'a [Position],
    query: &'a Query,
    find: FindTopic<'a>,
    peers: &'a Peers,
    now: TimestampMs,
) -> Pending<'a, Reply> {
    Box::pin(async move {
        let by_lag = query.choice("sort", &["topic", "lag"])? == "lag";
        let found = positions.iter().enumerate().filter(|(_, it)| query.finds(&it.topic));
        let mut ranks: Vec<Rank<'_>> =
            found.map(|(at, it)| (if by_lag { it.lag().unwrap_or(-1) } else { 0 }, &*it.topic, at)).collect();
        ranks.sort_unstable();
        let (mut items, deadline) = (Vec::new(), Instant::now() + TIMES_PATIENCE);
        for position in query.page(&mut ranks)?.iter().map(|rank| &positions[rank.2]) {
            let time = match (position.lag(), find(&position.topic)) {
                (Some(0), _) => Some(now),
                (Some(_), Ok(topic)) if Instant::now() < deadline => position.first_unread_time(&topic).await,
                _ => None,
            };
            let mut item = json!({
                "topic": position.topic,
                "partition": position.partition,
                "offset": (position.offset.0 >= 0).then_some(position.offset.0),
                "end": position.end.map(Offset::get),
                "lag": position.lag(),
                "lag_ms": time.map(|time| now.0.saturating_sub(time.0).max(0)),
            });
            if let Some(backlog) = position.backlog {
                item["in_flight"] = backlog.in_flight.into();
            }
            if peers.shows_leaders {
                let topic = find(&position.topic).ok().filter(|it| position.partition < it.partitions.len());
                item["leader"] = topic
                    .and_then(|it| peers.leader(Shard::of_log(it.partitions[position.partition].id())))
                    .into();
            }
            items.push(item);
        }
        Ok(Reply::json(&json!({ "total": ranks.len(), "items": items })))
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
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Target {
    Earliest,
    Latest,
    Time(i64),
    Offset(i64),
    Shift(i64),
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
        positions: &'a [Position],
        find: FindTopic<'a>,
        peers: &'a Peers,
        now: TimestampMs,
    ) -> Pending<'a, (Vec<OffsetRow>, Reply)> {
        Box::pin(async move {
            // The list can be long, so it is text from the start.
            let (mut rows, mut changes) = (Vec::new(), Vec::new());
            for (name, partition, old) in self.partitions(positions, find)? {
                let topic = find(name)?;
                partitions::select(&topic, Some(partition))?;
                let bounds = peers.bounds(&topic, partition).map_err(|error| {
                    Error::new(
                        error.status,
                        format!("{}. `ottla group reset-offsets` works across brokers", error.message),
                    )
                })?;
                let new = self.to.resolve(&topic, partition, bounds, old).await?;
                let old = Value::from(old.map(Offset::get));
                changes.push(
                    json!({ "topic": name, "partition": partition, "old": old, "new": new.0 }).to_string(),
                );
                rows.push(OffsetRow {
                    key: OffsetKey { topic: topic.id, partition: PartitionIndex(partition as i32) },
                    topic_name: name.into(),
                    offset: new,
                    leader_epoch: LeaderEpoch::NONE,
                    metadata: String::new(),
                    committed_at: now,
                    expires_at: None,
                });
            }
            Ok((rows, Reply::text("application/json", format!("{{\"changes\":[{}]}}\n", changes.join(",")))))
        })
    }

    /// The partitions to reset, with their offsets.
    fn partitions<'a>(
        &'a self,
        positions: &'a [Position],
        find: FindTopic<'_>,
    ) -> Result<Vec<Current<'a>>, Error> {
        match self.topic.as_deref() {
            Some(name) => {
                let known = Vec::from_iter(positions.iter().filter(|it| *it.topic == *name));
                let old = |index| {
                    known.binary_search_by_key(&index, |it| it.partition).ok().map(|at| known[at].offset)
                };
                Ok(partitions::select(&*find(name)?, self.partition)?
                    .map(|index| (name, index, old(index)))
                    .collect())
            }
            None if self.partition.is_some() => Err(Error::invalid("a partition needs a topic")),
            None if positions.is_empty() => Err(Error::invalid("the group has no offsets; name a topic")),
            None => Ok(positions.iter().map(|it| (&*it.topic, it.partition, Some(it.offset))).collect()),
        }
    }
}

impl Target {
    async fn resolve(
        self,
        topic: &Topic,
        partition: usize,
        bounds: LogBounds,
        old: Option<Offset>,
    ) -> Result<Offset, Error> {
        let wanted = match (self, old) {
            (Self::Earliest, _) => bounds.log_start,
            (Self::Latest, _) => bounds.high_watermark,
            (Self::Time(..0), _) => return Err(Error::invalid("a time cannot be negative")),
            (Self::Time(time), _) => topic.partitions[partition]
                .clone()
                .find_by_time(TimeQuery::AtOrAfter(TimestampMs(time)))
                .await?
                .map_or(bounds.high_watermark, |it| it.offset),
            (Self::Offset(offset), _) => Offset(offset),
            (Self::Shift(by), Some(old)) => Offset(old.0.saturating_add(by)),
            (Self::Shift(_), None) => {
                return Err(Error::invalid(format!(
                    "the group has no offset to shift in partition {partition}"
                )));
            }
        };
        Ok(wanted.max(bounds.log_start).min(bounds.high_watermark))
    }
}
