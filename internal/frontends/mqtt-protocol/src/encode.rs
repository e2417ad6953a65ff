//! Appends the packets that servers send. Before MQTT 5, properties and most reasons are left out.

use crate::{
    cursor::{put_binary, put_varint, varint_len},
    properties::Property,
    types::{Ack, QoS, Reason, Version},
};

/// The start of a PUBLISH. The caller sends its remaining properties and its payload after it, so that they need no copy.
#[derive(Clone, Copy, Debug)]
pub struct PublishHead<'a> {
    /// The name of the topic.
    pub topic: &'a str,
    pub qos: QoS,
    /// The retain flag.
    pub retain: bool,
    /// Whether it may have been sent before. QoS 0 ignores it.
    pub is_duplicate: bool,
    /// The packet id. QoS 0 has none.
    pub id: u16,
    /// The first properties, encoded. Empty before MQTT 5.
    pub properties: &'a [u8],
    /// The length of the properties that follow. 0 before MQTT 5.
    pub more_properties_len: usize,
    /// The length of the payload.
    pub payload_len: usize,
}

impl PublishHead<'_> {
    /// The length of the whole packet.
    pub fn packet_len(&self, version: Version) -> usize {
        let body = self.body_len(version);
        1 + varint_len(body) + body
    }

    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>, version: Version) {
        let is_duplicate = self.is_duplicate && self.qos != QoS::AtMostOnce;
        out.push(0x30 | u8::from(is_duplicate) << 3 | (self.qos as u8) << 1 | u8::from(self.retain));
        put_varint(out, self.body_len(version));
        put_binary(out, self.topic.as_bytes());
        if self.qos != QoS::AtMostOnce {
            out.extend_from_slice(&self.id.to_be_bytes());
        }
        if version == Version::V5 {
            put_varint(out, self.properties.len() + self.more_properties_len);
            out.extend_from_slice(self.properties);
        }
    }

    fn body_len(&self, version: Version) -> usize {
        let id = if self.qos == QoS::AtMostOnce { 0 } else { 2 };
        let properties = self.properties.len() + self.more_properties_len;
        let properties = if version == Version::V5 { varint_len(properties) + properties } else { 0 };
        2 + self.topic.len() + id + properties + self.payload_len
    }
}

/// CONNACK. A refusal never reports a session.
pub fn connack(
    out: &mut Vec<u8>,
    version: Version,
    has_session: bool,
    reason: Reason,
    properties: &[Property<'_>],
) {
    let code = match reason {
        _ if version == Version::V5 => reason.0,
        Reason::SUCCESS => 0,
        Reason::UNSUPPORTED_PROTOCOL_VERSION => 1,
        Reason::CLIENT_IDENTIFIER_NOT_VALID => 2,
        Reason::BAD_USER_NAME_OR_PASSWORD => 4,
        Reason::NOT_AUTHORIZED => 5,
        _ => 3,
    };
    let flags = u8::from(has_session && reason == Reason::SUCCESS && version != Version::V31);
    put_packet(out, 0x20, &[&[flags, code], &property_list(version, properties)]);
}

/// PUBACK, PUBREC, PUBREL or PUBCOMP.
pub fn ack(out: &mut Vec<u8>, version: Version, kind: Ack, id: u16, reason: Reason) {
    let first = (kind as u8) << 4 | if kind == Ack::PubRel { 2 } else { 0 };
    let [high, low] = id.to_be_bytes();
    if version == Version::V5 && reason != Reason::SUCCESS {
        out.extend_from_slice(&[first, 3, high, low, reason.0]);
    } else {
        out.extend_from_slice(&[first, 2, high, low]);
    }
}

/// SUBACK. The reason for a granted subscription is the number of its QoS.
pub fn suback(out: &mut Vec<u8>, version: Version, id: u16, reasons: &[Reason]) {
    let code = |reason: &Reason| if version == Version::V5 { reason.0 } else { reason.0.min(0x80) };
    put_packet(
        out,
        0x90,
        &[&id.to_be_bytes(), &property_list(version, &[]), &Vec::from_iter(reasons.iter().map(code))],
    );
}

pub fn unsuback(out: &mut Vec<u8>, version: Version, id: u16, reasons: &[Reason]) {
    let codes = Vec::from_iter(reasons.iter().map(|reason| reason.0).filter(|_| version == Version::V5));
    put_packet(out, 0xb0, &[&id.to_be_bytes(), &property_list(version, &[]), &codes]);
}

pub fn pingresp(out: &mut Vec<u8>) {
    put_packet(out, 0xd0, &[]);
}

/// DISCONNECT. Before MQTT 5, servers do not send it, so this appends nothing.
pub fn disconnect(out: &mut Vec<u8>, version: Version, reason: Reason, properties: &[Property<'_>]) {
    if version == Version::V5 {
        put_packet(out, 0xe0, &[&[reason.0], &property_list(version, properties)]);
    }
}

fn put_packet(out: &mut Vec<u8>, first: u8, parts: &[&[u8]]) {
    out.push(first);
    put_varint(out, parts.iter().map(|part| part.len()).sum());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

/// Properties with their length.
fn property_list(version: Version, properties: &[Property<'_>]) -> Vec<u8> {
    let mut list = Vec::new();
    let mut encoded = Vec::new();
    if version == Version::V5 {
        properties.iter().for_each(|property| property.encode(&mut encoded));
        put_varint(&mut list, encoded.len());
        list.append(&mut encoded);
    }
    list
}
