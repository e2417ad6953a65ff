//! Streams groups (KIP-1071): their heartbeats, and the rows that their steps change.
//!
//! An empty classic or KIP-848 group becomes a streams group when such a member joins, and the other way round. Its offsets stay.

use std::time::Duration;

use ottla_coordinator::{
    GroupEpoch, MemberEpoch, Token,
    classic::{self, Leaving},
    consumer::{self, Topics},
    streams::{Accepted, Heartbeat, Refusal, StreamsGroup, Subtopology},
};
use ottla_storage::{GroupChange, GroupKind, OffsetRow, StoredGroup};

use super::{
    claims::{CommitClaim, FetchClaim},
    description::{GroupDescription, Subscription},
    documents::{UnreadableGroup, read_streams_member, read_streams_row, streams_member_row, streams_row},
    error::GroupError,
    handle::Groups,
    patterns::Resolved,
    settings::GroupSettings,
    step::{StateMachine, Step},
};
use crate::{is_internal, validate};

impl Groups {
    /// Handles the heartbeat of a member, which joins, stays or leaves (StreamsGroupHeartbeat).
    pub async fn streams_heartbeat(&self, group: &str, heartbeat: Heartbeat) -> Result<Accepted, GroupError> {
        let is_refused = |name: &str| is_internal(name) || validate(name).is_err();
        if let Some(name) =
            heartbeat.topology.as_ref().and_then(|it| it.topics().find(|name| is_refused(name)))
        {
            return Err(Refusal::InvalidTopology(format!(
                "an application cannot use a topic named {name:?}"
            ))
            .into());
        }
        self.run(group, move |group, step| {
            if let Some(streams) = group.machine_as::<StreamsGroup>() {
                return run_heartbeat(streams, &heartbeat, step);
            }
            if group.is_share_group() {
                return Err(GroupError::OtherKind);
            }
            if !heartbeat.joins() {
                return Err(consumer::Refusal::UnknownMember { member_id: heartbeat.member_id }.into());
            }
            if group.has_members() {
                return Err(GroupError::OtherProtocol);
            }
            let mut streams = StreamsGroup::new(step.context.settings.streams(&step.id));
            let accepted = run_heartbeat(&mut streams, &heartbeat, step)?;
            step.outcome.successor = Some(Box::new(streams));
            Ok(accepted)
        })
        .await
    }
}

pub(super) fn restore(
    stored: &StoredGroup,
    settings: &GroupSettings,
    now: Duration,
) -> Result<StreamsGroup, UnreadableGroup> {
    let unreadable = |what| UnreadableGroup { group: stored.row.id.clone(), what };
    let row = read_streams_row(&stored.row).map_err(unreadable)?;
    let members =
        stored.members.iter().map(read_streams_member).collect::<Result<_, _>>().map_err(unreadable)?;
    Ok(StreamsGroup::restore(
        GroupEpoch(stored.row.epoch),
        row,
        members,
        settings.streams(&stored.row.id),
        now,
    ))
}

/// Removes the members that an operator names (LeaveGroup).
pub(super) fn remove_members(
    streams: &mut StreamsGroup,
    token: Token,
    leaving: &[Leaving<'_>],
    step: &mut Step<'_>,
) {
    let outcomes = leaving.iter().map(|member| streams.remove_member(member)).collect();
    record(streams, step);
    step.reply_to_waiting(vec![(token, classic::Answer::Left(outcomes))]);
}

fn run_heartbeat(
    streams: &mut StreamsGroup,
    heartbeat: &Heartbeat,
    step: &mut Step<'_>,
) -> Result<Accepted, GroupError> {
    let topics = step.topics();
    step.grow(
        streams.growth_by(heartbeat, &topics),
        !heartbeat.joins() || streams.members().contains_key(&heartbeat.member_id),
    )?;
    streams.reserve_tasks(&topics, |bytes| reserve(step, bytes));
    let accepted = streams.heartbeat(heartbeat, &topics, step.now)?;
    record(streams, step);
    Ok(accepted)
}

/// Whether the group may grow by the bytes of further tasks, in addition to those of the request.
fn reserve(step: &mut Step<'_>, bytes: usize) -> bool {
    step.grow(step.outcome.growth + bytes, false).is_ok()
}

/// Adds the changed rows to the step.
fn record(streams: &mut StreamsGroup, step: &mut Step<'_>) {
    let changed = streams.take_changed();
    let group = &step.id;
    let rows = &mut step.outcome.changes;
    if changed.group {
        let empty_since = streams.members().is_empty().then(|| step.context.parts.env.clock.wall());
        rows.push(GroupChange::PutGroup(streams_row(group, streams, empty_since)));
    }
    rows.extend(changed.members.iter().map(|id| match streams.members().get(id) {
        Some(member) => {
            GroupChange::PutMember { group: group.clone(), member: streams_member_row(id, member) }
        }
        None => GroupChange::DeleteMember { group: group.clone(), member_id: id.as_str().into() },
    }));
}

impl StateMachine for StreamsGroup {
    fn kind(&self) -> GroupKind {
        GroupKind::Streams
    }

    fn state_name(&self) -> &'static str {
        self.state().name()
    }

    fn protocol_type(&self) -> &str {
        GroupKind::Streams.name()
    }

    fn member_count(&self) -> usize {
        self.members().len()
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes()
    }

    fn subscription(&self, _: &GroupSettings) -> Subscription {
        let running = self.row().topology.subtopologies.iter().filter(|_| self.member_count() > 0);
        Subscription::Topics(running.flat_map(Subtopology::inputs).cloned().collect())
    }

    fn describe(&self, topics: &dyn Topics) -> GroupDescription {
        GroupDescription::Streams(self.describe(topics))
    }

    fn configure(&mut self, id: &str, settings: &GroupSettings) {
        self.settings = settings.streams(id);
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.next_deadline()
    }

    fn tick(&mut self, step: &mut Step<'_>) {
        let topics = step.topics();
        self.reserve_tasks(&topics, |bytes| reserve(step, bytes));
        self.tick(&topics, step.now);
        record(self, step);
    }

    fn force_rebalance(&mut self, step: &mut Step<'_>) {
        self.force_rebalance();
        record(self, step);
    }

    fn may_commit(
        &mut self,
        claim: &CommitClaim,
        offsets: &[OffsetRow],
        _: Duration,
    ) -> Result<(), GroupError> {
        let partitions = offsets.iter().map(|row| (&row.topic_name, row.key.partition.0 as u32));
        Ok(Self::may_commit(self, &claim.member_id, MemberEpoch(claim.epoch), claim.via, partitions)?)
    }

    fn may_fetch_offsets(&self, claim: &FetchClaim) -> Result<(), GroupError> {
        Ok(self.check_epoch(&claim.member_id.clone().unwrap_or_else(|| "".into()), claim.epoch)?)
    }

    fn delete(&mut self) -> Result<(), GroupError> {
        if self.delete() { Ok(()) } else { Err(classic::Refusal::NonEmptyGroup.into()) }
    }

    fn watches_topics(&self) -> bool {
        self.member_count() > 0
    }

    fn topics_changed(&mut self, _: &Resolved, step: &mut Step<'_>) {
        self.topics_changed(&step.topics(), step.now, |bytes| reserve(step, bytes));
        record(self, step);
    }
}
