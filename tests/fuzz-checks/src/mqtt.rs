//! Checks the MQTT codec on any bytes. The crate `mqtt-proto` is the oracle.

use std::hint::black_box;

use mqtt_proto::{Error, Pid, QosPid, v3, v5};
use ottla_mqtt_protocol::{
    Ack, Connect, DecodeError, FilterTree, Packet, Properties, Publish, Version, names, packet_len,
    websocket::Decoder,
};

use crate::allocations::peak_bytes;

pub const VERSIONS: [Version; 3] = [Version::V31, Version::V311, Version::V5];

/// Reads the bytes as a packet of each version, as frames of WebSocket, and as names and filters between spaces.
pub fn check_mqtt(data: &[u8]) {
    check_packet(data);
    check_frames(data);
    // Most mutations break the length, so this repairs it.
    if let [first, _, body @ ..] = data
        && body.len() < 1 << 14
    {
        let (low, high) = (body.len() as u8, (body.len() >> 7) as u8);
        let len: &[u8] = if high == 0 { &[low] } else { &[low | 0x80, high] };
        check_packet(&[&[*first], len, body].concat());
    }
    if let Ok(text) = str::from_utf8(data) {
        check_filters(&Vec::from_iter(text.split(' ').filter(|word| names::is_text(word)).take(12)));
    }
}

/// Checks that we accept the packet, and decode the oracle's values.
pub fn assert_decodes_to(packet: &[u8], version: Version, theirs: &v5::Packet) {
    if let v5::Packet::Connect(theirs) = theirs {
        return assert_same_connect(&Connect::decode(packet).unwrap(), theirs);
    }
    let ack = |ours, kind, id: Pid, reason| assert_eq!(ours, (kind, id.value(), reason));
    match (Packet::decode(packet, version).unwrap(), theirs) {
        (Packet::Publish(ours), v5::Packet::Publish(theirs)) => assert_same_message(&ours, theirs),
        (Packet::Ack(kind, id, reason), _) => {
            let ours = (kind, id, reason.0);
            match theirs {
                v5::Packet::Puback(it) => ack(ours, Ack::PubAck, it.pid, it.reason_code as u8),
                v5::Packet::Pubrec(it) => ack(ours, Ack::PubRec, it.pid, it.reason_code as u8),
                v5::Packet::Pubrel(it) => ack(ours, Ack::PubRel, it.pid, it.reason_code as u8),
                v5::Packet::Pubcomp(it) => ack(ours, Ack::PubComp, it.pid, it.reason_code as u8),
                _ => panic!("{ours:?} is not {theirs:?}"),
            }
        }
        (Packet::Subscribe { id, subscription_id, filters }, v5::Packet::Subscribe(theirs)) => {
            assert_eq!(id, theirs.pid.value());
            assert_eq!(subscription_id, theirs.properties.subscription_id.map(v5::VarByteInt::value));
            assert_eq!(filters.clone().count(), theirs.topics.len());
            for ((filter, ours), (their_filter, theirs)) in filters.zip(&theirs.topics) {
                assert_eq!((filter, ours.to_byte()), (&**their_filter, theirs.to_u8()));
                assert_eq!(
                    (ours.qos as u8, ours.no_local, ours.retain_as_published, ours.retain_handling as u8),
                    (
                        theirs.max_qos as u8,
                        theirs.no_local,
                        theirs.retain_as_published,
                        theirs.retain_handling as u8
                    )
                );
            }
        }
        (Packet::Unsubscribe { id, filters }, v5::Packet::Unsubscribe(theirs)) => {
            assert_eq!(id, theirs.pid.value());
            assert!(filters.map(|it| it.0).eq(theirs.topics.iter().map(|it| &**it)), "{theirs:?}");
        }
        (Packet::Ping, v5::Packet::Pingreq) => {}
        (Packet::Disconnect { reason, session_expiry }, v5::Packet::Disconnect(theirs)) => {
            assert_eq!(reason.0, theirs.reason_code as u8);
            assert_eq!(session_expiry, theirs.properties.session_expiry_interval);
        }
        (ours, _) => panic!("{ours:?} is not {theirs:?}"),
    }
}

/// The oracle's reading of a client's packet, in the types of MQTT 5. `None` if it expects more bytes.
pub fn ask_oracle(packet: &[u8], version: Version) -> Result<Option<v5::Packet>, v5::ErrorV5> {
    if version == Version::V5 {
        v5::Packet::decode(packet)
    } else {
        Ok(v3::Packet::decode(packet)?.map(upgrade))
    }
}

/// A client's packet in the types of MQTT 5.
pub fn upgrade(packet: v3::Packet) -> v5::Packet {
    match packet {
        v3::Packet::Connect(it) => v5::Packet::Connect(v5::Connect {
            protocol: it.protocol,
            clean_start: it.clean_session,
            keep_alive: it.keep_alive,
            properties: Default::default(),
            client_id: it.client_id,
            last_will: it.last_will.map(|will| v5::LastWill {
                qos: will.qos,
                retain: will.retain,
                topic_name: will.topic_name,
                payload: will.message,
                properties: Default::default(),
            }),
            username: it.username,
            password: it.password,
        }),
        v3::Packet::Publish(it) => v5::Publish {
            dup: it.dup,
            retain: it.retain,
            ..v5::Publish::new(it.qos_pid, it.topic_name, it.payload)
        }
        .into(),
        v3::Packet::Puback(id) => v5::Puback::new_success(id).into(),
        v3::Packet::Pubrec(id) => v5::Pubrec::new_success(id).into(),
        v3::Packet::Pubrel(id) => v5::Pubrel::new_success(id).into(),
        v3::Packet::Pubcomp(id) => v5::Pubcomp::new_success(id).into(),
        v3::Packet::Subscribe(it) => {
            let options = |qos| v5::SubscriptionOptions {
                retain_as_published: false,
                ..v5::SubscriptionOptions::new(qos)
            };
            let topics = it.topics.into_iter().map(|(filter, qos)| (filter, options(qos)));
            v5::Subscribe::new(it.pid, topics.collect()).into()
        }
        v3::Packet::Unsubscribe(it) => v5::Unsubscribe::new(it.pid, it.topics).into(),
        v3::Packet::Pingreq => v5::Packet::Pingreq,
        v3::Packet::Disconnect => v5::Disconnect::new_normal().into(),
        other => panic!("clients do not send {other:?}"),
    }
}

/// The outcome must not depend on where the reads end.
fn check_frames(data: &[u8]) {
    let decode = |step: usize| {
        let mut decoder = Decoder::default();
        let mut payload = Vec::new();
        for piece in data.to_vec().chunks_mut(step) {
            let len = decoder.decode(piece)?;
            payload.extend_from_slice(&piece[..len]);
        }
        Ok::<_, DecodeError>((payload, decoder.take_ping(), decoder.is_closed()))
    };
    assert_eq!(decode(1), decode(usize::MAX));
    assert_eq!(decode(1), decode(5));
}

fn check_packet(data: &[u8]) {
    let len = packet_len(data);
    for end in 0..data.len().min(7) {
        let early = packet_len(&data[..end]);
        assert!(early == len || (early == Ok(None) && end < 5), "more bytes changed the length");
    }
    let packet = len.ok().flatten().and_then(|len| data.get(..len));
    if packet != Some(data) {
        assert!(VERSIONS.iter().all(|version| decode(data, *version).is_err()), "the length is wrong");
    }
    let Some(packet) = packet else { return };
    // The oracle does not know bridges.
    if Connect::decode(packet).is_ok_and(|connect| connect.is_bridge) {
        return;
    }
    for version in VERSIONS {
        let (ours, allocated) = peak_bytes(|| decode(packet, version));
        assert_eq!(allocated, 0, "decoding allocates");
        let Ok(version) = ours else { continue };
        match ask_oracle(packet, version) {
            Ok(Some(theirs)) => assert_decodes_to(packet, version, &theirs),
            // The server checks names and filters after decoding. It need not check payloads.
            Err(
                v5::ErrorV5::Common(Error::InvalidTopicName(_) | Error::InvalidTopicFilter(_))
                | v5::ErrorV5::InvalidPayloadFormat,
            ) => {}
            // The oracle applies the stricter rules of MQTT 3.1.1.
            _ if version == Version::V31 => {}
            refusal => panic!("we accept {packet:02x?} in {version:?}, but the oracle says {refusal:?}"),
        }
    }
}

/// Decodes a packet, and runs its iterators. Returns the version, because a CONNECT has its own.
fn decode(packet: &[u8], version: Version) -> Result<Version, DecodeError> {
    let announced = Connect::version(packet);
    if let Ok(connect) = Connect::decode(packet) {
        assert_eq!(announced, Ok(connect.version));
        black_box(connect.properties.user().count());
        black_box(connect.will.map(|will| will.message.properties.user().count()));
        return Ok(connect.version);
    }
    match Packet::decode(packet, version)? {
        Packet::Publish(message) => _ = black_box(message.properties.user().count()),
        Packet::Subscribe { filters, .. } | Packet::Unsubscribe { filters, .. } => {
            assert!(filters.count() > 0)
        }
        _ => {}
    }
    Ok(version)
}

fn assert_same_connect(ours: &Connect<'_>, theirs: &v5::Connect) {
    assert_eq!(ours.version, VERSIONS[theirs.protocol as usize - 3]);
    assert_eq!((ours.clean_start, ours.keep_alive), (theirs.clean_start, theirs.keep_alive));
    assert_eq!(ours.client_id, &*theirs.client_id);
    assert_eq!((ours.user, ours.password), (theirs.username.as_deref(), theirs.password.as_deref()));
    assert_eq!(ours.properties.session_expiry, theirs.properties.session_expiry_interval);
    assert_eq!(ours.properties.receive_maximum, theirs.properties.receive_max);
    assert_eq!(ours.properties.maximum_packet_size, theirs.properties.max_packet_size);
    assert_eq!(ours.properties.authentication_method, theirs.properties.auth_method.as_deref());
    assert_same_user_properties(&ours.properties, &theirs.properties.user_properties);
    assert_eq!(ours.will.is_some(), theirs.last_will.is_some());
    let Some((ours, theirs)) = ours.will.zip(theirs.last_will.clone()) else { return };
    let message = v5::Publish {
        retain: theirs.retain,
        properties: v5::PublishProperties {
            payload_is_utf8: theirs.properties.payload_is_utf8,
            message_expiry_interval: theirs.properties.message_expiry_interval,
            response_topic: theirs.properties.response_topic,
            correlation_data: theirs.properties.correlation_data,
            user_properties: theirs.properties.user_properties,
            content_type: theirs.properties.content_type,
            ..Default::default()
        },
        ..v5::Publish::new(QosPid::Level0, theirs.topic_name, theirs.payload)
    };
    assert_eq!(ours.message.qos as u8, theirs.qos as u8);
    for properties in [ours.message.properties, Properties::of_will(ours.encoded_properties).unwrap()] {
        assert_eq!(properties.will_delay, theirs.properties.delay_interval.unwrap_or(0));
        let qos = ottla_mqtt_protocol::QoS::AtMostOnce;
        assert_same_message(&Publish { properties, qos, ..ours.message }, &message);
    }
}

fn assert_same_message(ours: &Publish<'_>, theirs: &v5::Publish) {
    assert_eq!(
        (ours.topic, ours.payload, ours.retain),
        (&*theirs.topic_name, &*theirs.payload, theirs.retain)
    );
    assert_eq!(ours.qos as u8, theirs.qos_pid.qos() as u8);
    assert_eq!(ours.id, theirs.qos_pid.pid().map_or(0, Pid::value));
    let ours = &ours.properties;
    let theirs = &theirs.properties;
    assert_eq!(ours.is_utf8, theirs.payload_is_utf8);
    assert_eq!((ours.message_expiry, ours.topic_alias), (theirs.message_expiry_interval, theirs.topic_alias));
    assert_eq!(ours.content_type, theirs.content_type.as_deref());
    assert_eq!(ours.response_topic, theirs.response_topic.as_deref());
    assert_eq!(ours.correlation_data, theirs.correlation_data.as_deref());
    assert_same_user_properties(ours, &theirs.user_properties);
}

fn assert_same_user_properties(ours: &Properties<'_>, theirs: &[v5::UserProperty]) {
    assert_eq!(Vec::from_iter(ours.user()), Vec::from_iter(theirs.iter().map(|it| (&*it.name, &*it.value))));
}

/// Subscribes with each filter, or unsubscribes if it comes again. Looks up each name.
fn check_filters(words: &[&str]) {
    let mut tree = FilterTree::<&str, ()>::default();
    let mut filters = Vec::<&str>::new();
    for &word in words {
        black_box(names::split_shared(word));
        if names::is_name(word) {
            let mut found: Vec<&str> = Vec::new();
            tree.for_each_match(word, &mut |_, subscribers| found.extend(subscribers.keys().copied()));
            found.sort_unstable();
            assert_eq!(found, Vec::from_iter(filters.iter().copied().filter(|it| names::matches(it, word))));
            for one in &found {
                assert!(word.starts_with(names::prefix(one)), "{one} {word}");
                assert!(found.iter().all(|other| names::overlap(one, other)), "{one} {word}");
                assert!(
                    filters.iter().all(|it| !names::covers(it, one) || found.contains(it)),
                    "{one} {word}"
                );
            }
        }
        match filters.binary_search(&word) {
            Ok(at) => assert_eq!(tree.remove(word, &filters.remove(at)), Some(())),
            Err(at) if names::is_filter(word) => {
                assert_eq!(tree.remove(word, &word), None);
                tree.insert(word, word, ());
                filters.insert(at, word);
            }
            Err(_) => {}
        }
    }
}
