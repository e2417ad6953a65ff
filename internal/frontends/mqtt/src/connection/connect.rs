//! The start of a connection: TLS, WebSocket, CONNECT and CONNACK.

use std::{collections::VecDeque, future::poll_fn, rc::Rc, sync::Arc, time::Duration};

use ottla_budget::RAISE_BUDGET;
use ottla_engine::{
    Refused, RefusedFor,
    diagnostics::metrics::{ClientNames, Listed},
    headroom,
    rules::ANONYMOUS,
};
use ottla_mqtt_protocol::{Connect, Property, Reason, Version, encode, websocket::PONG};
use ottla_network::{
    Accepted, CertificateUser, HANDSHAKE_TIME_MAX, HandshakeError, Probation, Stream, Tls, accept_tls,
};
use tokio::{net::TcpStream, time::timeout};

use super::{
    ALIASES_MAX, ANSWERS_MAX, CLOSE_TIMEOUT, Client, Connection, Pause, explanation, input::Input,
    output::Output, publish::check_name, upgrade::upgrade,
};
use crate::{
    commit::Commit,
    hub::{Arrival, Ending, Link, Will, WillOwner},
    memory::Use,
    permissions::Identity,
    server::{ListenerSecurity, Server},
};

/// The largest CONNECT, and the largest request for WebSocket.
const CONNECT_BYTES_MAX: usize = 64 << 10;
/// The longest client id, in bytes.
const CLIENT_ID_MAX: usize = 1024;
/// The most unacknowledged messages for a client.
const WINDOW_MAX: usize = 128;
/// The measured memory of an idle connection without its session, and what TLS adds.
const CONNECTION_BYTES: usize = 2200;
const TLS_BYTES: usize = 8 << 10;

/// A connection whose input begins with a whole packet.
struct Opened {
    input: Input,
    output: Output,
    packet_len: usize,
    /// The user in its certificate.
    certified: Option<CertificateUser>,
    /// See [`Upgrade::foreign_origin`](super::upgrade::Upgrade::foreign_origin).
    foreign_origin: Option<String>,
}

/// Runs the handshakes. If it refuses a client, it sends the answer before it returns. It sets the client id when it knows it.
pub(super) async fn connect(
    server: &Rc<Server>,
    accepted: Box<Accepted<ListenerSecurity>>,
    client_id: &mut Option<Box<str>>,
) -> Result<Box<Connection>, Ending> {
    let mut stopping = server.network.stopping.clone();
    let connecting = async {
        // Until here, a connection costs little. So a whole fleet can wait for its turn.
        let silent = |_| Ending::Refused(Reason::PROTOCOL_ERROR, "the client sent nothing".into());
        timeout(HANDSHAKE_TIME_MAX, accepted.socket.readable()).await.map_err(silent)??;
        let probation = Arc::new(server.network.probations.begin_when_free(accepted.peer.ip()).await);
        Box::pin(handshake(server, *accepted, probation, client_id)).await
    };
    tokio::select! {
        biased;
        _ = stopping.wait_for(|stop| *stop) => Err(Ending::Left),
        connection = connecting => connection,
    }
}

async fn handshake(
    server: &Rc<Server>,
    Accepted { socket, peer, tls, security, open, waiting, .. }: Accepted<ListenerSecurity>,
    probation: Arc<Probation>,
    client_id: &mut Option<Box<str>>,
) -> Result<Box<Connection>, Ending> {
    drop(waiting);
    let broker = server.broker();
    let protocol = if tls.is_some() { "MQTT_SSL" } else { "MQTT" };
    let listed = broker.metrics().connections.add(peer, protocol, &security.name, broker.clock().wall());
    // The time limit ends with the packet. After that, the client waits for the server.
    let Opened { mut input, mut output, packet_len, certified, foreign_origin } = tokio::select! {
        biased;
        opened = read_connect(server, socket, tls.as_deref(), &probation) => opened?,
        why = probation.failure() => return Err(Ending::Refused(Reason::SERVER_BUSY, why.into())),
    };
    let packet = &input.bytes()[..packet_len];
    let admitted = async {
        let mut connect = Connect::decode(packet)?;
        *client_id = ClientNames::cut(connect.client_id);
        let user =
            authenticate(server, &connect, certified, foreign_origin, &listed, &security, &probation).await?;
        let named = Identity::new(&user, connect.client_id, Some(peer.ip()));
        validate_will(server, &mut connect, &named, &listed).await?;
        server.hurry_predecessor(&named).await;
        if let Err(error) = server.fetch_session(&named.key).await {
            server.broker().failures().failed("reading an MQTT session", &error);
            return Err(Ending::Refused(Reason::SERVER_BUSY, error.to_string().into()));
        }
        let bytes = CONNECTION_BYTES + if tls.is_some() { TLS_BYTES } else { 0 };
        admit(server, &connect, &user, listed, bytes, &mut output)
    };
    match admitted.await {
        Ok(client) => {
            probation.pass();
            *client_id = None;
            input.consume(packet_len);
            Ok(Box::new(Connection::new(input, output, client, open)))
        }
        Err(Ending::Refused(reason, why)) => {
            // Before MQTT 5, an invalid CONNECT gets no answer.
            let version = Connect::version(packet).unwrap_or(Version::V311);
            let invalid = [Reason::MALFORMED_PACKET, Reason::PROTOCOL_ERROR, Reason::TOPIC_NAME_INVALID];
            let limit = Connect::decode(packet).ok().and_then(|it| it.properties.maximum_packet_size);
            let limit = limit.map_or(usize::MAX, |limit| limit as usize);
            let mut connack = Vec::new();
            encode::connack(&mut connack, version, false, reason, explanation(&why, limit).as_slice());
            if (version == Version::V5 || !invalid.contains(&reason)) && connack.len() <= limit {
                output.after(None).append(&mut connack);
            }
            let _ = timeout(CLOSE_TIMEOUT, output.finish()).await;
            Err(Ending::Refused(reason, why))
        }
        Err(ending) => Err(ending),
    }
}

/// Runs the handshakes of TLS and WebSocket, and waits for the first packet.
async fn read_connect(
    server: &Server,
    socket: TcpStream,
    tls: Option<&Tls>,
    probation: &Arc<Probation>,
) -> Result<Opened, Ending> {
    let refused = |why: String| Ending::Refused(Reason::PROTOCOL_ERROR, why.into());
    let headroom = headroom(server.broker().env());
    let (stream, certified) = match tls {
        None => (Stream::plain(socket, headroom), None),
        Some(tls) => Box::pin(accept_tls(tls, socket, probation.clone(), headroom)).await.map_err(
            |error| match error {
                HandshakeError::Io(_) => Ending::Left,
                HandshakeError::NoTls => refused("this port needs TLS".into()),
                HandshakeError::Refused(why) => refused(format!("the TLS handshake failed: {why}")),
            },
        )?,
    };
    let mut input = Input::new(stream.reader);
    let mut output = Output::new(stream.writer, &server.memory);
    let mut foreign_origin = None;
    let mut may_upgrade = true;
    loop {
        if may_upgrade && input.bytes().starts_with(b"G") {
            match upgrade(input.bytes(), &server.broker().settings().mqtt.origins) {
                Ok(Some(upgrade)) => {
                    foreign_origin = upgrade.foreign_origin;
                    may_upgrade = false;
                    input.consume(upgrade.request_len);
                    input.begin_frames()?;
                    output.add_http(upgrade.response, true);
                    poll_fn(|context| output.poll_write(context, &mut 0)).await?;
                    continue;
                }
                Ok(None) if input.bytes().len() < CONNECT_BYTES_MAX => {}
                Ok(None) => return Err(refused("the request for WebSocket is longer than 64 KiB".into())),
                Err(refusal) => {
                    output.add_http(refusal.response(), false);
                    output.finish().await;
                    return Err(refused(refusal.0.into()));
                }
            }
        } else {
            check_start(input.bytes())?;
            if let Some(packet_len) = input.packet(CONNECT_BYTES_MAX)?.map(<[u8]>::len) {
                return Ok(Opened { input, output, packet_len, certified, foreign_origin });
            }
        }
        if let Some(payload) = input.take_ping() {
            output.add_control(PONG, &payload);
            poll_fn(|context| output.poll_write(context, &mut 0)).await?;
        }
        let before = input.held().bytes();
        let read = poll_fn(|context| input.poll_fill(context, &server.network)).await;
        // A health check closes its WebSocket without a CONNECT, and expects the answer to that.
        if !may_upgrade && matches!(read, Err(Ending::Left)) {
            output.finish().await;
        }
        probation.charge(read? + input.held().bytes().saturating_sub(before));
    }
}

/// Names the mistake of a client that speaks something else.
fn check_start(bytes: &[u8]) -> Result<(), Ending> {
    let why = match bytes {
        [] | [0x10, ..] => return Ok(()),
        [0x16, ..] => "the client speaks TLS, but this port has none",
        [0, ..] => "the client speaks the Kafka protocol, but this is the port for MQTT",
        _ => "the first packet is not an MQTT CONNECT",
    };
    Err(Ending::Refused(Reason::PROTOCOL_ERROR, why.into()))
}

/// Returns the name of the user.
async fn authenticate(
    server: &Server,
    connect: &Connect<'_>,
    certified: Option<CertificateUser>,
    foreign_origin: Option<String>,
    listed: &Listed,
    listener: &ListenerSecurity,
    probation: &Probation,
) -> Result<String, Ending> {
    let refused = |reason, why: &'static str| Err(Ending::Refused(reason, why.into()));
    if connect.properties.authentication_method.is_some() {
        return refused(Reason::BAD_AUTHENTICATION_METHOD, "enhanced authentication is not supported");
    }
    // Many devices always send a name. It means nothing to a broker without permissions, or beside a certificate.
    let is_checked = listener.requires_password
        || (server.broker().security().checks_permissions() && certified.is_none());
    let claimed = connect.user.filter(|user| is_checked && !user.is_empty());
    claimed.into_iter().for_each(|user| listed.claim(user));
    match claimed {
        Some(user) => match server.check_password(user, connect, listed.peer, listener, probation).await {
            Ok(true) => Ok(user.into()),
            Ok(false) => refused(Reason::BAD_USER_NAME_OR_PASSWORD, "the user or the password is wrong"),
            Err(why) => refused(Reason::SERVER_BUSY, why),
        },
        None if listener.requires_password => {
            refused(Reason::NOT_AUTHORIZED, "this port needs a user and a password")
        }
        None if let Some(origin) = foreign_origin => {
            let origin = &origin[..origin.floor_char_boundary(200)];
            let why = format!("the page comes from {origin:?}, which is not in mqtt.websocket.origins");
            Err(Ending::Refused(Reason::NOT_AUTHORIZED, why.into()))
        }
        None if let Some(user) = certified => {
            let name = server.network.passwords.check_certificate(user);
            name.map_err(|why| Ending::Refused(Reason::NOT_AUTHORIZED, why.into()))
        }
        None => Ok(ANONYMOUS.into()),
    }
}

/// Refuses a will with a wrong schema. A client of MQTT 3 could not learn the reason and would try for ever, so it only loses its will.
async fn validate_will(
    server: &Server,
    connect: &mut Connect<'_>,
    client: &Identity,
    listed: &Listed,
) -> Result<(), Ending> {
    // `admit` refuses the other wills.
    let is_allowed = |topic| check_name(topic).is_ok() && server.check_publish(client, topic).is_ok();
    let Some(will) = connect.will.map(|it| it.message).filter(|it| is_allowed(it.topic)) else {
        return Ok(());
    };
    let broker = server.broker();
    let (name, key) = server.config.routes.topic_and_key(will.topic);
    let Some(validator) = broker.topics().named(name).and_then(|it| broker.writer().validator(it)) else {
        return Ok(());
    };
    let Err(error) = Box::pin(server.validate(validator, &key, &will)).await else { return Ok(()) };
    error.report(broker, name, &format!("the will of the MQTT {}", listed.describe()));
    let reason = error.reason();
    let why = error.why("its will");
    if connect.version == Version::V5 || reason == Reason::SERVER_BUSY {
        return Err(Ending::Refused(reason, why.into()));
    }
    let client_id = ClientNames::cut(connect.client_id).unwrap_or_default();
    broker.notices().of_client(
        super::kind(reason),
        &client_id,
        listed.peer,
        &format_args!("an MQTT client stays connected, but {why}"),
    );
    connect.will = None;
    Ok(())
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
    let Connect { version, is_bridge, clean_start, keep_alive, properties, client_id, .. } = *connect;
    if listed.is_revoked() {
        return Err(Ending::Refused(Reason::NOT_AUTHORIZED, super::REVOKED.into()));
    }
    let token = server.broker().random().next_u64();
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
    let identity = Identity::new(user, client_id, Some(listed.peer.ip()));
    let has_password = listed.names.lock().claimed_user.is_some();
    let will = connect.will.map(|will| {
        let ottla_mqtt_protocol::Publish { topic, qos, retain, payload, .. } = will.message;
        check_name(topic)?;
        let (name, key) = server.config.routes.topic_and_key(topic);
        server.check_publish(&identity, topic).map_err(|(reason, why)| {
            let detail = format_args!("the will of the MQTT {}: {why}", listed.describe());
            server.broker().refused().report_refused(Refused::new(name, RefusedFor::Permission, 1), &detail);
            Ending::Refused(reason, format!("its will: {why}").into())
        })?;
        if let Some(topic) = server.broker().topics().named(name)
            && let Err(error) = server.outbox.check_size(topic, &key, &will.message)
        {
            error.report(server.broker(), name, "an MQTT will");
            return Err(Ending::Refused(Reason::QUOTA_EXCEEDED, error.why("its will").into()));
        }
        let topic = topic.into();
        let properties = will.encoded_properties.into();
        let payload = payload.into();
        Ok::<_, Ending>(Box::new(Will {
            topic,
            qos,
            retain,
            properties,
            payload,
            saved: Some(server.hub.borrow().changes.next.clone()),
            owner: WillOwner { key: identity.key.clone(), address: Some(listed.peer.ip()), has_password },
        }))
    });
    let asked = match version {
        Version::V5 => properties.session_expiry.unwrap_or(0),
        _ if clean_start => 0,
        _ => u32::MAX,
    };
    let link = Link::new(
        properties.receive_maximum.map_or(WINDOW_MAX, usize::from).min(WINDOW_MAX),
        Arc::clone(&listed),
    );
    let key = identity.key.clone();
    // Otherwise, anybody could fill the memory with sessions for days.
    let may_stay = server.has_any_permission(&identity) || {
        let sessions = &server.hub.borrow().sessions;
        let stored = sessions.find(&key).map(|id| &sessions[id]).filter(|it| it.is_persistent());
        // A connected session skips the messages that it may not read, and a repair can deny everything for a while.
        if !clean_start && stored.is_some_and(|it| !it.subscriptions.is_empty()) {
            let why = "the user has no permission for any topic; its session keeps its messages";
            return Err(Ending::Refused(Reason::NOT_AUTHORIZED, why.into()));
        }
        stored.is_some()
    };
    let expiry = if may_stay { asked.min(server.expiry_max()) } else { 0 };
    if expiry > 0 {
        server.check_new_session(&key).map_err(|why| Ending::Refused(Reason::QUOTA_EXCEEDED, why.into()))?;
    }
    let told = [
        Some(Property::ReceiveMaximum(ANSWERS_MAX as u16)),
        Some(Property::TopicAliasMaximum(ALIASES_MAX)),
        Some(Property::MaximumPacketSize(server.packet_bytes_max as u32)),
        (expiry != asked).then_some(Property::SessionExpiry(expiry)),
        assigned.as_deref().map(Property::AssignedClientId),
    ];
    let told = Vec::from_iter(told.into_iter().flatten());
    let packet_bytes_max = properties.maximum_packet_size.map_or(usize::MAX, |it| it as usize);
    let mut connack = Vec::new();
    encode::connack(&mut connack, version, false, Reason::SUCCESS, &told);
    if connack.len() > packet_bytes_max {
        return Err(Ending::Refused(
            Reason::PACKET_TOO_LARGE,
            "the client's Maximum Packet Size is too small for CONNACK".into(),
        ));
    }
    *listed.names.lock() = ClientNames {
        user: ClientNames::cut(user).filter(|_| user != ANONYMOUS),
        claimed_user: None,
        client_id: ClientNames::cut(client_id),
        software: Some("MQTT".into()),
        version: Some(version.name().into()),
    };
    let arrival =
        Arrival { key: key.clone(), token, clean_start, expiry, will: will.transpose()?, link: link.clone() };
    let full = || {
        let why = format!("there is no memory for another client; {RAISE_BUDGET}");
        server.broker().failures().refused_request("connecting an MQTT client", &why);
        Ending::Refused(Reason::QUOTA_EXCEEDED, why.into())
    };
    let (session, existed, saved) = {
        let hub = &mut *server.hub.borrow_mut();
        let replaced = hub.sessions.find(&key).and_then(|id| hub.sessions[id].link.clone());
        let (session, existed) = hub.attach(arrival, connection_bytes).ok_or_else(full)?;
        if let Some(old) = replaced {
            let what = format_args!(
                "MQTT: the client has replaced its connection from {}; two clients may share this id",
                old.connection.peer
            );
            server.broker().notices().of_client(
                "an MQTT takeover",
                &ClientNames::cut(client_id).unwrap_or_default(),
                listed.peer,
                &what,
            );
        }
        // A session that this one replaces must not come back after a crash.
        (session, existed, hub.save_soon(session).or_else(|| hub.pending_end(&key)))
    };
    server.publish_wills();

    let session_saved = saved.clone().filter(|_| expiry > 0);
    let pause = session_saved.clone().map(|saved| until_saved(saved.or_disk_full(), link.clone()));
    encode::connack(output.after(saved.map(Commit::or_disk_full)), version, existed, Reason::SUCCESS, &told);
    Ok(Client {
        server: server.clone(),
        session,
        link,
        version,
        identity,
        silence_max: (keep_alive > 0).then(|| Duration::from_millis(1500 * u64::from(keep_alive))),
        packet_bytes_max,
        asked_for_expiry: asked > 0,
        may_stay,
        is_bridge,
        has_no_local: is_bridge,
        throttle: None,
        answers: VecDeque::new(),
        seen_failures: 0,
        aliases: Vec::new(),
        session_saved,
        pause,
        has_paused: false,
        has_awaited_refused_topic: false,
        verdict: None,
        connection_bytes,
        charge: server.memory.charge(Use::Clients, connection_bytes),
        listed,
    })
}

/// Holds back the packets that a client sends before CONNACK. Their records could become durable before the session does, and
/// a replay recovers receipts only for sessions that are saved as connected.
pub(super) fn until_saved(saved: Commit, link: Rc<Link>) -> Pause {
    Box::pin(async move {
        if !poll_fn(|context| saved.poll(context)).await {
            link.dismiss(Reason::SERVER_BUSY, "its session cannot be saved");
            std::future::pending().await
        }
    })
}
