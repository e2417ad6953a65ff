//! The scheduled records and dead letters that have not reached their topics yet.

use std::sync::Arc;

use ottla_engine::{
    Broker,
    queues::{LaneStatus, Obstacle},
    rules::ResourceKind,
};
use ottla_lean::SortedMap;
use ottla_records::TimestampMs;
use ottla_storage::StateStoreError;
use serde_json::{Value, json};

use super::ranked_list;
use crate::{reply::Answer, request::Request};

/// The records of one kind that wait for a topic, in the whole cluster.
pub(crate) struct Waiting {
    pub(crate) topic: Arc<str>,
    pub(crate) has_dead_letters: bool,
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    first_due: TimestampMs,
    pub(crate) obstacle: Option<Obstacle>,
}

pub(crate) async fn list(request: Request) -> Answer {
    let (waiting, query) = (Waiting::all(request.broker()).await?, &request.query);
    let by_records = query.choice("sort", &["topic", "records"])? == "records";
    let found = waiting.iter().enumerate();
    let found =
        found.filter(|(_, it)| query.finds(&it.topic) && request.sees(ResourceKind::Topic, &it.topic));
    let ranks = found.map(|(at, it)| (if by_records { it.records as i64 } else { 0 }, "", at));
    ranked_list(query, ranks.collect(), &|at| waiting[at].to_json())
}

impl Waiting {
    /// Sorted by topic.
    pub(crate) async fn all(broker: &Broker) -> Result<Vec<Self>, StateStoreError> {
        let mut sums = SortedMap::new();
        for LaneStatus { summary, obstacle } in broker.lanes().await? {
            let (topic, has_dead_letters, first_due) =
                (summary.lane.topic.clone(), summary.lane.has_dead_letters, summary.first_due);
            let key = (topic.clone(), has_dead_letters);
            let sum = sums.entry(key).or_insert(Self {
                topic,
                has_dead_letters,
                records: 0,
                bytes: 0,
                first_due,
                obstacle,
            });
            sum.records += summary.records;
            sum.bytes += summary.disk_bytes();
            sum.first_due = sum.first_due.min(first_due);
        }
        Ok(sums.into_values().collect())
    }

    /// The word for a kind in the API and in labels.
    pub(crate) fn kind(has_dead_letters: bool) -> &'static str {
        if has_dead_letters { "dead_letters" } else { "scheduled" }
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "topic": self.topic,
            "kind": Self::kind(self.has_dead_letters),
            "records": self.records,
            "bytes": self.bytes,
            "first_due": self.first_due.0,
            "obstacle": self.obstacle.as_ref().map(Obstacle::to_string),
        })
    }
}
