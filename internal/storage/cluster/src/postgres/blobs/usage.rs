//! Measures how much of each table its objects need, and decides which tables are worth copying.

use std::time::Duration;

use super::{
    Failure,
    layout::{SHARE, Table},
};
use crate::postgres::connection::{Connection, column, sql};

/// 32 MiB. A table may always grow to this size, and so much waste causes no copies.
pub(super) const FEW_PAGES: i64 = 4096;
/// Objects that outlive their table's expiry by this many seconds will probably stay much longer.
const OVERDUE_SECONDS: i64 = 60;

/// A table that is not free.
#[derive(Clone, Debug)]
pub(super) struct Usage {
    pub(super) table: Table,
    pub(super) is_open: bool,
    pub(super) is_empty: bool,
    /// The time until its expiry, which may be negative.
    pub(super) seconds_left: i64,
    pub(super) pages: i64,
    pub(super) objects: i64,
    /// Each chunk of an object counts as a page, so a copy never looks wasteful.
    pub(super) live_pages: i64,
    /// The age of its newest object.
    age_seconds: i64,
}

impl Usage {
    pub(super) fn wasted_pages(&self) -> i64 {
        (self.pages - self.live_pages).max(0)
    }

    /// The old table may take most of the disk, which leaves no space for a copy.
    pub(super) fn must_shrink_in_place(&self) -> bool {
        self.table == Table::OLD && self.live_pages > FEW_PAGES
    }

    /// The lifetime of its objects after a copy. It sets them apart from objects like those that they have outlived, and
    /// grows with each copy.
    pub(super) fn next_lifetime(&self) -> Duration {
        Duration::from_secs(
            (self.seconds_left * 2).max(self.age_seconds * 4).max(OVERDUE_SECONDS).cast_unsigned(),
        )
    }
}

/// Measures all tables that are neither free nor locked.
pub(super) async fn measure(connection: &Connection) -> Result<Vec<Usage>, Failure> {
    let query = sql!(
        "SELECT number, state = 'open', state = 'empty', floor(extract(epoch FROM expires_at - now()))::bigint,
                coalesce(pg_relation_size(id), 0) / 8192, live.*
         FROM chunk_table, to_regclass(concat_ws('_', 'chunk', nullif(number, 0))) id, LATERAL (
             SELECT count(*), coalesce(sum((size + 7999) / 8000), 0)::bigint, coalesce(extract(epoch FROM now() - max(stored_at)), 0)::bigint
             FROM blob WHERE blob.chunk_table = number) live
         WHERE state <> 'free' AND id::oid <> ALL(ARRAY(
             SELECT relation FROM pg_locks JOIN pg_database ON oid = database
             WHERE locktype = 'relation' AND mode = 'AccessExclusiveLock' AND datname = current_database()))"
    );
    Ok(column(&connection.query(&query).await?, |row| Usage {
        table: Table(row.get(0)),
        is_open: row.get(1),
        is_empty: row.get(2),
        seconds_left: row.get(3),
        pages: row.get(4),
        objects: row.get(5),
        live_pages: row.get(6),
        age_seconds: row.get(7),
    }))
}

/// A table with more live pages is closed. This keeps tables small when objects go long before their expiry.
pub(super) fn full_pages(tables: &[Usage]) -> i64 {
    let spare = Table::all().count().saturating_sub(tables.iter().filter(|it| !it.is_empty).count());
    let live: i64 = tables.iter().map(|it| it.live_pages).sum();
    (live * i64::from(SHARE) / spare.max(1) as i64).max(FEW_PAGES)
}

/// The tables whose objects should move into others, the most wasteful first.
pub(super) fn worth_copying(tables: &[Usage]) -> Vec<&Usage> {
    // An old snapshot keeps all spare tables from their truncation, so copies would only take more space.
    let has_free = Table::all().skip(1).any(|table| tables.iter().all(|it| it.table != table));
    if !has_free && tables.iter().any(|it| it.is_empty) {
        return Vec::new();
    }
    let mut found = Vec::from_iter(tables.iter().filter(|it| it.objects > 0 && !it.must_shrink_in_place()));
    found.sort_by_key(|it| it.live_pages * 1000 / it.pages.max(1));
    let mut excess = found.iter().map(|it| it.wasted_pages() - it.live_pages / 4).sum::<i64>() - FEW_PAGES;
    let small = full_pages(tables) / 4;
    found.retain(|it| {
        let is_overdue = it.seconds_left < -OVERDUE_SECONDS;
        let goes = excess > 0 || (is_overdue && it.live_pages < small.max(it.wasted_pages()));
        excess -= it.wasted_pages();
        goes
    });
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each table has its number, its pages and live pages in thousands, and the seconds until its expiry.
    #[track_caller]
    fn check(tables: impl IntoIterator<Item = (i16, i64, i64, i64)>, expected: &[i16]) {
        let tables = Vec::from_iter(tables.into_iter().map(|(number, pages, live, seconds_left)| Usage {
            table: Table(number),
            is_open: false,
            is_empty: live == 0,
            seconds_left,
            pages: pages * 1000,
            objects: live,
            live_pages: live * 1000,
            age_seconds: 0,
        }));
        assert_eq!(Vec::from_iter(worth_copying(&tables).iter().map(|it| it.table.0)), expected);
    }

    #[test]
    fn only_much_waste_or_a_wrong_expiry_causes_copies() {
        check([(1, 20, 1, 0), (2, 100, 100, 900)], &[]);
        check([(1, 20, 10, 900), (2, 90, 10, 900), (3, 100, 100, 900)], &[2]);
        check([(1, 1, 1, -99), (2, 30, 10, -99), (3, 100, 90, -99)], &[2, 1]);
    }

    #[test]
    fn neither_a_large_old_table_nor_one_behind_an_old_snapshot_is_copied() {
        check([(0, 900, 100, -99)], &[]);
        check([(0, 900, 1, -99)], &[0]);
        check((1..=128).map(|number| (number, 90, (number == 1).into(), -99)), &[]);
    }
}
