//! Restores the hub at a start: from the journal, and from the records after its checkpoint.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{Log, ReadError};

use super::format::{self, CHECKPOINT, RETAINED, SESSION, SavedSession};
use crate::{
    follower::Purpose,
    hub::{Hub, SessionId, Stage, Turn},
    memory::{Memory, Use},
    page::{PageRequest, read_page},
    record::{Origin, Place},
    server::{Server, StartError},
};

/// How many bytes of the journal are decoded at a time.
const PAGE_BYTES: usize = 8 << 20;

/// The journal at a start.
#[derive(Clone, Default)]
pub(crate) struct Stored {
    /// The last value of each key. All of them can be decoded.
    values: BTreeMap<String, Vec<u8>>,
    /// The ends of the routed logs, before any client has written. A repair can have moved one before the saved places.
    ends: BTreeMap<LogId, Offset>,
}

impl Stored {
    pub(crate) async fn read(log: &Arc<dyn Log>, ends: BTreeMap<LogId, Offset>) -> Result<Self, StartError> {
        let (bounds, mut stored) = (log.bounds(), Self { ends, ..Self::default() });
        let mut offsets = bounds.log_start..bounds.high_watermark;
        while !offsets.is_empty() {
            let request =
                PageRequest { offsets: offsets.clone(), is_committed: false, bytes_max: PAGE_BYTES };
            let page = read_page(log, request, |record| {
                Some((str::from_utf8(record.key?).ok()?.to_owned(), record.value.map(<[u8]>::to_vec)))
            });
            let page = page.await?;
            if page.skipped > 0 {
                return Err(StartError::Unreadable(format!("after offset {}", offsets.start)));
            }
            for (key, value) in page.items {
                match value {
                    Some(value) => stored.values.insert(key, value),
                    None => stored.values.remove(&key),
                };
            }
            offsets.start = page.next;
        }
        let memory = Memory::new(0);
        let is_valid = |key: &str, value| match (key.strip_prefix(SESSION), key.strip_prefix(RETAINED)) {
            (Some(key), _) => format::decode_session(key, value, &memory).is_some(),
            (_, Some(topic)) => format::decode_retained(topic, value).is_some(),
            _ => key == CHECKPOINT && format::decode_checkpoint(value).is_some(),
        };
        if let Some((key, _)) = stored.values.iter().find(|(key, value)| !is_valid(key, value)) {
            return Err(StartError::Unreadable(format!("with the key {key:?}")));
        }
        Ok(stored)
    }

    /// Moves a place back to the end of its log. Returns whether its record is lost. New records will get its offset.
    fn clamp(&self, place: &mut Place) -> bool {
        let end = self.ends.get(&place.log).copied().unwrap_or(Offset(i64::MAX));
        place.offset = place.offset.min(end);
        place.offset == end
    }

    /// Clamps all places of a session, and drops the entries whose records are lost. Returns whether any has changed.
    fn clamp_session(&self, saved: &mut SavedSession) -> bool {
        let (queue, mut has_changed) = (&mut saved.session.queue, false);
        let since = saved.subscriptions.iter_mut().flat_map(|subscription| &mut subscription.since);
        for place in since.chain(&mut queue.behind).chain(&mut saved.saved_at) {
            let before = *place;
            has_changed |= self.clamp(place) && *place != before;
        }
        queue.entries.retain_mut(|entry| {
            let is_lost = entry.stage != Stage::Release && self.clamp(&mut entry.place);
            has_changed |= is_lost;
            !is_lost || entry.give_up()
        });
        has_changed
    }
}

impl Server {
    /// Brings the hub to the end of the logs, and saves that.
    pub(crate) async fn restore(&self, stored: Stored) {
        let checkpoint =
            stored.values.get(CHECKPOINT).and_then(|it| format::decode_checkpoint(it)).unwrap_or_default();
        self.find_logs(|topic| checkpoint.iter().any(|(known, _)| **known == *topic));
        for (_, saved) in checkpoint {
            let mut place = saved;
            stored.clamp(&mut place);
            self.hub.borrow_mut().positions.entry(place.log).and_modify(|position| {
                (position.next, position.saved) = (place.offset, Some(saved.offset));
            });
        }
        let publishers = self.hub.borrow_mut().install_stored(stored);
        let mut turn = Turn::default();
        for log in self.all_logs() {
            let replayed = async {
                self.recover_receipts(log, &publishers).await?;
                // Kafka's clients may be writing already.
                let end = self.log(log).map_or(Offset::ZERO, |(log, _)| log.bounds().last_stable);
                while self.log(log).is_some_and(|(_, next)| next < end)
                    && self.advance(log, &mut turn).await?
                {}
                Ok::<_, ReadError>(())
            };
            if let Err(error) = replayed.await {
                tracing::error!(
                    "MQTT may repeat or miss messages, because their records cannot be read: {error}"
                );
            }
        }
        self.hub.borrow_mut().finish_replay();
        self.publish_wills();
        self.checkpoint().await;
    }

    /// Finds the QoS 2 messages that were published after the checkpoint. An open transaction must not hide them.
    async fn recover_receipts(
        &self,
        id: LogId,
        publishers: &HashMap<u64, (SessionId, u64)>,
    ) -> Result<(), ReadError> {
        let Some((log, next)) = self.log(id).filter(|_| !publishers.is_empty()) else { return Ok(()) };
        let mut offsets = next..log.bounds().high_watermark;
        while !offsets.is_empty() {
            let page = self.read(id, offsets.clone(), Purpose::Receipts).await?;
            offsets.start = page.next;
            for Origin { session, packet } in page.items.into_iter().map(|message| message.origin) {
                let Some((&(session, saved_next), (number, packet_id))) =
                    session.and_then(|it| publishers.get(&it)).zip(packet)
                else {
                    continue;
                };
                let hub = &mut *self.hub.borrow_mut();
                hub.sessions[session].receipts.recover(number, packet_id, saved_next);
                hub.mark_dirty(session);
            }
        }
        Ok(())
    }
}

impl Hub {
    /// Adds the stored sessions and messages. Returns the clients by their tokens, each with the next number of its receipts.
    fn install_stored(&mut self, mut stored: Stored) -> HashMap<u64, (SessionId, u64)> {
        let (mut publishers, mut subscriptions) = (HashMap::new(), Vec::new());
        let (now, wall) = (self.now(), self.clock.wall());
        for (key, value) in std::mem::take(&mut stored.values) {
            if let Some(mut message) =
                key.strip_prefix(RETAINED).and_then(|it| format::decode_retained(it, &value))
            {
                let is_lost = stored.clamp(&mut message.place);
                // No log has this id.
                message.place.log = if is_lost { LogId(0) } else { message.place.log };
                let topic = self.retained.insert(message.share(&self.memory, Use::Retained));
                self.changes.retained.extend(is_lost.then_some(topic));
            }
            let saved =
                key.strip_prefix(SESSION).and_then(|key| format::decode_session(key, &value, &self.memory));
            let Some(mut saved) = saved else { continue };
            let has_changed = stored.clamp_session(&mut saved);
            let SavedSession { mut session, subscriptions: own, saved_at } = saved;
            // A client that was connected has left with the crash, whose time is unknown.
            let absence = session.left_at.map(|left_at| wall.0.saturating_sub(left_at.0).max(0));
            session.left_at = (!session.is_group()).then(|| TimestampMs(now.0 - absence.unwrap_or(0)));
            let (token, next, is_client) = (session.token, session.receipts.next, !session.is_group());
            let id = self.sessions.insert(session);
            publishers
                .extend((is_client && self.sessions[id].is_persistent()).then_some((token, (id, next))));
            self.saved_at.extend((!saved_at.is_empty()).then_some((id, saved_at)));
            subscriptions.push((id, own));
            if absence.is_none() || has_changed {
                self.mark_dirty(id);
            }
        }
        // The groups must exist before their members join.
        for (id, own) in subscriptions {
            own.into_iter().for_each(|subscription| self.install(id, subscription));
        }
        publishers
    }

    fn finish_replay(&mut self) {
        self.saved_at = HashMap::new();
        self.end_empty_groups();
        for id in self.sessions.ids() {
            if let Some(session) = self.sessions.get_mut(id) {
                session.receipts.update();
                self.meet_deadline(id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_mqtt_protocol::QoS;
    use ottla_storage::ManualClock;

    use super::*;
    use crate::{
        hub::{Entry, Session},
        record::Message,
    };

    #[test]
    fn places_beyond_a_repaired_log_do_not_hide_or_name_its_new_records() {
        let (memory, at) = (Memory::new(1 << 20), |offset| Place { log: LogId(1), offset: Offset(offset) });
        let mut session = Session::new("u\0c".into(), 1, &memory);
        (session.expiry, session.queue.behind) = (60, vec![at(9)]);
        let entries = [(4, 1), (5, 2), (6, 0)]
            .map(|(offset, id)| Entry { id, ..Entry::new(at(offset), None, QoS::ExactlyOnce, false) });
        let (topic, body, origin) = ("t".into(), Box::from(*b"on"), Origin::default());
        let retained = Message {
            place: at(7),
            topic,
            body,
            payload_at: 0,
            qos: QoS::AtLeastOnce,
            retain: true,
            expires: None,
            origin,
        };
        let values = [
            (format!("{SESSION}u\0c"), format::encode_session(&session, None, &entries.each_ref(), &[])),
            (format!("{RETAINED}t"), format::encode_retained(&retained)),
        ];
        let mut hub = Hub::new(memory, Arc::new(ManualClock::default()), Arc::default());
        hub.install_stored(Stored { values: values.into(), ends: [(LogId(1), Offset(5))].into() });
        let queue = &hub.sessions[hub.sessions.find("u\0c").unwrap()].queue;
        assert_eq!(
            Vec::from_iter(queue.entries.iter().map(|it| (it.id, it.stage))),
            [(1, Stage::Publish), (2, Stage::Release)]
        );
        assert_eq!(queue.behind, [at(5)]);
        assert_eq!(hub.retained.get("t").unwrap().payload(), b"on");
        assert!(
            hub.dispatch(
                Message { place: at(5), body: Box::from(*b"off"), ..retained },
                &mut Turn::default()
            )
            .is_ok()
        );
        assert_eq!(hub.retained.get("t").unwrap().payload(), b"off");
    }
}
