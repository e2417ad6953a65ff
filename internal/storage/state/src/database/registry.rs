//! The requests of the schema registry's store in SQL. Each function works in the caller's transaction.

use ottla_records::TimestampMs;
use ottla_storage::{SchemaChange, SchemaKey, SchemaRow};
use rusqlite::{Connection, OptionalExtension, Row};

use super::{error::RequestError, schema};

pub(super) fn rows(db: &Connection, after: u64, max: usize) -> Result<Vec<SchemaRow>, RequestError> {
    let mut select = db.prepare_cached(
        "SELECT revision, kind, subject, number, head FROM registry WHERE revision > ?1 ORDER BY revision",
    )?;
    select.query_and_then([i64::try_from(after).unwrap_or(i64::MAX)], schema_row)?.take(max).collect()
}

pub(super) fn body(db: &Connection, id: i32) -> Result<Option<String>, RequestError> {
    let mut select = db
        .prepare_cached("SELECT body FROM registry WHERE kind = 'schema' AND subject = '' AND number = ?1")?;
    Ok(select.query_row([id], |row| row.get(0)).optional()?.flatten())
}

pub(super) fn change(db: &Connection, seen: u64, changes: &[SchemaChange]) -> Result<bool, RequestError> {
    let is_current = revision(db)? == seen;
    if is_current && !changes.is_empty() {
        append(db, changes)?;
    }
    Ok(is_current)
}

/// Gives a backup the rows that its original has got since, and skips the ids that the original will give out next.
pub(super) fn complete_copy(
    copy: &Connection,
    original: &Connection,
    restored_at: Option<TimestampMs>,
) -> Result<(), RequestError> {
    schema::add_registry(copy)?;
    if schema::has_registry(original)? {
        let mut after = revision(copy)?;
        while let Some(SchemaRow { key, revision, head }) = rows(original, after, 1)?.pop() {
            let body = if let SchemaKey::Schema(id) = key { body(original, id)? } else { None };
            append(copy, &[SchemaChange { key, head, body }])?;
            after = revision;
        }
    }
    skip_ids(copy, restored_at)
}

/// Skips the schema ids that the original of a copy may give out.
pub(super) fn skip_ids(copy: &Connection, restored_at: Option<TimestampMs>) -> Result<(), RequestError> {
    schema::add_registry(copy)?;
    let skip = SchemaChange::skipping_ids(highest_id(copy)?, restored_at);
    append(copy, skip.as_slice())
}

/// The highest schema id, or 0.
pub(super) fn highest_id(db: &Connection) -> rusqlite::Result<i32> {
    let select = "SELECT coalesce(max(number), 0) FROM registry WHERE kind = 'schema' AND subject = ''";
    db.query_row(select, [], |row| row.get(0))
}

fn revision(db: &Connection) -> Result<u64, RequestError> {
    let mut select = db.prepare_cached("SELECT max(revision) FROM registry")?;
    Ok(select.query_row([], |row| row.get::<_, Option<i64>>(0))?.unwrap_or(0).max(0).cast_unsigned())
}

fn append(db: &Connection, changes: &[SchemaChange]) -> Result<(), RequestError> {
    let mut insert = db.prepare_cached("INSERT OR REPLACE INTO registry VALUES (?1, ?2, ?3, ?4, ?5, ?6)")?;
    for (revision, SchemaChange { key, head, body }) in (revision(db)? + 1..).zip(changes) {
        let (kind, subject, number) = key.columns();
        insert.execute((revision.cast_signed(), kind, subject, number, head, body))?;
    }
    Ok(())
}

fn schema_row(row: &Row<'_>) -> Result<SchemaRow, RequestError> {
    let key = SchemaKey::from_columns(&row.get::<_, String>(1)?, row.get(2)?, row.get(3)?);
    Ok(SchemaRow {
        key: key.ok_or_else(|| RequestError::damage("table registry has an invalid key"))?,
        revision: row.get::<_, i64>(0)?.cast_unsigned(),
        head: row.get(4)?,
    })
}
