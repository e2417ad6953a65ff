//! We encode the packets of servers, and the oracle decodes the same values.

use mqtt_proto::{Pid, QosPid, v3, v5};
use ottla_mqtt_protocol::{
    Ack, Property, QoS, Reason, Version,
    encode::{self, PublishHead},
    packet_len,
};

use crate::{
    checks::VERSIONS,
    values::{Values, for_each_seed},
};

#[test]
fn connack() {
    for_each_seed(|values, version| {
        let reason_code = values.maybe(|it| it.code(v5::ConnectReasonCode::from_u8));
        let reason_code = reason_code.unwrap_or(v5::ConnectReasonCode::Success);
        let properties = v5::ConnackProperties {
            session_expiry_interval: values.maybe(Values::long),
            receive_max: values.maybe(Values::short),
            max_packet_size: values.maybe(Values::long),
            assigned_client_id: values.maybe(Values::text),
            topic_alias_max: values.maybe(Values::short),
            reason_string: values.maybe(Values::text),
            user_properties: values.user_properties(),
            ..Default::default()
        };
        let single = [
            properties.session_expiry_interval.map(Property::SessionExpiry),
            properties.receive_max.map(Property::ReceiveMaximum),
            properties.max_packet_size.map(Property::MaximumPacketSize),
            properties.assigned_client_id.as_deref().map(Property::AssignedClientId),
            properties.topic_alias_max.map(Property::TopicAliasMaximum),
            properties.reason_string.as_deref().map(Property::ReasonString),
        ];
        let mut out = Vec::new();
        let has_session = values.flag();
        let reason = Reason(reason_code as u8);
        encode::connack(&mut out, version, has_session, reason, &list(&single, &properties.user_properties));
        let code = match reason_code {
            v5::ConnectReasonCode::Success => v3::ConnectReturnCode::Accepted,
            v5::ConnectReasonCode::UnsupportedProtocolVersion => {
                v3::ConnectReturnCode::UnacceptableProtocolVersion
            }
            v5::ConnectReasonCode::ClientIdentifierNotValid => v3::ConnectReturnCode::IdentifierRejected,
            v5::ConnectReasonCode::BadUserNameOrPassword => v3::ConnectReturnCode::BadUserNameOrPassword,
            v5::ConnectReasonCode::NotAuthorized => v3::ConnectReturnCode::NotAuthorized,
            _ => v3::ConnectReturnCode::ServerUnavailable,
        };
        let session_present = has_session && !reason.is_failure() && version != Version::V31;
        check(
            &out,
            version,
            v3::Connack { session_present, code },
            v5::Connack { session_present, reason_code, properties },
        );
    });
}

#[test]
fn publish() {
    for_each_seed(|values, version| {
        let mut message = values.message();
        message.properties.subscription_id = values.maybe(Values::subscription_id);
        check_publish(message, version);
    });
}

#[test]
fn publish_at_each_size_where_the_length_grows() {
    for version in VERSIONS {
        for len in [1 << 7, 1 << 14, 1 << 21].into_iter().flat_map(|limit| limit - 5..limit - 1) {
            check_publish(
                v5::Publish::new(QosPid::Level0, "a".try_into().unwrap(), vec![7; len].into()),
                version,
            );
        }
    }
}

#[test]
fn acks() {
    for_each_seed(|values, version| {
        // The oracle has types for each of the four answers.
        macro_rules! ack {
            ($kind:ident, $packet:ident, $code:ident) => {
                let mut out = Vec::new();
                let id = values.id();
                let code = values.code(v5::$code::from_u8);
                encode::ack(&mut out, version, Ack::$kind, id.value(), Reason(code as u8));
                check(&out, version, v3::Packet::$packet(id), v5::$packet::new(id, code));
            };
        }
        ack!(PubAck, Puback, PubackReasonCode);
        ack!(PubRec, Pubrec, PubrecReasonCode);
        ack!(PubRel, Pubrel, PubrelReasonCode);
        ack!(PubComp, Pubcomp, PubcompReasonCode);
    });
}

#[test]
fn suback() {
    for_each_seed(|values, version| {
        let mut out = Vec::new();
        let pid = values.id();
        let codes = values.list(|it| it.code(v5::SubscribeReasonCode::from_u8)).repeat(values.pick(&[1, 50]));
        encode::suback(
            &mut out,
            version,
            pid.value(),
            &Vec::from_iter(codes.iter().map(|it| Reason(*it as u8))),
        );
        let old =
            |code| v3::SubscribeReturnCode::from_u8(code as u8).unwrap_or(v3::SubscribeReturnCode::Failure);
        let topics = codes.iter().copied().map(old).collect();
        check(&out, version, v3::Suback { pid, topics }, v5::Suback::new(pid, codes));
    });
}

#[test]
fn unsuback() {
    for_each_seed(|values, version| {
        let mut out = Vec::new();
        let id = values.id();
        let codes = values.list(|it| it.code(v5::UnsubscribeReasonCode::from_u8));
        encode::unsuback(
            &mut out,
            version,
            id.value(),
            &Vec::from_iter(codes.iter().map(|it| Reason(*it as u8))),
        );
        check(&out, version, v3::Packet::Unsuback(id), v5::Unsuback::new(id, codes));
    });
}

#[test]
fn pingresp() {
    let mut out = Vec::new();
    encode::pingresp(&mut out);
    for version in VERSIONS {
        check(&out, version, v3::Packet::Pingresp, v5::Packet::Pingresp);
    }
}

#[test]
fn disconnect() {
    for_each_seed(|values, version| {
        let mut out = Vec::new();
        let reason_code = values.code(v5::DisconnectReasonCode::from_u8);
        let reason_string = values.maybe(Values::text);
        let user_properties = values.user_properties();
        let ours = list(&[reason_string.as_deref().map(Property::ReasonString)], &user_properties);
        encode::disconnect(&mut out, version, Reason(reason_code as u8), &ours);
        if version != Version::V5 {
            return assert_eq!(out, b"");
        }
        let properties = v5::DisconnectProperties { reason_string, user_properties, ..Default::default() };
        check(&out, version, v3::Packet::Disconnect, v5::Disconnect { reason_code, properties });
    });
}

/// Checks that the bytes are one packet, and that the oracle reads the one for this version.
fn check(bytes: &[u8], version: Version, old: impl Into<v3::Packet>, new: impl Into<v5::Packet>) {
    assert_eq!(packet_len(bytes), Ok(Some(bytes.len())));
    if version == Version::V5 {
        assert_eq!(v5::Packet::decode(bytes), Ok(Some(new.into())));
    } else {
        let old = old.into();
        // The oracle ignores bytes after the end of some packets.
        assert_eq!(old.encode_len(), Ok(bytes.len()));
        assert_eq!(v3::Packet::decode(bytes), Ok(Some(old)));
    }
}

fn check_publish(message: v5::Publish, version: Version) {
    let v5::Publish { dup, retain, qos_pid, topic_name, payload, properties } = message.clone();
    let single = [
        properties.subscription_id.map(|id| Property::SubscriptionId(id.value())),
        properties.message_expiry_interval.map(Property::MessageExpiry),
        properties.payload_is_utf8.map(Property::Utf8),
        properties.content_type.as_deref().map(Property::ContentType),
        properties.response_topic.as_deref().map(Property::ResponseTopic),
        properties.correlation_data.as_deref().map(Property::CorrelationData),
    ];
    let mut out = Vec::new();
    let mut first = Vec::new();
    let mut more = Vec::new();
    if version == Version::V5 {
        for (at, property) in list(&single, &properties.user_properties).into_iter().enumerate() {
            property.encode(if at < 2 { &mut first } else { &mut more });
        }
    }
    let head = PublishHead {
        topic: &topic_name,
        qos: QoS::from_number(qos_pid.qos() as u8).unwrap(),
        retain,
        // QoS 0 must drop this flag and the id.
        is_duplicate: dup || qos_pid == QosPid::Level0,
        id: qos_pid.pid().map_or(9, Pid::value),
        properties: &first,
        more_properties_len: more.len(),
        payload_len: payload.len(),
    };
    head.encode(&mut out, version);
    let out = [&out, &more, &*payload].concat();
    assert_eq!(head.packet_len(version), out.len());
    check(&out, version, v3::Publish { dup, retain, qos_pid, topic_name, payload }, message);
}

fn list<'a>(single: &[Option<Property<'a>>], user: &'a [v5::UserProperty]) -> Vec<Property<'a>> {
    single
        .iter()
        .flatten()
        .copied()
        .chain(user.iter().map(|it| Property::User(&it.name, &it.value)))
        .collect()
}
