//! The places where reads, merges and the scrub have met damage, and the damage that `upkeep::damage` has confirmed.
//! Nobody else downloads confirmed damage.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::Bound,
};

use ottla_records::{LogId, Offset};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{bucket::FetchError, format::Finding, meta::SegmentRow};

const SUSPECTS_MAX: usize = 4096;

/// A finding, and when this broker last read its place.
pub(crate) struct Confirmed {
    pub(crate) finding: Finding,
    pub(crate) read_at: Option<Instant>,
}

#[derive(Default)]
pub(crate) struct Suspects {
    locations: Mutex<BTreeSet<(LogId, Offset)>>,
    /// The findings in this broker's shards, by their logs and ends.
    pub(crate) confirmed: Mutex<BTreeMap<(LogId, Offset), Confirmed>>,
}

impl Suspects {
    pub(crate) fn add(&self, log: LogId, offset: Offset) {
        let mut locations = self.locations.lock();
        if locations.len() < SUSPECTS_MAX {
            locations.insert((log, offset));
        }
    }

    pub(crate) fn take(&self) -> BTreeSet<(LogId, Offset)> {
        mem::take(&mut self.locations.lock())
    }

    /// Fails if this offset lies in confirmed damage.
    pub(crate) fn check(&self, log: LogId, offset: Offset) -> Result<(), FetchError> {
        self.finding_at(log, offset).map_or(Ok(()), |it| Err(FetchError::Known(it.detail)))
    }

    /// Fails if the directory of this segment is known to be unreadable.
    pub(crate) fn check_directory(&self, row: &SegmentRow) -> Result<(), FetchError> {
        let finding = self.finding_at(row.log, row.end.plus(-1)).filter(|it| it.is_directory);
        finding.map_or(Ok(()), |it| Err(FetchError::Known(it.detail)))
    }

    fn finding_at(&self, log: LogId, offset: Offset) -> Option<Finding> {
        let confirmed = self.confirmed.lock();
        let (_, next) = confirmed.range((Bound::Excluded((log, offset)), Bound::Unbounded)).next()?;
        (next.finding.log == log && next.finding.offsets.start <= offset).then(|| next.finding.clone())
    }
}
