//! One commit: its batches with their offsets, its record for the WAL, and its answers. There is no I/O here.

use std::{collections::VecDeque, io::IoSlice, mem, sync::Arc};

use bytes::Bytes;
use ottla_records::{BatchHeader, LogId, Offset, Outcome, TimestampMs, batch::HEADER_SIZE};
use ottla_storage::{AppendError, Appended, BLOCK, Delivery, Log};
use ottla_storage_files::{
    segment::{ActiveSegment, SegmentEnd},
    wal::{AppendEntry, Entry, FileHeader, RecordHeader, WalFile},
};
use tokio::sync::oneshot;

use super::{
    append_queue::{Append, AppendQueue, Chunk},
    deliveries::{deliver, deliveries_for, notify_watchers},
    sequencer::{Decision, Placed, Sequencer},
};
use crate::{
    log::{LocalLog, TailEntry},
    wal::Piece,
    work_queues::WorkQueues,
};

/// Up to this length, a record gets a copy of its batches right behind its directory. That usually saves a block.
const PACKED_BYTES_MAX: usize = 4 * BLOCK;

/// A log start that must be made durable.
pub(super) struct NewLogStart {
    pub(super) log: Arc<LocalLog>,
    pub(super) offset: Offset,
    pub(super) done: oneshot::Sender<Result<(), AppendError>>,
}

/// A batch with its place in the current commit.
struct Placement {
    chunk: usize,
    append: Append,
    placed: Placed,
    /// Position of the batch in the record.
    position: u32,
    /// Where the batch ends in its segment, if it has bypassed the WAL.
    bypassed: Option<SegmentEnd>,
}

/// Changes that have their order, but are not durable yet.
pub(super) struct Commit {
    append_queues: Arc<[Arc<AppendQueue>]>,
    deliveries: Vec<Delivery>,
    /// The bytes of each chunk, and its field [`Chunk::bypassed`].
    chunks: Vec<(Bytes, Option<ActiveSegment>)>,
    placements: Vec<Placement>,
    log_starts: Vec<NewLogStart>,
}

impl Commit {
    /// Takes the first `count` chunks of the backlog, and assigns their offsets.
    /// If there is nothing to write, this answers all requests and returns `None`.
    pub(super) fn new(
        sequencer: &mut Sequencer,
        now: TimestampMs,
        append_queues: Arc<[Arc<AppendQueue>]>,
        backlog: &mut VecDeque<Chunk>,
        count: usize,
        mut log_starts: Vec<NewLogStart>,
    ) -> Option<Self> {
        let mut deliveries = deliveries_for(&append_queues);
        let placements = place(sequencer, now, &mut backlog.make_contiguous()[..count], &mut deliveries);
        let chunks = backlog.drain(..count).map(|chunk| (chunk.piece.freeze(), chunk.bypassed)).collect();
        // The row of a deleted log is removed when no WAL file up to the one active at its deletion is left.
        // So later files must not refer to the log.
        for new in log_starts.extract_if(.., |new| new.log.is_deleted()) {
            let _ = new.done.send(Err(AppendError::Deleted));
        }
        if placements.is_empty() && log_starts.is_empty() {
            deliver(&append_queues, deliveries);
            return None;
        }
        Some(Self { append_queues, deliveries, chunks, placements, log_starts })
    }

    pub(super) fn batches(&self) -> impl DoubleEndedIterator<Item = (LogId, &BatchHeader)> {
        self.placements.iter().map(|it| (it.append.log.id(), &it.append.header))
    }

    /// Whether it must be durable even in a buffered file. Retention builds on a log start at once, and the state database
    /// on the batches of a transaction.
    pub(super) fn must_sync(&self) -> bool {
        !self.log_starts.is_empty() || self.batches().any(|(_, header)| header.is_transactional())
    }

    /// Returns the record with the number `lsn`, in aligned parts. The first part lies in `buffer`, which grows if necessary.
    pub(super) fn encode<'a>(
        &'a mut self,
        file: &FileHeader,
        lsn: u64,
        buffer: &'a mut Piece,
    ) -> Vec<IoSlice<'a>> {
        let count = self.placements.len() + self.log_starts.len();
        let directory_end = RecordHeader::unpadded_len(count);
        let packed_len = directory_end + self.placements.iter().map(Placement::stored_len).sum::<usize>();
        let is_packed = packed_len <= PACKED_BYTES_MAX;
        let head_len = (if is_packed { packed_len } else { directory_end }).next_multiple_of(BLOCK);
        if buffer.len() < head_len {
            *buffer = Piece::standalone(head_len);
        }
        let head = &mut buffer.as_mut_slice()[..head_len];
        head.fill(0);
        let chunks = if is_packed { &[] } else { &self.chunks[..] };

        let mut len = head.len();
        let mut chunk_starts = Vec::with_capacity(chunks.len());
        for (bytes, _) in chunks {
            chunk_starts.push(len);
            len += bytes.len();
        }
        let mut packed_end = directory_end;
        for placement in &mut self.placements {
            if is_packed {
                let stored = placement.stored(&self.chunks[placement.chunk].0);
                placement.position = packed_end as u32;
                head[packed_end..][..stored.len()].copy_from_slice(stored);
                packed_end += stored.len();
            } else {
                placement.position = (chunk_starts[placement.chunk] + placement.append.at) as u32;
            }
        }
        let appends = self.placements.iter().map(|it| Entry::Append(it.entry(&self.chunks[it.chunk].0)));
        let entries = appends.chain(
            self.log_starts.iter().map(|new| Entry::LogStart { log: new.log.id(), offset: new.offset }),
        );

        let len = u32::try_from(len).expect("a batch is shorter than 2 GiB");
        let header = RecordHeader { lsn, file_sequence: file.sequence, len, entries: count as u32 };
        header.encode(file.salt, entries, &mut head[..directory_end]);
        [IoSlice::new(head)].into_iter().chain(chunks.iter().map(|(bytes, _)| IoSlice::new(bytes))).collect()
    }

    /// Makes the durable changes visible to readers, and answers their requests.
    pub(super) fn publish(self, wal: &Arc<WalFile>, record_at: u64, queues: &WorkQueues, now: TimestampMs) {
        let Self { append_queues, mut deliveries, chunks, placements, log_starts } = self;
        let mut uncopied = queues.uncopied.lock();
        if let Some(changes) = &mut uncopied {
            placements.iter().for_each(|it| changes.note(&it.append.log, it.append.header.length));
            log_starts.iter().for_each(|new| changes.note(&new.log, 0));
        }
        let is_hidden = uncopied.as_ref().is_some_and(|it| it.hides_batches());
        let mut new_bytes = 0;
        for run in placements.chunk_by(|one, other| one.chunk == other.chunk) {
            let log = &run[0].append.log;
            let Some(segment) = chunks[run[0].chunk].1 else { continue };
            // The batches were checked when they arrived, so a waiting consumer needs no reader thread.
            if let Some(last) = run.last().filter(|_| log.watchers() != 0) {
                log.trust_run(&segment, last.append.header.next_offset());
            }
            log.state.append_bypassed(
                run.iter().map(|it| (&it.append.header, it.placed.epoch)),
                segment,
                now,
            );
            queues.checkpoint.mark_changed(log);
        }
        for Placement { chunk, append, placed, position, bypassed } in placements {
            let header = &append.header;
            append.log.traffic().appended(header);
            let log_start = if bypassed.is_none() {
                let entry = TailEntry {
                    base: placed.base,
                    next: Offset(placed.base.0 + i64::from(header.last_offset_delta) + 1),
                    epoch: placed.epoch,
                    max_timestamp: header.max_timestamp,
                    bytes: Some(chunks[chunk].0.slice(append.range())),
                    wal: wal.clone(),
                    at: record_at + u64::from(position),
                    len: header.length as u32,
                    crc: header.crc,
                };
                new_bytes += header.length;
                let outcome = Outcome::of(header, &chunks[chunk].0[append.at..]);
                append.log.state.append(entry, header, outcome, now)
            } else {
                append.log.bounds().log_start
            };
            if bypassed.is_none() && append.log.queue() {
                queues.flush.push(append.log.clone());
            }
            if !is_hidden {
                notify_watchers(&append.log, &mut deliveries);
            }
            let append_time = append.stamp.append_time();
            let answer = Appended { base_offset: placed.base, log_start, append_time, duplicate: false };
            append.answer(Ok(answer), &mut deliveries);
        }
        queues.retention.add_growth(new_bytes as u64);
        queues.flush.add_bytes(new_bytes);
        for NewLogStart { log, offset, done } in log_starts {
            log.state.move_start(offset);
            // Mark the log before anything is written to a later file, so that the checkpoint that
            // frees this file includes the log start.
            queues.checkpoint.mark_changed(&log);
            let _ = done.send(Ok(()));
        }
        drop(uncopied);
        deliver(&append_queues, deliveries);
    }

    /// Takes the offsets back, and answers all requests with an error.
    pub(super) fn refuse(self, sequencer: &mut Sequencer, why: &AppendError) {
        let Self { append_queues, mut deliveries, placements, log_starts, .. } = self;
        for placement in placements.into_iter().rev() {
            sequencer.undo(placement.append.log.id(), placement.placed);
            placement.append.answer(Err(why.clone()), &mut deliveries);
        }
        // The original of a duplicate may be in this commit, so duplicates fail too.
        let answers = deliveries.iter_mut().flat_map(|delivery| &mut delivery.answers);
        for answer in answers.filter(|answer| answer.1.is_ok()) {
            answer.1 = Err(why.clone());
        }
        for new in log_starts {
            let _ = new.done.send(Err(why.clone()));
        }
        deliver(&append_queues, deliveries);
    }
}

impl Placement {
    /// How many bytes of the batch the record holds.
    fn stored_len(&self) -> usize {
        if self.bypassed.is_some() { HEADER_SIZE } else { self.append.header.length }
    }

    fn stored<'a>(&self, chunk: &'a [u8]) -> &'a [u8] {
        &chunk[self.append.at..][..self.stored_len()]
    }

    fn entry(&self, chunk: &[u8]) -> AppendEntry {
        let stored = self.stored(chunk);
        let header = &self.append.header;
        AppendEntry {
            log: self.append.log.id(),
            base_offset: self.placed.base,
            count: (header.last_offset_delta + 1).cast_unsigned(),
            epoch: self.placed.epoch,
            position: self.position,
            len: stored.len() as u32,
            crc: if self.bypassed.is_some() { crc32c::crc32c(stored) } else { header.crc },
            bypassed: self.bypassed,
        }
    }
}

/// Assigns offsets to the batches and writes them into the batch headers. Refused batches and duplicates
/// are answered together with the commit, and their view batches are dropped.
fn place(
    sequencer: &mut Sequencer,
    now: TimestampMs,
    chunks: &mut [Chunk],
    deliveries: &mut [Delivery],
) -> Vec<Placement> {
    let mut placements = Vec::with_capacity(chunks.iter().map(|chunk| chunk.appends.len()).sum());
    for (index, chunk) in chunks.iter_mut().enumerate() {
        let mut ends = chunk.segment_ends().into_iter();
        let through_wal =
            |append, placed| Placement { chunk: index, append, placed, position: 0, bypassed: None };
        let mut appends = mem::take(&mut chunk.appends).into_iter();
        while let Some(mut append) = appends.next() {
            let view_batch = if append.has_view_batch { appends.next() } else { None };
            let end = ends.next();
            if append.log.is_deleted()
                || view_batch.as_ref().is_some_and(|view_batch| view_batch.log.is_deleted())
            {
                append.answer(Err(AppendError::Deleted), deliveries);
                continue;
            }
            let stamp = append.stamp.append_time();
            if end.is_some() {
                let placed = sequencer.place(append.log.id(), &append.header, stamp, now);
                assert_eq!(placed.base, append.header.base_offset, "no append passes a run");
                placements.push(Placement { bypassed: end, ..through_wal(append, placed) });
                continue;
            }
            match sequencer.append(append.log.id(), &append.header, append.stamp, now) {
                Ok(Decision::Place(placed)) => {
                    append.set_place(&mut chunk.piece, placed);
                    placements.push(through_wal(append, placed));
                    if let Some(mut view_batch) = view_batch {
                        let placed = sequencer.place(view_batch.log.id(), &view_batch.header, stamp, now);
                        view_batch.set_place(&mut chunk.piece, placed);
                        placements.push(through_wal(view_batch, placed));
                    }
                }
                Ok(Decision::Duplicate { base, append_time }) => {
                    let log_start = append.log.bounds().log_start;
                    let answer = Appended { base_offset: base, log_start, append_time, duplicate: true };
                    append.answer(Ok(answer), deliveries);
                }
                Err(error) => append.answer(Err(error), deliveries),
            }
        }
    }
    placements
}
