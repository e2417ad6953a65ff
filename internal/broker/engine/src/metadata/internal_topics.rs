//! The internal topics. Clients cannot write to them. The broker itself writes to [`MQTT_STATE_TOPIC`].
//!
//! Kafka stores groups and transactions in the other two. Ottla stores this state in its
//! database. `__consumer_offsets` [shows a copy](crate::groups::offsets_topic) of it, and `__transaction_state` is always empty.
//!
//! They have no rows, and the storage has no records of them. An earlier version may have stored a real topic
//! under such a name. Until that topic is deleted, it replaces the built-in one: clients can read and delete it,
//! but not write to it.

pub use ottla_health::queues::RESEND_GROUP_PREFIX;
pub(crate) use ottla_health::queues::marked_queue;
pub use ottla_operator::MQTT_STATE_TOPIC;
use ottla_records::{LogId, TopicId};

/// The topic with the refused messages of MQTT 3. It is an ordinary topic, so that operators can configure and delete it.
pub const MQTT_REFUSED_TOPIC: &str = "__mqtt_refused";

pub(crate) const OFFSETS_TOPIC: TopicId = TopicId(*b"consumer_offsets");
pub(crate) const OFFSETS_LOG: LogId = LogId(u64::MAX);

/// The names and ids. The store assigns log ids from 1 upwards and never reaches these.
pub(crate) const INTERNAL: [(&str, TopicId, LogId); 2] = [
    ("__consumer_offsets", OFFSETS_TOPIC, OFFSETS_LOG),
    ("__transaction_state", TopicId(*b"transactionstate"), LogId(u64::MAX - 1)),
];

/// Whether this is the name of an internal topic.
pub fn is_internal(name: &str) -> bool {
    name == MQTT_STATE_TOPIC || INTERNAL.iter().any(|(internal, ..)| *internal == name)
}
