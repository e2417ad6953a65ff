//! The packets that clients send. Topic names and filters are only checked to be text; [`names`](crate::names) has their rules.

use crate::{
    cursor::{Cursor, DecodeError, forbidden, malformed},
    properties::{Allowed, Properties},
    types::{Ack, Options, QoS, Reason, Version},
};

const PUBACK_REASONS: &[u8] = &[0, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99];
const PUBREL_REASONS: &[u8] = &[0, 0x92];
/// It includes the codes that are meant for servers, because the specification does not forbid them to clients.
const DISCONNECT_REASONS: &[u8] = &[
    0, 4, 0x80, 0x81, 0x82, 0x83, 0x87, 0x89, 0x8b, 0x8d, 0x8e, 0x8f, 0x90, 0x93, 0x94, 0x95, 0x96, 0x97,
    0x98, 0x99, 0x9a, 0x9b, 0x9c, 0x9d, 0x9e, 0x9f, 0xa0, 0xa1, 0xa2,
];

/// The first packet of a connection. It has no `Debug`, because it holds a password.
#[derive(Clone, Copy)]
pub struct Connect<'a> {
    /// The version for the whole connection.
    pub version: Version,
    /// Whether the client is another broker. Before MQTT 5, Mosquitto's bridge says so with the highest bit of the version.
    pub is_bridge: bool,
    /// Whether an earlier session is discarded. Before MQTT 5, the new one also ends with its connection.
    pub clean_start: bool,
    /// The longest silence of the client, in seconds. 0 means no limit.
    pub keep_alive: u16,
    pub properties: Properties<'a>,
    /// The id of the client. It may be empty.
    pub client_id: &'a str,
    /// The message for an unexpected end of the connection.
    pub will: Option<Will<'a>>,
    /// The name of the user.
    pub user: Option<&'a str>,
    pub password: Option<&'a [u8]>,
}

/// The will of a [`Connect`].
#[derive(Clone, Copy, Debug)]
pub struct Will<'a> {
    /// The message. It has no packet id.
    pub message: Publish<'a>,
    /// The bytes of its properties, without their length.
    pub encoded_properties: &'a [u8],
}

#[derive(Clone, Copy, Debug)]
pub struct Publish<'a> {
    /// The name of the topic. It may be empty if there is an alias.
    pub topic: &'a str,
    pub qos: QoS,
    /// Whether the server keeps the message for later subscribers.
    pub retain: bool,
    /// The packet id; 0 with QoS 0.
    pub id: u16,
    pub properties: Properties<'a>,
    pub payload: &'a [u8],
}

/// A packet after CONNECT.
#[derive(Clone, Debug)]
pub enum Packet<'a> {
    Publish(Publish<'a>),
    /// PUBACK, PUBREC, PUBREL or PUBCOMP, with its packet id.
    Ack(Ack, u16, Reason),
    Subscribe {
        id: u16,
        /// The identifier for the subscriptions.
        subscription_id: Option<u32>,
        /// At least one filter.
        filters: Filters<'a>,
    },
    Unsubscribe {
        id: u16,
        /// At least one filter. The options mean nothing.
        filters: Filters<'a>,
    },
    /// PINGREQ.
    Ping,
    Disconnect {
        /// Any other reason than success asks for the will.
        reason: Reason,
        /// Replaces that of CONNECT.
        session_expiry: Option<u32>,
    },
}

/// The filters of a packet, with their options.
#[derive(Clone, Debug)]
pub struct Filters<'a> {
    rest: Cursor<'a>,
    /// The bits that the byte of options may have. 0 if there is no such byte.
    option_bits: u8,
}

/// The length of the packet at the start of these bytes, with its header. `None` if the header is incomplete.
///
/// # Errors
/// If the length is invalid.
pub fn packet_len(bytes: &[u8]) -> Result<Option<usize>, DecodeError> {
    let mut rest = Cursor(bytes.get(1..).unwrap_or_default());
    Ok(rest.partial_varint()?.map(|len| bytes.len() - rest.0.len() + len as usize))
}

impl<'a> Connect<'a> {
    /// The version of a whole CONNECT, even if the rest is invalid.
    ///
    /// # Errors
    /// If it is not a CONNECT, or the version is unknown.
    pub fn version(packet: &[u8]) -> Result<Version, DecodeError> {
        Ok(Connect::begin(packet)?.0)
    }

    /// Reads a whole packet.
    ///
    /// # Errors
    /// If it is invalid, or not a CONNECT.
    pub fn decode(packet: &'a [u8]) -> Result<Self, DecodeError> {
        let (version, is_bridge, mut rest) = Self::begin(packet)?;
        check_length(packet, version)?;
        let flags = rest.u8()?;
        let keep_alive = rest.u16()?;
        let has = |bit: u8| flags & bit != 0;
        if has(1) || (has(0x38) && !has(4)) || (version != Version::V5 && has(0x40) && !has(0x80)) {
            return Err(malformed("the flags of CONNECT are invalid"));
        }
        let properties = properties(&mut rest, version, Allowed::CONNECT)?;
        let client_id = rest.text()?;
        let will = has(4).then(|| {
            let encoded = encoded_properties(&mut rest, version)?;
            let message = Publish {
                properties: Properties::parse(encoded, Allowed::WILL)?,
                topic: rest.text()?,
                payload: rest.binary()?,
                qos: qos(flags >> 3)?,
                retain: has(0x20),
                id: 0,
            };
            Ok(Will { message, encoded_properties: encoded.0 })
        });
        let will = will.transpose()?;
        // In MQTT 3.1, the packet may end before a name or a password that its flags announce.
        let follows = |bit, rest: Cursor<'_>| has(bit) && !(version == Version::V31 && rest.is_empty());
        let user = follows(0x80, rest).then(|| rest.text()).transpose()?;
        let password = follows(0x40, rest).then(|| rest.binary()).transpose()?;
        rest.end()?;
        Ok(Self {
            version,
            is_bridge,
            clean_start: has(2),
            keep_alive,
            properties,
            client_id,
            will,
            user,
            password,
        })
    }

    fn begin(packet: &'a [u8]) -> Result<(Version, bool, Cursor<'a>), DecodeError> {
        let (0x10, mut rest) = split(packet)? else {
            return Err(forbidden("the first packet is not CONNECT"));
        };
        let name = rest.binary()?;
        let level = rest.u8()?;
        let version = match (name, level) {
            (b"MQIsdp", 3 | 0x83) => Version::V31,
            (b"MQTT", 4 | 0x84) => Version::V311,
            (b"MQTT", 5) => Version::V5,
            (b"MQIsdp" | b"MQTT", _) => {
                let why = "the version is none of 3.1, 3.1.1 and 5.0";
                return Err(DecodeError { reason: Reason::UNSUPPORTED_PROTOCOL_VERSION, why });
            }
            _ => return Err(malformed("the name of the protocol is not MQTT")),
        };
        Ok((version, level >= 0x80, rest))
    }
}

impl<'a> Packet<'a> {
    /// Reads a whole packet.
    ///
    /// # Errors
    /// If it is invalid, or if a client must not send it after CONNECT.
    pub fn decode(packet: &'a [u8], version: Version) -> Result<Self, DecodeError> {
        let (mut first, mut rest) = split(packet)?;
        check_length(packet, version)?;
        // MQTT 3.1 also sets the flag for duplicates in PUBREL, SUBSCRIBE and UNSUBSCRIBE.
        if version == Version::V31 && matches!(first, 0x6a | 0x8a | 0xaa) {
            first &= !8;
        }
        let mut ack = |kind| {
            let id = rest.packet_id()?;
            let reasons = match kind {
                Ack::PubAck | Ack::PubRec => PUBACK_REASONS,
                Ack::PubRel | Ack::PubComp => PUBREL_REASONS,
            };
            Ok(Self::Ack(kind, id, ending(rest, version, reasons, Allowed::ACK)?.0))
        };
        match first {
            0x30..0x40 => publish(first, rest, version).map(Self::Publish),
            0x40 => ack(Ack::PubAck),
            0x50 => ack(Ack::PubRec),
            0x62 => ack(Ack::PubRel),
            0x70 => ack(Ack::PubComp),
            0x82 => {
                let id = rest.packet_id()?;
                let subscription_id = properties(&mut rest, version, Allowed::SUBSCRIBE)?.subscription_id;
                let filters = Filters::check(rest, if version == Version::V5 { 0x3f } else { 3 })?;
                Ok(Self::Subscribe { id, subscription_id, filters })
            }
            0xa2 => {
                let id = rest.packet_id()?;
                properties(&mut rest, version, Allowed::UNSUBSCRIBE)?;
                Ok(Self::Unsubscribe { id, filters: Filters::check(rest, 0)? })
            }
            0xc0 => rest.end().map(|()| Self::Ping),
            0xe0 => {
                let (reason, properties) = ending(rest, version, DISCONNECT_REASONS, Allowed::DISCONNECT)?;
                Ok(Self::Disconnect { reason, session_expiry: properties.session_expiry })
            }
            0x10 | 0x20 | 0x90 | 0xb0 | 0xd0 | 0xf0 => {
                Err(forbidden("a client must not send this packet here"))
            }
            _ => Err(malformed("the type or the flags of a packet are invalid")),
        }
    }
}

impl<'a> Filters<'a> {
    fn check(rest: Cursor<'a>, option_bits: u8) -> Result<Self, DecodeError> {
        if rest.is_empty() {
            return Err(forbidden("the packet has no filter"));
        }
        let mut walk = Self { rest, option_bits };
        while !walk.rest.is_empty() {
            walk.read()?;
        }
        Ok(Self { rest, option_bits })
    }

    fn read(&mut self) -> Result<(&'a str, Options), DecodeError> {
        let filter = self.rest.text()?;
        let byte = if self.option_bits == 0 { 0 } else { self.rest.u8()? };
        if byte & !self.option_bits != 0 {
            return Err(malformed("the options of a subscription have a reserved bit"));
        }
        let options = Options::from_byte(byte);
        Ok((filter, options.ok_or(forbidden("a subscription has QoS 3 or retain handling 3"))?))
    }
}

impl<'a> Iterator for Filters<'a> {
    type Item = (&'a str, Options);

    fn next(&mut self) -> Option<Self::Item> {
        self.read().ok()
    }
}

/// The first byte of a packet, and its body.
fn split(packet: &[u8]) -> Result<(u8, Cursor<'_>), DecodeError> {
    let mut rest = Cursor(packet);
    let first = rest.u8()?;
    let len = rest.padded_varint()?;
    let body = rest.take(len as usize)?;
    rest.end().map(|()| (first, Cursor(body)))
}

/// MQTT 5 demands the shortest form of the length.
fn check_length(packet: &[u8], version: Version) -> Result<(), DecodeError> {
    if version == Version::V5 { Cursor(&packet[1..]).varint().map(drop) } else { Ok(()) }
}

fn publish(first: u8, mut rest: Cursor<'_>, version: Version) -> Result<Publish<'_>, DecodeError> {
    let qos = qos(first >> 1)?;
    if qos == QoS::AtMostOnce && first & 8 != 0 {
        return Err(malformed("a message of QoS 0 is marked as a duplicate"));
    }
    let message = Publish {
        topic: rest.text()?,
        id: if qos == QoS::AtMostOnce { 0 } else { rest.packet_id()? },
        properties: properties(&mut rest, version, Allowed::PUBLISH)?,
        payload: rest.0,
        qos,
        retain: first & 1 != 0,
    };
    if message.properties.subscription_id.is_some() {
        return Err(forbidden("a client must not publish with a subscription identifier"));
    }
    Ok(message)
}

fn qos(bits: u8) -> Result<QoS, DecodeError> {
    QoS::from_number(bits & 3).ok_or(malformed("there is no QoS 3"))
}

/// The end of a packet. In MQTT 5, it may have a reason, and then properties.
fn ending<'a>(
    mut rest: Cursor<'a>,
    version: Version,
    reasons: &[u8],
    allowed: Allowed,
) -> Result<(Reason, Properties<'a>), DecodeError> {
    let reason = if version == Version::V5 { Reason(rest.u8().unwrap_or(0)) } else { Reason::SUCCESS };
    if !reasons.contains(&reason.0) {
        return Err(forbidden("the reason code is not allowed in this packet"));
    }
    let properties =
        if rest.is_empty() { Properties::default() } else { properties(&mut rest, version, allowed)? };
    rest.end().map(|()| (reason, properties))
}

fn properties<'a>(
    rest: &mut Cursor<'a>,
    version: Version,
    allowed: Allowed,
) -> Result<Properties<'a>, DecodeError> {
    Properties::parse(encoded_properties(rest, version)?, allowed)
}

fn encoded_properties<'a>(rest: &mut Cursor<'a>, version: Version) -> Result<Cursor<'a>, DecodeError> {
    let len = if version == Version::V5 { rest.varint()? } else { 0 };
    rest.take(len as usize).map(Cursor)
}
