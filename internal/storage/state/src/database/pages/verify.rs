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

/// A database with more pages is large: 16 MiB.
const SMALL_PAGES: u32 = 4096;

#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Depth {
    /// Of a large database, only the journal, page 1 and the length are verified.
    Quick,
    /// All pages are read, because only their sum shows an outdated one. A large database may have damaged pages, which fail only
    /// the requests that need them.
    Start,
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
    let has_torn_end = journal.has_torn_end;
    let depth_for_size = if count <= SMALL_PAGES { Depth::Full } else { depth };
    let ledger = read_pages(guard, journal, count, depth_for_size).map_err(damaged)?;
    if has_torn_end && depth == Depth::Start {
        // No condition: a crash during a commit causes this, and that commit was not acknowledged.
        tracing::warn!(
            "dropped the last write to state.db, because it is incomplete or damaged; a crash can cause this"
        );
    }
    Ok(Some(ledger))
}

fn read_pages(guard: &Guard, mut journal: Journal, count: u32, depth: Depth) -> Result<Ledger, String> {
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
    let mut pages = Vec::new();
    let mut bad = Vec::new();
    for number in 1..=count {
        let commit = match journal.frames.get(&number) {
            Some(frame) => frame.trailer.map(|trailer| trailer.commit),
            None if number == LOCK_PAGE => Some(BUILT),
            None if u64::from(number) > stored_count => {
                return Err(format!("it ends before page {number} of {count}"));
            }
            None if depth == Depth::Quick => Some(UNKNOWN),
            None => guard.stored_trailer(number).map(|trailer| trailer.commit),
        };
        pages.push(commit.unwrap_or(UNKNOWN));
        bad.extend(commit.is_none().then_some(number));
    }
    if let Some(first) = bad.first().filter(|_| depth == Depth::Full) {
        return Err(bad_pages(*first, bad.len()));
    }
    let mut ledger = Ledger::new(head, pages, copied);
    bad.into_iter().for_each(|number| ledger.damage.set_page(number, true));
    if ledger.has_wrong_sum() { Err(OUTDATED_PAGES.into()) } else { Ok(ledger) }
}
