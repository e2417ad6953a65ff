//! Implements [`Meta`]. Most of its statements are in the modules for their tables.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_records::{LeaderEpoch, LogId, ProducerInstance, TimestampMs};
use ottla_storage::{Admission, BoxFuture, ClusterCall, Node, PendingOffsets, Shard, Versions};
use tokio::time::sleep;
use tokio_postgres::Row;

use super::{
    brokers::{self, hint},
    commits,
    connection::{bytea, column, durably, sql},
    deletion, facts, findings, logs, primary,
    session::Session,
    stranded, transactions,
};
use crate::{
    meta::{
        Change, Condition, Fact, LogRow, Lost, MarkerRow, Meta, ObjectRow, Parcel, Roster, SegmentQuery,
        SegmentRow, ShardSet,
    },
    objects::{IncarnationId, ObjectId},
};

/// How often a broker looks whether its server is read-only, or lacks its standby.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

#[async_trait]
impl Meta for Session {
    async fn join(&self, node: &Node, condition: Condition) -> Result<bool, Lost> {
        brokers::join(self, node, condition).await
    }

    async fn heartbeat(&self, condition: Condition) -> Result<(), Lost> {
        brokers::heartbeat(self, condition).await
    }

    async fn roster(&self) -> Result<Roster, Lost> {
        brokers::roster(self).await
    }

    async fn watch_server(&self) -> Result<Infallible, Lost> {
        loop {
            self.link.set_absent_standby(self.in_time(primary::awaited_standby(&self.reads)).await?);
            // The setting may change between the first two questions.
            if self.note_read_only().await?
                && primary::takes_writes_anywhere(&self.link.target).await == Some(true)
                && self.note_read_only().await?
            {
                return Err(
                    self.end(Lost("its sessions are read-only, but a new connection takes writes".into()))
                );
            }
            sleep(WATCH_INTERVAL).await;
        }
    }

    async fn offer_together(&self, shards: ShardSet) -> Result<(), Lost> {
        brokers::offer_together(self, shards).await
    }

    async fn keep_alive(&self) -> Result<(), Lost> {
        brokers::keep_alive(self).await
    }

    fn spawn_on_heartbeat_thread(&self, task: BoxFuture<()>) {
        match self.link.heartbeat_thread.get() {
            Some(spawn) => spawn(task),
            None => drop(tokio::spawn(task)),
        }
    }

    async fn send_parcels(&self, parcels: BTreeMap<IncarnationId, Vec<u8>>) -> Result<(), Lost> {
        self.calls.send(self, parcels).await
    }

    async fn receive_parcels(&self) -> Result<Vec<Parcel>, Lost> {
        self.calls.receive(self).await
    }

    async fn hint(&self) -> Result<(), Lost> {
        let mut ending = self.ending.subscribe();
        tokio::select! {
            biased;
            Ok(reason) = ending.wait_for(Option::is_some) => reason.clone().map_or(Ok(()), Err),
            () = self.inbox.hints.notified() => Ok(()),
        }
    }

    async fn reach_standby(&self) -> Result<(), Lost> {
        let touch = sql!(
            concat!("UPDATE life SET ended_at = ended_at WHERE life = $1 RETURNING ", durably!()),
            self.incarnation.0
        );
        self.call(&self.commits, touch).await.map(drop)
    }

    async fn fence(&self, incarnation: IncarnationId, heartbeat: i64) -> Result<bool, Lost> {
        brokers::fence(self, incarnation, heartbeat).await
    }

    async fn commits(&self, incarnation: IncarnationId) -> Result<i64, Lost> {
        let rows = self.call(&self.commits, sql!(commits::COUNT, incarnation.0)).await?;
        Ok(rows.first().map_or(0, |row| row.get(0)))
    }

    async fn forget_other_incarnations(&self) -> Result<(), Lost> {
        brokers::forget_other_incarnations(self).await
    }

    async fn begin_hold(&self) -> Result<(), Lost> {
        deletion::begin_hold(self).await
    }

    async fn has_hold(&self) -> Result<bool, Lost> {
        deletion::has_hold(self).await
    }

    async fn has_synchronous_standby(&self) -> Result<bool, Lost> {
        Ok(!self
            .read(sql!("SELECT WHERE current_setting('synchronous_standby_names') <> ''"))
            .await?
            .is_empty())
    }

    async fn instance(&self) -> Result<Option<String>, Lost> {
        facts::instance(self).await
    }

    async fn identity(&self) -> Result<String, Lost> {
        facts::identity(self).await
    }

    async fn fact(&self, fact: Fact) -> Result<Option<String>, Lost> {
        facts::read(self, fact).await
    }

    async fn store_fact(&self, fact: Fact, value: &str) -> Result<(), Lost> {
        facts::store(self, fact, value).await
    }

    async fn add_fact(&self, fact: Fact, value: &str) -> Result<(), Lost> {
        facts::add(self, fact, value).await
    }

    async fn has_moved(&self) -> Result<bool, Lost> {
        facts::has_moved(self).await
    }

    async fn time(&self) -> Result<Option<(TimestampMs, Vec<u8>)>, Lost> {
        facts::time(self).await
    }

    async fn store_time(&self, state: Vec<u8>) -> bool {
        facts::store_time(self, state).await
    }

    async fn note_location(&self) -> Result<(), Lost> {
        facts::note_location(self).await
    }

    async fn note_loss(&self, detail: &str) -> Result<(), Lost> {
        facts::note_loss(self, detail).await
    }

    async fn recent_loss(&self, age_max: Duration) -> Result<Option<String>, Lost> {
        facts::recent_loss(self, age_max).await
    }

    fn close(&self) {
        self.end(Lost("the connection is closed".into()));
    }

    async fn bucket_token(&self, proposed: &str) -> Result<(String, bool), Lost> {
        facts::bucket_token(self, proposed).await
    }

    async fn confirm_bucket(&self) -> Result<(), Lost> {
        facts::confirm_bucket(self).await
    }

    async fn claim(&self, shards: ShardSet, lowest: LeaderEpoch) -> Result<Vec<(Shard, LeaderEpoch)>, Lost> {
        let claim = sql!(
            "UPDATE shard SET owner = $1, epoch = greatest(epoch + 1, $3) WHERE owner IS NULL AND get_bit($2::varbit, id) = 1
             RETURNING id, epoch",
            self.incarnation.0,
            shards,
            lowest.0,
        );
        let shard = |row: &Row| Shard::of_log(LogId(row.get::<_, i32>(0).unsigned_abs().into()));
        Ok(column(&self.write_or_end(vec![hint(), claim]).await?, |row| {
            (shard(row), LeaderEpoch(row.get(1)))
        }))
    }

    async fn release(&self, shards: ShardSet) -> Result<(), Lost> {
        let free = sql!(
            "UPDATE shard SET owner = NULL WHERE owner = $1 AND get_bit($2::varbit, id) = 1",
            self.incarnation.0,
            shards
        );
        self.write_or_end(vec![free, hint()]).await.map(drop)
    }

    async fn store_plan(&self, version: i64, plan: Bytes) -> Result<bool, Lost> {
        self.replace_plan(version, plan).await
    }

    async fn partitions(&self) -> Result<Vec<u32>, Lost> {
        self.count_partitions().await
    }

    async fn report_traffic(&self, report: Bytes) -> Result<(), Lost> {
        self.replace_traffic(report).await
    }

    async fn traffic(&self) -> Result<Vec<Bytes>, Lost> {
        self.read_traffic().await
    }

    async fn logs(&self, shards: ShardSet, after: LogId) -> Result<Vec<LogRow>, Lost> {
        logs::read(self, shards, after).await
    }

    async fn objects(&self, shards: ShardSet, after: ObjectId) -> Result<Vec<ObjectRow>, Lost> {
        logs::objects(self, shards, after).await
    }

    async fn note_unreadable(&self, object: ObjectId) -> Result<(), Lost> {
        findings::note_unreadable(self, object).await
    }

    async fn last_log_in(&self, object: ObjectId) -> Result<Option<LogId>, Lost> {
        findings::last_log_in(self, object).await
    }

    async fn body(&self, object: ObjectId) -> Result<Option<Bytes>, Lost> {
        logs::body(self, object).await
    }

    async fn segments(&self, queries: &[SegmentQuery], max: usize) -> Result<Vec<SegmentRow>, Lost> {
        logs::segments(self, queries, max).await
    }

    async fn segments_by_object(&self, shards: ShardSet, after: ObjectId) -> Result<Vec<SegmentRow>, Lost> {
        logs::segments_by_object(self, shards, after).await
    }

    async fn findings(&self, shards: ShardSet) -> Result<Vec<String>, Lost> {
        findings::read(self, shards).await
    }

    async fn store_findings(&self, texts: Vec<(Shard, String)>) -> Result<(), Lost> {
        findings::store(self, texts).await
    }

    async fn commit(&self, objects: &[ObjectRow]) -> Result<u64, Lost> {
        logs::commit(self, objects).await
    }

    async fn missing_logs(&self, logs: &[LogId]) -> Result<Vec<LogId>, Lost> {
        logs::missing(self, logs).await
    }

    async fn change(&self, change: Change) -> Result<Vec<(LogId, u64)>, Lost> {
        logs::change(self, change).await
    }

    async fn drop_objects(&self, objects: Vec<ObjectId>, shards: ShardSet) -> Result<(), Lost> {
        logs::drop_objects(self, objects, shards).await
    }

    async fn mark_dead(&self, objects: Vec<ObjectId>) -> Result<(), Lost> {
        self.write_or_end(vec![logs::mark_dead(&objects)]).await.map(drop)
    }

    async fn stranded(&self, objects: Vec<ObjectId>) -> Result<Vec<ObjectId>, Lost> {
        stranded::among(self, objects).await
    }

    async fn free_stranded(&self, objects: Vec<ObjectId>) -> Result<(), Lost> {
        stranded::free(self, objects).await
    }

    async fn dead_objects(&self, age: Duration, skip: usize) -> Result<Vec<ObjectId>, Lost> {
        deletion::dead_objects(self, age, skip).await
    }

    async fn forget_objects(&self, objects: Vec<ObjectId>) -> Result<(), Lost> {
        deletion::forget_objects(self, objects).await
    }

    async fn unswept_incarnation(
        &self,
        age: Duration,
        after: Option<IncarnationId>,
    ) -> Result<Option<IncarnationId>, Lost> {
        deletion::unswept_incarnation(self, age, after).await
    }

    async fn mark_swept(&self, incarnation: IncarnationId) -> Result<(), Lost> {
        deletion::mark_swept(self, incarnation).await
    }

    async fn purge(&self) -> Result<bool, Lost> {
        deletion::purge(self).await
    }

    async fn markers(&self, shards: ShardSet) -> Result<Vec<MarkerRow>, Lost> {
        Ok(column(&self.read(transactions::markers(shards)).await?, transactions::marker))
    }

    async fn markers_written(&self, numbers: Vec<i64>) -> Result<(), Lost> {
        self.write_or_end(vec![sql!("DELETE FROM marker WHERE number = ANY($1)", numbers)]).await.map(drop)
    }

    async fn admissions(&self, writers: &[(LogId, ProducerInstance)]) -> Result<Vec<Admission>, Lost> {
        let rows = self.read(transactions::admissions(writers)).await?;
        Ok(rows
            .iter()
            .zip(writers)
            .map(|(row, (_, producer))| transactions::admission(row, *producer))
            .collect())
    }

    async fn has_pending_markers(&self, transaction: &str) -> Result<bool, Lost> {
        let query = sql!(
            "SELECT FROM marker JOIN log ON log.id = marker.log WHERE txn = $1 LIMIT 1",
            bytea(transaction)
        );
        Ok(!self.read(query).await?.is_empty())
    }

    fn add_pending_offsets(&self, offsets: PendingOffsets) -> ClusterCall<Admission> {
        let written = self.write(transactions::add_pending_offsets(&offsets));
        let admission =
            move |rows: Vec<Row>| rows.first().map(|row| transactions::admission(row, offsets.sender));
        Box::pin(async move { Ok(admission(written.await?).unwrap_or(Admission::UnknownProducer)) })
    }

    async fn versions(&self) -> Result<Versions, Lost> {
        brokers::read_versions(self).await
    }
}
