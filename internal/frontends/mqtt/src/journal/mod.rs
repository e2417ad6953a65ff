//! Saves hub and index in the compacted topic `__mqtt_state`, one batch at a time.
//!
//! A change that a packet promises is saved before that packet is sent. All other changes wait for the next checkpoint: it
//! notes the follower's position, saves what has changed up to then, and ends with that position. A start repeats the records
//! after it.

mod imported;
pub(crate) mod load;
mod restore;

use std::{
    collections::{BTreeSet, VecDeque},
    error::Error,
    mem,
};

use ottla_engine::{CreateError, Reach, records::Origin};
use ottla_mqtt_protocol::QoS;
use ottla_records::{BatchBuilder, NewHeader, NewRecord, TimestampMs};
use ottla_storage::Clock;
use tokio::{
    task::spawn_local,
    time::{Instant, sleep_until},
};

pub use self::imported::imported_logs;
pub(crate) use self::load::{LogEnds, check};
use crate::{
    backlog::Positions,
    commit::Commit,
    format::{self, CHECKPOINT, Followed, ROUTES, SESSION, TIME_HEADER},
    hub::{Hub, SessionId, Subscription, Will, deadline},
    index::{IndexError, ParkedSession, Row},
    record::Location,
    server::Server,
    session_format,
};

/// A batch ends when it has this size. A checkpoint adds as much again.
const BATCH_BYTES: usize = 256 << 10;
/// The same in a cluster, where a batch above 64 KiB needs the bucket. Connections must not fail with the bucket.
const CLUSTER_BATCH_BYTES: usize = 16 << 10;

/// A checkpoint that is being written.
struct Unfinished {
    positions: Vec<Followed>,
    sessions: BTreeSet<SessionId>,
    /// The next changes of the index.
    rows: VecDeque<Row>,
    /// The id of the last change of the index, until all are read.
    last_row: Option<i64>,
}

/// A batch, with the changes to save again if it fails.
struct Batch {
    builder: BatchBuilder,
    now: TimestampMs,
    /// The follower's position at that time.
    seen: Positions,
    /// The keys of sessions and subscriptions that it removes.
    ended: Vec<String>,
    /// The sessions with their tokens.
    sessions: Vec<(SessionId, u64)>,
    parts: Vec<(SessionId, u32)>,
    /// The wills that must be durable before this batch is appended.
    wills: Vec<(Will, Commit)>,
    /// Whether it ends the urgent changes.
    is_last: bool,
    /// Set if the batch ends a checkpoint.
    positions: Option<Vec<Followed>>,
}

impl Server {
    /// Saves changes until `stop` completes. Then it writes a last checkpoint.
    pub(crate) async fn keep_journal(&self, stop: impl Future<Output = ()>) {
        let (wanted, mut stop) = (self.hub.borrow().changes.wanted.clone(), std::pin::pin!(stop));
        let checkpoint_wanted = self.hub.borrow().changes.checkpoint_wanted.clone();
        let mut due = Instant::now() + self.config.checkpoint_interval;
        loop {
            tokio::select! {
                biased;
                () = &mut stop => return self.checkpoint().await,
                () = sleep_until(due) => {
                    self.checkpoint().await;
                    due = Instant::now() + self.config.checkpoint_interval;
                }
                () = checkpoint_wanted.notified() => due = Instant::now(),
                () = wanted.notified() => self.write(&mut None).await,
            }
        }
    }

    /// Writes a checkpoint. Urgent changes do not wait for its end.
    pub(crate) async fn checkpoint(&self) {
        let mut unfinished = None;
        if let Err(error) = self.write_checkpoint(&mut unfinished).await {
            self.broker().failures().failed("saving the state of MQTT", &error);
            self.hub.borrow_mut().abandon(unfinished);
        }
    }

    async fn write_checkpoint(&self, unfinished: &mut Option<Unfinished>) -> Result<(), IndexError> {
        let mut index = self.index.lock().await;
        self.sweep_matches(&mut index).await?;
        let rest = unfinished.insert(self.hub.borrow_mut().begin_checkpoint());
        self.index_retained(&mut index).await?;
        self.index_matches(&mut index).await?;
        rest.last_row = index.run(|db| Ok(db.begin_saving())).await?;
        drop(index);
        // A start does not look at the records before the checkpoint. So their receipts must not be saved as pending.
        Commit::all(self.outbox.pending()).await;
        while let Some(rest) = unfinished {
            if let Some(last) = rest.last_row.filter(|_| rest.rows.is_empty()) {
                rest.rows =
                    self.index.lock().await.run(move |db| db.next_unsaved(last, BATCH_BYTES)).await?.into();
                rest.last_row.take_if(|_| rest.rows.is_empty());
            }
            self.write(unfinished).await;
        }
        Ok(())
    }

    /// Saves the urgent changes, and the next part of the checkpoint.
    async fn write(&self, unfinished: &mut Option<Unfinished>) {
        let (mut urgent, commit) = {
            let changes = &mut self.hub.borrow_mut().changes;
            (mem::take(&mut changes.urgent), mem::take(&mut changes.next))
        };
        let is_cluster = self.broker().ownership().may_lag();
        let bytes = if is_cluster { CLUSTER_BATCH_BYTES } else { BATCH_BYTES };
        loop {
            let published = self.publish_all_wills().await;
            let mut batch = self.hub.borrow_mut().next_batch(&mut urgent, unfinished, bytes);
            let appended = self.append(&mut batch, published).await;
            if let Err(error) = appended {
                self.broker().failures().failed("saving MQTT sessions", &error);
                batch.sessions.extend(urgent.into_iter().map(|id| (id, 0)));
                self.hub.borrow_mut().save_again(batch, unfinished.take());
                return commit.fail(self.broker().env().storage_metrics().is_disk_full);
            }
            self.hub.borrow_mut().note_saved(&batch);
            if batch.is_last {
                commit.finish(true);
            }
            self.park(&batch.sessions, &batch.seen).await;
            if batch.is_last {
                return;
            }
        }
    }

    /// Waits for the wills, and then appends. `published` tells whether all of them could be published.
    async fn append(
        &self,
        batch: &mut Batch,
        published: Result<(), CreateError>,
    ) -> Result<(), Box<dyn Error>> {
        Commit::all(batch.wills.iter().map(|(_, commit)| commit.clone()).collect()).await;
        batch.wills.retain(|(will, commit)| commit.outcome() == Some(false) && will.is_promised());
        published?;
        if !batch.wills.is_empty() {
            return Err("a will cannot be stored".into());
        }
        if batch.builder.record_count() > 0 {
            let bytes = mem::take(&mut batch.builder).build()?;
            let appender = self.network.handle.appender();
            appender.ready(bytes.len()).await;
            let prepared = self.broker().writer().try_prepare(&self.journal, 0, &bytes, Origin::Journal)?;
            let permit = self.term.permit(self.journal.partitions[0].id())?;
            let ticket = appender.append(prepared, None, Reach::Led)?;
            // The end of the term cancels this task, but not the append.
            let appending = spawn_local(async move {
                let _permit = permit;
                ticket.await
            });
            appending.await??;
        }
        Ok(())
    }
}

impl Hub {
    /// A session with all its subscriptions, for the index.
    pub(crate) fn encode_parked(&self, id: SessionId, seen: &Positions) -> ParkedSession {
        let session = &self.sessions[id];
        let parts = session_format::encode_subscriptions(
            session,
            &session.subscriptions.iter().map(Subscription::part).collect(),
        );
        ParkedSession {
            left_at: session.left_at.unwrap_or(self.now()),
            due: deadline(session).unwrap_or(self.now()),
            parts: parts.into_iter().filter_map(|(part, value)| Some((part, value?))).collect(),
            ..ParkedSession::new(&session.key, self.encode(id, seen))
        }
    }

    fn begin_checkpoint(&mut self) -> Unfinished {
        let positions = self.positions.iter().map(|(log, it)| Followed {
            topic: it.topic.clone(),
            next: Location { log: *log, offset: it.next },
            checked_from: it.checked_from,
        });
        let sessions = mem::take(&mut self.changes.dirty);
        Unfinished { positions: positions.collect(), sessions, rows: VecDeque::new(), last_row: None }
    }

    /// Some of the urgent changes. With the last of them comes the next part of the checkpoint, which is `None` after its end.
    fn next_batch(
        &mut self,
        urgent: &mut BTreeSet<SessionId>,
        unfinished: &mut Option<Unfinished>,
        bytes: usize,
    ) -> Batch {
        let mut batch =
            Batch::new(self.clock.wall(), self.current_positions(), mem::take(&mut self.changes.wills));
        // A new session may have the key of one that has ended, so the order matters.
        while batch.builder.size() < bytes {
            if let Some(key) = self.changes.ended.pop() {
                batch.remove(key);
            } else if let Some(id) = urgent.pop_first() {
                self.add_with_partners(&mut batch, id, urgent);
            } else {
                batch.is_last = true;
                break;
            }
        }
        let limit = batch.builder.size() + bytes;
        while let Some(rest) = unfinished.as_mut().filter(|_| batch.is_last && batch.builder.size() < limit) {
            if let Some(id) = rest.sessions.pop_first() {
                if self.sessions.get(id).is_some_and(|session| session.is_dirty) {
                    self.add_with_partners(&mut batch, id, urgent);
                }
            } else if let Some((key, value)) = rest.rows.pop_front() {
                batch.push(&key, value.as_deref());
            } else if rest.last_row.is_some() {
                break;
            } else if let Some(Unfinished { positions, .. }) = unfinished.take()
                && (self.unsaved_routes.is_some()
                    || self.positions.values().any(|position| position.saved != Some(position.next)))
            {
                self.unsaved_routes.iter().for_each(|routes| batch.push(ROUTES, Some(routes)));
                batch.push(CHECKPOINT, Some(&format::encode_checkpoint(&positions)));
                batch.positions = Some(positions);
            }
        }
        batch
    }

    /// Adds a session, with its groups and members that are urgent too. An entry that has moved between them must be saved once.
    fn add_with_partners(&mut self, batch: &mut Batch, id: SessionId, urgent: &mut BTreeSet<SessionId>) {
        let mut due = vec![id];
        while let Some(id) = due.pop() {
            // It may have ended since the first batch.
            let Some(session) = self.sessions.get(id) else { continue };
            let partners = session.groups().chain(session.members.iter().copied());
            due.extend(partners.filter(|other| urgent.remove(other) | self.changes.urgent.remove(other)));
            self.add_session(batch, id);
        }
    }

    /// Adds a session, and the parts of its subscriptions that have changed.
    fn add_session(&mut self, batch: &mut Batch, id: SessionId) {
        let session = &mut self.sessions[id];
        let is_kept = session.is_persistent() || session.will.is_some();
        let has_pending_receipts = session.receipts.update();
        let mut parts = BTreeSet::from_iter(mem::take(&mut session.changed_parts));
        if session.has_stored_parts != session.is_persistent() {
            parts.extend(session.subscriptions.iter().map(Subscription::part));
        }
        (session.is_dirty, session.is_stored, session.has_stored_parts) =
            (false, is_kept, session.is_persistent());
        session.recount();
        let session = &self.sessions[id];
        for (part, value) in session_format::encode_subscriptions(session, &parts) {
            let key = format::subscriptions_key(&session.key, part);
            batch.parts.push((id, part));
            match value {
                Some(value) => batch.push(&key, Some(&value)),
                None => batch.remove(key),
            }
        }
        let key = [SESSION, &session.key].concat();
        if !is_kept {
            return batch.remove(key);
        }
        batch.push(&key, Some(&self.encode(id, &batch.seen)));
        batch.sessions.push((id, session.token));
        if has_pending_receipts {
            self.mark_dirty(id);
        }
    }

    fn encode(&self, id: SessionId, seen: &Positions) -> Vec<u8> {
        let session = &self.sessions[id];
        let mut entries = self.lent(id);
        entries.extend(session.queue.entries.iter().filter(|entry| entry.group.is_none()));
        entries.retain(|entry| entry.qos != QoS::AtMostOnce);
        let left_at =
            session.left_at.map(|left_at| TimestampMs(self.clock.wall().0 - (self.now().0 - left_at.0)));
        session_format::encode_session(session, left_at, &entries, seen)
    }

    fn note_saved(&mut self, batch: &Batch) {
        // An urgent session has changed again.
        for (id, _) in batch.sessions.iter().filter(|(id, _)| !self.changes.urgent.contains(id)) {
            self.sessions.get_mut(*id).into_iter().for_each(|it| it.has_unsaved_subscription = false);
        }
        self.unsaved_routes.take_if(|_| batch.positions.is_some());
        for Followed { next, .. } in batch.positions.iter().flatten() {
            self.positions.entry(next.log).and_modify(|position| position.saved = Some(next.offset));
        }
    }

    /// Leaves the changes of a failed batch, and the rest of the checkpoint, to the next batch or checkpoint.
    fn save_again(&mut self, batch: Batch, unfinished: Option<Unfinished>) {
        self.due_wills.splice(..0, batch.wills.into_iter().map(|(will, _)| will));
        self.changes.ended.splice(..0, batch.ended.into_iter().rev());
        for (id, part) in batch.parts {
            self.sessions.get_mut(id).into_iter().for_each(|session| session.change_part(part));
        }
        let sessions = batch.sessions.into_iter().map(|(id, _)| id);
        self.changes.urgent.extend(sessions.filter(|id| self.sessions.get(*id).is_some()));
        self.abandon(unfinished);
    }

    /// Leaves the rest of a checkpoint to the next one. The index remembers its own changes.
    fn abandon(&mut self, unfinished: Option<Unfinished>) {
        let sessions = unfinished.into_iter().flat_map(|rest| rest.sessions);
        self.changes.dirty.extend(sessions.filter(|id| self.sessions.get(*id).is_some()));
    }
}

impl Batch {
    fn new(now: TimestampMs, seen: Positions, wills: Vec<(Will, Commit)>) -> Self {
        let (builder, ended, sessions, parts, positions) = Default::default();
        Self { builder, now, seen, ended, sessions, parts, positions, wills, is_last: false }
    }

    fn remove(&mut self, key: String) {
        self.push(&key, None);
        self.ended.push(key);
    }

    fn push(&mut self, key: &str, value: Option<&[u8]>) {
        let (value, time) = value.map(|value| format::to_journal(key, value)).unzip();
        let header = time.flatten().map(|time| NewHeader { key: TIME_HEADER, value: Some(time) });
        let record =
            NewRecord { timestamp: self.now, key: Some(key.as_bytes()), value, headers: header.as_slice() };
        self.builder.push(&record).expect("the memory budget is far below the size of the largest batch");
    }
}
