//! Returns the space of deleted objects: copies the last objects out of a table, and truncates it.
//!
//! `TRUNCATE` also takes the rows away from older snapshots, such as that of a dump which has not locked the table yet. So a
//! table is first marked as empty, and truncated only when vacuum has frozen that mark. Vacuum freezes a row only if all
//! snapshots see it, and a standby replays that step only when its older snapshots have ended.

use std::time::Duration;

use super::{
    Failure,
    layout::{self, Table, unless_locked},
    usage::{self, Usage},
};
use crate::{
    meta::Lost,
    objects::IncarnationId,
    postgres::connection::{Connection, column, sql},
};

/// A round copies objects until they have about this size.
pub(super) const ROUND_BYTES: u64 = 64 << 20;
/// A transaction copies objects until they have this size.
const STEP_BYTES: i64 = 8 << 20;
/// The pause between rounds. It grows with the number of objects, because each round counts them.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_PER_OBJECT: Duration = Duration::from_micros(20);

/// Does one round. Returns the pause before the next one.
pub(super) async fn round(
    connection: &Connection,
    me: IncarnationId,
    is_full: bool,
) -> Result<Duration, Failure> {
    let tables = usage::measure(connection).await?;
    let full_pages = usage::full_pages(&tables);
    let mut has_empty = false;
    for it in &tables {
        // A table that was just opened has no object yet.
        let is_unused = it.objects == 0 && (it.pages > 0 || it.seconds_left < 0);
        if is_unused && !it.is_empty {
            mark_empty(connection, me, it.table).await?;
        } else if it.is_open && it.live_pages > full_pages {
            close(connection, me, it.table).await?;
        }
        has_empty |= is_unused;
    }
    if has_empty {
        truncate_empty(connection, me).await?;
    }
    let mut copied = 0;
    for source in if is_full { Vec::new() } else { usage::worth_copying(&tables) } {
        close(connection, me, source.table).await?;
        while let Some(bytes) = copy_some(connection, me, source).await? {
            copied += bytes;
            if copied >= ROUND_BYTES {
                return Ok(Duration::ZERO);
            }
        }
    }
    let objects = tables.iter().map(|it| it.objects).sum::<i64>();
    // Running uploads often delay a truncation until the next round.
    let pause = if has_empty { PAUSE / 2 } else { PAUSE };
    Ok(pause + PAUSE_PER_OBJECT * u32::try_from(objects).unwrap_or(u32::MAX))
}

async fn close(connection: &Connection, me: IncarnationId, Table(number): Table) -> Result<(), Failure> {
    let close =
        format!("UPDATE chunk_table SET state = 'closed' WHERE number = {number} AND state = 'open';");
    unless_locked(connection, me, &close).await
}

/// The lock excludes writers, but neither readers nor dumps.
async fn mark_empty(connection: &Connection, me: IncarnationId, table: Table) -> Result<(), Failure> {
    let mark = format!(
        "LOCK TABLE {table} IN SHARE MODE NOWAIT;
         UPDATE chunk_table SET state = 'empty', expires_at = now()
         WHERE number = {0} AND NOT EXISTS (SELECT FROM blob WHERE blob.chunk_table = {0});",
        table.0
    );
    unless_locked(connection, me, &mark).await
}

/// Truncates the tables that all snapshots see as empty.
async fn truncate_empty(connection: &Connection, me: IncarnationId) -> Result<(), Failure> {
    // For any other role, VACUUM succeeds and does nothing.
    let owned =
        sql!("SELECT FROM pg_class WHERE oid = 'chunk_table'::regclass AND pg_has_role(relowner, 'USAGE')");
    if connection.query(&owned).await?.is_empty() {
        return Err(Lost("the broker's role does not own the table chunk_table".into()).into());
    }
    connection.client.batch_execute("VACUUM (FREEZE, SKIP_LOCKED) chunk_table").await?;
    // A frozen row keeps its xmin, whose age turns negative after 2^31 transactions.
    let frozen = sql!(
        "SELECT number, xmin::text::bigint FROM chunk_table
         WHERE state = 'empty' AND age(xmin) NOT BETWEEN 0 AND (SELECT age(relfrozenxid) FROM pg_class WHERE oid = 'chunk_table'::regclass)"
    );
    for row in connection.query(&frozen).await? {
        let table = Table(row.get(0));
        let version: i64 = row.get(1);
        // A writer may have opened the table again.
        let truncate = format!(
            "LOCK TABLE {table} NOWAIT;
             UPDATE chunk_table SET state = 'free'
             WHERE number = {0} AND xmin = '{version}' AND NOT EXISTS (SELECT FROM blob WHERE blob.chunk_table = {0});
             IF FOUND THEN TRUNCATE {table}; END IF;",
            table.0
        );
        unless_locked(connection, me, &truncate).await?;
    }
    Ok(())
}

/// Moves some objects into another table. Returns their size, or `None` if there are none.
async fn copy_some(connection: &Connection, me: IncarnationId, from: &Usage) -> Result<Option<u64>, Failure> {
    let source = from.table;
    let target = layout::begin_copying(connection, me, from.next_lifetime(), source).await?;
    let take = sql!(
        "UPDATE blob SET chunk_table = $2 WHERE key = ANY(ARRAY(
             SELECT key FROM (
                 SELECT key, sum(size) OVER (ORDER BY key) - size AS before
                 FROM (SELECT key, size FROM blob WHERE chunk_table = $1 LIMIT 256 FOR UPDATE SKIP LOCKED) locked) found
             WHERE before < $3::bigint))
         RETURNING key, size",
        source.0,
        target.0,
        STEP_BYTES,
    );
    let taken = connection.query(&take).await?;
    let keys: Vec<String> = column(&taken, |row| row.get(0));
    // An object may have been in the target before.
    for statement in [format!("DELETE FROM {target}"), format!("INSERT INTO {target} SELECT * FROM {source}")]
    {
        connection.client.execute(&format!("{statement} WHERE key = ANY($1)"), &[&keys]).await?;
    }
    connection.client.batch_execute("COMMIT").await?;
    Ok(taken.iter().map(|row| row.get::<_, i64>(1).unsigned_abs()).reduce(u64::saturating_add))
}
