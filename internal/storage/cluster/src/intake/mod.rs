//! The batches that are not acknowledged yet. A *draft* collects those of the next object.
//!
//! Invariant: the pending batches of a log are, in order, in the small draft, in uploads or large drafts, and held. In an ordered
//! topic, this holds for its view, and each view batch directly follows its batch in the same draft.

mod allowance;
mod first_batches;
pub(crate) mod relay_queue;
pub(crate) mod windows;

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use ottla_lean::{SortedMap, SortedSet};
use ottla_records::{BatchHeader, LogId};
use ottla_storage::{AppendError, Appended, REMEMBERED_BATCHES, Refusals, Sender, Shard};
use tokio::{sync::Notify, time::Instant};

use self::{
    allowance::Allowance,
    relay_queue::{BatchKey, RelayQueue, Unanswered},
    windows::{Awaited, Sent, Windows},
};
use crate::{
    append::APPEND_BYTES, bucket::Bucket, content::Content, format::Directory, meta::ObjectRow, rope::Rope,
};

/// The most bytes of a small batch.
pub(crate) const SMALL_BYTES_MAX: usize = 64 << 10;
/// A producer that has waited for an upload has gathered records meanwhile. For this long, its batches count as small up to this
/// size. Otherwise each upload would cause the next.
const CATCH_UP_TIME: Duration = Duration::from_millis(100);
const CATCH_UP_BYTES_MAX: usize = 1 << 20;

/// A batch that has its offsets.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) log: LogId,
    pub(crate) header: BatchHeader,
    pub(crate) bytes: Bytes,
    /// Whether it must be in the same object as the batch before it.
    pub(crate) is_view_batch: bool,
}

/// Where a batch waits.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Way {
    /// For the next commit.
    Small,
    /// It is small, but must not overtake an upload of its log.
    Held,
    /// For an upload.
    Large,
}

/// The batches for the next object of one kind.
#[derive(Debug, Default)]
pub(crate) struct Draft {
    pub(crate) batches: Vec<Pending>,
    pub(crate) bytes: usize,
    /// When the first one came, and when the last.
    pub(crate) times: Option<(Instant, Instant)>,
    /// Whether a producer probably sends nothing more until it gets an answer.
    pub(crate) has_full_window: bool,
    /// Since when a producer can send nothing until this draft is uploaded.
    pub(crate) awaited_since: Option<Instant>,
    /// The part of `bytes` with which producers catch up. It has its own limit, so it displaces no small batches.
    catch_up_bytes: usize,
}

impl Draft {
    /// The memory of its batches.
    pub(crate) fn memory(&self) -> usize {
        self.bytes + self.batches.len() * APPEND_BYTES
    }

    pub(crate) fn push(&mut self, batch: Pending) {
        self.bytes += batch.bytes.len();
        self.batches.push(batch);
    }
}

/// The batches that are not acknowledged yet.
#[derive(Debug)]
pub(crate) struct Intake {
    /// The memory of those that this broker has appended to its own logs.
    pub(crate) pending_bytes: usize,
    /// The length of those that have their offsets, for each shard that has any. Their logs may be deleted.
    pub(crate) placed_bytes: SortedMap<Shard, usize>,
    /// Whether a handover waits for the large draft.
    pub(crate) is_hurried: bool,
    pub(crate) small: Draft,
    held: SortedMap<LogId, Draft>,
    held_bytes: usize,
    /// Only the last draft is still filling.
    pub(crate) large: VecDeque<Draft>,
    /// The objects that are in the bucket, and wait for their rows.
    pub(crate) uploaded: Vec<Sealed>,
    /// The logs with parked appends.
    pub(crate) parked: SortedSet<LogId>,
    pub(crate) allowance: Allowance,
    pub(crate) refusals: Refusals,
    windows: Windows,
    /// The batches for the logs of other brokers.
    pub(crate) relay: RelayQueue,
    /// The memory of the batches that other brokers have relayed, or that wait for a moving shard, until they are appended.
    pub(crate) received_bytes: usize,
}

/// Tells the writer that a draft has work for it.
pub(crate) struct WriterSignals {
    /// Wakes the task that uploads.
    pub(crate) to_upload: Notify,
    /// Wakes the task that commits.
    pub(crate) to_commit: Notify,
    /// A large draft is full at this size.
    pub(crate) upload_bytes: usize,
}

impl Intake {
    pub(crate) fn new(inline_bytes_per_second: usize) -> Self {
        Self {
            pending_bytes: 0,
            placed_bytes: SortedMap::new(),
            is_hurried: false,
            small: Draft::default(),
            held: SortedMap::new(),
            held_bytes: 0,
            large: VecDeque::new(),
            uploaded: Vec::new(),
            parked: SortedSet::new(),
            allowance: Allowance::new(inline_bytes_per_second),
            refusals: Refusals::default(),
            windows: Windows::default(),
            relay: RelayQueue::default(),
            received_bytes: 0,
        }
    }

    /// Drops all batches, at the end of an incarnation.
    pub(crate) fn clear(&mut self) {
        self.fail_relayed();
        let old = std::mem::replace(self, Self::new(0));
        (self.allowance, self.refusals) = (old.allowance, old.refusals);
        self.received_bytes = old.received_bytes;
    }

    /// The memory of all its batches.
    pub(crate) fn memory(&self) -> usize {
        self.pending_bytes + self.relay.memory() + self.received_bytes
    }

    /// Whether a producer may add this many bytes. Staged batches need no memory here, but their owners must keep up.
    pub(crate) fn has_space(&self, bytes: usize, limit: usize) -> bool {
        let memory = self.memory();
        (memory == 0 || memory + bytes <= limit) && self.relay.staged_bytes < limit.saturating_mul(2)
    }

    /// Chooses the way of a log's next batch, and takes from the allowance for it. With a view batch, there are two `copies`.
    pub(crate) fn choose_way(
        &mut self,
        content: &Content,
        header: &BatchHeader,
        copies: usize,
        inline_max: usize,
        bucket: &Bucket,
    ) -> Way {
        let catches_up =
            header.record_count > 1 && content.released_at.is_some_and(|at| at.elapsed() < CATCH_UP_TIME);
        let is_small = header.length <= if catches_up { CATCH_UP_BYTES_MAX } else { SMALL_BYTES_MAX };
        let bytes = header.length * copies;
        let is_failing = bucket.is_failing();
        let (way, waiting) = match content.uploading_until > content.end {
            false => (Way::Small, self.small.bytes.saturating_sub(self.small.catch_up_bytes)),
            true if is_failing => return Way::Large,
            true => (Way::Held, self.held_bytes),
        };
        if is_small && waiting + bytes <= inline_max && self.allowance.take(bytes, is_failing) {
            self.windows.earn(header);
            return way;
        }
        // Without a bucket, an upload is about as quick as a commit.
        if !is_small
            && way == Way::Small
            && !(is_failing || bucket.is_database())
            && self.small.catch_up_bytes + bytes <= inline_max
            && self.windows.catch_up(header, || self.allowance.take_spare(bytes))
        {
            self.small.catch_up_bytes += bytes;
            return way;
        }
        Way::Large
    }

    /// Notes a batch that was added or relayed. If its producer now needs an upload to go on, that begins early.
    pub(crate) fn watch_window(
        &mut self,
        writer: &WriterSignals,
        logs: &SortedMap<LogId, Content>,
        header: &BatchHeader,
        sent: Sent,
    ) {
        let is_pending = |sent: &Sent| match sent.awaited {
            Awaited::End(end) => logs.get(&sent.log).is_some_and(|content| content.end < end),
            Awaited::Owner(key) => self.relay.unanswered.contains_key(&key),
        };
        let Some(Sent { awaited, gathered_at: Some(at), .. }) = self.windows.add(header, sent, &is_pending)
        else {
            return;
        };
        let contains_it = |times: Option<(Instant, Instant)>| times.is_some_and(|(first, _)| first <= at);
        match (awaited, self.large.back_mut(), self.relay.stages.back_mut()) {
            (Awaited::End(_), Some(draft), _) if contains_it(draft.times) => {
                draft.has_full_window = true;
                draft.awaited_since.get_or_insert_with(Instant::now);
                writer.to_upload.notify_one();
            }
            (Awaited::Owner(_), _, Some(stage)) if contains_it(stage.times) => {
                stage.has_full_window = true;
                self.relay.changed.notify_one();
            }
            _ => {}
        }
    }

    /// Adds a batch behind those of `queue`, which is its log or its topic's view. Its log has this many other answers pending.
    pub(crate) fn add(
        &mut self,
        writer: &WriterSignals,
        way: Way,
        queue: LogId,
        batch: Pending,
        answers: usize,
        upload_max: usize,
    ) {
        *self.placed_bytes.entry(Shard::of_log(batch.log)).or_default() += batch.bytes.len();
        let is_window_full = answers + 1 >= REMEMBERED_BATCHES;
        match way {
            Way::Small => {
                self.small.push(batch);
                if self.small.batches.len() == 1 {
                    writer.to_commit.notify_one();
                }
                return;
            }
            Way::Held => {
                self.held_bytes += batch.bytes.len();
                self.held.entry(queue).or_default().push(batch);
            }
            Way::Large => {
                let held = self.held.remove(&queue).unwrap_or_default();
                self.held_bytes -= held.bytes;
                for batch in held.batches.into_iter().chain([batch]) {
                    let copies = if batch.log == queue { 1 } else { 2 };
                    let others_max = upload_max.saturating_sub((batch.bytes.len() + APPEND_BYTES) * copies);
                    self.add_large(writer, batch, others_max);
                }
            }
        }
        if let Some(draft) = self.large.back_mut().filter(|draft| is_window_full && !draft.has_full_window) {
            draft.has_full_window = true;
            writer.to_upload.notify_one();
        }
    }

    /// The batch begins a new draft if the last one has more memory than `others_max`.
    fn add_large(&mut self, writer: &WriterSignals, batch: Pending, others_max: usize) {
        let is_full = |draft: &Draft| draft.memory() >= writer.upload_bytes;
        let has_room = |draft: &Draft| !is_full(draft) && draft.memory() <= others_max;
        let mut draft =
            self.large.pop_back_if(|draft| batch.is_view_batch || has_room(draft)).unwrap_or_default();
        let now = Instant::now();
        draft.times = Some((draft.times.map_or(now, |(first, _)| first), now));
        draft.push(batch);
        if draft.batches.len() == 1 || is_full(&draft) {
            writer.to_upload.notify_one();
        }
        self.large.push_back(draft);
    }

    /// Moves the batches into the small draft whose logs no longer wait for an upload. Returns whether there were any.
    pub(crate) fn release_held(&mut self, logs: &mut SortedMap<LogId, Content>) -> bool {
        let before = self.held_bytes;
        self.held.retain(|log, draft| {
            match logs.get_mut(log) {
                Some(content) if content.uploading_until > content.end => return true,
                Some(content) => content.released_at = Some(Instant::now()),
                None => {}
            }
            self.held_bytes -= draft.bytes;
            draft.batches.drain(..).for_each(|batch| self.small.push(batch));
            false
        });
        self.held_bytes < before
    }
}

/// A fresh object.
#[derive(Debug)]
pub(crate) struct Sealed {
    pub(crate) row: ObjectRow,
    pub(crate) directory: Directory,
    pub(crate) batches: Rope,
    /// For each run, the length and the number of its records without markers.
    pub(crate) traffic: Vec<(u64, u64)>,
    /// The memory of its batches while they are pending.
    pub(crate) memory: usize,
}

impl Intake {
    /// Answers the producer of a relayed batch.
    pub(crate) fn answer_relayed(&mut self, key: BatchKey, result: Result<Appended, AppendError>) {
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
    fn fail_relayed(&mut self) {
        while let Some((key, _)) = self.relay.unanswered.first_key_value() {
            self.answer_relayed(*key, Err(AppendError::Moved));
        }
    }
}
