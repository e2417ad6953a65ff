//! The store of transactions. A decision commits their offsets, and turns their partitions into rows of markers.

use async_trait::async_trait;
use ottla_records::{LogId, Marker, Outcome, ProducerEpoch, ProducerInstance, TimestampMs};
use ottla_storage::{
    Admission, BoxFuture, OffsetKey, OffsetRow, PendingOffsets, StateStoreError, TransactionChange,
    TransactionRow, TransactionStore,
};
use tokio_postgres::Row;

use super::{
    Postgres,
    connection::{Columns, Sql, bytea, column, sql},
    groups::limit,
    logs::log,
    offset_rows::key,
    offsets::{with_keys, with_offsets},
};
use crate::meta::{MarkerRow, ShardSet};

#[async_trait]
impl TransactionStore for Postgres {
    async fn load_transactions(
        &self,
        first: &str,
        max: usize,
    ) -> Result<Vec<TransactionRow>, StateStoreError> {
        let rows = self
            .read(sql!("SELECT * FROM txn WHERE id >= $1 ORDER BY id LIMIT $2", bytea(first), limit(max)))
            .await?;
        Ok(column(&rows, |row| TransactionRow {
            id: row.text(0).into(),
            producer: ProducerInstance::new(row.get(1), row.get(2)),
            previous: row
                .get::<_, Option<i64>>(3)
                .zip(row.get(4))
                .map(|(id, epoch)| ProducerInstance::new(id, epoch)),
            is_previous_fenced: row.get(5),
            timeout_ms: row.get(6),
            started_at: row.get::<_, Option<i64>>(7).map(TimestampMs),
            outcome: row.get::<_, Option<bool>>(8).map(outcome),
            updated_at: TimestampMs(row.get(9)),
        }))
    }

    async fn transaction_partitions(&self, id: &str) -> Result<Vec<OffsetKey>, StateStoreError> {
        let query = sql!(
            "SELECT topic, partition FROM txn_partition WHERE txn = $1 ORDER BY topic, partition",
            bytea(id)
        );
        Ok(column(&self.read(query).await?, key))
    }

    fn change_transaction(
        &self,
        TransactionChange { row, partitions, offsets }: TransactionChange,
    ) -> BoxFuture<Result<(), StateStoreError>> {
        let mut statements = vec![sql!(
            "INSERT INTO txn VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10) ON CONFLICT (id) DO UPDATE
             SET (producer_id, producer_epoch, previous_id, previous_epoch, is_previous_fenced, timeout_ms, started_at,
                  is_committed, updated_at) = ($2, $3, $4, $5, $6, $7, $8, $9, $10)",
            bytea(&row.id),
            row.producer.id.0,
            row.producer.epoch.0,
            row.previous.map(|it| it.id.0),
            row.previous.map(|it| it.epoch.0),
            row.is_previous_fenced,
            row.timeout_ms,
            row.started_at.map(|time| time.0),
            row.outcome.map(|outcome| outcome == Outcome::Commit),
            row.updated_at.0,
        )];
        if !partitions.is_empty() {
            let insert = "INSERT INTO txn_partition SELECT $1, * FROM unnest($2::bytea[], $3::int[]) ON CONFLICT DO NOTHING";
            statements.push(with_keys(insert, &row.id, &partitions));
        }
        statements.extend(offsets.map(|(group, rows)| insert_pending(&row.id, &group, &rows, None)));
        statements.extend(row.outcome.into_iter().flat_map(|outcome| decide(&row, outcome)));
        Box::pin(self.change(statements))
    }

    async fn delete_transaction(&self, id: &str) -> Result<(), StateStoreError> {
        self.change(vec![sql!("DELETE FROM txn WHERE id = $1", bytea(id))]).await
    }

    async fn pending_offsets(&self, group: &str) -> Result<Vec<OffsetKey>, StateStoreError> {
        let query = "SELECT DISTINCT topic, partition FROM pending_offset WHERE group_id = $1 ORDER BY topic, partition";
        Ok(column(&self.read(sql!(query, bytea(group))).await?, key))
    }

    async fn pending_groups(&self) -> Result<Vec<(String, String)>, StateStoreError> {
        let rows = self.read(sql!("SELECT DISTINCT group_id, txn FROM pending_offset ORDER BY 1, 2")).await?;
        Ok(column(&rows, |row| (row.text(0), row.text(1))))
    }
}

fn outcome(is_commit: bool) -> Outcome {
    if is_commit { Outcome::Commit } else { Outcome::Abort }
}

fn decide(row: &TransactionRow, outcome: Outcome) -> [Sql; 3] {
    // If the decision has raised the epoch, its markers fence the producer that wrote the batches.
    let raised =
        |previous: ProducerInstance| ProducerInstance::new(previous.id.0, previous.epoch.0.saturating_add(1));
    let producer = row.previous.map_or(row.producer, raised);
    let is_commit = outcome == Outcome::Commit;
    [
        sql!(
            "WITH ended AS (DELETE FROM txn_partition WHERE txn = $1 RETURNING topic, partition)
             INSERT INTO marker (txn, log, producer_id, producer_epoch, is_commit)
             SELECT $1, id, $2, $3, $4 FROM ended JOIN log USING (topic, partition)",
            bytea(&row.id),
            producer.id.0,
            producer.epoch.0,
            is_commit,
        ),
        // Of two offsets of a partition, the one that arrived later counts. All changes lock pending offsets before
        // committed ones. In one statement with the next, this deletion would run last.
        sql!(
            "DELETE FROM pending_offset p USING pending_offset own WHERE $2 AND own.txn = $1 AND p.txn <> $1
             AND p.arrival < own.arrival AND (p.group_id, p.topic, p.partition) = (own.group_id, own.topic, own.partition)",
            bytea(&row.id),
            is_commit,
        ),
        sql!(
            "WITH ended AS (DELETE FROM pending_offset WHERE txn = $1 RETURNING *)
             INSERT INTO group_offset
             SELECT group_id, topic, partition, topic_name, position, leader_epoch, metadata, committed_at, expires_at
             FROM ended WHERE $2 ON CONFLICT (group_id, topic, partition) DO UPDATE
             SET (position, leader_epoch, metadata, committed_at, expires_at) =
                 (excluded.position, excluded.leader_epoch, excluded.metadata, excluded.committed_at, excluded.expires_at)",
            bytea(&row.id),
            is_commit,
        ),
    ]
}

/// Adds pending offsets. With a `guard`, only if the transaction has its producer and its partition.
fn insert_pending(
    id: &str,
    group: &str,
    rows: &[OffsetRow],
    guard: Option<(ProducerInstance, OffsetKey)>,
) -> Sql {
    let mut insert = with_offsets(
        "WITH new AS (
             SELECT * FROM unnest($2::bytea[], $3::int[], $4::bytea[], $5::bigint[], $6::int[], $7::bytea[], $8::bigint[], $9::bigint[])
                 new(topic, partition)
             WHERE $11::bigint IS NULL OR EXISTS (SELECT FROM txn JOIN txn_partition p ON p.txn = id
                 WHERE id = $10 AND (producer_id, producer_epoch, p.topic, p.partition) = ($11, $12, $13, $14))),
         replaced AS (DELETE FROM pending_offset WHERE txn = $10 AND group_id = $1
                      AND (topic, partition) IN (SELECT topic, partition FROM new))
         INSERT INTO pending_offset SELECT $1, *, $10 FROM new",
        group,
        rows,
    );
    let more = sql!(
        "",
        bytea(id),
        guard.map(|(producer, _)| producer.id.0),
        guard.map(|(producer, _)| producer.epoch.0),
        guard.map(|(_, key)| key.topic.0.to_vec()),
        guard.map(|(_, key)| key.partition.0),
    );
    insert.parameters.extend(more.parameters);
    insert
}

/// The lock keeps a decision out until the offsets are stored. The last statement has a row for [`admission`].
pub(super) fn add_pending_offsets(offsets: &PendingOffsets) -> Vec<Sql> {
    let PendingOffsets { transaction, sender, requires, group, rows } = offsets;
    vec![
        sql!("SELECT FROM txn WHERE id = $1 FOR SHARE", bytea(transaction)),
        insert_pending(transaction, group, rows, Some((*sender, *requires))),
        sql!(
            "SELECT producer_epoch, EXISTS (SELECT FROM txn_partition WHERE (txn, topic, partition) = ($1, $3, $4))
             FROM txn WHERE id = $1 AND producer_id = $2",
            bytea(transaction),
            sender.id.0,
            requires.topic.0.to_vec(),
            requires.partition.0,
        ),
    ]
}

/// Has one row for [`admission`] for each writer.
pub(super) fn admissions(writers: &[(LogId, ProducerInstance)]) -> Sql {
    sql!(
        "SELECT t.producer_epoch,
                EXISTS (SELECT FROM log JOIN txn_partition p USING (topic, partition) WHERE log.id = w.log AND p.txn = t.id)
                AND NOT EXISTS (SELECT FROM marker WHERE txn = t.id AND log = w.log)
         FROM unnest($1::bigint[], $2::bigint[]) WITH ORDINALITY w(log, producer_id, place)
         LEFT JOIN LATERAL (SELECT id, producer_epoch FROM txn WHERE producer_id = w.producer_id LIMIT 1) t ON true
         ORDER BY place",
        column(writers, |(log, _)| log.0.cast_signed()),
        column(writers, |(_, producer)| producer.id.0),
    )
}

/// Judges a producer by the epoch of its transactional id, and by whether the transaction has the partition.
pub(super) fn admission(row: &Row, producer: ProducerInstance) -> Admission {
    let Some(epoch) = row.get::<_, Option<i16>>(0).map(ProducerEpoch) else {
        return Admission::UnknownProducer;
    };
    Admission::of(
        producer,
        ProducerInstance { epoch, ..producer },
        row.get::<_, Option<bool>>(1) == Some(true),
    )
}

pub(super) fn markers(shards: ShardSet) -> Sql {
    sql!(
        "SELECT number, marker.log, producer_id, producer_epoch, is_commit,
                (SELECT twins.id FROM topic ordered, topic view, log twins
                 WHERE ordered.id = log.topic AND view.deleted_at IS NULL AND twins.topic = view.id
                 AND view.name = encode(ordered.setting_values[array_position(ordered.setting_names, 'order.view'::bytea)], 'escape'))
         FROM marker JOIN log ON log.id = marker.log WHERE get_bit($1::varbit, (marker.log % 1024)::int) = 1
         ORDER BY number LIMIT 5000",
        shards,
    )
}

pub(super) fn marker(row: &Row) -> MarkerRow {
    let marker =
        Marker { producer: ProducerInstance::new(row.get(2), row.get(3)), outcome: outcome(row.get(4)) };
    let order_view = row.get::<_, Option<i64>>(5).map(|id| LogId(id.cast_unsigned()));
    MarkerRow { number: row.get(0), log: log(row, 1), order_view, marker }
}
