//! The statements that store, read and delete objects. They stream, so neither side holds a second copy of an object.

use std::{ops::Range, pin::pin};

use bytes::{Buf, BufMut, Bytes};
use futures_util::{SinkExt, TryStreamExt};
use tokio_postgres::types::ToSql;

use super::Failure;
use crate::{
    objects::IncarnationId,
    postgres::connection::{Connection, column, durably, sql},
};

/// The length of each chunk but an object's last. With its key, it just fits into a page. This is part of the format.
const CHUNK_BYTES: usize = 8000;
/// How many chunks one message of COPY has.
const MESSAGE_CHUNKS: usize = 16;
/// The signature of COPY's binary format, without flags or extensions.
const COPY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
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
) -> Result<(), Failure> {
    let mut left: usize = pieces.iter().map(Bytes::len).sum();
    begin(connection, incarnation).await?;
    // This locks the key. The next statement then sees the chunks of any earlier attempt.
    let insert = sql!(
        "INSERT INTO blob VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET size = excluded.size, copied_to = NULL",
        key.clone(),
        left as i64,
    );
    connection.query(&insert).await?;
    connection.query(&sql!("DELETE FROM chunk WHERE key = $1", key.clone())).await?;

    let copy = connection.prepare("COPY chunk FROM STDIN (FORMAT binary)").await?;
    let mut sink = pin!(connection.client.copy_in::<_, Bytes>(&copy).await?);
    let (mut message, mut number, mut space) = (COPY_HEADER.to_vec(), 0, 0);
    for mut piece in pieces {
        while !piece.is_empty() {
            if space == 0 {
                if message.len() >= MESSAGE_CHUNKS * CHUNK_BYTES {
                    let next = Vec::with_capacity(message.len());
                    sink.send(std::mem::replace(&mut message, next).into()).await?;
                }
                space = left.min(CHUNK_BYTES);
                begin_row(&mut message, &key, number, space);
                (number, left) = (number + 1, left - space);
            }
            let len = space.min(piece.len());
            message.extend_from_slice(&piece[..len]);
            piece.advance(len);
            space -= len;
        }
    }
    message.put_i16(-1);
    sink.send(message.into()).await?;
    sink.finish().await?;
    Ok(connection.client.batch_execute("COMMIT").await?)
}

/// Reads a part of an object, up to its end or its first missing chunk. `None` if there is no such object.
pub(super) async fn read(
    connection: &Connection,
    key: String,
    range: Range<u64>,
) -> Result<Option<Bytes>, Failure> {
    let query = connection
        .prepare(
            "SELECT number, bytes FROM blob LEFT JOIN LATERAL (
                 SELECT number, bytes FROM chunk WHERE key = $1 AND number BETWEEN $2 AND $3 ORDER BY number OFFSET 0) chunks ON true
             WHERE key = $1",
        )
        .await?;
    let number_of = |at: u64| i32::try_from(at / CHUNK_BYTES as u64).unwrap_or(i32::MAX);
    let (first, last) = (number_of(range.start), number_of(range.end.saturating_sub(1)));
    let parameters: [&(dyn ToSql + Sync); 3] = [&key, &first, &last];
    let mut rows = pin!(connection.client.query_raw(&query, parameters).await?);
    let (len, mut found) = (range.end.saturating_sub(range.start), None);
    while let Some(row) = rows.try_next().await? {
        let bytes = found.get_or_insert_with(|| Vec::with_capacity(len.min(RESERVED_BYTES_MAX) as usize));
        let (at, wanted) = (range.start + bytes.len() as u64, len as usize - bytes.len());
        if row.try_get::<_, Option<i32>>(0)? == Some(number_of(at)) {
            let rest = row.try_get::<_, &[u8]>(1)?.get(at as usize % CHUNK_BYTES..).unwrap_or_default();
            bytes.extend_from_slice(&rest[..rest.len().min(wanted)]);
        }
    }
    Ok(found.map(Bytes::from))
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

/// Begins a durable transaction behind the fence.
pub(super) async fn begin(connection: &Connection, incarnation: IncarnationId) -> Result<(), Failure> {
    let begin = format!("BEGIN; SELECT hold({}), {}", incarnation.0, durably!());
    Ok(connection.client.batch_execute(&begin).await?)
}

/// Writes a row of COPY up to its bytes, which have this length.
fn begin_row(message: &mut Vec<u8>, key: &str, number: i32, len: usize) {
    message.put_i16(3);
    for field in [key.as_bytes(), &number.to_be_bytes()] {
        message.put_u32(field.len() as u32);
        message.put_slice(field);
    }
    message.put_u32(len as u32);
}
