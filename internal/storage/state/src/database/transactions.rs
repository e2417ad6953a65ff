//! The requests of the transaction store in SQL. Each function does one request in the caller's transaction.

use std::collections::BTreeSet;

use ottla_records::{LeaderEpoch, Offset, Outcome, PartitionIndex, ProducerInstance, TimestampMs, TopicId};
use ottla_storage::{OffsetKey, OffsetRow, TransactionChange, TransactionRow};
use rusqlite::{Connection, Row, params};

use super::{
    error::RequestError,
    groups::{delete_if_empty, limit, number_or_new},
    offsets::topic_number_or_new,
    statements::run,
};

/// All pending offsets in the order of their arrival, for [`pending_offset`].
pub(super) const ALL_PENDING: &str = "
    SELECT offset_topics.id, partition_index, name, offset, leader_epoch, metadata, committed_at, transactions.id, groups.id
    FROM pending_offsets JOIN transactions ON transactions.number = transaction_number
    JOIN groups ON groups.number = group_number JOIN offset_topics ON offset_topics.number = topic_number ORDER BY arrival";

/// At most `max` rows from the id `first` on.
pub(crate) fn load(db: &Connection, first: &str, max: usize) -> Result<Vec<TransactionRow>, RequestError> {
    let mut select = db.prepare_cached(
        "SELECT id, producer_id, producer_epoch, previous_id, previous_epoch, is_previous_fenced, timeout_ms,
         started_at, is_committed, updated_at FROM transactions WHERE id >= ?1 ORDER BY id LIMIT ?2",
    )?;
    let rows = select.query_map(params![first, limit(max)], |row| {
        let outcome = |is_committed| if is_committed { Outcome::Commit } else { Outcome::Abort };
        Ok(TransactionRow {
            id: row.get(0)?,
            producer: ProducerInstance::new(row.get(1)?, row.get(2)?),
            previous: Option::zip(row.get(3)?, row.get(4)?)
                .map(|(id, epoch)| ProducerInstance::new(id, epoch)),
            is_previous_fenced: row.get(5)?,
            timeout_ms: row.get(6)?,
            started_at: row.get::<_, Option<i64>>(7)?.map(TimestampMs),
            outcome: row.get::<_, Option<bool>>(8)?.map(outcome),
            updated_at: TimestampMs(row.get(9)?),
        })
    })?;
    Ok(rows.collect::<Result<_, _>>()?)
}

/// The partitions of an open transaction.
pub(super) fn partitions(db: &Connection, id: &str) -> Result<Vec<OffsetKey>, RequestError> {
    let mut select = db.prepare_cached(
        "SELECT topic, partition_index FROM transactions JOIN transaction_partitions ON transaction_number = number
         WHERE id = ?1 ORDER BY 1, 2",
    )?;
    Ok(select.query_map([id], key)?.collect::<Result<_, _>>()?)
}

/// The partitions for which a group has pending offsets.
pub(super) fn pending(db: &Connection, group: &str) -> Result<Vec<OffsetKey>, RequestError> {
    let mut select = db.prepare_cached(
        "SELECT DISTINCT offset_topics.id, partition_index FROM groups
         JOIN pending_offsets ON group_number = groups.number JOIN offset_topics ON offset_topics.number = topic_number
         WHERE groups.id = ?1 ORDER BY 1, 2",
    )?;
    Ok(select.query_map([group], key)?.collect::<Result<_, _>>()?)
}

/// The groups that have pending offsets, each with the id of a transaction.
pub(super) fn pending_groups(db: &Connection) -> Result<Vec<(String, String)>, RequestError> {
    let mut select = db.prepare_cached(
        "SELECT DISTINCT groups.id, transactions.id FROM pending_offsets
         JOIN groups ON groups.number = group_number JOIN transactions ON transactions.number = transaction_number
         ORDER BY 1, 2",
    )?;
    Ok(select.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?.collect::<Result<_, _>>()?)
}

/// The transactional id, the group and the offset in a row of [`ALL_PENDING`].
pub(super) fn pending_offset(row: &Row<'_>) -> rusqlite::Result<(String, String, OffsetRow)> {
    let offset = OffsetRow {
        key: key(row)?,
        topic_name: row.get(2)?,
        offset: Offset(row.get(3)?),
        leader_epoch: row.get::<_, Option<i32>>(4)?.map_or(LeaderEpoch::NONE, LeaderEpoch),
        metadata: row.get(5)?,
        committed_at: TimestampMs(row.get(6)?),
        expires_at: None,
    };
    Ok((row.get(7)?, row.get(8)?, offset))
}

pub(super) fn change(db: &Connection, change: &TransactionChange) -> Result<(), RequestError> {
    let number = put(db, &change.row)?;
    for key in &change.partitions {
        let insert = "INSERT INTO transaction_partitions VALUES (?1, ?2, ?3) ON CONFLICT DO NOTHING";
        run(db, insert, params![number, key.topic.0, key.partition.0])?;
    }
    if let Some((group, offsets)) = change.offsets.as_ref().filter(|(_, offsets)| !offsets.is_empty()) {
        add_offsets(db, number, number_or_new(db, group)?, offsets)?;
    }
    change.row.outcome.map_or(Ok(()), |outcome| end(db, number, outcome))
}

/// Deletes an id whose transaction is not open.
pub(super) fn delete(db: &Connection, id: &str) -> Result<(), RequestError> {
    run(db, "DELETE FROM transactions WHERE id = ?1", [id])
}

/// Writes a row, and returns its number.
fn put(db: &Connection, row: &TransactionRow) -> Result<i64, RequestError> {
    let mut put = db.prepare_cached(
        "INSERT INTO transactions VALUES (NULL, ?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10) ON CONFLICT (id) DO UPDATE
         SET producer_id = ?2, producer_epoch = ?3, previous_id = ?4, previous_epoch = ?5, is_previous_fenced = ?6,
         timeout_ms = ?7, started_at = ?8, is_committed = ?9, updated_at = ?10",
    )?;
    put.execute(params![
        &*row.id,
        row.producer.id.0,
        row.producer.epoch.0,
        row.previous.map(|it| it.id.0),
        row.previous.map(|it| it.epoch.0),
        row.is_previous_fenced,
        row.timeout_ms,
        row.started_at.map(TimestampMs::get),
        row.outcome.map(|outcome| outcome == Outcome::Commit),
        row.updated_at.0,
    ])?;
    Ok(db
        .prepare_cached("SELECT number FROM transactions WHERE id = ?1")?
        .query_row([&*row.id], |row| row.get(0))?)
}

fn add_offsets(db: &Connection, number: i64, group: i64, offsets: &[OffsetRow]) -> Result<(), RequestError> {
    let mut put = db.prepare_cached(
        "INSERT OR REPLACE INTO pending_offsets VALUES (NULL, ?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)",
    )?;
    for row in offsets {
        put.execute(params![
            number,
            group,
            topic_number_or_new(db, row)?,
            row.key.partition.0,
            row.offset.0,
            (row.leader_epoch != LeaderEpoch::NONE).then_some(row.leader_epoch.0),
            row.metadata,
            row.committed_at.0,
        ])?;
    }
    Ok(())
}

/// Removes the partitions of a transaction, and commits or drops its offsets.
fn end(db: &Connection, number: i64, outcome: Outcome) -> Result<(), RequestError> {
    let execute = |sql| db.prepare_cached(sql)?.execute([number]);
    execute("DELETE FROM transaction_partitions WHERE transaction_number = ?1")?;
    let mut select =
        db.prepare_cached("SELECT group_number FROM pending_offsets WHERE transaction_number = ?1")?;
    let groups: BTreeSet<i64> = select.query_map([number], |row| row.get(0))?.collect::<Result<_, _>>()?;
    if groups.is_empty() {
        return Ok(());
    }
    if outcome == Outcome::Commit {
        execute(
            "INSERT OR REPLACE INTO group_offsets SELECT group_number, topic_number, partition_index, offset,
             leader_epoch, metadata, committed_at, NULL FROM pending_offsets WHERE transaction_number = ?1",
        )?;
        // Offsets that other transactions sent earlier can no longer count.
        execute(
            "DELETE FROM pending_offsets WHERE arrival IN (SELECT earlier.arrival FROM pending_offsets AS own
             JOIN pending_offsets AS earlier USING (group_number, topic_number, partition_index)
             WHERE own.transaction_number = ?1 AND earlier.arrival < own.arrival)",
        )?;
    }
    execute("DELETE FROM pending_offsets WHERE transaction_number = ?1")?;
    groups.into_iter().try_for_each(|group| delete_if_empty(db, group))
}

fn key(row: &Row<'_>) -> rusqlite::Result<OffsetKey> {
    Ok(OffsetKey { topic: TopicId(row.get(0)?), partition: PartitionIndex(row.get(1)?) })
}
