//! Reads and writes the messages that consumers of classic groups exchange: subscriptions with owned
//! partitions, and the assignments of classic members while their group uses the KIP-848 protocol.

use std::sync::Arc;

use bytes::Bytes;
use ottla_engine::coordinator::consumer::{EmbeddedProtocol, NamedPartitions, Subscription};
use ottla_protocol::{
    Message, Reader,
    messages::consumer_protocol::{
        ConsumerProtocol, ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
    },
};
use ottla_records::PartitionIndex;

/// How the broker reads and writes the messages that consumers of classic groups exchange.
pub const EMBEDDED_PROTOCOL: EmbeddedProtocol =
    EmbeddedProtocol { subscription, read_assignment, write_assignment };

/// The topic names in the metadata with which a member of protocol type `consumer` joins; `None` if the
/// metadata cannot be read. The topics come first in every version, and some clients omit the other fields of
/// their version. So this reads every version as version 0.
pub fn subscription_topics(metadata: &[u8]) -> Option<Vec<Arc<str>>> {
    let (version, message) = metadata.split_first_chunk()?;
    if i16::from_be_bytes(*version) < 0 {
        return None;
    }
    let message = Bytes::copy_from_slice(message);
    let subscription = ConsumerProtocolSubscription::decode(&mut Reader::new(&message), 0).ok()?;
    Some(subscription.topics.iter().map(|topic| Arc::from(topic.as_str())).collect())
}

/// Reads the metadata with which a consumer joins. If fields of its version are missing after the topics, the
/// consumer owns no partitions.
fn subscription(metadata: &[u8]) -> Option<Subscription> {
    let topics = subscription_topics(metadata)?;
    let bytes = Bytes::copy_from_slice(metadata);
    let Ok((_, full)) = ConsumerProtocolSubscription::from_versioned_bytes(&bytes) else {
        return Some(Subscription { topics, ..Subscription::default() });
    };
    let rack = full.rack_id.filter(|rack| !rack.trim().is_empty()).map(|rack| Arc::from(rack.as_str()));
    Some(Subscription { topics, rack, owned: named(full.owned_partitions) })
}

fn read_assignment(assignment: &[u8]) -> Option<NamedPartitions> {
    let bytes = Bytes::copy_from_slice(assignment);
    let (_, assignment) = ConsumerProtocolAssignment::from_versioned_bytes(&bytes).ok()?;
    Some(named(assignment.assigned_partitions))
}

/// Encodes an assignment in the version of the member's metadata, limited to the versions that the broker
/// knows.
fn write_assignment(metadata: &[u8], partitions: NamedPartitions) -> Bytes {
    let versions = ConsumerProtocolAssignment::VERSIONS;
    let version = metadata.first_chunk().map_or(0, |version| i16::from_be_bytes(*version));
    let of_topic = |(topic, partitions): (Arc<str>, Vec<PartitionIndex>)| TopicPartition {
        topic: (*topic).into(),
        partitions: partitions.into_iter().map(|partition| partition.0).collect(),
        ..TopicPartition::default()
    };
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: partitions.into_iter().map(of_topic).collect(),
        ..ConsumerProtocolAssignment::default()
    };
    // Topic names are short, so no field is too long to encode.
    assignment.to_versioned_bytes(version.clamp(*versions.start(), *versions.end())).unwrap_or_default()
}

fn named(topics: Vec<TopicPartition>) -> NamedPartitions {
    let of_topic = |topic: TopicPartition| {
        (Arc::from(topic.topic.as_str()), topic.partitions.into_iter().map(PartitionIndex).collect())
    };
    topics.into_iter().map(of_topic).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subscription() -> ConsumerProtocolSubscription {
        ConsumerProtocolSubscription {
            topics: vec!["orders".into(), "payments".into()],
            user_data: Some(Bytes::from_static(b"data")),
            ..ConsumerProtocolSubscription::default()
        }
    }

    fn check(metadata: &[u8], expected: Option<&[&str]>) {
        let topics = subscription_topics(metadata);
        let topics: Option<Vec<&str>> = topics.as_ref().map(|topics| topics.iter().map(|it| &**it).collect());
        assert_eq!(topics.as_deref(), expected);
    }

    #[test]
    fn the_topics_of_every_version_are_read() {
        for version in ConsumerProtocolSubscription::VERSIONS {
            let mut subscription = subscription();
            if version >= 1 {
                let partitions = vec![0, 3];
                let owned =
                    TopicPartition { topic: "orders".into(), partitions, ..TopicPartition::default() };
                subscription.owned_partitions = vec![owned];
            }
            let bytes = subscription.to_versioned_bytes(version).unwrap();
            check(&bytes, Some(&["orders", "payments"]));
        }
    }

    #[test]
    fn missing_and_unknown_fields_are_tolerated() {
        let mut bytes = subscription().to_versioned_bytes(0).unwrap().to_vec();
        bytes[1] = 1;
        check(&bytes, Some(&["orders", "payments"]));
        bytes[..2].copy_from_slice(&i16::MAX.to_be_bytes());
        bytes.extend_from_slice(b"of the future");
        check(&bytes, Some(&["orders", "payments"]));
    }

    #[test]
    fn a_name_that_is_not_utf_8_matches_no_topic() {
        check(&[0, 0, 0, 0, 0, 1, 0, 1, 0xff, 0, 0, 0, 0], Some(&["\u{fffd}"]));
    }

    #[test]
    fn invalid_metadata_has_no_topics() {
        let bytes = subscription().to_versioned_bytes(0).unwrap();
        for len in 0..bytes.len() - 4 {
            check(&bytes[..len], None);
        }
        check(&[&(-1_i16).to_be_bytes()[..], &bytes[2..]].concat(), None);
        check(&[0, 0, 0xff, 0xff, 0xff, 0xff], None);
        check(&[0, 0, 0x7f, 0xff, 0xff, 0xff, 0, 0], None);
    }
}
