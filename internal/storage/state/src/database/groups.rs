//! The requests of the group store in SQL. Each function does one request in the caller's transaction.
//!
//! Table `groups` assigns each group a number, which the other tables use. A group that has only committed
//! offsets has a row without a kind, which is deleted with its last offset.

use std::collections::HashSet;

use bytes::Bytes;
use ottla_records::{TimestampMs, TopicId};
use ottla_storage::{
    GroupChange, GroupKind, GroupListing, GroupRow, MemberRow, StoredGroup, changes_after_restore,
};
use rusqlite::{Connection, Row, Rows, params};

use super::{
    error::RequestError,
    statements::{first_value, run},
};

/// A page of groups ends after the group that exceeds this many bytes.
const PAGE_BYTES: usize = 4 << 20;

/// Prepares a statement for the groups after `$after`. There is one form for the first page and one for later
/// pages, so that SQLite searches a range of the index for both.
macro_rules! page_after {
    ($db:expr, $after:expr, $columns:literal, $rest:literal) => {
        match $after {
            None => $db.prepare_cached(concat!($columns, " WHERE groups.id >= ?1 ", $rest)),
            Some(_) => $db.prepare_cached(concat!($columns, " WHERE groups.id > ?1 ", $rest)),
        }
    };
}
pub(super) use page_after;

/// The number of a group, with or without a kind.
pub(super) fn number(db: &Connection, group: &str) -> Result<Option<i64>, RequestError> {
    first_value(db, "SELECT number FROM groups WHERE id = ?1", [group])
}

/// The number of a group. Assigns one if the group has none.
pub(super) fn number_or_new(db: &Connection, group: &str) -> Result<i64, RequestError> {
    if let Some(number) = number(db, group)? {
        return Ok(number);
    }
    Ok(db.prepare_cached("INSERT INTO groups (id) VALUES (?1)")?.insert([group])?)
}

/// Deletes the row of a group that has no kind and no offsets.
pub(super) fn delete_if_empty(db: &Connection, number: i64) -> Result<(), RequestError> {
    let delete = "DELETE FROM groups WHERE number = ?1 AND kind IS NULL
         AND NOT EXISTS (SELECT 1 FROM group_offsets WHERE group_number = ?1)
         AND NOT EXISTS (SELECT 1 FROM pending_offsets WHERE group_number = ?1)";
    run(db, delete, [number])
}

/// Makes the changes in the given order.
pub(super) fn change(db: &Connection, changes: &[GroupChange]) -> Result<(), RequestError> {
    changes.iter().try_for_each(|change| match change {
        GroupChange::PutGroup(row) => put_group(db, row),
        GroupChange::DeleteGroup { group } => delete_group(db, group),
        GroupChange::PutMember { group, member } => put_member(db, number_of_row(db, group)?, member),
        GroupChange::DeleteMember { group, member_id } => delete_member(db, group, member_id),
        GroupChange::ReplaceMembers { group, members } => replace_members(db, group, members),
    })
}

/// Makes the [changes of a restore](changes_after_restore) to all groups of a copy.
pub(super) fn remove_all_members(db: &Connection, now: TimestampMs) -> Result<(), RequestError> {
    // Version 1 has no groups.
    if !db.table_exists(None, "groups")? {
        return Ok(());
    }
    let mut select = db.prepare("SELECT id FROM groups WHERE kind IS NOT NULL")?;
    let ids: Vec<String> = select.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
    for id in ids {
        if let Some(group) = load_one(db, &id)? {
            change(db, &changes_after_restore(group, now))?;
        }
    }
    Ok(())
}

/// Returns up to `max` groups that have members, after the group `after`. Returns fewer if they are large.
pub(super) fn load_page(
    db: &Connection,
    after: Option<&str>,
    max: usize,
) -> Result<Vec<StoredGroup>, RequestError> {
    let mut select = page_after!(
        db,
        after,
        "SELECT groups.id, kind, epoch, protocol_type, groups.state, empty_since, member_id, instance_id,
         client_id, client_host, members.state
         FROM groups CROSS JOIN group_members AS members ON members.group_number = groups.number",
        "AND kind IS NOT NULL ORDER BY groups.id, member_id"
    )?;
    let mut rows = select.query([after.unwrap_or_default()])?;
    let mut groups: Vec<StoredGroup> = Vec::new();
    let mut bytes = 0;
    while let Some(row) = rows.next()? {
        let id = row.get_ref(0)?.as_str().map_err(rusqlite::Error::from)?;
        if groups.last().is_none_or(|group| *group.row.id != *id) {
            if groups.len() >= max || bytes > PAGE_BYTES {
                break;
            }
            groups.push(StoredGroup { row: group_row(row)?, members: Vec::new() });
        }
        let member = member_row(row, 6)?;
        bytes += member.state.len() + member.client_id.len() + member.client_host.len();
        if let Some(group) = groups.last_mut() {
            group.members.push(member);
        }
    }
    Ok(groups)
}

/// Returns a group with its members; `None` if it has no kind.
pub(super) fn load_one(db: &Connection, group: &str) -> Result<Option<StoredGroup>, RequestError> {
    let mut select = db.prepare_cached(
        "SELECT id, kind, epoch, protocol_type, state, empty_since, number FROM groups
         WHERE id = ?1 AND kind IS NOT NULL",
    )?;
    let mut rows = select.query([group])?;
    let Some(row) = rows.next()? else { return Ok(None) };
    let group = group_row(row)?;
    let number = row.get::<_, i64>(6)?;
    let mut select = db.prepare_cached(
        "SELECT member_id, instance_id, client_id, client_host, state FROM group_members
         WHERE group_number = ?1 ORDER BY member_id",
    )?;
    let members = select.query_and_then([number], |row| member_row(row, 0))?.collect::<Result<_, _>>()?;
    Ok(Some(StoredGroup { row: group, members }))
}

/// Returns up to `max` groups after the group `after`.
pub(super) fn list(
    db: &Connection,
    after: Option<&str>,
    max: usize,
) -> Result<Vec<GroupListing>, RequestError> {
    let mut select = page_after!(
        db,
        after,
        "SELECT id, kind, coalesce(protocol_type, ''),
         EXISTS (SELECT 1 FROM group_members WHERE group_number = number) FROM groups",
        "ORDER BY id LIMIT ?2"
    )?;
    listings(select.query(params![after.unwrap_or_default(), limit(max)])?)
}

/// The same for the groups with offsets or shares in a topic. SQLite looks for the topic in the keys of each group.
pub(super) fn list_of_topic(
    db: &Connection,
    topic: TopicId,
    after: Option<&str>,
    max: usize,
) -> Result<Vec<GroupListing>, RequestError> {
    let mut select = page_after!(
        db,
        after,
        "SELECT id, kind, coalesce(protocol_type, ''),
         EXISTS (SELECT 1 FROM group_members WHERE group_number = number) FROM groups",
        "AND (EXISTS (SELECT 1 FROM group_offsets WHERE group_number = groups.number
                      AND topic_number = (SELECT number FROM offset_topics WHERE offset_topics.id = ?3))
              OR EXISTS (SELECT 1 FROM shares WHERE group_id = groups.id AND topic = ?3))
         ORDER BY id LIMIT ?2"
    )?;
    listings(select.query(params![after.unwrap_or_default(), limit(max), topic.0])?)
}

fn listings(mut rows: Rows<'_>) -> Result<Vec<GroupListing>, RequestError> {
    let mut groups = Vec::new();
    while let Some(row) = rows.next()? {
        let kind: Option<String> = row.get(1)?;
        let protocol_type: String = row.get(2)?;
        groups.push(GroupListing {
            id: row.get(0)?,
            kind: kind.map(|kind| kind_of(&kind, &protocol_type)).transpose()?,
            protocol_type,
            has_members: row.get(3)?,
        });
    }
    Ok(groups)
}

/// Converts a number of rows to SQLite's type.
pub(super) fn limit(max: usize) -> i64 {
    i64::try_from(max).unwrap_or(i64::MAX)
}

/// Reads a group from the first columns: id, kind, epoch, protocol type, state, time since it is empty.
pub(super) fn group_row(row: &Row<'_>) -> Result<GroupRow, RequestError> {
    let kind: String = row.get(1)?;
    Ok(GroupRow {
        id: row.get(0)?,
        kind: kind_of(&kind, &row.get::<_, String>(3)?)?,
        epoch: row.get(2)?,
        protocol_type: row.get(3)?,
        state: Bytes::from(row.get::<_, Vec<u8>>(4)?),
        empty_since: row.get::<_, Option<i64>>(5)?.map(TimestampMs),
    })
}

/// Reads a member from the columns starting at `at`: id, instance id, client id, host, state.
pub(super) fn member_row(row: &Row<'_>, at: usize) -> Result<MemberRow, RequestError> {
    Ok(MemberRow {
        member_id: row.get(at)?,
        instance_id: row.get(at + 1)?,
        client_id: row.get(at + 2)?,
        client_host: row.get(at + 3)?,
        state: Bytes::from(row.get::<_, Vec<u8>>(at + 4)?),
    })
}

/// The table's constraint knows only two kinds. So a share or streams group has the kind `consumer`, with its own protocol type.
fn kind_of(text: &str, protocol_type: &str) -> Result<GroupKind, RequestError> {
    GroupKind::named(if matches!((text, protocol_type), ("consumer", "share" | "streams")) {
        protocol_type
    } else {
        text
    })
    .ok_or_else(|| RequestError::damage(format!("a row of table groups has kind {text:?}")))
}

fn put_group(db: &Connection, row: &GroupRow) -> Result<(), RequestError> {
    let mut put = db.prepare_cached(
        "INSERT INTO groups (id, kind, epoch, protocol_type, state, empty_since) VALUES (?1, ?2, ?3, ?4, ?5, ?6)
         ON CONFLICT (id) DO UPDATE SET kind = excluded.kind, epoch = excluded.epoch,
         protocol_type = excluded.protocol_type, state = excluded.state, empty_since = excluded.empty_since",
    )?;
    let empty_since = row.empty_since.map(TimestampMs::get);
    let kind = if row.kind == GroupKind::Classic { row.kind } else { GroupKind::Consumer };
    put.execute(params![&*row.id, kind.name(), row.epoch, row.protocol_type, &*row.state, empty_since])?;
    Ok(())
}

fn delete_group(db: &Connection, group: &str) -> Result<(), RequestError> {
    let Some(number) = number(db, group)? else { return Ok(()) };
    delete_members(db, number)?;
    let clear =
        "UPDATE groups SET kind = NULL, epoch = NULL, protocol_type = NULL, state = NULL, empty_since = NULL
         WHERE number = ?1";
    run(db, clear, [number])?;
    delete_if_empty(db, number)
}

/// The number of a group that has a kind.
fn number_of_row(db: &Connection, group: &str) -> Result<i64, RequestError> {
    let number = first_value(db, "SELECT number FROM groups WHERE id = ?1 AND kind IS NOT NULL", [group])?;
    number.ok_or_else(|| RequestError::Refused(format!("there is no group {group}")))
}

fn put_member(db: &Connection, group: i64, member: &MemberRow) -> Result<(), RequestError> {
    let mut put = db.prepare_cached(
        "INSERT INTO group_members (group_number, member_id, instance_id, client_id, client_host, state)
         VALUES (?1, ?2, ?3, ?4, ?5, ?6)
         ON CONFLICT (group_number, member_id) DO UPDATE SET instance_id = excluded.instance_id,
         client_id = excluded.client_id, client_host = excluded.client_host, state = excluded.state",
    )?;
    let instance_id = member.instance_id.as_deref();
    put.execute(params![
        group,
        &*member.member_id,
        instance_id,
        member.client_id,
        member.client_host,
        &*member.state
    ])?;
    Ok(())
}

fn delete_member(db: &Connection, group: &str, member_id: &str) -> Result<(), RequestError> {
    let Some(number) = number(db, group)? else { return Ok(()) };
    let delete = "DELETE FROM group_members WHERE group_number = ?1 AND member_id = ?2";
    run(db, delete, params![number, member_id])
}

fn delete_members(db: &Connection, group: i64) -> Result<(), RequestError> {
    run(db, "DELETE FROM group_members WHERE group_number = ?1", [group])
}

fn replace_members(db: &Connection, group: &str, members: &[MemberRow]) -> Result<(), RequestError> {
    let number = number_of_row(db, group)?;
    let ids: HashSet<&str> = members.iter().map(|member| &*member.member_id).collect();
    if ids.len() < members.len() {
        return Err(RequestError::Refused(format!("a member of group {group} is named twice")));
    }
    delete_members(db, number)?;
    members.iter().try_for_each(|member| put_member(db, number, member))
}
