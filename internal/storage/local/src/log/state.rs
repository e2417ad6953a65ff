//! The state of an open log, and all transitions that change it. Other files can only read it, as a [`LogView`].
//!
//! ```text
//! |-- segments --|-- unsorted, in sealed files --|-- tail, in the ring --|
//!           flushed_end                     tail_start()          high_watermark
//! ```
//!
//! A transition checks its arguments before it changes anything, and the [invariants](super::invariants) afterwards. Its parameters
//! show which of the [locks](super::lease) it needs. Entries that leave the tail are dropped after the state is unlocked.
//! There is no I/O here.

use std::{sync::Arc, time::Duration};

use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset, Outcome, TimestampMs};
use ottla_storage::Aborted;
use ottla_storage_files::{
    checkpoint::LogTransactions,
    sealed::Unsorted,
    segment::{ActiveSegment, TxnIndex},
};
use parking_lot::Mutex;

use super::{
    invariants,
    lease::{Lease, WriteLock},
    view::{Location, LogEnd, LogView, TailEntry},
};
use crate::segment::Segment;

/// An empty tail keeps space for this many batches.
const TAIL_CAPACITY_MIN: usize = 4;

pub(crate) struct LogState {
    id: LogId,
    view: Mutex<LogView>,
}

impl LogState {
    pub(super) fn new(id: LogId, view: LogView) -> Self {
        invariants::enforce(id, "open", &view);
        Self { id, view: Mutex::new(view) }
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&LogView) -> T) -> T {
        read(&self.view.lock())
    }

    /// Reads the state for a checkpoint. Another thread may just have broken an invariant, and that must not reach the disk.
    pub(crate) fn read_checked<T>(&self, read: impl FnOnce(&LogView) -> T) -> T {
        self.change("checkpoint", |view| read(view))
    }

    fn change<T>(&self, transition: &str, change: impl FnOnce(&mut LogView) -> T) -> T {
        let mut view = self.view.lock();
        let result = change(&mut view);
        invariants::enforce(self.id, transition, &view);
        result
    }

    /// Adds a durable batch to the tail, and returns the log start. `outcome` is set for a marker.
    pub(crate) fn append(
        &self,
        entry: TailEntry,
        header: &BatchHeader,
        outcome: Option<Outcome>,
        now: TimestampMs,
    ) -> Offset {
        self.change("append", |view| {
            view.push(entry, now);
            view.transactions.apply(header, outcome);
            view.log_start
        })
    }

    /// Keeps all later batches from readers, until they are [revealed](Self::reveal).
    pub(crate) fn hide_new_batches(&self) {
        self.change("hide_new_batches", |view| {
            view.readable_end = view.readable_end.or_else(|| Some(view.end()))
        });
    }

    /// Lets readers see the log up to an end that it has had. Returns whether they see more now. No commit may be published meanwhile.
    pub(crate) fn reveal(&self, end: LogEnd) -> bool {
        self.change("reveal", |view| {
            let before = view.readable_end.take();
            view.readable_end = Some(end).filter(|it| it.high_watermark < view.high_watermark);
            before.is_some_and(|it| it.high_watermark < end.high_watermark)
        })
    }

    /// Adds durable batches that have bypassed the WAL. A checkpoint sees their offsets and the segment's length together.
    pub(crate) fn append_bypassed<'a>(
        &self,
        batches: impl Iterator<Item = (&'a BatchHeader, LeaderEpoch)>,
        reached: ActiveSegment,
        now: TimestampMs,
    ) {
        self.change("append_bypassed", |view| {
            view.grow_active(reached);
            for (header, epoch) in batches {
                view.push_bypassed(header.base_offset, header.next_offset(), epoch, now);
                view.transactions.apply(header, None);
            }
        });
    }

    /// Moves the batches before `end` into the active segment: unsorted ones, or else those of the tail. Calls `mark_changed` before
    /// another thread can see that, because that thread may then allow a checkpoint.
    pub(crate) fn flush(
        &self,
        _: &WriteLock<'_>,
        end: Offset,
        reached: ActiveSegment,
        mark_changed: impl FnOnce(),
    ) {
        self.change("flush", |view| {
            let bytes = view.grow_active(reached);
            mark_changed();
            match view.unsorted {
                _ if view.is_deleted => Vec::new(),
                Some(unsorted) => {
                    view.sort(unsorted, end, bytes);
                    Vec::new()
                }
                None => {
                    let count = view.tail.partition_point(|entry| entry.next <= end);
                    let in_tail = view.tail.range(..count).map(|entry| u64::from(entry.len)).sum::<u64>();
                    assert_eq!(in_tail, bytes, "a segment grows by the batches that leave the tail");
                    view.advance_flushed_end(count)
                }
            }
        });
    }

    /// Drops the bytes of the oldest batches of the tail from the arena.
    pub(crate) fn postpone(&self, is_old: impl Fn(&TailEntry) -> bool) {
        self.change("postpone", |view| {
            let first = view.tail.partition_point(|entry| entry.next <= view.postponed_end);
            for entry in view.tail.range_mut(first..).take_while(|entry| is_old(entry)) {
                entry.bytes = None;
                view.postponed_end = entry.next;
            }
        });
    }

    /// Moves the batches in the files before `sequence` from the tail to the unsorted records.
    pub(crate) fn seal(&self, _: &WriteLock<'_>, sequence: u64) {
        self.change("seal", |view| {
            let sealed = view.take_from_tail(view.count_before(sequence));
            for entry in &sealed {
                let file = entry.wal.header.sequence;
                let time = view.time_of(entry);
                view.unsorted =
                    Some(Unsorted::with_batch(view.unsorted, entry.next, entry.len.into(), file, time));
            }
            sealed
        });
    }

    /// Records that the first unsorted batch lies in the file with this sequence, so that earlier files can go.
    pub(crate) fn release_sealed_before(&self, _: &WriteLock<'_>, sequence: u64) {
        self.change("release_sealed_before", |view| {
            view.unsorted.iter_mut().for_each(|it| it.first_file = sequence)
        });
    }

    /// Begins a new active segment.
    pub(crate) fn roll(&self, _: &WriteLock<'_>, fresh: ActiveSegment) {
        self.change("roll", |view| {
            view.active = Some(fresh);
            view.segments.push(Arc::new(Segment::active(self.id, &fresh)));
        });
    }

    /// Applies a durable change of the log start. The log start never moves back.
    pub(crate) fn move_start(&self, offset: Offset) {
        self.change("move_start", |view| {
            view.log_start = view.log_start.max(offset);
            view.epochs.start_at(view.log_start);
        });
    }

    /// Drops the batches before `removable` that are in no segment. The unsorted records that stay are `rest`, and begin at `start`.
    /// If the active segment has only removable records, the next batch begins a new one. See [`flush`](Self::flush) for `mark_changed`.
    pub(crate) fn trim_unflushed(
        &self,
        _: &WriteLock<'_>,
        removable: Offset,
        (start, rest): (Offset, Option<Unsorted>),
        mark_changed: impl FnOnce(),
    ) {
        self.change("trim_unflushed", |view| {
            let is_allowed = removable <= view.log_start && start <= removable.max(view.flushed_end);
            assert!(is_allowed, "only deleted records are dropped");
            if !view.is_deleted {
                view.flushed_end = start;
                view.unsorted = rest;
            }
            let count = view.tail.partition_point(|entry| view.unsorted.is_none() && entry.next <= removable);
            let dropped = view.advance_flushed_end(count);
            mark_changed();
            // The next segment must not get the name of one that is being removed.
            view.active.take_if(|active| view.flushed_end <= removable && active.base != view.flushed_end);
            dropped
        });
    }

    /// Removes and returns the segments whose records all lie before `removable`. It removes none during a swap.
    pub(crate) fn trim_segments(&self, removable: Offset) -> Vec<Arc<Segment>> {
        self.change("trim_segments", |view| {
            let count = if view.is_swapping {
                0
            } else if view.active.is_none() && view.flushed_end <= removable {
                view.segments.len()
            } else {
                view.segments.iter().skip(1).take_while(|next| next.base() <= removable).count()
            };
            assert!(
                count == 0 || view.segment_end(count - 1) <= view.log_start,
                "only deleted records are removed"
            );
            let removed = Vec::from_iter(view.segments.drain(..count));
            view.forget_removed_indexes();
            removed
        })
    }

    /// Drops all batches of a deleted log that are in no segment. A writer may still be flushing some of them.
    pub(crate) fn delete(&self) {
        self.change("delete", |view| {
            view.is_deleted = true;
            view.drop_unflushed()
        });
    }

    /// Keeps all segments in the log until [`end_swap`](Self::end_swap). Returns `false` if retention has already removed one of `old`.
    pub(crate) fn begin_swap(&self, _: &Lease<'_>, old: &[Arc<Segment>]) -> bool {
        self.change("begin_swap", |view| {
            let are_listed = old.iter().all(|segment| view.end_of(segment).is_some());
            let is_final =
                |segment: &Arc<Segment>| view.checkpointed_segment.is_none_or(|it| segment.base() < it);
            assert!(old.iter().all(is_final), "recovery never cuts a replaced segment");
            view.is_swapping = are_listed;
            are_listed
        })
    }

    /// Puts `new` in the place of this many segments. The write lock keeps the flusher from adding to their `.txnindex` files.
    pub(crate) fn replace(&self, _: &Lease<'_>, _: &WriteLock<'_>, count: usize, new: Segment) {
        self.change("replace", |view| {
            let at = view.segments.partition_point(|segment| segment.base() < new.base());
            let old = (view.segments[at].base(), Some(view.segment_end(at + count - 1)));
            assert!(view.is_swapping, "segments are replaced only in a swap");
            assert_eq!(old, (new.base(), new.cleaned().map(|it| it.end)), "a swap keeps the offsets");
            view.segments.splice(at..at + count, [Arc::new(new)]);
            view.forget_removed_indexes();
        });
    }

    pub(crate) fn end_swap(&self, _: &Lease<'_>) {
        self.change("end_swap", |view| view.is_swapping = false);
    }

    /// Records that the name of the segment at `base` is durable, and all of each earlier segment.
    pub(crate) fn mark_synced(&self, base: Option<Offset>) {
        self.change("mark_synced", |view| view.synced_segment = view.synced_segment.max(base));
    }

    /// Records the active segment of a durable checkpoint.
    pub(crate) fn mark_checkpointed(&self, base: Option<Offset>) {
        self.change("mark_checkpointed", |view| view.checkpointed_segment = base);
    }

    /// The oldest index that lacks aborted transactions, and these transactions. Forgets those before the log start.
    pub(crate) fn next_to_index(&self, _: &WriteLock<'_>) -> Option<(TxnIndex, Vec<Aborted>)> {
        self.change("next_to_index", |view| {
            let unindexed = &mut view.transactions.unindexed;
            unindexed.drain(..unindexed.partition_point(|it| it.last < view.log_start));
            let marker = unindexed.first()?.last;
            let Some(Location::Segment(at)) = view.location(marker) else { return None };
            let base = view.segments[at].base();
            let end = view.segment_end(at);
            let aborted =
                view.transactions.unindexed.iter().take_while(|it| it.last < end).copied().collect();
            Some((view.transactions.index(base).copied().unwrap_or(TxnIndex::empty(base)), aborted))
        })
    }

    /// Publishes the index of [`next_to_index`](Self::next_to_index) with its new entries.
    pub(crate) fn publish_index(&self, _: &WriteLock<'_>, index: TxnIndex) {
        self.change("publish_index", |view| {
            let LogTransactions { indexes, unindexed, .. } = &mut view.transactions;
            *unindexed = unindexed.split_off(unindexed.partition_point(|it| it.last <= index.last));
            indexes.pop_if(|last| last.base == index.base);
            indexes.push(index);
        });
    }

    /// Sets until when an index needs no check. The check of an earlier, shorter version proves nothing.
    pub(crate) fn trust_index(&self, index: &TxnIndex, until: Duration) {
        self.change("trust_index", |view| {
            let indexes = &mut view.transactions.indexes;
            if let Ok(at) = indexes.binary_search_by_key(&index.base, |it| it.base) {
                indexes[at].trusted_until =
                    if indexes[at].entries == index.entries { until } else { Duration::ZERO };
            }
        });
    }
}

/// The steps of the transitions. Recovery uses some of them too, on the view that it builds before the log is open.
impl LogView {
    pub(crate) fn push(&mut self, entry: TailEntry, now: TimestampMs) {
        assert_eq!(entry.base, self.high_watermark, "a batch begins at the high watermark");
        self.high_watermark = entry.next;
        self.appended_at = now;
        self.epochs.note(entry.epoch, entry.base);
        self.tail_bytes += entry.len as usize;
        self.tail.push_back(entry);
    }

    pub(crate) fn push_bypassed(&mut self, base: Offset, next: Offset, epoch: LeaderEpoch, now: TimestampMs) {
        assert_eq!([self.flushed_end, self.high_watermark], [base; 2], "a run follows the segments directly");
        self.high_watermark = next;
        self.flushed_end = next;
        self.appended_at = now;
        self.epochs.note(epoch, base);
    }

    pub(crate) fn drop_unflushed(&mut self) -> Vec<TailEntry> {
        self.flushed_end = self.high_watermark;
        self.unsorted = None;
        self.take_from_tail(self.tail.len())
    }

    /// Forgets the aborted transactions whose segments were removed or cleaned.
    pub(crate) fn forget_removed_indexes(&mut self) {
        let first = self.cleaned_end();
        self.transactions.indexes.retain(|index| index.base >= first);
        self.transactions.unindexed.retain(|aborted| aborted.last >= first);
    }

    /// Makes the new bytes of the active segment visible, and returns their number.
    fn grow_active(&mut self, reached: ActiveSegment) -> u64 {
        let before = self.active.filter(|it| it.base == reached.base && it.len <= reached.len);
        let (before, segment) = before.zip(self.segments.last()).expect("only the active segment grows");
        segment.publish(&reached);
        self.active = Some(reached);
        reached.len - before.len
    }

    fn sort(&mut self, unsorted: Unsorted, end: Offset, bytes: u64) {
        assert!(self.flushed_end < end && end <= unsorted.end, "sorting takes the first unsorted batches");
        // These lengths come from two files, the checkpoint and a directory. If they disagree, only the log's size is wrong.
        let rest = Unsorted { bytes: unsorted.bytes.saturating_sub(bytes), ..unsorted };
        self.flushed_end = end;
        self.unsorted = Some(rest).filter(|it| it.end > end);
    }

    /// Takes the first batches of the tail, which are in a segment or deleted.
    fn advance_flushed_end(&mut self, count: usize) -> Vec<TailEntry> {
        let taken = self.take_from_tail(count);
        self.flushed_end = taken.last().map_or(self.flushed_end, |last| last.next);
        taken
    }

    fn take_from_tail(&mut self, count: usize) -> Vec<TailEntry> {
        let taken = Vec::from_iter(self.tail.drain(..count));
        self.tail_bytes -= taken.iter().map(|entry| entry.len as usize).sum::<usize>();
        // Otherwise each log would keep the memory of its longest tail, which no budget counts.
        if self.tail.capacity() > 4 * self.tail.len() {
            self.tail.shrink_to((2 * self.tail.len()).max(TAIL_CAPACITY_MIN));
        }
        taken
    }
}
