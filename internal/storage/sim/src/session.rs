//! The calls of one incarnation to the database. As with Postgres, its connections end together at the first failure.
//!
//! Calls that overlap may take effect in any order, which is less than Postgres promises.

use std::{
    collections::BTreeMap,
    future::{pending, ready},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_records::{LeaderEpoch, LogId, ProducerInstance};
use ottla_storage::{
    Admission, BoxFuture, ClusterCall, Node, PendingOffsets, Shard, TransactionChange, TransactionStore,
    Versions,
};
use ottla_storage_cluster::{
    meta::{
        Change, Condition, Database, Fact, LogRow, Lost, MarkerRow, Meta, ObjectRow, Parcel, Roster,
        SegmentQuery, SegmentRow, ShardSet,
    },
    objects::{IncarnationId, ObjectId},
};
use tokio::time::{Instant, sleep};

use crate::{
    Flaw, SimHost,
    connections::{Connections, closed},
    faults::{CallOutcome, pause},
    stores::at_once,
    tables::Tables,
};

/// The time limit for each call.
const CALL_MAX: Duration = Duration::from_secs(20);
/// How long a host without the database tries to connect.
const CONNECT_MAX: Duration = Duration::from_secs(1);
/// The pause before a stuck call checks again.
const STUCK_PAUSE: Duration = Duration::from_millis(50);
/// How much too early [`Flaw::EarlyAnswer`] answers.
const EARLINESS: Duration = Duration::from_millis(300);

#[derive(Debug)]
struct Session {
    host: SimHost,
    connections: Arc<Connections>,
}

#[async_trait]
impl Database for SimHost {
    fn addresses(&self) -> Vec<String> {
        vec![format!("database-{}", self.cluster.address)]
    }

    fn servers(&self) -> usize {
        1 + usize::from(self.state.lock().other_server.is_some())
    }

    fn is_read_only(&self) -> bool {
        self.cluster.tables.lock().is_read_only
    }

    async fn connect_to(
        &self,
        server: usize,
        incarnation: IncarnationId,
    ) -> Result<Option<Arc<dyn Meta>>, Lost> {
        let other = self.state.lock().other_server.clone().filter(|_| server == 0);
        let host = Self { cluster: other.unwrap_or_else(|| self.cluster.clone()), ..self.clone() };
        if !self.hears_database() || host.cluster.tables.lock().is_down {
            sleep(CONNECT_MAX).await;
            return Err(Lost("it cannot be reached".into()));
        }
        let connections = Arc::new(Connections { incarnation, ..Connections::default() });
        self.state.lock().opened = Some(connections.clone());
        host.cluster.tables.lock().connections.insert(incarnation, connections.clone());
        Ok(Some(Arc::new(Session { host, connections })))
    }
}

impl SimHost {
    fn hears_database(&self) -> bool {
        let state = self.state.lock();
        !state.lacks_database && !state.loses_answers
    }
}

impl Session {
    fn is_cut_off(&self) -> bool {
        self.host.state.lock().lacks_database
    }

    /// Waits until the broker learns that the connections have ended. While it is cut off, it misses the server's word.
    async fn ended(&self) -> Lost {
        let Connections { is_closed, ending, .. } = &*self.connections;
        loop {
            let ending = ending.notified();
            if is_closed.load(Ordering::SeqCst) || !(self.connections.is_open() || self.is_cut_off()) {
                return closed();
            }
            ending.await;
        }
    }

    /// The server's side of a call.
    fn statement<T, C: FnOnce(&mut Tables) -> Result<T, Lost>>(
        &self,
        call: C,
    ) -> impl FnOnce() -> Result<T, Lost> + use<T, C> {
        let tables = self.host.cluster.tables.clone();
        let connections = self.connections.clone();
        move || {
            let mut tables = tables.lock();
            tables.work.calls += 1;
            if connections.is_terminated.load(Ordering::SeqCst) { Err(closed()) } else { call(&mut tables) }
        }
    }

    async fn call<T: Send + Sync + 'static>(
        &self,
        call: impl FnOnce(&mut Tables) -> Result<T, Lost> + Send + 'static,
    ) -> Result<T, Lost> {
        let apply = self.statement(call);
        let answer = async {
            let chance = &self.host.cluster.chance;
            match if self.is_cut_off() {
                CallOutcome::Dropped
            } else {
                chance.outcome(|faults| faults.database)
            } {
                CallOutcome::Answered(before, after) => {
                    pause(before).await;
                    let result = apply();
                    let delay = self.host.state.lock().answer_delay;
                    pause(after + delay).await;
                    self.wait_while(&|| self.host.state.lock().loses_answers).await?;
                    result
                }
                // No statement is ever sent twice.
                CallOutcome::Late(delay) | CallOutcome::Repeated(delay) => {
                    self.host.later(delay, apply).await.map_err(|_| closed())?
                }
                CallOutcome::Refused => Err(closed()),
                CallOutcome::Unanswered(delay) => {
                    self.host.later(delay, apply);
                    Err(closed())
                }
                CallOutcome::Dropped => {
                    sleep(CALL_MAX).await;
                    Err(Lost("it did not answer".into()))
                }
            }
        };
        let result = tokio::select! {
            biased;
            lost = self.ended() => Err(lost),
            result = answer => result,
        };
        result.inspect_err(|_| self.close())
    }

    async fn read<T: Send + Sync + 'static>(
        &self,
        call: impl FnOnce(&mut Tables) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        self.call(|tables| Ok(call(tables))).await
    }

    /// Holds a call back, up to its time limit.
    async fn wait_while(&self, is_stuck: &(dyn Fn() -> bool + Sync)) -> Result<(), Lost> {
        let began = Instant::now();
        while is_stuck() {
            if began.elapsed() >= CALL_MAX {
                self.close();
                return Err(Lost("it did not answer".into()));
            }
            sleep(STUCK_PAUSE).await;
        }
        Ok(())
    }

    /// Makes a durable change behind the fence.
    async fn write<T: Send + Sync + 'static>(
        &self,
        call: impl FnOnce(&mut Tables, IncarnationId) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        self.wait_while(&|| self.host.cluster.tables.lock().lacks_standby).await?;
        self.write_without_standby(call).await
    }

    async fn write_without_standby<T: Send + Sync + 'static>(
        &self,
        call: impl FnOnce(&mut Tables, IncarnationId) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        let incarnation = self.connections.incarnation;
        self.call(move |tables| tables.hold(incarnation).map(|()| call(tables, incarnation))).await
    }
}

#[async_trait]
impl Meta for Session {
    async fn join(&self, node: &Node, condition: Condition) -> Result<bool, Lost> {
        let incarnation = self.connections.incarnation;
        let node = node.clone();
        let stands_in = !self.host.state.lock().is_of_0_6;
        let is_added = self.read(move |tables| tables.join(incarnation, node, condition, stands_in)).await?;
        if is_added {
            self.host.state.lock().joined = Some(self.connections.clone());
        }
        Ok(is_added)
    }

    async fn heartbeat(&self, condition: Condition) -> Result<(), Lost> {
        self.write_without_standby(move |tables, incarnation| tables.heartbeat(incarnation, condition)).await
    }

    async fn roster(&self) -> Result<Roster, Lost> {
        self.read(|tables| {
            tables.work.rosters += 1;
            tables.roster()
        })
        .await
    }

    async fn offer_together(&self, shards: ShardSet) -> Result<(), Lost> {
        self.write(move |tables, incarnation| tables.offer_together(incarnation, shards)).await
    }

    async fn keep_alive(&self) -> Result<(), Lost> {
        self.write_without_standby(Tables::keep_alive).await
    }

    fn spawn_on_heartbeat_thread(&self, task: BoxFuture<()>) {
        self.host.spawn_unless(task, |state| state.is_frozen);
    }

    async fn send_parcels(&self, parcels: BTreeMap<IncarnationId, Vec<u8>>) -> Result<(), Lost> {
        self.write_without_standby(|tables, incarnation| tables.send_parcels(incarnation, parcels)).await
    }

    async fn receive_parcels(&self) -> Result<Vec<Parcel>, Lost> {
        self.connections.arrivals.notified().await;
        let parcels = std::mem::take(&mut *self.connections.parcels.lock());
        let delay = match self.host.cluster.chance.outcome(|faults| faults.database) {
            CallOutcome::Answered(before, after) => before + after,
            CallOutcome::Late(delay) | CallOutcome::Repeated(delay) | CallOutcome::Unanswered(delay) => delay,
            CallOutcome::Refused => return Err(closed()),
            CallOutcome::Dropped => return Ok(Vec::new()),
        };
        let delay = delay + self.host.state.lock().answer_delay;
        pause(delay).await;
        while self.is_cut_off() {
            sleep(CONNECT_MAX).await;
        }
        if !self.connections.is_open() {
            return Err(closed());
        }
        Ok(if self.host.state.lock().loses_calls { Vec::new() } else { parcels })
    }

    async fn hint(&self) -> Result<(), Lost> {
        let hint = async {
            self.connections.hints.notified().await;
            if self.is_cut_off() {
                pending().await
            }
        };
        tokio::select! {
            biased;
            lost = self.ended() => Err(lost),
            () = hint => Ok(()),
        }
    }

    async fn reach_standby(&self) -> Result<(), Lost> {
        self.write(|_, _| ()).await
    }

    async fn fence(&self, incarnation: IncarnationId, heartbeat: i64) -> Result<bool, Lost> {
        let me = self.connections.incarnation;
        self.read(move |tables| tables.fence(me, incarnation, heartbeat)).await
    }

    async fn commits(&self, incarnation: IncarnationId) -> Result<i64, Lost> {
        self.read(move |tables| tables.incarnations.get(&incarnation).map_or(0, |row| row.commits)).await
    }

    async fn forget_other_incarnations(&self) -> Result<(), Lost> {
        self.write(Tables::forget_other_incarnations).await
    }

    async fn begin_hold(&self) -> Result<(), Lost> {
        self.write(Tables::begin_hold).await
    }

    async fn has_hold(&self) -> Result<bool, Lost> {
        self.read(|tables| tables.hold_start().is_some()).await
    }

    async fn instance(&self) -> Result<Option<String>, Lost> {
        self.read(|tables| Some(format!("{} 1 {}", tables.location, tables.system))).await
    }

    async fn identity(&self) -> Result<String, Lost> {
        self.read(|tables| format!("1 {0} {0} 1", tables.system)).await
    }

    async fn fact(&self, fact: Fact) -> Result<Option<String>, Lost> {
        self.read(move |tables| match fact {
            Fact::BucketToken => tables.bucket_token.clone().map(|(token, _)| token),
            Fact::Location => tables.noted_location.map(|it| it.to_string()),
            _ => tables.facts.get(&fact).cloned(),
        })
        .await
    }

    async fn store_fact(&self, fact: Fact, value: &str) -> Result<(), Lost> {
        let value = value.to_owned();
        self.read(move |tables| drop(tables.facts.insert(fact, value))).await
    }

    async fn add_fact(&self, fact: Fact, value: &str) -> Result<(), Lost> {
        let value = value.to_owned();
        self.read(move |tables| _ = tables.facts.entry(fact).or_insert(value)).await
    }

    async fn has_moved(&self) -> Result<bool, Lost> {
        self.read(|tables| tables.noted_location.is_some_and(|noted| noted != tables.location)).await
    }

    async fn note_location(&self) -> Result<(), Lost> {
        self.write(|tables, _| tables.noted_location = Some(tables.location)).await
    }

    async fn note_loss(&self, detail: &str) -> Result<(), Lost> {
        let loss = (Instant::now(), detail.to_owned());
        self.read(|tables| tables.noted_loss = Some(loss)).await
    }

    async fn recent_loss(&self, age_max: Duration) -> Result<Option<String>, Lost> {
        let loss = self.read(|tables| tables.noted_loss.clone()).await?;
        Ok(loss.filter(|(at, _)| at.elapsed() <= age_max).map(|(_, detail)| detail))
    }

    fn close(&self) {
        self.connections.close(!self.is_cut_off());
    }

    async fn bucket_token(&self, proposed: &str) -> Result<(String, bool), Lost> {
        let proposed = proposed.to_owned();
        self.read(|tables| tables.bucket_token.get_or_insert((proposed, false)).clone()).await
    }

    async fn confirm_bucket(&self) -> Result<(), Lost> {
        self.read(|tables| tables.bucket_token.iter_mut().for_each(|(_, is_confirmed)| *is_confirmed = true))
            .await
    }

    async fn claim(&self, shards: ShardSet, lowest: LeaderEpoch) -> Result<Vec<(Shard, LeaderEpoch)>, Lost> {
        self.write(move |tables, incarnation| tables.claim(incarnation, shards, lowest)).await
    }

    async fn release(&self, shards: ShardSet) -> Result<(), Lost> {
        self.write(move |tables, incarnation| tables.release(incarnation, shards)).await
    }

    async fn store_plan(&self, version: i64, plan: Bytes) -> Result<bool, Lost> {
        self.write(move |tables, _| tables.store_plan(version, plan)).await
    }

    async fn partitions(&self) -> Result<Vec<u32>, Lost> {
        self.read(|tables| tables.partitions()).await
    }

    async fn report_traffic(&self, report: Bytes) -> Result<(), Lost> {
        self.write(|tables, incarnation| drop(tables.traffic.insert(incarnation, report))).await
    }

    async fn traffic(&self) -> Result<Vec<Bytes>, Lost> {
        self.read(|tables| tables.traffic()).await
    }

    async fn logs(&self, shards: ShardSet, after: LogId) -> Result<Vec<LogRow>, Lost> {
        self.read(move |tables| tables.logs(shards, after)).await
    }

    async fn objects(&self, shards: ShardSet, after: ObjectId) -> Result<Vec<ObjectRow>, Lost> {
        self.read(move |tables| tables.objects(shards, after)).await
    }

    async fn note_unreadable(&self, object: ObjectId) -> Result<(), Lost> {
        self.write(move |tables, _| tables.note_unreadable(object)).await
    }

    async fn last_log_in(&self, object: ObjectId) -> Result<Option<LogId>, Lost> {
        self.read(move |tables| tables.unreadable.get(&object).copied()).await
    }

    async fn body(&self, object: ObjectId) -> Result<Option<Bytes>, Lost> {
        self.read(move |tables| tables.objects.get(&object)?.body.clone()).await
    }

    async fn segments(&self, queries: &[SegmentQuery], max: usize) -> Result<Vec<SegmentRow>, Lost> {
        let queries = queries.to_vec();
        self.read(move |tables| queries.iter().flat_map(|query| tables.segments(*query).take(max)).collect())
            .await
    }

    async fn segments_by_object(&self, shards: ShardSet, after: ObjectId) -> Result<Vec<SegmentRow>, Lost> {
        self.read(move |tables| tables.segments_by_object(shards, after)).await
    }

    async fn findings(&self, shards: ShardSet) -> Result<Vec<String>, Lost> {
        self.read(move |tables| {
            shards.iter().filter_map(|it| tables.findings.get(&it.index()).cloned()).collect()
        })
        .await
    }

    async fn store_findings(&self, texts: Vec<(Shard, String)>) -> Result<(), Lost> {
        self.write(move |tables, incarnation| tables.store_findings(incarnation, texts)).await
    }

    async fn commit(&self, objects: &[ObjectRow]) -> Result<u64, Lost> {
        let incarnation = self.connections.incarnation;
        let objects = objects.to_vec();
        if self.host.cluster.tables.lock().flaw == Some(Flaw::EarlyAnswer) {
            let store = move |tables: &mut Tables| {
                tables.hold(incarnation).map(|()| tables.commit(incarnation, objects))
            };
            self.host.later(EARLINESS, self.statement(store));
            return Ok(self.host.cluster.tables.lock().versions.topics);
        }
        self.write(|tables, incarnation| tables.commit(incarnation, objects)).await
    }

    async fn missing_logs(&self, logs: &[LogId]) -> Result<Vec<LogId>, Lost> {
        let logs = logs.to_vec();
        self.read(|tables| logs.into_iter().filter(|log| !tables.has_log(*log)).collect()).await
    }

    async fn change(&self, change: Change) -> Result<Vec<(LogId, u64)>, Lost> {
        self.write(|tables, _| tables.change(change)).await
    }

    async fn drop_objects(&self, objects: Vec<ObjectId>, shards: ShardSet) -> Result<(), Lost> {
        self.write(move |tables, _| objects.into_iter().for_each(|object| tables.drop_object(object, shards)))
            .await
    }

    async fn mark_dead(&self, objects: Vec<ObjectId>) -> Result<(), Lost> {
        self.write(|tables, _| objects.into_iter().for_each(|object| tables.mark_dead(object))).await
    }

    async fn stranded(&self, objects: Vec<ObjectId>) -> Result<Vec<ObjectId>, Lost> {
        self.read(|tables| tables.stranded(objects)).await
    }

    async fn free_stranded(&self, objects: Vec<ObjectId>) -> Result<(), Lost> {
        self.read(|tables| tables.stranded(objects).into_iter().for_each(|object| tables.mark_dead(object)))
            .await
    }

    async fn dead_objects(&self, age: Duration, skip: usize) -> Result<Vec<ObjectId>, Lost> {
        self.read(move |tables| tables.dead_objects(age, skip)).await
    }

    async fn forget_objects(&self, objects: Vec<ObjectId>) -> Result<(), Lost> {
        self.write(move |tables, _| tables.dead.retain(|object, _| !objects.contains(object))).await
    }

    async fn unswept_incarnation(
        &self,
        age: Duration,
        after: Option<IncarnationId>,
    ) -> Result<Option<IncarnationId>, Lost> {
        self.read(move |tables| tables.unswept_incarnation(age, after)).await
    }

    async fn mark_swept(&self, incarnation: IncarnationId) -> Result<(), Lost> {
        self.write(move |tables, _| tables.incarnations.entry(incarnation).or_default().is_swept = true).await
    }

    async fn purge(&self) -> Result<bool, Lost> {
        self.write(|tables, _| tables.purge()).await
    }

    async fn markers(&self, shards: ShardSet) -> Result<Vec<MarkerRow>, Lost> {
        self.read(move |tables| tables.markers(shards)).await
    }

    async fn markers_written(&self, numbers: Vec<i64>) -> Result<(), Lost> {
        self.write(|tables, _| numbers.into_iter().for_each(|number| tables.marker_written(number))).await
    }

    async fn admissions(&self, writers: &[(LogId, ProducerInstance)]) -> Result<Vec<Admission>, Lost> {
        let writers = writers.to_vec();
        self.read(|tables| {
            writers.into_iter().map(|(log, producer)| tables.admission(log, producer)).collect()
        })
        .await
    }

    async fn has_pending_markers(&self, transaction: &str) -> Result<bool, Lost> {
        let transaction = transaction.to_owned();
        self.read(move |tables| tables.pending_markers(&transaction).next().is_some()).await
    }

    fn add_pending_offsets(&self, offsets: PendingOffsets) -> ClusterCall<Admission> {
        let PendingOffsets { transaction, sender, requires, group, rows } = offsets;
        Box::pin(ready(self.host.stores().change(|tables| {
            let Some((row, partitions)) = tables.transactions.get(&transaction) else {
                return Ok(Admission::UnknownProducer);
            };
            let admission = Admission::of(sender, row.producer, partitions.contains(&requires));
            if admission == Admission::Admitted {
                let change = TransactionChange {
                    row: row.clone(),
                    partitions: Vec::new(),
                    offsets: Some((group, rows)),
                };
                at_once(tables.groups.change_transaction(change))?;
            }
            Ok(admission)
        })))
    }

    async fn versions(&self) -> Result<Versions, Lost> {
        self.read(|tables| tables.versions).await
    }
}
