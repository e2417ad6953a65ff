//! The reserve: a table that only takes space, so that a full disk has space for the statements of retention.
//!
//! The first statement that finds the disk full drops it. Brokers take no records while it is missing.

use std::sync::Arc;

use super::{
    Failure,
    layout::{UNLESS_OTHERS_CREATE, exists},
    pool::Pool,
    shrink::{CALL_BYTES, make_room},
};
use crate::{
    meta::Lost,
    postgres::{
        connection::{Connection, sql},
        rights::with_inherited_rights,
        session::Session,
    },
};

/// The reserve has 1/32 of the pages with records, within these limits.
const PAGES_MIN: i64 = 512;
const PAGES_MAX: i64 = 65_536;
/// How many pages one statement adds. A release must wait for it.
const GROWTH_PAGES: i64 = 2048;

/// Drops the reserve, and tells all brokers. It uses the connection that has failed, because a new one may need space.
pub(in crate::postgres) async fn release(connection: &Connection) {
    let release = "DO $$ BEGIN
        SET LOCAL lock_timeout = '2s';
        IF to_regclass('reserve') IS NOT NULL THEN DROP TABLE IF EXISTS reserve; PERFORM pg_notify(current_schema(), ''); END IF;
    END $$";
    if let Err(error) = connection.client.batch_execute(release).await {
        // No condition: the write that found the disk full raises `bucket-fails` or `left-cluster`.
        tracing::warn!(
            "the disk of the database is full, and the table `reserve` cannot be dropped: {}",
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
    let size =
        sql!("SELECT pg_relation_size(to_regclass('reserve')) / 8192 WHERE to_regclass('blob') IS NOT NULL");
    let Some(reserved) = session.read(size).await?.first().map(|row| row.get::<_, Option<i64>>(0)) else {
        return Ok(());
    };
    // So many segments are enough for the largest reserve. Asking for the sizes of their tables would wait for truncations.
    let records = sql!(
        "SELECT (coalesce(sum(size), 0)::bigint + pg_table_size('object')) / 8192 FROM (SELECT size FROM blob LIMIT 20000) sample"
    );
    let records: i64 = session.read(records).await?.first().map_or(0, |row| row.get(0));
    let wanted = (records / 32).clamp(PAGES_MIN, PAGES_MAX);
    let pool = Pool::new(1);
    let me = session.incarnation;
    match reserved {
        Some(reserved) if reserved >= wanted / 8 * 7 => Ok(()),
        Some(reserved) => {
            pool.call(session, CALL_BYTES, move |it| Box::pin(grow(it, wanted - reserved))).await
        }
        None => {
            let shrunk = pool.call(session, CALL_BYTES, move |it| Box::pin(make_room(it, me))).await;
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
    let create = with_inherited_rights(&(tables.concat() + "DROP TABLE margin;"));
    let renew = format!(
        "DO $$ BEGIN
             {UNLESS_OTHERS_CREATE}
             IF {} THEN RETURN; END IF;
             {create} PERFORM pg_notify(current_schema(), '');
         END $$",
        exists("reserve")
    );
    Ok(connection.client.batch_execute(&renew).await?)
}
