//! The oracle encodes the packets of clients, and we decode the same values.

use mqtt_proto::{Protocol, v3, v5};
use ottla_mqtt_protocol::{Packet, Version, packet_len};

use crate::{
    checks::{ask_oracle, assert_decodes_to, check_mqtt, upgrade},
    values::{Values, for_each_seed},
};

#[test]
fn we_decode_what_the_oracle_encodes() {
    for_each_seed(|values, version| {
        for (bytes, expected) in packets(values, version) {
            assert_eq!(packet_len(&bytes), Ok(Some(bytes.len())));
            assert_decodes_to(&bytes, version, &expected);
        }
    });
}

#[test]
fn damaged_packets_pass_the_checks_of_the_fuzzer() {
    for_each_seed(|values, version| {
        values.is_small = true;
        for (mut bytes, _) in packets(values, version) {
            check_mqtt(&bytes[..values.below(bytes.len())]);
            let at = values.below(bytes.len());
            bytes[at] ^= 1 << values.below(8);
            check_mqtt(&bytes);
        }
    });
}

#[test]
fn we_accept_the_same_reason_codes_as_the_oracle() {
    for start in [&[0x40, 3, 0, 1][..], &[0x50, 3, 0, 1], &[0x62, 3, 0, 1], &[0x70, 3, 0, 1], &[0xe0, 1]] {
        for code in 0..=255 {
            let packet = [start, &[code]].concat();
            let ours = Packet::decode(&packet, Version::V5);
            let theirs = ask_oracle(&packet, Version::V5);
            assert_eq!(ours.is_ok(), theirs.is_ok(), "{packet:02x?}");
        }
    }
}

/// One packet of each type, with its values.
pub fn packets(values: &mut Values, version: Version) -> Vec<(Vec<u8>, v5::Packet)> {
    let old = |packet: v3::Packet| (packet.encode().unwrap().as_ref().to_vec(), upgrade(packet));
    let new = |packet: v5::Packet| (packet.encode().unwrap().as_ref().to_vec(), packet);
    match version {
        Version::V31 => old_packets(values, Protocol::V310).map(old).into(),
        Version::V311 => old_packets(values, Protocol::V311).map(old).into(),
        Version::V5 => new_packets(values).map(new).into(),
    }
}

fn old_packets(values: &mut Values, protocol: Protocol) -> [v3::Packet; 10] {
    let username = values.maybe(Values::text);
    let connect = v3::Connect {
        protocol,
        clean_session: values.flag(),
        keep_alive: values.short() - 1,
        client_id: values.text(),
        last_will: values.maybe(|it| v3::LastWill {
            qos: it.qos(),
            retain: it.flag(),
            topic_name: it.name(),
            message: it.bytes(),
        }),
        password: values.maybe(Values::bytes).filter(|_| username.is_some()),
        username,
    };
    let v5::Publish { dup, retain, qos_pid, topic_name, payload, .. } = values.message();
    [
        connect.into(),
        v3::Publish { dup, retain, qos_pid, topic_name, payload }.into(),
        v3::Packet::Puback(values.id()),
        v3::Packet::Pubrec(values.id()),
        v3::Packet::Pubrel(values.id()),
        v3::Packet::Pubcomp(values.id()),
        v3::Subscribe { pid: values.id(), topics: values.list(|it| (it.filter(), it.qos())) }.into(),
        v3::Unsubscribe { pid: values.id(), topics: values.list(Values::filter) }.into(),
        v3::Packet::Pingreq,
        v3::Packet::Disconnect,
    ]
}

fn new_packets(values: &mut Values) -> [v5::Packet; 10] {
    // The oracle has three types for each of the four answers.
    macro_rules! ack {
        ($packet:ident, $code:ident, $properties:ident) => {
            v5::Packet::$packet(v5::$packet {
                pid: values.id(),
                reason_code: values.code(v5::$code::from_u8),
                properties: v5::$properties {
                    reason_string: values.maybe(Values::text),
                    user_properties: values.user_properties(),
                },
            })
        };
    }
    let mut message = values.message();
    message.properties.topic_alias = values.maybe(Values::short);
    let options = |it: &mut Values| v5::SubscriptionOptions {
        max_qos: it.qos(),
        no_local: it.flag(),
        retain_as_published: it.flag(),
        retain_handling: it.code(v5::RetainHandling::from_u8),
    };
    [
        connect(values).into(),
        message.into(),
        ack!(Puback, PubackReasonCode, PubackProperties),
        ack!(Pubrec, PubrecReasonCode, PubrecProperties),
        ack!(Pubrel, PubrelReasonCode, PubrelProperties),
        ack!(Pubcomp, PubcompReasonCode, PubcompProperties),
        v5::Packet::Subscribe(v5::Subscribe {
            pid: values.id(),
            properties: v5::SubscribeProperties {
                subscription_id: values.maybe(Values::subscription_id),
                user_properties: values.user_properties(),
            },
            topics: values.list(|it| (it.filter(), options(it))),
        }),
        v5::Packet::Unsubscribe(v5::Unsubscribe {
            pid: values.id(),
            properties: v5::UnsubscribeProperties { user_properties: values.user_properties() },
            topics: values.list(Values::filter),
        }),
        v5::Packet::Pingreq,
        v5::Packet::Disconnect(v5::Disconnect {
            reason_code: values.code(v5::DisconnectReasonCode::from_u8),
            properties: v5::DisconnectProperties {
                session_expiry_interval: values.maybe(Values::long),
                reason_string: values.maybe(Values::text),
                user_properties: values.user_properties(),
                server_reference: values.maybe(Values::text),
            },
        }),
    ]
}

fn connect(values: &mut Values) -> v5::Connect {
    let auth_method = values.maybe(Values::text);
    v5::Connect {
        protocol: Protocol::V500,
        clean_start: values.flag(),
        keep_alive: values.short() - 1,
        properties: v5::ConnectProperties {
            session_expiry_interval: values.maybe(|it| it.long() - 1),
            receive_max: values.maybe(Values::short),
            max_packet_size: values.maybe(Values::long),
            topic_alias_max: values.maybe(|it| it.short() - 1),
            request_response_info: values.maybe(Values::flag),
            request_problem_info: values.maybe(Values::flag),
            user_properties: values.user_properties(),
            auth_data: values.maybe(Values::bytes).filter(|_| auth_method.is_some()),
            auth_method,
        },
        client_id: values.text(),
        last_will: values.maybe(will),
        username: values.maybe(Values::text),
        password: values.maybe(Values::bytes),
    }
}

fn will(values: &mut Values) -> v5::LastWill {
    let v5::Publish { retain, topic_name, payload, properties, .. } = values.message();
    let properties = v5::WillProperties {
        delay_interval: values.maybe(Values::long),
        payload_is_utf8: properties.payload_is_utf8,
        message_expiry_interval: properties.message_expiry_interval,
        content_type: properties.content_type,
        response_topic: properties.response_topic,
        correlation_data: properties.correlation_data,
        user_properties: properties.user_properties,
    };
    v5::LastWill { qos: values.qos(), retain, topic_name, payload, properties }
}
