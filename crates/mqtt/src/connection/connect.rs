//! The start of a connection: TLS, CONNECT and CONNACK.

use std::{collections::VecDeque, future::poll_fn, rc::Rc, sync::Arc, time::Duration};

use ottla_engine::{
    metrics::{ClientNames, Listed},
    rules::ANONYMOUS,
};
use ottla_mqtt_protocol::{Connect, Property, Reason, Version, encode};
use ottla_network::{Accepted, HandshakeError, Probation, Stream};

use super::{
    ALIASES_MAX, ANSWERS_MAX, Client, Connection, explanation, input::Input, output::Output,
    publish::check_name,
};
use crate::{
    access::Identity,
    hub::{Arrival, Ending, Link, Will},
    memory::Use,
    server::{ListenerSecurity, Server},
};

/// The largest CONNECT.
const CONNECT_BYTES_MAX: usize = 64 << 10;
/// The longest client id, in bytes.
const CLIENT_ID_MAX: usize = 1024;
/// The most unacknowledged messages for a client.
const WINDOW_MAX: usize = 128;
/// The measured memory of an idle connection without its session, and what TLS adds.
const CONNECTION_BYTES: usize = 2200;
const TLS_BYTES: usize = 8 << 10;

/// Runs the handshakes. If it refuses a client, it sends the answer before it returns.
pub(super) async fn connect(
    server: &Rc<Server>,
    accepted: Accepted<ListenerSecurity>,
) -> Result<Box<Connection>, Ending> {
    let probation = Arc::new(server.network.probations.begin(accepted.peer.ip()));
    let mut stopping = server.network.stopping.clone();
    tokio::select! {
        biased;
        _ = stopping.wait_for(|stop| *stop) => Err(Ending::Left),
        why = probation.failure() => Err(Ending::Refused(Reason::SERVER_BUSY, why.into())),
        connection = handshake(server, accepted, &probation) => connection,
    }
}

async fn handshake(
    server: &Rc<Server>,
    Accepted { socket, peer, tls, security, open, .. }: Accepted<ListenerSecurity>,
    probation: &Arc<Probation>,
) -> Result<Box<Connection>, Ending> {
    let (broker, protocol) = (server.broker(), if tls.is_some() { "MQTT_SSL" } else { "MQTT" });
    let listed = broker.metrics().connections.add(peer, protocol, &security.name, broker.clock().wall());
    let (stream, certified) = match &tls {
        None => (Stream::plain(socket), None),
        Some(tls) => Box::pin(tls.accept(socket, probation.clone())).await.map_err(|error| match error {
            HandshakeError::Io(_) => Ending::Left,
            HandshakeError::NoTls => Ending::Refused(Reason::PROTOCOL_ERROR, "this port needs TLS".into()),
            HandshakeError::Refused(why) => {
                Ending::Refused(Reason::PROTOCOL_ERROR, format!("the TLS handshake failed: {why}").into())
            }
        })?,
    };
    let (mut input, mut output) = (Input::new(stream.reader), Output::new(stream.writer, &server.memory));
    let len = loop {
        check_start(input.bytes())?;
        match input.packet(CONNECT_BYTES_MAX)? {
            Some(packet) => break packet.len(),
            None => {
                let before = input.held().bytes();
                let read = poll_fn(|context| input.poll_fill(context, &server.network)).await?;
                probation.charge(read + input.held().bytes().saturating_sub(before));
            }
        }
    };
    let packet = &input.bytes()[..len];
    let admitted = async {
        let connect = Connect::decode(packet)?;
        let user = authenticate(server, &connect, certified, &listed, &security).await?;
        let bytes = CONNECTION_BYTES + if tls.is_some() { TLS_BYTES } else { 0 };
        admit(server, &connect, &user, listed, bytes, &mut output)
    };
    match admitted.await {
        Ok(client) => {
            probation.pass();
            input.consume(len);
            Ok(Box::new(Connection::new(input, output, client, open)))
        }
        Err(Ending::Refused(reason, why)) => {
            // Before MQTT 5, an invalid CONNECT gets no answer.
            let version = Connect::version(packet).unwrap_or(Version::V311);
            let invalid = [Reason::MALFORMED_PACKET, Reason::PROTOCOL_ERROR, Reason::TOPIC_NAME_INVALID];
            if version == Version::V5 || !invalid.contains(&reason) {
                let limit = Connect::decode(packet).ok().and_then(|it| it.properties.maximum_packet_size);
                let explanation = explanation(&why, limit.map_or(usize::MAX, |limit| limit as usize));
                encode::connack(output.after(None), version, false, reason, explanation.as_slice());
                poll_fn(|context| output.poll_write(context, &mut 0)).await?;
                output.finish().await;
            }
            Err(Ending::Refused(reason, why))
        }
        Err(ending) => Err(ending),
    }
}

/// Names the mistake of a client that speaks something else.
fn check_start(bytes: &[u8]) -> Result<(), Ending> {
    let why = match bytes {
        [] | [0x10, ..] => return Ok(()),
        [0x16, ..] => "the client speaks TLS, but this port has none",
        [b'G', ..] => "the client speaks HTTP; MQTT over WebSocket is not supported",
        [0, ..] => "the client speaks the Kafka protocol, but this is the port for MQTT",
        _ => "the first packet is not an MQTT CONNECT",
    };
    Err(Ending::Refused(Reason::PROTOCOL_ERROR, why.into()))
}

/// Returns the name of the user.
async fn authenticate(
    server: &Server,
    connect: &Connect<'_>,
    certified: Option<String>,
    listed: &Listed,
    listener: &ListenerSecurity,
) -> Result<String, Ending> {
    let refused = |reason, why: &'static str| Err(Ending::Refused(reason, why.into()));
    if connect.properties.authentication_method.is_some() {
        return refused(Reason::BAD_AUTHENTICATION_METHOD, "enhanced authentication is not supported");
    }
    // Many devices always send a name. It means nothing to a broker without permissions, or beside a certificate.
    let is_checked =
        listener.requires_password || (server.broker().checks_permissions() && certified.is_none());
    match connect.user.filter(|user| is_checked && !user.is_empty()) {
        Some(user)
            if server
                .check_password(user, connect.password.unwrap_or_default(), listed.peer, listener)
                .await =>
        {
            Ok(user.into())
        }
        Some(_) => refused(Reason::BAD_USER_NAME_OR_PASSWORD, "the user or the password is wrong"),
        None if listener.requires_password => {
            refused(Reason::NOT_AUTHORIZED, "this port needs a user and a password")
        }
        None => Ok(certified.unwrap_or_else(|| ANONYMOUS.into())),
    }
}

/// Gives the client its session, and queues CONNACK. This must not wait, because the caller may be dropped meanwhile.
fn admit(
    server: &Rc<Server>,
    connect: &Connect<'_>,
    user: &str,
    listed: Listed,
    connection_bytes: usize,
    output: &mut Output,
) -> Result<Client, Ending> {
    let Connect { version, clean_start, keep_alive, properties, client_id, .. } = *connect;
    let (identity, token) = (Identity::new(user, listed.peer), server.broker().random().next_u64());
    if client_id.len() > CLIENT_ID_MAX || (client_id.is_empty() && !clean_start && version != Version::V5) {
        let why = format!(
            "a client id has at most {CLIENT_ID_MAX} bytes, and may be empty only for a clean session"
        );
        return Err(Ending::Refused(Reason::CLIENT_IDENTIFIER_NOT_VALID, why.into()));
    }
    // The token is in records, so it must not give away the id.
    let assigned =
        client_id.is_empty().then(|| format!("ottla-{:016x}", server.broker().random().next_u64()));
    let client_id = assigned.as_deref().unwrap_or(client_id);
    let will = connect.will.map(|will| {
        let ottla_mqtt_protocol::Publish { topic, qos, retain, payload, .. } = will.message;
        check_name(topic)?;
        server
            .check_publish(&identity, topic)
            .map_err(|(reason, why)| Ending::Refused(reason, format!("its will: {why}").into()))?;
        let (topic, properties, payload) = (topic.into(), will.encoded_properties.into(), payload.into());
        Ok::<_, Ending>(Box::new(Will {
            topic,
            qos,
            retain,
            properties,
            payload,
            saved: Some(server.hub.borrow().changes.next.clone()),
        }))
    });
    let asked = match version {
        Version::V5 => properties.session_expiry.unwrap_or(0),
        _ if clean_start => 0,
        _ => u32::MAX,
    };
    let link = Link::new(properties.receive_maximum.map_or(WINDOW_MAX, usize::from).min(WINDOW_MAX));
    let key = format!("{user}\0{client_id}");
    // Otherwise, anybody could fill the memory with sessions for days.
    let may_stay = server.has_any_permission(&identity) || {
        let sessions = &server.hub.borrow().sessions;
        sessions.find(&key).is_some_and(|id| sessions[id].is_persistent())
    };
    let expiry = if may_stay { asked.min(server.expiry_max) } else { 0 };
    let arrival =
        Arrival { key: &key, token, clean_start, expiry, will: will.transpose()?, link: link.clone() };
    let full = || {
        Ending::Refused(
            Reason::QUOTA_EXCEEDED,
            "there is no memory for another client; raise memory.budget".into(),
        )
    };
    let (session, existed, saved) = {
        let hub = &mut *server.hub.borrow_mut();
        let (session, existed) = hub.attach(arrival, connection_bytes).ok_or_else(full)?;
        // A session that this one replaces must not come back after a crash.
        (session, existed, hub.save_soon(session).or_else(|| hub.pending_end(&key)))
    };
    server.publish_wills();

    let told = [
        Some(Property::ReceiveMaximum(ANSWERS_MAX as u16)),
        Some(Property::TopicAliasMaximum(ALIASES_MAX)),
        Some(Property::MaximumPacketSize(server.packet_bytes_max as u32)),
        (expiry != asked).then_some(Property::SessionExpiry(expiry)),
        assigned.as_deref().map(Property::AssignedClientId),
    ];
    encode::connack(
        output.after(saved),
        version,
        existed,
        Reason::SUCCESS,
        &Vec::from_iter(told.into_iter().flatten()),
    );
    *listed.names.lock() = ClientNames {
        user: ClientNames::cut(user).filter(|_| user != ANONYMOUS),
        client_id: ClientNames::cut(client_id),
        software: Some("MQTT".into()),
        version: Some(version.name().into()),
    };
    Ok(Client {
        server: server.clone(),
        session,
        link,
        version,
        identity,
        silence_max: (keep_alive > 0).then(|| Duration::from_millis(1500 * u64::from(keep_alive))),
        packet_bytes_max: properties.maximum_packet_size.map_or(usize::MAX, |bytes| bytes as usize),
        asked_for_expiry: asked > 0,
        may_stay,
        has_no_local: false,
        has_identifiers: false,
        answers: VecDeque::new(),
        aliases: Vec::new(),
        pause: None,
        has_paused: false,
        connection_bytes,
        charge: server.memory.charge(Use::Clients, connection_bytes),
        listed,
    })
}
