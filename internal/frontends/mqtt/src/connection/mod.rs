//! One client's connection. A single task reads its packets, takes messages from its session, and writes.
//!
//! | module | contents |
//! |---|---|
//! | `connect`, `upgrade` | TLS, WebSocket, CONNECT and CONNACK |
//! | `throttle` | quotas |
//! | `publish` | the messages of the client |
//! | `subscribe` | the messages for the client |
//! | `input`, `output` | the bytes in each direction |

mod connect;
mod input;
mod output;
mod publish;
mod subscribe;
mod throttle;
pub(crate) mod upgrade;

use std::{
    collections::VecDeque,
    future::poll_fn,
    io,
    pin::{Pin, pin},
    rc::Rc,
    sync::atomic::Ordering,
    task::{Context, Poll, ready},
    time::Duration,
};

use ottla_engine::diagnostics::metrics::{ClientNames, Listed};
use ottla_mqtt_protocol::{Ack, DecodeError, Packet, Property, Reason, Version, encode, websocket::PONG};
use ottla_network::PROGRESS_BYTES;
use ottla_network::{Accepted, OpenConnection};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, Sleep, sleep, timeout},
};

use self::{input::Input, output::Output, publish::Answer, throttle::Throttle};
use crate::{
    commit::Commit,
    hub::{Ending, Link, SessionId},
    memory::Charge,
    permissions::Identity,
    server::{ListenerSecurity, Server},
    validation::Verdict,
};

/// The most messages of a client that wait for the disk. At this number, the connection stops reading.
const ANSWERS_MAX: usize = 1024;
/// It also stops while the answers for the client have this size.
const OUTPUT_BYTES_MAX: usize = 256 << 10;
/// The highest topic alias.
const ALIASES_MAX: u16 = 32;
/// The time limit for sending the last packets of a closing connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// While memory is short, a connection that holds some must move [`PROGRESS_BYTES`], or a whole packet, within this time.
const PROGRESS_TIME: Duration = Duration::from_secs(5);
/// The interval of that check.
const PROGRESS_CHECK: Duration = Duration::from_millis(500);
/// The time to the next check if there is nothing to check.
const NO_CHECK: Duration = Duration::from_secs(24 * 3600);
/// Why the connections of a user end.
const REVOKED: &str = "its user was removed or disconnected";

struct Connection {
    input: Input,
    output: Output,
    client: Client,
    /// When the client last sent bytes, or the server last paused reading.
    heard_at: Instant,
    reading: Progress,
    writing: Progress,
    _open: OpenConnection,
}

/// The state of a connection besides its bytes.
struct Client {
    server: Rc<Server>,
    session: SessionId,
    link: Rc<Link>,
    version: Version,
    identity: Identity,
    /// One and a half times its keep alive.
    silence_max: Option<Duration>,
    /// The largest packet that it takes.
    packet_bytes_max: usize,
    /// Whether its CONNECT had a session expiry.
    asked_for_expiry: bool,
    /// Whether its session may outlive the connection.
    may_stay: bool,
    /// Whether it is another broker, which must get neither its own messages nor changed retain flags.
    is_bridge: bool,
    /// Whether any subscription has had No Local.
    has_no_local: bool,
    answers: VecDeque<Answer>,
    /// The failures of the outbox, when it last looked for one among its answers.
    seen_failures: u32,
    /// The topic of each alias; empty if it has none.
    aliases: Vec<Box<str>>,
    /// The save of its persistent session as connected. On a full disk, the client is served although that has failed.
    session_saved: Option<Commit>,
    /// The next packet waits for this.
    pause: Option<Pause>,
    /// Whether the next packet has waited already.
    has_paused: bool,
    /// Whether it has waited for the topic of refused messages.
    has_awaited_refused_topic: bool,
    /// Has the verdict on the next packet's payload after the pause.
    verdict: Option<oneshot::Receiver<Verdict>>,
    /// Set once it has exceeded a quota.
    throttle: Option<Box<Throttle>>,
    connection_bytes: usize,
    charge: Charge,
    listed: Listed,
}

type Pause = Pin<Box<dyn Future<Output = ()>>>;

/// The outcome of handling a packet.
enum Flow {
    Done,
    /// The packet is handled again after this pause.
    Wait(Pause),
}

/// The bytes that have moved since a time.
struct Progress {
    since: Instant,
    bytes: usize,
}

/// Serves a connection until it ends.
pub(crate) async fn serve(
    server: Rc<Server>,
    accepted: Box<Accepted<ListenerSecurity>>,
    _alive: mpsc::Sender<()>,
) {
    let peer = accepted.peer;
    let mut client_id = None;
    // The boxes keep the state of the start and of the end out of each idle connection's task.
    let ending = match Box::pin(connect::connect(&server, accepted, &mut client_id)).await {
        Ok(mut connection) => {
            let ending = connection.run().await;
            connection.client.report_unrouted(connection.input.bytes(), &ending);
            Box::pin(connection.close(&ending)).await;
            client_id = ClientNames::cut(connection.client.identity.client_id());
            ending
        }
        Err(ending) => ending,
    };
    match ending {
        Ending::Left | Ending::Disconnected => {
            tracing::debug!(%peer, client = client_id, "MQTT connection closed")
        }
        Ending::Dismissed(_, why) => {
            tracing::debug!(%peer, client = client_id, "MQTT connection closed: {why}")
        }
        Ending::Refused(reason, why) => {
            let notices = server.broker().notices();
            match client_id {
                Some(id) => notices.of_client(
                    kind(reason),
                    &id,
                    peer,
                    &format_args!("connection closed: MQTT: {why}"),
                ),
                None => notices.closed(kind(reason), peer, &format_args!("MQTT: {why}")),
            }
        }
    }
}

impl Connection {
    fn new(input: Input, output: Output, mut client: Client, open: OpenConnection) -> Self {
        let now = Instant::now();
        let server = client.server.clone();
        client.count_published(0);
        for subscription in &server.hub.borrow().sessions[client.session].subscriptions {
            client.has_no_local |= subscription.options.no_local;
        }
        let reading = Progress::new(now);
        let writing = Progress::new(now);
        Self { input, output, client, heard_at: now, reading, writing, _open: open }
    }

    async fn run(&mut self) -> Ending {
        let listed = std::sync::Arc::clone(&self.client.listed);
        let mut timer = pin!(sleep(self.client.silence_max.unwrap_or(NO_CHECK)));
        let mut closed = pin!(listed.close.notified());
        poll_fn(|context| match self.step(context, timer.as_mut()) {
            Ok(()) => closed.as_mut().poll(context).map(|()| match listed.is_revoked() {
                true => Ending::Dismissed(Reason::NOT_AUTHORIZED, REVOKED),
                false => Ending::Dismissed(Reason::ADMINISTRATIVE_ACTION, "an operator closed it"),
            }),
            Err(ending) => Poll::Ready(ending),
        })
        .await
    }

    /// Does a limited amount of work, and arranges for the task to be woken when there is more.
    fn step(&mut self, context: &mut Context<'_>, timer: Pin<&mut Sleep>) -> Result<(), Ending> {
        self.client.link.ending.take().map_or(Ok(()), Err)?;
        if self.client.listed.is_revoked() {
            return Err(Ending::Dismissed(Reason::NOT_AUTHORIZED, REVOKED));
        }
        self.client.link.waker.set(Some(context.waker().clone()));
        let now = Instant::now();
        if self.input.bytes().is_empty() || self.client.pause.is_some() || self.waits_for_server() {
            self.reading = Progress::new(now);
        }
        if !self.output.is_blocked() {
            self.writing = Progress::new(now);
        }
        let is_held_up = self.read(context, now)?.is_ready();
        let _ = self.client.poll_answers(context, &mut self.output)?;
        self.input.take_ping().into_iter().for_each(|payload| self.output.add_control(PONG, &payload));
        let has_more = !self.output.is_broken && self.client.deliver_within_quota(context, &mut self.output);
        let mut written = 0;
        let is_written = self.output.poll_write(context, &mut written)?.is_ready();
        self.writing.add(written, now);
        if (has_more && is_written) || (is_held_up && self.has_space()) {
            context.waker().wake_by_ref();
        }
        let usage = &self.client.listed.usage;
        usage.bytes_out.add(written as u64);
        self.client.server.broker().metrics().mqtt.bytes_out.add(written as u64);
        usage.request_bytes.store(self.input.held().bytes(), Ordering::Relaxed);
        usage.response_bytes.store(self.output.len(), Ordering::Relaxed);
        self.watch_time(context, timer, now)
    }

    /// Reads once, and handles the complete packets. It is ready if nothing would wake the task for the next ones.
    fn read(&mut self, context: &mut Context<'_>, now: Instant) -> Poll<Result<(), Ending>> {
        let server = self.client.server.clone();
        let mut has_read = false;
        loop {
            if let Some(pause) = &mut self.client.pause {
                self.heard_at = now;
                ready!(pause.as_mut().poll(context));
                self.client.pause = None;
            }
            if !self.has_space() {
                return Poll::Ready(Ok(()));
            }
            if self.client.poll_quota(context, self.input.bytes(), &mut self.output).is_pending() {
                self.heard_at = now;
                self.reading = Progress::new(now);
                return Poll::Pending;
            }
            if let Some(packet) = self.input.packet(server.packet_bytes_max)? {
                match self.client.handle(packet, &mut self.output)? {
                    Flow::Wait(pause) => (self.client.pause, self.client.has_paused) = (Some(pause), true),
                    Flow::Done => {
                        self.input.consume(packet.len());
                        (self.client.has_paused, self.client.has_awaited_refused_topic) = (false, false);
                        self.client.listed.usage.requests.add(1);
                        self.reading = Progress::new(now);
                    }
                }
            } else if has_read {
                return self.input.poll_readable(context).map(|_| Ok(()));
            } else {
                let read = ready!(self.input.poll_fill(context, &server.network))?;
                has_read = true;
                // A proxy may send pings of WebSocket for a client that hangs.
                if self.input.has_data() {
                    self.heard_at = now;
                }
                self.reading.add(read, now);
                self.client.listed.usage.bytes_in.add(read as u64);
                server.broker().metrics().mqtt.bytes_in.add(read as u64);
                self.client.wait_for_storage(context, self.input.bytes().len());
            }
        }
    }

    /// Whether reading has stopped until the server has memory, or has stored the client's messages.
    fn waits_for_server(&self) -> bool {
        self.input.waits_for_memory() || self.client.answers.len() >= ANSWERS_MAX
    }

    /// Whether the answers to further packets have space.
    fn has_space(&self) -> bool {
        let limit = if self.client.server.memory.is_short() { 4 << 10 } else { OUTPUT_BYTES_MAX };
        self.client.answers.len() < ANSWERS_MAX
            && (self.output.len() < limit || self.output.own_bytes() < limit)
    }

    /// Ends a connection that is silent, or that holds memory without progress while others need it.
    fn watch_time(
        &mut self,
        context: &mut Context<'_>,
        mut timer: Pin<&mut Sleep>,
        now: Instant,
    ) -> Result<(), Ending> {
        let holds_memory = !self.input.bytes().is_empty() || self.output.is_blocked();
        let soon = holds_memory.then(|| now + PROGRESS_CHECK);
        if let Some(soon) = soon.filter(|soon| *soon < timer.deadline()) {
            timer.as_mut().reset(soon);
        }
        while timer.as_mut().poll(context).is_ready() {
            if self.output.is_blocked() && self.output.is_draining() {
                self.writing = Progress::new(now);
            }
            // The client is not silent if the server does not listen.
            if self.waits_for_server() {
                self.heard_at = now;
            } else if !self.has_space() {
                // Its pings stay unread until it has taken its output.
                self.heard_at = self.heard_at.max(self.writing.since);
            }
            let silent_at = self.client.silence_max.map_or(now + NO_CHECK, |max| self.heard_at + max);
            if silent_at <= now {
                return Err(Ending::Dismissed(
                    Reason::KEEP_ALIVE_TIMEOUT,
                    "the client was silent for too long",
                ));
            }
            let server = &self.client.server;
            if (self.input.held().is_wanted() && now - self.reading.since > PROGRESS_TIME)
                || (server.memory.is_short() && now - self.writing.since > PROGRESS_TIME)
            {
                return Err(Ending::Refused(
                    Reason::SERVER_BUSY,
                    "memory is short, and the client makes no progress".into(),
                ));
            }
            let next = soon.map_or(silent_at, |soon| soon.min(silent_at));
            timer.as_mut().reset(next.max(Instant::now() + Duration::from_millis(1)));
        }
        Ok(())
    }

    /// Leaves the session. Then acknowledges the messages that were stored, and tells the client the reason.
    async fn close(&mut self, ending: &Ending) {
        let Self { output, client, .. } = self;
        let (reason, why) = match ending {
            Ending::Disconnected => (None, "the client sent DISCONNECT"),
            Ending::Left => (None, "the connection was lost"),
            Ending::Dismissed(reason, why) => (Some(*reason), *why),
            Ending::Refused(reason, why) => (Some(*reason), &**why),
        };
        client.server.hub.borrow_mut().detach(client.session, &client.link, why);
        client.server.publish_wills();
        let last_packets = async {
            let _ = poll_fn(|context| client.poll_answers(context, output)).await;
            if let Some(reason) = reason {
                let explanation = explanation(why, client.packet_bytes_max);
                encode::disconnect(output.after(None), client.version, reason, explanation.as_slice());
            }
            output.finish().await;
        };
        let _ = timeout(CLOSE_TIMEOUT, last_packets).await;
    }
}

impl Client {
    fn handle(&mut self, packet: &[u8], output: &mut Output) -> Result<Flow, Ending> {
        match Packet::decode(packet, self.version)? {
            Packet::Publish(message) => return self.publish(&message, packet.len()),
            Packet::Ack(Ack::PubRel, id, _) => self.release(id, output),
            Packet::Ack(kind, id, reason) => {
                if let Some((reason, saved)) =
                    self.server.hub.borrow_mut().acknowledge(self.session, kind, id, reason)?
                {
                    encode::ack(output.after(saved), self.version, Ack::PubRel, id, reason);
                }
            }
            Packet::Subscribe { id, subscription_id, filters } => {
                return self.subscribe(id, subscription_id, filters, output);
            }
            Packet::Unsubscribe { id, filters } => return self.unsubscribe(id, filters, output),
            Packet::Ping => encode::pingresp(output.after(None)),
            Packet::Disconnect { reason, session_expiry } => {
                return Err(self.disconnect(reason, session_expiry));
            }
        }
        Ok(Flow::Done)
    }

    fn disconnect(&self, reason: Reason, expiry: Option<u32>) -> Ending {
        if expiry.is_some_and(|expiry| expiry > 0) && !self.asked_for_expiry {
            return Ending::Refused(
                Reason::PROTOCOL_ERROR,
                "DISCONNECT has a session expiry, but CONNECT had none".into(),
            );
        }
        let session = &mut self.server.hub.borrow_mut().sessions[self.session];
        session.expiry = expiry
            .filter(|_| self.may_stay)
            .map_or(session.expiry, |expiry| expiry.min(self.server.expiry_max()));
        session.will.take_if(|_| reason == Reason::SUCCESS);
        Ending::Disconnected
    }

    /// Logs that the server has refused something, and has kept the connection.
    fn log_refusal(&self, what: &'static str, why: &str) {
        let client_id = ClientNames::cut(self.identity.client_id()).unwrap_or_default();
        self.server.broker().notices().of_client(
            what,
            &client_id,
            self.listed.peer,
            &format_args!("refused {what}: {why}"),
        );
    }

    /// Pauses until the storage has space for these bytes.
    fn wait_for_storage(&mut self, context: &mut Context<'_>, bytes: usize) {
        if pin!(self.server.network.handle.appender().ready(bytes)).poll(context).is_pending() {
            let handle = self.server.network.handle.clone();
            self.pause = Some(Box::pin(async move { handle.appender().ready(bytes).await }));
        }
    }

    /// Counts its memory after a change.
    fn recount(&mut self) {
        let aliases: usize = self.aliases.iter().map(|topic| 32 + topic.len()).sum();
        self.charge.set(self.connection_bytes + aliases);
    }
}

impl Progress {
    fn new(since: Instant) -> Self {
        Self { since, bytes: 0 }
    }

    fn add(&mut self, bytes: usize, now: Instant) {
        self.bytes += bytes;
        if self.bytes >= PROGRESS_BYTES {
            *self = Self::new(now);
        }
    }
}

impl From<DecodeError> for Ending {
    fn from(error: DecodeError) -> Self {
        Self::Refused(error.reason, error.why.into())
    }
}

impl From<io::Error> for Ending {
    fn from(_: io::Error) -> Self {
        Self::Left
    }
}

/// The reason as a property, if it fits into a packet of this size.
fn explanation(why: &str, packet_bytes_max: usize) -> Option<Property<'_>> {
    let is_fit = why.len() + 16 <= packet_bytes_max && ottla_mqtt_protocol::names::is_text(why);
    is_fit.then_some(Property::ReasonString(why))
}

/// The log has at most one line a minute for each kind and each group of clients.
fn kind(reason: Reason) -> &'static str {
    match reason {
        Reason::BAD_USER_NAME_OR_PASSWORD => "an MQTT password",
        Reason::NOT_AUTHORIZED => "an MQTT permission",
        Reason::QUOTA_EXCEEDED | Reason::SERVER_BUSY => "an MQTT limit",
        Reason::PACKET_TOO_LARGE => "an MQTT packet's length",
        Reason::TOPIC_NAME_INVALID => "an MQTT topic",
        Reason::PAYLOAD_FORMAT_INVALID => "an MQTT message's schema",
        _ => "an MQTT packet",
    }
}
