//! Queues the batches that this broker relays.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_records::{BatchHeader, LogId, crc::crc32c};
use ottla_storage::{AppendError, Leader, Produced, Sender, Shard, Ticket};

use crate::{
    append::Terms,
    content::Opened,
    format::relayed::{Payload, RelayedBatch},
    intake::{
        Intake, SMALL_BYTES_MAX,
        relay_queue::{BatchKey, Unanswered, Unsent},
        windows::{Awaited, Sent},
    },
    shared::{Shared, StopPhase, StorageState},
};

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
        if *self.stop_phase.borrow() != StopPhase::Serving {
            return self.refuse_relay(log.id, batch, AppendError::NotLeader);
        }
        let leader = self.view.borrow().leader(Shard::of_log(log.id));
        self.relay_to(leader, log.id, batch)
    }

    pub(super) fn relay_to(&self, leader: Leader, log: LogId, batch: &Produced) -> Ticket {
        self.relay(leader, log, batch).unwrap_or_else(|error| self.refuse_relay(log, batch, error))
    }

    pub(super) fn refuse_relay(&self, log: LogId, batch: &Produced, error: AppendError) -> Ticket {
        self.state.lock().intake.refusals.note(log, Sender::of(&batch.header), &error);
        Ticket::done(Err(error))
    }

    fn relay(&self, leader: Leader, log: LogId, batch: &Produced) -> Result<Ticket, AppendError> {
        batch.check_size(self.limits.pending)?;
        let order_view = batch.order_view.as_ref().map(|view| view.id());
        let is_peer = |node: &i32| *node != self.options.node.id && self.peers.answers_calls(*node);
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
            relay.add_staged(
                self.limits.upload.min(self.bucket.upload_max().saturating_sub(header.length)),
                unsent(Payload::Staged { len: bytes.len() as u32, crc }),
                bytes,
            );
        } else {
            relay.add_inline(unsent(Payload::Inline(bytes)), header.length);
        }
        relay.changed.notify_one();
        state.intake.watch_window(
            &self.writer,
            &state.logs,
            &header,
            Sent::new(log, Awaited::Owner(key), is_staged),
        );
        Ok(answer)
    }

    /// Decides whether a batch goes through the bucket, and takes from the allowance if not. Fails if it cannot be relayed.
    fn must_stage(&self, state: &mut StorageState, log: LogId, len: usize) -> Result<bool, AppendError> {
        // While this broker holds the shard, earlier batches may be pending in its own drafts.
        let is_held = state.shards[Shard::of_log(log).index()].is_some();
        if is_held || state.incarnation.is_none() {
            return Err(AppendError::NotLeader);
        }
        if self.environment.database.is_read_only() {
            return Err(AppendError::ReadOnly);
        }
        let (Intake { relay, allowance, .. }, is_failing) = (&mut state.intake, self.bucket.is_failing());
        let is_small = len <= SMALL_BYTES_MAX && relay.inline_bytes + len <= self.limits.inline;
        if is_small && allowance.take(len, is_failing) {
            Ok(false)
        } else if !is_failing && len <= self.bucket.upload_max() {
            Ok(true)
        } else if state.served.is_empty() {
            // It has withdrawn, so its clients must look for another broker, even with acks=0.
            Err(AppendError::Moved)
        } else {
            Err(AppendError::Unavailable)
        }
    }
}
