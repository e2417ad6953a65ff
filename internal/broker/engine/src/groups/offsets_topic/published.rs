//! The records of `__consumer_offsets` in one leader epoch: a compacted log in a temporary database. Everything here blocks.
//!
//! Invariants:
//! - A key's current value stays, and no replaced value outlives its tombstone.
//! - The last record stays, so a reader always reaches the end.
//! - Timestamps never decrease.

use std::{io, ops::Range, path::Path};

use bytes::Bytes;
use ottla_records::{BatchBuilder, BuildError, LeaderEpoch, NewRecord, Offset, TimestampMs};
use ottla_storage::{FoundRecord, TimeQuery};
use rusqlite::{Connection, OptionalExtension, Params, Row, params, types::FromSqlError};
use thiserror::Error;

use super::{extent::Extent, format};
use crate::services::temporary_database;

pub(super) const CACHE_BYTES: usize = 1 << 20;
/// The most records, and roughly the most bytes, of one transaction. SQLite keeps the old form of its pages in memory.
pub(super) const STEP_RECORDS: usize = 250;
pub(super) const STEP_BYTES: usize = 256 << 10;

/// How long a replaced value stays. A reader that stops at an earlier end of the log still needs it.
const REPLACED_KEPT_MS: i64 = 5 * 60_000;
/// Beyond this number, replaced values expire early.
const REPLACED_MAX: i64 = 500_000;
/// The default of `delete.retention.ms`.
const TOMBSTONE_KEPT_MS: i64 = 24 * 3_600_000;
/// An upper limit for the bytes of a batch with one record, besides its key and value.
const FRAMING_BYTES: usize = 96;

/// Only current values have no `expires`. `seen` has those that the running scan has found in the store.
const SCHEMA: &str = "
    CREATE TABLE records (position INTEGER PRIMARY KEY, time INTEGER NOT NULL, expires INTEGER, key BLOB NOT NULL, value BLOB);
    CREATE UNIQUE INDEX current_keys ON records (key) WHERE expires IS NULL;
    CREATE INDEX expiring ON records (expires) WHERE expires IS NOT NULL;
    CREATE TABLE seen (position INTEGER PRIMARY KEY);
    PRAGMA journal_mode = MEMORY;
";

#[derive(Debug, Error)]
pub(super) enum FileError {
    #[error(transparent)]
    System(#[from] io::Error),
    #[error(transparent)]
    Database(#[from] rusqlite::Error),
    #[error(transparent)]
    Column(#[from] FromSqlError),
    #[error(transparent)]
    Batch(#[from] BuildError),
}

type Result<T> = std::result::Result<T, FileError>;

pub(super) struct Published {
    pub epoch: LeaderEpoch,
    /// The offsets that were used so far.
    pub offsets: Range<Offset>,
    sql: Connection,
    now: TimestampMs,
}

/// The records of a read. They give the same bytes again unless compaction has removed one.
#[derive(Eq, PartialEq)]
pub(super) struct Selection {
    pub offsets: Range<Offset>,
    records: usize,
}

impl Published {
    pub fn create(path: &Path, extent: Extent) -> Result<Self> {
        let sql = temporary_database::create(path)?;
        sql.execute_batch(&format!("{SCHEMA} PRAGMA cache_size = -{}", CACHE_BYTES >> 10))?;
        Ok(Self { epoch: extent.epoch, offsets: extent.start..extent.start, sql, now: TimestampMs(0) })
    }

    /// Also removes the expired records.
    pub fn begin_scan(&mut self, now: TimestampMs) -> Result<()> {
        const SURPLUS: &str =
            "SELECT expires FROM records WHERE expires <= ?1 ORDER BY expires DESC LIMIT 1 OFFSET ?2";
        const EXPIRE: &str = "DELETE FROM records WHERE position IN
            (SELECT position FROM records INDEXED BY expiring WHERE expires <= ?1 AND position < ?2 ORDER BY expires LIMIT ?3)";
        const FORGET: &str = "DELETE FROM seen WHERE position IN (SELECT position FROM seen LIMIT 10000)";
        self.now = self.now.max(now);
        let surplus = self.first(SURPLUS, [self.now.0 + REPLACED_KEPT_MS, REPLACED_MAX])?;
        let cutoff = surplus.map_or(self.now.0, |(expires,)| self.now.0.max(expires));
        while self.execute(EXPIRE, [cutoff, self.offsets.end.0 - 1, STEP_RECORDS as i64])? > 0 {}
        while self.execute(FORGET, [])? > 0 {}
        Ok(())
    }

    /// Appends each value unless it is the current one of its key.
    pub fn put(&mut self, records: &[(Vec<u8>, Vec<u8>)]) -> Result<()> {
        const SAME: &str = "SELECT position FROM records WHERE key = ?1 AND expires IS NULL AND value = ?2";
        self.transaction(|this| {
            for (key, value) in records {
                let offset = match this.first(SAME, [key, value])? {
                    Some((offset,)) => Offset(offset),
                    None => this.append(key, Some(value))?,
                };
                this.execute("INSERT OR IGNORE INTO seen VALUES (?1)", [offset.0])?;
            }
            Ok(())
        })
    }

    /// Deletes some of the keys after this one that the scan has not seen. Returns where to continue, or `None` at the end.
    pub fn delete_unseen(&mut self, mut after: Vec<u8>) -> Result<Option<Vec<u8>>> {
        const NEXT: &str = "SELECT key FROM records WHERE key > ?1 AND expires IS NULL AND position NOT IN seen ORDER BY key LIMIT 1";
        self.transaction(|this| {
            let mut records = 0;
            let mut bytes = 0;
            while records < STEP_RECORDS && bytes < STEP_BYTES {
                let Some((key,)) = this.first(NEXT, [&after])? else { return Ok(None) };
                after = key;
                this.append(&after, None)?;
                records += 1;
                bytes += after.len();
            }
            Ok(Some(after))
        })
    }

    /// Makes the log end with a record. The records that no reader has seen move to the end of the reserved offsets.
    pub fn finish_scan(&mut self, extent: Extent) -> Result<()> {
        const LAST: &str = "SELECT key, value FROM records ORDER BY position DESC LIMIT 1";
        // Monitors take an end above 0 as a sign of records, and wait for the last one.
        let lacks_last_record = self.offsets.is_empty() && extent.end > Offset::ZERO;
        if !extent.has_reserved() && !lacks_last_record {
            return Ok(());
        }
        self.transaction(|this| {
            if this.offsets.end == extent.readable {
                // Only a record takes every client across a gap. This one changes nothing for its readers.
                let (key, value): (_, Option<Vec<u8>>) =
                    this.first(LAST, [])?.unwrap_or((format::group_key(""), None));
                this.append(&key, value.as_deref())?;
            }
            let gap = (extent.end.0 - this.offsets.end.0).max(0);
            for offset in (extent.readable.0..this.offsets.end.0).rev() {
                this.execute("UPDATE records SET position = ?1 + ?2 WHERE position = ?1", [offset, gap])?;
            }
            this.offsets.end.0 += gap;
            Ok(())
        })
    }

    /// The batches of the first part of `offsets` that fits into `space` bytes.
    pub fn batches(
        &self,
        mut offsets: Range<Offset>,
        space: usize,
        at_least_one: bool,
    ) -> Result<(Bytes, Selection)> {
        let mut select = self.sql.prepare_cached(
            "SELECT position, time, key, value FROM records WHERE position >= ?1 AND position < ?2 ORDER BY position",
        )?;
        let mut rows = select.query([offsets.start.0, offsets.end.0])?;
        let mut bytes = Vec::new();
        let mut records = 0;
        let mut needed = 0;
        let mut batch = None::<BatchBuilder>;
        let mut next = offsets.start;
        while let Some(row) = rows.next()? {
            let offset = Offset(row.get(0)?);
            let timestamp = TimestampMs(row.get(1)?);
            let (key, value) = (row.get_ref(2)?.as_blob()?, row.get_ref(3)?.as_blob_or_null()?);
            needed += FRAMING_BYTES + key.len() + value.map_or(0, <[u8]>::len);
            if needed > space && (records > 0 || !at_least_one) {
                offsets.end = offset;
                break;
            }
            if let Some(before_gap) = batch.take_if(|_| offset != next) {
                bytes.extend_from_slice(&before_gap.build()?);
            }
            batch
                .get_or_insert_with(|| BatchBuilder::new().base_offset(offset).leader_epoch(self.epoch))
                .push(&NewRecord { timestamp, key: Some(key), value, headers: &[] })?;
            records += 1;
            next = Offset(offset.0 + 1);
        }
        if let Some(last) = batch {
            bytes.extend_from_slice(&last.build()?);
        }
        Ok((bytes.into_boxed_slice().into(), Selection { offsets, records }))
    }

    /// Searches the records before `end`.
    pub fn find(&self, wanted: TimeQuery, end: Offset) -> Result<Option<FoundRecord>> {
        const LAST: &str = "SELECT time FROM records WHERE position < ?1 ORDER BY position DESC LIMIT 1";
        const FIRST: &str = "SELECT position, time FROM records WHERE position >= ?1 AND position < ?2 ORDER BY position LIMIT 1";
        let time = match wanted {
            TimeQuery::AtOrAfter(time) => time.0,
            TimeQuery::Greatest => self.first(LAST, [end.0])?.map_or(0, |(time,)| time),
        };
        let first_from = |offset| self.first::<(i64, i64)>(FIRST, [offset, end.0]);
        let (mut low, mut high) = (self.offsets.start.0, end.0);
        while low < high {
            let middle = low.midpoint(high);
            match first_from(middle)? {
                Some((_, found)) if found < time => low = middle + 1,
                _ => high = middle,
            }
        }
        Ok(first_from(low)?.map(|(offset, time)| FoundRecord {
            offset: Offset(offset),
            timestamp: TimestampMs(time),
            leader_epoch: self.epoch,
        }))
    }

    fn append(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<Offset> {
        let offset = self.offsets.end;
        let now = self.now.0;
        self.execute(
            "UPDATE records SET expires = ?2 WHERE key = ?1 AND expires IS NULL",
            params![key, now + REPLACED_KEPT_MS],
        )?;
        let expires = value.is_none().then_some(now + TOMBSTONE_KEPT_MS);
        self.execute(
            "INSERT INTO records VALUES (?1, ?2, ?3, ?4, ?5)",
            params![offset.0, now, expires, key, value],
        )?;
        self.offsets.end.0 += 1;
        Ok(offset)
    }

    /// A change that fails, as on a full disk, has no effect.
    fn transaction<T>(&mut self, change: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let end = self.offsets.end;
        self.execute("BEGIN", [])?;
        let outcome = change(self).and_then(|it| self.execute("COMMIT", []).map(|_| it));
        if outcome.is_err() {
            // SQLite may have rolled back already.
            let _ = self.execute("ROLLBACK", []);
            self.offsets.end = end;
        }
        outcome
    }

    fn execute(&self, statement: &str, parameters: impl Params) -> Result<usize> {
        Ok(self.sql.prepare_cached(statement)?.execute(parameters)?)
    }

    /// The first row of a query, as a tuple.
    fn first<T>(&self, query: &str, parameters: impl Params) -> Result<Option<T>>
    where
        T: for<'a> TryFrom<&'a Row<'a>, Error = rusqlite::Error>,
    {
        Ok(self.sql.prepare_cached(query)?.query_row(parameters, |row| T::try_from(row)).optional()?)
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::Batches;

    use super::*;

    fn create(name: &str) -> (Published, Extent) {
        let path = std::env::temp_dir().join(format!("ottla-test-{name}-{}", std::process::id()));
        let extent = Extent::new(LeaderEpoch(0));
        (Published::create(&path, extent).unwrap(), extent)
    }

    fn scan(log: &mut Published, now: i64, stored: &[(&str, &str)]) -> Result<()> {
        log.begin_scan(TimestampMs(now))?;
        log.put(&Vec::from_iter(stored.iter().map(|&(key, value)| (key.into(), value.into()))))?;
        log.delete_unseen(Vec::new()).map(drop)
    }

    fn offsets(log: &Published) -> Vec<i64> {
        let (bytes, _) = log.batches(log.offsets.clone(), usize::MAX, true).unwrap();
        let batches = Batches::new(bytes).map(|it| it.unwrap());
        batches.flat_map(|it| it.header().base_offset.0..it.header().next_offset().0).collect()
    }

    #[test]
    fn replaced_values_expire_before_tombstones_and_the_last_record_stays() {
        let (mut log, _) = create("expiry");
        scan(&mut log, 0, &[("a", "1"), ("b", "1"), ("c", "1")]).unwrap();
        for (now, expected) in [
            (0, &[0, 1, 2, 3, 4, 5][..]),
            (REPLACED_KEPT_MS - 1, &[0, 1, 2, 3, 4, 5]),
            (REPLACED_KEPT_MS, &[3, 4, 5]),
            (TOMBSTONE_KEPT_MS, &[3, 5]),
        ] {
            scan(&mut log, now, &[("a", "2")]).unwrap();
            assert_eq!(offsets(&log), expected, "at {now}");
        }
    }

    #[test]
    fn a_scan_without_changes_reaches_the_reserved_end() {
        let (mut log, mut extent) = create("reserved");
        for stored in [&[][..], &[("a", "1"), ("b", "1")], &[("a", "1"), ("b", "1")]] {
            extent.reserve();
            scan(&mut log, 0, stored).unwrap();
            extent.advance(log.offsets.end);
            log.finish_scan(extent).unwrap();
            extent.advance(log.offsets.end);
        }
        assert_eq!(offsets(&log), [3_999_999, 7_999_998, 7_999_999, 11_999_999]);
    }

    #[test]
    fn a_full_disk_only_delays_changes() {
        let (mut log, _) = create("full");
        let large = "x".repeat(100_000);
        scan(&mut log, 0, &[("a", "1")]).unwrap();
        for (pages, expected) in [(10, &[0][..]), (1000, &[0, 1, 2])] {
            log.sql.execute_batch(&format!("PRAGMA max_page_count = {pages}")).unwrap();
            assert_eq!(scan(&mut log, 0, &[("a", "2"), ("b", &large)]).is_err(), pages == 10);
            assert_eq!(offsets(&log), expected);
        }
    }
}
