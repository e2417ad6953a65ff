//! Restores the hub at a start: from the index that the journal has filled, and from the records after its checkpoint.

use std::{collections::HashMap, error::Error, time::Duration};

use ottla_records::{LogId, Offset};
use ottla_storage::{
    ReadError,
    conditions::{Case, catalogue::SKIPPED_RECORDS},
};
use tokio::time::sleep;

use super::{LogEnds, load::BEFORE_REPLAY};
use crate::{
    follower::Purpose,
    format::{self, Followed},
    hub::{Hub, SavedSession, SessionId, WorkSinceYield},
    index::IndexError,
    parking::{SESSIONS_AT_ONCE, decode, read_due, read_without_matches},
    record::Origin,
    route_history::RouteHistory,
    server::Server,
};

/// The pause before another attempt to build the index, to read the records, or to save the routes.
const LOAD_PAUSE: Duration = Duration::from_secs(5);

/// The clients by their tokens, each with the next number of its receipts.
type Publishers = HashMap<u64, (SessionId, u64)>;

impl Server {
    /// Fills index and hub from the journal. Most likely a failure means a full disk, so a single broker tries until there is space.
    pub(crate) async fn restore(&self, ends: &LogEnds) -> Result<Publishers, Box<dyn Error>> {
        loop {
            match self.try_restore(ends).await {
                Ok(publishers) => return Ok(publishers),
                Err(error) if self.broker().capabilities().moves_shards => return Err(error),
                Err(error) => self
                    .broker()
                    .failures()
                    .failed("starting MQTT", &format_args!("{error}; clients must wait")),
            }
            self.hub.replace(Self::new_hub(self.broker(), &self.memory));
            sleep(LOAD_PAUSE).await;
        }
    }

    /// Brings the hub to the end of the logs, and saves that.
    pub(crate) async fn replay(&self, publishers: Publishers, ends: &LogEnds) {
        let mut work = WorkSinceYield::default();
        self.hub.borrow_mut().retained.replayed = (self.all_logs().len() > 1).then(HashMap::new);
        let logs = Vec::from_iter(self.all_logs());
        for (at, &log) in logs.iter().enumerate() {
            self.prepare_reads(&logs, at);
            let mut replay = async || {
                self.recover_receipts(log, &publishers).await?;
                // Kafka's clients may be writing already.
                let end = self.log(log).map_or(Offset::ZERO, |(log, _)| log.bounds().last_stable);
                while self.log(log).is_some_and(|(_, next)| next < end)
                    && self.advance(log, &mut work).await?
                {}
                Ok::<_, ReadError>(())
            };
            while let Err(error) = replay().await {
                // Unlike a disk, a bucket fails for a while and then works again.
                if !self.broker().capabilities().moves_shards
                    || !matches!(error, ReadError::Failed(_) | ReadError::Moved)
                {
                    let why = format!(
                        "MQTT may repeat or miss messages, because their records cannot be read: {error}"
                    );
                    self.broker()
                        .conditions()
                        .raise(&SKIPPED_RECORDS, Case::of_log(&self.log_name(log), &why));
                    break;
                }
                self.broker().failures().failed("starting MQTT", &format_args!("{error}; clients must wait"));
                sleep(LOAD_PAUSE).await;
            }
        }
        self.hub.borrow_mut().finish_replay();
        self.publish_wills();
        // After a failure, the running server ends the other sessions.
        while let Ok(true) = self.fetch_due(|saved| _ = ends.clamp_session(saved)).await {
            let saved = self.hub.borrow().changes.next.clone();
            self.write(&mut None).await;
            if saved.outcome() != Some(true) {
                break;
            }
        }
        self.checkpoint().await;
    }

    /// After a change of routes, waits until a checkpoint has saved them. Otherwise the next start could skip the messages that
    /// clients publish now.
    pub(crate) async fn confirm_routes(&self, saved: Option<&RouteHistory>) {
        let current = &self.route_history.current;
        let Some(former) = saved.map(|saved| &saved.current).filter(|former| *former != current) else {
            return;
        };
        let advice = if self.broker().capabilities().moves_shards {
            " All brokers need the same routes; `ottla doctor` compares them."
        } else {
            ""
        };
        // No condition: the operator has changed the routes, and no message is lost.
        tracing::warn!(
            "the MQTT routes change. Until now: {former}. From now on: {current}. Sessions keep their messages.{advice}"
        );
        while self.hub.borrow().unsaved_routes.is_some() {
            self.broker()
                .failures()
                .failed("starting MQTT", &"the new routes cannot be saved; clients must wait");
            sleep(LOAD_PAUSE).await;
            self.checkpoint().await;
        }
    }

    async fn try_restore(&self, ends: &LogEnds) -> Result<Publishers, Box<dyn Error>> {
        let checkpoint = self.load(ends).await?;
        self.hub.borrow_mut().retained.may_exist = self.index.summary().retained > 0;
        self.find_logs(|topic| checkpoint.iter().any(|known| *known.topic == *topic));
        for Followed { next: saved, checked_from, .. } in checkpoint {
            let mut next = saved;
            ends.clamp(&mut next);
            self.hub.borrow_mut().positions.entry(next.log).and_modify(|it| {
                it.next = next.offset;
                it.saved = Some(saved.offset);
                it.checked_from = checked_from;
            });
        }
        let publishers = self.install_needed(ends).await?;
        self.watch_parked(ends).await?;
        Ok(publishers)
    }

    /// Moves the sessions that the replay needs into the hub. All of them were in memory when the broker stopped.
    async fn install_needed(&self, ends: &LogEnds) -> Result<Publishers, IndexError> {
        let (mut index, mut needed) = (self.index.lock().await, Vec::<SavedSession>::new());
        loop {
            let due = read_due(&mut index, BEFORE_REPLAY).await?;
            if due.is_empty() {
                break;
            }
            due.iter().for_each(|parked| index.note_unparked(&parked.key));
            needed.extend(due.iter().filter_map(|parked| decode(parked, &self.memory)));
        }
        needed.sort_by_key(|saved| !saved.session.is_group());
        let hub = &mut *self.hub.borrow_mut();
        let mut publishers = Publishers::new();
        for mut saved in needed {
            let has_changed = ends.clamp_session(&mut saved);
            let seen = saved.seen.clone();
            let id = hub.install_saved(saved);
            hub.saved_at.insert(id, seen);
            let session = &mut hub.sessions[id];
            if has_changed {
                session.change_all_parts();
            }
            let is_publisher = !session.is_group() && session.is_persistent();
            publishers.extend(is_publisher.then_some((session.token, (id, session.receipts.next))));
        }
        Ok(publishers)
    }

    /// Watches the filters of all other sessions. One that a repair has changed becomes due, so that it is saved again.
    async fn watch_parked(&self, ends: &LogEnds) -> Result<(), IndexError> {
        let (mut index, mut from) = (self.index.lock().await, String::new());
        loop {
            let sessions = index
                .run(move |db| read_without_matches(db, &db.session_keys(&from, SESSIONS_AT_ONCE)?))
                .await?;
            let Some(last) = sessions.last() else { return Ok(()) };
            from = format!("{}\0", last.key);
            let mut changed = Vec::new();
            for parked in sessions {
                let hub = &mut *self.hub.borrow_mut();
                if let Some(mut saved) = decode(&parked, &self.memory) {
                    hub.watch(&saved.subscriptions);
                    changed.extend(ends.clamp_session(&mut saved).then_some(parked.key));
                } else {
                    index.note_unparked(&parked.key);
                    hub.changes.ended.extend(
                        parked.parts.iter().map(|(part, _)| format::subscriptions_key(&parked.key, *part)),
                    );
                }
            }
            if !changed.is_empty() {
                let now = self.hub.borrow().now();
                index.run(move |db| db.set_due(changed, now)).await?;
            }
        }
    }

    /// Finds the QoS 2 messages that were published after the checkpoint. An open transaction must not hide them.
    async fn recover_receipts(&self, id: LogId, publishers: &Publishers) -> Result<(), ReadError> {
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
    fn finish_replay(&mut self) {
        self.saved_at = HashMap::new();
        self.retained.replayed = None;
        self.end_empty_groups();
        for id in self.sessions.ids() {
            if let Some(session) = self.sessions.get_mut(id) {
                session.receipts.update();
                self.meet_deadline(id);
            }
        }
    }
}
