//! Removes deleted objects from a table in place. That is slow and logs whole pages, but needs no space for a copy.

use super::{
    Failure,
    layout::{self, Table},
    usage::{self, FEW_PAGES},
};
use crate::{
    objects::IncarnationId,
    postgres::connection::{Connection, sql},
};

/// A vacuum of a large table can take long, so each call gets the time for this many bytes.
pub(super) const CALL_BYTES: u64 = 1 << 30;
/// How many pages of chunks one statement moves. They fit into the default `work_mem`.
const MOVED_PAGES: i64 = 256;
/// Vacuum shortens a large file only if this many pages at its end are empty.
const TRUNCATED_PAGES_MIN: i64 = 1000;
/// How many pages one call frees on a full disk, where producers wait, and otherwise: 1 GiB and 8 GiB.
const URGENT_PAGES_MAX: i64 = 1 << 17;
const PAGES_MAX: i64 = 1 << 20;

/// Frees space on a full disk.
pub(super) async fn make_room(connection: &Connection, me: IncarnationId) -> Result<(), Failure> {
    connection.client.batch_execute("VACUUM (TRUNCATE) object").await?;
    let mut tables = usage::measure(connection).await?;
    let mut left = URGENT_PAGES_MAX;
    tables.retain(|it| it.objects > 0 && it.wasted_pages() > TRUNCATED_PAGES_MIN.min(it.pages / 16));
    tables.sort_by_key(|it| it.wasted_pages());
    while let Some(it) = tables.pop().filter(|_| left >= TRUNCATED_PAGES_MIN) {
        erase(connection, me, it.table).await?;
        shrink(connection, me, it.table, it.wasted_pages().min(left)).await?;
        left -= it.wasted_pages();
    }
    Ok(())
}

/// Lets the old table shrink while its objects expire. Also erases each table every 16 hours, because its deleted
/// records would otherwise stay in all dumps.
pub(super) async fn tidy(connection: &Connection, me: IncarnationId) -> Result<(), Failure> {
    // An erasure 15 hours before the expiry finds few chunks. The table is then truncated before its next one is due.
    let due = sql!(
        "UPDATE chunk_table SET erased_at = now()
         WHERE state IN ('open', 'closed')
           AND (erased_at < now() - interval '16 hours'
                OR (erased_at < expires_at - interval '15 hours' AND expires_at - interval '15 hours' <= now()))
         RETURNING number"
    );
    for row in connection.query(&due).await? {
        erase(connection, me, Table(row.get(0))).await?;
    }
    let old = usage::measure(connection).await?.into_iter().find(|it| it.must_shrink_in_place());
    match old.filter(|it| it.wasted_pages() > (it.pages / 16).clamp(FEW_PAGES, PAGES_MAX)) {
        Some(old) => shrink(connection, me, old.table, old.wasted_pages().min(PAGES_MAX)).await,
        None => Ok(()),
    }
}

/// Deletes the chunks of the objects that have left a table.
async fn erase(connection: &Connection, me: IncarnationId, table: Table) -> Result<(), Failure> {
    let erase = format!(
        "DELETE FROM {table} WHERE key = ANY(ARRAY(
             SELECT key FROM {table} head
             WHERE number = 0 AND NOT EXISTS (SELECT FROM blob WHERE key = head.key AND chunk_table = {} OFFSET 0)));",
        table.0
    );
    layout::unless_locked(connection, me, &erase).await
}

/// Returns the space of deleted chunks to the file system. Vacuum cuts off only the end of a file, so the chunks of up to
/// this many last pages first move into the gaps.
///
/// The connection must be new. An older one would go on inserting where it last did, which may be the end of the file.
async fn shrink(connection: &Connection, me: IncarnationId, table: Table, pages: i64) -> Result<(), Failure> {
    let client = &connection.client;
    let vacuum = format!("VACUUM (TRUNCATE) {table}");
    client.batch_execute(&vacuum).await?;
    let mut end: i64 =
        client.query_one(&format!("SELECT pg_relation_size('{table}') / 8192"), &[]).await?.get(0);
    let goal = (end - pages).max(0);
    while end > goal {
        let start = (end - MOVED_PAGES).max(goal);
        layout::begin(connection, me).await?;
        // A deletion at the same time would miss the new rows. An UPDATE would leave short chunks in their pages.
        let is_out_of_gaps = format!(
            "LOCK TABLE {table} IN SHARE ROW EXCLUSIVE MODE;
             WITH gone AS (DELETE FROM {table} WHERE ctid >= '({start},0)' AND ctid < '({end},0)' RETURNING *),
                  moved AS (INSERT INTO {table} SELECT * FROM gone RETURNING ctid AS place)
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
    Ok(client.batch_execute(&vacuum).await?)
}
