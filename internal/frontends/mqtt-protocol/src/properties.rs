//! The properties of MQTT 5.

use crate::{
    cursor::{Cursor, DecodeError, forbidden, malformed, put_binary, put_varint},
    names::is_name,
};

const PAYLOAD_FORMAT: u8 = 0x01;
const MESSAGE_EXPIRY: u8 = 0x02;
const CONTENT_TYPE: u8 = 0x03;
const RESPONSE_TOPIC: u8 = 0x08;
const CORRELATION_DATA: u8 = 0x09;
const SUBSCRIPTION_ID: u8 = 0x0b;
const SESSION_EXPIRY: u8 = 0x11;
const ASSIGNED_CLIENT_ID: u8 = 0x12;
const AUTHENTICATION_METHOD: u8 = 0x15;
const AUTHENTICATION_DATA: u8 = 0x16;
const REQUEST_PROBLEMS: u8 = 0x17;
const WILL_DELAY: u8 = 0x18;
const REQUEST_RESPONSE: u8 = 0x19;
const SERVER_REFERENCE: u8 = 0x1c;
const REASON_STRING: u8 = 0x1f;
const RECEIVE_MAXIMUM: u8 = 0x21;
const TOPIC_ALIAS_MAXIMUM: u8 = 0x22;
const TOPIC_ALIAS: u8 = 0x23;
const USER_PROPERTY: u8 = 0x26;
const MAXIMUM_PACKET_SIZE: u8 = 0x27;

/// A set of property ids.
#[derive(Clone, Copy)]
pub(crate) struct Allowed(u64);

impl Allowed {
    pub(crate) const UNSUBSCRIBE: Self = Self(1 << USER_PROPERTY);
    pub(crate) const SUBSCRIBE: Self = Self::UNSUBSCRIBE.and(&[SUBSCRIPTION_ID]);
    pub(crate) const ACK: Self = Self::UNSUBSCRIBE.and(&[REASON_STRING]);
    pub(crate) const DISCONNECT: Self = Self::ACK.and(&[SESSION_EXPIRY, SERVER_REFERENCE]);
    const MESSAGE: Self = Self::UNSUBSCRIBE.and(&[
        PAYLOAD_FORMAT,
        MESSAGE_EXPIRY,
        CONTENT_TYPE,
        RESPONSE_TOPIC,
        CORRELATION_DATA,
    ]);
    pub(crate) const PUBLISH: Self = Self::MESSAGE.and(&[TOPIC_ALIAS, SUBSCRIPTION_ID]);
    pub(crate) const WILL: Self = Self::MESSAGE.and(&[WILL_DELAY]);
    pub(crate) const CONNECT: Self = Self::UNSUBSCRIBE.and(&[
        SESSION_EXPIRY,
        AUTHENTICATION_METHOD,
        AUTHENTICATION_DATA,
        REQUEST_PROBLEMS,
        REQUEST_RESPONSE,
        RECEIVE_MAXIMUM,
        TOPIC_ALIAS_MAXIMUM,
        MAXIMUM_PACKET_SIZE,
    ]);

    const fn and(self, ids: &[u8]) -> Self {
        match ids {
            [] => self,
            [id, rest @ ..] => Self(self.0 | 1 << *id).and(rest),
        }
    }

    fn has(self, id: u8) -> bool {
        id < 64 && self.0 >> id & 1 != 0
    }
}

/// The properties of a client's packet, as far as a server uses them. Before MQTT 5, there are none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Properties<'a> {
    /// Whether the payload is UTF-8, if the packet says.
    pub is_utf8: Option<bool>,
    /// The lifetime of a message, in seconds.
    pub message_expiry: Option<u32>,
    /// The type of the payload.
    pub content_type: Option<&'a str>,
    pub response_topic: Option<&'a str>,
    /// Ties a response to its request.
    pub correlation_data: Option<&'a [u8]>,
    /// A number that stands for the topic. The caller checks its range.
    pub topic_alias: Option<u16>,
    /// The identifier of new subscriptions. It is not 0.
    pub subscription_id: Option<u32>,
    /// How long the session outlives its connection, in seconds.
    pub session_expiry: Option<u32>,
    /// How long a will waits, in seconds.
    pub will_delay: u32,
    /// How many unacknowledged messages the client takes. It is not 0.
    pub receive_maximum: Option<u16>,
    /// The largest packet that the client takes. It is not 0.
    pub maximum_packet_size: Option<u32>,
    /// The name of a mechanism for enhanced authentication.
    pub authentication_method: Option<&'a str>,
    /// All of them, if there is a user property.
    encoded: Cursor<'a>,
}

impl<'a> Properties<'a> {
    /// Reads the properties of a will again, from [`Will::encoded_properties`](crate::Will::encoded_properties).
    ///
    /// # Errors
    /// If they are invalid.
    pub fn of_will(encoded: &'a [u8]) -> Result<Self, DecodeError> {
        Self::parse(Cursor(encoded), Allowed::WILL)
    }

    /// The names and values of the user properties, in order.
    pub fn user(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        let mut rest = self.encoded;
        std::iter::from_fn(move || {
            loop {
                match rest.u8().ok()? {
                    USER_PROPERTY => return Some((rest.text().ok()?, rest.text().ok()?)),
                    id => Self::default().read(id, &mut rest).ok()?,
                }
            }
        })
    }

    /// Reads all bytes as properties.
    pub(crate) fn parse(all: Cursor<'a>, allowed: Allowed) -> Result<Self, DecodeError> {
        let mut properties = Self::default();
        let mut rest = all;
        let mut seen = Allowed(0);
        while let Ok(id) = rest.u8() {
            if !allowed.has(id) {
                return Err(malformed("a property is unknown, or not allowed in this packet"));
            }
            if id != USER_PROPERTY && seen.has(id) {
                return Err(forbidden("a property occurs twice"));
            }
            seen.0 |= 1 << id;
            properties.read(id, &mut rest)?;
        }
        if seen.has(AUTHENTICATION_DATA) && !seen.has(AUTHENTICATION_METHOD) {
            return Err(forbidden("there is authentication data, but no method"));
        }
        if seen.has(USER_PROPERTY) {
            properties.encoded = all;
        }
        Ok(properties)
    }

    fn read(&mut self, id: u8, rest: &mut Cursor<'a>) -> Result<(), DecodeError> {
        match id {
            PAYLOAD_FORMAT => self.is_utf8 = Some(flag(rest.u8()?)?),
            MESSAGE_EXPIRY => self.message_expiry = Some(rest.u32()?),
            CONTENT_TYPE => self.content_type = Some(rest.text()?),
            RESPONSE_TOPIC => {
                let name = Some(rest.text()?).filter(|name| is_name(name));
                self.response_topic = Some(name.ok_or(forbidden("the response topic is not a valid name"))?);
            }
            CORRELATION_DATA => self.correlation_data = Some(rest.binary()?),
            SUBSCRIPTION_ID => self.subscription_id = positive(rest.varint()?)?,
            SESSION_EXPIRY => self.session_expiry = Some(rest.u32()?),
            AUTHENTICATION_METHOD => self.authentication_method = Some(rest.text()?),
            AUTHENTICATION_DATA => _ = rest.binary()?,
            REQUEST_PROBLEMS | REQUEST_RESPONSE => _ = flag(rest.u8()?)?,
            WILL_DELAY => self.will_delay = rest.u32()?,
            REASON_STRING | SERVER_REFERENCE => _ = rest.text()?,
            RECEIVE_MAXIMUM => self.receive_maximum = positive(rest.u16()?)?,
            TOPIC_ALIAS_MAXIMUM => _ = rest.u16()?,
            TOPIC_ALIAS => self.topic_alias = Some(rest.u16()?),
            USER_PROPERTY => _ = (rest.text()?, rest.text()?),
            MAXIMUM_PACKET_SIZE => self.maximum_packet_size = positive(rest.u32()?)?,
            _ => return Err(malformed("a property is unknown")),
        }
        Ok(())
    }
}

fn flag(byte: u8) -> Result<bool, DecodeError> {
    if byte <= 1 { Ok(byte == 1) } else { Err(forbidden("a property is neither 0 nor 1")) }
}

fn positive<T: Copy + Into<u32>>(number: T) -> Result<Option<T>, DecodeError> {
    if number.into() > 0 { Ok(Some(number)) } else { Err(forbidden("a property is 0, but must be positive")) }
}

/// A property that a server sends. Strings and binary data must have at most 65,535 bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Property<'a> {
    /// Whether the payload is UTF-8.
    Utf8(bool),
    /// The remaining lifetime of a message, in seconds.
    MessageExpiry(u32),
    /// The type of the payload.
    ContentType(&'a str),
    ResponseTopic(&'a str),
    /// Ties a response to its request.
    CorrelationData(&'a [u8]),
    /// The identifier of a matching subscription, below 2^28.
    SubscriptionId(u32),
    /// A name and a value.
    User(&'a str, &'a str),
    /// How long the session outlives its connection, in seconds.
    SessionExpiry(u32),
    /// The id of a client that has given none.
    AssignedClientId(&'a str),
    /// An explanation for people.
    ReasonString(&'a str),
    /// How many unacknowledged messages the server takes.
    ReceiveMaximum(u16),
    /// The highest topic alias that the server takes.
    TopicAliasMaximum(u16),
    /// The largest packet that the server takes.
    MaximumPacketSize(u32),
}

impl Property<'_> {
    /// Appends it.
    pub fn encode(self, out: &mut Vec<u8>) {
        let mut fixed = |id, bytes: &[u8]| out.extend([id].iter().chain(bytes));
        let (id, first) = match self {
            Self::Utf8(is_utf8) => return fixed(PAYLOAD_FORMAT, &[is_utf8.into()]),
            Self::MessageExpiry(seconds) => return fixed(MESSAGE_EXPIRY, &seconds.to_be_bytes()),
            Self::SessionExpiry(seconds) => return fixed(SESSION_EXPIRY, &seconds.to_be_bytes()),
            Self::ReceiveMaximum(count) => return fixed(RECEIVE_MAXIMUM, &count.to_be_bytes()),
            Self::TopicAliasMaximum(alias) => return fixed(TOPIC_ALIAS_MAXIMUM, &alias.to_be_bytes()),
            Self::MaximumPacketSize(bytes) => return fixed(MAXIMUM_PACKET_SIZE, &bytes.to_be_bytes()),
            Self::SubscriptionId(id) => {
                out.push(SUBSCRIPTION_ID);
                return put_varint(out, id as usize);
            }
            Self::ContentType(text) => (CONTENT_TYPE, text.as_bytes()),
            Self::ResponseTopic(name) => (RESPONSE_TOPIC, name.as_bytes()),
            Self::CorrelationData(bytes) => (CORRELATION_DATA, bytes),
            Self::AssignedClientId(id) => (ASSIGNED_CLIENT_ID, id.as_bytes()),
            Self::ReasonString(text) => (REASON_STRING, text.as_bytes()),
            Self::User(name, _) => (USER_PROPERTY, name.as_bytes()),
        };
        out.push(id);
        put_binary(out, first);
        if let Self::User(_, value) = self {
            put_binary(out, value.as_bytes());
        }
    }
}
