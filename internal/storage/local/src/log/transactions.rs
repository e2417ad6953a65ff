//! The transactions of a log, and the search for aborted ones.
//!
//! An aborted transaction stays in memory until its marker is in a segment. It then moves into that segment's
//! `.txnindex`. A checkpoint saves all of this at one moment, and replay continues from there.

use std::{
    io::{self, ErrorKind},
    ops::Range,
    time::Duration,
};

use ottla_records::{BatchHeader, Offset, Outcome};
use ottla_storage::{Aborted, AbortedSearch, Log, OpenTransactions, ReadError};

use super::{LocalLog, Readers};
use crate::{
    bad_blocks::is_bad_block,
    known_damage::DamagedFile,
    segment::{
        checked::TRUST_PERIOD,
        files::{Part, file_name},
        txn_index::TxnIndex,
    },
    system::is_cached,
};

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LogTransactions {
    /// The offset after the last transactional batch that this accounts for.
    pub end: Offset,
    pub open: OpenTransactions,
    /// The indexes of segments, oldest first.
    pub indexes: Vec<TxnIndex>,
    /// The aborted transactions that are in no index yet, sorted by marker.
    pub unindexed: Vec<Aborted>,
}

impl Default for LogTransactions {
    fn default() -> Self {
        Self {
            end: Offset::ZERO,
            open: OpenTransactions::default(),
            indexes: Vec::new(),
            unindexed: Vec::new(),
        }
    }
}

impl LogTransactions {
    /// Follows a durable batch. `outcome` is set for a marker. Returns `false` if the batch belongs to no transaction, or
    /// is already accounted for.
    pub fn apply(&mut self, header: &BatchHeader, outcome: Option<Outcome>) -> bool {
        let is_new = header.is_transactional() && header.base_offset >= self.end;
        if is_new {
            self.end = header.next_offset();
            self.unindexed.extend(self.open.apply(header, outcome));
        }
        is_new
    }

    /// The index of the segment at `base`.
    pub(crate) fn index(&self, base: Offset) -> Option<&TxnIndex> {
        let at = self.indexes.binary_search_by_key(&base, |index| index.base).ok()?;
        self.indexes.get(at)
    }

    /// Searches the transactions in memory. Returns the indexes that the search needs too.
    pub(super) fn search(&self, search: &mut AbortedSearch) -> Vec<TxnIndex> {
        let first = self.unindexed.partition_point(|it| it.last < search.range().start);
        let _ = search.consider(self.unindexed[first..].iter().copied());
        let first = self.indexes.partition_point(|index| index.last < search.range().start);
        self.indexes[first..].iter().filter(|index| index.matters_to(search)).copied().collect()
    }
}

impl Readers {
    /// Completes a search for aborted transactions with these indexes.
    pub(crate) fn find_aborted(
        &self,
        log: &LocalLog,
        indexes: &[TxnIndex],
        mut search: AbortedSearch,
    ) -> Result<AbortedSearch, ReadError> {
        let offset = search.range().start;
        for index in indexes {
            // Compaction removes an index together with the aborted records.
            let is_cleaned = || log.view(|view| view.log_start <= offset && index.base < view.cleaned_end());
            if index.matters_to(&search)
                && let Err(error) = self.search_index(log, index, &mut search)
                && !is_cleaned()
            {
                return Err(failure(log, index, offset, &error));
            }
        }
        Ok(search)
    }

    fn search_index(&self, log: &LocalLog, index: &TxnIndex, search: &mut AbortedSearch) -> io::Result<()> {
        let file = self.files.get(log.id(), index.base, Part::TxnIndex)?;
        let now = self.clock.monotonic();
        // The order matters: another thread withdraws the trust before it loads the pages.
        let is_trusted = is_cached(file.as_ref(), 0..index.len())
            && log.view(|view| view.transactions.index(index.base).is_some_and(|it| now < it.trusted_until));
        if !is_trusted {
            log.state.trust_index(index, Duration::ZERO);
            index.check(file.as_ref())?;
            log.state.trust_index(index, now + TRUST_PERIOD);
        }
        index.search(file.as_ref(), search)
    }
}

/// The offsets that need an index, and a description, if this error means that it is damaged.
pub(super) fn damage_of(index: &TxnIndex, error: &io::Error) -> Option<(Range<Offset>, String)> {
    let what = match error.kind() {
        ErrorKind::NotFound => "it is missing".into(),
        kind if kind == ErrorKind::InvalidData || is_bad_block(error) => error.to_string(),
        _ => return None,
    };
    Some((index.first..index.last.plus(1), what))
}

fn failure(log: &LocalLog, index: &TxnIndex, offset: Offset, error: &io::Error) -> ReadError {
    let (bounds, name) = (log.bounds(), file_name(index.base, Part::TxnIndex));
    match damage_of(index, error) {
        _ if log.is_deleted() => ReadError::Deleted,
        _ if offset < bounds.log_start => ReadError::OutOfRange { offset, bounds },
        Some((offsets, what)) => {
            log.readers.damage.found(
                log.id(),
                DamagedFile::Segment(index.base, Part::TxnIndex),
                offsets,
                &what,
            );
            let detail = format!("{name} of log {}: {error}; `ottla storage repair` rebuilds it", log.id());
            ReadError::Damaged { offset, detail: detail.into() }
        }
        None => ReadError::Failed(format!("{name} of log {}: {error}", log.id()).into()),
    }
}
