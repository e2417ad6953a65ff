//! Share groups (KIP-932): the requests of their members, and those that move or delete their offsets. Their records are in
//! [`queues`](crate::queues).

use std::time::Duration;

use ottla_coordinator::{
    GroupEpoch, MemberEpoch, classic,
    consumer::{Accepted, Topics},
    share::{Changed, Heartbeat, ShareGroup},
};
use ottla_records::{Offset, PartitionIndex, TopicId};
use ottla_storage::{
    GroupChange, GroupKind, OffsetKey, OffsetRow, QueueChange, ShareKey, ShareRow, StoredGroup,
};

use super::{
    claims::{CommitClaim, FetchClaim},
    description::{GroupDescription, Subscription},
    documents::{UnreadableGroup, read_share_members, share_member_row, share_row},
    error::GroupError,
    group::forget_all,
    handle::Groups,
    patterns::Resolved,
    settings::GroupSettings,
    step::{StateMachine, Step},
};
use crate::groups::share_rows::start_at;

/// A group may have one pair of member and partition for this many bytes of the queues' memory. Its sessions then take a 32nd of it.
const BYTES_PER_PAIR: usize = 4096;
/// Each fetch looks at all partitions of its member, so more pairs would keep an idle broker busy.
const PAIRS_MAX: usize = 4096;

impl Groups {
    /// Handles the heartbeat of a member, which joins, stays or leaves (ShareGroupHeartbeat).
    pub async fn share_heartbeat(&self, group: &str, heartbeat: Heartbeat) -> Result<Accepted, GroupError> {
        let may_create = heartbeat.member_epoch == MemberEpoch::JOINS;
        self.run_as_share(group, may_create, move |shares, step| {
            let growth = shares
                .changed_profile(&heartbeat)
                .map_or(0, |it| it.held_bytes() + heartbeat.member_id.as_str().len());
            step.grow(growth, shares.profile(&heartbeat.member_id).is_some())?;
            let (accepted, changed) = shares.heartbeat(&heartbeat, &step.topics(), step.now)?;
            record(shares, changed, step);
            Ok((accepted, Vec::new()))
        })
        .await
    }

    /// Lets a group without members start again at these offsets (AlterShareGroupOffsets). It creates a missing group.
    pub async fn reset_share_offsets(
        &self,
        group: &str,
        starts: Vec<(OffsetKey, Offset)>,
    ) -> Result<(), GroupError> {
        let positions = starts.clone();
        self.change_share_offsets(group, true, move |step| {
            let parts = &step.context.parts;
            let topics = step.context.parts.catalog.topics();
            let reset = |(partition, start): (OffsetKey, Offset)| {
                let topic = topics.with_id(partition.topic)?;
                let key = ShareKey { group: step.id.clone(), partition };
                parts.env.reader_holds.hold(topic, partition.partition.0, start);
                let bounds = topic.partition(partition.partition.0)?.bounds();
                // The records that are already gone must not count as deleted jobs.
                let start = start.max(bounds.log_start);
                let row = start_at(key, start, topic.partitions.len(), &*parts.env.random);
                Some(QueueChange::Reset(ShareRow { log: (bounds.log_start, bounds.high_watermark), ..row }))
            };
            starts.into_iter().filter_map(reset).collect()
        })
        .await?;
        self.parts().hold_records(positions).await;
        Ok(())
    }

    /// Makes a group without members forget these topics (DeleteShareGroupOffsets).
    pub async fn delete_share_offsets(&self, group: &str, topics: Vec<TopicId>) -> Result<(), GroupError> {
        self.change_share_offsets(group, false, move |step| {
            topics
                .into_iter()
                .map(|id| QueueChange::Forget { group: Some(step.id.clone()), topic: Some(id) })
                .collect()
        })
        .await
    }

    async fn change_share_offsets(
        &self,
        group: &str,
        may_create: bool,
        changes: impl FnOnce(&Step<'_>) -> Vec<QueueChange> + Send + 'static,
    ) -> Result<(), GroupError> {
        self.run_as_share(group, may_create, move |shares, step| {
            if shares.member_count() > 0 {
                return Err(classic::Refusal::NonEmptyGroup.into());
            }
            record(shares, Changed { epoch: true, members: Vec::new() }, step);
            Ok(((), changes(step)))
        })
        .await
    }

    /// Runs work on a share group. The work returns its answer, and the changes of queues that belong to its step.
    async fn run_as_share<T: Send + 'static>(
        &self,
        id: &str,
        may_create: bool,
        work: impl FnOnce(&mut ShareGroup, &mut Step<'_>) -> Result<(T, Vec<QueueChange>), GroupError>
        + Send
        + 'static,
    ) -> Result<T, GroupError> {
        // A group that has only committed offsets is a classic one.
        let has_offsets = may_create && self.store().has_offsets(id).await?;
        self.run(id, move |group, step| {
            let is_new = group.is_blank();
            let (answer, changes) = match group.machine_as::<ShareGroup>() {
                Some(shares) => work(shares, step)?,
                None if !is_new || has_offsets => return Err(GroupError::OtherKind),
                None if !may_create => return Err(GroupError::NotFound),
                None => {
                    let mut shares =
                        ShareGroup::new(GroupEpoch(1), [], step.context.settings.share(&step.id), step.now);
                    shares.configure(&step.id, &step.context.settings);
                    let (answer, changes) = work(&mut shares, step)?;
                    step.outcome.successor = Some(Box::new(shares));
                    // A leader may have stored a row just when an earlier group of this name was deleted.
                    (answer, [forget_all(&step.id)].into_iter().chain(changes).collect())
                }
            };
            if !changes.is_empty() {
                step.outcome.earlier_write =
                    Some(step.context.parts.env.storage.groups().change_queues(changes));
            }
            Ok(answer)
        })
        .await
    }
}

pub(super) fn restore(
    stored: &StoredGroup,
    settings: &GroupSettings,
    now: Duration,
) -> Result<ShareGroup, UnreadableGroup> {
    let mut shares = ShareGroup::new(
        GroupEpoch(stored.row.epoch),
        read_share_members(stored)?,
        settings.share(&stored.row.id),
        now,
    );
    shares.configure(&stored.row.id, settings);
    Ok(shares)
}

/// Adds the changed rows to the step.
fn record(shares: &mut ShareGroup, changed: Changed, step: &mut Step<'_>) {
    shares.take_new_topics().into_iter().for_each(|topic| start_at_beginning(topic, step));
    let empty_since = (shares.member_count() == 0).then(|| step.context.parts.env.clock.wall());
    let group = &step.id;
    let rows = &mut step.outcome.changes;
    rows.extend(changed.epoch.then(|| GroupChange::PutGroup(share_row(group, shares.epoch(), empty_since))));
    rows.extend(changed.members.iter().map(|id| match shares.profile(id) {
        Some(profile) => {
            GroupChange::PutMember { group: group.clone(), member: share_member_row(id, profile) }
        }
        None => GroupChange::DeleteMember { group: group.clone(), member_id: id.as_str().into() },
    }));
}

/// Lets the group get all records of a new topic. The row of the first partition says that the topic had no partitions when the group
/// began. So the leaders treat the others as added partitions, and start them at their beginning too.
fn start_at_beginning(topic: TopicId, step: &mut Step<'_>) {
    let env = &step.context.parts.env;
    let key =
        ShareKey { group: step.id.clone(), partition: OffsetKey { topic, partition: PartitionIndex(0) } };
    let row = start_at(key.clone(), Offset::ZERO, 0, &*env.random);
    let claim = env.storage.groups().claim_share(key, row.version, Some(row));
    // The store keeps the order of claims, so the step waits only for the last one.
    step.outcome.earlier_write = Some(Box::pin(async { claim.await.map(drop) }));
}

impl StateMachine for ShareGroup {
    fn kind(&self) -> GroupKind {
        GroupKind::Share
    }

    fn state_name(&self) -> &'static str {
        self.state().name()
    }

    fn protocol_type(&self) -> &str {
        GroupKind::Share.name()
    }

    fn member_count(&self) -> usize {
        self.member_count()
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes()
    }

    fn subscription(&self, _: &GroupSettings) -> Subscription {
        Subscription::Unknown
    }

    fn describe(&self, topics: &dyn Topics) -> GroupDescription {
        GroupDescription::Share(self.describe(topics))
    }

    fn configure(&mut self, id: &str, settings: &GroupSettings) {
        self.settings = settings.share(id);
        self.pairs_max = (settings.broker.memory.queues / BYTES_PER_PAIR).min(PAIRS_MAX);
        self.rotates = settings.is_work_queue(id);
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.next_deadline()
    }

    fn tick(&mut self, step: &mut Step<'_>) {
        let changed = self.tick(&step.topics(), step.now);
        record(self, changed, step);
    }

    /// Its members own no partition that they could give up.
    fn force_rebalance(&mut self, _: &mut Step<'_>) {}

    fn may_commit(&mut self, _: &CommitClaim, _: &[OffsetRow], _: Duration) -> Result<(), GroupError> {
        Err(GroupError::OtherKind)
    }

    fn may_fetch_offsets(&self, _: &FetchClaim) -> Result<(), GroupError> {
        Err(GroupError::OtherKind)
    }

    fn delete(&mut self) -> Result<(), GroupError> {
        if self.delete() { Ok(()) } else { Err(classic::Refusal::NonEmptyGroup.into()) }
    }

    fn watches_topics(&self) -> bool {
        self.member_count() > 0
    }

    fn topics_changed(&mut self, _: &Resolved, step: &mut Step<'_>) {
        let changed = self.topics_changed(&step.topics());
        record(self, changed, step);
    }
}
