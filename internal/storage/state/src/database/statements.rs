//! Runs single SQL statements in the caller's transaction.

use rusqlite::{Connection, OptionalExtension, Params, types::FromSql};

use super::error::RequestError;

pub(crate) fn run(db: &Connection, sql: &str, values: impl Params) -> Result<(), RequestError> {
    Ok(db.prepare_cached(sql)?.execute(values).map(drop)?)
}

/// The first column of the first row; `None` if there is no row.
pub(super) fn first_value<T: FromSql>(
    db: &Connection,
    sql: &str,
    values: impl Params,
) -> Result<Option<T>, RequestError> {
    Ok(db.prepare_cached(sql)?.query_row(values, |row| row.get(0)).optional()?)
}
