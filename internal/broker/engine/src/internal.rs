//! The internal topics. Clients cannot write to them. The broker itself writes to [`MQTT_STATE_TOPIC`].
//!
//! Kafka stores groups and transactions in the other two. Ottla stores this state in its
//! database. `__consumer_offsets` [shows a copy](crate::offsets_topic) of it, and `__transaction_state` is always empty.
//!
//! They have no rows, and the storage has no records of them. An earlier version may have stored a real topic
//! under such a name. Until that topic is deleted, it replaces the built-in one: clients can read and delete it,
//! but not write to it.

use std::{collections::BTreeMap, sync::Arc};

use ottla_lean::boxed;
use ottla_records::{LogId, TopicId};
use ottla_storage::{Storage, TopicRow, TopicState};
use thiserror::Error;

use crate::{
    AlterError, Broker, CreateError,
    offsets_topic::OffsetsLog,
    settings::{BrokerSettings, SettingChanges, SettingError, TopicSettings},
    topics::{Topic, TopicRequest},
};

/// The topic with the sessions and retained messages of MQTT.
pub const MQTT_STATE_TOPIC: &str = "__mqtt_state";
/// The topic with the refused messages of MQTT 3. It is an ordinary topic, so that operators can configure and delete it.
pub const MQTT_REFUSED_TOPIC: &str = "__mqtt_refused";

pub(crate) const OFFSETS_TOPIC: TopicId = TopicId(*b"consumer_offsets");
pub(crate) const OFFSETS_LOG: LogId = LogId(u64::MAX);

/// The names and ids. The store assigns log ids from 1 upwards and never reaches these.
const INTERNAL: [(&str, TopicId, LogId); 2] = [
    ("__consumer_offsets", OFFSETS_TOPIC, OFFSETS_LOG),
    ("__transaction_state", TopicId(*b"transactionstate"), LogId(u64::MAX - 1)),
];

/// Whether this is the name of an internal topic.
pub fn is_internal(name: &str) -> bool {
    name == MQTT_STATE_TOPIC || INTERNAL.iter().any(|(internal, ..)| *internal == name)
}

/// The reasons why the broker cannot take a topic for itself.
#[derive(Debug, Error)]
pub enum OwnTopicError {
    /// It cannot be created.
    #[error(transparent)]
    Create(#[from] CreateError),
    /// Its settings cannot be changed.
    #[error(transparent)]
    Alter(#[from] AlterError),
}

impl Broker {
    /// Creates an internal topic with one partition, or gives an existing one these settings. Until the broker stops, clients
    /// can neither change nor delete it.
    #[boxed]
    pub async fn own_topic(
        self: &Arc<Self>,
        name: &str,
        settings: &[(&str, &str)],
    ) -> Result<Arc<Topic>, OwnTopicError> {
        let settings = Vec::from_iter(
            settings.iter().map(|(name, value)| (String::from(*name), Some(String::from(*value)))),
        );
        let find = || self.topics().named(name).cloned().ok_or(AlterError::Unknown);
        if let Ok(topic) = find() {
            let altered = self.alter_topic(name, SettingChanges::All(settings), false).await;
            // A protected topic has the settings already.
            if !self.is_protected(topic.id) {
                altered?;
            }
        } else {
            let request = TopicRequest {
                name: name.into(),
                partitions: Some(1),
                replication_factor: Some(1),
                settings,
            };
            match self.create(request).await {
                // Another broker was quicker.
                Err(CreateError::Exists(_)) => self.catch_up().await.map_err(CreateError::from)?,
                created => drop(created?),
            }
        }
        let (topic, mut own) = (find()?, self.own_topics.lock());
        if !own.contains(&topic.id) {
            own.push(topic.id);
        }
        Ok(topic)
    }

    /// Whether clients must leave this topic as it is.
    pub(crate) fn is_protected(&self, topic: TopicId) -> bool {
        self.topics().built_in(topic).is_some()
            || self.own_topics.lock().contains(&topic)
            || (self.topics().named(MQTT_STATE_TOPIC).is_some_and(|it| it.id == topic)
                && self.mqtt_node().is_some())
    }
}

/// Opens the internal topics that have no rows.
pub(crate) fn open(
    storage: &dyn Storage,
    broker: &BrokerSettings,
    offsets: &Arc<OffsetsLog>,
) -> Result<Vec<Arc<Topic>>, SettingError> {
    let open = |(name, id, log): (&str, TopicId, LogId)| {
        let settings = TopicSettings::validate([("cleanup.policy", Some("compact"))])?;
        let (logs, state) = (Vec::from_iter((log != OFFSETS_LOG).then_some(log)), TopicState::Live);
        let row = TopicRow { id, name: name.into(), logs, settings: BTreeMap::new(), replicas: None, state };
        let mut topic = Topic::open(storage, broker, row, settings);
        if log == OFFSETS_LOG {
            topic.partitions.push(offsets.clone());
        }
        Ok(Arc::new(topic))
    };
    INTERNAL.into_iter().map(open).collect()
}
