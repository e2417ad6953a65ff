//! A table of all messages, with functions that convert bytes. It contains the implementations of this crate
//! and of two releases of `kafka-protocol`: one with the versions of Kafka 4, and one with those of Kafka 3.

use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};
use ottla_protocol::{ApiKey, Encoder, Message};
use thiserror::Error;

use crate::checks::{check_consumer_protocol, check_request, check_response, flat, with_messages};

/// A message.
pub struct Case {
    pub name: &'static str,
    pub kind: Kind,
    pub versions: RangeInclusive<i16>,
    pub flexible_from: i16,
    pub ours: Convert,
    /// Encodes the message with all fields at their defaults.
    pub our_default: fn(i16) -> Result<Bytes, Failure>,
    /// The releases of `kafka-protocol`, each with the versions that it supports.
    pub theirs: Vec<(RangeInclusive<i16>, Convert)>,
}

/// Decodes bytes of the first version, which must contain nothing else, and encodes the result in the second
/// version.
type Convert = fn(&Bytes, i16, i16) -> Result<Bytes, Failure>;

/// The role of a message in the protocol.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Kind {
    Request(ApiKey),
    Response(ApiKey),
    /// Data that members of a group exchange. It comes after its version.
    Data,
}

impl Kind {
    /// The key of the API.
    pub fn key(self) -> Option<ApiKey> {
        match self {
            Self::Request(key) | Self::Response(key) => Some(key),
            Self::Data => None,
        }
    }

    /// The fuzz target that decodes the message.
    pub fn target(self) -> &'static str {
        match self {
            Self::Request(_) => "requests",
            Self::Response(_) => "responses",
            Self::Data => "consumer_protocol",
        }
    }
}

impl Case {
    /// The bytes before the message in the input of [`check`](Self::check). For a request, they are its
    /// header; for a response, its key, version and header; otherwise only the version.
    pub fn head(&self, version: i16) -> Vec<u8> {
        let with_key = |key: ApiKey| [key.0.to_be_bytes(), version.to_be_bytes(), [0, 0], [0, 1]].concat();
        let is_flexible = version >= self.flexible_from;
        match self.kind {
            Kind::Request(key) => {
                let mut bytes = with_key(key);
                bytes.extend([0, 1, b'c']);
                bytes.extend(is_flexible.then_some(0));
                bytes
            }
            Kind::Response(key) => {
                let mut bytes = with_key(key);
                bytes.extend((is_flexible && key != ApiKey::API_VERSIONS).then_some(0));
                bytes
            }
            Kind::Data => version.to_be_bytes().to_vec(),
        }
    }

    /// Runs the check of the fuzz target on these bytes.
    pub fn check(&self, bytes: &[u8]) {
        match self.kind {
            Kind::Request(_) => check_request(bytes),
            Kind::Response(_) => check_response(bytes),
            Kind::Data => check_consumer_protocol(bytes),
        }
    }
}

/// The step that failed, with its error.
#[derive(Clone, Debug, Error)]
pub enum Failure {
    #[error("decoding: {0}")]
    Decode(String),
    #[error("encoding: {0}")]
    Encode(String),
}

/// The messages of Kafka 3, by the names that they have today.
mod old_messages {
    // Kafka 3 had no share groups. [`cases`] does not use these stand-ins.
    pub use kafka_protocol_3::messages::{
        HeartbeatRequest as ShareGroupHeartbeatRequest, HeartbeatRequest as ShareGroupDescribeRequest,
        HeartbeatRequest as ShareFetchRequest, HeartbeatRequest as ShareAcknowledgeRequest,
        HeartbeatRequest as DescribeShareGroupOffsetsRequest,
        HeartbeatRequest as AlterShareGroupOffsetsRequest,
        HeartbeatRequest as DeleteShareGroupOffsetsRequest, HeartbeatResponse as ShareGroupHeartbeatResponse,
        HeartbeatResponse as ShareGroupDescribeResponse, HeartbeatResponse as ShareFetchResponse,
        HeartbeatResponse as ShareAcknowledgeResponse,
        HeartbeatResponse as DescribeShareGroupOffsetsResponse,
        HeartbeatResponse as AlterShareGroupOffsetsResponse,
        HeartbeatResponse as DeleteShareGroupOffsetsResponse,
    };
    pub use kafka_protocol_3::messages::{
        ListClientMetricsResourcesRequest as ListConfigResourcesRequest,
        ListClientMetricsResourcesResponse as ListConfigResourcesResponse, *,
    };
}

pub fn cases() -> Vec<Case> {
    macro_rules! case {
        // `kafka-protocol` lacks streams groups, so only the oracle checks their messages.
        (streams_group_heartbeat, $message:ident, $kind:expr) => {
            case::<ottla_protocol::messages::streams_group_heartbeat::$message>($kind, Vec::new())
        };
        (streams_group_describe, $message:ident, $kind:expr) => {
            case::<ottla_protocol::messages::streams_group_describe::$message>($kind, Vec::new())
        };
        ($module:ident, $message:ident, $kind:expr) => {{
            let new = kafka_4::<kafka_protocol::messages::$message>;
            let old = if stringify!($module).contains("share") {
                new()
            } else {
                kafka_3::<old_messages::$message>()
            };
            case::<ottla_protocol::messages::$module::$message>($kind, vec![new(), old])
        }};
    }
    macro_rules! cases {
        ($(($constant:ident, $module:ident, $request:ident, $response:ident))*) => {
            vec![$(
                case!($module, $request, Kind::Request(ApiKey::$constant)),
                case!($module, $response, Kind::Response(ApiKey::$constant)),
            )*]
        };
    }
    let mut cases = with_messages!(cases);
    cases.push(case!(consumer_protocol, ConsumerProtocolSubscription, Kind::Data));
    cases.push(case!(consumer_protocol, ConsumerProtocolAssignment, Kind::Data));
    cases
}

/// The messages, grouped by file. Each file of the crate has one entry here. The last three files have successors with more
/// versions. The tests of the broker send their messages, and the broker reads them with the successors.
pub fn modules() -> Vec<&'static str> {
    macro_rules! modules {
        ($(($constant:ident, $module:ident, $request:ident, $response:ident))*) => {
            vec![$(stringify!($module)),*, "consumer_protocol", "api_versions", "delete_groups", "txn_offset_commit"]
        };
    }
    with_messages!(modules)
}

fn case<M: Message + Default>(kind: Kind, theirs: Vec<(RangeInclusive<i16>, Convert)>) -> Case {
    Case {
        name: M::NAME,
        kind,
        versions: M::VERSIONS,
        flexible_from: M::FLEXIBLE_FROM,
        ours: ours::<M>,
        our_default: our_default::<M>,
        theirs,
    }
}

fn ours<M: Message>(bytes: &Bytes, from: i16, to: i16) -> Result<Bytes, Failure> {
    let message = M::from_bytes(bytes, from).map_err(|error| Failure::Decode(error.to_string()))?;
    encoded(&message, to)
}

fn our_default<M: Message + Default>(version: i16) -> Result<Bytes, Failure> {
    encoded(&M::default(), version)
}

fn encoded<M: Message>(message: &M, version: i16) -> Result<Bytes, Failure> {
    let mut out = Encoder::new();
    message.encode(&mut out, version).map_err(|error| Failure::Encode(error.to_string()))?;
    assert_eq!(out.len(), message.encoded_size(version), "{} v{version}", M::NAME);
    Ok(flat(&mut out))
}

/// Creates a function that converts a message with one release of `kafka-protocol`.
macro_rules! release {
    ($name:ident, $release:ident) => {
        fn $name<M>() -> (RangeInclusive<i16>, Convert)
        where
            M: $release::protocol::Message + $release::protocol::Decodable + $release::protocol::Encodable,
        {
            let convert = |bytes: &Bytes, from, to| {
                let message = M::decode(&mut bytes.clone(), from)
                    .map_err(|error| Failure::Decode(error.to_string()))?;
                let mut out = BytesMut::new();
                message.encode(&mut out, to).map_err(|error| Failure::Encode(error.to_string()))?;
                Ok(out.freeze())
            };
            (M::VERSIONS.min..=M::VERSIONS.max, convert)
        }
    };
}

release!(kafka_4, kafka_protocol);
release!(kafka_3, kafka_protocol_3);
