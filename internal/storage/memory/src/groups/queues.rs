//! The store of queues in memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    ops::{Bound, RangeBounds},
};

use async_trait::async_trait;
use ottla_records::{TimestampMs, TopicId};
use ottla_storage::{
    BoxFuture, GroupKind, OffsetKey, PENDING_RECORDS_MAX, PendingRecord, QueueChange, QueueStore, Route,
    RouteRow, RouteSummary, ShareKey, ShareRow, StateStoreError,
};

use super::MemoryGroups;

#[derive(Debug, Default)]
pub(super) struct Queues {
    shares: BTreeMap<ShareKey, ShareRow>,
    /// The records of each route, by their due times and numbers.
    routes: BTreeMap<RouteRow, BTreeMap<(TimestampMs, i64), PendingRecord>>,
    dues: BTreeMap<i64, TimestampMs>,
    last_number: i64,
}

impl Queues {
    pub(super) fn has_share(&self, group: &str, topic: TopicId) -> bool {
        self.shares.keys().any(|it| *it.group == *group && it.partition.topic == topic)
    }

    /// Whether each change that needs a version or records finds them.
    fn admits(&self, changes: &[QueueChange]) -> bool {
        let mut versions = BTreeMap::new();
        changes.iter().all(|change| {
            if let QueueChange::Take(route, numbers) = change {
                return numbers.iter().all(|number| self.has(route, *number));
            }
            let (QueueChange::Advance(row) | QueueChange::Reset(row)) = change else { return true };
            let before =
                versions.insert(&row.key, row.version).or(self.shares.get(&row.key).map(|it| it.version));
            matches!(change, QueueChange::Reset(_)) || before == Some(row.version - 1)
        })
    }

    fn has(&self, route: &RouteRow, number: i64) -> bool {
        self.routes
            .get(route)
            .zip(self.dues.get(&number))
            .is_some_and(|(records, due)| records.contains_key(&(*due, number)))
    }

    fn records(
        &self,
        route: &Route,
        range: impl RangeBounds<(TimestampMs, i64)>,
        bytes: usize,
    ) -> Vec<(i64, PendingRecord)> {
        let Some(records) = self.routes.get(&route.to_row()) else { return Vec::new() };
        let mut taken = 0;
        let fitting = records.range(range).take(PENDING_RECORDS_MAX).take_while(|(_, it)| {
            taken += it.batch.len();
            taken - it.batch.len() <= bytes
        });
        fitting.map(|((_, number), it)| (*number, it.clone())).collect()
    }

    fn change(&mut self, change: QueueChange) {
        match change {
            QueueChange::Reset(row) | QueueChange::Advance(row) => {
                drop(self.shares.insert(row.key.clone(), row))
            }
            QueueChange::Forget { group: None, topic: None }
            | QueueChange::Expect(..)
            | QueueChange::Commit(..) => {}
            QueueChange::Forget { group, topic } => self.shares.retain(|key, _| {
                group.as_ref().is_some_and(|it| *it != key.group)
                    || topic.is_some_and(|it| it != key.partition.topic)
            }),
            QueueChange::NoteLog(at, log) => {
                self.shares.values_mut().filter(|row| row.key.partition == at).for_each(|row| row.log = log);
            }
            QueueChange::Add(route, records) => {
                for record in records {
                    self.last_number += 1;
                    self.dues.insert(self.last_number, record.due);
                    self.routes
                        .entry(route.clone())
                        .or_default()
                        .insert((record.due, self.last_number), record);
                }
            }
            QueueChange::Rename(from, to) => {
                let records = self.routes.remove(&from);
                self.routes.extend(records.map(|it| (to, it)));
            }
            QueueChange::Remove(route, mut numbers) | QueueChange::Take(route, mut numbers) => {
                numbers.retain(|number| self.has(&route, *number));
                let records = self.routes.entry(route).or_default();
                for number in numbers {
                    self.dues.remove(&number).and_then(|due| records.remove(&(due, number)));
                }
                self.routes.retain(|_, records| !records.is_empty());
            }
        }
    }
}

#[async_trait]
impl QueueStore for MemoryGroups {
    fn change_queues(&self, changes: Vec<QueueChange>) -> BoxFuture<Result<(), StateStoreError>> {
        Box::pin(ready(self.change(|groups| {
            let mut queues = self.queues.lock();
            let is_expected = changes.first().is_none_or(|first| {
                let QueueChange::Expect(group, key, expected) = first else { return true };
                let row = groups.0.get(group).and_then(|it| it.offsets.get(key));
                row.map(|it| (it.offset, it.metadata.clone())) == *expected
            });
            if !is_expected || !queues.admits(&changes) {
                return Err(StateStoreError::Refused("the state of the queue has changed meanwhile".into()));
            }
            for change in changes {
                match change {
                    QueueChange::Commit(group, row) => groups.commit(&group, vec![row])?,
                    change => queues.change(change),
                }
            }
            Ok(())
        })))
    }

    fn claim_share(
        &self,
        key: ShareKey,
        version: i64,
        new: Option<ShareRow>,
    ) -> BoxFuture<Result<Option<ShareRow>, StateStoreError>> {
        Box::pin(ready(self.change(|groups| {
            let kind = groups.0.get(&key.group).and_then(|it| it.row.as_ref()).map(|row| row.kind);
            let new = new.filter(|_| key.group.is_empty() || kind == Some(GroupKind::Share));
            let shares = &mut self.queues.lock().shares;
            let claimed = shares.remove(&key).or(new).map(|row| ShareRow { version, ..row });
            shares.extend(claimed.clone().map(|row| (key, row)));
            Ok(claimed)
        })))
    }

    async fn shares(
        &self,
        group: &str,
        partition: Option<OffsetKey>,
    ) -> Result<Vec<ShareRow>, StateStoreError> {
        let is_wanted =
            |row: &&ShareRow| *row.key.group == *group && partition.is_none_or(|it| it == row.key.partition);
        self.read(|_| self.queues.lock().shares.values().filter(is_wanted).cloned().collect())
    }

    async fn shared_topics(&self) -> Result<Vec<TopicId>, StateStoreError> {
        self.read(|_| {
            Vec::from_iter(BTreeSet::from_iter(self.queues.lock().shares.keys().map(|it| it.partition.topic)))
        })
    }

    async fn routes(&self) -> Result<Vec<RouteSummary>, StateStoreError> {
        let summary = |(row, records): (&RouteRow, &BTreeMap<_, PendingRecord>)| {
            let first_due = records.values().next()?.due;
            let bytes = records.values().map(|it| it.batch.len() as u64).sum();
            Some(RouteSummary {
                route: Route::from_row(row.clone()),
                records: records.len() as u64,
                bytes,
                first_due,
            })
        };
        self.read(|_| self.queues.lock().routes.iter().filter_map(summary).collect())
    }

    async fn pending_records(
        &self,
        route: &Route,
        time: TimestampMs,
        bytes: usize,
    ) -> Result<Vec<(i64, PendingRecord)>, StateStoreError> {
        self.read(|_| self.queues.lock().records(route, ..=(time, i64::MAX), bytes))
    }

    async fn pending_records_after(
        &self,
        route: &Route,
        after: (TimestampMs, i64),
        bytes: usize,
    ) -> Result<Vec<(i64, PendingRecord)>, StateStoreError> {
        self.read(|_| self.queues.lock().records(route, (Bound::Excluded(after), Bound::Unbounded), bytes))
    }
}
