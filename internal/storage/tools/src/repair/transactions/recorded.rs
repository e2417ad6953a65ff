//! Reads the transactions of a log from the checkpoint and the old `.txnindex` files.

use std::{
    collections::{BTreeMap, HashMap},
    io::{self, ErrorKind},
    ops::Range,
};

use ottla_records::{LogId, Offset, ProducerId};
use ottla_storage::Aborted;
use ottla_storage_files::segment::{self, Part, TXN_ENTRY, TxnIndex};
use ottla_storage_local::formats::SegmentFiles;

use crate::repair::{
    error::{RepairError, failed},
    log::LogPlan,
};

/// The recorded state of a transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Recorded {
    Committed,
    /// Its abort marker has this offset.
    AbortedAt(Offset),
    /// It has no marker before this offset. Nothing else is known.
    OpenUntil(Offset),
}

/// The recorded transactions of a log.
pub(super) struct RecordedTransactions {
    /// The first offsets of aborted transactions, by producer and marker.
    aborted: BTreeMap<(ProducerId, Offset), Offset>,
    /// The first offsets of the transactions that were open at `end`.
    open: HashMap<ProducerId, Offset>,
    /// The checkpoint accounts for the batches before this offset.
    end: Offset,
    /// The offsets for which `aborted` may be incomplete.
    incomplete: Vec<Range<Offset>>,
}

impl RecordedTransactions {
    /// Reads the indexes. Entries count even without a matching CRC: a damaged one is unlikely to name both the producer
    /// of an open transaction and a lost offset.
    pub(super) fn read(files: &SegmentFiles, log: &LogPlan) -> Result<Self, RepairError> {
        let saved = &log.transactions.saved;
        let segments = log.segments();
        let mut aborted = BTreeMap::new();
        for base in segments.keys().filter(|base| **base >= log.remote_end) {
            let is_damaged = log.transactions.damaged.contains(base);
            let read = for_each_entry(files, log.id, *base, |it| {
                if !is_damaged || log.lost_in(it.last..log.end).next() == Some(it.last) {
                    aborted.insert((it.producer_id, it.last), it.first);
                }
            });
            read.map_err(failed(&files.path(log.id, *base, Part::TxnIndex)))?;
        }
        aborted.extend(saved.unindexed.iter().map(|it| ((it.producer_id, it.last), it.first)));
        let is_lost =
            |it: &&TxnIndex| log.transactions.damaged.contains(&it.base) || !segments.contains_key(&it.base);
        Ok(Self {
            aborted,
            open: saved.open.iter().map(|it| (it.producer.id, it.first)).collect(),
            end: saved.end,
            incomplete: saved.indexes.iter().filter(is_lost).map(|it| it.first..it.last).collect(),
        })
    }

    /// The state of the transaction in which a producer wrote this offset.
    pub(super) fn of(&self, producer: ProducerId, offset: Offset) -> Recorded {
        match self.aborted.range((producer, offset)..).next() {
            Some((&(id, marker), &first)) if id == producer && first <= offset => Recorded::AbortedAt(marker),
            _ if self.open.get(&producer).is_some_and(|first| *first <= offset) => {
                Recorded::OpenUntil(self.end.max(offset))
            }
            _ if offset < self.end && !self.incomplete.iter().any(|it| it.contains(&offset)) => {
                Recorded::Committed
            }
            _ => Recorded::OpenUntil(offset),
        }
    }

    /// The aborted transactions that begin before this offset and end at or after it, with their first offsets.
    pub(super) fn aborted_across(&self, offset: Offset) -> impl Iterator<Item = (ProducerId, Offset)> {
        let across =
            self.aborted.iter().filter(move |((_, marker), first)| **first < offset && offset <= *marker);
        across.map(|((id, _), first)| (*id, *first))
    }

    /// The offsets of all abort markers.
    pub(super) fn markers(&self) -> impl Iterator<Item = Offset> {
        self.aborted.keys().map(|(_, marker)| *marker)
    }
}

/// Whether the file of an index has the recorded length and CRC.
pub(super) fn is_intact(files: &SegmentFiles, log: LogId, index: &TxnIndex) -> Result<bool, RepairError> {
    match files.get(log, index.base, Part::TxnIndex).and_then(|file| index.check(file.as_ref())) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) => Ok(false),
        checked => checked.map(|()| true).map_err(failed(&files.path(log, index.base, Part::TxnIndex))),
    }
}

fn for_each_entry(
    files: &SegmentFiles,
    log: LogId,
    base: Offset,
    mut each: impl FnMut(Aborted),
) -> io::Result<()> {
    let file = match files.get(log, base, Part::TxnIndex) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    let mut page = vec![0; 512 * TXN_ENTRY];
    for at in (0..file.len()?).step_by(page.len()) {
        let read = file.read_at(&mut page, at)?;
        segment::entries(&page[..read]).for_each(&mut each);
    }
    Ok(())
}
