//! The requests of the offset store in SQL. Each function does one request in the caller's transaction.
//!
//! Numbers stand for groups and topics, which makes a row of `group_offsets` about 30 bytes long. So a page
//! holds more than a hundred rows, and the commits of many groups change only a few pages.

use std::{collections::HashMap, sync::Arc};

use ottla_records::{LeaderEpoch, LogId, Offset, PartitionIndex, TimestampMs, TopicId};
use ottla_storage::{OffsetCursor, OffsetKey, OffsetPage, OffsetRow, OffsetTopic};
use rusqlite::{Connection, OptionalExtension, Row, params};

use super::{
    error::RequestError,
    groups::{delete_if_empty, limit, number, number_or_new},
    repeats::{REPEAT_DELAY_MAX_MS, Repeats, RowKey},
    statements::{first_value, run},
};

/// From how many groups the offsets of a topic are deleted in one transaction.
pub(super) const GROUPS_STEP: i64 = 1000;

/// Stores offsets of a group. It changes no page if all of them are [repeats](Repeats).
pub(super) fn commit(
    db: &Connection,
    repeats: &Repeats,
    group: &str,
    offsets: &[OffsetRow],
) -> Result<(), RequestError> {
    let Some(first) = offsets.first() else { return Ok(()) };
    let group = number_or_new(db, group)?;
    delete_pending(db, group, offsets.iter().map(|row| row.key))?;
    let mut topic = (first.key.topic, topic_number_or_new(db, first)?);
    let mut put = db.prepare_cached(
        "INSERT INTO group_offsets (group_number, topic_number, partition_index, offset, leader_epoch,
         metadata, committed_at, expires_at) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)
         ON CONFLICT DO UPDATE SET offset = ?4, leader_epoch = ?5, metadata = ?6, committed_at = ?7, expires_at = ?8
         WHERE NOT (offset = ?4 AND leader_epoch IS ?5 AND metadata = ?6 AND ?7 - committed_at BETWEEN 0 AND ?9
         AND min(expires_at + (?7 - committed_at), 9223372036854775807) IS ?8)",
    )?;
    // Writes a row unless it is a repeat within this delay. Returns its key if it is one.
    let mut write = |row: &OffsetRow, delay_max_ms: i64| -> Result<Option<RowKey>, RequestError> {
        // Consecutive rows mostly have the same topic.
        if topic.0 != row.key.topic {
            topic = (row.key.topic, topic_number_or_new(db, row)?);
        }
        let changed = put.execute(params![
            group,
            topic.1,
            row.key.partition.0,
            row.offset.0,
            (row.leader_epoch != LeaderEpoch::NONE).then_some(row.leader_epoch.0),
            row.metadata,
            row.committed_at.0,
            row.expires_at.map(TimestampMs::get),
            delay_max_ms,
        ])?;
        let key = (group, topic.1, row.key.partition);
        if changed > 0 {
            repeats.note_written(key, row.committed_at);
        }
        Ok((changed == 0).then_some(key))
    };
    for (index, row) in offsets.iter().enumerate() {
        let repeat = write(row, REPEAT_DELAY_MAX_MS)?;
        if !repeat.is_some_and(|key| repeats.remember(key, row.committed_at)) {
            // Write all rows. Otherwise each would reach the longest delay at another time, and need its own sync.
            let written = usize::from(index == 0 && repeat.is_none());
            return offsets.iter().skip(written).try_for_each(|row| write(row, -1).map(drop));
        }
    }
    Ok(())
}

/// Moves the offsets that are beyond the ends of their logs back to these ends, also those of open transactions. Returns their number.
pub(super) fn rewind(db: &Connection, ends: &HashMap<LogId, Offset>) -> Result<usize, RequestError> {
    let mut moved = 0;
    for table in ["group_offsets", "pending_offsets"] {
        let mut select = db.prepare(&format!(
            "SELECT group_number, topic_number, own.partition_index, offset, log_id FROM {table} AS own
             CROSS JOIN offset_topics ON number = topic_number
             CROSS JOIN partitions ON topic = id AND partitions.partition_index = own.partition_index"
        ))?;
        let mut rows = select.query([])?;
        let mut ahead = Vec::<[i64; 4]>::new();
        while let Some(row) = rows.next()? {
            let offset = Offset(row.get(3)?);
            let log = LogId(row.get::<_, i64>(4)?.cast_unsigned());
            if let Some(end) = ends.get(&log).filter(|end| **end < offset) {
                ahead.push([row.get(0)?, row.get(1)?, row.get(2)?, end.0]);
            }
        }
        // The epoch and the metadata describe lost records.
        let mut update = db.prepare(&format!(
            "UPDATE {table} SET offset = ?4, leader_epoch = NULL, metadata = ''
             WHERE group_number = ?1 AND topic_number = ?2 AND partition_index = ?3 AND offset > ?4"
        ))?;
        for values in ahead {
            moved += update.execute(values)?;
        }
    }
    Ok(moved)
}

/// Reads a group's offsets for these partitions, in the given order.
pub(super) fn read(
    db: &Connection,
    repeats: &Repeats,
    group: &str,
    keys: &[OffsetKey],
) -> Result<Vec<OffsetRow>, RequestError> {
    let Some(group) = number(db, group)? else { return Ok(Vec::new()) };
    let mut select = db.prepare_cached(
        "SELECT offset, leader_epoch, metadata, committed_at, expires_at FROM group_offsets
         WHERE group_number = ?1 AND topic_number = ?2 AND partition_index = ?3",
    )?;
    let mut last: Option<TopicId> = None;
    let mut topic: Option<(i64, Arc<str>)> = None;
    let mut found = Vec::new();
    for key in keys {
        if last != Some(key.topic) {
            (last, topic) = (Some(key.topic), topic_named(db, key.topic)?);
        }
        let Some((number, name)) = &topic else { continue };
        let mut rows = select.query(params![group, number, key.partition.0])?;
        if let Some(row) = rows.next()? {
            found.push(
                repeats.apply((group, *number, key.partition), offset_row(*key, name.clone(), row, 0)?),
            );
        }
    }
    Ok(found)
}

/// Reads a page of a group's offsets.
pub(super) fn page(
    db: &Connection,
    repeats: &Repeats,
    group: &str,
    from: Option<OffsetCursor>,
    max: usize,
) -> Result<OffsetPage, RequestError> {
    let mut page = OffsetPage { rows: Vec::new(), next: None };
    let Some(group) = number(db, group)? else { return Ok(page) };
    let from = from.unwrap_or(OffsetCursor { topic: 0, partition: PartitionIndex(0) });
    // A cursor from elsewhere may hold a larger number. No topic has one that large.
    let from = (i64::try_from(from.topic).unwrap_or(i64::MAX), from.partition.0);
    let mut select = db.prepare_cached(
        "SELECT topic_number, partition_index, offset, leader_epoch, metadata, committed_at, expires_at
         FROM group_offsets WHERE group_number = ?1 AND (topic_number, partition_index) >= (?2, ?3)
         ORDER BY topic_number, partition_index LIMIT ?4",
    )?;
    let mut rows = select.query(params![group, from.0, from.1, limit(max.saturating_add(1))])?;
    let mut topic: Option<(i64, OffsetTopic)> = None;
    while let Some(row) = rows.next()? {
        let number: i64 = row.get(0)?;
        let partition: i32 = row.get(1)?;
        let partition = PartitionIndex(partition);
        if page.rows.len() == max {
            let topic = u128::try_from(number).unwrap_or_default();
            page.next = Some(OffsetCursor { topic, partition });
            break;
        }
        if topic.as_ref().is_none_or(|(last, _)| *last != number) {
            topic = Some((number, topic_numbered(db, number)?));
        }
        if let Some((_, OffsetTopic { id, name })) = &topic {
            let key = OffsetKey { topic: *id, partition };
            page.rows.push(repeats.apply((group, number, partition), offset_row(key, name.clone(), row, 2)?));
        }
    }
    Ok(page)
}

/// Whether a group has any offset.
pub(super) fn has_any(db: &Connection, group: &str) -> Result<bool, RequestError> {
    let mut select = db.prepare_cached(
        "SELECT 1 FROM groups JOIN group_offsets ON group_number = number WHERE groups.id = ?1",
    )?;
    Ok(select.exists([group])?)
}

/// The topics for which a group has offsets. Without a group: all topics that may have offsets.
pub(super) fn topics(db: &Connection, group: Option<&str>) -> Result<Vec<OffsetTopic>, RequestError> {
    let Some(group) = group else {
        let mut select = db.prepare_cached("SELECT id, name FROM offset_topics ORDER BY number")?;
        let topics = select.query_map([], offset_topic)?;
        return Ok(topics.collect::<Result<_, _>>()?);
    };
    let mut topics = Vec::new();
    let Some(group) = number(db, group)? else { return Ok(topics) };
    // Jump from topic to topic, past the partitions of each.
    let mut select = db.prepare_cached(
        "SELECT topic_number FROM group_offsets WHERE group_number = ?1 AND topic_number > ?2
         ORDER BY topic_number LIMIT 1",
    )?;
    let mut last = 0_i64;
    while let Some(number) = select.query_row([group, last], |row| row.get(0)).optional()? {
        topics.push(topic_numbered(db, number)?);
        last = number;
    }
    Ok(topics)
}

/// Deletes a group's offsets of these partitions.
pub(super) fn delete(db: &Connection, group: &str, keys: &[OffsetKey]) -> Result<(), RequestError> {
    let Some(group) = number(db, group)? else { return Ok(()) };
    delete_pending(db, group, keys.iter().copied())?;
    delete_of(db, group, keys)
}

/// Deletes the offsets that open transactions have sent for these partitions.
fn delete_pending(
    db: &Connection,
    group: i64,
    keys: impl Iterator<Item = OffsetKey>,
) -> Result<(), RequestError> {
    if db.prepare_cached("SELECT 1 FROM pending_offsets WHERE group_number = ?1")?.exists([group])? {
        let mut delete = db.prepare_cached(
            "DELETE FROM pending_offsets WHERE group_number = ?1 AND partition_index = ?3
             AND topic_number = (SELECT number FROM offset_topics WHERE id = ?2)",
        )?;
        for key in keys {
            delete.execute(params![group, key.topic.0, key.partition.0])?;
        }
    }
    Ok(())
}

/// Deletes all offsets of a group.
pub(super) fn delete_of_group(db: &Connection, group: &str) -> Result<(), RequestError> {
    let Some(group) = number(db, group)? else { return Ok(()) };
    run(db, "DELETE FROM group_offsets WHERE group_number = ?1", [group])?;
    run(db, "DELETE FROM pending_offsets WHERE group_number = ?1", [group])?;
    delete_if_empty(db, group)
}

/// Deletes the offsets of a topic from some of the groups whose number is above `after`. Returns the last of
/// these numbers, or `None` if no groups are left. The topic's row is deleted at the end.
pub(super) fn delete_of_topic(
    db: &Connection,
    topic: TopicId,
    after: i64,
) -> Result<Option<i64>, RequestError> {
    let Some(topic) = topic_number(db, topic)? else { return Ok(None) };
    // Pending offsets go first, because a transaction may commit them between two steps.
    let mut pending =
        db.prepare_cached("DELETE FROM pending_offsets WHERE topic_number = ?1 RETURNING group_number")?;
    for group in pending.query_map([topic], |row| row.get(0))?.collect::<Result<Vec<_>, _>>()? {
        delete_if_empty(db, group)?;
    }
    let mut select = db.prepare_cached(
        "SELECT max(number) FROM (SELECT number FROM groups WHERE number > ?1 ORDER BY number LIMIT ?2)",
    )?;
    let Some(last) = select.query_row([after, GROUPS_STEP], |row| row.get::<_, Option<i64>>(0))? else {
        run(db, "DELETE FROM offset_topics WHERE number = ?1", [topic])?;
        return Ok(None);
    };
    // One statement for each group, so that SQLite finds the rows by their key.
    let mut groups = db.prepare_cached(
        "SELECT number FROM groups WHERE number > ?1 AND number <= ?2 AND EXISTS
         (SELECT 1 FROM group_offsets WHERE group_number = number AND topic_number = ?3)",
    )?;
    let groups: Vec<i64> =
        groups.query_map([after, last, topic], |row| row.get(0))?.collect::<Result<_, _>>()?;
    let mut delete =
        db.prepare_cached("DELETE FROM group_offsets WHERE group_number = ?1 AND topic_number = ?2")?;
    for group in groups {
        delete.execute([group, topic])?;
        delete_if_empty(db, group)?;
    }
    Ok(Some(last))
}

/// Deletes offsets of the group with number `group`.
pub(super) fn delete_of(db: &Connection, group: i64, keys: &[OffsetKey]) -> Result<(), RequestError> {
    let mut delete = db.prepare_cached(
        "DELETE FROM group_offsets WHERE group_number = ?1 AND partition_index = ?3
         AND topic_number = (SELECT number FROM offset_topics WHERE id = ?2)",
    )?;
    for key in keys {
        delete.execute(params![group, key.topic.0, key.partition.0])?;
    }
    delete_if_empty(db, group)
}

/// Reads an offset from the columns starting at `at`: offset, leader epoch, metadata, commit time, expiry
/// time.
pub(super) fn offset_row(
    key: OffsetKey,
    topic_name: Arc<str>,
    row: &Row<'_>,
    at: usize,
) -> Result<OffsetRow, RequestError> {
    Ok(OffsetRow {
        key,
        topic_name,
        offset: Offset(row.get(at)?),
        leader_epoch: row.get::<_, Option<i32>>(at + 1)?.map_or(LeaderEpoch::NONE, LeaderEpoch),
        metadata: row.get(at + 2)?,
        committed_at: TimestampMs(row.get(at + 3)?),
        expires_at: row.get::<_, Option<i64>>(at + 4)?.map(TimestampMs),
    })
}

/// The topic with this number, which an offset refers to.
pub(super) fn topic_numbered(db: &Connection, number: i64) -> Result<OffsetTopic, RequestError> {
    let mut select = db.prepare_cached("SELECT id, name FROM offset_topics WHERE number = ?1")?;
    let topic = select.query_row([number], offset_topic).optional()?;
    topic.ok_or_else(|| {
        RequestError::damage(format!(
            "table group_offsets refers to topic {number}, which is missing from table offset_topics"
        ))
    })
}

fn offset_topic(row: &Row<'_>) -> rusqlite::Result<OffsetTopic> {
    Ok(OffsetTopic { id: TopicId(row.get(0)?), name: row.get(1)? })
}

fn topic_named(db: &Connection, id: TopicId) -> Result<Option<(i64, Arc<str>)>, RequestError> {
    let mut select = db.prepare_cached("SELECT number, name FROM offset_topics WHERE id = ?1")?;
    Ok(select.query_row([id.0], |row| Ok((row.get(0)?, row.get(1)?))).optional()?)
}

fn topic_number(db: &Connection, id: TopicId) -> Result<Option<i64>, RequestError> {
    first_value(db, "SELECT number FROM offset_topics WHERE id = ?1", [id.0])
}

/// The number of the offset's topic.
pub(super) fn topic_number_or_new(db: &Connection, row: &OffsetRow) -> Result<i64, RequestError> {
    if let Some(number) = topic_number(db, row.key.topic)? {
        return Ok(number);
    }
    let mut insert = db.prepare_cached("INSERT INTO offset_topics (id, name) VALUES (?1, ?2)")?;
    Ok(insert.insert(params![row.key.topic.0, &*row.topic_name])?)
}
