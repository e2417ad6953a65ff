//! Groups and committed offsets in memory.
//!
//! Each method does its work when it is called. So calls take effect in order, no matter when the returned
//! futures are polled.

mod queues;
mod transactions;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    future::ready,
    ops::Bound,
    sync::Arc,
};

use async_trait::async_trait;
use ottla_records::TopicId;
use ottla_storage::{
    BoxFuture, Expirable, Expired, ExpiringGroups, Expiry, GroupChange, GroupListing, GroupRow, GroupStore,
    MemberRow, OffsetCursor, OffsetKey, OffsetPage, OffsetRow, OffsetStore, OffsetTopic, StateStoreError,
    StoredGroup,
};
use parking_lot::Mutex;

/// A [`GroupStore`] and [`OffsetStore`] in memory. Clones share the same data.
#[derive(Clone, Debug, Default)]
pub struct MemoryGroups {
    groups: Arc<Mutex<Groups>>,
    transactions: Arc<Mutex<transactions::Transactions>>,
    queues: Arc<Mutex<queues::Queues>>,
    failure: Arc<Mutex<Option<Failure>>>,
}

/// The error that calls return.
#[derive(Clone, Debug)]
struct Failure {
    error: StateStoreError,
    /// Whether only changes fail.
    of_changes: bool,
}

impl MemoryGroups {
    /// Makes every call fail with this error and change nothing. `None` ends this.
    pub fn fail(&self, error: Option<StateStoreError>) {
        *self.failure.lock() = error.map(|error| Failure { error, of_changes: false });
    }

    /// Makes every change fail with this error, while reads still succeed, as on a full disk. `None` ends
    /// this.
    pub fn fail_changes(&self, error: Option<StateStoreError>) {
        *self.failure.lock() = error.map(|error| Failure { error, of_changes: true });
    }

    /// Makes a change, unless calls are set to fail.
    fn change<T>(
        &self,
        change: impl FnOnce(&mut Groups) -> Result<T, StateStoreError>,
    ) -> Result<T, StateStoreError> {
        match self.failure.lock().clone() {
            Some(failure) => Err(failure.error),
            None => change(&mut self.groups.lock()),
        }
    }

    /// Reads data, unless reads are set to fail.
    fn read<T>(&self, read: impl FnOnce(&Groups) -> T) -> Result<T, StateStoreError> {
        match self.failure.lock().clone() {
            Some(Failure { error, of_changes: false }) => Err(error),
            _ => Ok(read(&self.groups.lock())),
        }
    }
}

/// The groups by id. A group without a row and without offsets is removed.
#[derive(Debug, Default)]
struct Groups(BTreeMap<Arc<str>, Group>);

#[derive(Debug, Default)]
struct Group {
    row: Option<GroupRow>,
    members: BTreeMap<Arc<str>, MemberRow>,
    offsets: BTreeMap<OffsetKey, OffsetRow>,
    /// The offsets of open transactions with their ids, in the order of their arrival.
    pending: Vec<(Arc<str>, OffsetRow)>,
}

impl Group {
    fn is_empty(&self) -> bool {
        self.row.is_none() && self.offsets.is_empty() && self.pending.is_empty()
    }

    /// Deletes the committed and the pending offsets of some partitions.
    fn delete_offsets(&mut self, is_deleted: impl Fn(&OffsetKey) -> bool) {
        self.offsets.retain(|key, _| !is_deleted(key));
        self.pending.retain(|(_, row)| !is_deleted(&row.key));
    }

    fn stored(&self) -> Option<StoredGroup> {
        let row = self.row.clone()?;
        Some(StoredGroup { row, members: self.members.values().cloned().collect() })
    }

    /// The keys of the expired offsets.
    fn expired(&self, which: &Expirable, expiry: Expiry) -> impl Iterator<Item = OffsetKey> {
        let empty_since = match which {
            Expirable::OfMemberless => self.row.as_ref().and_then(|row| row.empty_since),
            Expirable::OfTopics(_) => None,
        };
        let may_expire = |key: OffsetKey| match which {
            Expirable::OfMemberless => self.members.is_empty(),
            Expirable::OfTopics(topics) => topics.contains(&key.topic),
        };
        let is_over =
            move |row: &&OffsetRow| expiry.is_over(empty_since.unwrap_or(row.committed_at), row.expires_at);
        self.offsets
            .values()
            .filter(move |row| may_expire(row.key) && self.pending.iter().all(|(_, it)| it.key != row.key))
            .filter(is_over)
            .map(|row| row.key)
    }
}

impl Groups {
    /// Checks whether these changes can be made in this order. Returns the reason if not.
    fn refusal(&self, changes: &[GroupChange]) -> Option<StateStoreError> {
        let refused = |why: String| Some(StateStoreError::Refused(why.into()));
        // Whether each group has a row after the previous changes.
        let mut has_row: HashMap<&str, bool> = HashMap::new();
        for change in changes {
            let (group, members): (&Arc<str>, &[MemberRow]) = match change {
                GroupChange::PutGroup(row) => {
                    has_row.insert(&row.id, true);
                    continue;
                }
                GroupChange::DeleteGroup { group } => {
                    has_row.insert(group, false);
                    continue;
                }
                GroupChange::DeleteMember { .. } => continue,
                GroupChange::PutMember { group, .. } => (group, &[]),
                GroupChange::ReplaceMembers { group, members } => (group, members),
            };
            let is_there = || self.0.get(group).is_some_and(|group| group.row.is_some());
            if !has_row.get(&**group).copied().unwrap_or_else(is_there) {
                return refused(format!("there is no group {group}"));
            }
            let ids: HashSet<&str> = members.iter().map(|member| &*member.member_id).collect();
            if ids.len() < members.len() {
                return refused(format!("a member of group {group} is named twice"));
            }
        }
        None
    }

    /// Makes a change that has been checked.
    fn change(&mut self, change: GroupChange) {
        match change {
            GroupChange::PutGroup(row) => {
                let group = self.0.entry(row.id.clone()).or_default();
                group.row = Some(row);
            }
            GroupChange::DeleteGroup { group } => self.update(&group, |group| {
                group.row = None;
                group.members.clear();
            }),
            GroupChange::PutMember { group, member } => self.update(&group, |group| {
                group.members.insert(member.member_id.clone(), member);
            }),
            GroupChange::DeleteMember { group, member_id } => self.update(&group, |group| {
                group.members.remove(&member_id);
            }),
            GroupChange::ReplaceMembers { group, members } => self.update(&group, |group| {
                group.members =
                    members.into_iter().map(|member| (member.member_id.clone(), member)).collect();
            }),
        }
    }

    /// Changes an existing group, and removes it if it is then empty.
    fn update(&mut self, id: &str, change: impl FnOnce(&mut Group)) {
        if let Some(group) = self.0.get_mut(id) {
            change(group);
            if group.is_empty() {
                self.0.remove(id);
            }
        }
    }

    fn commit(&mut self, group: &str, offsets: Vec<OffsetRow>) -> Result<(), StateStoreError> {
        if let Some(row) = offsets.iter().find(|row| row.key.partition.0 < 0) {
            let why = format!("there is no partition {}", row.key.partition);
            return Err(StateStoreError::Refused(why.into()));
        }
        if !offsets.is_empty() {
            let group = self.0.entry(group.into()).or_default();
            group.pending.retain(|(_, pending)| offsets.iter().all(|row| row.key != pending.key));
            group.offsets.extend(offsets.into_iter().map(|row| (row.key, row)));
        }
        Ok(())
    }

    fn expire(&mut self, id: &str, which: &Expirable, expiry: Expiry, max: usize) -> Expired {
        let Some(group) = self.0.get(id) else { return Expired::default() };
        let mut deleted: Vec<OffsetKey> = group.expired(which, expiry).take(max.saturating_add(1)).collect();
        let more = deleted.len() > max;
        deleted.truncate(max);
        self.update(id, |group| {
            for key in &deleted {
                group.offsets.remove(key);
            }
        });
        Expired { deleted, more }
    }

    /// The groups that follow `after`.
    fn behind(&self, after: Option<&str>) -> impl Iterator<Item = (&Arc<str>, &Group)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.0.range::<str, _>((from, Bound::Unbounded))
    }

    fn page(&self, group: &str, from: Option<OffsetCursor>, max: usize) -> OffsetPage {
        let from = from.map_or(Bound::Unbounded, |from| Bound::Included(key(from)));
        let Some(group) = self.0.get(group) else { return OffsetPage { rows: Vec::new(), next: None } };
        let mut rest = group.offsets.range((from, Bound::Unbounded));
        let rows = rest.by_ref().take(max).map(|(_, row)| row.clone()).collect();
        OffsetPage { rows, next: rest.next().map(|(key, _)| cursor(*key)) }
    }

    fn topics(&self, group: Option<&str>) -> Vec<OffsetTopic> {
        let all = self.0.iter().filter(|(id, _)| group.is_none_or(|group| &***id == group));
        let rows = all.flat_map(|(_, group)| group.offsets.values());
        let topics: BTreeMap<TopicId, OffsetTopic> = rows
            .map(|row| (row.key.topic, OffsetTopic { id: row.key.topic, name: row.topic_name.clone() }))
            .collect();
        topics.into_values().collect()
    }
}

fn cursor(key: OffsetKey) -> OffsetCursor {
    OffsetCursor { topic: u128::from_be_bytes(key.topic.0), partition: key.partition }
}

fn key(cursor: OffsetCursor) -> OffsetKey {
    OffsetKey { topic: TopicId(cursor.topic.to_be_bytes()), partition: cursor.partition }
}

#[async_trait]
impl GroupStore for MemoryGroups {
    async fn load_groups(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<StoredGroup>, StateStoreError> {
        self.read(|groups| {
            let with_members = groups.behind(after).filter(|(_, group)| !group.members.is_empty());
            with_members.filter_map(|(_, group)| group.stored()).take(max).collect()
        })
    }

    async fn load_group(&self, group: &str) -> Result<Option<StoredGroup>, StateStoreError> {
        self.read(|groups| groups.0.get(group).and_then(Group::stored))
    }

    fn change_groups(&self, changes: Vec<GroupChange>) -> BoxFuture<Result<(), StateStoreError>> {
        Box::pin(ready(self.change(|groups| match groups.refusal(&changes) {
            Some(refusal) => Err(refusal),
            None => {
                changes.into_iter().for_each(|change| groups.change(change));
                Ok(())
            }
        })))
    }

    async fn list_groups(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<GroupListing>, StateStoreError> {
        self.read(|groups| groups.behind(after).take(max).map(listing).collect())
    }

    async fn groups_of_topic(
        &self,
        topic: TopicId,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<GroupListing>, StateStoreError> {
        self.read(|groups| {
            let queues = self.queues.lock();
            let reads = |(id, group): &(&Arc<str>, &Group)| {
                group.offsets.keys().any(|it| it.topic == topic)
                    || (group.row.is_some() && queues.has_share(id, topic))
            };
            groups.behind(after).filter(reads).take(max).map(listing).collect()
        })
    }
}

fn listing((id, group): (&Arc<str>, &Group)) -> GroupListing {
    GroupListing {
        id: id.clone(),
        kind: group.row.as_ref().map(|row| row.kind),
        protocol_type: group.row.as_ref().map(|row| row.protocol_type.clone()).unwrap_or_default(),
        has_members: !group.members.is_empty(),
    }
}

#[async_trait]
impl OffsetStore for MemoryGroups {
    fn commit_offsets(&self, group: &str, offsets: Vec<OffsetRow>) -> BoxFuture<Result<(), StateStoreError>> {
        Box::pin(ready(self.change(|groups| groups.commit(group, offsets))))
    }

    async fn read_offsets(
        &self,
        group: &str,
        keys: Vec<OffsetKey>,
    ) -> Result<Vec<OffsetRow>, StateStoreError> {
        self.read(|groups| {
            let Some(group) = groups.0.get(group) else { return Vec::new() };
            keys.iter().filter_map(|key| group.offsets.get(key)).cloned().collect()
        })
    }

    async fn read_offset_page(
        &self,
        group: &str,
        from: Option<OffsetCursor>,
        max: usize,
    ) -> Result<OffsetPage, StateStoreError> {
        self.read(|groups| groups.page(group, from, max))
    }

    async fn has_offsets(&self, group: &str) -> Result<bool, StateStoreError> {
        self.read(|groups| groups.0.get(group).is_some_and(|group| !group.offsets.is_empty()))
    }

    async fn offset_topics(&self, group: Option<&str>) -> Result<Vec<OffsetTopic>, StateStoreError> {
        self.read(|groups| groups.topics(group))
    }

    fn delete_offsets(&self, group: &str, keys: Vec<OffsetKey>) -> BoxFuture<Result<(), StateStoreError>> {
        Box::pin(ready(self.change(|groups| {
            groups.update(group, |group| group.delete_offsets(|key| keys.contains(key)));
            Ok(())
        })))
    }

    fn delete_offsets_of_group(&self, group: &str) -> BoxFuture<Result<(), StateStoreError>> {
        Box::pin(ready(self.change(|groups| {
            groups.update(group, |group| group.delete_offsets(|_| true));
            Ok(())
        })))
    }

    async fn delete_offsets_of_topic(&self, topic: TopicId) -> Result<(), StateStoreError> {
        self.change(|groups| {
            for group in groups.0.values_mut() {
                group.delete_offsets(|key| key.topic == topic);
            }
            groups.0.retain(|_, group| !group.is_empty());
            Ok(())
        })
    }

    async fn groups_with_expired_offsets(
        &self,
        expiry: Expiry,
        after: Option<&str>,
        max: usize,
    ) -> Result<ExpiringGroups, StateStoreError> {
        self.read(|groups| {
            let memberless = groups.behind(after).filter(|(_, group)| group.members.is_empty());
            let looked_at: Vec<_> = memberless.take(max).collect();
            let has_expired =
                |group: &Group| group.expired(&Expirable::OfMemberless, expiry).next().is_some();
            let found = looked_at
                .iter()
                .filter(|(_, group)| has_expired(group))
                .map(|(id, _)| (*id).clone())
                .collect();
            let next = looked_at.last().filter(|_| looked_at.len() == max).map(|(id, _)| (*id).clone());
            ExpiringGroups { groups: found, next }
        })
    }

    fn expire_offsets(
        &self,
        group: &str,
        which: Expirable,
        expiry: Expiry,
        max: usize,
    ) -> BoxFuture<Result<Expired, StateStoreError>> {
        Box::pin(ready(self.change(|groups| Ok(groups.expire(group, &which, expiry, max)))))
    }
}
