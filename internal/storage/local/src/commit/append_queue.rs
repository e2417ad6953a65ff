//! The queues in which network threads leave batches for the next commit.
//!
//! Each network thread has its own queue. Under that queue's lock, the thread copies a batch into the open piece of arena memory.
//! A piece with its batches is a [`Chunk`]. A commit takes all chunks from all queues.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use ottla_records::{BatchHeader, BatchMut};
use ottla_storage::{
    AppendError, Appended, BLOCK, Delivery, DeliveryReceiver, Produced, Stamp, TicketSender,
};
use ottla_storage_files::segment::{ActiveSegment, SegmentEnd};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{arrivals::Arrivals, sequencer::Placed};
use crate::{
    log::LocalLog,
    wal::{ARENA_BLOCK, Arena, Piece},
};

/// A batch of this size gets a chunk of its own, so that it can bypass the WAL without another copy. It also gets the place
/// within a block that it will probably have in its segment, so that a direct write needs no copy either.
const OWN_CHUNK_BYTES: usize = 128 << 10;

/// An append that waits for its commit.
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
    /// Whether the next append of its chunk is its view batch.
    pub(crate) has_view_batch: bool,
}

/// A piece of arena memory, and the batches in it.
pub(crate) struct Chunk {
    /// Only the used part, rounded up to whole blocks.
    pub(crate) piece: Piece,
    pub(crate) appends: Vec<Append>,
    /// If the batches are already durable in a segment: that segment, which ends with them. The piece then holds only their headers.
    pub(crate) bypassed: Option<ActiveSegment>,
}

impl Chunk {
    /// Creates a chunk of whole batches.
    pub(crate) fn new(piece: Piece, appends: Vec<Append>) -> Self {
        Self { piece, appends, bypassed: None }
    }

    /// Whether it holds only the headers of batches that have bypassed the WAL.
    pub(crate) fn is_headers(&self) -> bool {
        self.bypassed.is_some()
    }

    /// Where each batch that has bypassed the WAL ends in its segment.
    pub(crate) fn segment_ends(&self) -> Vec<SegmentEnd> {
        let Some(ActiveSegment { base, mut len, .. }) = self.bypassed else { return Vec::new() };
        len -= self.appends.iter().map(|append| append.header.length as u64).sum::<u64>();
        Vec::from_iter(self.appends.iter().map(|append| {
            len += append.header.length as u64;
            SegmentEnd { base, len }
        }))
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
            if self.header.length >= BLOCK {
                self.log.uncommitted_bytes.fetch_sub(self.header.length, Ordering::Relaxed);
            }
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

#[derive(Default)]
struct QueuedAppends {
    /// The waiting batches that are not announced yet.
    group: Arrivals,
    full: Vec<Chunk>,
    open: Option<Piece>,
    /// Number of bytes used in `open`.
    used: usize,
    appends: Vec<Append>,
    /// If the append queue is closed: the error for later appends.
    closed: Option<AppendError>,
}

impl QueuedAppends {
    /// Turns the open piece into a chunk. If `keep_rest` is set, the unused part stays open.
    fn finish_chunk(&mut self, keep_rest: bool) {
        if self.appends.is_empty() {
            return;
        }
        let Some(mut open) = self.open.take() else { return };
        let used = self.used;
        let mut piece = open.split_to(used.next_multiple_of(BLOCK));
        // Clear data from an earlier use, so that it is not written to the disk again.
        piece.as_mut_slice()[used..].fill(0);
        if keep_rest && open.len() > 0 {
            self.open = Some(open);
        }
        self.used = 0;
        let next = Vec::with_capacity(self.appends.len().min(64));
        let appends = std::mem::replace(&mut self.appends, next);
        self.full.push(Chunk::new(piece, appends));
    }
}

/// One network thread's append queue.
pub(crate) struct AppendQueue {
    pub(super) number: usize,
    buffer: Mutex<QueuedAppends>,
    deliveries: mpsc::UnboundedSender<Delivery>,
}

impl AppendQueue {
    /// Creates the append queue with this number, and the receiver of its responses.
    pub(super) fn new(number: usize) -> (Arc<Self>, DeliveryReceiver) {
        let (deliveries, receiver) = mpsc::unbounded_channel();
        (Arc::new(Self { number, buffer: Mutex::default(), deliveries }), receiver)
    }

    /// Copies a batch into the arena. Returns its group so far.
    pub(super) fn add(
        &self,
        arena: &Arena,
        log: Arc<LocalLog>,
        batch: Produced,
        ticket: TicketSender,
    ) -> Result<Arrivals, AppendError> {
        let batch_len = batch.bytes.len();
        let has_view_batch = batch.order_view.is_some();
        let skip = if batch_len >= OWN_CHUNK_BYTES { log.expected_position() as usize % BLOCK } else { 0 };
        let len = skip + if has_view_batch { 2 * batch_len } else { batch_len };
        let mut buffer = self.buffer.lock();
        if let Some(why) = &buffer.closed {
            return Err(why.clone());
        }
        if len >= OWN_CHUNK_BYTES {
            buffer.finish_chunk(true);
        }
        if buffer.open.as_ref().is_none_or(|open| open.len() - buffer.used < len) {
            buffer.finish_chunk(false);
            buffer.open = Some(arena.piece(len));
            buffer.used = 0;
        }
        let start = buffer.used;
        let at = buffer.used + skip;
        let mut header = batch.header;
        let Some(open) = buffer.open.as_mut() else { return Ok(buffer.group) };
        open.as_mut_slice()[start..at].fill(0);
        let (place, view_bytes) = open.as_mut_slice()[at..start + len].split_at_mut(batch_len);
        place.copy_from_slice(&batch.bytes);
        if batch.stamp != Stamp::Keep
            && let Ok(mut copied) = BatchMut::parse(place)
        {
            batch.stamp.apply(&mut copied);
            header = *copied.header();
        }
        let appender = self.number;
        let stamp = batch.stamp;
        let view_batch = batch.order_view.map(|view| {
            view_bytes.copy_from_slice(place);
            let mut view_batch = BatchMut::parse(view_bytes).expect("the batch was checked");
            view_batch.remove_sequence();
            let log = view.downcast();
            let at = at + batch_len;
            let header = *view_batch.header();
            Append { appender, log, at, header, stamp, ticket: None, has_view_batch: false }
        });
        if batch_len >= BLOCK {
            log.uncommitted_bytes.fetch_add(batch_len, Ordering::Relaxed);
        }
        buffer.used += len;
        buffer.group.add_batch(len);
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
        if len >= OWN_CHUNK_BYTES {
            // The rest of a large block would keep all of it in use until further batches have filled it.
            buffer.finish_chunk(len <= ARENA_BLOCK);
        }
        Ok(buffer.group)
    }

    /// Takes all waiting chunks.
    pub(crate) fn take(&self, into: &mut impl Extend<Chunk>) {
        let mut buffer = self.buffer.lock();
        buffer.finish_chunk(true);
        into.extend(buffer.full.drain(..));
        buffer.group = Arrivals::default();
    }

    pub(super) fn has_batches(&self) -> bool {
        let buffer = self.buffer.lock();
        !buffer.appends.is_empty() || !buffer.full.is_empty()
    }

    /// The waiting batches that were added since the last call.
    pub(super) fn end_group(&self) -> Arrivals {
        std::mem::take(&mut self.buffer.lock().group)
    }

    /// Sends responses to the network thread. Without one, as for markers, this completes the tickets itself.
    pub(crate) fn deliver(&self, delivery: Delivery) {
        if let Err(unsent) = self.deliveries.send(delivery) {
            unsent.0.answers.into_iter().for_each(|(ticket, answer)| drop(ticket.send(answer)));
        }
    }

    /// Closes the append queue. Later appends fail with `why`.
    pub(crate) fn close(&self, why: AppendError) {
        self.buffer.lock().closed = Some(why);
    }
}
