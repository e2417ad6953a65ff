//! The statements that store, read and delete objects. They stream, so neither side holds a second copy of an object.

use std::{ops::Range, pin::pin, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio_postgres::types::{ToSql, Type};

use super::{
    Failure,
    layout::{Table, begin, begin_adding},
};
use crate::{
    objects::IncarnationId,
    postgres::connection::{Connection, column, sql},
    rope::Rope,
};

/// The length of each chunk but an object's last. With its key, it just fits into a page. This is part of the format.
const CHUNK_BYTES: usize = 8000;
/// How many bytes one statement inserts, and how many statements are pending.
const STATEMENT_BYTES: usize = 32 * CHUNK_BYTES;
const STATEMENTS: usize = 3;
/// A longer read gets its memory as the chunks arrive.
const RESERVED_BYTES_MAX: u64 = 32 << 20;
/// A transaction deletes objects until they have this size.
pub(super) const DELETED_BYTES: u64 = 32 << 20;

/// Stores an object in one durable transaction, behind the fence.
pub(super) async fn store(
    connection: &Connection,
    incarnation: IncarnationId,
    key: String,
    pieces: Vec<Bytes>,
    lifetime: Duration,
) -> Result<(), Failure> {
    let (client, bytes) = (&connection.client, Rope::from_iter(pieces));
    let table = begin_adding(connection, incarnation, lifetime, None).await?;
    // This locks the key. The next statement then sees the chunks of any earlier attempt.
    let row = match table {
        Table::OLD => sql!(
            "INSERT INTO blob VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET size = $2, copied_to = NULL",
            key.clone(),
            bytes.len() as i64,
        ),
        Table(number) => sql!(
            "INSERT INTO blob (key, size, chunk_table) VALUES ($1, $2, $3)
             ON CONFLICT (key) DO UPDATE SET size = $2, copied_to = NULL, chunk_table = $3",
            key.clone(),
            bytes.len() as i64,
            number,
        ),
    };
    let insert = format!(
        "INSERT INTO {table} SELECT $1, ($2 + at) / {CHUNK_BYTES}, substr($3, at + 1, {CHUNK_BYTES})
         FROM generate_series(0, length($3) - 1, {CHUNK_BYTES}) at"
    );
    let delete = format!("DELETE FROM {table} WHERE key = $1");
    let (insert, key, bytes) = (&insert, &key, &bytes);
    let parts = stream::iter((0..bytes.len()).step_by(STATEMENT_BYTES)).map(|at| async move {
        let part = bytes.extract(at..bytes.len().min(at + STATEMENT_BYTES)).unwrap_or_default();
        let (at, part) = (at as i64, &part[..]);
        client
            .query_typed(insert, &[(key, Type::TEXT), (&at, Type::INT8), (&part, Type::BYTEA)])
            .await
            .map(drop)
    });
    // With this one prepared, each statement is sent when it is first polled.
    connection.prepare(row.text).await?;
    tokio::try_join!(
        biased;
        connection.query(&row),
        async { client.query_typed(&delete, &[(key, Type::TEXT)]).await },
        parts.buffered(STATEMENTS).try_collect::<()>(),
    )?;
    Ok(connection.client.batch_execute("COMMIT").await?)
}

/// Reads a part of an object, up to its end or its first missing chunk. `None` if there is no such object.
pub(super) async fn read(
    connection: &Connection,
    key: String,
    range: Range<u64>,
) -> Result<Option<Bytes>, Failure> {
    // The snapshot keeps the chunks in their table, even if the object moves.
    connection.client.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
    // Tables before version 3 lack the column.
    let find =
        sql!("SELECT (to_jsonb(blob) ->> 'chunk_table')::smallint FROM blob WHERE key = $1", key.clone());
    let found = match connection.query(&find).await?.first().map(|row| row.get::<_, Option<i16>>(0)) {
        Some(number) => Some(read_from(connection, number.map_or(Table::OLD, Table), &key, range).await?),
        None => None,
    };
    connection.client.batch_execute("COMMIT").await?;
    Ok(found)
}

async fn read_from(
    connection: &Connection,
    table: Table,
    key: &str,
    range: Range<u64>,
) -> Result<Bytes, Failure> {
    let number_of = |at: u64| i32::try_from(at / CHUNK_BYTES as u64).unwrap_or(i32::MAX);
    let (first, last) = (number_of(range.start), number_of(range.end.saturating_sub(1)));
    let query = format!(
        "SELECT number, bytes FROM {table} WHERE key = $1 AND number BETWEEN {first} AND {last} ORDER BY number"
    );
    let parameters: [(&(dyn ToSql + Sync), Type); 1] = [(&key, Type::TEXT)];
    let mut rows = pin!(connection.client.query_typed_raw(&query, parameters).await?);
    let len = range.end.saturating_sub(range.start);
    let mut bytes = Vec::with_capacity(len.min(RESERVED_BYTES_MAX) as usize);
    while let Some(row) = rows.try_next().await? {
        let (at, wanted) = (range.start + bytes.len() as u64, len as usize - bytes.len());
        if row.try_get::<_, i32>(0)? == number_of(at) {
            let rest = row.try_get::<_, &[u8]>(1)?.get(at as usize % CHUNK_BYTES..).unwrap_or_default();
            bytes.extend_from_slice(&rest[..rest.len().min(wanted)]);
        }
    }
    Ok(bytes.into())
}

/// Deletes some of these objects, behind the fence. Returns whether it found any.
pub(super) async fn delete_some(
    connection: &Connection,
    incarnation: IncarnationId,
    keys: Vec<String>,
) -> Result<bool, Failure> {
    begin(connection, incarnation).await?;
    let delete = sql!(
        "DELETE FROM blob WHERE key = ANY(ARRAY(
             SELECT key FROM (SELECT key, sum(size) OVER (ORDER BY key) - size AS before FROM blob WHERE key = ANY($1)) found
             WHERE before < $2::bigint))
         RETURNING key",
        keys,
        DELETED_BYTES.cast_signed(),
    );
    let deleted: Vec<String> = column(&connection.query(&delete).await?, |row| row.get(0));
    let has_found = !deleted.is_empty();
    // The other tables keep the chunks until their truncation.
    connection.query(&sql!("DELETE FROM chunk WHERE key = ANY($1)", deleted)).await?;
    connection.client.batch_execute("COMMIT").await?;
    Ok(has_found)
}

/// See [`Objects::list`](crate::objects::Objects::list).
pub(super) async fn list(
    connection: &Connection,
    prefix: String,
    after: String,
) -> Result<Vec<String>, Failure> {
    // The character `0` follows `/`.
    let query = sql!(
        "SELECT key FROM blob WHERE key > $1 AND key < $2 ORDER BY key LIMIT 1000",
        after.max(format!("{prefix}/")),
        format!("{prefix}0"),
    );
    Ok(column(&connection.query(&query).await?, |row| row.get(0)))
}
