//! A client's subscriptions, and the messages that it gets.

use ottla_mqtt_protocol::{
    Ack, Filters, Options, Property, Reason, RetainHandling, Version,
    encode::{self, PublishHead},
    names,
};

use super::{Client, Flow, output::Output};
use crate::{
    hub::{Ending, Entry, Hub, Stage},
    record::Message,
};

/// Messages are added to the output up to this length. While memory is short, one at a time.
const OUTPUT_BYTES: usize = 32 << 10;
/// The most entries that are handled without a break.
const ENTRIES_AT_ONCE: usize = 2000;
/// The largest packet of the protocol.
const PACKET_BYTES_MAX: usize = 1 << 28;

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
        let server = self.server.clone();
        // Otherwise, the subscription would get earlier messages, and would miss those that are retained.
        if !self.has_paused {
            return Ok(Flow::Wait(Box::pin(async move { server.settle().await })));
        }
        let hub = &mut *server.hub.borrow_mut();
        let reasons =
            filters.map(|(text, options)| match self.add_subscription(hub, text, options, identifier) {
                Ok(()) => Reason(options.qos as u8),
                Err(reason) => reason,
            });
        let reasons = Vec::from_iter(reasons);
        encode::suback(output.after(hub.save_if_persistent(self.session)), self.version, id, &reasons);
        self.note_subscriptions(hub);
        Ok(Flow::Done)
    }

    pub(super) fn unsubscribe(&mut self, id: u16, filters: Filters<'_>, output: &mut Output) {
        let server = self.server.clone();
        let hub = &mut *server.hub.borrow_mut();
        let reasons = Vec::from_iter(filters.map(|(text, _)| match hub.unsubscribe(self.session, text) {
            true => Reason::SUCCESS,
            false => Reason::NO_SUBSCRIPTION_EXISTED,
        }));
        encode::unsuback(output.after(hub.save_if_persistent(self.session)), self.version, id, &reasons);
        self.note_subscriptions(hub);
    }

    /// Caches whether any subscription has No Local or an identifier.
    pub(super) fn note_subscriptions(&mut self, hub: &Hub) {
        let subscriptions = &hub.sessions[self.session].subscriptions;
        self.has_no_local = subscriptions.iter().any(|it| it.options.no_local);
        self.has_identifiers = subscriptions.iter().any(|it| it.identifier.is_some());
    }

    /// Adds waiting messages to the output. Returns whether there may be more as soon as the output is written.
    pub(super) fn deliver(&self, output: &mut Output) -> bool {
        let server = self.server.clone();
        let hub = &mut *server.hub.borrow_mut();
        let has_scanned = hub.continue_scan(self.session);
        let limit = if server.memory.is_short() { 1 } else { OUTPUT_BYTES };
        let (mut properties, mut handled) = (Vec::new(), 0);
        while output.len() < limit && handled < ENTRIES_AT_ONCE {
            let Some(entry) = hub.next_entry(self.session).cloned() else {
                return hub.sessions[self.session].has_scans() && (has_scanned || handled > 0);
            };
            self.send(hub, entry, &mut properties, output);
            handled += 1;
        }
        true
    }

    fn add_subscription(
        &self,
        hub: &mut Hub,
        text: &str,
        options: Options,
        identifier: Option<u32>,
    ) -> Result<(), Reason> {
        let (group, filter) = names::split_shared(text).ok_or(Reason::TOPIC_FILTER_INVALID)?;
        if !self.server.may_subscribe(&self.identity, filter) {
            return Err(Reason::NOT_AUTHORIZED);
        }
        let is_new = hub.subscribe(self.session, text, options, identifier).inspect_err(|_| {
            let why = "its session has too many, or memory.budget is used up";
            self.server.broker().notices().failed("adding an MQTT subscription", &why);
        })?;
        let is_wanted = options.retain_handling == RetainHandling::Send
            || (options.retain_handling == RetainHandling::SendIfNew && is_new);
        if is_wanted && group.is_none() {
            hub.begin_scan(self.session, filter, options.qos);
        }
        Ok(())
    }

    /// Sends or skips the next entry. `properties` is a buffer.
    fn send(&self, hub: &mut Hub, entry: Entry, properties: &mut Vec<u8>, output: &mut Output) {
        let Some(message) = entry.message.clone().filter(|_| entry.stage != Stage::Release) else {
            let (id, saved) = hub.mark_sent(self.session);
            return encode::ack(output.after(saved), self.version, Ack::PubRel, id, Reason::SUCCESS);
        };
        // A message that was sent before does not expire any more.
        let left_ms = message.expires.map(|expires| expires.0.saturating_sub(hub.clock.wall().0));
        let has_expired = entry.id == 0 && left_ms.is_some_and(|left| left <= 0);
        properties.clear();
        let from = if self.version == Version::V5 { 0 } else { message.payload_at };
        if self.version == Version::V5 {
            let seconds = left_ms
                .map(|left| u32::try_from(left.max(0).cast_unsigned().div_ceil(1000)).unwrap_or(u32::MAX));
            seconds.into_iter().for_each(|seconds| Property::MessageExpiry(seconds).encode(properties));
            self.add_identifiers(hub, &entry, &message, properties);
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
            self.server.broker().notices().failed("serving a member of a shared subscription", &why);
            return hub.expel(group, self.session);
        }
        if has_expired
            || !is_allowed
            || head.packet_len(self.version) > self.packet_bytes_max.min(PACKET_BYTES_MAX)
        {
            counters.dropped.add(1);
            return hub.skip(self.session);
        }
        let saved;
        (head.id, saved) = hub.mark_sent(self.session);
        head.encode(output.after(saved), self.version);
        output.add_body(message, from);
        counters.sent.add(1);
    }

    fn add_identifiers(&self, hub: &Hub, entry: &Entry, message: &Message, properties: &mut Vec<u8>) {
        let session = &hub.sessions[self.session];
        let subscriptions = session.subscriptions.iter().take_while(|_| self.has_identifiers);
        // A new subscription gets retained messages whoever has published them.
        let is_local = entry.stage == Stage::Publish && message.origin.session == Some(session.token);
        let matching = subscriptions.filter(|it| {
            it.group == entry.group
                && !(it.options.no_local && is_local)
                && (it.group.is_some() || names::matches(&it.text, &message.topic))
        });
        matching
            .filter_map(|it| it.identifier)
            .for_each(|id| Property::SubscriptionId(id).encode(properties));
    }
}
