//! Rebuilds the aborted transactions of *blind* offsets: lost ones that may have had abort markers which no list names. Without
//! those entries, consumers would take aborted records for committed, also the records before the loss.
//!
//! A transaction that is open where blind offsets begin counts as aborted there, unless the remaining lists, the log's state or
//! later batches show that it ended before them or went on behind them.
//!
//! Merging stops at lost rows, so the lists of segments come from owners that saw every marker. The state may come from an owner
//! that loaded the log after such a loss. That owner keeps a transaction open until its producer's next marker.

use std::{collections::BTreeMap, mem, ops::Range};

use ottla_records::{BatchHeader, LogId, Offset, Outcome, ProducerId, ProducerInstance};
use ottla_storage::{Aborted, OpenTransaction, gaps::SKIPPED_OFFSETS};

use super::{RepairError, remains::Remains, salvage::Piece};
use crate::{
    format::{LogState, Note},
    meta::{SegmentQuery, SegmentRow},
    offline::check::{Checker, DamagedLog, Fault},
};

/// How many segments one query returns.
const PAGE: usize = 1000;

/// The new lists, by the log and the first offset of each unreadable segment or gap.
pub(super) type RebuiltLists = BTreeMap<(LogId, Offset), Rebuilt>;

/// The new list of a segment or a gap.
#[derive(Default)]
pub(super) struct Rebuilt {
    /// Unknown transactions may have been open, so their `last_stable` is 0, at which no search ends.
    pub(super) aborted: Vec<Aborted>,
    /// Those of them that count as aborted because their outcomes are lost.
    pub(super) assumed: Vec<OpenTransaction>,
    /// Whether more transactions may have ended in the lost offsets than markers fit there.
    pub(super) is_incomplete: bool,
}

/// The offsets of a fault that needs a new list.
pub(super) fn blind_offsets(log: &DamagedLog, fault: &Fault) -> Option<Range<Offset>> {
    match fault {
        Fault::Segment(row) if row.has_aborted => Some(row.base..row.end),
        Fault::Gap(offsets) => Some(offsets.clone()),
        Fault::UnknownEnd(_) => Some(log.end..log.end.plus(SKIPPED_OFFSETS)),
        _ => None,
    }
}

/// The new lists of a log. This may download all its earlier records.
pub(super) async fn rebuild(checker: &Checker<'_>, log: &DamagedLog) -> Result<RebuiltLists, RepairError> {
    let mut blind = Vec::from_iter(log.faults.iter().filter_map(|(fault, _)| blind_offsets(log, fault)));
    blind.sort_by_key(|it| it.start);
    blind.dedup();
    let mut lists = BTreeMap::new();
    let (Some(first), Some(last)) = (blind.first(), blind.last()) else { return Ok(lists) };
    let mut segments = Vec::new();
    let mut query = SegmentQuery::after(log.row.id, log.row.start);
    while let rows @ [.., end] = &checker.meta.segments(&[query], PAGE).await?[..] {
        query.after = end.end;
        segments.extend_from_slice(rows);
    }
    let mut walk = Walk::new(checker, log, &segments, first.start..last.end).await?;

    let remains = Remains::new(checker, log, &segments, &blind);

    for (offsets, place) in remains.within(walk.from..last.end) {
        let mut list = blind.contains(offsets).then(Rebuilt::default);
        let pieces = remains.pieces(offsets, place).await?;
        for piece in pieces {
            match (piece, &mut list) {
                (Piece::Kept(batch), list) => {
                    walk.follow(batch.header(), Outcome::of(batch.header(), batch.bytes()), list.as_mut());
                }
                (Piece::Lost(lost), Some(list)) => {
                    walk.close_by_state(&remains, &lost).await?;
                    walk.assume_aborts(&remains, &lost, list).await?;
                }
                (Piece::Lost(lost), None) => {
                    for note in notes_of(log).filter(|it| lost.contains(&it.header.base_offset)) {
                        walk.follow(&note.header, note.outcome, None);
                    }
                    walk.lost_end = lost.end;
                }
            }
        }
        lists.extend(list.map(|list| ((log.row.id, offsets.start), list)));
    }
    Ok(lists)
}

/// Follows the transactions of a log over its remaining batches.
struct Walk<'a> {
    log: &'a DamagedLog,
    /// `None` if it is unreadable.
    state: Option<LogState>,
    /// The entries of the readable lists and of the state that can matter.
    aborted: Vec<Aborted>,
    /// All transactions that began earlier have known outcomes, or are in `open` already.
    from: Offset,
    /// The *parts* of each producer since its last marker. A new part begins behind lost offsets, because those may have had a
    /// marker.
    open: BTreeMap<ProducerId, Vec<OpenTransaction>>,
    /// The end of the latest lost offsets.
    lost_end: Offset,
}

impl<'a> Walk<'a> {
    /// `span` includes all blind offsets.
    async fn new(
        checker: &Checker<'_>,
        log: &'a DamagedLog,
        segments: &[SegmentRow],
        span: Range<Offset>,
    ) -> Result<Self, RepairError> {
        let state = LogState::decode(&log.row.state).ok();
        let mut from = log.row.start;
        let mut aborted = Vec::new();
        let mut open = BTreeMap::new();
        if let Some(state) = state.as_ref().filter(|_| span.start >= log.row.state_end) {
            from = log.row.state_end;
            open.extend(state.open.iter().map(|it| (it.producer.id, vec![*it])));
        } else {
            let (before, rest) = segments.split_at(segments.partition_point(|row| row.end <= span.start));
            for row in before.iter().rev() {
                // The list of an earlier repair has no last stable offsets.
                if let Some(latest) =
                    listed(checker, row).await?.pop().filter(|it| it.last_stable > Offset::ZERO)
                {
                    from = from.max(latest.last_stable);
                    break;
                }
            }
            for row in before.iter().filter(|it| it.end > from).chain(rest) {
                let own = listed(checker, row).await?;
                aborted.extend(own.iter().filter(|it| it.first.min(it.last_stable) < span.end));
                if own.last().is_some_and(|it| it.last_stable >= span.end) {
                    break;
                }
            }
        }
        aborted.extend(state.iter().flat_map(|it| &it.aborted));
        Ok(Self { log, state, aborted, from, open, lost_end: Offset::ZERO })
    }

    /// Follows the next batch. `list` is set if its segment gets a new one.
    fn follow(&mut self, header: &BatchHeader, outcome: Option<Outcome>, list: Option<&mut Rebuilt>) {
        let producer = ProducerInstance::of(header);
        let at = header.base_offset;
        if header.next_offset() <= self.from {
            return;
        }
        if header.is_control() {
            let parts = self.open.remove(&producer.id).unwrap_or_default();
            if let Some(list) = list.filter(|_| outcome == Some(Outcome::Abort))
                && let Some(part) = parts.iter().find(|it| !self.has_known_end(it, &(at..at)))
            {
                list.aborted.push(entry(part, at));
                // The lost offsets may have had a commit marker for it.
                list.assumed.extend((part.first < self.lost_end).then_some(*part));
            }
        } else if header.is_transactional() {
            let parts = self.open.entry(producer.id).or_default();
            // A producer writes in a new epoch only after the marker of the old one.
            parts.retain(|it| it.producer.epoch >= producer.epoch);
            if parts.last().is_none_or(|it| it.first < self.lost_end) {
                parts.push(OpenTransaction { producer, first: at });
            }
        } else if header.record_count == 0 {
            // An earlier repair may have replaced commit markers with it.
            self.lost_end = header.next_offset();
        }
    }

    /// Forgets the parts whose markers the author of the state has seen before the end of these unmerged offsets.
    async fn close_by_state(
        &mut self,
        remains: &Remains<'_>,
        lost: &Range<Offset>,
    ) -> Result<(), RepairError> {
        let (Some(state), end) = (&self.state, self.log.row.state_end) else { return Ok(()) };
        let is_closed = |part: &OpenTransaction| {
            part.first < end && !state.open.iter().any(|it| includes(it.producer.id, it.first, part))
        };
        if lost.start < self.log.row.cut
            || (lost.start < end && end < lost.end)
            || !self.open.values().flatten().any(is_closed)
        {
            return Ok(());
        }
        if let (later, true) = remains.producers_with_markers(lost.end..end).await? {
            for (_, parts) in self.open.iter_mut().filter(|(producer, _)| !later.contains(producer)) {
                parts.retain(|it| !is_closed(it));
            }
        }
        Ok(())
    }

    /// Gives a marker to each producer whose transaction may have been aborted in these blind offsets.
    async fn assume_aborts(
        &mut self,
        remains: &Remains<'_>,
        lost: &Range<Offset>,
        list: &mut Rebuilt,
    ) -> Result<(), RepairError> {
        let mut doubtful = Vec::new();
        for (producer, mut parts) in mem::take(&mut self.open) {
            parts.retain(|it| !self.has_known_end(it, lost));
            match parts.iter().position(|it| self.goes_on(it, lost)) {
                // Earlier parts have ended before it, where no list names an abort.
                Some(index) => _ = self.open.insert(producer, parts.split_off(index)),
                None => doubtful.extend(parts.first().copied()),
            }
        }
        let is_free = |at: &Offset| self.aborted.iter().all(|it| it.last != *at);
        let free =
            Vec::from_iter((lost.start.0..lost.end.0).map(Offset).filter(is_free).take(doubtful.len()));
        if free.len() < doubtful.len() {
            // Some have gone on. The markers go first to those that cannot have.
            let (mut continued, is_whole) = remains.producers_with_markers(lost.end..self.log.end).await?;
            continued.extend(remains.unfinished(&doubtful).await?);
            let may_go_on = |part: &OpenTransaction| {
                continued.contains(&part.producer.id) && self.next_first(part, lost) >= lost.end
            };
            doubtful.sort_by_key(may_go_on);
            list.is_incomplete |=
                !is_whole || doubtful.iter().filter(|it| !may_go_on(it)).count() != free.len();
            self.open.extend(doubtful.drain(free.len()..).map(|it| (it.producer.id, vec![it])));
        }
        // A marker must precede its producer's next aborted transaction, or it would end that one too.
        doubtful.sort_by_key(|part| self.next_first(part, lost));
        list.aborted.extend(doubtful.iter().zip(free).map(|(part, at)| entry(part, at)));
        list.assumed.extend(doubtful);
        self.lost_end = lost.end;
        Ok(())
    }

    /// The first offset of its producer's next transaction that is known to be aborted or open.
    fn next_first(&self, part: &OpenTransaction, lost: &Range<Offset>) -> Offset {
        let later = self.extents().filter(|it| it.0 == part.producer.id && it.1 >= lost.start);
        later.map(|it| it.1).min().unwrap_or(Offset(i64::MAX))
    }

    /// Whether the part has ended before these blind offsets, or in them with a known outcome.
    fn has_known_end(&self, part: &OpenTransaction, lost: &Range<Offset>) -> bool {
        let ends_it = |it: &Aborted| {
            it.last_stable > part.first || (it.producer_id == part.producer.id && it.last > part.first)
        };
        // The state has every abort that its author has seen in unmerged offsets.
        let known_end = if lost.start < self.log.row.cut { lost.start.plus(1) } else { lost.end };
        self.aborted.iter().any(|it| it.last < lost.end && ends_it(it))
            || self.extents().any(|it| it.0 == part.producer.id && part.first < it.1 && it.1 < known_end)
    }

    /// Whether the part is known to be open behind these blind offsets.
    fn goes_on(&self, part: &OpenTransaction, lost: &Range<Offset>) -> bool {
        let is_oldest =
            |it: &Aborted| it.last >= lost.end && it.last_stable == part.first && part.first > Offset::ZERO;
        lost.start < self.log.row.cut
            && (self.extents().any(|it| includes(it.0, it.1, part) && it.2 >= lost.end)
                || self.aborted.iter().any(is_oldest))
    }

    /// The producer, the first offset and the marker of the transactions that are known to be aborted or open.
    fn extents(&self) -> impl Iterator<Item = (ProducerId, Offset, Offset)> {
        let open = self.state.iter().flat_map(|it| &it.open);
        let open = open.map(|it| (it.producer.id, it.first, Offset(i64::MAX)));
        open.chain(self.aborted.iter().map(|it| (it.producer_id, it.first, it.last)))
    }
}

/// Whether a transaction that begins at `first`, and has not ended before the part, includes it.
fn includes(producer: ProducerId, first: Offset, part: &OpenTransaction) -> bool {
    producer == part.producer.id && first <= part.first
}

fn entry(part: &OpenTransaction, marker: Offset) -> Aborted {
    Aborted { producer_id: part.producer.id, first: part.first, last: marker, last_stable: Offset::ZERO }
}

/// The notes of the damaged runs.
fn notes_of(log: &DamagedLog) -> impl Iterator<Item = &Note> {
    log.faults.iter().flat_map(|(fault, _)| if let Fault::Run(_, notes) = fault { &notes[..] } else { &[] })
}

/// The aborted transactions of a segment, if its directory is readable.
async fn listed(checker: &Checker<'_>, row: &SegmentRow) -> Result<Vec<Aborted>, RepairError> {
    if !row.has_aborted {
        return Ok(Vec::new());
    }
    Ok(checker.directory(row.object, row.size, row.directory_len).await?.map_or(Vec::new(), |it| it.aborted))
}
