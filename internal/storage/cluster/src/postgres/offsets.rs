//! The store of committed offsets.

use std::collections::BTreeMap;

use async_trait::async_trait;
use ottla_records::{TimestampMs, TopicId};
use ottla_storage::{
    BoxFuture, Expirable, Expired, ExpiringGroups, Expiry, OffsetCursor, OffsetKey, OffsetPage, OffsetRow,
    OffsetStore, OffsetTopic, StateStoreError,
};

use super::{
    Postgres,
    connection::{Columns, Sql, bytea, column, sql},
    groups::{first_after, groups_with_offsets, limit},
    offset_cache::delete_unused_stamps,
    offset_rows::{key, offset, page},
    repeats::{self, last_commit},
    session::Session,
};

/// A query for the columns of offsets, with the times of repeats.
macro_rules! select_offsets {
    ($rest:literal) => {
        concat!(
            "SELECT topic, partition, topic_name, position, leader_epoch, metadata, ",
            last_commit!(),
            ", expires_at ",
            $rest
        )
    };
}

/// A statement whose parameters are the group and eight arrays with the columns of offsets. Of several offsets of a
/// partition, only the last one is there.
pub(super) fn with_offsets(text: &'static str, group: &str, offsets: &[OffsetRow]) -> Sql {
    let last: BTreeMap<_, _> = offsets.iter().map(|row| (row.key, row)).collect();
    let rows = Vec::from_iter(last.into_values());
    sql!(
        text,
        bytea(group),
        column(&rows, |it| it.key.topic.0.to_vec()),
        column(&rows, |it| it.key.partition.0),
        column(&rows, |it| bytea(&it.topic_name)),
        column(&rows, |it| it.offset.0),
        column(&rows, |it| it.leader_epoch.0),
        column(&rows, |it| bytea(&it.metadata)),
        column(&rows, |it| it.committed_at.0),
        column(&rows, |it| it.expires_at.map(|time| time.0)),
    )
}

/// A statement whose parameters are an id and two arrays with partitions.
pub(super) fn with_keys(text: &'static str, id: &str, keys: &[OffsetKey]) -> Sql {
    sql!(text, bytea(id), column(keys, |it| it.topic.0.to_vec()), column(keys, |it| it.partition.0))
}

/// A plain commit or a deletion replaces the pending offsets of its partitions. It locks them first, as a decision does.
fn delete_pending(group: &str, keys: &[OffsetKey]) -> Sql {
    let text = "DELETE FROM pending_offset WHERE group_id = $1 AND (topic, partition) IN (SELECT * FROM unnest($2::bytea[], $3::int[]))";
    with_keys(text, group, keys)
}

/// The statements of a plain commit.
pub(super) fn commit(session: &Session, group: &str, offsets: &[OffsetRow]) -> Vec<Sql> {
    let retention = session.link.offset_limits().retention;
    let commit = repeats::parameters(with_offsets(repeats::COMMIT, group, offsets), offsets, retention);
    vec![delete_pending(group, &column(offsets, |it| it.key)), commit]
}

#[async_trait]
impl OffsetStore for Postgres {
    fn commit_offsets(&self, group: &str, offsets: Vec<OffsetRow>) -> BoxFuture<Result<(), StateStoreError>> {
        let written = self.write_for(|session| commit(session, group, &offsets));
        Box::pin(async { written.await.map(drop) })
    }

    async fn read_offsets(
        &self,
        group: &str,
        keys: Vec<OffsetKey>,
    ) -> Result<Vec<OffsetRow>, StateStoreError> {
        let session = self.session()?;
        let query = select_offsets!(
            "FROM unnest($2::bytea[], $3::int[]) WITH ORDINALITY wanted(topic, partition, place)
             JOIN group_offset o USING (topic, partition) WHERE group_id = $1 ORDER BY place"
        );
        Ok(column(&session.read(with_keys(query, group, &keys)).await?, offset))
    }

    async fn read_offset_page(
        &self,
        group: &str,
        from: Option<OffsetCursor>,
        max: usize,
    ) -> Result<OffsetPage, StateStoreError> {
        let session = self.session()?;
        if let Some(page) = session.offsets.read_page(&session, group, from, max).await? {
            return Ok(page);
        }
        let query = sql!(
            select_offsets!(
                "FROM group_offset o WHERE group_id = $1 AND (topic, partition) >= ($2, $3) ORDER BY topic, partition LIMIT $4"
            ),
            bytea(group),
            from.map_or_else(Vec::new, |from| from.topic.to_be_bytes().to_vec()),
            from.map_or(0, |from| from.partition.0),
            limit(max.saturating_add(1)),
        );
        Ok(page(column(&session.read(query).await?, offset), max))
    }

    async fn has_offsets(&self, group: &str) -> Result<bool, StateStoreError> {
        // Without the order, Postgres may scan the table until it meets the group.
        let first = "SELECT FROM group_offset WHERE group_id = $1 ORDER BY topic, partition LIMIT 1";
        Ok(!self.read(sql!(first, bytea(group))).await?.is_empty())
    }

    async fn offset_topics(&self, group: Option<&str>) -> Result<Vec<OffsetTopic>, StateStoreError> {
        let query = match group {
            Some(group) => {
                sql!("SELECT DISTINCT ON (topic) topic, topic_name FROM group_offset WHERE group_id = $1 ORDER BY topic", bytea(group))
            }
            // This jumps from topic to topic in the index.
            None => sql!(
                "WITH RECURSIVE found AS (
                     (SELECT topic, topic_name FROM group_offset ORDER BY topic LIMIT 1)
                     UNION ALL SELECT next.* FROM found,
                     LATERAL (SELECT topic, topic_name FROM group_offset WHERE topic > found.topic ORDER BY topic LIMIT 1) next)
                 SELECT * FROM found"
            ),
        };
        Ok(column(&self.read(query).await?, |row| OffsetTopic { id: row.topic(0), name: row.text(1).into() }))
    }

    fn delete_offsets(&self, group: &str, keys: Vec<OffsetKey>) -> BoxFuture<Result<(), StateStoreError>> {
        let delete = "DELETE FROM group_offset WHERE group_id = $1 AND (topic, partition) IN (SELECT * FROM unnest($2::bytea[], $3::int[]))";
        Box::pin(self.change(vec![delete_pending(group, &keys), with_keys(delete, group, &keys)]))
    }

    fn delete_offsets_of_group(&self, group: &str) -> BoxFuture<Result<(), StateStoreError>> {
        let texts = [
            "DELETE FROM pending_offset WHERE group_id = $1",
            "DELETE FROM group_offset WHERE group_id = $1",
        ];
        Box::pin(self.change(texts.map(|text| sql!(text, bytea(group))).into()))
    }

    async fn delete_offsets_of_topic(&self, topic: TopicId) -> Result<(), StateStoreError> {
        let texts = [
            "DELETE FROM pending_offset WHERE topic = $1",
            "DELETE FROM group_offset WHERE topic = $1 AND (group_id, partition) IN
                 (SELECT group_id, partition FROM group_offset WHERE topic = $1 LIMIT 5000)",
            "SELECT FROM group_offset WHERE topic = $1 LIMIT 1",
        ];
        while !self.write(texts.map(|text| sql!(text, topic.0.to_vec())).into()).await?.is_empty() {}
        Ok(())
    }

    async fn groups_with_expired_offsets(
        &self,
        expiry: Expiry,
        after: Option<&str>,
        max: usize,
    ) -> Result<ExpiringGroups, StateStoreError> {
        let query = sql!(
            concat!(groups_with_offsets!(), "SELECT ids.id, NOT EXISTS (SELECT FROM member WHERE group_id = ids.id) AND EXISTS (
                 SELECT FROM group_offset o WHERE group_id = ids.id
                 AND coalesce(expires_at <= $3, coalesce(empty_since, committed_at) <= $4)
                 AND NOT EXISTS (SELECT FROM pending_offset p WHERE (p.group_id, p.topic, p.partition) = (o.group_id, o.topic, o.partition)))
             FROM (SELECT id FROM with_offsets LIMIT $2) ids LEFT JOIN consumer_group USING (id) ORDER BY id"),
            first_after(after),
            limit(max),
            expiry.now.0,
            expiry.cutoff().0,
        );
        let rows = self.read(query).await?;
        Ok(ExpiringGroups {
            groups: rows.iter().filter(|row| row.get(1)).map(|row| row.text(0).into()).collect(),
            next: rows.last().filter(|_| rows.len() == max).map(|row| row.text(0).into()),
        })
    }

    fn expire_offsets(
        &self,
        group: &str,
        which: Expirable,
        expiry: Expiry,
        max: usize,
    ) -> BoxFuture<Result<Expired, StateStoreError>> {
        let topics = match which {
            Expirable::OfMemberless => None,
            Expirable::OfTopics(topics) => Some(column(&topics, |topic| topic.0.to_vec())),
        };
        // The lock makes a decision of another broker visible, which may have renewed an offset a moment ago.
        let delete = sql!(
            "WITH expired AS (
                 SELECT topic, partition FROM group_offset o WHERE group_id = $1
                 AND coalesce(topic = ANY($2::bytea[]), NOT EXISTS (SELECT FROM member WHERE group_id = $1))
                 AND coalesce(expires_at <= $3,
                     coalesce((SELECT empty_since FROM consumer_group WHERE id = $1 AND $2 IS NULL), committed_at) <= $4)
                 AND NOT EXISTS (SELECT FROM pending_offset p WHERE (p.group_id, p.topic, p.partition) = ($1, o.topic, o.partition))
                 ORDER BY topic, partition LIMIT $5::bigint + 1 FOR UPDATE),
             gone AS (DELETE FROM group_offset WHERE group_id = $1
                      AND (topic, partition) IN (SELECT * FROM expired ORDER BY topic, partition LIMIT $5))
             SELECT * FROM expired ORDER BY topic, partition",
            bytea(group),
            topics,
            expiry.now.0,
            expiry.cutoff().0,
            limit(max).min(i64::MAX - 1),
        );
        let written = self.write(vec![repeats::renew(group, expiry), delete]);
        Box::pin(async move {
            let rows = written.await?;
            Ok(Expired { deleted: rows.iter().take(max).map(key).collect(), more: rows.len() > max })
        })
    }

    async fn tidy_offsets(&self, now: TimestampMs) -> Result<(), StateStoreError> {
        let session = self.session()?;
        while !session.tidy(repeats::settle(now)).await?.is_empty() {}
        session.tidy(delete_unused_stamps()).await.map(drop)
    }
}
