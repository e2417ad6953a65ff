//! Converts messages to records, and records to messages. `docs/reference/mqtt.md` has the table.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use ottla_mqtt_protocol::{Property, Publish, QoS, names};
use ottla_records::{LogId, NewHeader, NewRecord, Offset, Record, TimestampMs};
use ottla_storage::TimeJudge;

use crate::memory::{Counted, Memory, Use};

/// Keeps the logs that are created after an import apart from all old ids.
const CREATED_LATER: u64 = 1 << 62;
/// Ottla's own headers begin with this.
const OWN: &str = "mqtt.";
/// Comes before the name of a user property that would be taken for another header.
const USER: &str = "mqtt.user.";
const CONTENT_TYPE: &str = "content-type";
const TOPIC: &str = "mqtt.topic";
const QOS: &str = "mqtt.qos";
const RETAIN: &str = "mqtt.retain";
const UTF8: &str = "mqtt.utf8";
const EXPIRES: &str = "mqtt.expires";
const RESPONSE_TOPIC: &str = "mqtt.response.topic";
const CORRELATION: &str = "mqtt.correlation";
const SESSION: &str = "mqtt.session";
const PACKET: &str = "mqtt.packet";

/// The memory of a message, besides its topic, properties and payload.
const MESSAGE_BYTES: usize = 192;

/// The location of a record.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Location {
    pub(crate) log: LogId,
    pub(crate) offset: Offset,
}

impl Location {
    /// For a message without a record. No log has this id.
    pub(crate) const NONE: Self = Self { log: LogId(0), offset: Offset::ZERO };
}

/// The publisher of a message. A record has this only if its session needs to recognise it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Origin {
    /// The token of the session.
    pub(crate) session: Option<u64>,
    /// For QoS 2: the number of the message within its session, and its packet id.
    pub(crate) packet: Option<(u64, u16)>,
}

/// A record, as subscribers get it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Message {
    pub(crate) location: Location,
    /// The time of its record; 0 if it has none.
    pub(crate) time: TimestampMs,
    pub(crate) topic: Box<str>,
    /// The encoded properties that are the same for all subscribers, and then the payload.
    pub(crate) body: Box<[u8]>,
    pub(crate) payload_at: usize,
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
    pub(crate) expires: Option<TimestampMs>,
    /// Whether it had just expired when the follower read it. Connected clients still get it.
    pub(crate) is_prompt: bool,
    pub(crate) origin: Origin,
}

/// A message that queues share.
pub(crate) type SharedMessage = Rc<Counted<Message>>;

impl Message {
    /// The message of a record. `None` if the record names no valid MQTT topic. Headers that MQTT cannot carry are left out.
    pub(crate) fn of(log: LogId, record: &Record<'_>) -> Option<Self> {
        let payload = record.value.unwrap_or_default();
        let mut topic = record.key;
        let mut body = Vec::with_capacity(payload.len());
        // Without a header, the subscription decides the QoS.
        let mut qos = QoS::ExactlyOnce;
        let mut retain = false;
        let mut expires = None;
        let mut origin = Origin::default();
        let mut single: [Option<Property<'_>>; 4] = [None; 4];
        for header in record.headers.clone() {
            let (Some(name), value) = (text(header.key), header.value.unwrap_or_default()) else { continue };
            match name {
                TOPIC => topic = Some(value),
                QOS => qos = number(value).and_then(QoS::from_number).unwrap_or(qos),
                RETAIN => retain = is_true(value),
                EXPIRES => expires = number(value).map(TimestampMs),
                SESSION => origin.session = text(value).and_then(|it| u64::from_str_radix(it, 16).ok()),
                PACKET => {
                    let parts = text(value).and_then(|it| it.split_once(':'));
                    origin.packet = parts.and_then(|(number, id)| number.parse().ok().zip(id.parse().ok()));
                }
                UTF8 => single[0] = Some(Property::Utf8(is_true(value))),
                CONTENT_TYPE => single[1] = text(value).map(Property::ContentType),
                RESPONSE_TOPIC => {
                    single[2] = text(value).filter(|it| names::is_name(it)).map(Property::ResponseTopic)
                }
                CORRELATION => {
                    single[3] = (value.len() <= u16::MAX.into()).then_some(Property::CorrelationData(value))
                }
                _ => {
                    let name = name.strip_prefix(USER).or((!name.starts_with(OWN)).then_some(name));
                    if let Some((name, value)) = name.zip(text(value)) {
                        Property::User(name, value).encode(&mut body);
                    }
                }
            }
        }
        let topic = text(topic?).filter(|topic| names::is_name(topic))?.into();
        single.into_iter().flatten().for_each(|property| property.encode(&mut body));
        let payload_at = body.len();
        body.reserve_exact(payload.len());
        body.extend_from_slice(payload);
        let location = Location { log, offset: record.offset };
        Some(Self {
            location,
            time: record.timestamp,
            topic,
            body: body.into(),
            payload_at,
            qos,
            retain,
            expires,
            is_prompt: false,
            origin,
        })
    }

    /// A retained message without properties.
    pub(crate) fn retained(location: Location, topic: &str, qos: QoS, body: &[u8]) -> Self {
        let topic = topic.into();
        let body = body.into();
        let origin = Origin::default();
        Self {
            location,
            time: TimestampMs(0),
            topic,
            body,
            payload_at: 0,
            qos,
            retain: true,
            expires: None,
            is_prompt: false,
            origin,
        }
    }

    pub(crate) fn payload(&self) -> &[u8] {
        &self.body[self.payload_at..]
    }

    pub(crate) fn has_expired(&self, time: &TimeJudge) -> bool {
        self.expires.is_some_and(|expires| expires <= time.now_for_deadline(expires))
    }

    pub(crate) fn share(self, memory: &Memory) -> SharedMessage {
        self.share_as(Use::Messages, memory)
    }

    pub(crate) fn share_as(self, kind: Use, memory: &Memory) -> SharedMessage {
        memory.share(kind, MESSAGE_BYTES + self.topic.len() + self.body.len(), self)
    }
}

/// Calls `write` with the record of a message.
pub(crate) fn with_record<T>(
    message: &Publish<'_>,
    key: &str,
    origin: Origin,
    now: TimestampMs,
    write: impl FnOnce(&NewRecord<'_>) -> T,
) -> T {
    let Publish { topic, qos, retain, properties, payload, .. } = message;
    // Mosquitto takes 0 for no expiry.
    let expiry = properties.message_expiry.filter(|seconds| *seconds > 0);
    let expires = expiry.map(|seconds| (now.0 + 1000 * i64::from(seconds)).to_string());
    let session = origin.session.map(|token| format!("{token:x}"));
    let packet = origin.packet.map(|(number, id)| format!("{number}:{id}"));
    let own = [
        (TOPIC, (key != *topic).then_some(topic.as_bytes())),
        (QOS, Some(&b"012"[*qos as usize..][..1])),
        (RETAIN, retain.then_some(b"true")),
        (CONTENT_TYPE, properties.content_type.map(str::as_bytes)),
        (UTF8, properties.is_utf8.map(|is_utf8| if is_utf8 { &b"true"[..] } else { b"false" })),
        (EXPIRES, expires.as_deref().map(str::as_bytes)),
        (RESPONSE_TOPIC, properties.response_topic.map(str::as_bytes)),
        (CORRELATION, properties.correlation_data),
        (SESSION, session.as_deref().map(str::as_bytes)),
        (PACKET, packet.as_deref().map(str::as_bytes)),
    ];
    let is_reserved = |name: &str| name.starts_with(OWN) || name == CONTENT_TYPE;
    let reserved = properties.user().filter(|(name, _)| is_reserved(name));
    let renamed = Vec::from_iter(reserved.map(|(name, _)| format!("{USER}{name}")));
    let mut renamed = renamed.iter();
    let user = properties.user().map(|(name, value)| {
        let key = is_reserved(name).then(|| renamed.next()).flatten().map_or(name, String::as_str);
        NewHeader { key, value: Some(value.as_bytes()) }
    });
    let own =
        own.into_iter().filter(|(_, value)| value.is_some()).map(|(key, value)| NewHeader { key, value });
    let headers = Vec::from_iter(own.chain(user));
    let value = Some(*payload).filter(|payload| !(payload.is_empty() && *retain));
    write(&NewRecord { timestamp: now, key: Some(key.as_bytes()), value, headers: &headers })
}

fn text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| names::is_text(text))
}

fn number<T: std::str::FromStr>(bytes: &[u8]) -> Option<T> {
    str::from_utf8(bytes).ok()?.parse().ok()
}

fn is_true(bytes: &[u8]) -> bool {
    bytes == b"true" || bytes == b"1"
}

/// The id in places for each imported log. Empty without an import.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogIds(pub(crate) Arc<BTreeMap<LogId, LogId>>);

impl LogIds {
    /// The id that locations have for this log of the storage.
    pub(crate) fn of(&self, log: LogId) -> LogId {
        if self.0.is_empty() {
            log
        } else {
            self.0.get(&log).copied().unwrap_or(LogId(log.0 | CREATED_LATER))
        }
    }
}
