//! The topic catalog: the current [`Topics`], and the rules and steps of each change to them.
//!
//! | module | contents |
//! |---|---|
//! | `requests` | the request for a new topic, and the errors of all changes |
//! | `create`, `alter`, `delete` | the changes |
//! | `ordered` | ordered topics and their views |
//! | `memory` | the limits for the memory of topics |
//!
//! Invariant: only the [controller](crate::Controller) makes changes, one at a time. Each is stored before it is published.

mod alter;
mod create;
mod delete;
mod memory;
mod ordered;
mod requests;

use std::sync::{Arc, OnceLock, atomic::AtomicUsize};

use ottla_records::TopicId;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

pub(crate) use self::ordered::prepare_stored_views;
pub use self::requests::{
    AddPartitionsError, AlterError, CreateError, DeleteError, TopicOutcome, TopicRequest,
};
use crate::{Env, MQTT_STATE_TOPIC, Topics};

pub struct Catalog {
    env: Arc<Env>,
    topics: RwLock<Arc<Topics>>,
    /// Counts the changes to topics.
    topic_changes: watch::Sender<u64>,
    /// The topics that the broker itself writes to.
    pub(crate) own_topics: Mutex<Vec<TopicId>>,
    /// The memory that the host allows for topics.
    host_limit: OnceLock<usize>,
    /// The memory for the segments of tiered topics, at the last measurement.
    tiered_bytes: AtomicUsize,
}

impl Catalog {
    pub(crate) fn new(env: Arc<Env>) -> Self {
        let topics = RwLock::new(Arc::new(Topics::new([], Vec::new())));
        let topic_changes = watch::Sender::new(0);
        let (own_topics, host_limit, tiered_bytes) = Default::default();
        Self { env, topics, topic_changes, own_topics, host_limit, tiered_bytes }
    }

    /// Takes the topics that the start has found.
    pub(crate) fn open(&self, topics: Topics) {
        *self.topics.write() = Arc::new(topics);
    }

    pub fn topics(&self) -> Arc<Topics> {
        self.topics.read().clone()
    }

    /// Notifies the receiver when topics change, or the permissions that decide who may see them.
    pub fn topic_changes(&self) -> watch::Receiver<u64> {
        self.topic_changes.subscribe()
    }

    /// Runs something short while no topic can be created or deleted.
    pub(crate) fn while_topics_stay<T>(&self, work: impl FnOnce(&Topics) -> T) -> T {
        work(&self.topics.read())
    }

    /// Changes the topics that clients see. They are copied only if a reader still holds the snapshot.
    pub(crate) fn publish(&self, change: impl FnOnce(&mut Topics)) {
        let change = |topics: &mut Topics| {
            change(topics);
            self.env.note_topics(topics);
        };
        let mut current = self.topics.write();
        if let Some(topics) = Arc::get_mut(&mut current) {
            change(topics);
            drop(current);
        } else {
            // Readers must not wait for the copy.
            drop(current);
            let old = self.topics();
            let mut next = Topics::clone(&old);
            change(&mut next);
            *self.topics.write() = Arc::new(next);
        }
        self.report_topic_memory();
        self.env.renew_disk_holds();
        self.announce_topic_change();
    }

    /// Notifies the receivers of [`topic_changes`](Self::topic_changes).
    pub(crate) fn announce_topic_change(&self) {
        self.topic_changes.send_modify(|changes| *changes += 1);
    }

    /// Whether clients must leave this topic as it is.
    pub(crate) fn is_reserved(&self, topic: TopicId) -> bool {
        self.topics().built_in(topic).is_some()
            || self.own_topics.lock().contains(&topic)
            || (self.topics().named(MQTT_STATE_TOPIC).is_some_and(|it| it.id == topic)
                && self.env.ownership.mqtt_node().is_some())
    }
}
