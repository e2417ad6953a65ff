//! Verifies the pages of a snapshot. A broker in another process may be writing meanwhile.
//!
//! This reads the database through SQLite's own descriptor, because closing another one would release SQLite's locks.

use std::path::Path;

use ottla_storage::{Access, Disk, FileKind};
use ottla_storage_files::disk::{read_around_bad_blocks, unless_missing};
use rusqlite::Connection;

use super::{
    damage::{OUTDATED_PAGES, bad_pages},
    guard::Guard,
    journal::Journal,
    ledger::{Ledger, UNKNOWN},
    trailer::{BUILT, LOCK_PAGE, PAGE},
    vfs,
};
use crate::database::{beside, error::StateError, files::real_disk};

/// The most pages that a quick verification reads: 16 MiB.
const QUICK_PAGES: u32 = 4096;

#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Depth {
    /// Of a large database, only the journal, page 1 and the length are verified.
    Quick,
    Full,
}

/// Verifies the open transaction of a connection to `path` that has not written yet. The snapshot must include the commit
/// `durable`. Returns `None` for a database without trailers.
pub(crate) fn verify(
    db: &Connection,
    path: &Path,
    durable: u64,
    depth: Depth,
) -> Result<Option<Ledger>, StateError> {
    let damaged = |what| StateError::Damaged { path: path.into(), what };
    let count = db.pragma_query_value(None, "page_count", |row| row.get(0));
    let count: u32 = count.map_err(|error| StateError::of(path, &error))?;
    let guard = vfs::guard(db).filter(|_| count > 0);
    let commits = guard.map_or(0, |guard| guard.head.get().commit);
    if commits < durable {
        return Err(damaged(format!(
            "it has only {commits} of {durable} commits that state.mark records; it is an older version, or its journal state.db-wal is damaged \
             or missing"
        )));
    }
    let Some(guard) = guard else { return Ok(None) };
    let journal = beside(path, "-wal").and_then(|name| {
        let file = real_disk().open(&name, Access::Read, FileKind::Cached)?;
        Journal::read(&|buf, at| read_around_bad_blocks(file.as_ref(), buf, at), commits)
    });
    let journal = unless_missing(journal).map_err(|error| StateError::io(path, error))?.unwrap_or_default();
    read_pages(guard, journal, count, depth == Depth::Full || count <= QUICK_PAGES).map(Some).map_err(damaged)
}

fn read_pages(guard: &Guard, mut journal: Journal, count: u32, reads_all: bool) -> Result<Ledger, String> {
    let head = guard.head.get();
    if let Some((number, _)) = journal.frames.iter().find(|(_, frame)| frame.trailer.is_none()) {
        return Err(format!("{} in its journal state.db-wal", bad_pages(*number, 1)));
    }
    // If the database file has the whole snapshot, a broker can restart the journal at any time.
    if journal.last_commit() != Some(head.commit) {
        journal = Journal::default();
    }
    let copied = journal.first_commit.map_or(head.commit, |first| first - 1);
    // An interrupted checkpoint can tear any page that the journal has.
    if guard.stored_trailer(1).is_some_and(|stored| !(copied..=head.commit).contains(&stored.commit)) {
        return Err("it does not match its journal state.db-wal; one of them is damaged or older".into());
    }
    let stored_count = guard.database.len().map_err(|_| "its length cannot be read")? / PAGE as u64;
    let (mut pages, mut first_bad, mut bad) = (Vec::new(), None, 0);
    for number in 1..=count {
        let commit = match journal.frames.get(&number) {
            Some(frame) => frame.trailer.map(|trailer| trailer.commit),
            None if number == LOCK_PAGE => Some(BUILT),
            None if u64::from(number) > stored_count => {
                return Err(format!("it ends before page {number} of {count}"));
            }
            None if reads_all => guard.stored_trailer(number).map(|trailer| trailer.commit),
            None => Some(UNKNOWN),
        };
        match commit {
            Some(commit) => pages.push(commit),
            None => (first_bad, bad) = (first_bad.or(Some(number)), bad + 1),
        }
    }
    if let Some(first) = first_bad {
        return Err(bad_pages(first, bad));
    }
    let ledger = Ledger::new(head, pages, copied);
    if ledger.has_wrong_sum() { Err(OUTDATED_PAGES.into()) } else { Ok(ledger) }
}
