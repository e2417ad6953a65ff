//! The answers of other brokers, and their gaps.

use std::time::Duration;

use ottla_budget::Reservation;
use ottla_engine::Broker;
use serde::Serialize;

/// How long a broker waits for the figures of another.
pub const PEER_TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub struct Answers<T> {
    /// Each with its broker.
    pub parts: Vec<(i32, T)>,
    pub missing: Missing,
    /// The memory that the parts take.
    pub held: Vec<Reservation>,
}

/// Why an answer has gaps. The API shows it as the field `missing`.
#[derive(Clone, Default, PartialEq, Serialize)]
pub struct Missing(Vec<Gap>);

#[derive(Clone, PartialEq, Serialize)]
struct Gap {
    /// `None` for partitions without a leader, and for groups that a list lacks.
    broker: Option<i32>,
    reason: String,
}

impl Missing {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, broker: Option<i32>, reason: String) {
        if self.0.iter().all(|it| it.broker != broker) {
            self.0.push(Gap { broker, reason });
        }
    }

    /// Notes that no broker has answered for some partitions, unless a missing broker explains that.
    pub fn add_leaderless(&mut self) {
        if self.is_empty() {
            self.add(None, "some partitions are moving to another broker".into());
        }
    }

    pub fn extend(&mut self, other: &Self) {
        other.0.iter().for_each(|it| self.add(it.broker, it.reason.clone()));
    }

    /// The brokers without an answer, each with the reason.
    pub fn brokers(&self) -> impl Iterator<Item = (i32, &str)> {
        self.0.iter().filter_map(|it| Some((it.broker?, &*it.reason)))
    }
}

/// The node ids of all other brokers.
pub fn other_nodes(broker: &Broker) -> Vec<i32> {
    let me = broker.settings().node_id;
    broker.ownership().view().nodes.iter().map(|node| node.id).filter(|id| *id != me).collect()
}
