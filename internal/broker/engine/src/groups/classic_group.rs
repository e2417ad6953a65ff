//! Classic groups: their requests, and the rows that their steps change.
//!
//! A KIP-848 group that has members serves these requests too. An empty group of any kind becomes a classic one when
//! a member joins.

use std::{collections::HashSet, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_coordinator::{
    Generation, InstanceId, MemberId, Token,
    classic::{self, Answer, Claim, ClassicEffects, ClassicGroup, GroupState, Joining, Leaving, Syncing},
    consumer::{CommitVia, Topics},
};
use ottla_storage::{GroupKind, OffsetRow, StoredGroup};

use super::{
    claims::{CommitClaim, FetchClaim},
    consumer_group::Consumers,
    description::{GroupDescription, Subscription},
    documents::{UnreadableGroup, read_classic, replace_rows},
    error::GroupError,
    group::{CONSUMER, Group},
    handle::Groups,
    settings::GroupSettings,
    step::{StateMachine, Step, grow_by_join},
    streams_group,
};

/// The member that a request claims to come from.
#[derive(Clone, Debug)]
pub struct Member {
    /// Empty if the request has none.
    pub member_id: Arc<str>,
    /// The instance id of a static member.
    pub instance_id: Option<Arc<str>>,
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
    /// Empty if the member is named by its instance id.
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    /// Why it leaves, in the client's own words.
    pub reason: Option<Arc<str>>,
}

impl Groups {
    /// Joins a classic group, or joins it again (JoinGroup). Returns when the rebalance is complete.
    pub async fn join(&self, group: &str, joining: Joining) -> Result<classic::Joined, GroupError> {
        let answer = self.ask_classic(group, move |group, step, token| {
            if let Some(consumers) = Consumers::with_members(group) {
                return consumers.join(token, joining, step);
            }
            let by_rejoin = group.machine_as::<ClassicGroup>().and_then(|it| it.growth_by_rejoin(&joining));
            grow_by_join(by_rejoin, &joining, step)?;
            run_as_classic(group, step, |classic, now| classic.join(token, joining, now))
        });
        match answer.await? {
            Answer::Joined(joined) => Ok(joined),
            other => Err(refusal(other)),
        }
    }

    /// Fetches a member's assignment in a classic group (SyncGroup).
    pub async fn sync(&self, group: &str, request: SyncRequest) -> Result<classic::Synced, GroupError> {
        let answer = self.ask_classic(group, move |group, step, token| {
            let SyncRequest { member, protocol_type, protocol, assignments } = &request;
            let syncing = Syncing {
                claim: member.claim(),
                protocol_type: protocol_type.as_deref(),
                protocol: protocol.as_deref(),
                assignments,
            };
            if let Some(consumers) = Consumers::with_members(group) {
                return consumers.sync(token, &syncing, step);
            }
            step.grow(group.machine_as::<ClassicGroup>().map_or(0, |it| it.growth_by_sync(&syncing)), true)?;
            run_as_classic(group, step, |classic, now| classic.sync(token, syncing, now))
        });
        match answer.await? {
            Answer::Synced(synced) => Ok(synced),
            other => Err(refusal(other)),
        }
    }

    /// Removes members that leave a classic group (LeaveGroup). Returns the outcome for each, in the same
    /// order.
    pub async fn leave(
        &self,
        group: &str,
        members: Vec<LeavingMember>,
    ) -> Result<Vec<Result<(), classic::Refusal>>, GroupError> {
        let answer = self.ask_classic(group, move |group, step, token| {
            let leaving = Vec::from_iter(members.iter().map(|member| Leaving {
                member_id: &member.member_id,
                instance_id: member.instance_id.as_deref(),
                reason: member.reason.as_deref(),
            }));
            remove_members(group, step, token, &leaving)
        });
        match answer.await? {
            Answer::Left(outcomes) => {
                let members = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
                if members > 0 {
                    tracing::debug!(?group, members, "members left a group");
                }
                Ok(outcomes)
            }
            other => Err(refusal(other)),
        }
    }

    /// Handles the heartbeat of a classic group's member (Heartbeat).
    pub async fn heartbeat(&self, group: &str, member: Member) -> Result<(), GroupError> {
        self.run_short(group, move |group, parts| {
            group.machine.classic_heartbeat(&member.claim(), parts.env.clock.monotonic())
        })
        .await
    }

    /// Runs a request that the state machine answers by its token, in this step or in a later one.
    pub(super) async fn ask_classic(
        &self,
        group: &str,
        work: impl FnOnce(&mut Group, &mut Step<'_>, Token) -> Result<(), GroupError> + Send + 'static,
    ) -> Result<Answer, GroupError> {
        self.ask(group, |group, step, requester| {
            let token = step.context.add_waiting(requester);
            if let Err(error) = work(group, step, token) {
                step.context.refuse(token, Err(error));
            }
        })
        .await
    }
}

impl StateMachine for ClassicGroup {
    fn kind(&self) -> GroupKind {
        GroupKind::Classic
    }

    fn state_name(&self) -> &'static str {
        self.state().as_str()
    }

    fn protocol_type(&self) -> &str {
        self.protocol_type().unwrap_or_default()
    }

    fn member_count(&self) -> usize {
        self.member_count() + self.pending_count()
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes()
    }

    fn subscription(&self, settings: &GroupSettings) -> Subscription {
        match self.state() {
            GroupState::Empty => Subscription::Topics(HashSet::new()),
            GroupState::Stable if self.protocol_type() == Some(CONSUMER) => {
                let members = self.describe().members;
                let topics: Option<Vec<_>> =
                    members.iter().map(|member| (settings.subscription_topics)(&member.metadata)).collect();
                topics.map_or(Subscription::Unknown, |topics| {
                    Subscription::Topics(topics.into_iter().flatten().collect())
                })
            }
            _ => Subscription::Unknown,
        }
    }

    fn describe(&self, _: &dyn Topics) -> GroupDescription {
        GroupDescription::Classic(self.describe())
    }

    fn configure(&mut self, _: &str, settings: &GroupSettings) {
        self.set_settings(settings.classic.clone());
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.next_deadline()
    }

    fn tick(&mut self, step: &mut Step<'_>) {
        record(self.tick(step.now), step);
    }

    fn force_rebalance(&mut self, step: &mut Step<'_>) {
        record(self.force_rebalance(step.now), step);
    }

    fn may_commit(&mut self, claim: &CommitClaim, _: &[OffsetRow], now: Duration) -> Result<(), GroupError> {
        let sender = Claim {
            member_id: claim.member_id.as_str(),
            instance_id: claim.instance_id.as_ref().map(InstanceId::as_str),
            generation: Generation(claim.epoch),
        };
        Ok(self.may_commit(&sender, claim.via == CommitVia::Transaction, now)?)
    }

    /// Classic groups do not check this, as in Kafka.
    fn may_fetch_offsets(&self, _: &FetchClaim) -> Result<(), GroupError> {
        Ok(())
    }

    fn delete(&mut self) -> Result<(), GroupError> {
        Ok(self.delete()?)
    }

    fn classic_heartbeat(&mut self, claim: &Claim<'_>, now: Duration) -> Result<(), GroupError> {
        Ok(self.heartbeat(claim, now)?)
    }

    fn close(&mut self) -> Vec<(Token, Answer)> {
        self.close().answers
    }

    fn is_blank(&self) -> bool {
        self.is_blank()
    }
}

pub(super) fn restore(
    stored: &StoredGroup,
    settings: &GroupSettings,
    now: Duration,
) -> Result<ClassicGroup, UnreadableGroup> {
    // This may begin a rebalance. It has no effects yet: no request waits, and nothing must be stored.
    match ClassicGroup::restore(read_classic(stored)?, settings.classic.clone(), now) {
        Ok((group, _)) => Ok(group),
        Err(error) => Err(UnreadableGroup { group: stored.row.id.clone(), what: error.to_string() }),
    }
}

/// Removes members from a group of any kind but a share group, and answers the token.
pub(super) fn remove_members(
    group: &mut Group,
    step: &mut Step<'_>,
    token: Token,
    leaving: &[Leaving<'_>],
) -> Result<(), GroupError> {
    if let Some(consumers) = Consumers::with_members(group) {
        consumers.leave(token, leaving, step);
        return Ok(());
    }
    if let Some(streams) = group.machine_as() {
        streams_group::remove_members(streams, token, leaving, step);
        return Ok(());
    }
    run_as_classic(group, step, |classic, now| classic.leave(token, leaving, now))
}

/// Runs a request on the classic group, or on a new one if the group is of another kind and empty.
fn run_as_classic(
    group: &mut Group,
    step: &mut Step<'_>,
    request: impl FnOnce(&mut ClassicGroup, Duration) -> ClassicEffects,
) -> Result<(), GroupError> {
    if let Some(classic) = group.machine_as::<ClassicGroup>() {
        record(request(classic, step.now), step);
    } else if group.has_members() || group.is_share_group() {
        return Err(GroupError::OtherProtocol);
    } else {
        let mut classic = ClassicGroup::new(step.context.settings.classic.clone());
        let effects = request(&mut classic, step.now);
        // A refused request must not change the kind of the group.
        if !effects.changes.is_empty() || StateMachine::member_count(&classic) > 0 {
            step.outcome.successor = Some(Box::new(classic));
        }
        record(effects, step);
    }
    Ok(())
}

/// Adds the state machine's effects to the step.
fn record(effects: ClassicEffects, step: &mut Step<'_>) {
    // Each change contains the whole group, so the last one is enough.
    if let Some(classic::Change::Store(stored)) = effects.changes.last() {
        let empty_since = stored.members.is_empty().then(|| step.context.parts.env.clock.wall());
        step.outcome.changes = replace_rows(&step.id, stored, empty_since);
    }
    step.reply_to_waiting(effects.answers);
}

/// The error for an answer that is not the expected one.
fn refusal(answer: Answer) -> GroupError {
    match answer {
        Answer::Refused(refusal) => refusal.into(),
        // Cannot happen: a state machine answers each request with the matching type.
        _ => GroupError::Stopping,
    }
}
