//! Moves sessions between the hub and the index. A session is *parked* as soon as its connection has ended and the journal has
//! saved that. It returns for its next connection, its will, its end, or an operator.
//!
//! Invariant: sessions move only under the lock of the index. So its holder finds each one in exactly one place.

use std::{sync::Arc, time::Duration};

use ottla_records::{Offset, TimestampMs};
use tokio::time::sleep;

use crate::{
    backlog::Positions,
    commit::Commit,
    hub::{SavedSession, SessionId, Subscription, watched_hashes},
    index::{Database, IndexError, IndexGuard, ParkedSession},
    memory::Memory,
    server::Server,
    session_format,
};

/// One read returns at most this many sessions, and stops at this many bytes.
pub(crate) const SESSIONS_AT_ONCE: u32 = 100;
const BYTES_AT_ONCE: usize = 256 << 10;
/// The interval of the search for sessions that are due.
const DUE_INTERVAL: Duration = Duration::from_millis(250);

impl Server {
    /// Parks those of these sessions that have no connection. The journal has just saved them, at these positions.
    pub(crate) async fn park(&self, saved: &[(SessionId, u64)], saved_at: &Positions) {
        if *self.network.stopping.borrow()
            || !saved.iter().any(|(id, token)| self.hub.borrow().may_park(*id, *token))
        {
            return;
        }
        let mut index = self.index.lock().await;
        let parked: Arc<[ParkedSession]> = {
            let hub = &mut *self.hub.borrow_mut();
            let positions = hub.current_positions();
            let park = |(id, token): &(SessionId, u64)| {
                let parked = hub.may_park(*id, *token).then(|| hub.encode_parked(*id, &positions))?;
                hub.park(*id, saved_at);
                Some(parked)
            };
            saved.iter().filter_map(park).collect()
        };
        let copy = parked.clone();
        if let Err(error) = index.run(move |db| db.park(&copy)).await {
            self.broker().failures().failed("moving MQTT sessions to the disk", &error);
            parked.iter().for_each(|session| _ = self.unpark(&mut index, session, |_| {}));
        }
    }

    /// Brings a session into the hub if it is parked. It stays there until the caller waits again.
    pub(crate) async fn fetch_session(&self, key: &str) -> Result<(), IndexError> {
        let is_known =
            || self.hub.borrow().parked.sessions == 0 || self.hub.borrow().sessions.find(key).is_some();
        if is_known() {
            return Ok(());
        }
        let (mut index, keys) = (self.index.lock().await, vec![key.to_owned()]);
        if !is_known()
            && let Some(session) = index.run(move |db| read_sessions(db, &keys)).await?.pop()
        {
            self.unpark(&mut index, &session, |_| {});
        }
        Ok(())
    }

    /// Publishes the wills of parked sessions and ends those sessions when that is due, for ever.
    pub(crate) async fn keep_deadlines(&self) {
        loop {
            if let Err(error) = self.count_downtime().await {
                self.broker().failures().failed("ending MQTT sessions", &error);
            }
            let now = self.hub.borrow().now();
            // A journal that cannot save must not collect more and more changes.
            let may_fetch = self.hub.borrow().changes.ended.len() < 10_000;
            if may_fetch && self.index.summary().next_due.is_some_and(|due| due <= now) {
                match self.fetch_due(|_| {}).await {
                    Ok(_) => {
                        let saved = self.hub.borrow().changes.save_now();
                        Commit::all(vec![saved.clone()]).await;
                        if saved.outcome() == Some(true) {
                            continue;
                        }
                    }
                    Err(error) => self.broker().failures().failed("ending MQTT sessions", &error),
                }
            }
            sleep(DUE_INTERVAL).await;
        }
    }

    /// Brings some due sessions into the hub, and meets their deadlines. Returns whether there were any.
    pub(crate) async fn fetch_due(&self, adjust: impl Fn(&mut SavedSession)) -> Result<bool, IndexError> {
        let (mut index, now) = (self.index.lock().await, self.hub.borrow().now());
        let due = read_due(&mut index, now).await?;
        for session in &due {
            if let Some(id) = self.unpark(&mut index, session, &adjust) {
                let hub = &mut *self.hub.borrow_mut();
                hub.sessions[id].change_all_parts();
                hub.save_soon(id);
                hub.meet_deadline(id);
            }
        }
        self.publish_wills();
        Ok(!due.is_empty())
    }

    pub(crate) fn unpark(
        &self,
        index: &mut IndexGuard<'_>,
        parked: &ParkedSession,
        adjust: impl Fn(&mut SavedSession),
    ) -> Option<SessionId> {
        index.note_unparked(&parked.key);
        let mut saved = decode(parked, &self.memory)?;
        adjust(&mut saved);
        Some(self.hub.borrow_mut().unpark(saved))
    }
}

/// Some sessions that are due at this time.
pub(crate) async fn read_due(
    index: &mut IndexGuard<'_>,
    now: TimestampMs,
) -> Result<Vec<ParkedSession>, IndexError> {
    index.run(move |db| read_sessions(db, &db.due_keys(now, SESSIONS_AT_ONCE)?)).await
}

/// The first of these sessions, each with the records that the index has for its filters.
pub(crate) fn read_sessions(db: &Database, keys: &[String]) -> rusqlite::Result<Vec<ParkedSession>> {
    let mut sessions = read_without_matches(db, keys)?;
    let memory = Memory::new(0);
    for parked in &mut sessions {
        let Some(saved) = decode(parked, &memory) else { continue };
        for hash in watched_hashes(&saved.subscriptions) {
            let mut matches = db.matches(hash)?;
            matches.clip(|log| saved.seen.get(log).unwrap_or(Offset::ZERO)..Offset(i64::MAX));
            parked.matches.merge(&matches);
        }
    }
    Ok(sessions)
}

/// The first of these sessions.
pub(crate) fn read_without_matches(db: &Database, keys: &[String]) -> rusqlite::Result<Vec<ParkedSession>> {
    let mut sessions = Vec::new();
    let mut bytes = 0;
    for key in keys {
        let Some(session) = db.session(key)? else { continue };
        bytes += session.bytes();
        sessions.push(session);
        if bytes >= BYTES_AT_ONCE {
            break;
        }
    }
    Ok(sessions)
}

/// `None` if a repair of the journal has left only parts of the session.
pub(crate) fn decode(parked: &ParkedSession, memory: &Memory) -> Option<SavedSession> {
    let mut saved = session_format::decode_session(&parked.key, &parked.value, memory)?;
    let session = &mut saved.session;
    session.left_at = (!session.is_group()).then_some(parked.left_at);
    session.queue.backlog.merge(&parked.matches);
    let parts = parked.parts.iter().filter_map(|(_, value)| session_format::decode_subscriptions(value));
    for (token, subscriptions) in parts.filter(|_| session.is_persistent()) {
        let has_ended = token == session_format::part_token(session, true);
        if has_ended || token == session.token {
            saved.subscriptions.extend(subscriptions.into_iter().map(|it| Subscription { has_ended, ..it }));
        }
    }
    Some(saved)
}
