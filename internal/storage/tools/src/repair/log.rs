//! Decides how to repair one log.
//!
//! Only cleaned segments have gaps. So an empty batch takes the place of lost records, as after compaction in
//! Kafka. Clients skip it, and every other record keeps its offset. The end of the log never moves back:
//! otherwise new records would get offsets that consumers have already passed. If the end is unknown, it moves far ahead.

use std::{collections::BTreeMap, ops::Range, slice};

use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::gaps::{EMPTY_OFFSETS_MAX, SKIPPED_OFFSETS};
use ottla_storage_files::{
    checkpoint::LogCheckpoint,
    segment::{ActiveSegment, Cleaned},
};
use ottla_storage_local::formats::Epochs;

use super::{
    error::RepairError,
    segments::{FoundSegment, Run},
    transaction_plan::TransactionPlan,
    twins::RestoredBatch,
    wal::LogRecords,
    wal_batches::{WalBatch, WalBatches},
};

/// The most empty batches in a row. Only a damaged offset can need more.
const EMPTY_BATCHES: i64 = 1000;

/// The parts of a log that the repair has found.
pub(super) struct FoundLog {
    pub(super) id: LogId,
    /// The topic and partition.
    pub(super) name: String,
    /// The topic's `index.interval.bytes`.
    pub(super) index_interval: u32,
    /// The log in the checkpoint.
    pub(super) saved: LogCheckpoint,
    /// Whether `saved` includes later batches that have bypassed the WAL.
    pub(super) is_extended: bool,
    /// The end of the segments in the checkpoint, without these batches.
    pub(super) checkpointed_end: Offset,
    pub(super) segments: Vec<FoundSegment>,
    pub(super) records: LogRecords,
    /// The leader epochs of the checkpoint and the segments.
    pub(super) epochs: Epochs,
}

/// A piece of a log.
#[derive(Clone, Debug)]
pub(super) enum Source {
    /// A part of the old segment with this base offset.
    Segment(Offset, Run),
    /// Consecutive batches of one epoch in the old write-ahead log.
    Wal(Range<Offset>, LeaderEpoch),
    /// An empty batch for lost records.
    Lost(LostRange),
}

/// Offsets whose records are lost.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct LostRange {
    pub(super) from: Offset,
    /// The offset after the last lost record.
    pub(super) next: Offset,
}

/// How much the repair knows about the end of a log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum LogEnd {
    Known,
    /// Its last segment is intact, but only the damaged checkpoint could tell whether another one followed.
    Likely,
    /// A part of the write-ahead log may have had later records.
    Near,
    /// It may have had any number of later records.
    Unknown,
}

/// A segment to write again.
#[derive(Debug)]
pub(super) struct NewSegment {
    pub(super) base: Offset,
    pub(super) sources: Vec<Source>,
}

/// The active segment after the repair.
#[derive(Clone, Copy, Debug)]
pub(super) enum NewActive {
    /// There is none.
    None,
    /// As the checkpoint records it.
    Recorded(ActiveSegment),
    /// This old file, up to this length. It gets new indexes.
    Old(Offset, u64),
    /// The last new segment.
    New,
}

/// How to repair a log.
#[derive(Debug)]
pub(super) struct LogPlan {
    pub(super) id: LogId,
    pub(super) name: String,
    pub(super) index_interval: u32,
    pub(super) log_start: Offset,
    /// The first offsets, if their segments are missing.
    pub(super) missing_start: Option<LostRange>,
    pub(super) new_segments: Vec<NewSegment>,
    /// The segments before this offset are cleaned.
    pub(super) cleaned_end: Offset,
    /// The offset after the last segment that is only in the bucket. The recorded transactions before it stay as they are.
    pub(super) remote_end: Offset,
    /// The `.cleaned` files to write, by base offset.
    pub(super) new_cleaned: BTreeMap<Offset, Cleaned>,
    /// The segments that stay, by base offset.
    kept: Vec<(Offset, Source)>,
    /// Segments that stay, but that the checkpoint does not record as durable.
    pub(super) unsynced: Vec<Offset>,
    pub(super) active: NewActive,
    /// The offset after the last record in segments.
    pub(super) flushed_end: Offset,
    /// The offset of the next record.
    pub(super) end: Offset,
    pub(super) epochs: Epochs,
    pub(super) transactions: TransactionPlan,
    /// The lost ranges from the log start on.
    pub(super) lost: Vec<LostRange>,
    /// The damaged batches that come back from the other topic of an ordered pair. They do not count as lost.
    pub(super) restored: BTreeMap<Offset, RestoredBatch>,
    /// The producers in the checkpoint account for all batches before this offset.
    pub(super) state_end: Offset,
    /// Producers that last wrote before this offset may have written lost batches.
    pub(super) producers_from: Offset,
    /// Whether the last batches may be missing without a trace.
    pub(super) may_lack_end: bool,
    /// Whether only the checkpoint can tell its end, because the WAL has nothing of it, and no intact segment comes last.
    pub(super) needs_checkpoint: bool,
    /// Whether the log continues the state in the checkpoint.
    is_recorded: bool,
    /// The offset after the last known record, without regard to the list of producers.
    known_end: Offset,
    /// The number of the last WAL record with a batch of the log.
    pub(super) last_lsn: u64,
    /// The batches in the old write-ahead log.
    pub(super) batches: WalBatches,
    /// The places of the damaged ones.
    pub(super) damaged_batches: Vec<WalBatch>,
}

impl LogPlan {
    pub(super) fn new(found: FoundLog) -> Result<Self, RepairError> {
        let FoundLog {
            id,
            name,
            index_interval,
            saved,
            is_extended,
            checkpointed_end,
            mut segments,
            mut records,
            epochs,
        } = found;
        let cleaned_end =
            segments.windows(2).rfind(|pair| pair[0].is_cleaned).map_or(Offset::ZERO, |pair| pair[1].base);
        // These would bring back aborted records, and values whose tombstones are gone.
        records.batches.remove(Offset::ZERO..cleaned_end);
        let mut log_start = saved.log_start.max(records.log_start);
        let found_end = segments.iter().map(FoundSegment::next).max().unwrap_or(Offset::ZERO);
        let needs_checkpoint = records.end.max(records.log_start) == Offset::ZERO
            && segments.last().and_then(FoundSegment::whole).is_none();
        let is_expired = log_start >= saved.flushed_end;
        let is_recorded = cleaned_end <= saved.flushed_end
            && matches_checkpoint(&saved, &segments, &records, found_end, is_expired);
        let mut known_end =
            saved.unsorted.map_or(saved.flushed_end, |it| it.end).max(records.end).max(log_start);
        if !is_recorded {
            known_end = known_end.max(found_end);
        }
        let end = known_end.max(saved.state_end).max(saved.transactions.end);

        let mut active = NewActive::None;
        let mut kept_active = None;
        if is_recorded {
            let recorded = saved.active.filter(|_| !is_expired);
            kept_active = recorded.map(|ActiveSegment { base, len, .. }| {
                let run =
                    Run { at: 0, end: len, from: base, next: saved.flushed_end, epoch: epochs.latest() };
                (base, Source::Segment(base, run))
            });
            segments.retain(|segment| recorded.is_some_and(|active| segment.base < active.base));
            active = recorded.map_or(NewActive::None, NewActive::Recorded);
        }
        let limit = if let NewActive::Recorded(active) = active { Some(active.base) } else { None };
        if let (NewActive::Recorded(recorded), true) = (active, is_extended) {
            active = NewActive::Old(recorded.base, recorded.len);
        }
        let mut limits: Vec<Option<Offset>> =
            segments.iter().skip(1).map(|segment| Some(segment.base)).collect();
        limits.push(limit);
        // A start removes the segments before the log start.
        let is_needed = |limit: &Option<Offset>| limit.is_none_or(|limit| limit > log_start);
        let segments: Vec<(FoundSegment, Option<Offset>)> =
            segments.into_iter().zip(limits).filter(|(_, limit)| is_needed(limit)).collect();

        let remote_end = match segments.iter().rfind(|(segment, _)| segment.is_remote) {
            None => Offset::ZERO,
            // Only the checkpoint has the epochs, producers and transactions of a remote segment.
            Some((last, _)) if last.whole().is_some() && last.next() <= checkpointed_end => last.next(),
            Some(_) => {
                let what = format!("the checkpoint or a segment is lost, and {name} is partly in the bucket");
                return Err(RepairError::NeedsBucket { what });
            }
        };
        let first = segments.first().map(|(segment, _)| segment.base).or(limit).unwrap_or(log_start);
        // The write-ahead log may still have the batches of the first segments.
        let begin = first_before(&records.batches, first, log_start);
        let missing_start = (begin > log_start).then_some(LostRange { from: log_start, next: begin });
        log_start = log_start.max(begin);
        let flushed_end = match (is_recorded, segments.last()) {
            (true, _) => saved.flushed_end,
            (false, Some((last, _))) => last.next(),
            (false, None) => base_of(&records.batches, log_start),
        };
        let mut plan = Self {
            id,
            name,
            index_interval,
            log_start,
            missing_start,
            new_segments: Vec::new(),
            cleaned_end,
            remote_end,
            new_cleaned: BTreeMap::new(),
            kept: Vec::from_iter(kept_active),
            unsynced: Vec::new(),
            active,
            flushed_end,
            end,
            epochs,
            transactions: TransactionPlan { saved: saved.transactions, ..TransactionPlan::default() },
            lost: Vec::new(),
            restored: BTreeMap::new(),
            state_end: saved.state_end,
            producers_from: Offset::ZERO,
            may_lack_end: false,
            needs_checkpoint,
            is_recorded,
            known_end,
            last_lsn: records.last_lsn,
            batches: records.batches,
            damaged_batches: records.damaged,
        };
        if begin < first {
            plan.new_segments.push(NewSegment { base: begin, sources: plan.fill(begin, first) });
        }
        for (segment, limit) in segments {
            plan.add_segment(segment, limit, is_recorded);
        }
        plan.find_lost()?;
        Ok(plan)
    }

    /// Adds the last record of the write-ahead log, which is incomplete.
    pub(super) fn add_torn(&mut self, records: LogRecords) -> Result<(), RepairError> {
        self.log_start = self.log_start.max(records.log_start);
        self.known_end = self.known_end.max(records.end).max(self.log_start);
        self.end = self.end.max(self.known_end);
        self.last_lsn = self.last_lsn.max(records.last_lsn);
        for batch in records.batches.after(Offset::ZERO) {
            if !self.batches.has_any(batch.base..batch.next) {
                self.batches.insert(batch);
            }
        }
        self.damaged_batches.extend(records.damaged);
        self.find_lost()
    }

    /// Whether the checkpoint shows that records followed those in the segments and the write-ahead log.
    pub(super) fn ends_early(&self) -> bool {
        self.known_end < self.state_end
    }

    /// Continues the log after the `committed` offsets: consumers have seen the records before them.
    pub(super) fn continue_after(&mut self, committed: &[Offset], end: LogEnd) -> Result<(), RepairError> {
        // A client can commit any offset, so this limits the effect of a wrong one.
        let batches = if end == LogEnd::Unknown { EMPTY_BATCHES - 1 } else { 1 };
        let is_possible =
            |it: &&Offset| (1..=batches * EMPTY_OFFSETS_MAX).contains(&it.0.saturating_sub(self.end.0));
        let passed = committed.iter().filter(is_possible).max().copied();
        self.end = passed.unwrap_or(self.end);
        self.may_lack_end = match end {
            LogEnd::Known => false,
            LogEnd::Likely => passed.is_some(),
            LogEnd::Near | LogEnd::Unknown => true,
        };
        self.find_lost()
    }

    /// Leaves out the offsets that untraceable records may have had. They do not count as lost, so this comes after all other plans.
    pub(super) fn skip_unknown_end(&mut self) {
        self.end = self.end.plus(if self.may_lack_end { SKIPPED_OFFSETS } else { 0 });
    }

    /// Keeps an intact segment, and plans a new file for any other. The last segment of a log has no limit.
    fn add_segment(&mut self, segment: FoundSegment, limit: Option<Offset>, is_recorded: bool) {
        let base = segment.base;
        let whole = segment.whole().filter(|whole| limit.is_none_or(|limit| limit == whole.next));
        if let Some(end) = limit.filter(|_| segment.is_cleaned && (whole.is_none() || !segment.has_state)) {
            let unknown = Cleaned::unknown(base, end);
            self.new_cleaned.insert(base, Cleaned { time: segment.state.unwrap_or(unknown).time, ..unknown });
        }
        if let Some(whole) = whole {
            if limit.is_none() {
                self.active = NewActive::Old(base, whole.end);
            }
            self.kept.push((base, Source::Segment(base, *whole)));
            if !is_recorded && !segment.is_remote {
                self.unsynced.push(base);
            }
            return;
        }
        let mut at = base;
        let end = limit.unwrap_or(segment.next());
        let mut sources = Vec::new();
        for run in segment.runs.iter().filter(|run| run.next <= end) {
            if run.from >= at {
                sources.extend(self.fill(at, run.from));
                sources.push(Source::Segment(base, *run));
                at = run.next;
            }
        }
        sources.extend(self.fill(at, end));
        self.new_segments.push(NewSegment { base, sources });
        if limit.is_none() {
            self.active = NewActive::New;
        }
    }

    /// The pieces of all segments after the repair, by base offset.
    pub(super) fn segments(&self) -> BTreeMap<Offset, &[Source]> {
        let kept = self.kept.iter().map(|(base, source)| (*base, slice::from_ref(source)));
        kept.chain(self.new_segments.iter().map(|it| (it.base, it.sources.as_slice()))).collect()
    }

    /// How many bytes the new segments take from the old ones.
    pub(super) fn copied_bytes(&self) -> u64 {
        let sources = self.new_segments.iter().flat_map(|segment| &segment.sources);
        sources.map(|it| if let Source::Segment(_, run) = it { run.end - run.at } else { 0 }).sum()
    }

    /// The lost offsets in a range.
    pub(super) fn lost_in(&self, Range { start, end }: Range<Offset>) -> impl Iterator<Item = Offset> {
        let later = &self.lost[self.lost.partition_point(|it| it.next <= start)..];
        later
            .iter()
            .flat_map(move |it| it.from.max(start).0..it.next.0)
            .map(Offset)
            .take_while(move |it| *it < end)
    }

    /// The batches that are in no segment.
    pub(super) fn tail(&self) -> Vec<Source> {
        self.fill(self.flushed_end, self.end)
    }

    pub(super) fn has_lost(&self) -> bool {
        !self.lost.is_empty() || self.missing_start.is_some()
    }

    /// Whether a start would leave the log as it is.
    pub(super) fn is_intact(&self) -> bool {
        self.is_recorded
            && self.new_segments.is_empty()
            && self.new_cleaned.is_empty()
            && !self.has_lost()
            && self.transactions.damaged.is_empty()
    }

    /// Covers a range with batches of the write-ahead log, and with empty ones where there are none.
    pub(super) fn fill(&self, from: Offset, until: Offset) -> Vec<Source> {
        let mut at = from;
        let mut sources = Vec::new();
        if from >= until {
            return sources;
        }
        let lost = |from, next| (from < next).then_some(Source::Lost(LostRange { from, next }));
        for batch in self.batches.within(from..until) {
            sources.extend(lost(at, batch.base));
            match sources.last_mut() {
                Some(Source::Wal(offsets, epoch)) if *epoch == batch.epoch => offsets.end = batch.next,
                _ => sources.push(Source::Wal(batch.base..batch.next, batch.epoch)),
            }
            at = batch.next;
        }
        sources.extend(lost(at, until));
        sources
    }

    pub(super) fn find_lost(&mut self) -> Result<(), RepairError> {
        let tail = self.tail();
        let sources = self.new_segments.iter().flat_map(|segment| &segment.sources).chain(&tail);
        let mut lost: Vec<LostRange> = Vec::new();
        let mut add = |from, next| match lost.last_mut() {
            _ if from >= next => {}
            Some(last) if last.next == from => last.next = next,
            _ => lost.push(LostRange { from, next }),
        };
        for source in sources {
            let &Source::Lost(LostRange { mut from, next }) = source else { continue };
            for (base, batch) in self.restored.range(from..next.max(from)) {
                add(from, *base);
                from = batch.header.next_offset();
            }
            add(from, next);
        }
        if let Some(far) =
            lost.iter().find(|range| range.next.0 - range.from.0 > EMPTY_OFFSETS_MAX * EMPTY_BATCHES)
        {
            let name = self.name.clone();
            let from = far.from;
            let to = Offset(far.next.0 - 1);
            return Err(RepairError::TooFar { name, from, to });
        }
        let unknown = lost.iter().rfind(|range| range.next > self.state_end);
        self.producers_from = match unknown {
            _ if self.may_lack_end => Offset(i64::MAX),
            Some(range) => range.next,
            None => Offset::ZERO,
        };
        // Compaction or retention may have removed the last batch of a producer.
        let complete_from = self.cleaned_end.max(self.log_start);
        if !self.is_recorded && self.state_end < complete_from {
            self.producers_from = self.producers_from.max(complete_from);
        }
        lost.retain_mut(|range| {
            range.from = range.from.max(self.log_start);
            range.from < range.next
        });
        self.lost = lost;
        Ok(())
    }
}

/// The start of the consecutive batches that end at `end`. The search stops at `log_start`.
fn first_before(batches: &WalBatches, end: Offset, log_start: Offset) -> Offset {
    let mut run = end..end;
    for batch in batches.within(base_of(batches, log_start)..end) {
        run = if batch.base == run.end { run.start } else { batch.base }..batch.next;
    }
    if run.end == end { run.start } else { end }
}

/// The base offset of the batch with this offset. If there is none, the offset itself.
fn base_of(batches: &WalBatches, offset: Offset) -> Offset {
    batches.after(offset).next().map_or(offset, |batch| batch.base.min(offset))
}

/// Whether the segments and the write-ahead log continue the state in the checkpoint, as a start expects.
/// Otherwise the checkpoint is damaged or older than the segments, and the segments themselves count.
fn matches_checkpoint(
    saved: &LogCheckpoint,
    segments: &[FoundSegment],
    records: &LogRecords,
    found_end: Offset,
    is_expired: bool,
) -> bool {
    let has_active = is_expired || saved.active.is_none() || segments.iter().any(|it| it.matches_record);
    let mut reached = saved.flushed_end;
    for batch in records.batches.after(reached) {
        if batch.base != reached {
            break;
        }
        reached = batch.next;
    }
    has_active && (found_end <= saved.flushed_end || reached >= found_end.max(records.end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_start_in_a_torn_record_also_moves_the_end() {
        let found = FoundLog {
            id: LogId(1),
            name: "orders-0".into(),
            index_interval: 4096,
            saved: LogCheckpoint::empty(),
            is_extended: false,
            checkpointed_end: Offset::ZERO,
            segments: Vec::new(),
            records: LogRecords::none(),
            epochs: Epochs::default(),
        };
        let mut plan = LogPlan::new(found).unwrap();
        plan.add_torn(LogRecords { log_start: Offset(20), ..LogRecords::none() }).unwrap();
        assert_eq!((plan.log_start, plan.end), (Offset(20), Offset(20)));
    }
}
