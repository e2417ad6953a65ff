//! The batches that this broker relays, from their append to the owner's answer.
//!
//! Invariant: the unsent batches of a log are, in order, in `ready` and in the stages. A small batch whose log has a batch in a
//! stage joins that stage, but is not uploaded. In an ordered topic, this holds for its view.

use std::{
    collections::VecDeque,
    ops::RangeInclusive,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use ottla_lean::SortedMap;
use ottla_records::{BatchHeader, LogId, ProducerId, crc::crc32c};
use ottla_storage::{
    AppendError, Appended, Produced, REMEMBERED_BATCHES, Sender, Shard, Ticket, TicketSender, follows,
};
use tokio::{sync::Notify, time::Instant};

use super::first_batches::FirstBatches;
use crate::{
    format::relayed::{Payload, RelayedBatch},
    shared::{Opened, Shared, StopPhase, StorageState},
    write::{
        intake::{APPEND_BYTES, Intake, SMALL_BYTES_MAX},
        sequencer::Terms,
    },
};

/// Identifies a relayed batch.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct BatchKey {
    /// Its log, or its topic's view.
    pub(super) queue: LogId,
    producer: ProducerId,
    number: u64,
}

/// A batch whose producer waits.
#[derive(Debug)]
struct Unanswered {
    log: LogId,
    header: BatchHeader,
    is_staged: bool,
    ticket: TicketSender,
}

/// A batch that waits for its call.
#[derive(Debug)]
pub(super) struct Unsent {
    pub(super) key: BatchKey,
    pub(super) owner: i32,
    pub(super) batch: RelayedBatch,
}

/// The batches that wait for one upload.
#[derive(Debug, Default)]
pub(super) struct Stage {
    number: u64,
    pub(super) batches: Vec<Unsent>,
    /// The bytes to upload, by their owners.
    pub(super) pieces: SortedMap<i32, Vec<Bytes>>,
    pub(super) bytes: usize,
    /// When the first batch came, and when the last. `None` once the upload has begun.
    pub(super) times: Option<(Instant, Instant)>,
    /// Whether a producer probably sends nothing more until it gets an answer.
    pub(super) has_full_window: bool,
}

impl Stage {
    pub(super) fn is_full(&self, shared: &Shared) -> bool {
        self.bytes + self.batches.len() * APPEND_BYTES >= shared.limits.upload
    }
}

/// The unanswered staged batches of a log.
#[derive(Debug, Default)]
struct StagedBatches {
    count: usize,
    /// The number of the last one's stage.
    last_stage: u64,
}

/// The batches that this broker relays.
#[derive(Debug, Default)]
pub(crate) struct RelayQueue {
    unanswered: SortedMap<BatchKey, Unanswered>,
    staged: SortedMap<LogId, StagedBatches>,
    /// The small batches that wait for no upload.
    pub(super) ready: Vec<Unsent>,
    pub(super) stages: VecDeque<Stage>,
    /// The lengths of the unanswered batches of both kinds.
    inline_bytes: usize,
    pub(crate) staged_bytes: usize,
    next_number: u64,
    pub(in crate::write) first_batches: FirstBatches,
    /// Wakes the sender.
    pub(super) changed: Arc<Notify>,
}

impl RelayQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.unanswered.is_empty()
    }

    /// The bytes of a staged batch need no memory after their upload.
    pub(crate) fn memory(&self) -> usize {
        let uploading: usize = self.stages.iter().map(|stage| stage.bytes).sum();
        uploading + self.inline_bytes + self.unanswered.len() * APPEND_BYTES
    }

    pub(super) fn has_staged(&self, queue: LogId) -> bool {
        self.staged.contains_key(&queue)
    }

    fn of_producers(&self, queue: LogId, ids: RangeInclusive<i64>) -> impl Iterator<Item = &Unanswered> {
        let key = |id: &i64, number| BatchKey { queue, producer: ProducerId(*id), number };
        self.unanswered.range(key(ids.start(), 0)..=key(ids.end(), u64::MAX)).map(|(_, batch)| batch)
    }

    fn of_queue(&self, queue: LogId) -> impl Iterator<Item = &Unanswered> {
        self.of_producers(queue, i64::MIN..=i64::MAX)
    }

    /// Whether an earlier batch of this batch's producer is unanswered.
    fn has_earlier(&self, queue: LogId, log: LogId, later: &BatchHeader) -> bool {
        self.of_producers(queue, later.producer_id.0..=later.producer_id.0).any(|it| {
            (it.log, it.header.producer_epoch) == (log, later.producer_epoch)
                && follows(later.base_sequence, it.header.base_sequence)
        })
    }

    fn add_inline(&mut self, unsent: Unsent, len: usize) {
        self.inline_bytes += len;
        let last_stage = self.staged.get(&unsent.key.queue).map(|staged| staged.last_stage);
        match self.stages.iter_mut().find(|stage| Some(stage.number) == last_stage) {
            Some(stage) => stage.batches.push(unsent),
            None => self.ready.push(unsent),
        }
    }

    fn add_staged(&mut self, shared: &Shared, unsent: Unsent, bytes: Bytes) {
        let (now, BatchKey { queue, number, .. }) = (Instant::now(), unsent.key);
        let filling = self.stages.pop_back_if(|stage| stage.times.is_some() && !stage.is_full(shared));
        let mut stage = filling.unwrap_or_else(|| Stage { number, ..Stage::default() });
        let staged = self.staged.entry(queue).or_default();
        *staged = StagedBatches { count: staged.count + 1, last_stage: stage.number };
        self.staged_bytes += bytes.len();
        stage.bytes += bytes.len();
        stage.times = Some((stage.times.map_or(now, |(first, _)| first), now));
        stage.has_full_window |= self.of_queue(queue).nth(REMEMBERED_BATCHES - 1).is_some();
        stage.pieces.entry(unsent.owner).or_default().push(bytes);
        stage.batches.push(unsent);
        self.stages.push_back(stage);
    }
}

impl Intake {
    /// Answers the producer of a relayed batch.
    pub(super) fn answer_relayed(&mut self, key: BatchKey, result: Result<Appended, AppendError>) {
        let relay = &mut self.relay;
        let Some(Unanswered { log, header, is_staged, ticket }) = relay.unanswered.remove(&key) else {
            return;
        };
        if is_staged {
            relay.staged_bytes -= header.length;
            match relay.staged.get_mut(&key.queue).filter(|staged| staged.count > 1) {
                Some(staged) => staged.count -= 1,
                None => _ = relay.staged.remove(&key.queue),
            }
        } else {
            relay.inline_bytes -= header.length;
        }
        if let Err(error) = &result {
            self.refusals.note(log, Sender::of(&header), error);
        }
        // The connection may be gone.
        let _ = ticket.send(result);
    }

    /// Fails all relayed batches, at the end of an incarnation.
    pub(in crate::write) fn fail_relayed(&mut self) {
        while let Some((key, _)) = self.relay.unanswered.first_key_value() {
            self.answer_relayed(*key, Err(AppendError::Moved));
        }
    }
}

impl Shared {
    /// Appends a batch if this broker serves its log, and relays it otherwise.
    pub(crate) fn append_anywhere(&self, appender: usize, log: &Opened, batch: &Produced) -> Ticket {
        let order_view = batch.order_view.as_ref().map(|view| view.id());
        let is_own = {
            let state = self.state.lock();
            // The batch must not overtake those that this broker has relayed to the previous owner.
            state.epoch(log.id).is_some()
                && state.intake.relay.of_queue(order_view.unwrap_or(log.id)).next().is_none()
        };
        if is_own || log.is_deleted.load(Ordering::SeqCst) {
            let terms = Terms {
                may_overtake: true,
                must_upload: batch.bytes.len() > SMALL_BYTES_MAX,
                ..Terms::default()
            };
            return self.append_on_terms(Some(appender), log, batch, terms);
        }
        self.relay(log.id, order_view, batch).unwrap_or_else(|error| {
            self.state.lock().intake.refusals.note(log.id, Sender::of(&batch.header), &error);
            Ticket::done(Err(error))
        })
    }

    fn relay(&self, log: LogId, order_view: Option<LogId>, batch: &Produced) -> Result<Ticket, AppendError> {
        batch.check_size(self.limits.pending)?;
        let leader = self.view.borrow().leader(Shard::of_log(log));
        let is_peer = |node: &i32| *node != self.options.node.id && self.answers_calls(*node);
        let owner = leader.node.filter(is_peer).ok_or(AppendError::NotLeader)?;
        // The copy frees the frame of the request.
        let (bytes, crc) = (Bytes::copy_from_slice(&batch.bytes), crc32c(&batch.bytes));
        let (queue, header) =
            (order_view.unwrap_or(log), BatchHeader { length: bytes.len(), ..batch.header });

        let state = &mut *self.state.lock();
        let is_staged = self.must_stage(state, log, bytes.len())?;
        let Intake { relay, refusals, .. } = &mut state.intake;
        let gap_error = Sender::of(&header).and_then(|_| {
            let refusal = refusals.check(&state.producers, log, &header).err();
            refusal.or_else(|| relay.has_earlier(queue, log, &header).then_some(AppendError::Moved))
        });
        let key = BatchKey { queue, producer: header.producer_id, number: relay.next_number };
        let (ticket, answer) = Ticket::new();
        relay.next_number += 1;
        relay.unanswered.insert(key, Unanswered { log, header, is_staged, ticket });
        let (epoch, stamp) = (leader.epoch, batch.stamp);
        let unsent = |payload| Unsent {
            key,
            owner,
            batch: RelayedBatch { log, order_view, epoch, stamp, gap_error, payload },
        };
        if is_staged {
            relay.add_staged(self, unsent(Payload::Staged { len: bytes.len() as u32, crc }), bytes);
        } else {
            relay.add_inline(unsent(Payload::Inline(bytes)), header.length);
        }
        relay.changed.notify_one();
        Ok(answer)
    }

    /// Decides whether a batch goes through the bucket, and takes from the allowance if not. Fails if it cannot be relayed.
    fn must_stage(&self, state: &mut StorageState, log: LogId, len: usize) -> Result<bool, AppendError> {
        // While this broker holds the shard, earlier batches may be pending in its own drafts.
        let is_held = state.shards[Shard::of_log(log).index()].is_some();
        if is_held || state.incarnation.is_none() || *self.stop_phase.borrow() != StopPhase::Serving {
            return Err(AppendError::NotLeader);
        }
        let (Intake { relay, allowance, .. }, is_failing) = (&mut state.intake, self.bucket.is_failing());
        let is_small = len <= SMALL_BYTES_MAX && relay.inline_bytes + len <= self.limits.inline;
        if is_small && allowance.take(len, is_failing) {
            Ok(false)
        } else if !is_failing {
            Ok(true)
        } else if state.served.is_empty() {
            // It has withdrawn, so its clients must look for another broker, even with acks=0.
            Err(AppendError::Moved)
        } else {
            Err(AppendError::Unavailable)
        }
    }
}
