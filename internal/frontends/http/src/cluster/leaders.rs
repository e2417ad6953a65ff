//! Asks the leaders of some partitions for their current figures. This broker answers for its own partitions in the same way.

use std::{
    collections::{BTreeMap, HashMap},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use ottla_engine::{
    Broker, Topic,
    lag::{Backlog, first_unread_time},
    topics::{next_deletion::start_after_check, read::look_up_all},
};
use ottla_monitor::{Extent, Missing, PEER_TIMEOUT};
use ottla_records::{Offset, TimestampMs};
use ottla_storage::{Shard, TimeQuery};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::{
    calls::{Detail, Lookup, Question, ask_each},
    owners::Owners,
};
use crate::reply::Error;

/// A leader begins to read no further time of a record after the first duration, and gives up on a read after the second.
const TIMES_PATIENCE: (Duration, Duration) = (Duration::from_millis(150), Duration::from_secs(1));
/// Replaces the first duration if a read may need several requests to the bucket.
const BUCKET_TIMES_PATIENCE: Duration = Duration::from_millis(600);
/// How long a leader may search its partitions for a time.
const SEARCH_PATIENCE: Duration = Duration::from_secs(20);

/// A leader's answer for one partition.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct Led {
    pub(crate) extent: Extent,
    /// The start offset of a share group, and its backlog.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) queue: Option<(i64, Backlog)>,
    /// The time or the offset that the [`Detail`] asks for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) found: Option<i64>,
}

/// All partitions of a topic.
pub(crate) fn lookups(topic: &Topic) -> Vec<Lookup> {
    (0..topic.partitions.len()).map(|partition| (topic.name.clone(), partition, 0)).collect()
}

/// An answer for each lookup, unless its leader gives none. Fails only if this broker's own storage does.
pub(crate) async fn ask(
    broker: &Broker,
    lookups: &[Lookup],
    detail: &Detail,
) -> Result<(Vec<Option<Led>>, Missing), Error> {
    let topics = broker.topics();
    let owners = Owners::of(broker);
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    let log = |(name, partition, _): &Lookup| topics.named(name)?.partitions.get(*partition);
    for (at, lookup) in lookups.iter().enumerate() {
        if let Some(node) = log(lookup).and_then(|log| owners.other_leader(Shard::of_log(log.id()))) {
            by_leader.entry(node).or_default().push(at);
        }
    }
    let patience = if matches!(detail, Detail::OffsetAt(_) | Detail::StartAfterCheck(_)) {
        SEARCH_PATIENCE
    } else {
        PEER_TIMEOUT
    };
    let mut questions = by_leader.iter().map(|(node, indexes)| {
        (*node, Question::Partitions(indexes.iter().map(|at| lookups[*at].clone()).collect(), detail.clone()))
    });
    let asking = ask_each::<Vec<Option<Led>>>(broker, &mut questions, patience);
    let mut all = look(broker, lookups, detail).await?;
    let mut answers = asking.await;
    for (node, part) in answers.parts {
        by_leader[&node].iter().zip(part).for_each(|(at, led)| all[*at] = all[*at].or(led));
    }
    if all.iter().zip(lookups).any(|(led, lookup)| led.is_none() && log(lookup).is_some()) {
        answers.missing.add_leaderless();
    }
    Ok((all, answers.missing))
}

/// The same for a change, which needs all answers.
pub(crate) async fn require(broker: &Broker, lookups: &[Lookup], detail: &Detail) -> Result<Vec<Led>, Error> {
    let (all, missing) = ask(broker, lookups, detail).await?;
    let topics = broker.topics();
    let failure = |(name, partition, _): &Lookup| {
        let Some(topic) = topics.named(name).filter(|it| *partition < it.partitions.len()) else {
            return Error::not_found("the topic has been deleted");
        };
        let owners = Owners::of(broker);
        let leader = owners.other_leader(Shard::of_log(topic.partitions[*partition].id()));
        match missing.brokers().find(|(node, _)| Some(*node) == leader) {
            Some((_, why)) => Error::unavailable(why),
            None => owners.not_leader(topic, *partition),
        }
    };
    all.into_iter().zip(lookups).map(|(led, lookup)| led.ok_or_else(|| failure(lookup))).collect()
}

/// This broker's answers.
pub(crate) async fn look(
    broker: &Broker,
    lookups: &[Lookup],
    detail: &Detail,
) -> Result<Vec<Option<Led>>, Error> {
    let mut queues = HashMap::new();
    if let Detail::Backlog(group) = detail
        && !lookups.is_empty()
    {
        for it in broker.queues().progress(group).await? {
            queues.insert((it.topic.id, it.partition as usize), (it.start.0, Backlog::of(&it)));
        }
    }
    let topics = broker.topics();
    let begun = Instant::now();
    let storage = broker.capabilities();
    let patience = if storage.reads_at_once > 1 { BUCKET_TIMES_PATIENCE } else { TIMES_PATIENCE.0 };
    let has_failed = AtomicBool::new(false);
    let look_up = async |at: usize| {
        let (name, partition, offset) = &lookups[at];
        let log = topics.named(name).and_then(|topic| Some((topic, topic.partitions.get(*partition)?)));
        let Some(((topic, log), extent)) = log.zip(log.and_then(|(_, log)| Extent::of(broker, log))) else {
            return Ok(None);
        };
        let found = match detail {
            Detail::UnreadTime if begun.elapsed() < patience => {
                let time =
                    timeout_at(begun + TIMES_PATIENCE.1, first_unread_time(log, Offset(*offset))).await;
                time.ok().flatten().map(|it| it.0)
            }
            Detail::OffsetAt(time) => {
                let found = log.clone().find_by_time(TimeQuery::AtOrAfter(TimestampMs(*time))).await;
                let found = found.inspect_err(|_| has_failed.store(true, Ordering::Relaxed))?;
                Some(found.map_or(extent.end, |it| it.offset.0))
            }
            Detail::StartAfterCheck(time) => {
                let start =
                    start_after_check(storage, topic, log, time.map(TimestampMs), Offset(*offset)).await;
                start.ok().map(|it| it.0)
            }
            _ => None,
        };
        Ok(Some(Led { extent, queue: queues.get(&(topic.id, *partition)).copied(), found }))
    };
    let places = (0..lookups.len()).take_while(|_| !has_failed.load(Ordering::Relaxed));
    look_up_all(storage, places.map(&look_up)).await.into_iter().collect()
}
