//! How far a member of a group has processed a partition.
//!
//! Invariant: the offset to commit never passes a visible record that is not acknowledged. An offset that the program
//! chooses acknowledges all records before it, and no others.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

use parking_lot::Mutex;

use super::partition::{NO_ID, Position};

/// How many leader epochs a partition remembers.
const EPOCHS_MAX: usize = 16;
/// No offset.
const NONE: i64 = -1;
/// Acknowledgements no longer count. No offset is larger, so none can overwrite this.
const REVOKED: i64 = i64::MAX;

/// The effect of an acknowledgement.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Ack {
    /// The next commit includes it.
    Accepted,
    /// None: the member gave up the partition, or moved its position, after it had received the record. The group
    /// continues at its committed offset, so it may receive the record again.
    Revoked,
    /// None: the record does not come from a [`GroupConsumer`](super::GroupConsumer).
    NoGroup,
}

/// The offset after the last acknowledged record. Records refer to it, so that an acknowledgement needs no lock.
#[derive(Debug)]
pub(super) struct Acks(AtomicI64);

impl Acks {
    /// Acknowledges the record at this offset and all before it.
    #[inline]
    pub(super) fn ack(&self, offset: i64) -> Ack {
        match self.0.fetch_max(offset.min(REVOKED - 2) + 1, Ordering::AcqRel) {
            REVOKED => Ack::Revoked,
            _ => Ack::Accepted,
        }
    }

    /// Takes back the acknowledgements from this offset on. Returns `false` after a revocation.
    fn set(&self, offset: i64) -> bool {
        self.0.try_update(Ordering::AcqRel, Ordering::Acquire, |it| (it != REVOKED).then_some(offset)).is_ok()
    }

    /// `None` after a revocation.
    fn get(&self) -> Option<i64> {
        Some(self.0.load(Ordering::Acquire)).filter(|acked| *acked != REVOKED)
    }

    /// Refuses further acknowledgements. Returns the last value, unless this was called before.
    fn revoke(&self) -> Option<i64> {
        Some(self.0.swap(REVOKED, Ordering::AcqRel)).filter(|acked| *acked != REVOKED)
    }
}

/// Identifies the log that offsets refer to. Offsets are valid only while this stays the same.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct LogVersion {
    /// Zero if unknown.
    pub(super) topic_id: [u8; 16],
    /// How often the log was truncated or replaced.
    pub(super) changes: u64,
    /// Whether the program may still receive records from before the last change.
    pub(super) is_stale: bool,
}

impl LogVersion {
    /// Whether offsets from the time of `earlier` are valid now.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        !earlier.is_stale && self.changes == earlier.changes
    }
}

/// The progress in one partition, from its assignment to its revocation.
#[derive(Debug)]
pub(super) struct Progress(Mutex<Offsets>);

#[derive(Debug)]
struct Offsets {
    acks: Arc<Acks>,
    /// The offset after the last visible record of all opened batches.
    opened: i64,
    /// The last reported position of the reader.
    reached: i64,
    /// The value of `opened` at that time. No visible record lies between the two, but there can be the ends of
    /// transactions, and records that compaction has removed.
    reached_after: i64,
    /// Everything before this offset is acknowledged or invisible.
    done: i64,
    /// The program has moved `done` back to this offset. It stays there until the next acknowledgement.
    moved_back_to: Option<i64>,
    committed: Option<i64>,
    /// Whether a commit without a response may have replaced `committed`.
    is_uncertain: bool,
    /// The latest leader epochs, each with the offset up to which it was read. The offsets ascend.
    epochs: Vec<(i32, i64)>,
    log: LogVersion,
}

impl Offsets {
    fn new(committed: Option<i64>) -> Self {
        Self {
            acks: Arc::new(Acks(NONE.into())),
            opened: NONE,
            reached: NONE,
            reached_after: NONE,
            done: NONE,
            moved_back_to: None,
            committed,
            is_uncertain: false,
            epochs: Vec::new(),
            log: LogVersion::default(),
        }
    }

    fn note_epoch(&mut self, Position { offset, epoch }: Position) {
        let Some(epoch) = epoch else { return };
        match self.epochs.last_mut() {
            Some((_, end)) if offset <= *end => {}
            Some((last, end)) if *last == epoch => *end = offset,
            _ => self.epochs.push((epoch, offset)),
        }
        if self.epochs.len() > EPOCHS_MAX {
            self.epochs.remove(0);
        }
    }

    fn advance(&mut self, acked: impl FnOnce(&Acks) -> Option<i64>) {
        if let Some(acked) = acked(&self.acks) {
            let skips = acked >= self.reached_after && Some(acked) != self.moved_back_to;
            let skipped_to = if skips { self.reached } else { NONE };
            self.done = self.done.max(acked).max(skipped_to);
        }
    }
}

impl Progress {
    pub(super) fn new(committed: Option<Position>) -> Self {
        let mut offsets = Offsets::new(committed.map(|it| it.offset));
        if let Some(position) = committed {
            offsets.note_epoch(position);
        }
        Self(Mutex::new(offsets))
    }

    /// The leader epoch of the record before this offset. If that is forgotten, it is a later one, which can hide a
    /// truncation but never feigns one.
    pub(super) fn epoch_at(&self, offset: i64) -> Option<i32> {
        self.0.lock().epochs.iter().find(|(_, end)| offset <= *end).map(|(epoch, _)| *epoch)
    }

    /// For data that is fetched now.
    pub(super) fn reporter(self: &Arc<Self>) -> Reporter {
        Reporter { progress: self.clone(), acks: self.0.lock().acks.clone() }
    }

    /// The reader continues at another position. Data that was fetched before no longer counts. Returns the offset of the
    /// first unprocessed record, if it is known.
    pub(super) fn restart(&self) -> Option<i64> {
        let mut offsets = self.0.lock();
        offsets.acks.get()?;
        offsets.advance(Acks::revoke);
        let done = Some(offsets.done).filter(|done| *done >= 0).or(offsets.committed);
        *offsets = Offsets {
            is_uncertain: offsets.is_uncertain,
            log: offsets.log,
            ..Offsets::new(offsets.committed)
        };
        done
    }

    pub(super) fn log(&self) -> LogVersion {
        self.0.lock().log
    }

    /// Notes the id of the topic, unless one is known.
    pub(super) fn name_topic(&self, id: [u8; 16]) {
        let log = &mut self.0.lock().log;
        if log.topic_id == NO_ID {
            log.topic_id = id;
        }
    }

    /// Follows a [`restart`](Self::restart). Only the offsets before `kept` still mean the same, or none if the topic is a new one.
    pub(super) fn change_log(&self, kept: Option<i64>) {
        let mut offsets = self.0.lock();
        (offsets.log.changes, offsets.log.is_stale) = (offsets.log.changes + 1, true);
        // After a revocation, the last commit still has the old offsets.
        if offsets.acks.get().is_some() {
            offsets.committed = kept.map(|kept| offsets.committed.map_or(kept, |it| it.min(kept)));
            offsets.is_uncertain = true;
            if kept.is_none() {
                offsets.log.topic_id = NO_ID;
            }
        }
    }

    /// The program receives no more records from before the last change of the log.
    pub(super) fn catch_up(&self) {
        self.0.lock().log.is_stale = false;
    }

    /// Refuses further acknowledgements.
    pub(super) fn revoke(&self) {
        self.0.lock().advance(Acks::revoke);
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.0.lock().acks.get().is_none()
    }

    /// The offset to commit, unless it is committed already.
    pub(super) fn to_commit(&self) -> Option<i64> {
        let mut offsets = self.0.lock();
        offsets.advance(Acks::get);
        Some(offsets.done)
            .filter(|done| *done >= 0 && (offsets.is_uncertain || Some(*done) != offsets.committed))
    }

    /// Like [`to_commit`](Self::to_commit), for a caller that sends the offset.
    pub(super) fn begin_commit(&self) -> Option<i64> {
        self.to_commit().inspect(|_| self.0.lock().is_uncertain = true)
    }

    /// Whether the partition was taken away before this result of [`to_commit`](Self::to_commit), or a later one, was
    /// committed.
    pub(super) fn has_lost(&self, due: i64) -> bool {
        let is_open = |last| self.committed().is_none_or(|committed| !(due..=last).contains(&committed));
        self.is_revoked() && self.to_commit().is_some_and(is_open)
    }

    pub(super) fn committed(&self) -> Option<i64> {
        self.0.lock().committed
    }

    /// Acknowledges all records before this offset.
    pub(super) fn ack_before(&self, offset: i64) {
        self.0.lock().acks.ack(offset.saturating_sub(1));
    }

    pub(super) fn set_committed(&self, offset: i64) {
        let mut offsets = self.0.lock();
        offsets.committed = Some(offset);
        offsets.is_uncertain = false;
    }

    /// The offset after the last acknowledged record, and whether more records wait for an acknowledgement.
    pub(super) fn acked(&self) -> Option<(i64, bool)> {
        let offsets = self.0.lock();
        offsets.acks.get().map(|acked| (acked, acked < offsets.opened))
    }
}

/// Reports how far the reader has come in some fetched data. It has no effect after a restart or a revocation.
#[derive(Debug)]
pub(super) struct Reporter {
    progress: Arc<Progress>,
    acks: Arc<Acks>,
}

impl Reporter {
    pub(super) fn log(&self) -> LogVersion {
        self.progress.log()
    }

    /// Whether there was no restart and no revocation.
    pub(super) fn is_current(&self) -> bool {
        self.acks.get().is_some()
    }

    /// Makes the records before this offset acknowledged, and all others unacknowledged.
    pub(super) fn choose(&self, offset: i64) {
        let mut offsets = self.progress.0.lock();
        let Some(acked) = self.acks.get() else { return };
        offsets.advance(Acks::get);
        // Before the first acknowledgement, the start counts as one.
        let floor = if acked == NONE { offsets.done.max(offsets.committed.unwrap_or(NONE)) } else { acked };
        if offset >= floor {
            self.acks.ack(offset - 1);
            if offsets.moved_back_to == Some(acked) {
                offsets.moved_back_to = Some(offset);
            }
        } else if self.acks.set(offset) {
            offsets.done = offset;
            offsets.moved_back_to = Some(offset);
        }
    }

    /// The progress, for a caller that sends a chosen offset.
    pub(super) fn begin_commit(&self) -> Arc<Progress> {
        self.progress.0.lock().is_uncertain = true;
        self.progress.clone()
    }

    /// The reader opens a batch whose last visible record is just before `end`.
    pub(super) fn open(&self, end: Position) -> Arc<Acks> {
        let mut offsets = self.progress.0.lock();
        if self.acks.get().is_some() {
            offsets.opened = end.offset;
            offsets.note_epoch(end);
        }
        self.acks.clone()
    }

    /// The reader has opened all batches before this position.
    pub(super) fn reach(&self, position: Position) {
        let mut offsets = self.progress.0.lock();
        if self.acks.get().is_some() {
            offsets.advance(Acks::get);
            offsets.reached = position.offset;
            offsets.reached_after = offsets.opened;
            offsets.note_epoch(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(committed: Option<i64>) -> (Reporter, Arc<Progress>) {
        let progress = Arc::new(Progress::new(committed.map(Position::at)));
        (progress.reporter(), progress)
    }

    #[test]
    fn invisible_offsets_count_once_the_records_before_them_are_acknowledged() {
        let (reader, progress) = start(None);
        assert_eq!(progress.to_commit(), None);
        reader.reach(Position::at(10));
        let acks = reader.open(Position::at(13));
        reader.reach(Position::at(20));
        assert_eq!(progress.to_commit(), Some(10), "the start");
        acks.ack(11);
        acks.ack(10);
        assert_eq!(progress.to_commit(), Some(12));
        acks.ack(12);
        assert_eq!(progress.to_commit(), Some(20));
        progress.set_committed(20);
        reader.open(Position::at(21));
        reader.reach(Position::at(22));
        assert_eq!(progress.to_commit(), None);
    }

    #[test]
    fn an_offset_has_the_epoch_of_the_record_before_it() {
        let (reader, progress) = start(None);
        for (offset, epoch) in [(3, 1), (5, 1), (8, 4)] {
            reader.open(Position { offset, epoch: Some(epoch) });
        }
        assert_eq!([5, 6, 8, 9].map(|it| progress.epoch_at(it)), [Some(1), Some(4), Some(4), None]);
        progress.restart();
        assert_eq!(progress.epoch_at(5), None);
    }

    #[test]
    fn a_chosen_offset_stays_until_a_later_record_is_acknowledged() {
        let (reader, progress) = start(Some(10));
        reader.reach(Position::at(10));
        reader.choose(4);
        reader.reach(Position::at(11));
        assert_eq!(progress.to_commit(), Some(4), "before the start");
        let acks = reader.open(Position::at(15));
        reader.reach(Position::at(20));
        reader.choose(13);
        acks.ack(11);
        assert_eq!(progress.to_commit(), Some(13));
        acks.ack(14);
        reader.choose(15);
        assert_eq!(progress.to_commit(), Some(20), "only invisible offsets follow");
        reader.choose(12);
        assert_eq!(progress.to_commit(), Some(12));
        progress.revoke();
        reader.choose(0);
        assert_eq!((progress.to_commit(), progress.has_lost(12)), (Some(12), true));
        progress.set_committed(12);
        assert!(!progress.has_lost(12));
    }

    #[test]
    fn nothing_changes_after_a_revocation() {
        let (reader, progress) = start(Some(0));
        let acks = reader.open(Position::at(5));
        assert_eq!(acks.ack(1), Ack::Accepted);
        progress.revoke();
        assert_eq!((acks.ack(4), progress.restart()), (Ack::Revoked, None));
        progress.reporter().reach(Position::at(9));
        assert_eq!(
            (progress.reporter().open(Position::at(10)).ack(9), progress.to_commit()),
            (Ack::Revoked, Some(2))
        );
    }

    #[test]
    fn data_from_before_a_restart_does_not_count() {
        let (old, progress) = start(Some(100));
        old.open(Position::at(105)).ack(102);
        // The response to this commit is lost.
        assert_eq!((progress.begin_commit(), progress.restart()), (Some(103), Some(103)));
        old.reach(Position::at(105));
        assert_eq!((old.open(Position::at(110)).ack(109), progress.to_commit()), (Ack::Revoked, None));
        progress.reporter().reach(Position::at(100));
        assert_eq!(progress.to_commit(), Some(100));
    }
}
