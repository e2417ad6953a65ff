//! The rows of `schema.sql`. Each method does what the statements of the same name do in Postgres.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ottla_records::{LeaderEpoch, LogId, Marker, Offset, Outcome, PartitionIndex, ProducerInstance, TopicId};
use ottla_storage::{Admission, Node, OffsetKey, SHARDS, Shard, StoredSettings, TransactionRow, Versions};
use ottla_storage_cluster::{
    meta::{
        BrokerRow, Change, Condition, Fact, LogRow, Lost, MarkerRow, ObjectRow, Parcel, Roster, SegmentQuery,
        SegmentRow, ShardSet, StoredPlan,
    },
    objects::{IncarnationId, ObjectId},
};
use ottla_storage_memory::{MemoryGroups, MemorySchemas, MemorySecurity, MemorySettings, MemoryTopics};
use tokio::time::Instant;

use crate::{Flaw, connections::Connections};

/// The rows in one answer. It is small, so that queries have several pages.
const PAGE: usize = 16;

/// The number of rows in some tables.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct RowCounts {
    /// Fresh objects whose batches are in their rows.
    pub inline: usize,
    /// Fresh objects in the bucket.
    pub uploaded: usize,
    /// Merged objects.
    pub merged: usize,
    pub segments: usize,
    /// Objects that wait for their deletion.
    pub dead: usize,
    /// Markers that wait for their leaders.
    pub markers: usize,
}

/// The work that brokers have given to the database for their membership and their logs.
#[derive(Clone, Copy, Debug, Default)]
pub struct DatabaseWork {
    /// All calls. Each is one statement, or one transaction of a few.
    pub calls: usize,
    /// The calls that read the roster.
    pub rosters: usize,
    /// The calls that commit fresh objects.
    pub commits: usize,
    /// The new rows of objects.
    pub objects: usize,
    /// The updates of the rows of logs.
    pub log_updates: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct IncarnationRow {
    pub(crate) commits: i64,
    ended_at: Option<Instant>,
    pub(crate) is_swept: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Tables {
    pub(crate) flaw: Option<Flaw>,
    /// Whether the server refuses connections.
    pub(crate) is_down: bool,
    pub(crate) is_read_only: bool,
    pub(crate) lacks_standby: bool,
    /// The connections that the server knows.
    pub(crate) connections: BTreeMap<IncarnationId, Arc<Connections>>,
    /// The size of all parcels so far.
    pub(crate) call_bytes: usize,
    pub(crate) work: DatabaseWork,
    plan: StoredPlan,
    pub(crate) traffic: BTreeMap<IncarnationId, Bytes>,
    pub(crate) bucket_token: Option<(String, bool)>,
    pub(crate) facts: BTreeMap<Fact, String>,
    /// The number of the server. It differs in a dump.
    pub(crate) system: u64,
    /// It differs in a backup.
    pub(crate) location: u64,
    /// The start of the last hold.
    held_since: Option<Instant>,
    pub(crate) noted_location: Option<u64>,
    pub(crate) noted_loss: Option<(Instant, String)>,
    pub(crate) versions: Versions,
    pub(crate) incarnations: BTreeMap<IncarnationId, IncarnationRow>,
    brokers: BTreeMap<i32, BrokerRow>,
    /// Empty until the first broker joins.
    shards: Vec<(Option<IncarnationId>, LeaderEpoch)>,
    logs: BTreeMap<LogId, (OffsetKey, LogRow)>,
    pub(crate) objects: BTreeMap<ObjectId, ObjectRow>,
    /// Objects with unreadable directories, each with the last log that it may have.
    pub(crate) unreadable: BTreeMap<ObjectId, LogId>,
    pub(crate) segments: BTreeMap<(LogId, Offset), SegmentRow>,
    /// The confirmed damage, by the index of its shard.
    pub(crate) findings: BTreeMap<usize, String>,
    pub(crate) dead: BTreeMap<ObjectId, Instant>,
    pub(crate) transactions: BTreeMap<Arc<str>, (TransactionRow, BTreeSet<OffsetKey>)>,
    markers: BTreeMap<i64, (Arc<str>, MarkerRow)>,
    last_marker: i64,
    /// The written markers that [`Flaw::MarkerTwice`] brings back.
    written_markers: Vec<(Arc<str>, MarkerRow)>,
    pub(crate) topics: MemoryTopics,
    pub(crate) spreads_partitions: bool,
    /// The version of topics at which the settings of a topic changed last.
    pub(crate) settings_changed: BTreeMap<TopicId, u64>,
    /// The log of each ordered topic's view.
    pub(crate) order_views: BTreeMap<TopicId, LogId>,
    pub(crate) groups: MemoryGroups,
    pub(crate) settings: MemorySettings,
    /// The settings of single brokers, by node id.
    pub(crate) own_settings: BTreeMap<Option<i32>, StoredSettings>,
    pub(crate) security: MemorySecurity,
    /// The changes of each version. A mark of access leaves a gap.
    pub(crate) security_changes: Vec<(u64, Vec<ottla_storage::SecurityChange>)>,
    pub(crate) schemas: MemorySchemas,
}

impl Tables {
    pub(crate) fn counts(&self) -> RowCounts {
        let objects = |is_kind: fn(&&ObjectRow) -> bool| self.objects.values().filter(is_kind).count();
        RowCounts {
            inline: objects(|row| row.body.is_some()),
            uploaded: objects(|row| row.body.is_none() && row.level == 0),
            merged: objects(|row| row.level > 0),
            segments: self.segments.len(),
            dead: self.dead.len(),
            markers: self.markers.len(),
        }
    }

    /// Makes the brokers read the roster soon.
    pub(crate) fn hint(&self) {
        self.connections.values().for_each(|connections| connections.hints.notify_one());
    }

    /// The fence.
    pub(crate) fn hold(&self, incarnation: IncarnationId) -> Result<(), Lost> {
        let is_member = self.brokers.values().any(|row| row.incarnation == incarnation);
        if is_member || self.flaw == Some(Flaw::NoFence) { Ok(()) } else { Err(Lost::fenced()) }
    }

    pub(crate) fn join(
        &mut self,
        incarnation: IncarnationId,
        node: Node,
        condition: Condition,
        stands_in_without_zone: bool,
    ) -> bool {
        if self.brokers.contains_key(&node.id) {
            return false;
        }
        self.shards.resize(SHARDS, (None, LeaderEpoch(-1)));
        self.brokers.insert(
            node.id,
            BrokerRow {
                incarnation,
                node,
                heartbeat: 0,
                condition,
                is_connected: true,
                together: ShardSet::EMPTY,
                stands_in_without_zone,
            },
        );
        self.incarnations.insert(incarnation, IncarnationRow::default());
        self.hint();
        true
    }

    pub(crate) fn heartbeat(&mut self, incarnation: IncarnationId, condition: Condition) {
        let Some(row) = self.brokers.values_mut().find(|row| row.incarnation == incarnation) else { return };
        row.heartbeat += 1;
        if std::mem::replace(&mut row.condition, condition) != condition {
            self.hint();
        }
    }

    pub(crate) fn offer_together(&mut self, incarnation: IncarnationId, shards: ShardSet) {
        self.brokers
            .values_mut()
            .filter(|row| row.incarnation == incarnation)
            .for_each(|row| row.together = shards);
        self.hint();
    }

    pub(crate) fn keep_alive(&mut self, incarnation: IncarnationId) {
        self.brokers
            .values_mut()
            .filter(|row| row.incarnation == incarnation)
            .for_each(|row| row.heartbeat += 1);
    }

    pub(crate) fn send_parcels(&mut self, sender: IncarnationId, parcels: BTreeMap<IncarnationId, Vec<u8>>) {
        let node_of = |id| self.brokers.values().find(|row| row.incarnation == id).map(|row| row.node.id);
        let Some(node) = node_of(sender) else { return };
        for (receiver, bytes) in parcels {
            self.call_bytes += bytes.len();
            if let Some(connections) = node_of(receiver).and(self.connections.get(&receiver)) {
                connections.deliver(Parcel { sender, node, bytes });
            }
        }
    }

    pub(crate) fn roster(&self) -> Roster {
        if self.brokers.is_empty() {
            return Roster::default();
        }
        let is_connected = |incarnation| self.connections.get(&incarnation).is_some_and(|it| it.is_visible());
        let broker =
            |row: &BrokerRow| BrokerRow { is_connected: is_connected(row.incarnation), ..row.clone() };
        let brokers = self.brokers.values().map(broker).collect();
        Roster { brokers, shards: self.shards.clone(), versions: self.versions, plan: self.plan.clone() }
    }

    pub(crate) fn fence(&mut self, me: IncarnationId, incarnation: IncarnationId, heartbeat: i64) -> bool {
        if self
            .brokers
            .extract_if(.., |_, row| (row.incarnation, row.heartbeat) == (incarnation, heartbeat))
            .count()
            == 0
        {
            return false;
        }
        if incarnation != me && self.flaw != Some(Flaw::NoFence) {
            self.connections.remove(&incarnation).inspect(|connections| connections.terminate());
        }
        self.shards
            .iter_mut()
            .filter(|(owner, _)| *owner == Some(incarnation))
            .for_each(|(owner, _)| *owner = None);
        self.incarnations.entry(incarnation).or_default().ended_at = Some(Instant::now());
        self.hint();
        true
    }

    pub(crate) fn forget_other_incarnations(&mut self, me: IncarnationId) {
        for row in self.roster().brokers.iter().filter(|row| row.incarnation != me) {
            self.fence(me, row.incarnation, row.heartbeat);
        }
        self.incarnations
            .iter_mut()
            .filter(|(incarnation, _)| **incarnation != me)
            .for_each(|(_, row)| row.is_swept = true);
    }

    pub(crate) fn claim(
        &mut self,
        incarnation: IncarnationId,
        shards: ShardSet,
        lowest: LeaderEpoch,
    ) -> Vec<(Shard, LeaderEpoch)> {
        self.hint();
        let claim = |shard: Shard| {
            let row = self.shards.get_mut(shard.index()).filter(|(owner, _)| owner.is_none())?;
            *row = (Some(incarnation), LeaderEpoch(row.1.0 + 1).max(lowest));
            Some((shard, row.1))
        };
        shards.iter().filter_map(claim).collect()
    }

    pub(crate) fn release(&mut self, incarnation: IncarnationId, shards: ShardSet) {
        for shard in shards.iter() {
            self.shards[shard.index()].0.take_if(|owner| *owner == incarnation);
        }
        self.hint();
    }

    pub(crate) fn store_plan(&mut self, version: i64, bytes: Bytes) -> bool {
        let is_current = self.plan.version == version;
        if is_current {
            self.plan = StoredPlan { version: version + 1, bytes };
        }
        self.hint();
        is_current
    }

    pub(crate) fn partitions(&self) -> Vec<u32> {
        let mut partitions = vec![0; SHARDS];
        self.logs.keys().for_each(|log| partitions[Shard::of_log(*log).index()] += 1);
        partitions
    }

    pub(crate) fn traffic(&self) -> Vec<Bytes> {
        self.brokers.values().filter_map(|row| self.traffic.get(&row.incarnation).cloned()).collect()
    }

    pub(crate) fn add_logs(&mut self, topic: TopicId, logs: &[LogId]) {
        let first = self.logs.values().filter(|(key, _)| key.topic == topic).count() as i32;
        for (partition, &id) in (first..).zip(logs) {
            let zero = Offset::ZERO;
            let row =
                LogRow { id, start: zero, cut: zero, segment_bytes: 0, state_end: zero, state: Bytes::new() };
            self.logs.insert(id, (OffsetKey { topic, partition: PartitionIndex(partition) }, row));
        }
    }

    pub(crate) fn delete_logs(&mut self, topic: TopicId) {
        self.logs.retain(|_, (key, _)| key.topic != topic);
    }

    pub(crate) fn logs(&self, shards: ShardSet, after: LogId) -> Vec<LogRow> {
        let later = self.logs.range((Bound::Excluded(after), Bound::Unbounded)).map(|(_, (_, row))| row);
        later.filter(|row| shards.has_log(row.id)).take(PAGE).cloned().collect()
    }

    pub(crate) fn objects(&self, shards: ShardSet, after: ObjectId) -> Vec<ObjectRow> {
        let later = self.objects.range((Bound::Excluded(after), Bound::Unbounded)).map(|(_, row)| row);
        let without_body =
            |row: &ObjectRow| ObjectRow { body: row.body.as_ref().map(|_| Bytes::new()), ..row.clone() };
        later.filter(|row| row.shards.without(&shards) != row.shards).take(PAGE).map(without_body).collect()
    }

    pub(crate) fn segments(&self, query: SegmentQuery) -> impl Iterator<Item = SegmentRow> {
        let later =
            (Bound::Excluded((query.log, query.after)), Bound::Included((query.log, Offset(i64::MAX))));
        let rows = self.segments.range(later).map(|(_, row)| *row);
        rows.filter(move |row| row.max_time >= query.time && (row.has_aborted || !query.with_aborted))
    }

    pub(crate) fn segments_by_object(&self, shards: ShardSet, after: ObjectId) -> Vec<SegmentRow> {
        let later = self.segments.values().filter(|row| row.object > after && shards.has_log(row.log));
        let mut rows = Vec::from_iter(later.copied());
        rows.sort_by_key(|row| row.object);
        rows.truncate(PAGE);
        rows
    }

    pub(crate) fn store_findings(&mut self, incarnation: IncarnationId, texts: Vec<(Shard, String)>) {
        let own = texts.into_iter().filter(|(shard, _)| self.shards[shard.index()].0 == Some(incarnation));
        self.findings.extend(own.map(|(shard, text)| (shard.index(), text)));
        self.findings.retain(|_, text| !text.is_empty());
    }

    pub(crate) fn commit(&mut self, incarnation: IncarnationId, objects: Vec<ObjectRow>) -> u64 {
        self.work.commits += 1;
        self.incarnations.entry(incarnation).or_default().commits += 1;
        objects.into_iter().for_each(|row| self.add_object(row));
        self.versions.topics
    }

    pub(crate) fn note_unreadable(&mut self, object: ObjectId) {
        self.unreadable.entry(object).or_insert(self.logs.keys().copied().max().unwrap_or(LogId(0)));
    }

    /// The broker that owns each shard.
    pub(crate) fn shard_nodes(&self) -> Vec<Option<i32>> {
        let node =
            |owner| self.brokers.values().find(|row| Some(row.incarnation) == owner).map(|row| row.node.id);
        self.shards.iter().map(|(owner, _)| node(*owner)).collect()
    }

    pub(crate) fn has_log(&self, log: LogId) -> bool {
        self.logs.contains_key(&log)
    }

    pub(crate) fn change(&mut self, Change { logs, object, segments }: Change) -> Vec<(LogId, u64)> {
        self.work.log_updates += logs.len();
        for new in &logs {
            let Some((_, row)) = self.logs.get_mut(&new.id) else { continue };
            row.start = row.start.max(new.start);
            row.cut = row.cut.max(new.cut);
            if new.state_end >= row.state_end {
                row.state_end = new.state_end;
                row.state = new.state.clone();
            }
        }
        object.into_iter().for_each(|row| self.add_object(row));
        for segment in segments {
            self.delete_segments(segment.log, segment.base, segment.end);
            if let Some((_, log)) = self.logs.get_mut(&segment.log) {
                log.segment_bytes += u64::from(segment.size);
                self.segments.insert((segment.log, segment.end), segment);
            }
            self.mark_dead(segment.object);
        }
        let trim = |new: &LogRow| {
            self.delete_segments(new.id, Offset::ZERO, self.logs.get(&new.id)?.1.start);
            Some((new.id, self.logs[&new.id].1.segment_bytes))
        };
        logs.iter().filter_map(trim).collect()
    }

    pub(crate) fn drop_object(&mut self, object: ObjectId, shards: ShardSet) {
        let Some(row) = self.objects.get_mut(&object) else { return };
        row.shards = row.shards.without(&shards);
        if row.shards.is_empty() && self.objects.remove(&object).is_some_and(|row| row.body.is_none()) {
            self.add_dead(object);
        }
    }

    pub(crate) fn mark_dead(&mut self, object: ObjectId) {
        let is_named =
            self.objects.contains_key(&object) || self.segments.values().any(|row| row.object == object);
        if !is_named || self.flaw == Some(Flaw::EarlyDeletion) {
            self.dead.entry(object).or_insert_with(Instant::now);
        }
    }

    pub(crate) fn stranded(&self, mut objects: Vec<ObjectId>) -> Vec<ObjectId> {
        objects.retain(|object| {
            self.brokers.values().all(|row| row.incarnation != object.incarnation)
                && self.incarnations.get(&object.incarnation).is_none_or(|row| row.is_swept)
                && !self.objects.contains_key(object)
                && self.segments.values().all(|row| row.object != *object)
                && !self.dead.contains_key(object)
        });
        objects
    }

    pub(crate) fn begin_hold(&mut self, me: IncarnationId) {
        self.held_since = Some(Instant::now());
        self.facts.insert(Fact::Hold, me.0.to_string());
    }

    /// The start of the hold, if one is in effect.
    pub(crate) fn hold_start(&self) -> Option<Instant> {
        let is_unconfirmed = self.facts.get(&Fact::Hold).is_some_and(|it| !it.is_empty());
        self.held_since.filter(|_| is_unconfirmed)
    }

    pub(crate) fn dead_objects(&self, age: Duration, skip: usize) -> Vec<ObjectId> {
        let age = if self.flaw == Some(Flaw::EarlyDeletion) { Duration::ZERO } else { age };
        let mut dead = Vec::from_iter(self.dead.iter().filter(|(_, since)| since.elapsed() >= age));
        dead.retain(|(id, _)| !self.findings.values().any(|text| text.contains(&format!("origin={id}@"))));
        if let Some(start) = self.hold_start() {
            let is_newer = |row: &IncarnationRow| row.ended_at.is_none_or(|end| end > start);
            dead.retain(|(id, _)| self.incarnations.get(&id.incarnation).is_some_and(is_newer));
        }
        dead.sort_by_key(|(_, since)| **since);
        dead.into_iter().skip(skip).take(PAGE).map(|(object, _)| *object).collect()
    }

    pub(crate) fn unswept_incarnation(
        &self,
        age: Duration,
        after: Option<IncarnationId>,
    ) -> Option<IncarnationId> {
        let is_due =
            |row: &IncarnationRow| !row.is_swept && row.ended_at.is_some_and(|at| at.elapsed() >= age);
        self.incarnations.iter().find(|(id, row)| Some(**id) > after && is_due(row)).map(|(id, _)| *id)
    }

    pub(crate) fn purge(&mut self) -> bool {
        self.markers.retain(|_, (_, row)| self.logs.contains_key(&row.log));
        let gone = self.segments.extract_if(.., |(log, _), _| !self.logs.contains_key(log)).take(PAGE);
        let gone = Vec::from_iter(gone.map(|(_, row)| row.object));
        gone.iter().for_each(|object| self.add_dead(*object));
        gone.len() == PAGE
    }

    /// Stores a transactional id. A decision turns its partitions into rows of markers.
    pub(crate) fn change_transaction(&mut self, row: TransactionRow, added: &[OffsetKey]) {
        let mut partitions = self.transactions.remove(&row.id).map(|(_, keys)| keys).unwrap_or_default();
        partitions.extend(added);
        if let Some(outcome) = row.outcome {
            let raised = |it: ProducerInstance| ProducerInstance::new(it.id.0, it.epoch.0.saturating_add(1));
            let marker = Marker { producer: row.previous.map_or(row.producer, raised), outcome };
            if self.flaw == Some(Flaw::MarkerLost) && outcome == Outcome::Abort {
                partitions.clear();
            }
            let logs = self.logs.iter().filter(|(_, (key, _))| partitions.contains(key));
            for log in Vec::from_iter(logs.map(|(log, _)| *log)) {
                self.add_marker(row.id.clone(), log, marker);
            }
            partitions.clear();
        }
        self.transactions.insert(row.id.clone(), (row, partitions));
    }

    pub(crate) fn markers(&self, shards: ShardSet) -> Vec<MarkerRow> {
        let rows = self.markers.values().map(|(_, row)| *row);
        rows.filter(|row| shards.has_log(row.log) && self.logs.contains_key(&row.log)).collect()
    }

    pub(crate) fn marker_written(&mut self, number: i64) {
        let written = self.markers.remove(&number);
        self.written_markers.extend(written.filter(|_| self.flaw == Some(Flaw::MarkerTwice)));
    }

    pub(crate) fn admission(&mut self, log: LogId, producer: ProducerInstance) -> Admission {
        let Some((row, partitions)) =
            self.transactions.values().find(|(row, _)| row.producer.id == producer.id)
        else {
            return Admission::UnknownProducer;
        };
        let is_added = self.logs.get(&log).is_some_and(|(key, _)| partitions.contains(key));
        let admission = Admission::of(
            producer,
            row.producer,
            is_added && self.pending_markers(&row.id).all(|it| it != log),
        );
        let is_same = |(_, old): &mut (_, MarkerRow)| old.log == log && old.marker.producer.id == producer.id;
        if admission == Admission::Admitted
            && let Some((id, old)) = self.written_markers.extract_if(.., is_same).last()
        {
            self.add_marker(id, log, old.marker);
        }
        admission
    }

    /// The logs that still need a marker of this transactional id.
    pub(crate) fn pending_markers(&self, transaction: &str) -> impl Iterator<Item = LogId> {
        let rows = self.markers.values().filter(move |(id, _)| **id == *transaction);
        let logs = rows.map(|(_, row)| row.log).filter(|log| self.logs.contains_key(log));
        logs.filter(|_| self.flaw != Some(Flaw::MarkerLate))
    }

    fn add_marker(&mut self, transaction: Arc<str>, log: LogId, marker: Marker) {
        self.last_marker += 1;
        let order_view = self.logs.get(&log).and_then(|(key, _)| self.order_views.get(&key.topic)).copied();
        self.markers.insert(
            self.last_marker,
            (transaction, MarkerRow { number: self.last_marker, log, order_view, marker }),
        );
    }

    fn add_object(&mut self, row: ObjectRow) {
        self.work.objects += 1;
        assert!(self.objects.insert(row.id, row).is_none(), "an object got a second row");
    }

    fn add_dead(&mut self, object: ObjectId) {
        let is_new = self.dead.insert(object, Instant::now()).is_none();
        assert!(is_new || self.flaw.is_some(), "object {object} was dead while a row named it");
    }

    /// Deletes the segments that end after the first offset, up to the second.
    fn delete_segments(&mut self, log: LogId, after: Offset, until: Offset) {
        let ends = (Bound::Excluded((log, after)), Bound::Included((log, until)));
        for (_, gone) in Vec::from_iter(self.segments.extract_if(ends, |_, _| true)) {
            self.logs.entry(log).and_modify(|(_, row)| row.segment_bytes -= u64::from(gone.size));
            self.add_dead(gone.object);
        }
    }
}
