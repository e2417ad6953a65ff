//! The losses that a repair shows before it asks.

use std::{collections::BTreeSet, fmt, ops::Range, sync::Arc};

use ottla_records::Offset;
use ottla_storage::gaps::SKIPPED_OFFSETS;

use super::{
    RepairError,
    aborts::{RebuiltLists, blind_offsets},
    salvage::{self, Piece},
};
use crate::offline::check::{Checker, DamagedLog, Fault};

/// Something that a repair gives up in one log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Loss {
    /// The records with these offsets.
    Records { offsets: Range<Offset>, why: Arc<str> },
    /// The records from this offset on, if there were any.
    End { from: Offset, why: Arc<str> },
    /// More transactions may have ended in lost offsets than markers fit there.
    Outcomes,
    /// Transactions whose outcomes are lost count as aborted. The first one begins at this offset.
    AssumedAborts { count: usize, from: Offset },
    /// No record, because the damage lies in a directory or in deleted records.
    Nothing { why: Arc<str> },
    /// Its producers, leader epochs and recent transactions.
    State,
}

impl Loss {
    pub(super) async fn all_of(
        checker: &Checker<'_>,
        log: &DamagedLog,
        lists: &RebuiltLists,
    ) -> Result<Vec<Self>, RepairError> {
        let mut losses = Vec::new();
        let mut end = None;
        for (fault, why) in &log.faults {
            let mut pieces = Vec::new();
            match fault {
                Fault::State => losses.push(Self::State),
                Fault::Gap(offsets) => pieces.push(Piece::Lost(offsets.clone())),
                Fault::Run(it, _) => {
                    pieces = salvage::of_run(checker, it.object, it.is_inline, it.run).await?
                }
                Fault::SegmentRuns(row, runs) => {
                    for run in runs {
                        pieces.extend(salvage::of_run(checker, row.object, false, *run).await?);
                    }
                }
                Fault::Segment(row) => pieces = salvage::of_segment(checker, row).await?,
                Fault::UnknownEnd(_) => end = Some(Self::End { from: log.end, why: why.clone() }),
                Fault::DirectoryCopy => {}
            }
            let start = log.row.start;
            let before = losses.len();
            let lost = pieces.iter().filter_map(Piece::lost).filter(|it| it.end > start);
            losses.extend(
                lost.map(|it| Self::Records { offsets: it.start.max(start)..it.end, why: why.clone() }),
            );
            if losses.len() == before && !pieces.is_empty() {
                losses.push(Self::Nothing { why: why.clone() });
            }
        }
        losses.extend(end);
        let blind = log.faults.iter().filter_map(|(fault, _)| blind_offsets(log, fault));
        let keys = BTreeSet::from_iter(blind.map(|it| (log.row.id, it.start)));
        let own = Vec::from_iter(keys.iter().filter_map(|key| lists.get(key)));
        let assumed = || own.iter().flat_map(|list| &list.assumed).map(|it| it.first);
        losses.extend(assumed().min().map(|from| Self::AssumedAborts { count: assumed().count(), from }));
        losses.extend(own.iter().any(|list| list.is_incomplete).then_some(Self::Outcomes));
        Ok(losses)
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Records { offsets, why } => {
                write!(f, "loses the offsets {} to {}, because {why}", offsets.start, offsets.end.0 - 1)
            }
            Self::End { from, why } => write!(
                f,
                "may lose records from offset {from} on, because {why}; it continues at offset {}",
                from.plus(SKIPPED_OFFSETS)
            ),
            Self::Outcomes => f.write_str(
                "cannot tell which of its transactions ended in the lost offsets, so aborted records may become visible, or a transaction may stay open",
            ),
            Self::AssumedAborts { count, from } => write!(
                f,
                "loses the outcomes of {count} transactions, so read_committed consumers skip their records, the first at offset {from}"
            ),
            Self::Nothing { why } => write!(f, "loses no records, but needs a new object, because {why}"),
            Self::State => f.write_str(
                "forgets its producers and recent transactions, because its state is damaged; aborted records may become visible",
            ),
        }
    }
}
