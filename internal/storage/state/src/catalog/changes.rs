//! Changes the catalog from one base to another. Each function works in the caller's transaction.

use ottla_records::TimestampMs;
use rusqlite::{Connection, OptionalExtension, params};

use super::{
    queries::{files, key},
    rows::{CatalogChange, CatalogFile, FileId},
};
use crate::database::{HAS_PIECES, RequestError, run};

/// About how many rows a transaction drops. Commits of offsets wait for it.
const DROPPED_ROWS: u64 = 1000;

pub(super) fn apply(db: &Connection, base: i64, change: &CatalogChange) -> Result<(), RequestError> {
    let add_object = |[claim, object]: [i64; 2], len: u64, released: Option<i64>| {
        let insert = "INSERT OR IGNORE INTO bucket_objects VALUES (?1, ?2, ?3, NULL, ?4)";
        run(db, insert, (claim, object, len.cast_signed(), released))
    };
    match change {
        CatalogChange::Stored(object, len) => add_object(key(*object), *len, None),
        CatalogChange::Abandoned(object) => add_object(key(*object), 0, Some(base)),
        CatalogChange::Piece(file, piece) => {
            let [file, position, at, len] =
                [file.0, piece.position, piece.at, piece.len].map(u64::cast_signed);
            let [claim, object] = key(piece.object);
            let end = "UPDATE bucket_pieces SET until = ?1 WHERE file = ?2 AND position >= ?3 AND position < ?4 AND until IS NULL";
            run(db, end, [base, file, position, position + len])?;
            let insert = "INSERT INTO bucket_pieces VALUES (?, ?, ?, ?, ?, ?, ?, ?, NULL)";
            run(db, insert, [file, position, claim, object, at, len, piece.crc.into(), base])
        }
        CatalogChange::File(file) => put_file(db, base, file),
        CatalogChange::Replaced(id)
            if !files(db, "id = ?1 AND is_remote", [id.0.cast_signed()], 1)?.is_empty() =>
        {
            Err(RequestError::Refused("a file was evicted during its upload".into()))
        }
        CatalogChange::Removed(id) | CatalogChange::Replaced(id) => end_file(db, base, *id),
        CatalogChange::Erased(id) => {
            let backdate = "UPDATE bucket_objects SET partly_used_at = 0
                WHERE (claim, object) IN (SELECT claim, object FROM bucket_pieces WHERE file = ?)";
            run(db, backdate, [id.0.cast_signed()])
        }
    }
}

/// Drops some of the rows that only earlier bases have, and releases their objects. Returns whether more are left.
pub(super) fn confirm(db: &Connection, base: i64, now: TimestampMs) -> Result<bool, RequestError> {
    run(db, "INSERT OR REPLACE INTO meta VALUES ('confirmed_base', ?1)", [base])?;
    let limit = db.total_changes() + DROPPED_ROWS;
    while db.total_changes() < limit {
        if !drop_piece(db, base, now)? && !drop_file(db, base)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Undoes the changes of later bases.
pub(super) fn rewind(db: &Connection, base: i64) -> Result<(), RequestError> {
    for table in ["bucket_files", "bucket_pieces"] {
        run(db, &format!("DELETE FROM {table} WHERE since > ?1"), [base])?;
        run(db, &format!("UPDATE {table} SET until = NULL WHERE until > ?1"), [base])?;
    }
    while confirm(db, base, TimestampMs(0))? {}
    run(
        db,
        &format!("UPDATE bucket_objects SET released = ?1 WHERE released IS NULL AND NOT {HAS_PIECES}"),
        [base],
    )
}

pub(super) fn set_remote(db: &Connection, files: &[FileId], is_remote: bool) -> Result<(), RequestError> {
    let update = "UPDATE bucket_files SET is_remote = ?1 WHERE id = ?2";
    files.iter().try_for_each(|id| run(db, update, (is_remote, id.0.cast_signed())))
}

fn put_file(db: &Connection, base: i64, file: &CatalogFile) -> Result<(), RequestError> {
    let CatalogFile { id, name, len, modified, newest, has_untimed, content, is_damaged, identity, .. } =
        file;
    end_file(db, base, *id)?;
    let (log, number, suffix) = name.columns();
    let [id, len, generation, last_batch] =
        [id.0, *len, identity.generation, identity.last_batch].map(u64::cast_signed);
    let modified = modified.0;
    let newest = newest.0;
    let sample = identity.sample;
    run(
        db,
        "INSERT OR REPLACE INTO bucket_files VALUES (?, ?, ?, ?, ?, NULL, ?, ?, ?, ?, ?, 0, ?, ?, ?, ?)",
        params![
            log,
            number,
            suffix,
            id,
            base,
            len,
            modified,
            newest,
            has_untimed,
            content,
            is_damaged,
            generation,
            last_batch,
            sample
        ],
    )
}

fn end_file(db: &Connection, base: i64, id: FileId) -> Result<(), RequestError> {
    run(db, "UPDATE bucket_files SET until = ?1 WHERE id = ?2 AND until IS NULL", [base, id.0.cast_signed()])
}

/// The pieces of a file end with its last row.
fn drop_file(db: &Connection, base: i64) -> Result<bool, RequestError> {
    let mut select = db.prepare_cached("SELECT id FROM bucket_files WHERE until <= ?1")?;
    let Some(id) = select.query_row([base], |row| row.get(0)).optional()? else { return Ok(false) };
    run(db, "DELETE FROM bucket_files WHERE id = ?2 AND +until <= ?1", [base, id])?;
    let end = "UPDATE bucket_pieces SET until = ?1 WHERE file = ?2 AND NOT EXISTS (SELECT 1 FROM bucket_files WHERE id = ?2)";
    run(db, end, [base, id]).map(|()| true)
}

fn drop_piece(db: &Connection, base: i64, now: TimestampMs) -> Result<bool, RequestError> {
    let mut select =
        db.prepare_cached("SELECT file, position, claim, object FROM bucket_pieces WHERE until <= ?1")?;
    let found = select.query_row([base], |row| <(i64, i64, i64, i64)>::try_from(row)).optional()?;
    let Some(piece @ (_, _, claim, object)) = found else { return Ok(false) };
    run(db, "DELETE FROM bucket_pieces WHERE file = ? AND position = ? AND claim = ? AND object = ?", piece)?;
    let release = format!(
        "UPDATE bucket_objects SET released = iif({HAS_PIECES}, NULL, ?1),
        partly_used_at = iif({HAS_PIECES}, coalesce(partly_used_at, ?2), NULL) WHERE claim = ?3 AND object = ?4"
    );
    run(db, &release, [base, now.0, claim, object]).map(|()| true)
}
