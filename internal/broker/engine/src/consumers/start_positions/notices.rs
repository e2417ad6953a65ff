//! Rule 1: takes to a group's coordinator what a broker has learnt outside of the group's requests.

use std::{collections::BTreeMap, mem, sync::Arc};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::Ownership;

/// The call that brings notices to a coordinator. The JSON of the group's id and its notices follows.
pub(crate) const NOTICE_CALL: &[u8] = b"notices ";

/// A broker's node id, and the id of one of its connections.
pub(crate) type Asker = (i32, u64);

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) enum Notice {
    /// A connection has asked for the group's coordinator, and for this topic, which did not exist.
    MissingTopic(Asker, Arc<str>),
    /// That connection has turned out to be no consumer.
    NoConsumer(Asker),
    /// The group is stopped, and lacks the offsets of new partitions.
    NewPartitions,
}

/// The notices by group, in their order.
type Batch = BTreeMap<Arc<str>, Vec<Notice>>;

#[derive(Default)]
pub struct Outbox {
    /// With their size.
    waiting: Mutex<(Batch, usize)>,
    added: Notify,
    bytes_max: usize,
}

impl Outbox {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Notes that one connection has asked for a group's coordinator and for a topic that does not exist.
    pub fn note_missing_topic(&self, group: &str, asker: Asker, topic: &str) {
        self.add(group, Notice::MissingTopic(asker, topic.into()));
    }

    /// Takes back what a connection has asked for.
    pub fn note_no_consumer(&self, group: &str, asker: Asker) {
        self.add(group, Notice::NoConsumer(asker));
    }

    pub(crate) fn add(&self, group: &str, notice: Notice) {
        let (batch, bytes) = &mut *self.waiting.lock();
        if *bytes >= self.bytes_max {
            return;
        }
        *bytes +=
            size_of::<Notice>() + if let Notice::MissingTopic(_, name) = &notice { name.len() } else { 0 };
        match batch.get_mut(group) {
            Some(earlier) => earlier.push(notice),
            None => {
                *bytes += group.len() + 4 * size_of::<Notice>();
                batch.insert(group.into(), vec![notice]);
            }
        }
        self.added.notify_one();
    }

    /// Follows a [`NOTICE_CALL`]. It passes nothing on, because two brokers can each take the other for the coordinator.
    pub(crate) fn add_from_peer(&self, body: &[u8], ownership: &Ownership) {
        if let Ok((group, notices)) = serde_json::from_slice::<(String, Vec<Notice>)>(body)
            && ownership.coordinates(&group)
        {
            notices.into_iter().for_each(|it| self.add(&group, it));
        }
    }

    /// Waits for notices, and takes all.
    pub(crate) async fn take(&self) -> Batch {
        loop {
            let (batch, _) = mem::take(&mut *self.waiting.lock());
            if !batch.is_empty() {
                return batch;
            }
            self.added.notified().await;
        }
    }
}
