//! The messages that a client publishes, and their acknowledgements.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use ottla_budget::RAISE_BUDGET;
use ottla_engine::{Refused, RefusedFor, diagnostics::metrics::ClientNames, without_record};
use ottla_mqtt_protocol::{Ack, Publish, QoS, Reason, Version, encode, names};
use ottla_storage::conditions::{
    Case, CommandKind, Named,
    catalogue::{REFUSED_MESSAGES, STUCK_DEVICE},
};

use tokio::{sync::oneshot, time::timeout};

use super::{ALIASES_MAX, Client, Flow, connect::until_saved, output::Output};
use crate::{
    commit::Commit,
    figures::SYS,
    hub::Ending,
    memory::Use,
    outbox::Unfit,
    permissions::Identity,
    record::Origin,
    refused::NotSetAside,
    server::{Server, create_topic},
    validation::Verdict,
};

/// The packet type of a message.
const PUBLISH: u8 = 3;
/// A client may have this many unreleased messages even if memory is short.
const RECEIPTS_MIN: usize = 10;
/// A bridge reports its state here. Clients cannot publish to other topics below `$SYS/`.
const BRIDGE_STATE: &str = "$SYS/broker/connection/+/state";
/// The longest wait of a retained message for the index. After that, only the follower waits.
const INDEX_WAIT_MAX: Duration = Duration::from_secs(1);

/// A PUBACK or PUBREC. They are sent in the order of their messages.
pub(super) struct Answer {
    after: Option<Commit>,
    kind: Ack,
    id: u16,
    reason: Reason,
}

/// The outcome of an attempt to store a message.
enum Stored {
    /// Its answer waits for this commit, if there is one.
    Done(Option<Commit>),
    /// Its Kafka topic must be created first.
    NeedsTopic,
    NeedsVerdict(Pin<Box<dyn Future<Output = Verdict>>>),
}

/// Why one message is refused.
pub(super) type Refusal = (Reason, String);

/// How the broker treats a refused message.
enum Treatment {
    /// It closes the connection. The client sends the message again, and may then succeed.
    Retry,
    /// It closes the connection, because MQTT 3 has no other way to refuse a message. The client keeps the message.
    Close,
    /// It logs the refusal. With QoS 1 or 2, the acknowledgement tells the client the reason.
    Drop,
    /// It stores the message in the topic for refused messages, and acknowledges it.
    SetAside,
}

impl Treatment {
    fn of(reason: Reason, version: Version, qos: QoS, is_bridge: bool) -> Self {
        // A bridge would send a forbidden message again after each reconnect, and never get to the next one.
        let stays_connected =
            reason == Reason::PAYLOAD_FORMAT_INVALID || (is_bridge && reason == Reason::NOT_AUTHORIZED);
        match reason {
            Reason::SERVER_BUSY => Self::Retry,
            // A message of QoS 0 is never repeated, so closing would only lose the later ones too.
            _ if version == Version::V5 || qos == QoS::AtMostOnce => Self::Drop,
            _ if stays_connected => Self::SetAside,
            _ => Self::Close,
        }
    }
}

pub(super) fn check_name(name: &str) -> Result<(), Ending> {
    names::is_name(name).then_some(()).ok_or_else(|| {
        let bytes = names::NAME_BYTES_MAX;
        let levels = names::LEVELS_MAX;
        let why = format!("a topic name has 1 to {bytes} bytes, at most {levels} levels, and no wildcard");
        Ending::Refused(Reason::TOPIC_NAME_INVALID, why.into())
    })
}

fn not_stored() -> Ending {
    Ending::Refused(Reason::SERVER_BUSY, "a message cannot be stored".into())
}

impl Server {
    pub(super) fn check_publish(&self, client: &Identity, name: &str) -> Result<(), Refusal> {
        if (name.starts_with(SYS) && !names::matches(BRIDGE_STATE, name)) || name.starts_with(names::SHARED) {
            Err((
                Reason::NOT_AUTHORIZED,
                format!("{name:?} is below $SYS/ or $share/, where clients cannot publish"),
            ))
        } else if !self.may_publish(client, name) {
            Err((Reason::NOT_AUTHORIZED, format!("the user {:?} may not publish to {name:?}", client.user())))
        } else {
            Ok(())
        }
    }
}

impl Client {
    pub(super) fn publish(&mut self, received: &Publish<'_>, packet_len: usize) -> Result<Flow, Ending> {
        self.check_earlier_messages()?;
        if received.qos == QoS::ExactlyOnce
            && self.session_saved.as_ref().is_some_and(|saved| saved.outcome() == Some(false))
        {
            self.session_saved = self.server.hub.borrow_mut().save_soon(self.session);
            if let Some(saved) = self.session_saved.clone() {
                return Ok(Flow::Wait(until_saved(saved, self.link.clone())));
            }
        }
        let alias = self.follow_alias(received)?;
        let topic = alias.map_or(received.topic, |at| &self.aliases[at]);
        check_name(topic)?;
        let message = &Publish { topic, ..*received };
        let server = &self.server;
        let kind = if message.qos == QoS::ExactlyOnce { Ack::PubRec } else { Ack::PubAck };
        let stored_in = || server.broker().topics().named(server.config.routes.topic_of(topic)).cloned();
        if message.retain
            && !self.has_paused
            && !server.memory.has_space(Use::Unindexed, 0)
            && stored_in().is_some()
        {
            let server = server.clone();
            return Ok(Flow::Wait(Box::pin(async move {
                drop(timeout(INDEX_WAIT_MAX, server.indexed.notified()).await)
            })));
        }
        if server.outbox.is_congested() && stored_in().is_some_and(|it| it.settings.compression.is_some()) {
            let server = server.clone();
            return Ok(Flow::Wait(Box::pin(async move { server.outbox.uncongested().await })));
        }
        let mut answer = Answer { after: None, kind, id: message.id, reason: Reason::SUCCESS };
        let receipt = (kind == Ack::PubRec)
            .then(|| server.hub.borrow().sessions[self.session].receipts.find(message.id));
        let verdict = self.verdict.take().and_then(|mut it| it.try_recv().ok());
        let stored = match receipt.flatten() {
            Some(commit) => Ok(Stored::Done(commit)),
            None => self.store(message, verdict),
        };
        match stored {
            Ok(Stored::Done(commit)) => answer.after = commit,
            Ok(Stored::NeedsVerdict(verdict)) => {
                let (sender, receiver) = oneshot::channel();
                self.verdict = Some(receiver);
                return Ok(Flow::Wait(Box::pin(async move { drop(sender.send(verdict.await)) })));
            }
            Ok(Stored::NeedsTopic) => {
                let broker = server.broker().clone();
                let name = server.config.routes.topic_of(topic).clone();
                return Ok(Flow::Wait(Box::pin(async move { drop(create_topic(&broker, &name).await) })));
            }
            Err(refusal) => {
                // The name may borrow from `self.aliases`, and `refuse` changes `self`.
                let topic = &topic.to_owned();
                let message = &Publish { topic, ..*received };
                if let wait @ Flow::Wait(_) = self.refuse(message, refusal, &mut answer)? {
                    return Ok(wait);
                }
            }
        }
        if received.qos != QoS::AtMostOnce {
            self.answers.push_back(answer);
        }
        self.count_published(packet_len);
        Ok(Flow::Done)
    }

    /// Handles PUBREL.
    pub(super) fn release(&mut self, id: u16, output: &mut Output) {
        let hub = &mut *self.server.hub.borrow_mut();
        let session = &mut hub.sessions[self.session];
        let reason =
            if session.receipts.release(id) { Reason::SUCCESS } else { Reason::PACKET_IDENTIFIER_NOT_FOUND };
        session.recount();
        // After PUBCOMP, the client uses the id again. A crash must not bring back its receipt.
        encode::ack(
            output.after(hub.save_if_persistent(self.session)),
            self.version,
            Ack::PubComp,
            id,
            reason,
        );
    }

    /// Queues the answers whose records are durable. If one has failed, the connection ends, and the client sends it again.
    pub(super) fn poll_answers(
        &mut self,
        context: &Context<'_>,
        output: &mut Output,
    ) -> Poll<Result<(), Ending>> {
        while let Some(Answer { after, kind, id, reason }) = self.answers.front() {
            if let Some(commit) = after
                && !std::task::ready!(commit.poll(context))
            {
                self.answers.clear();
                return Poll::Ready(Err(not_stored()));
            }
            encode::ack(output.after(None), self.version, *kind, *id, *reason);
            self.answers.pop_front();
        }
        self.answers.shrink_to(4);
        Poll::Ready(Ok(()))
    }

    /// Treats a refused message, and completes its answer.
    fn refuse(
        &mut self,
        message: &Publish<'_>,
        (cause, (reason, why)): (RefusedFor, Refusal),
        answer: &mut Answer,
    ) -> Result<Flow, Ending> {
        let is_invalid = reason == Reason::PAYLOAD_FORMAT_INVALID;
        let server = self.server.clone();
        let refused = Refused::new(server.config.routes.topic_of(message.topic), cause, 1);
        match Treatment::of(reason, self.version, message.qos, self.is_bridge) {
            Treatment::Retry => {
                self.report(refused, &why);
                return Err(Ending::Refused(reason, why.into()));
            }
            Treatment::Close => return Err(self.close_for(refused, (reason, why))),
            Treatment::Drop => {
                self.report(refused, &why);
                self.log_refusal(if is_invalid { "an MQTT payload" } else { "an MQTT message" }, &why);
                answer.reason = reason;
            }
            Treatment::SetAside => match server.set_aside(&self.identity, message, &why) {
                Ok(commit) => {
                    server.broker().refused().count_refused(refused);
                    server.broker().conditions().raise(&REFUSED_MESSAGES, self.case(refused.topic, &why));
                    answer.after = Some(commit);
                }
                Err(NotSetAside::NoTopic) if !self.has_awaited_refused_topic => {
                    self.has_awaited_refused_topic = true;
                    return Ok(Flow::Wait(Box::pin(async move { server.prepare_refused_topic().await })));
                }
                // The user of this bridge is not allowed to write to any topic.
                Err(NotSetAside::Refused) if !is_invalid => self.report(refused, &why),
                Err(_) => return Err(self.close_for(refused, (reason, why))),
            },
        }
        Ok(Flow::Done)
    }

    /// Refuses a message by closing the connection. The operator learns that the client will send it again.
    fn close_for(&self, refused: Refused<'_>, (reason, why): Refusal) -> Ending {
        let command = format!("ottla config get --topic={}", refused.topic);
        let case = self.case(refused.topic, &why).with_command(CommandKind::Client, command);
        self.server.broker().refused().count_refused(refused);
        self.server.broker().conditions().raise(&STUCK_DEVICE, case);
        Ending::Refused(reason, why.into())
    }

    /// Reports a packet that has ended the connection before it had a Kafka topic, if it is a message.
    #[cold]
    pub(super) fn report_unrouted(&self, packet: &[u8], ending: &Ending) {
        let (cause, why) = match ending {
            Ending::Refused(Reason::PACKET_TOO_LARGE, why) => (RefusedFor::Size, why),
            Ending::Refused(
                Reason::TOPIC_NAME_INVALID
                | Reason::TOPIC_ALIAS_INVALID
                | Reason::MALFORMED_PACKET
                | Reason::PROTOCOL_ERROR,
                why,
            ) => (RefusedFor::Invalid, why),
            _ => return,
        };
        if packet.first().is_some_and(|first| first >> 4 == PUBLISH) {
            self.report(Refused::new("", cause, 1), why);
        }
    }

    fn report(&self, refused: Refused<'_>, why: &str) {
        self.server
            .broker()
            .refused()
            .report_refused(refused, &format_args!("MQTT {}: {why}", self.listed.describe()));
    }

    /// A case about this device and a Kafka topic.
    pub(super) fn case(&self, topic: &str, why: &str) -> Case {
        let id = ClientNames::cut(self.identity.client_id()).unwrap_or_default();
        Case::new(&format!("device {id:?}"), &without_record(why)).naming(Named::Topic(topic.into()))
    }

    /// The reason for a refusal that may pass. A client of MQTT 3 must send such a message again.
    fn shortage(&self) -> Reason {
        if self.version == Version::V5 { Reason::QUOTA_EXCEEDED } else { Reason::SERVER_BUSY }
    }

    /// Fails if an earlier message has failed. The client will send that one again, so no later one may be stored before it.
    fn check_earlier_messages(&mut self) -> Result<(), Ending> {
        let failures = self.server.outbox.failures.get();
        let has_failed = std::mem::replace(&mut self.seen_failures, failures) != failures
            && self.answers.iter().flat_map(|it| &it.after).any(|commit| commit.outcome() == Some(false));
        if has_failed { Err(not_stored()) } else { Ok(()) }
    }

    /// Puts a message into the outbox.
    fn store(
        &self,
        message: &Publish<'_>,
        verdict: Option<Verdict>,
    ) -> Result<Stored, (RefusedFor, Refusal)> {
        // The will of an earlier connection may have waited for its topic or for the disk.
        self.server.publish_wills();
        let server = &self.server;
        let hub = &mut *self.server.hub.borrow_mut();
        server.check_publish(&self.identity, message.topic).map_err(|it| (RefusedFor::Permission, it))?;
        let session = &mut hub.sessions[self.session];
        let has_receipt = message.qos == QoS::ExactlyOnce;
        if has_receipt
            && session.receipts.open.len() >= RECEIPTS_MIN
            && !server.memory.has_space(Use::Clients, 0)
        {
            let why = format!("there is no memory for more unreleased messages; {RAISE_BUDGET}");
            return Err((RefusedFor::Storage, (self.shortage(), why)));
        }
        let (name, key) = server.config.routes.topic_and_key(message.topic);
        let topics = server.broker().topics();
        let Some(topic) = topics.named(name) else {
            let why = format!("the topic {name} was deleted, and cannot be created again");
            return if self.has_paused {
                Err((RefusedFor::Topic, (self.shortage(), why)))
            } else {
                Ok(Stored::NeedsTopic)
            };
        };
        topic
            .check_takes_records()
            .map_err(|error| (RefusedFor::Topic, (Reason::NOT_AUTHORIZED, format!("{name}: {error}"))))?;
        if verdict.is_none()
            && let Some(validator) = server.broker().writer().validator(topic).filter(|it| it.reads_schemas())
        {
            return Ok(Stored::NeedsVerdict(Box::pin(server.validate(validator, &key, message))));
        }
        let packet = (has_receipt && session.is_persistent()).then_some((session.receipts.next, message.id));
        let origin =
            Origin { session: (packet.is_some() || self.has_no_local).then_some(session.token), packet };
        // Another broker may have just registered the schema. A worker asks the database.
        let may_be_new = verdict.is_none() && server.broker().ownership().may_lag();
        let published =
            verdict.unwrap_or(Ok(())).and_then(|()| server.outbox.publish(topic, &key, message, origin));
        if may_be_new
            && matches!(published, Err(Unfit::Schema(_)))
            && let Some(validator) = server.broker().writer().validator(topic)
        {
            return Ok(Stored::NeedsVerdict(Box::pin(server.validate(validator, &key, message))));
        }
        let commit = published.map_err(|error| {
            let why = match error {
                Unfit::Schema(_) => error.why(&format!("a message to {:?}", message.topic)),
                Unfit::TooLarge(_) | Unfit::Undeliverable(_) => error.why("a message"),
            };
            (error.refused_for(), (error.reason(), why))
        })?;
        if has_receipt {
            session.receipts.add(message.id, commit.clone());
            session.recount();
            hub.mark_dirty(self.session);
        }
        server.broker().metrics().mqtt.received.add(1);
        Ok(Stored::Done(Some(commit)))
    }

    /// Notes the alias of a message. Returns its index if it stands for the topic.
    fn follow_alias(&mut self, message: &Publish<'_>) -> Result<Option<usize>, Ending> {
        let Some(alias) = message.properties.topic_alias else {
            let why = "a message has neither a topic nor an alias";
            return if message.topic.is_empty() {
                Err(Ending::Refused(Reason::PROTOCOL_ERROR, why.into()))
            } else {
                Ok(None)
            };
        };
        if !(1..=ALIASES_MAX).contains(&alias) {
            let why = format!("a topic alias must be from 1 to {ALIASES_MAX}");
            return Err(Ending::Refused(Reason::TOPIC_ALIAS_INVALID, why.into()));
        }
        let at = usize::from(alias - 1);
        let known = self.aliases.get(at).map_or("", |topic| topic);
        if message.topic.is_empty() {
            let unknown = Ending::Refused(Reason::PROTOCOL_ERROR, "the topic alias is unknown".into());
            return if known.is_empty() { Err(unknown) } else { Ok(Some(at)) };
        }
        if message.topic != known {
            check_name(message.topic)?;
            if message.topic.len() > known.len()
                && !self.server.memory.has_space(Use::Clients, message.topic.len())
            {
                let why = format!("there is no memory for another topic alias; {RAISE_BUDGET}");
                self.server.broker().failures().refused_request("adding an MQTT topic alias", &why);
                return Err(Ending::Refused(Reason::QUOTA_EXCEEDED, why.into()));
            }
            self.aliases.resize(self.aliases.len().max(at + 1), Box::default());
            self.aliases[at] = message.topic.into();
            self.recount();
        }
        Ok(None)
    }
}
