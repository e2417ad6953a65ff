//! The requests that a protocol adapter can send to groups.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use ottla_coordinator::{
    Generation, MemberEpoch, MemberId,
    classic::{self, Claim, Joining, Leaving, Syncing},
    consumer,
};
use ottla_storage::{Expirable, Expiry, GroupStore, OffsetCursor, OffsetKey, OffsetPage, OffsetRow};
use tokio::sync::{mpsc, oneshot};

use super::{
    error::GroupError,
    group::{Answer, CommitClaim, FetchClaim, GroupDescription, GroupOverview},
    operation::Operation,
    patterns::Subscriber,
    shared_table::{Job, SharedTable},
    table::Work,
};
use crate::broker::Broker;

/// How many groups are read from the store at a time.
const LIST_PAGE: usize = 1000;

/// A handle to the groups of a broker.
#[derive(Clone)]
pub struct Groups {
    // Must be dropped before `jobs`: when the owner finds the channel closed, it must hold the last
    // reference.
    shared: Arc<SharedTable>,
    jobs: mpsc::UnboundedSender<Job>,
}

/// A weak handle, which does not keep the owner running.
#[derive(Clone)]
pub(super) struct WeakGroups {
    shared: Weak<SharedTable>,
    jobs: mpsc::WeakUnboundedSender<Job>,
    broker: Arc<Broker>,
}

impl WeakGroups {
    /// The groups, unless all strong handles are gone.
    pub(super) fn upgrade(&self) -> Option<Groups> {
        let jobs = self.jobs.upgrade()?;
        Some(Groups { shared: self.shared.upgrade()?, jobs })
    }

    /// The broker of these groups.
    pub(super) fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }
}

impl std::fmt::Debug for Groups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Groups").finish_non_exhaustive()
    }
}

/// The member that a request claims to come from.
#[derive(Clone, Debug)]
pub struct Member {
    /// The member id. Empty if the request has none.
    pub member_id: Arc<str>,
    /// The instance id of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The member's generation.
    pub generation: i32,
}

impl Member {
    fn claim(&self) -> Claim<'_> {
        Claim {
            member_id: &self.member_id,
            instance_id: self.instance_id.as_deref(),
            generation: Generation(self.generation),
        }
    }
}

/// A SyncGroup request: a member fetches its assignment, and the leader sends the assignments of all members.
#[derive(Clone, Debug)]
pub struct SyncRequest {
    /// The member that syncs.
    pub member: Member,
    /// The group's protocol type according to the member.
    pub protocol_type: Option<Arc<str>>,
    /// The group's protocol according to the member.
    pub protocol: Option<Arc<str>>,
    /// The leader's assignments.
    pub assignments: Vec<(MemberId, Bytes)>,
}

/// A member that leaves or is removed.
#[derive(Clone, Debug)]
pub struct LeavingMember {
    /// The member id. Empty if the member is named by its instance id.
    pub member_id: Arc<str>,
    /// Its instance id.
    pub instance_id: Option<Arc<str>>,
    /// Why it leaves, in the client's own words.
    pub reason: Option<Arc<str>>,
}

impl Groups {
    pub(super) fn new(jobs: mpsc::UnboundedSender<Job>, shared: Arc<SharedTable>) -> Self {
        Self { shared, jobs }
    }

    pub(super) fn downgrade(&self) -> WeakGroups {
        let (shared, jobs) = (Arc::downgrade(&self.shared), self.jobs.downgrade());
        WeakGroups { shared, jobs, broker: self.shared.broker.clone() }
    }

    fn store(&self) -> &dyn GroupStore {
        self.shared.broker.storage().groups()
    }

    /// Joins a classic group, or joins it again (JoinGroup). Returns when the rebalance is complete.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn join(&self, group: &str, joining: Joining) -> Result<classic::Joined, GroupError> {
        let answer = self.ask(group, move |operation, answer| operation.join(joining, answer)).await?;
        match answer {
            Answer::Classic(classic::Answer::Joined(joined)) => Ok(joined),
            other => Err(unexpected(other)),
        }
    }

    /// Fetches a member's assignment in a classic group (SyncGroup).
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn sync(&self, group: &str, request: SyncRequest) -> Result<classic::Synced, GroupError> {
        let answer = self.ask(group, move |operation, answer| {
            let SyncRequest { member, protocol_type, protocol, assignments } = &request;
            let syncing = Syncing {
                claim: member.claim(),
                protocol_type: protocol_type.as_deref(),
                protocol: protocol.as_deref(),
                assignments,
            };
            operation.sync(syncing, answer);
        });
        match answer.await? {
            Answer::Classic(classic::Answer::Synced(synced)) => Ok(synced),
            other => Err(unexpected(other)),
        }
    }

    /// Removes members that leave a classic group (LeaveGroup). Returns the outcome for each, in the same
    /// order.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn leave(
        &self,
        group: &str,
        members: Vec<LeavingMember>,
    ) -> Result<Vec<Result<(), classic::Refusal>>, GroupError> {
        let answer = self.ask(group, move |operation, answer| {
            let leaving: Vec<Leaving<'_>> = members
                .iter()
                .map(|member| Leaving {
                    member_id: &member.member_id,
                    instance_id: member.instance_id.as_deref(),
                    reason: member.reason.as_deref(),
                })
                .collect();
            operation.leave(&leaving, answer);
        });
        match answer.await? {
            Answer::Classic(classic::Answer::Left(outcomes)) => {
                let members = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
                if members > 0 {
                    tracing::debug!(?group, members, "members left a group");
                }
                Ok(outcomes)
            }
            other => Err(unexpected(other)),
        }
    }

    /// Handles the heartbeat of a classic group's member (Heartbeat).
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn heartbeat(&self, group: &str, member: Member) -> Result<(), GroupError> {
        self.call_at_once(group, move |operation| operation.heartbeat(&member.claim())).await
    }

    /// Handles the heartbeat of a KIP-848 group's member, which joins, stays or leaves
    /// (ConsumerGroupHeartbeat). `sender` is `None` if permissions are not checked.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn consumer_heartbeat(
        &self,
        group: &str,
        sender: Option<Subscriber>,
        heartbeat: consumer::Heartbeat,
    ) -> Result<consumer::Accepted, GroupError> {
        let sent = heartbeat.member_epoch;
        let answer = self
            .ask(group, move |operation, answer| operation.consumer_heartbeat(sender, &heartbeat, answer))
            .await?;
        match answer {
            Answer::Consumer(answer) => {
                let accepted = answer?;
                let member = &accepted.member_id;
                match sent {
                    MemberEpoch::JOINS => tracing::debug!(?group, ?member, "a member joined a group"),
                    MemberEpoch::LEAVES | MemberEpoch::LEAVES_FOR_NOW => {
                        tracing::debug!(?group, ?member, "a member left a group");
                    }
                    _ => {}
                }
                Ok(accepted)
            }
            other => Err(unexpected(other)),
        }
    }

    /// Commits offsets (OffsetCommit). They are durable when this returns.
    ///
    /// # Errors
    /// See [`GroupError`]. After an error, no offset is committed.
    pub async fn commit(
        &self,
        group: &str,
        claim: CommitClaim,
        offsets: Vec<OffsetRow>,
    ) -> Result<(), GroupError> {
        Ok(self
            .begin_commit(group, claim, offsets, |store, group, offsets| store.commit_offsets(group, offsets))
            .await?
            .await?)
    }

    /// Calls `store` if the sender may commit these offsets. The group cannot change in between.
    pub(crate) async fn begin_commit<F: Send + 'static>(
        &self,
        group: &str,
        claim: CommitClaim,
        offsets: Vec<OffsetRow>,
        store: impl FnOnce(&dyn GroupStore, &str, Vec<OffsetRow>) -> F + Send + 'static,
    ) -> Result<F, GroupError> {
        self.call_at_once(group, move |operation| operation.commit(&claim, offsets, store)).await
    }

    /// The partitions for which open transactions have offsets of the group, sorted. Ask before you fetch offsets:
    /// a transaction may commit in between.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn unstable_offsets(&self, group: &str) -> Result<Vec<OffsetKey>, GroupError> {
        Ok(self.store().pending_offsets(group).await?)
    }

    /// Finds the topics that a regular expression in a subscription matches now (KIP-848). The expression
    /// must match a topic's whole name, so it needs no anchors. Topics that the subscriber may not describe
    /// are left out.
    pub async fn resolve(&self, subscriber: Option<Subscriber>, pattern: &str) -> consumer::Pattern {
        self.shared.resolver.resolve(&self.shared.broker, subscriber, pattern).await
    }

    /// The group's committed offsets for these partitions (OffsetFetch), in the order of `keys`. Partitions
    /// without an offset are left out. If there is a `claim`, it must name a member in its current epoch.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn fetch_offsets(
        &self,
        group: &str,
        claim: Option<FetchClaim>,
        keys: Vec<OffsetKey>,
    ) -> Result<Vec<OffsetRow>, GroupError> {
        self.may_fetch_offsets(group, claim).await?;
        Ok(self.store().read_offsets(group, keys).await?)
    }

    /// One page of all the group's offsets: at most `max`, beginning at `from`.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn fetch_offset_page(
        &self,
        group: &str,
        claim: Option<FetchClaim>,
        from: Option<OffsetCursor>,
        max: usize,
    ) -> Result<OffsetPage, GroupError> {
        self.may_fetch_offsets(group, claim).await?;
        Ok(self.store().read_offset_page(group, from, max).await?)
    }

    async fn may_fetch_offsets(&self, group: &str, claim: Option<FetchClaim>) -> Result<(), GroupError> {
        match claim {
            Some(claim) if claim.member_id.is_some() || claim.epoch.0 >= 0 => {
                self.call_at_once(group, move |operation| operation.may_fetch_offsets(&claim)).await
            }
            _ if self.shared.broker.coordinates(group) => Ok(()),
            _ => Err(GroupError::Moved),
        }
    }

    /// Deletes the group's offsets for these partitions (OffsetDelete). Returns for each, in the same order,
    /// whether it was deleted. Offsets of a topic that a member subscribes to are kept.
    ///
    /// # Errors
    /// See [`GroupError`]. After an error, no offset is deleted.
    pub async fn delete_offsets(&self, group: &str, keys: Vec<OffsetKey>) -> Result<Vec<bool>, GroupError> {
        if !self.is_there(group).await? {
            return Err(GroupError::NotFound);
        }
        let (deleted, stored) = self.call(group, move |operation| operation.delete_offsets(keys)).await?;
        stored.await?;
        Ok(deleted)
    }

    /// Describes a group if it exists (DescribeGroups, ConsumerGroupDescribe). A group that only has
    /// committed offsets is described as an empty classic group.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn describe(&self, group: &str) -> Result<Option<GroupDescription>, GroupError> {
        if let Some(described) = self.call(group, |operation| Ok(operation.describe())).await? {
            return Ok(Some(described));
        }
        let has_offsets = self.store().has_offsets(group).await?;
        Ok(has_offsets.then(GroupDescription::of_offsets_alone))
    }

    /// The functions that read the assignments of classic consumers.
    pub fn embedded_protocol(&self) -> consumer::EmbeddedProtocol {
        self.shared.lock().embedded_protocol()
    }

    /// All groups that this broker coordinates, sorted by name (ListGroups).
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn list(&self) -> Result<Vec<GroupOverview>, GroupError> {
        let mut groups = BTreeMap::new();
        let mut last: Option<Arc<str>> = None;
        loop {
            let page = self.store().list_groups(last.as_deref(), LIST_PAGE).await?;
            let Some(end) = page.last() else { break };
            last = Some(end.id.clone());
            let own = page.into_iter().filter(|listing| self.shared.broker.coordinates(&listing.id));
            groups.extend(own.map(|listing| (listing.id.clone(), GroupOverview::of(listing))));
        }
        groups.extend(self.in_memory().await?.into_iter().map(|group| (group.id.clone(), group)));
        Ok(groups.into_values().collect())
    }

    /// Waits until the owner has answered. Returns `false` if it has ended.
    pub async fn ping(&self) -> bool {
        let (ping, answer) = oneshot::channel();
        self.send(Job::Ping(ping)).is_ok() && answer.await.is_ok()
    }

    /// How much of [`Broker::memory`] the groups have reserved, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.shared.lock().memory_bytes()
    }

    /// The groups in memory, which include all groups with members.
    pub(super) async fn in_memory(&self) -> Result<Vec<GroupOverview>, GroupError> {
        let (answer, answered) = oneshot::channel();
        self.send(Job::All(answer))?;
        answered.await.map_err(|_| GroupError::Stopping)
    }

    /// Deletes a group without members, and its offsets (DeleteGroups).
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn delete(&self, group: &str) -> Result<(), GroupError> {
        if !self.is_there(group).await? {
            return Err(GroupError::NotFound);
        }
        self.ask(group, |operation, answer| operation.delete(answer)).await
    }

    async fn is_there(&self, group: &str) -> Result<bool, GroupError> {
        let is_known = self.call(group, |operation| Ok(operation.is_known())).await?;
        Ok(is_known || self.store().has_offsets(group).await?)
    }

    /// Deletes those offsets of the group that have expired.
    pub(super) async fn expire(
        &self,
        group: &str,
        which: Expirable,
        expiry: Expiry,
    ) -> Result<(), GroupError> {
        loop {
            let which = which.clone();
            let expiring = self.call(group, move |operation| Ok(operation.expire(which, expiry))).await?;
            let Some(expiring) = expiring else { return Ok(()) };
            if !expiring.await?.more {
                return Ok(());
            }
        }
    }

    /// Brings a group into memory. If that fails, the next request tries again.
    pub(super) async fn load(&self, group: &str) {
        let _ = self.call(group, |_| Ok(())).await;
    }

    /// Deletes a group that was found to have neither members nor offsets.
    pub(super) async fn forget(&self, group: &str) -> Result<(), GroupError> {
        self.call(group, |operation| {
            operation.forget();
            Ok(())
        })
        .await
    }

    /// For short work: runs it directly if no other task is working on groups, because waking another task
    /// costs more than the work itself. Otherwise sends it to the owner.
    async fn call_at_once<T: Send + 'static>(
        &self,
        group: &str,
        work: impl FnOnce(&mut Operation<'_>) -> Result<T, GroupError> + Send + 'static,
    ) -> Result<T, GroupError> {
        match self.shared.at_once(group, work) {
            Ok(done) => done,
            Err(work) => self.call(group, work).await,
        }
    }

    /// For work that is complete when the owner has run it.
    async fn call<T: Send + 'static>(
        &self,
        group: &str,
        work: impl FnOnce(&mut Operation<'_>) -> Result<T, GroupError> + Send + 'static,
    ) -> Result<T, GroupError> {
        // The receiver may be gone.
        self.ask(group, |operation, answer| drop(answer.send(work(operation)))).await
    }

    /// Sends work to the owner. The work itself sends the answer, now or later. If the group cannot be
    /// loaded, the answer is that error.
    async fn ask<T: Send + 'static>(
        &self,
        group: &str,
        work: impl FnOnce(&mut Operation<'_>, oneshot::Sender<Result<T, GroupError>>) + Send + 'static,
    ) -> Result<T, GroupError> {
        let (answer, answered) = oneshot::channel();
        let work: Work = Box::new(move |operation| match operation {
            Ok(operation) => work(operation, answer),
            Err(error) => drop(answer.send(Err(error))),
        });
        self.send(Job::One(group.into(), work))?;
        answered.await.unwrap_or(Err(GroupError::Stopping))
    }

    fn send(&self, job: Job) -> Result<(), GroupError> {
        self.shared.queue();
        self.jobs.send(job).map_err(|_| GroupError::Stopping)
    }
}

/// Converts a refusal to an error. Called when an answer is not the expected one.
fn unexpected(answer: Answer) -> GroupError {
    match answer {
        Answer::Classic(classic::Answer::Refused(refusal)) => refusal.into(),
        Answer::Consumer(Err(refusal)) => refusal.into(),
        // Cannot happen: a state machine answers each request with the matching type.
        _ => GroupError::Stopping,
    }
}
