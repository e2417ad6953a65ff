//! Recognises the client libraries that recover from failures in their own ways. A wrong guess never costs a record that the broker has acknowledged.

use std::ops::RangeInclusive;

use ottla_protocol::{ApiKey, RequestHeader};

use crate::context::Context;

/// The beginnings of the names under which libraries announce themselves that leave a dead follower without help.
const RETURNING: [&str; 5] =
    ["apache-kafka-java", "confluent-kafka-", "librdkafka", "ottla-client", "sarama"];

/// The same for the libraries that repeat a refused batch at its new leader, in order and by default.
const RETRYING: [&str; 5] = ["apache-kafka-java", "confluent-kafka-", "kgo", "librdkafka", "ottla-client"];

/// The versions that KafkaJS 2 sends. It sends ApiVersions only on its first connection.
const KAFKAJS_API_VERSIONS: i16 = 2;
const KAFKAJS_METADATA: i16 = 6;
const KAFKAJS_PRODUCE: i16 = 7;
const KAFKAJS_FETCH: i16 = 11;
const KAFKAJS: [(ApiKey, i16); 4] = [
    (ApiKey::FETCH, KAFKAJS_FETCH),
    (ApiKey::OFFSET_FETCH, 4),
    (ApiKey::FIND_COORDINATOR, 2),
    (ApiKey::LEAVE_GROUP, 3),
];

/// The requests for leaders, in the versions of clients that may see one leader. A client of Kafka 2.0 sends the same ApiVersions and
/// Metadata as KafkaJS, but older versions of the other requests.
const FOR_ONE_LEADER: [(ApiKey, RangeInclusive<i16>); 5] = [
    (ApiKey::METADATA, KAFKAJS_METADATA..=KAFKAJS_METADATA),
    (ApiKey::PRODUCE, 3..=KAFKAJS_PRODUCE),
    (ApiKey::FETCH, 4..=11),
    (ApiKey::LIST_OFFSETS, 0..=3),
    (ApiKey::DELETE_RECORDS, 0..=1),
];

impl Context {
    /// Notes whether a request may come from a client that Metadata shows [one leader](crate::one_leader).
    pub(crate) fn note_library(&self, header: &RequestHeader) {
        let session = &self.session;
        let version = header.api_version;
        if header.api_key == ApiKey::API_VERSIONS {
            session.greets_unlike_kafkajs.set(version != KAFKAJS_API_VERSIONS);
        } else if let Some((_, versions)) = FOR_ONE_LEADER.iter().find(|(api, _)| *api == header.api_key) {
            session.may_see_one_leader.set(
                versions.contains(&version)
                    && !session.greets_unlike_kafkajs.get()
                    && self.broker().capabilities().moves_shards
                    && !header.client_id.as_deref().is_some_and(is_default_id_of_other_library),
            );
        }
    }

    /// Whether a Metadata request looks like one of KafkaJS, in a cluster.
    pub(crate) fn needs_one_leader(&self, metadata_version: i16) -> bool {
        metadata_version == KAFKAJS_METADATA && self.session.may_see_one_leader.get()
    }

    /// Whether a producer in a cluster looks like KafkaJS. If one batch of a request fails, that client gives the sequences of all
    /// its batches to other records. A log that has stored its batch would take those records for a repetition.
    pub(crate) fn reuses_sequences(&self, produce_version: i16) -> bool {
        produce_version == KAFKAJS_PRODUCE && self.session.may_see_one_leader.get()
    }

    /// Whether the client is known to return to the leader when its preferred replica is gone.
    pub(crate) fn returns_to_leader(&self) -> bool {
        self.is_one_of(&RETURNING)
    }

    /// Whether the client is known to hide a change of leader from its application.
    pub(crate) fn retries_at_new_leader(&self) -> bool {
        self.is_one_of(&RETRYING)
    }

    fn is_one_of(&self, libraries: &[&str]) -> bool {
        let names = self.session.connection.names.lock();
        names.software.as_ref().is_some_and(|name| libraries.iter().any(|it| name.starts_with(it)))
    }

    /// Whether the client is known to split a batch that is too large, and to send the parts.
    pub(crate) fn splits_batches(&self) -> bool {
        matches!(
            self.session.connection.names.lock().software.as_deref(),
            Some("apache-kafka-java" | "ottla-client")
        )
    }

    /// Whether the client ignores another leader in the same leader epoch.
    pub(crate) fn needs_epoch_for_new_leader(&self) -> bool {
        let names = self.session.connection.names.lock();
        names.software.as_deref().zip(names.version.as_deref()).is_some_and(is_librdkafka_2_4_to_2_6)
    }

    /// Whether the client compares its commit with the bounds of the log, and resets without a fetch. Old versions of sarama
    /// name themselves only in their default client id.
    pub(crate) fn compares_commit_with_bounds(&self) -> bool {
        let names = self.session.connection.names.lock();
        names.software.as_deref().or(names.client_id.as_deref()) == Some("sarama")
    }

    /// Whether a consumer answers OFFSET_OUT_OF_RANGE with a question on the same connection. KafkaJS and franz-go ask on another
    /// one, and sarama stops. Old versions of sarama look like KafkaJS.
    pub(crate) fn resets_on_same_connection(&self, fetch_version: i16) -> bool {
        let is_silent = !self.names_its_library() && !self.session.greets_unlike_kafkajs.get();
        !(self.compares_commit_with_bounds()
            || self.is_one_of(&["kgo"])
            || (is_silent && fetch_version <= KAFKAJS_FETCH))
    }

    /// Whether a consumer can have another `auto.offset.reset` for each topic.
    pub(crate) fn resets_by_topic(&self, offset_fetch_version: i16) -> bool {
        self.may_be_kafkajs(ApiKey::OFFSET_FETCH, offset_fetch_version)
    }

    /// Whether a consumer names a missing topic in its subscription.
    pub(crate) fn joins_without_its_topic(&self) -> bool {
        self.is_one_of(&["apache-kafka-java", "ottla-client"])
    }

    /// Whether a request for an offset comes from no consumer. Ottla's consumer names the leader epoch, and its admin client does not.
    pub(crate) fn asks_as_administrator(&self, leader_epoch: i32) -> bool {
        leader_epoch < 0 && self.is_one_of(&["ottla-client"])
    }

    pub(crate) fn is_librdkafka(&self) -> bool {
        self.session.connection.names.lock().software.as_deref().is_some_and(is_built_on_librdkafka)
    }

    pub(crate) fn names_its_library(&self) -> bool {
        self.session.connection.names.lock().software.is_some()
    }

    /// Whether a request looks like one of KafkaJS, which does not announce its name.
    pub(crate) fn may_be_kafkajs(&self, api: ApiKey, version: i16) -> bool {
        KAFKAJS.contains(&(api, version)) && !self.names_its_library()
    }
}

/// These libraries may send no ApiVersions either.
fn is_default_id_of_other_library(client_id: &str) -> bool {
    client_id == "sarama" || client_id.starts_with("kafka-python-")
}

fn is_built_on_librdkafka(software: &str) -> bool {
    software.contains("rdkafka") || software.starts_with("confluent-kafka-")
}

/// Confluent's bindings have the version of their librdkafka, or append it to their own.
fn is_librdkafka_2_4_to_2_6((software, version): (&str, &str)) -> bool {
    let version = version.rsplit_once("rdkafka-").map_or(version, |(_, inner)| inner).trim_start_matches('v');
    is_built_on_librdkafka(software) && ["2.4.", "2.5.", "2.6."].iter().any(|it| version.starts_with(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_librdkafka_counts_and_not_that_of_its_binding() {
        let python = "confluent-kafka-python";
        let old = [("librdkafka", "2.4.0"), (python, "2.3.0-rdkafka-2.6.1")];
        let others =
            [("librdkafka", "2.40.0"), (python, "2.5.3-rdkafka-2.8.0"), ("apache-kafka-java", "2.5.0")];
        assert!(old.into_iter().all(is_librdkafka_2_4_to_2_6));
        assert!(!others.into_iter().any(is_librdkafka_2_4_to_2_6));
    }
}
