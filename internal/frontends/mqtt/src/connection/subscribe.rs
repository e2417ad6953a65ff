//! A client's subscriptions, and the messages that it gets.

use std::time::Duration;

use ottla_budget::RAISE_BUDGET;
use ottla_mqtt_protocol::{
    Ack, Filters, Property, QoS, Reason, RetainHandling, Version,
    encode::{self, PublishHead},
    names,
};
use ottla_storage::conditions::catalogue::UNDELIVERED_RECORDS;
use tokio::time::{sleep, timeout};

use super::{Client, Flow, output::Output};
use crate::{
    figures::SYS,
    hub::{Ending, Entry, Hub, PROMPT_MS, Session, Stage, Subscription},
};

/// Messages are added to the output up to this length. While memory is short, one at a time.
const OUTPUT_BYTES: usize = 32 << 10;
/// The most entries that are handled without a break.
const ENTRIES_AT_ONCE: usize = 2000;
/// The most bytes of SUBACK and UNSUBACK besides their codes.
const ANSWER_HEAD_BYTES: usize = 8;
/// The largest packet of the protocol.
const PACKET_BYTES_MAX: usize = 1 << 28;
/// The longest wait of a packet for the retained messages of earlier subscriptions, and the interval of the check.
const RETAINED_WAIT_MAX: Duration = Duration::from_secs(5);
const RETAINED_CHECK: Duration = Duration::from_millis(1);

impl Client {
    pub(super) fn subscribe(
        &mut self,
        id: u16,
        identifier: Option<u32>,
        filters: Filters<'_>,
        output: &mut Output,
    ) -> Result<Flow, Ending> {
        if filters.clone().any(|(text, options)| options.no_local && text.starts_with(names::SHARED)) {
            return Err(Ending::Refused(
                Reason::PROTOCOL_ERROR,
                "a shared subscription cannot have No Local".into(),
            ));
        }
        self.check_filters(filters.clone())?;
        let server = self.server.clone();
        // Otherwise, the subscription would get earlier messages, and would miss those that are retained.
        if !self.has_paused {
            let session = &server.hub.borrow().sessions[self.session];
            let replaces_scan =
                filters.clone().any(|(text, _)| session.active(text).is_some_and(|it| it.is_scanning));
            return Ok(self.wait_for_earlier_messages(replaces_scan));
        }
        let hub = &mut *server.hub.borrow_mut();
        let figures = &mut *server.figures.borrow_mut();
        if filters.clone().any(|(text, _)| text.starts_with(SYS)) {
            server.update_figures(figures, hub);
        }
        let began = hub.share_positions(hub.current_positions());
        let mut reasons = Vec::new();
        for (text, options) in filters {
            let added = self.add_subscription(hub, Subscription::new(text, options, identifier));
            reasons.push(added.err().unwrap_or(Reason(options.qos as u8)));
            if added == Ok(true) {
                hub.begin_scan(self.session, text, &began);
                if text.starts_with(SYS) {
                    figures.offer(hub, self.session, text);
                }
            }
        }
        // Many clients repeat their subscriptions after each CONNECT, and must be able to read on a full disk.
        let is_repeated = !hub.sessions[self.session].has_unsaved_subscription;
        let saved =
            hub.save_if_persistent(self.session).map(|it| if is_repeated { it.or_disk_full() } else { it });
        encode::suback(output.after(saved), self.version, id, &reasons);
        Ok(Flow::Done)
    }

    pub(super) fn unsubscribe(
        &mut self,
        id: u16,
        filters: Filters<'_>,
        output: &mut Output,
    ) -> Result<Flow, Ending> {
        self.check_filters(filters.clone())?;
        // Many clients stop listening at UNSUBACK.
        if !self.has_paused {
            return Ok(self.wait_for_earlier_messages(true));
        }
        let hub = &mut *self.server.hub.borrow_mut();
        let reasons = Vec::from_iter(filters.map(|(text, _)| match hub.unsubscribe(self.session, text) {
            true => Reason::SUCCESS,
            false if !names::is_well_formed(text) => Reason::TOPIC_FILTER_INVALID,
            false => Reason::NO_SUBSCRIPTION_EXISTED,
        }));
        encode::unsuback(output.after(hub.save_if_persistent(self.session)), self.version, id, &reasons);
        Ok(Flow::Done)
    }

    /// Adds waiting messages to the output. Returns whether there may be more as soon as the output is written.
    pub(super) fn deliver(&self, output: &mut Output) -> bool {
        let server = self.server.clone();
        let hub = &mut *server.hub.borrow_mut();
        let limit = if server.memory.is_short() { 1 } else { OUTPUT_BYTES };
        let mut properties = Vec::new();
        let mut handled = 0;
        while output.len() < limit && handled < ENTRIES_AT_ONCE {
            let Some(entry) = hub.next_entry(self.session).cloned() else { return false };
            self.send(hub, entry, &mut properties, output);
            handled += 1;
        }
        true
    }

    /// Pauses until the hub has seen all earlier messages. With `sends_retained`, the client also gets the retained messages
    /// of its subscriptions first, as far as it takes them without an acknowledgement.
    fn wait_for_earlier_messages(&self, sends_retained: bool) -> Flow {
        let server = self.server.clone();
        let session = self.session;
        Flow::Wait(Box::pin(async move {
            let sending = async {
                while sends_retained && server.hub.borrow_mut().is_sending_retained(session) {
                    sleep(RETAINED_CHECK).await;
                }
            };
            let _ = timeout(RETAINED_WAIT_MAX, sending).await;
            server.settle().await;
        }))
    }

    /// Ends the connection if the answer to these filters cannot tell the client what is wrong.
    fn check_filters(&self, mut filters: Filters<'_>) -> Result<(), Ending> {
        if filters.clone().count() + ANSWER_HEAD_BYTES > self.packet_bytes_max {
            let why = "the answer to so many filters exceeds the client's Maximum Packet Size";
            return Err(Ending::Refused(Reason::PACKET_TOO_LARGE, why.into()));
        }
        match filters.find(|(text, _)| self.version != Version::V5 && !names::is_well_formed(text)) {
            Some((text, _)) => {
                Err(Ending::Refused(Reason::TOPIC_FILTER_INVALID, invalid_filter(text).into()))
            }
            None => Ok(()),
        }
    }

    /// Returns whether the subscription gets the retained messages.
    fn add_subscription(&mut self, hub: &mut Hub, mut subscription: Subscription) -> Result<bool, Reason> {
        let text = subscription.text.clone();
        // Many clients ignore the codes of SUBACK. Tools try `#` and `$SYS/#` by default, so a denial raises no condition.
        let refuse = |reason, why: String| {
            self.log_refusal("an MQTT subscription", &why);
            reason
        };
        let (group, filter) = names::split_shared(&text)
            .ok_or_else(|| refuse(Reason::TOPIC_FILTER_INVALID, invalid_filter(&text)))?;
        if !self.server.may_subscribe(&self.identity, filter) {
            return Err(refuse(
                Reason::NOT_AUTHORIZED,
                format!("the user {:?} may not read {filter:?}", self.identity.user()),
            ));
        }
        subscription.options.no_local |= self.is_bridge && group.is_none();
        subscription.options.retain_as_published |= self.is_bridge;
        let Subscription { options, identifier, .. } = subscription;
        let earlier = hub.sessions[self.session].active(&text);
        let is_repeated = earlier.is_some_and(|it| (it.options, it.identifier) == (options, identifier));
        let is_new = hub.subscribe(self.session, subscription).inspect_err(|_| {
            let why = format!("there is no memory for it; {RAISE_BUDGET}");
            self.server.broker().failures().refused_request("adding an MQTT subscription", &why);
        })?;
        hub.sessions[self.session].has_unsaved_subscription |= !is_repeated;
        self.has_no_local |= options.no_local;
        let is_wanted = options.retain_handling == RetainHandling::Send
            || (options.retain_handling == RetainHandling::SendIfNew && is_new);
        Ok(is_wanted && group.is_none())
    }

    /// Sends or skips the next entry. `properties` is a buffer.
    fn send(&self, hub: &mut Hub, entry: Entry, properties: &mut Vec<u8>, output: &mut Output) {
        let Some(message) = entry.message.clone().filter(|_| entry.stage != Stage::Release) else {
            let (id, saved) = hub.mark_sent(self.session);
            return encode::ack(output.after(saved), self.version, Ack::PubRel, id, Reason::SUCCESS);
        };
        let left_ms =
            message.expires.map(|expires| expires.0.saturating_sub(hub.clock.now_for_deadline(expires).0));
        // A message of QoS 2 that was sent before does not expire, because the client may wait for its release.
        let has_expired = (entry.id == 0 || entry.qos == QoS::AtLeastOnce)
            && left_ms.is_some_and(|left| left <= if message.is_prompt { -PROMPT_MS } else { 0 });
        properties.clear();
        let from = if self.version == Version::V5 { 0 } else { message.payload_at };
        if self.version == Version::V5 {
            let seconds = left_ms
                .map(|left| u32::try_from(left.max(0).cast_unsigned().div_ceil(1000)).unwrap_or(u32::MAX));
            seconds.into_iter().for_each(|seconds| Property::MessageExpiry(seconds).encode(properties));
            add_identifiers(&hub.sessions[self.session], &entry, &message.topic, properties);
        }
        let mut head = PublishHead {
            topic: &message.topic,
            qos: entry.qos,
            retain: entry.retain,
            is_duplicate: entry.id != 0,
            id: 0,
            properties,
            more_properties_len: message.payload_at - from,
            payload_len: message.payload().len(),
        };
        let counters = &self.server.broker().metrics().mqtt;
        let is_allowed = self.server.may_receive(&self.identity, &message.topic);
        if let Some(group) = entry.group.filter(|_| !is_allowed) {
            let why = format!(
                "the user {:?} may not read {:?}, so it has left the group",
                self.identity.user(),
                message.topic
            );
            self.log_refusal("a member of a shared subscription", &why);
            return hub.expel(group, self.session);
        }
        if has_expired
            || !is_allowed
            || head.packet_len(self.version) > self.packet_bytes_max.min(PACKET_BYTES_MAX)
        {
            if is_allowed && !has_expired {
                let topic = self.server.config.routes.topic_of(&message.topic);
                let case =
                    self.case(topic, "a message exceeds the maximum packet size of this MQTT subscriber");
                self.server.broker().conditions().raise(&UNDELIVERED_RECORDS, case);
            }
            counters.dropped.add(1);
            return hub.skip(self.session);
        }
        let saved;
        (head.id, saved) = hub.mark_sent(self.session);
        head.encode(output.after(saved), self.version);
        output.add_body(message, from);
        counters.sent.add(1);
    }
}

fn add_identifiers(session: &Session, entry: &Entry, topic: &str, properties: &mut Vec<u8>) {
    let mut add = |identifier| Property::SubscriptionId(identifier).encode(properties);
    match entry.identifier {
        Some(identifier) => add(identifier),
        None if entry.is_for_all => session
            .subscriptions
            .iter()
            .filter_map(|it| it.identifier.filter(|_| names::matches(&it.text, topic)))
            .for_each(add),
        None => {}
    }
}

fn invalid_filter(text: &str) -> String {
    format!("{:?} is not a valid filter", &text[..text.floor_char_boundary(200)])
}
