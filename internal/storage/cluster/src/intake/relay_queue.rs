//! The batches that this broker relays, from their append to the owner's answer.
//!
//! Invariant: the unsent batches of a log are, in order, in `ready` and in the stages. A small batch whose log has a batch in a
//! stage joins that stage, but is not uploaded. In an ordered topic, this holds for its view.

use std::{collections::VecDeque, ops::RangeInclusive, sync::Arc};

use bytes::Bytes;
use ottla_lean::SortedMap;
use ottla_records::{BatchHeader, LogId, ProducerId};
use ottla_storage::{REMEMBERED_BATCHES, TicketSender, follows};
use tokio::{sync::Notify, time::Instant};

use super::first_batches::FirstBatches;
use crate::{append::APPEND_BYTES, format::relayed::RelayedBatch};

/// Identifies a relayed batch.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct BatchKey {
    /// Its log, or its topic's view.
    pub(crate) queue: LogId,
    pub(crate) producer: ProducerId,
    pub(crate) number: u64,
}

/// A batch whose producer waits.
#[derive(Debug)]
pub(crate) struct Unanswered {
    pub(crate) log: LogId,
    pub(crate) header: BatchHeader,
    pub(crate) is_staged: bool,
    pub(crate) ticket: TicketSender,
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
    pub(crate) batches: Vec<Unsent>,
    /// The bytes to upload, by their owners.
    pub(crate) pieces: SortedMap<i32, Vec<Bytes>>,
    pub(crate) bytes: usize,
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
pub(crate) struct StagedBatches {
    pub(crate) count: usize,
    /// The number of the last one's stage.
    last_stage: u64,
}

/// The batches that this broker relays.
#[derive(Debug, Default)]
pub(crate) struct RelayQueue {
    pub(crate) unanswered: SortedMap<BatchKey, Unanswered>,
    pub(crate) staged: SortedMap<LogId, StagedBatches>,
    /// The small batches that wait for no upload.
    pub(crate) ready: Vec<Unsent>,
    pub(crate) stages: VecDeque<Stage>,
    /// The lengths of the unanswered batches of both kinds.
    pub(crate) inline_bytes: usize,
    pub(crate) staged_bytes: usize,
    pub(crate) next_number: u64,
    pub(crate) first_batches: FirstBatches,
    /// Wakes the sender.
    pub(crate) changed: Arc<Notify>,
}

impl RelayQueue {
    /// The bytes of a staged batch need no memory after their upload.
    pub(crate) fn memory(&self) -> usize {
        let uploading: usize = self.stages.iter().map(|stage| stage.bytes).sum();
        uploading + self.inline_bytes + self.unanswered.len() * APPEND_BYTES
    }

    pub(crate) fn has_staged(&self, queue: LogId) -> bool {
        self.staged.contains_key(&queue)
    }

    fn of_producers(&self, queue: LogId, ids: RangeInclusive<i64>) -> impl Iterator<Item = &Unanswered> {
        let key = |id: &i64, number| BatchKey { queue, producer: ProducerId(*id), number };
        self.unanswered.range(key(ids.start(), 0)..=key(ids.end(), u64::MAX)).map(|(_, batch)| batch)
    }

    pub(crate) fn of_queue(&self, queue: LogId) -> impl Iterator<Item = &Unanswered> {
        self.of_producers(queue, i64::MIN..=i64::MAX)
    }

    /// Whether an earlier batch of this batch's producer is unanswered.
    pub(crate) fn has_earlier(&self, queue: LogId, log: LogId, later: &BatchHeader) -> bool {
        self.of_producers(queue, later.producer_id.0..=later.producer_id.0).any(|it| {
            (it.log, it.header.producer_epoch) == (log, later.producer_epoch)
                && follows(later.base_sequence, it.header.base_sequence)
        })
    }

    pub(crate) fn add_inline(&mut self, unsent: Unsent, len: usize) {
        self.inline_bytes += len;
        let last_stage = self.staged.get(&unsent.key.queue).map(|staged| staged.last_stage);
        match self.stages.iter_mut().find(|stage| Some(stage.number) == last_stage) {
            Some(stage) => stage.batches.push(unsent),
            None => self.ready.push(unsent),
        }
    }

    pub(crate) fn add_staged(&mut self, upload_bytes: usize, unsent: Unsent, bytes: Bytes) {
        let (now, BatchKey { queue, number, .. }) = (Instant::now(), unsent.key);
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
