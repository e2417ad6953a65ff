//! The few packets of MQTT 3.1.1 that the loads need. They share no code with Ottla's codec.

use crate::Result;

pub const CONNACK: u8 = 0x20;
pub const PUBLISH: u8 = 0x30;
pub const PUBACK: u8 = 0x40;
/// A flag in the first byte of PUBLISH.
pub const RETAIN: u8 = 1;
pub const DISCONNECT: [u8; 2] = [0xe0, 0];

/// A complete packet in a buffer.
pub struct Packet<'a> {
    /// The type and the flags.
    pub first: u8,
    pub body: &'a [u8],
}

impl<'a> Packet<'a> {
    /// Removes the first packet from `bytes`, if it is complete.
    pub fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let last = 1 + bytes.get(1..)?.iter().take(4).position(|byte| byte & 0x80 == 0)?;
        let length = bytes[1..=last].iter().rev().fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f));
        let (packet, rest) = bytes.split_at_checked(last + 1 + length)?;
        *bytes = rest;
        Some(Self { first: packet[0], body: &packet[last + 1..] })
    }

    /// The packet id and the payload of a PUBLISH, which must have this QoS. QoS 0 has an empty id.
    pub fn message(&self, qos: u8) -> Result<(&'a [u8], &'a [u8])> {
        if self.first & 0xf6 != PUBLISH | qos << 1 {
            return Err(format!("expected PUBLISH with QoS {qos}, got packet {:#04x}", self.first).into());
        }
        let parts = self.body.split_first_chunk().and_then(|(topic_bytes, rest)| {
            rest.get(usize::from(u16::from_be_bytes(*topic_bytes))..)?.split_at_checked(2 * usize::from(qos))
        });
        parts.ok_or_else(|| "a PUBLISH is too short".into())
    }
}

/// The keep-alive is the longest, so the broker keeps a timer but the client need not ping.
pub fn connect(client_id: &str, clean: bool) -> Vec<u8> {
    let mut out = Vec::new();
    let flags = [u8::from(clean) << 1, 0xff, 0xff];
    packet(&mut out, 0x10, &[b"\0\x04MQTT\x04", &flags, &length(client_id), client_id.as_bytes()]);
    out
}

/// Asks for a persistent session, and leaves a will with QoS 1.
pub fn connect_with_will(client_id: &str, will_topic: &str) -> Vec<u8> {
    let mut out = Vec::new();
    let fields = [client_id, will_topic, "gone"].map(string).concat();
    packet(&mut out, 0x10, &[b"\0\x04MQTT\x04\x0c\xff\xff", &fields]);
    out
}

/// The packet id is 1.
pub fn subscribe(filters: &[String], qos: u8) -> Vec<u8> {
    let entries: Vec<_> = filters.iter().flat_map(|filter| string(filter).into_iter().chain([qos])).collect();
    let mut out = Vec::new();
    packet(&mut out, 0x82, &[&[0, 1], &entries]);
    out
}

/// The answer to `subscribe` that grants all filters.
pub fn suback(filters: usize, qos: u8) -> Vec<u8> {
    let mut out = Vec::new();
    packet(&mut out, 0x90, &[&[0, 1], &vec![qos; filters]]);
    out
}

/// With an id, the QoS is 1; otherwise it is 0.
pub fn publish(out: &mut Vec<u8>, topic: &str, id: Option<[u8; 2]>, payload: &[u8]) {
    let (first, id): (u8, &[u8]) = id.as_ref().map_or((PUBLISH, &[]), |id| (PUBLISH | 2, id));
    packet(out, first, &[&length(topic), topic.as_bytes(), id, payload]);
}

fn string(text: &str) -> Vec<u8> {
    [&length(text), text.as_bytes()].concat()
}

fn length(text: &str) -> [u8; 2] {
    (text.len() as u16).to_be_bytes()
}

fn packet(out: &mut Vec<u8>, first: u8, parts: &[&[u8]]) {
    out.push(first);
    let mut length: usize = parts.iter().map(|part| part.len()).sum();
    while length > 0x7f {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    parts.iter().for_each(|part| out.extend_from_slice(part));
}
