//! The queues in which network threads leave batches for the next commit.
//!
//! Each network thread has its own intake. It copies a batch into the open piece of arena memory and records
//! the append, both under the intake's lock. A commit takes everything from
//! all intakes. A piece with its appends is a [`Parcel`].

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use ottla_lean::SortedMap;
use ottla_records::{BatchHeader, BatchMut, LogId};
use ottla_storage::{
    AppendError, Appended, BLOCK, Delivery, DeliveryReceiver, Log, Produced, Stamp, TicketSender,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

use crate::{
    arena::{ARENA_BLOCK, Arena, Piece},
    log::LocalLog,
    segment::{ActiveSegment, SegmentEnd},
    wal::sequencer::Placed,
};

/// A batch of this size gets a parcel of its own, so that it can bypass the WAL without another copy.
const OWN_PARCEL_BYTES: usize = 128 << 10;
/// Larger commits are the work of the WAL thread, because a network thread has enough to do under such a load.
pub(super) const TASK_BYTES_MAX: usize = 128 << 10;

/// An append that waits for its commit.
#[derive(Debug)]
pub(crate) struct Append {
    /// Number of the appender that made it.
    pub(crate) appender: usize,
    pub(crate) log: Arc<LocalLog>,
    /// Position of the batch in its piece.
    pub(crate) at: usize,
    pub(crate) header: BatchHeader,
    pub(crate) stamp: Stamp,
    /// `None` for a view batch.
    pub(crate) ticket: Option<TicketSender>,
    /// Whether the next append of its parcel is its view batch.
    pub(crate) has_view_batch: bool,
}

/// A piece of arena memory, and the batches in it.
#[derive(Debug)]
pub(crate) struct Parcel {
    /// Only the used part, rounded up to whole blocks.
    pub(crate) piece: Piece,
    pub(crate) appends: Vec<Append>,
    /// If the batches are already durable in segments: for each of their logs, the segment that ends with them. The piece then
    /// holds only their headers, one log after the other.
    pub(crate) bypassed: SortedMap<LogId, ActiveSegment>,
}

impl Parcel {
    /// Creates a parcel of whole batches.
    pub(crate) fn new(piece: Piece, appends: Vec<Append>) -> Self {
        Self { piece, appends, bypassed: SortedMap::new() }
    }

    /// Whether it holds only the headers of batches that have bypassed the WAL.
    pub(crate) fn is_headers(&self) -> bool {
        !self.bypassed.is_empty()
    }

    /// The batches that have bypassed the WAL, log by log.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &[Append]> {
        let appends = if self.is_headers() { &self.appends[..] } else { &[] };
        appends.chunk_by(|one, other| one.log.id() == other.log.id())
    }

    /// Where each batch that has bypassed the WAL ends in its segment.
    pub(crate) fn segment_ends(&self) -> Vec<SegmentEnd> {
        let mut ends = Vec::new();
        for run in self.runs() {
            let ActiveSegment { base, mut len, .. } = self.bypassed[&run[0].log.id()];
            len -= run.iter().map(|append| append.header.length as u64).sum::<u64>();
            for append in run {
                len += append.header.length as u64;
                ends.push(SegmentEnd { base, len });
            }
        }
        ends
    }
}

impl Append {
    /// Whether it is a view batch or has one. The two must be in one record of the WAL, so neither may bypass it.
    pub(crate) fn is_paired(&self) -> bool {
        self.has_view_batch || self.ticket.is_none()
    }

    /// Adds its result to the delivery for its appender.
    pub(crate) fn answer(self, result: Result<Appended, AppendError>, deliveries: &mut [Delivery]) {
        if let Some(ticket) = self.ticket {
            deliveries[self.appender].answers.push((ticket, result));
        }
    }

    /// The range of the batch in its piece.
    pub(crate) fn range(&self) -> Range<usize> {
        self.at..self.at + self.header.length
    }

    /// Writes the offset and the leader epoch into the batch.
    pub(crate) fn set_place(&mut self, piece: &mut Piece, placed: Placed) {
        if let Ok(mut batch) = BatchMut::parse(&mut piece.as_mut_slice()[self.range()]) {
            batch.set_base_offset(placed.base);
            batch.set_leader_epoch(placed.epoch);
            (self.header.base_offset, self.header.leader_epoch) = (placed.base, placed.epoch);
        }
    }
}

/// The number and the size of the batches that wait in an intake.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waiting {
    pub(super) batches: usize,
    pub(super) bytes: usize,
}

#[derive(Debug, Default)]
struct IntakeBuffer {
    waiting: Waiting,
    full: Vec<Parcel>,
    open: Option<Piece>,
    /// Number of bytes used in `open`.
    used: usize,
    appends: Vec<Append>,
    /// If the intake is closed: the error for later appends.
    closed: Option<AppendError>,
}

/// One network thread's intake.
#[derive(Debug)]
pub(crate) struct Intake {
    pub(super) number: usize,
    buffer: Mutex<IntakeBuffer>,
    deliveries: mpsc::UnboundedSender<Delivery>,
    /// Whether its thread runs a [commit task](super::commit_task).
    pub(super) has_task: AtomicBool,
    /// Wakes that task.
    pub(super) arrived: Notify,
}

impl Intake {
    /// Creates the intake with this number, and the receiver of its responses.
    pub(super) fn new(number: usize) -> (Arc<Self>, DeliveryReceiver) {
        let (deliveries, receiver) = mpsc::unbounded_channel();
        (
            Arc::new(Self {
                number,
                buffer: Mutex::default(),
                deliveries,
                has_task: false.into(),
                arrived: Notify::new(),
            }),
            receiver,
        )
    }

    /// Copies a batch into the arena. Returns what waits now.
    pub(super) fn add(
        &self,
        arena: &Arena,
        log: Arc<LocalLog>,
        batch: Produced,
        ticket: TicketSender,
    ) -> Result<Waiting, AppendError> {
        let (batch_len, has_view_batch) = (batch.bytes.len(), batch.order_view.is_some());
        let len = if has_view_batch { 2 * batch_len } else { batch_len };
        let mut buffer = self.buffer.lock();
        if let Some(why) = &buffer.closed {
            return Err(why.clone());
        }
        if len >= OWN_PARCEL_BYTES {
            self.seal(&mut buffer, true);
        }
        if buffer.open.as_ref().is_none_or(|open| open.len() - buffer.used < len) {
            self.seal(&mut buffer, false);
            buffer.open = Some(arena.piece(len));
            buffer.used = 0;
        }
        let at = buffer.used;
        let mut header = batch.header;
        let Some(open) = buffer.open.as_mut() else { return Ok(buffer.waiting) };
        let (place, view_bytes) = open.as_mut_slice()[at..at + len].split_at_mut(batch_len);
        place.copy_from_slice(&batch.bytes);
        if batch.stamp != Stamp::Keep
            && let Ok(mut copied) = BatchMut::parse(place)
        {
            batch.stamp.apply(&mut copied);
            header = *copied.header();
        }
        let (appender, stamp) = (self.number, batch.stamp);
        let view_batch = batch.order_view.map(|view| {
            view_bytes.copy_from_slice(place);
            let mut view_batch = BatchMut::parse(view_bytes).expect("the batch was checked");
            view_batch.remove_sequence();
            let (log, at, header) = (view.downcast(), at + batch_len, *view_batch.header());
            Append { appender, log, at, header, stamp, ticket: None, has_view_batch: false }
        });
        buffer.used += len;
        buffer.waiting.batches += 1;
        buffer.waiting.bytes += len;
        buffer.appends.push(Append {
            appender,
            log,
            at,
            header,
            stamp,
            ticket: Some(ticket),
            has_view_batch,
        });
        buffer.appends.extend(view_batch);
        if len >= OWN_PARCEL_BYTES {
            // The rest of a large block would keep all of it in use until further batches have filled it.
            self.seal(&mut buffer, len <= ARENA_BLOCK);
        }
        Ok(buffer.waiting)
    }

    /// Takes all waiting parcels.
    pub(crate) fn take(&self, into: &mut impl Extend<Parcel>) {
        let mut buffer = self.buffer.lock();
        self.seal(&mut buffer, true);
        into.extend(buffer.full.drain(..));
        buffer.waiting = Waiting::default();
    }

    pub(super) fn waiting(&self) -> Waiting {
        self.buffer.lock().waiting
    }

    /// Whether its commit task should take these batches.
    pub(super) fn is_for_task(&self, waiting: Waiting) -> bool {
        waiting.bytes < TASK_BYTES_MAX && self.has_task.load(Ordering::SeqCst)
    }

    /// Sends responses to the network thread. Without one, as for markers, this completes the tickets itself.
    pub(crate) fn deliver(&self, delivery: Delivery) {
        if let Err(unsent) = self.deliveries.send(delivery) {
            unsent.0.answers.into_iter().for_each(|(ticket, answer)| drop(ticket.send(answer)));
        }
    }

    /// Closes the intake. Later appends fail with `why`.
    pub(crate) fn close(&self, why: AppendError) {
        self.buffer.lock().closed = Some(why);
    }

    /// Turns the open piece into a parcel. If `keep_rest` is set, the unused part stays open.
    fn seal(&self, buffer: &mut IntakeBuffer, keep_rest: bool) {
        if buffer.appends.is_empty() {
            return;
        }
        let Some(mut open) = buffer.open.take() else { return };
        let used = buffer.used;
        let mut piece = open.split_to(used.next_multiple_of(BLOCK));
        // Clear data from an earlier use, so that it is not written to the disk again.
        piece.as_mut_slice()[used..].fill(0);
        if keep_rest && open.len() > 0 {
            buffer.open = Some(open);
        }
        buffer.used = 0;
        let next = Vec::with_capacity(buffer.appends.len().min(64));
        let appends = std::mem::replace(&mut buffer.appends, next);
        buffer.full.push(Parcel::new(piece, appends));
    }
}
