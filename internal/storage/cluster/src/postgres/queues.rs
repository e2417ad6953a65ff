//! The store of queues.

use async_trait::async_trait;
use ottla_records::{Offset, PartitionIndex, TimestampMs, TopicId};
use ottla_storage::{
    BoxFuture, OffsetKey, PENDING_RECORDS_MAX, PendingRecord, QueueChange, QueueStore, Route, RouteRow,
    RouteSummary, ShareKey, ShareRow, StateStoreError,
};
use tokio_postgres::Row;

use super::{
    Postgres,
    connection::{Columns, Sql, bytea, column, sql},
    groups::limit,
    offsets,
    session::Session,
};

/// A statement whose first four parameters name a route.
macro_rules! with_route {
    ($text:expr, $route:expr $(, $parameter:expr)* $(,)?) => {{
        let row = &$route;
        sql!($text, row.topic.to_string(), row.partition, row.has_dead_letters, bytea(&row.source) $(, $parameter)*)
    }};
}

#[async_trait]
impl QueueStore for Postgres {
    fn change_queues(&self, changes: Vec<QueueChange>) -> BoxFuture<Result<(), StateStoreError>> {
        // All brokers change the totals of the same routes, in any order. Each deadlock would stall their other changes for a second.
        let has_routes = changes.iter().any(|it| {
            matches!(
                it,
                QueueChange::Add(..)
                    | QueueChange::Remove(..)
                    | QueueChange::Take(..)
                    | QueueChange::Rename(..)
                    // Nothing else keeps two brokers from expecting the same offset.
                    | QueueChange::Expect(..)
            )
        });
        let turn =
            has_routes.then(|| sql!("SELECT pg_advisory_xact_lock(current_setting('ottla.locks')::int, 2)"));
        let written = self.write_for(|session| {
            let changes = changes.into_iter().flat_map(|change| statements(session, change));
            turn.into_iter().chain(changes).collect()
        });
        Box::pin(async { written.await.map(drop) })
    }

    fn claim_share(
        &self,
        key: ShareKey,
        version: i64,
        new: Option<ShareRow>,
    ) -> BoxFuture<Result<Option<ShareRow>, StateStoreError>> {
        let insert = "INSERT INTO share SELECT $1, $2, $3, $4, $5, $6, $7, $8, $9
            WHERE $1::bytea = '' OR EXISTS (SELECT FROM consumer_group WHERE id = $1 AND kind = 'share') ON CONFLICT DO NOTHING";
        let claim = sql!(
            "UPDATE share SET version = $4 WHERE group_id = $1 AND topic = $2 AND partition = $3 RETURNING *",
            bytea(&key.group),
            key.partition.topic.0.to_vec(),
            key.partition.partition.0,
            version,
        );
        let written = self.write(new.map(|row| with_row(insert, row)).into_iter().chain([claim]).collect());
        Box::pin(async { Ok(written.await?.first().map(share_row)) })
    }

    async fn shares(
        &self,
        group: &str,
        partition: Option<OffsetKey>,
    ) -> Result<Vec<ShareRow>, StateStoreError> {
        let query = match partition {
            None => sql!("SELECT * FROM share WHERE group_id = $1 ORDER BY topic, partition", bytea(group)),
            Some(at) => sql!(
                "SELECT * FROM share WHERE group_id = $1 AND topic = $2 AND partition = $3",
                bytea(group),
                at.topic.0.to_vec(),
                at.partition.0,
            ),
        };
        Ok(column(&self.read(query).await?, share_row))
    }

    async fn shared_topics(&self) -> Result<Vec<TopicId>, StateStoreError> {
        Ok(column(&self.read(sql!("SELECT DISTINCT topic FROM share ORDER BY topic")).await?, |row| {
            row.topic(0)
        }))
    }

    async fn routes(&self) -> Result<Vec<RouteSummary>, StateStoreError> {
        let query = sql!(
            "SELECT topic, partition, has_dead_letters, records, bytes, (SELECT coalesce(min(due), 0) FROM forward f WHERE f.lane = l.number),
             source FROM lane l ORDER BY topic COLLATE \"C\", partition, has_dead_letters, source"
        );
        Ok(column(&self.read(query).await?, |row| RouteSummary {
            route: Route::from_row(RouteRow {
                topic: row.get::<_, &str>(0).into(),
                partition: row.get(1),
                has_dead_letters: row.get(2),
                source: row.text(6).into(),
            }),
            records: row.get::<_, i64>(3).unsigned_abs(),
            bytes: row.get::<_, i64>(4).unsigned_abs(),
            first_due: TimestampMs(row.get(5)),
        }))
    }

    async fn pending_records(
        &self,
        route: &Route,
        time: TimestampMs,
        bytes: usize,
    ) -> Result<Vec<(i64, PendingRecord)>, StateStoreError> {
        self.pending_between(route, (TimestampMs(i64::MIN), 0), time, bytes).await
    }

    async fn pending_records_after(
        &self,
        route: &Route,
        after: (TimestampMs, i64),
        bytes: usize,
    ) -> Result<Vec<(i64, PendingRecord)>, StateStoreError> {
        self.pending_between(route, after, TimestampMs(i64::MAX), bytes).await
    }
}

impl Postgres {
    async fn pending_between(
        &self,
        route: &Route,
        after: (TimestampMs, i64),
        time: TimestampMs,
        bytes: usize,
    ) -> Result<Vec<(i64, PendingRecord)>, StateStoreError> {
        let query = with_route!(
            "SELECT number, due, batch FROM (
                 SELECT *, sum(length(batch)) OVER (ORDER BY due, number) - length(batch) AS bytes_before FROM (
                     SELECT number, due, batch FROM forward
                     WHERE lane = (SELECT number FROM lane WHERE (topic, partition, has_dead_letters, source) = ($1, $2, $3, $4)) AND due <= $5
                     AND (due, number) > ($8, $9) ORDER BY due, number LIMIT $6) earliest) counted
             WHERE bytes_before <= $7 ORDER BY due, number",
            route.to_row(),
            time.0,
            limit(PENDING_RECORDS_MAX),
            limit(bytes),
            after.0.0,
            after.1,
        );
        let record = |row: &Row| PendingRecord {
            due: TimestampMs(row.get(1)),
            batch: row.bytes(2).unwrap_or_default(),
        };
        Ok(column(&self.read(query).await?, |row| (row.get(0), record(row))))
    }
}

fn statements(session: &Session, change: QueueChange) -> Vec<Sql> {
    match change {
        // The division refuses the change if the offset differs.
        QueueChange::Expect(group, at, expected) => {
            let count = i64::from(expected.is_some());
            let (offset, metadata) = expected.unwrap_or((Offset::ZERO, String::new()));
            vec![sql!(
                "SELECT 1 / (count(*) = $4 AND count(*) FILTER (WHERE position = $5 AND metadata = $6) = $4)::int
                 FROM group_offset WHERE group_id = $1 AND topic = $2 AND partition = $3",
                bytea(&group),
                at.topic.0.to_vec(),
                at.partition.0,
                count,
                offset.0,
                bytea(&metadata),
            )]
        }
        QueueChange::Commit(group, row) => offsets::commit(session, &group, &[row]),
        QueueChange::Reset(row) => vec![with_row(
            "INSERT INTO share VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9) ON CONFLICT (group_id, topic, partition) DO UPDATE
             SET version = $4, start = $5, finished = $6, log_start = $7, log_end = $8, state = $9",
            row,
        )],
        // The division refuses the change if no row has the version.
        QueueChange::Advance(row) => vec![with_row(
            "WITH changed AS (UPDATE share SET version = $4, start = $5, finished = $6, log_start = $7, log_end = $8, state = $9
                              WHERE group_id = $1 AND topic = $2 AND partition = $3 AND version = $4::bigint - 1 RETURNING 1)
             SELECT 1 / count(*) FROM changed",
            row,
        )],
        QueueChange::Forget { group: Some(group), topic } => vec![sql!(
            "DELETE FROM share WHERE group_id = $1 AND topic = coalesce($2, topic)",
            bytea(&group),
            topic.map(|it| it.0.to_vec()),
        )],
        QueueChange::Forget { group: None, topic } => {
            vec![sql!("DELETE FROM share WHERE topic = $1", topic.map(|it| it.0.to_vec()))]
        }
        QueueChange::NoteLog(at, (start, end)) => vec![sql!(
            "UPDATE share SET log_start = $3, log_end = $4 WHERE topic = $1 AND partition = $2 AND (log_start, log_end) <> ($3, $4)",
            at.topic.0.to_vec(),
            at.partition.0,
            start.0,
            end.0,
        )],
        QueueChange::Add(_, records) if records.is_empty() => Vec::new(),
        QueueChange::Add(route, records) => vec![with_route!(
            "WITH counted AS (INSERT INTO lane (topic, partition, has_dead_letters, source, records, bytes) VALUES ($1, $2, $3, $4, $5, $6)
                              ON CONFLICT (topic, partition, has_dead_letters, source)
                              DO UPDATE SET records = lane.records + $5, bytes = lane.bytes + $6 RETURNING number)
             INSERT INTO forward (lane, due, batch) SELECT (SELECT number FROM counted), * FROM unnest($7::bigint[], $8::bytea[])",
            route,
            records.len() as i64,
            records.iter().map(|it| it.batch.len() as i64).sum::<i64>(),
            column(&records, |it| it.due.0),
            column(&records, |it| it.batch.to_vec()),
        )],
        QueueChange::Remove(route, numbers) => remove(&route, 0, numbers),
        QueueChange::Take(route, numbers) => remove(&route, numbers.len(), numbers),
        QueueChange::Rename(from, to) => {
            vec![with_route!(
                "UPDATE lane SET topic = $5, partition = $6, has_dead_letters = $7, source = $8
                 WHERE (topic, partition, has_dead_letters, source) = ($1, $2, $3, $4)",
                from,
                to.topic.to_string(),
                to.partition,
                to.has_dead_letters,
                bytea(&to.source),
            )]
        }
    }
}

/// The division refuses the change if fewer than `least` of the records are there. The `+ 0` keeps the planner from scanning all records of the route.
fn remove(route: &RouteRow, least: usize, numbers: Vec<i64>) -> Vec<Sql> {
    let delete = "WITH gone AS (
            DELETE FROM forward WHERE number = ANY($5)
            AND lane + 0 = (SELECT number FROM lane WHERE (topic, partition, has_dead_letters, source) = ($1, $2, $3, $4)) RETURNING length(batch)),
        counted AS (
            UPDATE lane SET records = records - (SELECT count(*) FROM gone), bytes = bytes - (SELECT coalesce(sum(length), 0) FROM gone)
            WHERE (topic, partition, has_dead_letters, source) = ($1, $2, $3, $4))
        SELECT 1 / (count(*) >= $6)::int FROM gone";
    let delete_empty = "DELETE FROM lane WHERE (topic, partition, has_dead_letters, source) = ($1, $2, $3, $4) AND records = 0";
    vec![with_route!(delete, route, numbers, least as i64), with_route!(delete_empty, route)]
}

fn with_row(text: &'static str, row: ShareRow) -> Sql {
    let ShareRow { key: ShareKey { group, partition: at }, version, start, finished, log, state } = row;
    sql!(
        text,
        bytea(&group),
        at.topic.0.to_vec(),
        at.partition.0,
        version,
        start.0,
        finished,
        log.0.0,
        log.1.0,
        state.to_vec()
    )
}

fn share_row(row: &Row) -> ShareRow {
    let partition = OffsetKey { topic: row.topic(1), partition: PartitionIndex(row.get(2)) };
    ShareRow {
        key: ShareKey { group: row.text(0).into(), partition },
        version: row.get(3),
        start: Offset(row.get(4)),
        finished: row.get(5),
        log: (Offset(row.get(6)), Offset(row.get(7))),
        state: row.bytes(8).unwrap_or_default(),
    }
}
