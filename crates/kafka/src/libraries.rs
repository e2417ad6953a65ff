//! Recognises the client libraries that recover from failures in their own ways. A wrong guess never costs records.

use ottla_protocol::ApiKey;

use crate::context::Context;

/// The beginnings of the names under which libraries announce themselves that leave a dead follower without help.
const RETURNING: [&str; 5] =
    ["apache-kafka-java", "confluent-kafka-", "librdkafka", "ottla-client", "sarama"];

/// The versions that KafkaJS 2 sends.
const KAFKAJS: [(ApiKey, i16); 3] =
    [(ApiKey::FETCH, 11), (ApiKey::FIND_COORDINATOR, 2), (ApiKey::LEAVE_GROUP, 3)];

impl Context {
    /// Whether the client is known to return to the leader when its preferred replica is gone.
    pub(crate) fn returns_to_leader(&self) -> bool {
        let names = self.session.connection.names.lock();
        names.software.as_ref().is_some_and(|name| RETURNING.iter().any(|it| name.starts_with(it)))
    }

    /// Whether a request looks like one of KafkaJS, which does not announce its name.
    pub(crate) fn may_be_kafkajs(&self, api: ApiKey, version: i16) -> bool {
        KAFKAJS.contains(&(api, version)) && self.session.connection.names.lock().software.is_none()
    }
}
