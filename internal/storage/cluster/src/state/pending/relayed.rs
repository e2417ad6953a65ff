//! The batches that this broker relays, from their append to the owner's answer.
//!
//! Invariant: the unsent batches of a log are, in order, in `ready` and in the stages. A small batch whose log has a batch in a
//! stage joins that stage, but is not uploaded. In an ordered topic, this holds for its view.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    ops::RangeInclusive,
};

use bytes::Bytes;
use ottla_records::{BatchHeader, LeaderEpoch, LogId, ProducerId, crc::crc32c};
use ottla_storage::{
    AppendError, Appended, Produced, REMEMBERED_BATCHES, Sender, Ticket, TicketSender, follows,
};
use tokio::time::Instant;

use super::{
    PendingBatches, SMALL_BYTES_MAX,
    windows::{Awaited, Sent},
};
use crate::{
    format::relayed::{Payload, RelayedBatch},
    rope::Rope,
    state::{APPEND_BYTES, Capacity, Logs},
};

/// Identifies a relayed batch.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct BatchKey {
    /// Its log, or its topic's view.
    queue: LogId,
    producer: ProducerId,
    number: u64,
}

/// A copy of a batch for the broker that owns its log. The copy frees the frame of the request.
pub(in crate::state) struct Relayed {
    owner: i32,
    header: BatchHeader,
    bytes: Bytes,
    /// With the payload of a staged batch.
    batch: RelayedBatch,
}

impl Relayed {
    pub(in crate::state) fn new(owner: i32, epoch: LeaderEpoch, log: LogId, batch: &Produced) -> Self {
        let bytes = Bytes::copy_from_slice(&batch.bytes);
        let order_view = batch.order_view.as_ref().map(|it| it.id());
        let payload = Payload::Staged { len: bytes.len() as u32, crc: crc32c(&bytes) };
        let header = BatchHeader { length: bytes.len(), ..batch.header };
        let batch = RelayedBatch { log, order_view, epoch, stamp: batch.stamp, gap_error: None, payload };
        Self { owner, header, bytes, batch }
    }
}

/// A batch whose producer waits.
pub(super) struct Unanswered {
    log: LogId,
    header: BatchHeader,
    is_staged: bool,
    ticket: TicketSender,
}

/// A batch that waits for its call.
#[derive(Debug)]
pub(crate) struct Unsent {
    pub(crate) key: BatchKey,
    pub(crate) owner: i32,
    pub(crate) batch: RelayedBatch,
}

/// The batches that wait for one upload.
#[derive(Debug, Default)]
pub(crate) struct Stage {
    number: u64,
    batches: Vec<Unsent>,
    /// The bytes to upload, by their owners.
    pieces: BTreeMap<i32, Vec<Bytes>>,
    bytes: usize,
    /// When the first batch came, and when the last. `None` once the upload has begun.
    pub(crate) times: Option<(Instant, Instant)>,
    /// Whether a producer probably sends nothing more until it gets an answer.
    pub(crate) has_full_window: bool,
}

impl Stage {
    pub(crate) fn is_full(&self, upload_bytes: usize) -> bool {
        self.bytes + self.batches.len() * APPEND_BYTES >= upload_bytes
    }
}

/// The unanswered staged batches of a log.
#[derive(Debug, Default)]
struct StagedBatches {
    count: usize,
    /// The number of the last one's stage.
    last_stage: u64,
}

#[derive(Default)]
pub(super) struct RelayQueue {
    pub(super) unanswered: BTreeMap<BatchKey, Unanswered>,
    staged: BTreeMap<LogId, StagedBatches>,
    /// The small batches that wait for no upload.
    ready: Vec<Unsent>,
    pub(super) stages: VecDeque<Stage>,
    /// The lengths of the unanswered batches of both kinds.
    inline_bytes: usize,
    pub(super) staged_bytes: usize,
    next_number: u64,
}

impl PendingBatches {
    /// Whether a relayed batch of this log or ordered topic is unanswered.
    pub(crate) fn has_relayed(&self, queue: LogId) -> bool {
        self.relay.of_queue(queue).next().is_some()
    }

    /// How many batches this incarnation has relayed.
    pub(crate) fn relayed_count(&self) -> u64 {
        self.relay.next_number
    }

    pub(crate) fn are_first_relayed_answered(&self, count: u64) -> bool {
        self.relay.unanswered.keys().all(|key| key.number >= count)
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.relay.ready.is_empty()
    }

    pub(crate) fn stage(&self, index: usize) -> Option<&Stage> {
        self.relay.stages.get(index)
    }

    /// Queues a batch, and takes from the allowance if it travels in the call. `None` if it needs the bucket, which cannot take it.
    pub(in crate::state) fn add_relayed(
        &mut self,
        relayed: Relayed,
        logs: &Logs,
        capacity: &Capacity,
    ) -> Option<Ticket> {
        let Relayed { owner, header, bytes, mut batch } = relayed;
        let relay = &mut self.relay;
        let log = batch.log;
        let queue = batch.order_view.unwrap_or(batch.log);
        let len = bytes.len();
        let is_small = len <= SMALL_BYTES_MAX && relay.inline_bytes + len <= self.limits.inline;
        let is_staged = !(is_small && self.allowance.take(len, capacity.is_bucket_failing));
        if is_staged && (capacity.is_bucket_failing || len > capacity.upload_max) {
            return None;
        }
        batch.gap_error = Sender::of(&header).and_then(|_| {
            let refusal = self.refusals.check(logs.producers(), log, &header).err();
            refusal.or_else(|| relay.has_earlier(queue, log, &header).then_some(AppendError::Moved))
        });
        let key = BatchKey { queue, producer: header.producer_id, number: relay.next_number };
        let (ticket, answer) = Ticket::new();
        relay.next_number += 1;
        relay.unanswered.insert(key, Unanswered { log, header, is_staged, ticket });
        if is_staged {
            let upload_bytes = self.limits.upload.min(capacity.upload_max - len);
            relay.add_staged(upload_bytes, Unsent { key, owner, batch }, bytes);
        } else {
            batch.payload = Payload::Inline(bytes);
            relay.add_inline(Unsent { key, owner, batch }, len);
        }
        self.signals.to_relay.notify_one();
        self.watch_window(logs, &header, Sent::new(log, Awaited::Owner(key), is_staged));
        Some(answer)
    }

    pub(in crate::state) fn seal_stage(&mut self, index: usize) -> Rope {
        let stage = &mut self.relay.stages[index];
        stage.times = None;
        mem::take(&mut stage.pieces).into_values().flatten().collect()
    }

    pub(in crate::state) fn take_stage(&mut self) -> Vec<Unsent> {
        self.relay.stages.pop_front().unwrap_or_default().batches
    }

    pub(in crate::state) fn take_ready(&mut self) -> [Vec<Unsent>; 2] {
        let ready = mem::take(&mut self.relay.ready).into_iter();
        ready.partition(|unsent| !self.relay.staged.contains_key(&unsent.key.queue)).into()
    }

    pub(in crate::state) fn answer_relayed(&mut self, key: BatchKey, result: Result<Appended, AppendError>) {
        let relay = &mut self.relay;
        let Some(Unanswered { log, header, is_staged, ticket }) = relay.unanswered.remove(&key) else {
            return;
        };
        if is_staged {
            relay.staged_bytes = relay.staged_bytes.strict_sub(header.length);
            match relay.staged.get_mut(&key.queue).filter(|staged| staged.count > 1) {
                Some(staged) => staged.count -= 1,
                None => _ = relay.staged.remove(&key.queue),
            }
        } else {
            relay.inline_bytes = relay.inline_bytes.strict_sub(header.length);
        }
        if let Err(error) = &result {
            self.note_refusal(log, &header, Some(error));
        }
        // The connection may be gone.
        let _ = ticket.send(result);
    }

    pub(super) fn fail_relayed(&mut self) {
        while let Some((key, _)) = self.relay.unanswered.first_key_value() {
            self.answer_relayed(*key, Err(AppendError::Moved));
        }
    }
}

impl RelayQueue {
    /// The bytes of a staged batch need no memory after their upload.
    pub(super) fn memory(&self) -> usize {
        let uploading: usize = self.stages.iter().map(|stage| stage.bytes).sum();
        uploading + self.inline_bytes + self.unanswered.len() * APPEND_BYTES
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

    fn add_staged(&mut self, upload_bytes: usize, unsent: Unsent, bytes: Bytes) {
        let now = Instant::now();
        let BatchKey { queue, number, .. } = unsent.key;
        let filling = self.stages.pop_back_if(|stage| stage.times.is_some() && !stage.is_full(upload_bytes));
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
