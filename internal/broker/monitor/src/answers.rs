//! The field `missing`, which says why an answer has gaps.

use serde::Serialize;
use serde_json::{Value, json};

use crate::reply::Reply;

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Missing(Vec<Gap>);

#[derive(Clone, PartialEq, Serialize)]
struct Gap {
    /// `None` for partitions without a leader, and for groups that a list lacks.
    broker: Option<i32>,
    reason: String,
}

impl Missing {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn add(&mut self, broker: Option<i32>, reason: String) {
        if self.0.iter().all(|it| it.broker != broker) {
            self.0.push(Gap { broker, reason });
        }
    }

    /// Notes that no broker has answered for some partitions, unless a missing broker explains that.
    pub(crate) fn add_leaderless(&mut self) {
        if self.is_empty() {
            self.add(None, "some partitions are moving to another broker".into());
        }
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        other.0.iter().for_each(|it| self.add(it.broker, it.reason.clone()));
    }

    /// The brokers without an answer, each with the reason.
    pub(crate) fn brokers(&self) -> impl Iterator<Item = (i32, &str)> {
        self.0.iter().filter_map(|it| Some((it.broker?, &*it.reason)))
    }

    /// Answers with an object, which gets the field if there is a gap.
    pub(crate) fn reply(&self, mut object: Value) -> Reply {
        if !self.is_empty() {
            object["missing"] = json!(self.0);
        }
        Reply::json(&object)
    }
}
