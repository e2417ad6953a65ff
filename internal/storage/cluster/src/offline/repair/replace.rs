//! Replaces lost batches with empty ones, which clients skip. The intact batches beside them stay.
//!
//! Known markers are written again. Without its marker, an aborted transaction would hide its producer's later ones.
//! A log's last offset also becomes a marker, because librdkafka commits the offset behind a marker, but not behind an empty batch.

use std::{collections::BTreeMap, ops::Range};

use ottla_records::{
    BatchHeader, BatchMut, LeaderEpoch, LogId, Marker, Offset, Outcome, ProducerEpoch, ProducerId,
    ProducerInstance, TimestampMs, crc::crc32c,
};
use ottla_storage::{Aborted, OpenTransaction, Shard, gaps::SKIPPED_OFFSETS};

use super::{
    ATTEMPTS, RepairError,
    aborts::{Rebuilt, RebuiltLists},
    salvage::{self, Piece},
};
use crate::{
    bucket::Bucket,
    format::{Directory, LogState, Note, Run},
    incarnation::Incarnation,
    meta::{Change, LogRow, ObjectRow, SegmentRow},
    offline::check::{Checker, DamagedLog, Fault},
};

pub(super) struct Replacer<'a> {
    pub(super) incarnation: &'a Incarnation,
    pub(super) checker: Checker<'a>,
    pub(super) bucket: &'a Bucket,
    pub(super) lists: &'a RebuiltLists,
    pub(super) now: TimestampMs,
}

/// A new object with runs of one log.
struct Replacement {
    log: LogId,
    directory: Directory,
    batches: Vec<u8>,
    markers: BTreeMap<Offset, Marker>,
}

impl Replacer<'_> {
    /// Repairs a log in one change. Lost runs are replaced as by a merge, with a row of a higher level.
    pub(super) async fn repair(
        &self,
        DamagedLog { row, end, faults, .. }: &DamagedLog,
    ) -> Result<(), RepairError> {
        let state = LogState::decode(&row.state).unwrap_or_default();
        let epoch_at = |offset| {
            state.epochs.iter().rfind(|(_, first)| *first <= offset).map_or(LeaderEpoch(0), |it| it.0)
        };
        let is_end_unknown = faults.iter().any(|(fault, _)| matches!(fault, Fault::UnknownEnd(_)));
        let new_end = if is_end_unknown { end.plus(SKIPPED_OFFSETS) } else { *end };
        let list_at = |offset| self.lists.get(&(row.id, offset)).ok_or(RepairError::Changed);
        let mut runs = Replacement::new(row.id, new_end, &state.aborted);
        let mut level = 1;
        let mut change = Change::default();
        // The gaps whose transactions the state has followed.
        let mut saved_gaps = Vec::new();
        for (fault, _) in faults {
            match fault {
                Fault::Gap(offsets) if offsets.start < row.cut => {
                    let mut new = Replacement::of_segment(row.id, new_end, &list_at(offsets.start)?.aborted);
                    new.cover(offsets.clone(), epoch_at(offsets.start));
                    change.segments.push(self.upload(new, offsets.clone(), None).await?);
                }
                Fault::Gap(offsets) => {
                    let list = list_at(offsets.start)?;
                    if offsets.start < row.state_end {
                        runs.add_markers(&list.aborted);
                        saved_gaps.push((offsets.clone(), list));
                    } else {
                        runs.add_notes(&abort_notes(row.id, list));
                    }
                    runs.cover(offsets.clone(), epoch_at(offsets.start));
                }
                Fault::Run(placed, notes) => {
                    runs.add_notes(notes);
                    let pieces =
                        salvage::of_run(&self.checker, placed.object, placed.is_inline, placed.run).await?;
                    runs.join(placed.run.base..placed.run.next, placed.run.epoch, &pieces);
                    level = placed.level.saturating_add(1).max(level);
                }
                Fault::Segment(old) => {
                    let aborted = if old.has_aborted { &list_at(old.base)?.aborted[..] } else { &[] };
                    let mut new = Replacement::of_segment(row.id, new_end, aborted);
                    let mut next = old.base;
                    for piece in salvage::of_segment(&self.checker, old).await? {
                        let (end, epoch) = match &piece {
                            Piece::Kept(batch) => (batch.header().next_offset(), batch.header().leader_epoch),
                            Piece::Lost(offsets) => (offsets.end, epoch_at(offsets.start)),
                        };
                        new.join(next..end, epoch, &[piece]);
                        next = end;
                    }
                    change.segments.push(self.upload(new, old.base..old.end, Some(old)).await?);
                }
                Fault::SegmentRuns(old, damaged) => {
                    let rest = self.copy_intact(old, damaged, row.start..new_end).await?;
                    change.segments.push(self.upload(rest, old.base..old.end, Some(old)).await?);
                }
                Fault::State | Fault::UnknownEnd(_) | Fault::DirectoryCopy => {}
            }
        }
        if is_end_unknown {
            runs.add_notes(&abort_notes(row.id, list_at(*end)?));
            runs.cover(*end..new_end, epoch_at(*end));
        }
        let new_state = with_aborts(state.clone(), &saved_gaps);
        if new_state != state || faults.iter().any(|(fault, _)| *fault == Fault::State) {
            change.logs.push(LogRow { state: new_state.encode(), ..*row });
        }
        let directory = runs.directory.encode();
        change.object = (!runs.batches.is_empty()).then(|| ObjectRow {
            id: self.incarnation.new_object(),
            level,
            size: runs.directory.size(),
            written_at: self.now,
            shards: [Shard::of_log(row.id)].into_iter().collect(),
            directory_len: directory.len() as u32,
            directory: Some(directory),
            body: Some(runs.batches.into()),
        });
        self.incarnation.meta.change(change).await?;
        Ok(())
    }

    /// A segment without its damaged batches, and without the runs before the log's start.
    async fn copy_intact(
        &self,
        old: &SegmentRow,
        damaged: &[Run],
        log: Range<Offset>,
    ) -> Result<Replacement, RepairError> {
        let directory = self.checker.directory(old.object, old.size, old.directory_len).await?;
        let Directory { runs, aborted, .. } = directory.map_err(|_| RepairError::Changed)?;
        let mut new = Replacement::of_segment(old.log, log.end, &aborted);
        for (_, run) in runs {
            if run.next <= log.start {
                new.cover(run.base..run.next, run.epoch);
            } else if damaged.contains(&run) {
                new.join(
                    run.base..run.next,
                    run.epoch,
                    &salvage::of_run(&self.checker, old.object, false, run).await?,
                );
            } else {
                let bytes = self.checker.get(old.object, run.at, run.len).await?;
                new.push(run, &bytes.filter(|bytes| crc32c(bytes) == run.crc).ok_or(RepairError::Changed)?);
            }
        }
        Ok(new)
    }

    async fn upload(
        &self,
        Replacement { log, directory, batches, .. }: Replacement,
        offsets: Range<Offset>,
        old: Option<&SegmentRow>,
    ) -> Result<SegmentRow, RepairError> {
        let object = self.incarnation.new_object();
        let encoded = directory.encode();
        self.bucket
            .try_put(&object.key(), &[batches.into(), encoded.clone(), Directory::tail(&encoded)], ATTEMPTS)
            .await?;
        Ok(SegmentRow {
            log,
            base: offsets.start,
            end: offsets.end,
            object,
            size: directory.size(),
            directory_len: encoded.len() as u32,
            max_time: directory.runs.iter().map(|(_, run)| run.max_time).max().unwrap_or(TimestampMs::NONE),
            // An empty segment expires by this time, and must not keep the following ones.
            written_at: old.map_or(TimestampMs(0), |old| old.written_at),
            has_aborted: !directory.aborted.is_empty(),
            oldest_at: old.map_or(self.now, |old| old.oldest_at),
            clean_end: old.and_then(|old| old.clean_end),
            horizon: old.and_then(|old| old.horizon),
        })
    }
}

impl Replacement {
    /// `end` is the end of the log.
    fn new(log: LogId, end: Offset, aborted: &[Aborted]) -> Self {
        let nobody = ProducerInstance { id: ProducerId::NONE, epoch: ProducerEpoch::NONE };
        let markers =
            [(end.plus(-1), Marker { producer: nobody, outcome: Outcome::Commit })].into_iter().collect();
        let mut new = Self { log, directory: Directory::default(), batches: Vec::new(), markers };
        new.add_markers(aborted);
        new
    }

    fn of_segment(log: LogId, end: Offset, aborted: &[Aborted]) -> Self {
        let mut new = Self::new(log, end, aborted);
        new.directory.aborted = aborted.to_vec();
        new
    }

    fn add_markers(&mut self, aborted: &[Aborted]) {
        // Consumers ignore the epoch of a marker.
        let marker = |it: &Aborted| Marker {
            producer: ProducerInstance::new(it.producer_id.0, 0),
            outcome: Outcome::Abort,
        };
        self.markers.extend(aborted.iter().map(|it| (it.last, marker(it))));
    }

    /// Keeps the notes of a lost run, because the log's row may not include them yet.
    fn add_notes(&mut self, notes: &[Note]) {
        self.directory.notes.extend(notes);
        for Note { header, outcome, .. } in notes {
            let producer = ProducerInstance::of(header);
            self.markers.extend(outcome.map(|outcome| (header.base_offset, Marker { producer, outcome })));
        }
    }

    /// Adds one run for lost offsets.
    fn cover(&mut self, offsets: Range<Offset>, epoch: LeaderEpoch) {
        self.join(offsets.clone(), epoch, &[Piece::Lost(offsets)]);
    }

    /// Adds these pieces as one run, because a load replaces only the runs that another one contains.
    fn join(&mut self, offsets: Range<Offset>, epoch: LeaderEpoch, pieces: &[Piece]) {
        let mut bytes = Vec::new();
        let mut max_time = TimestampMs::NONE;
        for (index, piece) in pieces.iter().enumerate() {
            match (piece, pieces.get(index + 1)) {
                (Piece::Kept(batch), _) => {
                    bytes.extend_from_slice(batch.bytes());
                    max_time = max_time.max(batch.header().max_timestamp);
                }
                // Epochs must not fall.
                (Piece::Lost(lost), Some(Piece::Kept(next))) => {
                    self.put_lost(&mut bytes, lost.clone(), next.header().leader_epoch);
                }
                (Piece::Lost(lost), _) => self.put_lost(&mut bytes, lost.clone(), epoch),
            }
        }
        let base = offsets.start;
        let next = offsets.end;
        let len = bytes.len() as u32;
        self.push(Run { base, next, max_time, epoch, at: 0, len, crc: 0 }, &bytes);
    }

    /// Writes the markers of lost offsets, with empty batches between them.
    fn put_lost(&self, bytes: &mut Vec<u8>, offsets: Range<Offset>, epoch: LeaderEpoch) {
        let mut next = offsets.start;
        for (at, marker) in self.markers.range(offsets.start..offsets.end.max(offsets.start)) {
            put_empty(bytes, next..*at, epoch);
            let mut batch = marker.to_batch(TimestampMs::NONE, 0).to_vec();
            if let Ok(mut batch) = BatchMut::parse(&mut batch) {
                batch.set_base_offset(*at);
                batch.set_leader_epoch(epoch);
            }
            bytes.extend(batch);
            next = at.plus(1);
        }
        put_empty(bytes, next..offsets.end, epoch);
    }

    fn push(&mut self, run: Run, bytes: &[u8]) {
        self.directory.push(self.log, run, bytes);
        self.batches.extend_from_slice(bytes);
    }
}

/// The notes with which the next owner follows the markers of a gap behind the state.
fn abort_notes(log: LogId, list: &Rebuilt) -> Vec<Note> {
    let note = |(aborted, open): (&Aborted, &OpenTransaction)| {
        let batch =
            Marker { producer: open.producer, outcome: Outcome::Abort }.to_batch(TimestampMs::NONE, 0);
        let header = BatchHeader::parse(&batch).expect("a marker has a header");
        Note {
            log,
            header: BatchHeader { base_offset: aborted.last, ..header },
            outcome: Some(Outcome::Abort),
        }
    };
    list.aborted.iter().zip(&list.assumed).map(note).collect()
}

/// Makes a state agree with the new markers in these gaps. Its transactions that span such a marker begin behind it.
fn with_aborts(mut state: LogState, gaps: &[(Range<Offset>, &Rebuilt)]) -> LogState {
    let is_lost = |offset| gaps.iter().any(|(offsets, _)| offsets.contains(&offset));
    let added = Vec::from_iter(gaps.iter().flat_map(|(_, list)| &list.aborted).copied());
    let new_first = |producer: ProducerId, offsets: Range<Offset>| {
        let marker = added.iter().rfind(|it| it.producer_id == producer && offsets.contains(&it.last));
        marker.map_or(offsets.start, |it| it.last.plus(1))
    };
    state.aborted.iter_mut().for_each(|it| it.first = new_first(it.producer_id, it.first..it.last));
    state.open.retain_mut(|open| {
        let before = open.first;
        open.first = new_first(open.producer.id, before..Offset(i64::MAX));
        let producer = state.producers.iter().find(|it| it.producer_id == open.producer.id);
        let last = producer.and_then(|it| it.batches.last()).map(|it| it.base_offset);
        // Without a later batch, its marker may never come.
        (open.first == before && !is_lost(before)) || last.is_some_and(|it| it >= open.first && !is_lost(it))
    });
    state.aborted.extend(added);
    state.aborted.sort_by_key(|it| it.last);
    state
}

/// Adds an empty batch that ends with these offsets, if there are any. Its run covers those that do not fit.
fn put_empty(bytes: &mut Vec<u8>, offsets: Range<Offset>, epoch: LeaderEpoch) {
    if let count @ 1.. = i32::try_from(offsets.end.0 - offsets.start.0).unwrap_or(i32::MAX) {
        bytes.extend(BatchHeader::empty(offsets.end.plus(-i64::from(count)), count, epoch).to_bytes());
    }
}
