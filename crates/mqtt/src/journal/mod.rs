//! Saves the hub in the compacted topic `__mqtt_state`, one batch at a time.
//!
//! A change that a packet promises is saved before that packet is sent. All other changes wait for the next checkpoint: it
//! notes the follower's position, saves what has changed up to then, and ends with that position. A start repeats the records
//! after it.

mod format;
mod restore;

use std::{collections::BTreeSet, error::Error, mem, sync::Arc};

use ottla_mqtt_protocol::QoS;
use ottla_records::{BatchBuilder, NewRecord, TimestampMs};
use ottla_storage::Storage;
use tokio::time::{Instant, sleep_until};

use self::format::{CHECKPOINT, RETAINED, SESSION};
pub(crate) use self::restore::Stored;
use crate::{
    commit::Commit,
    hub::{Hub, SessionId},
    record::Place,
    server::Server,
};

/// A checkpoint adds about this much to a batch.
const BATCH_BYTES: usize = 256 << 10;

/// A checkpoint that is being written.
struct Unfinished {
    positions: format::Checkpoint,
    sessions: BTreeSet<SessionId>,
    retained: BTreeSet<Arc<str>>,
}

/// A batch, with what must be saved again if it fails.
struct Batch {
    builder: BatchBuilder,
    now: TimestampMs,
    ended: Vec<Arc<str>>,
    sessions: Vec<SessionId>,
    retained: Vec<Arc<str>>,
    /// Set if the batch ends a checkpoint.
    positions: Option<format::Checkpoint>,
}

impl<S: Storage> Server<S> {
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

    /// Writes a checkpoint. Urgent changes go into each of its batches.
    pub(crate) async fn checkpoint(&self) {
        let mut unfinished = Some(self.hub.borrow_mut().begin_checkpoint());
        // A start does not look at the records before the checkpoint. So their receipts must not be saved as pending.
        Commit::all(self.outbox.pending()).await;
        while unfinished.is_some() {
            self.write(&mut unfinished).await;
        }
    }

    async fn write(&self, unfinished: &mut Option<Unfinished>) {
        let (mut batch, after, commit) = {
            let hub = &mut *self.hub.borrow_mut();
            (hub.next_batch(unfinished), mem::take(&mut hub.changes.after), mem::take(&mut hub.changes.next))
        };
        Commit::all(after).await;
        let appended = async {
            if batch.builder.record_count() > 0 {
                let bytes = mem::take(&mut batch.builder).build()?;
                self.network.handle.ready(bytes.len()).await;
                self.network.handle.append_own(&self.journal, bytes)?.await?;
            }
            Ok::<_, Box<dyn Error>>(())
        };
        let appended =
            appended.await.inspect_err(|error| self.broker().notices().failed("saving MQTT sessions", error));
        let hub = &mut *self.hub.borrow_mut();
        match appended {
            Ok(()) => hub.note_saved(batch),
            Err(_) => hub.save_again(batch, unfinished.take()),
        }
        commit.finish(appended.is_ok());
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

    /// The urgent changes, and the next part of the checkpoint. After its last part, the checkpoint is `None`.
    fn next_batch(&mut self, unfinished: &mut Option<Unfinished>) -> Batch {
        let mut batch = Batch::new(self.clock.wall());
        let moved = self.positions.iter().filter(|(_, it)| it.saved != Some(it.next));
        let moved = Vec::from_iter(moved.map(|(log, it)| Place { log: *log, offset: it.next }));
        // A new session may have the key of one that has ended, so the order matters.
        for key in mem::take(&mut self.changes.ended) {
            batch.push(SESSION, &key, None);
            batch.ended.push(key);
        }
        mem::take(&mut self.changes.urgent)
            .into_iter()
            .for_each(|id| self.add_session(&mut batch, id, &moved));
        let limit = batch.builder.size() + BATCH_BYTES;
        while let Some(rest) = unfinished.as_mut().filter(|_| batch.builder.size() < limit) {
            if let Some(id) = rest.sessions.pop_first() {
                if self.sessions.get(id).is_some_and(|session| session.is_dirty) {
                    self.add_session(&mut batch, id, &moved);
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
        let moved = if session.subscriptions.is_empty() { &[] } else { moved };
        batch.push(SESSION, &session.key, Some(format::encode_session(session, left_at, &entries, moved)));
        batch.sessions.push(id);
        if has_pending_receipts {
            self.mark_dirty(id);
        }
    }

    fn note_saved(&mut self, batch: Batch) {
        for (_, place) in batch.positions.into_iter().flatten() {
            self.positions.entry(place.log).and_modify(|position| position.saved = Some(place.offset));
        }
    }

    /// Leaves the changes of a failed batch, and the rest of the checkpoint, to the next batch or checkpoint.
    fn save_again(&mut self, batch: Batch, unfinished: Option<Unfinished>) {
        self.changes.ended.splice(..0, batch.ended);
        self.changes.retained.extend(batch.retained);
        let exists = |id: &SessionId| self.sessions.get(*id).is_some();
        // They must still become durable together.
        self.changes.urgent.extend(batch.sessions.into_iter().filter(exists));
        if let Some(mut rest) = unfinished {
            self.changes.dirty.extend(rest.sessions.into_iter().filter(exists));
            self.changes.retained.append(&mut rest.retained);
        }
    }
}

impl Batch {
    fn new(now: TimestampMs) -> Self {
        let (builder, ended, sessions, retained, positions) = Default::default();
        Self { builder, now, ended, sessions, retained, positions }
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
