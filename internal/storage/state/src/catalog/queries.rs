//! Reads the newest rows of the catalog.

use ottla_records::TimestampMs;
use rusqlite::{Connection, Params, Row};

use super::rows::{CatalogFile, FileId, FileName, Identity, ObjectId, Piece};
use crate::database::RequestError;

/// The files that meet a condition, in the order of their names.
pub(super) fn files(
    db: &Connection,
    condition: &str,
    values: impl Params,
    max: usize,
) -> Result<Vec<CatalogFile>, RequestError> {
    let mut select = db.prepare_cached(&format!(
        "SELECT *, since <= coalesce((SELECT value FROM meta WHERE key = 'confirmed_base'), 0)
        FROM bucket_files WHERE until IS NULL AND {condition} ORDER BY log, number, suffix"
    ))?;
    select.query_and_then(values, file)?.take(max).collect()
}

pub(super) fn pieces(
    db: &Connection,
    file: FileId,
    mut from: u64,
    max: usize,
) -> Result<Vec<Piece>, RequestError> {
    let mut select = db.prepare_cached(
        "SELECT claim, object, position, len, at, crc FROM bucket_pieces WHERE file = ?1 AND until IS NULL AND position >=
        (SELECT max(position) FROM bucket_pieces WHERE file = ?1 AND until IS NULL AND position <= ?2) ORDER BY position",
    )?;
    let mut rows = select.query([file.0, from].map(u64::cast_signed))?;
    let mut pieces = Vec::new();
    while pieces.len() < max
        && let Some(row) = rows.next()?
    {
        let position = number(row, 2)?;
        let len = number(row, 3)?;
        if !(position..position + len).contains(&from) {
            break;
        }
        pieces.push(Piece { position, len, object: object(row)?, at: number(row, 4)?, crc: row.get(5)? });
        from = position + len;
    }
    Ok(pieces)
}

pub(super) fn objects(
    db: &Connection,
    condition: &str,
    values: impl Params,
    max: usize,
) -> Result<Vec<ObjectId>, RequestError> {
    let mut select =
        db.prepare_cached(&format!("SELECT claim, object FROM bucket_objects WHERE {condition}"))?;
    select.query_and_then(values, object)?.take(max).collect()
}

/// The first column of a query.
pub(super) fn numbers(db: &Connection, select: &str) -> Result<Vec<u64>, RequestError> {
    db.prepare(select)?.query_and_then([], |row| number(row, 0))?.collect()
}

/// The columns `claim` and `object`.
pub(super) fn key(object: ObjectId) -> [i64; 2] {
    [object.claim, object.number].map(u64::cast_signed)
}

fn object(row: &Row<'_>) -> Result<ObjectId, RequestError> {
    Ok(ObjectId { claim: number(row, 0)?, number: number(row, 1)? })
}

fn file(row: &Row<'_>) -> Result<CatalogFile, RequestError> {
    let name = FileName::from_columns(number(row, 0)?, number(row, 1)?, &row.get::<_, String>(2)?);
    Ok(CatalogFile {
        name: name.ok_or_else(|| RequestError::damage("table bucket_files has an invalid name"))?,
        id: FileId(number(row, 3)?),
        len: number(row, 6)?,
        modified: TimestampMs(row.get(7)?),
        newest: TimestampMs(row.get(8)?),
        has_untimed: row.get(9)?,
        content: row.get(10)?,
        is_remote: row.get(11)?,
        is_damaged: row.get(12)?,
        identity: Identity {
            generation: number(row, 13)?,
            last_batch: number(row, 14)?,
            sample: row.get(15)?,
        },
        is_confirmed: row.get(16)?,
    })
}

fn number(row: &Row<'_>, column: usize) -> Result<u64, RequestError> {
    let number: i64 = row.get(column)?;
    number.try_into().map_err(|_| RequestError::damage("the catalog of the bucket has a negative number"))
}
