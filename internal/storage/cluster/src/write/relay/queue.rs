//! Queues the batches that this broker relays.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_records::{BatchHeader, LogId, crc::crc32c};
use ottla_storage::{AppendError, Produced, Sender, Shard, Ticket};

use crate::{
    append::Terms,
    content::Opened,
    format::relayed::{Payload, RelayedBatch},
    intake::{
        Intake, SMALL_BYTES_MAX,
        relay_queue::{BatchKey, Unanswered, Unsent},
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
        self.relay(log.id, order_view, batch).unwrap_or_else(|error| {
            self.state.lock().intake.refusals.note(log.id, Sender::of(&batch.header), &error);
            Ticket::done(Err(error))
        })
    }

    fn relay(&self, log: LogId, order_view: Option<LogId>, batch: &Produced) -> Result<Ticket, AppendError> {
        batch.check_size(self.limits.pending)?;
        let leader = self.view.borrow().leader(Shard::of_log(log));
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
                self.limits.upload,
                unsent(Payload::Staged { len: bytes.len() as u32, crc }),
                bytes,
            );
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
