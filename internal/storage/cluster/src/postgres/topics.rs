//! The store of topics.
//!
//! Each change first raises the version of topics, whose row stays locked until the commit. So changes follow each other,
//! and a broker that has seen a version has missed no earlier change.
//!
//! A topic that is created again gets the shards of the deleted one. Another shard could have a lower leader epoch, and clients that
//! do not compare topic ids would then ignore the new metadata.

use std::collections::BTreeMap;

use async_trait::async_trait;
use ottla_records::{LogId, Offset, ProducerId, TimestampMs, TopicId};
use ottla_storage::{
    Arrival, CreateTopicError, NewTopic, ProducerIdBlock, StateStoreError, TopicRow, TopicState, TopicStore,
};
use tokio_postgres::Row;

use super::{
    Postgres,
    brokers::hint,
    connection::{Columns, Sql, bytea, column, sql},
    settings::{raise_version, stored_fact, to_arrays},
    turns::has_turn,
};

impl Postgres {
    /// The shards for new logs. Each belongs to the next broker.
    async fn next_shards(&self, count: u32) -> Result<Vec<i64>, StateStoreError> {
        Ok(self.session()?.next_shards(count).await?)
    }

    /// The one shard for an ordered topic and its view. Of the former shards of these names, it has the highest epoch.
    async fn shard_of_ordered(&self, names: Vec<String>) -> Result<Vec<i64>, StateStoreError> {
        let former = sql!(
            "SELECT id::bigint FROM shard WHERE id IN (SELECT unnest(shards) FROM former_topic WHERE name = ANY($1))
             ORDER BY epoch DESC LIMIT 1",
            names,
        );
        let former = column(&self.read(former).await?, |row| row.get(0));
        if former.is_empty() { self.next_shards(1).await } else { Ok(former) }
    }

    async fn change_topics(&self, statements: Vec<Sql>) -> Result<Vec<Row>, StateStoreError> {
        self.write([raise_version("topics"), hint()].into_iter().chain(statements).collect()).await
    }
}

#[async_trait]
impl TopicStore for Postgres {
    async fn load(&self) -> Result<Vec<TopicRow>, StateStoreError> {
        self.changed_since(0).await
    }

    async fn changed_since(&self, version: u64) -> Result<Vec<TopicRow>, StateStoreError> {
        let query = sql!(
            "SELECT id, name, setting_names, setting_values, deleted_at IS NULL,
                    ARRAY(SELECT id FROM log WHERE topic = topic.id ORDER BY partition), replicas
             FROM topic WHERE changed > $1",
            version.cast_signed(),
        );
        Ok(column(&self.read(query).await?, |row| TopicRow {
            id: row.topic(0),
            name: row.get(1),
            settings: row.texts(2).into_iter().zip(row.texts(3)).collect(),
            state: if row.get(4) { TopicState::Live } else { TopicState::Deleting },
            logs: logs(row, 5),
            replicas: row.get(6),
        }))
    }

    async fn create(&self, topic: NewTopic) -> Result<TopicRow, CreateTopicError> {
        let NewTopic { id, partitions, replicas, .. } = topic;
        let (names, values) = to_arrays(&topic.settings);
        let insert = sql!(
            "INSERT INTO topic SELECT $1, $2, $3, $4, $5, value FROM counter WHERE name = 'topics'
             ON CONFLICT (name) WHERE deleted_at IS NULL DO NOTHING",
            id.0.to_vec(),
            topic.name.clone(),
            names,
            values,
            replicas,
        );
        match self
            .change_topics(vec![insert, add_logs(id, self.next_shards(partitions).await?)])
            .await?
            .first()
            .map(|row| logs(row, 0))
        {
            Some(logs) if logs.len() == partitions as usize => Ok(topic.into_row(logs)),
            _ => Err(CreateTopicError::Exists(topic.name)),
        }
    }

    async fn create_ordered(
        &self,
        topic: NewTopic,
        view: NewTopic,
    ) -> Result<[TopicRow; 2], CreateTopicError> {
        let id = topic.id.0.to_vec();
        let names = vec![topic.name.clone(), view.name.clone()];
        let (topic_names, topic_values) = to_arrays(&topic.settings);
        let (view_names, view_values) = to_arrays(&view.settings);
        let insert = sql!(
            "INSERT INTO topic SELECT new.*, $8, value
             FROM counter, (VALUES ($1::bytea, ($2::text[])[1], $3::bytea[], $4::bytea[]), ($5, ($2::text[])[2], $6, $7)) new
             WHERE counter.name = 'topics' AND NOT EXISTS (SELECT FROM topic WHERE name = ANY($2) AND deleted_at IS NULL)",
            id.clone(),
            names.clone(),
            topic_names,
            topic_values,
            view.id.0.to_vec(),
            view_names,
            view_values,
            topic.replicas,
        );
        let outcome = sql!(
            "SELECT ARRAY(SELECT id FROM log WHERE topic = $1 ORDER BY partition), ARRAY(SELECT id FROM log WHERE topic = $2),
             (SELECT name FROM topic WHERE name = ANY($3) AND deleted_at IS NULL ORDER BY array_position($3, name) LIMIT 1)",
            id,
            view.id.0.to_vec(),
            names,
        );
        let shard = self.shard_of_ordered(vec![topic.name.clone(), view.name.clone()]).await?;
        let [topic_logs, view_logs] =
            [&topic, &view].map(|new| add_logs(new.id, shard.repeat(new.partitions as usize)));
        let rows = self.change_topics(vec![insert, topic_logs, view_logs, outcome]).await?;
        match rows.first().map(|row| (logs(row, 0), logs(row, 1), row.get(2))) {
            Some((topic_logs, view_logs, _)) if !topic_logs.is_empty() => {
                Ok([topic.into_row(topic_logs), view.into_row(view_logs)])
            }
            Some((.., Some(name))) => Err(CreateTopicError::Exists(name)),
            _ => Err(StateStoreError::Refused("the topics have just changed".into()).into()),
        }
    }

    async fn set_settings(
        &self,
        id: TopicId,
        settings: BTreeMap<String, String>,
        seen: u64,
    ) -> Result<bool, StateStoreError> {
        let (names, values) = to_arrays(&settings);
        let update = sql!(
            concat!("UPDATE topic SET setting_names = $2, setting_values = $3, changed = (SELECT value FROM counter WHERE name = 'topics')
             WHERE id = $1 AND deleted_at IS NULL AND changed <= $4 AND ", has_turn!(), " RETURNING id"),
            id.0.to_vec(),
            names,
            values,
            i64::try_from(seen).unwrap_or(i64::MAX),
        );
        self.change_in_turn(vec![raise_version("topics"), hint(), update]).await
    }

    async fn add_partitions(&self, id: TopicId, count: u32) -> Result<Option<Vec<LogId>>, StateStoreError> {
        let update = sql!(
            "UPDATE topic SET changed = (SELECT value FROM counter WHERE name = 'topics') WHERE id = $1",
            id.0.to_vec()
        );
        Ok(self
            .change_topics(vec![update, add_logs(id, self.next_shards(count).await?)])
            .await?
            .first()
            .map(|row| logs(row, 0)))
    }

    async fn mark_all_deleting(&self, ids: Vec<TopicId>) -> Result<bool, StateStoreError> {
        // An ordered topic has one shard, which must not get all partitions of a plain successor.
        let remember = sql!(
            "INSERT INTO former_topic AS former
             SELECT name, ARRAY(SELECT (log.id % 1024)::smallint FROM log WHERE log.topic = topic.id
                                AND (partition = 0 OR 'order.view' <> ALL(setting_names)) ORDER BY partition)
             FROM topic WHERE id = ANY($1) AND deleted_at IS NULL
             ON CONFLICT (name) DO UPDATE
             SET shards = excluded.shards || former.shards[cardinality(excluded.shards) + 1:], deleted_at = now()",
            column(&ids, |id| id.0.to_vec()),
        );
        let delete = sql!(
            "WITH gone AS (DELETE FROM log WHERE topic = ANY($1) RETURNING id, cut),
             queued AS (INSERT INTO deleted_log SELECT id FROM gone WHERE cut > 0),
             forgotten AS (DELETE FROM arrival WHERE log IN (SELECT id FROM gone))
             UPDATE topic SET deleted_at = now(), changed = (SELECT value FROM counter WHERE name = 'topics')
             WHERE id = ANY($1) AND deleted_at IS NULL RETURNING id",
            column(&ids, |id| id.0.to_vec()),
        );
        Ok(!self.change_topics(vec![remember, delete]).await?.is_empty())
    }

    async fn drop_deleted(&self, id: TopicId) -> Result<(), StateStoreError> {
        self.change(vec![sql!("DELETE FROM topic WHERE id = $1 AND deleted_at IS NOT NULL", id.0.to_vec())])
            .await
    }

    async fn arrivals(&self, logs: Vec<LogId>) -> Result<Vec<Arrival>, StateStoreError> {
        let query = sql!(
            "SELECT log, end_offset, arrived_at FROM arrival WHERE log = ANY($1) ORDER BY log, end_offset",
            column(&logs, |log| log.0.cast_signed()),
        );
        Ok(column(&self.read(query).await?, |row| Arrival {
            log: LogId(row.get::<_, i64>(0).cast_unsigned()),
            end: Offset(row.get(1)),
            at: TimestampMs(row.get(2)),
        }))
    }

    async fn change_arrivals(
        &self,
        removed: Vec<Arrival>,
        added: Vec<Arrival>,
    ) -> Result<(), StateStoreError> {
        let remove = sql!(
            "DELETE FROM arrival USING unnest($1::bigint[], $2::bigint[]) old(id, old_end) WHERE log = id AND end_offset = old_end",
            column(&removed, |it| it.log.0.cast_signed()),
            column(&removed, |it| it.end.0),
        );
        let add = sql!(
            "INSERT INTO arrival SELECT * FROM unnest($1::bigint[], $2::bigint[], $3::bigint[]) new(log, end_offset, arrived_at)
             WHERE EXISTS (SELECT FROM log WHERE id = new.log) ON CONFLICT DO NOTHING",
            column(&added, |it| it.log.0.cast_signed()),
            column(&added, |it| it.end.0),
            column(&added, |it| it.at.0),
        );
        self.change(vec![remove, add]).await
    }

    async fn reserve_producer_ids(
        &self,
        count: u32,
        lowest: ProducerId,
    ) -> Result<ProducerIdBlock, StateStoreError> {
        let update = sql!(
            "UPDATE counter SET value = greatest(value, $2) + $1 WHERE name = 'producer_ids' RETURNING value - $1",
            i64::from(count),
            lowest.0
        );
        let first = self.write(vec![update]).await?.first().map(|row| ProducerId(row.get(0)));
        let first =
            first.ok_or_else(|| StateStoreError::Refused("the counter of producer ids is missing".into()))?;
        Ok(ProducerIdBlock { first, count })
    }

    async fn cluster_id(&self, proposed: &str) -> Result<String, StateStoreError> {
        let rows = self.write(vec![stored_fact("cluster_id", bytea(proposed))]).await?;
        let Some(id) = rows.first().map(|row| row.text(0)) else { return Ok(String::new()) };
        let _ = self.0.cluster_id.set(id.clone());
        Ok(id)
    }
}

/// Gives a live topic logs in the first of these shards, until it has as many logs as the list is long.
/// An ordered topic stays in the shard that it has, and a plain topic prefers its former shards.
fn add_logs(id: TopicId, shards: Vec<i64>) -> Sql {
    sql!(
        "WITH added AS (
             INSERT INTO log (id, topic, partition)
             SELECT nextval('log_number') * 1024 + coalesce(first.id % 1024, former.shards[existing + place], shard), topic.id, existing + place - 1
             FROM topic LEFT JOIN log first ON first.topic = topic.id AND first.partition = 0 AND 'order.view' = ANY(setting_names)
                        LEFT JOIN former_topic former ON former.name = topic.name AND NOT setting_names && '{order.view,order.topic}',
                  unnest($2::bigint[]) WITH ORDINALITY new(shard, place), (SELECT count(*) AS existing FROM log WHERE topic = $1) old
             WHERE topic.id = $1 AND topic.deleted_at IS NULL AND existing + place <= cardinality($2)
             RETURNING id, partition)
         SELECT ARRAY(SELECT id FROM added ORDER BY partition) FROM topic WHERE id = $1 AND deleted_at IS NULL",
        id.0.to_vec(),
        shards,
    )
}

fn logs(row: &Row, column: usize) -> Vec<LogId> {
    row.get::<_, Vec<i64>>(column).into_iter().map(|id| LogId(id.cast_unsigned())).collect()
}
