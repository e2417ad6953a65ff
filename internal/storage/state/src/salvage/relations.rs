//! Removes damaged rows and those that depend on lost ones, so that the tables fit together again.

use ottla_records::{RecordBatch, TimestampMs};
use ottla_storage::clock_numbers::lowest_epoch;
use rusqlite::Connection;

use super::losses::Losses;
use crate::database::catalog_tables;

/// The values that a database without checksums may have, and that a broker cannot read.
const INVALID: [(&str, &str); 2] = [
    (
        "meta",
        "key IN ('next_log_id', 'next_producer_id') AND (typeof(value) <> 'integer' OR value < 0)
        OR key IN ('cluster_id', 'configured') AND typeof(value) <> 'text' OR key = 'decoy_secret' AND typeof(value) <> 'blob'",
    ),
    (
        "registry",
        "NOT (kind = 'version' OR kind = 'schema' AND subject = '' OR kind = 'settings' AND number = 0)
        OR number NOT BETWEEN -2147483648 AND 2147483647 OR revision NOT BETWEEN 1 AND 1 << 62
        OR head IS NOT NULL AND (NOT json_valid(head) OR kind = 'schema' AND NOT json_valid(coalesce(body, '')))",
    ),
];

const NOT_OPEN: &str = "transaction_number NOT IN (SELECT number FROM transactions WHERE started_at IS NOT NULL AND is_committed IS NULL)";
const NO_OWNER: &str = "group_number NOT IN (SELECT number FROM groups) OR topic_number NOT IN (SELECT number FROM offset_topics)";

/// The rows that refer to missing ones.
const DEPENDENT: [(&str, &str); 6] = [
    ("group_offsets", NO_OWNER),
    ("pending_offsets", NO_OWNER),
    ("pending_offsets", NOT_OPEN),
    ("transaction_partitions", NOT_OPEN),
    ("forwards", "lane NOT IN (SELECT number FROM lanes)"),
    (
        "registry",
        "kind = 'version' AND head IS NOT NULL
        AND json_extract(head, '$.id') NOT IN (SELECT number FROM registry WHERE kind = 'schema' AND head IS NOT NULL)",
    ),
];

/// Removes the rows that cannot be used, and counts them as lost.
pub(super) fn remove_unusable(db: &Connection, losses: &mut Losses) -> rusqlite::Result<()> {
    for (table, condition) in INVALID.into_iter().chain(DEPENDENT) {
        if db.execute(&format!("DELETE FROM {table} WHERE {condition}"), [])? > 0 {
            losses.add_table(table);
            if table == "group_offsets" {
                losses.group_numbers.clear();
            }
        }
    }
    let mut select = db.prepare("SELECT number, batch FROM forwards")?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        if !RecordBatch::parse(row.get::<_, Vec<u8>>(1)?.into()).is_ok_and(|it| it.check_crc().is_ok()) {
            db.execute("DELETE FROM forwards WHERE number = ?1", [row.get::<_, i64>(0)?])?;
            losses.add_table("forwards");
        }
    }
    if db.execute(
        "WITH totals AS (SELECT lanes.number AS lane, count(batch) AS count, coalesce(sum(length(batch)), 0) AS sum
            FROM lanes LEFT JOIN forwards ON lane = lanes.number GROUP BY 1)
        UPDATE lanes SET records = count, bytes = sum FROM totals WHERE lane = number AND (records, bytes) <> (count, sum)",
        [],
    )? > 0 {
        losses.add_table("forwards");
    }
    db.execute_batch("DELETE FROM lanes WHERE records = 0")
}

/// Mends the catalog of the bucket, or removes its tables if they are empty.
pub(super) fn restore_catalog(db: &Connection, losses: &mut Losses) -> rusqlite::Result<()> {
    let has_rows =
        db.prepare("SELECT 1 FROM bucket_files UNION ALL SELECT 1 FROM bucket_pieces")?.exists([])?;
    if !has_rows {
        return catalog_tables::remove(db);
    }
    losses.lacks_catalog =
        catalog_tables::mend(db, losses.is_outdated)? || losses.affects(&catalog_tables::NAMES);
    Ok(())
}

/// Fits the groups to the restored topics.
pub(super) fn restore_groups(db: &Connection, losses: &Losses, now: TimestampMs) -> rusqlite::Result<()> {
    if losses.affects(&["groups", "group_members"]) {
        // The members join again. Until then, the offsets of their groups must not expire.
        db.execute_batch(&format!(
            "DELETE FROM group_members;
            UPDATE groups SET kind = NULL, epoch = NULL, protocol_type = NULL, state = NULL, empty_since = NULL
                WHERE NOT (kind = 'consumer' AND protocol_type = 'share');
            UPDATE group_offsets SET committed_at = max(committed_at, {now});
            INSERT OR IGNORE INTO groups (id) SELECT group_id FROM shares WHERE group_id <> '';
            UPDATE groups SET kind = 'consumer', epoch = {epoch}, protocol_type = 'share', state = CAST('{{\"version\":1}}' AS BLOB)
                WHERE kind IS NULL AND id <> '' AND id IN (SELECT group_id FROM shares)",
            now = now.0,
            epoch = lowest_epoch(now),
        ))?;
    }
    db.execute_batch(
        "DELETE FROM offset_topics WHERE id NOT IN (SELECT id FROM topics);
        UPDATE offset_topics SET name = (SELECT name FROM topics WHERE id = offset_topics.id)",
    )?;
    let numbered = "(SELECT id FROM offset_topics WHERE number = own.topic_number)";
    for (table, topic) in
        [("group_offsets", numbered), ("pending_offsets", numbered), ("shares", "own.topic")]
    {
        db.execute_batch(&format!(
            "DELETE FROM {table} AS own WHERE NOT EXISTS
                (SELECT 1 FROM partitions WHERE topic = {topic} AND partition_index = own.partition_index)"
        ))?;
    }
    db.execute_batch(
        "DELETE FROM groups WHERE kind IS NULL AND number NOT IN (SELECT group_number FROM pending_offsets)
            AND NOT EXISTS (SELECT 1 FROM group_offsets WHERE group_number = number)",
    )
}
