//! Searches the `.txnindex` files of a log for aborted transactions.

use std::{
    io::{self, ErrorKind},
    ops::Range,
    time::Duration,
};

use ottla_records::Offset;
use ottla_storage::{AbortedSearch, Log, ReadError};
use ottla_storage_files::{
    disk::{is_bad_block, is_cached},
    segment::{Part, TxnIndex, file_name},
};

use super::{
    readers::Readers,
    retry::{Attempt, AttemptError},
};
use crate::{
    log::{LocalLog, damage::DamagedFile},
    segment::TRUST_PERIOD,
};

impl Readers {
    /// Completes a search for aborted transactions with these indexes.
    pub(crate) fn find_aborted(
        &self,
        log: &LocalLog,
        indexes: &[TxnIndex],
        mut search: AbortedSearch,
    ) -> Attempt<AbortedSearch, ReadError> {
        let offset = search.range().start;
        for index in indexes {
            // Compaction removes an index together with the aborted records.
            let is_cleaned = || log.view(|view| view.log_start <= offset && index.base < view.cleaned_end());
            if index.matters_to(&search)
                && let Err(error) = self.search_index(log, index, &mut search)
                && !is_cleaned()
            {
                return Err(AttemptError::from(error).described(|it| failure(self, log, index, offset, &it)));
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

fn failure(
    readers: &Readers,
    log: &LocalLog,
    index: &TxnIndex,
    offset: Offset,
    error: &io::Error,
) -> ReadError {
    let bounds = log.bounds();
    let name = file_name(index.base, Part::TxnIndex);
    match damage_of(index, error) {
        _ if log.is_deleted() => ReadError::Deleted,
        _ if offset < bounds.log_start => ReadError::OutOfRange { offset, bounds },
        Some((offsets, what)) => {
            readers.note_damage(log.id(), DamagedFile::Segment(index.base, Part::TxnIndex), offsets, &what);
            let detail = format!("{name} of log {}: {error}; `ottla storage repair` rebuilds it", log.id());
            ReadError::Damaged { offset, detail: detail.into() }
        }
        None => ReadError::Failed(format!("{name} of log {}: {error}", log.id()).into()),
    }
}
