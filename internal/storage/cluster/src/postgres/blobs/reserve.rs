//! The reserve: a table that only takes space, so that a full disk has space for the statements of retention.
//!
//! The first statement that finds the disk full drops it. Brokers take no records while it is missing.

use std::sync::Arc;

use super::{Failure, chunks, pool::Pool};
use crate::{
    meta::Lost,
    objects::IncarnationId,
    postgres::{
        connection::{Connection, sql},
        session::Session,
    },
};

/// The reserve has an eighth of the pages with records, within these limits.
const PAGES_MIN: i64 = 512;
const PAGES_MAX: i64 = 65_536;
/// How many pages one statement adds. A release must wait for it.
const GROWTH_PAGES: i64 = 2048;
/// How many pages of chunks one statement moves. They fit into the default `work_mem`.
const MOVED_PAGES: i64 = 256;
/// Vacuum shortens a large file only if this many pages at its end are empty.
const TRUNCATED_PAGES_MIN: i64 = 1000;
/// A vacuum of a large table can take long, so each call gets the time for this many bytes.
const CALL_BYTES: u64 = 1 << 30;

/// Drops the reserve, and tells all brokers. It uses the connection that has failed, because a new one may need space.
pub(in crate::postgres) async fn release(connection: &Connection) {
    let release = "DO $$ BEGIN
        SET LOCAL lock_timeout = '2s';
        IF to_regclass('reserve') IS NOT NULL THEN DROP TABLE IF EXISTS reserve; NOTIFY ottla; END IF;
    END $$";
    if let Err(error) = connection.client.batch_execute(release).await {
        // No condition: the write that found the disk full raises `bucket-fails` or `left-cluster`.
        tracing::warn!(
            "the disk of the database is full, and the table ottla.reserve cannot be dropped: {}",
            Lost::from(error)
        );
    }
}

/// The statement that creates an empty reserve. An unlogged table leaves the standbys more space than the primary, and a crash empties it.
pub(super) fn create(table: &str) -> String {
    format!("CREATE UNLOGGED TABLE {table} (filler text) WITH (fillfactor = 10, autovacuum_enabled = false);")
}

/// Lets the reserve grow with the records, or tries to get it back.
pub(super) async fn keep(session: &Arc<Session>) -> Result<(), Failure> {
    let sizes = sql!(
        "SELECT (pg_relation_size(to_regclass('chunk')) + pg_table_size('object')) / 8192,
                pg_relation_size(to_regclass('reserve')) / 8192"
    );
    let sizes = session.read(sizes).await?.first().map(|row| (row.get(0), row.get(1)));
    let Some((Some(records), reserved)): Option<(Option<i64>, Option<i64>)> = sizes else { return Ok(()) };
    let wanted = (records / 8).clamp(PAGES_MIN, PAGES_MAX);
    // An older connection would go on inserting where it last did, which may be the end of the file.
    let (pool, me) = (Pool::new(1), session.incarnation);
    match reserved {
        Some(reserved) if reserved >= wanted / 8 * 7 => Ok(()),
        Some(reserved) => {
            pool.call(session, CALL_BYTES, move |it| Box::pin(grow(it, wanted - reserved))).await
        }
        None => {
            let pages = wanted / 4 + TRUNCATED_PAGES_MIN;
            let shrunk = pool.call(session, CALL_BYTES, move |it| Box::pin(shrink(it, me, pages))).await;
            shrunk.and(pool.call(session, CALL_BYTES, move |it| Box::pin(renew(it, wanted))).await)
        }
    }
}

/// With the table's fill factor, each row takes a page.
fn fill(table: &str, pages: i64) -> String {
    format!("INSERT INTO {table} SELECT repeat('0', 400) FROM generate_series(1, {pages});")
}

async fn grow(connection: &Connection, mut pages: i64) -> Result<(), Failure> {
    while pages > 0 {
        connection.client.batch_execute(&fill("reserve", pages.min(GROWTH_PAGES))).await?;
        pages -= GROWTH_PAGES;
    }
    Ok(())
}

/// Creates the reserve in one transaction, if the disk then still has some space.
async fn renew(connection: &Connection, pages: i64) -> Result<(), Failure> {
    let tables =
        [("reserve", pages), ("margin", pages / 4)].map(|(table, pages)| create(table) + &fill(table, pages));
    Ok(connection.client.batch_execute(&(tables.concat() + "DROP TABLE margin; NOTIFY ottla")).await?)
}

/// Returns the space of deleted chunks to the file system. Vacuum cuts off only the end of a file, so the chunks of up to
/// this many last pages first move into the gaps.
async fn shrink(connection: &Connection, me: IncarnationId, pages: i64) -> Result<(), Failure> {
    let client = &connection.client;
    client.batch_execute("VACUUM (TRUNCATE) chunk, object").await?;
    let mut end: i64 = client.query_one("SELECT pg_relation_size('chunk') / 8192", &[]).await?.get(0);
    let goal = (end - pages).max(0);
    while end > goal {
        let start = (end - MOVED_PAGES).max(goal);
        chunks::begin(connection, me).await?;
        // A deletion at the same time would miss the new rows. An UPDATE would leave short chunks in their pages.
        let is_out_of_gaps = format!(
            "LOCK TABLE blob IN SHARE MODE;
             WITH gone AS (DELETE FROM chunk WHERE ctid >= '({start},0)' AND ctid < '({end},0)' RETURNING *),
                  moved AS (INSERT INTO chunk SELECT * FROM gone RETURNING ctid AS place)
             SELECT count(*) > 0 FROM moved WHERE place >= '({start},0)'"
        );
        if connection.value(&is_out_of_gaps).await? == "t" {
            // The old rows could outlast a vacuum, and each round would then take more space.
            client.batch_execute("ROLLBACK").await?;
            break;
        }
        client.batch_execute("COMMIT").await?;
        end = start;
    }
    Ok(client.batch_execute("VACUUM (TRUNCATE) chunk").await?)
}
