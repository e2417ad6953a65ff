//! Restores the hub at a start: from the journal, and from the records after its checkpoint.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{Log, ReadError, Storage};

use super::format::{self, CHECKPOINT, RETAINED, SESSION, SavedSession};
use crate::{
    hub::{Hub, SessionId, Turn},
    memory::{Memory, Use},
    page::{PageRequest, read_page},
    record::Origin,
    server::{Server, StartError},
};

/// How many bytes of the journal are decoded at a time.
const PAGE_BYTES: usize = 8 << 20;

/// The last value of each key in the journal. All of them can be decoded.
#[derive(Clone, Default)]
pub(crate) struct Stored(BTreeMap<String, Vec<u8>>);

impl Stored {
    pub(crate) async fn read<L: Log>(log: &Arc<L>) -> Result<Self, StartError> {
        let (bounds, mut stored) = (log.bounds(), Self::default());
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
                    Some(value) => stored.0.insert(key, value),
                    None => stored.0.remove(&key),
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
        if let Some((key, _)) = stored.0.iter().find(|(key, value)| !is_valid(key, value)) {
            return Err(StartError::Unreadable(format!("with the key {key:?}")));
        }
        Ok(stored)
    }
}

impl<S: Storage> Server<S> {
    /// Brings the hub to the end of the logs, and saves that.
    pub(crate) async fn restore(&self, stored: Stored) {
        let checkpoint =
            stored.0.get(CHECKPOINT).and_then(|it| format::decode_checkpoint(it)).unwrap_or_default();
        self.find_logs(|topic| checkpoint.iter().any(|(known, _)| **known == *topic));
        for (_, place) in checkpoint {
            // A repair can shorten a log.
            let Some((log, _)) = self.log(place.log) else { continue };
            self.hub.borrow_mut().positions.entry(place.log).and_modify(|position| {
                (position.next, position.saved) =
                    (place.offset.min(log.bounds().high_watermark), Some(place.offset));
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
            let page = self.read(id, offsets.clone(), false).await?;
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
    fn install_stored(&mut self, stored: Stored) -> HashMap<u64, (SessionId, u64)> {
        let (mut publishers, mut subscriptions) = (HashMap::new(), Vec::new());
        let (now, wall) = (self.now(), self.clock.wall());
        for (key, value) in stored.0 {
            if let Some(message) =
                key.strip_prefix(RETAINED).and_then(|it| format::decode_retained(it, &value))
            {
                self.retained.insert(message.share(&self.memory, Use::Retained));
            }
            let saved =
                key.strip_prefix(SESSION).and_then(|key| format::decode_session(key, &value, &self.memory));
            let Some(SavedSession { mut session, subscriptions: own, saved_at }) = saved else { continue };
            // A client that was connected has left with the crash, whose time is unknown.
            let absence = session.left_at.map(|left_at| wall.0.saturating_sub(left_at.0).max(0));
            session.left_at = (!session.is_group()).then(|| TimestampMs(now.0 - absence.unwrap_or(0)));
            let (token, next, is_client) = (session.token, session.receipts.next, !session.is_group());
            let id = self.sessions.insert(session);
            publishers
                .extend((is_client && self.sessions[id].is_persistent()).then_some((token, (id, next))));
            self.saved_at.extend((!saved_at.is_empty()).then_some((id, saved_at)));
            subscriptions.push((id, own));
            if absence.is_none() {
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
