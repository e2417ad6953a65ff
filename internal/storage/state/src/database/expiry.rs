//! Finds expired committed offsets, in SQL (KIP-211). [`Expiry`] defines the rule.

use std::collections::BTreeSet;

use ottla_records::{PartitionIndex, TimestampMs, TopicId};
use ottla_storage::{Expirable, Expired, ExpiringGroups, Expiry, OffsetKey};
use rusqlite::{Connection, OptionalExtension, params};

use super::{
    error::RequestError,
    groups::{limit, page_after},
    offsets::delete_of,
    repeats::Repeats,
};

/// Looks for expired offsets in some of the groups without members, after the group `after`. It uses only the stored
/// times, so [`expire`] may keep offsets whose commit was repeated.
pub(super) fn find(
    db: &Connection,
    expiry: Expiry,
    after: Option<&str>,
    max: usize,
) -> Result<ExpiringGroups, RequestError> {
    let mut select = page_after!(
        db,
        after,
        "SELECT id, EXISTS (SELECT 1 FROM group_offsets WHERE group_number = number
         AND coalesce(expires_at <= ?2, coalesce(empty_since, committed_at) <= ?3)) FROM groups",
        "AND NOT EXISTS (SELECT 1 FROM group_members WHERE group_number = number) ORDER BY id LIMIT ?4"
    )?;
    let after = after.unwrap_or_default();
    let mut rows = select.query(params![after, expiry.now.0, expiry.cutoff().0, limit(max)])?;
    let mut found = ExpiringGroups::default();
    let mut looked_at = 0;
    while let Some(row) = rows.next()? {
        looked_at += 1;
        let has_expired = row.get(1)?;
        if looked_at == max {
            found.next = Some(row.get(0)?);
        }
        if has_expired {
            found.groups.push(row.get(0)?);
        }
    }
    Ok(found)
}

/// Deletes some of a group's expired offsets.
pub(super) fn expire(
    db: &Connection,
    repeats: &Repeats,
    group: &str,
    which: &Expirable,
    expiry: Expiry,
    max: usize,
) -> Result<Expired, RequestError> {
    let mut expired = Expired::default();
    let mut select = db.prepare_cached(
        "SELECT number, empty_since, EXISTS (SELECT 1 FROM group_members WHERE group_number = number)
         FROM groups WHERE id = ?1",
    )?;
    let found = select.query_row([group], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?))).optional()?;
    let Some((group, empty_since, has_members)): Option<(i64, Option<i64>, bool)> = found else {
        return Ok(expired);
    };
    let (empty_since, topics) = match which {
        Expirable::OfMemberless if has_members => return Ok(expired),
        Expirable::OfMemberless => (empty_since, None),
        Expirable::OfTopics(topics) => (None, Some(topics.iter().collect::<BTreeSet<_>>())),
    };
    let mut select = db.prepare_cached(
        "SELECT id, partition_index, topic_number, committed_at, expires_at
         FROM group_offsets CROSS JOIN offset_topics ON number = topic_number
         WHERE group_number = ?1 AND coalesce(expires_at <= ?2, coalesce(?4, committed_at) <= ?3)
         AND (topic_number, partition_index) NOT IN
         (SELECT topic_number, partition_index FROM pending_offsets WHERE group_number = ?1)",
    )?;
    let mut rows = select.query(params![group, expiry.now.0, expiry.cutoff().0, empty_since])?;
    while let Some(row) = rows.next()? {
        let key = OffsetKey { topic: TopicId(row.get(0)?), partition: PartitionIndex(row.get(1)?) };
        let row_key = (group, row.get(2)?, key.partition);
        let committed_at = TimestampMs(row.get(3)?);
        let expires_at = row.get::<_, Option<i64>>(4)?.map(TimestampMs);
        let counts_from_commit = empty_since.is_none() || expires_at.is_some();
        if topics.as_ref().is_some_and(|topics| !topics.contains(&&key.topic))
            || (counts_from_commit && !repeats.has_expired(row_key, committed_at, expires_at, expiry))
        {
            continue;
        }
        if expired.deleted.len() == max {
            expired.more = true;
            break;
        }
        expired.deleted.push(key);
    }
    drop(rows);
    if !expired.deleted.is_empty() {
        delete_of(db, group, &expired.deleted)?;
    }
    Ok(expired)
}
