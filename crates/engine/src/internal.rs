//! The internal topics in which Kafka stores groups and transactions. Ottla stores this state in its
//! database, so these topics are always empty. They exist for tools that look for them.
//!
//! They have no rows, and nothing is written to their logs. An earlier version may have stored a real topic
//! under such a name. Until that topic is deleted, it replaces the empty one: clients can read and delete it,
//! but not write to it.

use std::{collections::BTreeMap, sync::Arc};

use ottla_records::{LogId, TopicId};
use ottla_storage::{Storage, TopicRow, TopicState};

use crate::{
    settings::{BrokerSettings, SettingError, TopicSettings},
    topics::Topic,
};

/// The id of `__consumer_offsets`.
pub(crate) const OFFSETS_TOPIC: TopicId = TopicId(*b"consumer_offsets");

/// The names and ids. The store assigns log ids from 1 upwards and never reaches these.
const INTERNAL: [(&str, TopicId, LogId); 2] = [
    ("__consumer_offsets", OFFSETS_TOPIC, LogId(u64::MAX)),
    ("__transaction_state", TopicId(*b"transactionstate"), LogId(u64::MAX - 1)),
];

/// Whether this is the name of an internal topic.
pub(crate) fn is_internal(name: &str) -> bool {
    INTERNAL.iter().any(|(internal, ..)| *internal == name)
}

/// Opens the empty internal topics.
pub(crate) fn open<S: Storage>(
    storage: &S,
    broker: &BrokerSettings,
) -> Result<Vec<Arc<Topic<S>>>, SettingError> {
    let open = |(name, id, log): (&str, TopicId, LogId)| {
        let settings = TopicSettings::validate([("cleanup.policy", Some("compact"))])?;
        let (logs, state) = (vec![log], TopicState::Live);
        let row = TopicRow { id, name: name.into(), logs, settings: BTreeMap::new(), state };
        Ok(Arc::new(Topic::open(storage, broker, row, settings)))
    };
    INTERNAL.into_iter().map(open).collect()
}
