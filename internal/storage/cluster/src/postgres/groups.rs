//! The store of groups and their members.

use std::sync::Arc;

use async_trait::async_trait;
use ottla_records::{TimestampMs, TopicId};
use ottla_storage::{
    BoxFuture, GroupChange, GroupKind, GroupListing, GroupRow, GroupStore, MemberRow, StateStoreError,
    StoredGroup,
};
use tokio_postgres::Row;

use super::{
    Postgres,
    connection::{Columns, Sql, bytea, column, sql},
};

/// The most groups that are loaded at a time, because each can be large.
const LOAD_MAX: usize = 100;

/// The least id that follows this one.
pub(super) fn first_after(after: Option<&str>) -> Vec<u8> {
    after.map_or_else(Vec::new, |after| [after.as_bytes(), &[0]].concat())
}

/// Defines `with_offsets`: the ids of the groups with offsets from `$1` on, in order. It jumps from group to group in the index.
macro_rules! groups_with_offsets {
    () => {
        "WITH RECURSIVE with_offsets(id) AS (
             (SELECT group_id FROM group_offset WHERE group_id >= $1 ORDER BY group_id LIMIT 1)
             UNION ALL SELECT next.group_id FROM with_offsets,
             LATERAL (SELECT group_id FROM group_offset WHERE group_id > id ORDER BY group_id LIMIT 1) next) "
    };
}
pub(super) use groups_with_offsets;

/// A count as a parameter of `LIMIT`.
pub(super) fn limit(max: usize) -> i64 {
    i64::try_from(max).unwrap_or(i64::MAX)
}

#[async_trait]
impl GroupStore for Postgres {
    async fn load_groups(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<StoredGroup>, StateStoreError> {
        // Only the first row of each group has its state.
        let query = sql!(
            "SELECT g.id, kind, epoch, protocol_type,
                    CASE WHEN row_number() OVER (PARTITION BY g.id ORDER BY m.id) = 1 THEN g.state END,
                    empty_since, m.id, instance_id, client_id, client_host, m.state
             FROM (SELECT * FROM consumer_group g WHERE id >= $1 AND EXISTS (SELECT FROM member WHERE group_id = g.id)
                   ORDER BY id LIMIT $2) g
             JOIN member m ON group_id = g.id ORDER BY g.id, m.id",
            first_after(after),
            limit(max.min(LOAD_MAX)),
        );
        self.read(query)
            .await?
            .chunk_by(|a, b| a.get::<_, &[u8]>(0) == b.get::<_, &[u8]>(0))
            .map(group)
            .collect()
    }

    async fn load_group(&self, id: &str) -> Result<Option<StoredGroup>, StateStoreError> {
        // Only the first row repeats the group's state.
        let query = sql!(
            "SELECT g.id, kind, epoch, protocol_type, CASE WHEN row_number() OVER (ORDER BY m.id) = 1 THEN g.state END,
                    empty_since, m.id, instance_id, client_id, client_host, m.state
             FROM consumer_group g LEFT JOIN member m ON group_id = g.id WHERE g.id = $1 ORDER BY m.id",
            bytea(id),
        );
        let rows = self.read(query).await?;
        (!rows.is_empty()).then(|| group(&rows)).transpose()
    }

    fn change_groups(&self, changes: Vec<GroupChange>) -> BoxFuture<Result<(), StateStoreError>> {
        Box::pin(self.change(changes.into_iter().flat_map(statements).collect()))
    }

    async fn list_groups(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<GroupListing>, StateStoreError> {
        let query = sql!(
            concat!(groups_with_offsets!(), "SELECT id, kind, coalesce(protocol_type, ''), EXISTS (SELECT FROM member WHERE group_id = ids.id)
             FROM ((SELECT id FROM consumer_group WHERE id >= $1 ORDER BY id LIMIT $2)
                   UNION (SELECT id FROM with_offsets LIMIT $2)
                   UNION (SELECT DISTINCT group_id FROM pending_offset WHERE group_id >= $1 ORDER BY group_id LIMIT $2)) ids
             LEFT JOIN consumer_group USING (id) ORDER BY id LIMIT $2"),
            first_after(after),
            limit(max),
        );
        Ok(column(&self.read(query).await?, listing))
    }

    async fn groups_of_topic(
        &self,
        topic: TopicId,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<GroupListing>, StateStoreError> {
        let query = sql!(
            "SELECT id, kind, coalesce(protocol_type, ''), EXISTS (SELECT FROM member WHERE group_id = ids.id)
             FROM (SELECT group_id FROM group_offset WHERE topic = $3 AND group_id >= $1
                   UNION SELECT group_id FROM share JOIN consumer_group ON id = group_id WHERE topic = $3 AND group_id >= $1
                   ORDER BY group_id LIMIT $2) ids(id)
             LEFT JOIN consumer_group USING (id) ORDER BY id",
            first_after(after),
            limit(max),
            topic.0.to_vec(),
        );
        Ok(column(&self.read(query).await?, listing))
    }
}

fn listing(row: &Row) -> GroupListing {
    GroupListing {
        id: row.text(0).into(),
        kind: row.get::<_, Option<&str>>(1).and_then(GroupKind::named),
        protocol_type: row.text(2),
        has_members: row.get(3),
    }
}

/// A group from its rows, which are at least one.
fn group(rows: &[Row]) -> Result<StoredGroup, StateStoreError> {
    let first = &rows[0];
    let kind = GroupKind::named(first.get(1));
    let row = GroupRow {
        id: first.text(0).into(),
        kind: kind.ok_or_else(|| StateStoreError::Refused("a group has an unknown kind".into()))?,
        epoch: first.get(2),
        protocol_type: first.text(3),
        state: first.bytes(4).unwrap_or_default(),
        empty_since: first.get::<_, Option<i64>>(5).map(TimestampMs),
    };
    let member = |row: &Row| {
        Some(MemberRow {
            state: row.bytes(10)?,
            member_id: row.text(6).into(),
            instance_id: row.get::<_, Option<&[u8]>>(7).map(|_| row.text(7).into()),
            client_id: row.text(8),
            client_host: row.text(9),
        })
    };
    Ok(StoredGroup { row, members: rows.iter().filter_map(member).collect() })
}

fn statements(change: GroupChange) -> Vec<Sql> {
    let delete_member = |group: &str, id: &str| {
        sql!("DELETE FROM member WHERE group_id = $1 AND sha256(id) = sha256($2)", bytea(group), bytea(id))
    };
    match change {
        GroupChange::PutGroup(row) => vec![sql!(
            "INSERT INTO consumer_group VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT (id) DO UPDATE
             SET kind = $2, epoch = $3, protocol_type = $4, state = $5, empty_since = $6",
            bytea(&row.id),
            row.kind.name(),
            row.epoch,
            bytea(&row.protocol_type),
            row.state.to_vec(),
            row.empty_since.map(|time| time.0),
        )],
        GroupChange::DeleteGroup { group } => {
            vec![sql!("DELETE FROM consumer_group WHERE id = $1", bytea(&group))]
        }
        GroupChange::PutMember { group, member } => {
            vec![delete_member(&group, &member.member_id), insert_members(&group, &[member])]
        }
        GroupChange::DeleteMember { group, member_id } => vec![delete_member(&group, &member_id)],
        GroupChange::ReplaceMembers { group, members } => vec![
            sql!("DELETE FROM member WHERE group_id = $1", bytea(&group)),
            // Without members, no foreign key would refuse a group that has no row.
            sql!("SELECT 1 / count(*) FROM consumer_group WHERE id = $1", bytea(&group)),
            insert_members(&group, &members),
        ],
    }
}

fn insert_members(group: &Arc<str>, members: &[MemberRow]) -> Sql {
    sql!(
        "INSERT INTO member SELECT $1, * FROM unnest($2::bytea[], $3::bytea[], $4::bytea[], $5::bytea[], $6::bytea[])",
        bytea(group),
        column(members, |it| bytea(&it.member_id)),
        column(members, |it| it.instance_id.as_deref().map(bytea)),
        column(members, |it| bytea(&it.client_id)),
        column(members, |it| bytea(&it.client_host)),
        column(members, |it| it.state.to_vec()),
    )
}
