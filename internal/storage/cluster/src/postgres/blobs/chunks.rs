//! The statements that store, read and delete objects. They stream, so neither side holds a second copy of an object.

use std::{collections::VecDeque, ops::Range, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{TryFutureExt, TryStreamExt};
use tokio_postgres::{
    Error,
    types::{ToSql, Type},
};

use super::{
    Failure,
    layout::{self, CHOSEN, Table, begin},
};
use crate::{
    objects::IncarnationId,
    postgres::{
        connection::{Connection, Sql, column, send, sql},
        session::Session,
    },
    rope::Rope,
};

/// The length of each chunk but an object's last. With its key, it just fits into a page. This is part of the format.
const CHUNK_BYTES: usize = 8000;
/// How many bytes one statement inserts, and how many statements are pending.
const STATEMENT_BYTES: usize = 32 * CHUNK_BYTES;
const STATEMENTS: usize = 4;
/// A longer read gets its memory as the chunks arrive.
const RESERVED_BYTES_MAX: u64 = 32 << 20;
/// A transaction deletes objects until they have this size.
pub(super) const DELETED_BYTES: u64 = 32 << 20;

/// Stores an object in one durable transaction, behind the fence. A small one takes one round trip.
pub(super) async fn store(
    connection: &Connection,
    session: Arc<Session>,
    key: String,
    pieces: Vec<Bytes>,
    lifetime: Duration,
) -> Result<(), Failure> {
    let bytes = Rope::from_iter(pieces);
    let begin = layout::begin_in_chosen(session.incarnation);
    loop {
        let choice = layout::choose(lifetime, Table::OLD);
        // The row locks the key. The next statement then sees the chunks of any earlier attempt.
        let row = sql!(
            "INSERT INTO blob (key, size, chunk_table) VALUES ($1, $2, current_setting('ottla.table')::smallint)
             ON CONFLICT (key) DO UPDATE SET size = $2, copied_to = NULL, chunk_table = excluded.chunk_table",
            key.clone(),
            bytes.len() as i64
        );
        connection.prepare_all(vec![choice.text, row.text]).await?;
        let (chosen, stored) =
            tokio::join!(send(connection.query(&choice)), insert(connection, &begin, &row, &key, &bytes));
        layout::chosen(&chosen?)?;
        match stored {
            Err(error) if layout::is_choice_outdated(&error) => {
                connection.client.batch_execute("ROLLBACK").await?
            }
            stored => return Ok(stored?),
        }
    }
}

/// Sends a whole transaction that fills the chosen table. After an error, Postgres answers its COMMIT with a rollback.
async fn insert(
    connection: &Connection,
    begin: &str,
    row: &Sql,
    key: &str,
    bytes: &Rope,
) -> Result<(), Error> {
    let client = &connection.client;
    // Only a block can take the table's name from the session. It has no parameters, so a cursor hands them over.
    let declare = "DECLARE part NO SCROLL CURSOR FOR SELECT $1, $2, $3";
    let block = &format!(
        "DO $$ DECLARE part refcursor = 'part'; key text; start bigint; bytes bytea; BEGIN
             FETCH part INTO key, start, bytes; CLOSE part;
             IF start = 0 THEN EXECUTE format('DELETE FROM %s WHERE key = $1', {CHOSEN}) USING key; END IF;
             EXECUTE format('INSERT INTO %s SELECT $1, ($2 + at) / {CHUNK_BYTES}, substr($3, at + 1, {CHUNK_BYTES})
                             FROM generate_series(0, length($3) - 1, {CHUNK_BYTES}) at', {CHOSEN}) USING key, start, bytes;
         END $$"
    );
    let insert_part = |at: usize| async move {
        let part = bytes.extract(at..bytes.len().min(at + STATEMENT_BYTES)).unwrap_or_default();
        let at = at as i64;
        let part = &part[..];
        let parameters: [(&(dyn ToSql + Sync), Type); 3] =
            [(&key, Type::TEXT), (&at, Type::INT8), (&part, Type::BYTEA)];
        let declared = send(client.execute_typed(declare, &parameters));
        let inserted = send(client.batch_execute(block));
        declared.await?;
        inserted.await
    };
    let begun = send(client.batch_execute(begin));
    let added = send(connection.query(row));
    // The last item commits.
    let step = |start: Option<usize>| {
        send(async move {
            match start {
                Some(at) => insert_part(at).await,
                None => client.batch_execute("COMMIT").await,
            }
        })
    };
    let mut steps = (0..bytes.len().max(1)).step_by(STATEMENT_BYTES).map(Some).chain([None]);
    let mut pending = VecDeque::from_iter(steps.by_ref().take(STATEMENTS).map(step));
    begun.await?;
    added.await?;
    while let Some(oldest) = pending.pop_front() {
        oldest.await?;
        pending.extend(steps.next().map(step));
    }
    Ok(())
}

/// Reads a part of an object, up to its end or its first missing chunk. `None` if there is no such object.
pub(super) async fn read(
    connection: &Connection,
    key: String,
    range: Range<u64>,
) -> Result<Option<Bytes>, Failure> {
    // The snapshot keeps the chunks in their table, even if the object moves.
    let begun = send(connection.client.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ"));
    let find = sql!("SELECT chunk_table FROM blob WHERE key = $1", key.clone());
    let ((), rows) = tokio::try_join!(begun, connection.query(&find))?;
    let table = rows.first().map(|row| Table(row.get(0)));
    let found = send(async {
        let Some(table) = table else { return Ok(None) };
        read_from(connection, table, &key, range).await.map(Some)
    });
    Ok(tokio::try_join!(found, connection.client.batch_execute("COMMIT").err_into::<Failure>())?.0)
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
        let at = range.start + bytes.len() as u64;
        let wanted = len as usize - bytes.len();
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
