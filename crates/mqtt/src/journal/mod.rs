//! Saves the hub in the compacted topic `__mqtt_state`, one batch at a time.
//!
//! A change that a packet promises is saved before that packet is sent. All other changes wait for the next checkpoint: it
//! notes the follower's position, saves what has changed up to then, and ends with that position. A start repeats the records
//! after it.

mod format;
mod restore;

use std::{collections::BTreeSet, error::Error, mem, sync::Arc};

use ottla_engine::CreateError;
use ottla_mqtt_protocol::QoS;
use ottla_records::{BatchBuilder, NewRecord, TimestampMs};
use tokio::time::{Instant, sleep_until};

use self::format::{CHECKPOINT, RETAINED, SESSION};
pub(crate) use self::restore::Stored;
use crate::{
    commit::Commit,
    hub::{Hub, SessionId, Will},
    record::Place,
    server::Server,
};

/// A batch ends when it has this size. A checkpoint adds as much again.
const BATCH_BYTES: usize = 256 << 10;

/// A checkpoint that is being written.
struct Unfinished {
    positions: format::Checkpoint,
    sessions: BTreeSet<SessionId>,
    retained: BTreeSet<Arc<str>>,
}

/// A batch, with the changes to save again if it fails.
struct Batch {
    builder: BatchBuilder,
    now: TimestampMs,
    ended: Vec<Arc<str>>,
    sessions: Vec<SessionId>,
    retained: Vec<Arc<str>>,
    /// The wills that must be durable before this batch is appended.
    wills: Vec<(Will, Commit)>,
    /// Whether it ends the urgent changes.
    is_last: bool,
    /// Set if the batch ends a checkpoint.
    positions: Option<format::Checkpoint>,
}

impl Server {
    /// Saves changes until `stop` completes. Then it writes a last checkpoint.
    pub(crate) async fn keep_journal(&self, stop: impl Future<Output = ()>) {
        let (wanted, mut stop) = (self.hub.borrow().changes.wanted.clone(), std::pin::pin!(stop));
        let mut due = Instant::now() + self.config.checkpoint_interval;
        loop {
            tokio::select! {
                biased;
                () = &mut stop => return self.checkpoint().await,
                () = sleep_until(due) => {
                    self.checkpoint().await;
                    due = Instant::now() + self.config.checkpoint_interval;
                }
                () = wanted.notified() => self.write(&mut None).await,
            }
        }
    }

    /// Writes a checkpoint. Urgent changes do not wait for its end.
    pub(crate) async fn checkpoint(&self) {
        let mut unfinished = Some(self.hub.borrow_mut().begin_checkpoint());
        // A start does not look at the records before the checkpoint. So their receipts must not be saved as pending.
        Commit::all(self.outbox.pending()).await;
        while unfinished.is_some() {
            self.write(&mut unfinished).await;
        }
    }

    /// Saves the urgent changes, and the next part of the checkpoint.
    async fn write(&self, unfinished: &mut Option<Unfinished>) {
        let (mut urgent, commit) = {
            let changes = &mut self.hub.borrow_mut().changes;
            (mem::take(&mut changes.urgent), mem::take(&mut changes.next))
        };
        loop {
            let published = self.publish_all_wills().await;
            let mut batch = self.hub.borrow_mut().next_batch(&mut urgent, unfinished);
            let appended = self.append(&mut batch, published).await;
            if let Err(error) = appended {
                self.broker().notices().failed("saving MQTT sessions", &error);
                batch.sessions.extend(urgent);
                self.hub.borrow_mut().save_again(batch, unfinished.take());
                return commit.finish(false);
            }
            self.hub.borrow_mut().note_saved(&batch);
            if batch.is_last {
                return commit.finish(true);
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
            self.network.handle.ready(bytes.len()).await;
            self.network.handle.append_own(&self.journal, bytes)?.await?;
        }
        Ok(())
    }
}

impl Hub {
    fn begin_checkpoint(&mut self) -> Unfinished {
        let positions =
            self.positions.iter().map(|(log, it)| (it.topic.clone(), Place { log: *log, offset: it.next }));
        Unfinished {
            positions: positions.collect(),
            sessions: mem::take(&mut self.changes.dirty),
            retained: mem::take(&mut self.changes.retained),
        }
    }

    /// Some of the urgent changes. With the last of them comes the next part of the checkpoint, which is `None` after its end.
    fn next_batch(&mut self, urgent: &mut BTreeSet<SessionId>, unfinished: &mut Option<Unfinished>) -> Batch {
        let mut batch = Batch::new(self.clock.wall(), mem::take(&mut self.changes.wills));
        let moved = self.positions.iter().filter(|(_, it)| it.saved != Some(it.next));
        let moved = Vec::from_iter(moved.map(|(log, it)| Place { log: *log, offset: it.next }));
        // A new session may have the key of one that has ended, so the order matters.
        while batch.builder.size() < BATCH_BYTES {
            if let Some(key) = self.changes.ended.pop() {
                batch.push(SESSION, &key, None);
                batch.ended.push(key);
            } else if let Some(id) = urgent.pop_first() {
                self.add_with_partners(&mut batch, id, urgent, &moved);
            } else {
                batch.is_last = true;
                break;
            }
        }
        let limit = batch.builder.size() + BATCH_BYTES;
        while let Some(rest) = unfinished.as_mut().filter(|_| batch.is_last && batch.builder.size() < limit) {
            if let Some(id) = rest.sessions.pop_first() {
                if self.sessions.get(id).is_some_and(|session| session.is_dirty) {
                    self.add_with_partners(&mut batch, id, urgent, &moved);
                }
            } else if let Some(topic) = rest.retained.pop_first() {
                batch.push(RETAINED, &topic, self.retained.get(&topic).map(|it| format::encode_retained(it)));
                batch.retained.push(topic);
            } else if let Some(Unfinished { positions, .. }) = unfinished.take().filter(|_| !moved.is_empty())
            {
                batch.push(CHECKPOINT, "", Some(format::encode_checkpoint(&positions)));
                batch.positions = Some(positions);
            }
        }
        batch
    }

    /// Adds a session, with its groups and members that are urgent too. An entry that has moved between them must be saved once.
    fn add_with_partners(
        &mut self,
        batch: &mut Batch,
        id: SessionId,
        urgent: &mut BTreeSet<SessionId>,
        moved: &[Place],
    ) {
        let mut due = vec![id];
        while let Some(id) = due.pop() {
            // It may have ended since the first batch.
            let Some(session) = self.sessions.get(id) else { continue };
            let partners = session.groups().chain(session.members.iter().copied());
            due.extend(partners.filter(|other| urgent.remove(other) | self.changes.urgent.remove(other)));
            self.add_session(batch, id, moved);
        }
    }

    fn add_session(&mut self, batch: &mut Batch, id: SessionId, moved: &[Place]) {
        let (now, session) = (self.now(), &mut self.sessions[id]);
        let is_kept = session.is_persistent() || session.will.is_some();
        let has_pending_receipts = session.receipts.update();
        (session.is_dirty, session.is_stored) = (false, is_kept);
        session.recount();
        let session = &self.sessions[id];
        if !is_kept {
            batch.push(SESSION, &session.key, None);
            return batch.ended.push(session.key.clone());
        }
        let mut entries = self.lent(id);
        entries.extend(session.queue.entries.iter().filter(|entry| entry.group.is_none()));
        entries.retain(|entry| entry.qos != QoS::AtMostOnce);
        let left_at = session.left_at.map(|left_at| TimestampMs(batch.now.0 - (now.0 - left_at.0)));
        let moved = if session.subscriptions.iter().all(|it| it.group.is_some()) { &[] } else { moved };
        batch.push(SESSION, &session.key, Some(format::encode_session(session, left_at, &entries, moved)));
        batch.sessions.push(id);
        if has_pending_receipts {
            self.mark_dirty(id);
        }
    }

    fn note_saved(&mut self, batch: &Batch) {
        for (_, place) in batch.positions.iter().flatten() {
            self.positions.entry(place.log).and_modify(|position| position.saved = Some(place.offset));
        }
    }

    /// Leaves the changes of a failed batch, and the rest of the checkpoint, to the next batch or checkpoint.
    fn save_again(&mut self, batch: Batch, unfinished: Option<Unfinished>) {
        self.due_wills.splice(..0, batch.wills.into_iter().map(|(will, _)| will));
        self.changes.ended.splice(..0, batch.ended);
        self.changes.retained.extend(batch.retained);
        let exists = |id: &SessionId| self.sessions.get(*id).is_some();
        self.changes.urgent.extend(batch.sessions.into_iter().filter(exists));
        if let Some(mut rest) = unfinished {
            self.changes.dirty.extend(rest.sessions.into_iter().filter(exists));
            self.changes.retained.append(&mut rest.retained);
        }
    }
}

impl Batch {
    fn new(now: TimestampMs, wills: Vec<(Will, Commit)>) -> Self {
        let (builder, ended, sessions, retained, positions) = Default::default();
        Self { builder, now, ended, sessions, retained, positions, wills, is_last: false }
    }

    fn push(&mut self, kind: &str, name: &str, value: Option<Vec<u8>>) {
        let key = [kind, name].concat();
        let record = NewRecord {
            timestamp: self.now,
            key: Some(key.as_bytes()),
            value: value.as_deref(),
            headers: &[],
        };
        self.builder.push(&record).expect("the memory budget is far below the size of the largest batch");
    }
}
