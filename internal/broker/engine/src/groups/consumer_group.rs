//! KIP-848 groups: their requests, and the rows that their steps change.
//!
//! A classic group of consumers becomes such a group when the first KIP-848 member joins. It still serves its classic
//! members, and becomes classic again when only those are left.

use std::{
    collections::{BTreeSet, HashMap},
    future::ready,
    sync::Arc,
    time::Duration,
};

use ottla_coordinator::{
    InstanceId, MemberEpoch, MemberId, Token,
    assignor::TopicPartition,
    classic::{self, ClassicGroup, Joining, Leaving, Syncing},
    consumer::{self, Accepted, Change, ConsumerGroup, Heartbeat, Pattern, Topics},
};
use ottla_storage::{GroupChange, GroupKind, OffsetRow, StoredGroup};

use super::{
    claims::{CommitClaim, FetchClaim},
    description::{GroupDescription, Subscription},
    documents::{UnreadableGroup, consumer_member_row, consumer_row, read_consumer, replace_rows},
    error::GroupError,
    group::{CONSUMER, EMPTY, Group},
    handle::Groups,
    memory::MEMBER_BYTES,
    patterns::{Resolved, SubscribedPattern, Subscriber},
    settings::GroupSettings,
    step::{Event, StateMachine, Step, grow_by_join},
};

impl Groups {
    /// Handles the heartbeat of a KIP-848 group's member, which joins, stays or leaves
    /// (ConsumerGroupHeartbeat). `sender` is `None` if permissions are not checked.
    pub async fn consumer_heartbeat(
        &self,
        group: &str,
        sender: Option<Subscriber>,
        heartbeat: Heartbeat,
    ) -> Result<Accepted, GroupError> {
        let sent = heartbeat.member_epoch;
        let answer = self.run(group, move |group, step| {
            match (group.is_share_group(), group.machine_as::<Consumers>()) {
                (_, Some(consumers)) => consumers.heartbeat(&heartbeat, sender, step),
                (true, None) => Err(GroupError::OtherKind),
                (false, None) => convert(group, &heartbeat, sender, step),
            }
        });
        let accepted = answer.await?;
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

    /// Finds the topics that a regular expression in a subscription matches now (KIP-848). The expression
    /// must match a topic's whole name, so it needs no anchors. Topics that the subscriber may not describe
    /// are left out.
    pub async fn resolve(&self, subscriber: Option<Subscriber>, pattern: &str) -> Pattern {
        self.resolver().resolve(self.parts(), subscriber, pattern).await
    }
}

/// A KIP-848 group.
pub(super) struct Consumers {
    group: ConsumerGroup,
    /// For each regular expression, the member whose permissions count. This is not stored.
    subscribers: HashMap<Arc<str>, (MemberId, Subscriber)>,
}

impl Consumers {
    /// The state machine of a KIP-848 group that has members. Such a group also serves classic members.
    pub(super) fn with_members(group: &mut Group) -> Option<&mut Self> {
        group.machine_as::<Self>().filter(|it| it.group.member_count() > 0)
    }

    pub(super) fn join(
        &mut self,
        token: Token,
        joining: Joining,
        step: &mut Step<'_>,
    ) -> Result<(), GroupError> {
        grow_by_join(self.group.growth_by_rejoin(&joining), &joining, step)?;
        let GroupSettings { classic, embedded, .. } = &step.context.settings;
        let effects = self.group.join(token, joining, classic, embedded, &step.topics(), step.now);
        self.record(&effects.changes, step);
        step.reply_to_waiting(effects.answers);
        Ok(())
    }

    pub(super) fn sync(
        &mut self,
        token: Token,
        syncing: &Syncing<'_>,
        step: &mut Step<'_>,
    ) -> Result<(), GroupError> {
        let synced = self.group.sync(syncing, &step.context.settings.embedded, &step.topics(), step.now)?;
        step.reply_to_waiting(vec![(token, classic::Answer::Synced(synced))]);
        Ok(())
    }

    pub(super) fn leave(&mut self, token: Token, leaving: &[Leaving<'_>], step: &mut Step<'_>) {
        let effects = self.group.remove_members(token, leaving, &step.topics(), step.now);
        self.record(&effects.changes, step);
        step.reply_to_waiting(effects.answers);
    }

    fn heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
        sender: Option<Subscriber>,
        step: &mut Step<'_>,
    ) -> Result<Accepted, GroupError> {
        if self.group.has_member(heartbeat) {
            step.grow(added_bytes(&self.group, heartbeat), true)?;
        } else {
            step.grow(new_member_bytes(heartbeat), false)?;
        }
        let (changes, answer) = run_heartbeat(&mut self.group, heartbeat, step);
        self.record(&changes, step);
        self.note_subscriber(heartbeat, sender, step);
        answer
    }

    /// Notes the sender of a heartbeat. Its permissions count for its regular expression if it has just subscribed, or if
    /// the member that did so last is gone. If they are new, the expression is resolved again.
    fn note_subscriber(&mut self, heartbeat: &Heartbeat, sender: Option<Subscriber>, step: &Step<'_>) {
        let Some(sender) = sender else { return };
        let Some(text) = self.group.pattern_of(&heartbeat.member_id) else { return };
        let stays = |(member, known): &(MemberId, Subscriber)| {
            if *member == heartbeat.member_id {
                *known == sender
            } else {
                self.group.pattern_of(member) == Some(text)
            }
        };
        if heartbeat.pattern.is_none() && self.subscribers.get(text).is_some_and(stays) {
            return;
        }
        let before = self.subscribers.insert(text.clone(), (heartbeat.member_id.clone(), sender.clone()));
        if before.is_none_or(|(_, known)| known != sender) {
            step.context.start(ready(Event::SubscriberChanged));
        }
    }

    /// Adds the state machine's changes to the step. Converts the group if only classic members are left.
    fn record(&mut self, changes: &[Change], step: &mut Step<'_>) {
        self.record_rows(changes, step);
        let settings = &step.context.settings;
        if !self.group.is_classic() || self.group.member_count() > settings.classic.group_size_max {
            return;
        }
        let stored = self.group.to_classic(&settings.embedded, &step.topics());
        // This begins a rebalance. No request waits for it yet.
        if let Ok((classic, _)) = ClassicGroup::restore(stored.clone(), settings.classic.clone(), step.now) {
            step.outcome.successor = Some(Box::new(classic));
            step.outcome.changes = replace_rows(&step.id, &stored, None);
        }
    }

    /// Adds the row of the group to the step if it has changed, and one row for each changed member.
    fn record_rows(&mut self, changes: &[Change], step: &mut Step<'_>) {
        if changes.is_empty() {
            return;
        }
        let mut members = BTreeSet::new();
        let mut group_changed = !step.is_stored;
        for change in changes {
            match change {
                Change::Group | Change::AssignmentEpoch | Change::Pattern(_) => group_changed = true,
                Change::PatternRemoved(text) => {
                    self.subscribers.remove(text);
                    group_changed = true;
                }
                Change::Member(id) | Change::Target(id) | Change::Current(id) | Change::MemberRemoved(id) => {
                    members.insert(id);
                }
                // Only a deletion has this change, and `Group::delete` removes the rows.
                Change::GroupRemoved => {}
            }
        }
        let group = &step.id;
        let rows = &mut step.outcome.changes;
        if group_changed {
            let now = step.context.parts.env.clock.wall();
            rows.push(GroupChange::PutGroup(consumer_row(group, &self.group, now)));
        }
        rows.extend(members.into_iter().map(|id| match self.group.stored_member(id) {
            Some(member) => {
                GroupChange::PutMember { group: group.clone(), member: consumer_member_row(id, member) }
            }
            None => GroupChange::DeleteMember { group: group.clone(), member_id: id.as_str().into() },
        }));
    }
}

impl StateMachine for Consumers {
    fn kind(&self) -> GroupKind {
        GroupKind::Consumer
    }

    fn state_name(&self) -> &'static str {
        self.group.state().name()
    }

    fn protocol_type(&self) -> &str {
        CONSUMER
    }

    fn member_count(&self) -> usize {
        self.group.member_count()
    }

    fn held_bytes(&self) -> usize {
        self.group.held_bytes() + self.subscribers.values().map(|(_, it)| it.held_bytes()).sum::<usize>()
    }

    fn subscription(&self, _: &GroupSettings) -> Subscription {
        Subscription::Topics(self.group.subscribed_topics().cloned().collect())
    }

    fn describe(&self, topics: &dyn Topics) -> GroupDescription {
        GroupDescription::Consumer(self.group.describe(topics))
    }

    fn configure(&mut self, id: &str, settings: &GroupSettings) {
        self.group.set_settings(settings.consumer(id));
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.group.next_deadline()
    }

    fn tick(&mut self, step: &mut Step<'_>) {
        let effects = self.group.tick(&step.topics(), step.now);
        self.record(&effects.changes, step);
    }

    fn may_commit(
        &mut self,
        claim: &CommitClaim,
        offsets: &[OffsetRow],
        _: Duration,
    ) -> Result<(), GroupError> {
        let CommitClaim { member_id, instance_id, epoch, via } = claim;
        let commits = self.group.may_commit(member_id, instance_id.as_ref(), MemberEpoch(*epoch), *via)?;
        Ok(offsets
            .iter()
            .try_for_each(|row| commits.check(TopicPartition::new(row.key.topic, row.key.partition)))?)
    }

    fn force_rebalance(&mut self, step: &mut Step<'_>) {
        let effects = self.group.force_rebalance(&step.topics());
        self.record_rows(&effects.changes, step);
    }

    fn may_fetch_offsets(&self, claim: &FetchClaim) -> Result<(), GroupError> {
        Ok(self.group.may_fetch_offsets(claim.member_id.as_ref(), claim.epoch)?)
    }

    fn delete(&mut self) -> Result<(), GroupError> {
        self.group.delete().map(drop).map_err(|_| classic::Refusal::NonEmptyGroup.into())
    }

    fn classic_heartbeat(&mut self, claim: &classic::Claim<'_>, now: Duration) -> Result<(), GroupError> {
        Ok(self.group.classic_heartbeat(claim, now)?)
    }

    fn watches_topics(&self) -> bool {
        self.group.member_count() > 0
    }

    fn patterns(&self) -> Vec<SubscribedPattern> {
        let subscriber = |text| self.subscribers.get(text).map(|(_, it)| it.clone());
        self.group.patterns().map(|text| (text.clone(), subscriber(text))).collect()
    }

    fn topics_changed(&mut self, resolved: &Resolved, step: &mut Step<'_>) {
        let own =
            self.patterns().into_iter().filter_map(|it| Some((it.0.clone(), resolved.get(&it)?.clone())));
        let effects = self.group.patterns_resolved(Vec::from_iter(own), &step.topics(), step.now);
        self.record_rows(&effects.changes, step);
    }
}

pub(super) fn restore(
    stored: &StoredGroup,
    settings: &GroupSettings,
    now: Duration,
) -> Result<Consumers, UnreadableGroup> {
    let group = ConsumerGroup::restore(read_consumer(stored)?, settings.consumer(&stored.row.id), now);
    Ok(Consumers { group, subscribers: HashMap::new() })
}

/// Handles a heartbeat to a group of another kind. The group becomes a KIP-848 group if the sender joins, and if the
/// group is empty or its members are classic consumers.
fn convert(
    group: &mut Group,
    heartbeat: &Heartbeat,
    sender: Option<Subscriber>,
    step: &mut Step<'_>,
) -> Result<Accepted, GroupError> {
    step.grow(new_member_bytes(heartbeat), false)?;
    let settings = step.context.settings.consumer(&step.id);
    let embedded = step.context.settings.embedded;
    let mut converted = if group.machine.state_name() == EMPTY {
        ConsumerGroup::new(settings)
    } else {
        let classic = group.machine_as::<ClassicGroup>().ok_or(GroupError::OtherProtocol)?;
        if heartbeat.member_epoch != MemberEpoch::JOINS {
            // The sender was a member before the group became classic, and must join again.
            return Err(consumer::Refusal::UnknownMember { member_id: heartbeat.member_id.clone() }.into());
        }
        ConsumerGroup::from_classic(
            &classic.members_to_convert(),
            &embedded,
            &step.topics(),
            settings,
            step.now,
        )
        .ok_or(GroupError::OtherProtocol)?
    };
    let (changes, answer) = run_heartbeat(&mut converted, heartbeat, step);
    // A refused request must not change the kind of the group.
    if changes.is_empty() {
        return answer;
    }
    // The previous members have rows of another format, so all rows are replaced.
    let rows =
        converted.member_ids().filter_map(|id| Some(consumer_member_row(id, converted.stored_member(id)?)));
    let mut members = Vec::from_iter(rows);
    members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
    step.outcome.changes = vec![
        GroupChange::PutGroup(consumer_row(&step.id, &converted, step.context.parts.env.clock.wall())),
        GroupChange::ReplaceMembers { group: step.id.clone(), members },
    ];
    if let Some(classic) = group.machine_as::<ClassicGroup>() {
        step.reply_to_waiting(classic.hand_over().answers);
    }
    let mut consumers = Consumers { group: converted, subscribers: HashMap::new() };
    consumers.note_subscriber(heartbeat, sender, step);
    step.outcome.successor = Some(Box::new(consumers));
    answer
}

/// The state machine answers a heartbeat in the same step, so its token has no meaning.
fn run_heartbeat(
    group: &mut ConsumerGroup,
    heartbeat: &Heartbeat,
    step: &Step<'_>,
) -> (Vec<Change>, Result<Accepted, GroupError>) {
    let mut effects = group.heartbeat(Token(0), heartbeat, &step.topics(), step.now);
    (effects.changes, effects.answers.pop().map_or(Err(GroupError::Stopping), |(_, answer)| Ok(answer?)))
}

fn new_member_bytes(heartbeat: &Heartbeat) -> usize {
    let named = heartbeat.topics.iter().flatten().map(|name| name_bytes(name)).sum::<usize>();
    let texts = [Some(&*heartbeat.client_id), Some(&*heartbeat.client_host), heartbeat.rack.as_deref()];
    let instance = heartbeat.instance_id.as_ref().map_or(0, |instance: &InstanceId| instance.as_str().len());
    let pattern = heartbeat.pattern.as_ref().map_or(0, pattern_bytes);
    MEMBER_BYTES + named + pattern + texts.into_iter().flatten().map(str::len).sum::<usize>() + instance
}

/// The size of the data in a KIP-848 member's heartbeat that the group does not hold yet.
fn added_bytes(group: &ConsumerGroup, heartbeat: &Heartbeat) -> usize {
    let named = heartbeat.topics.iter().flatten().filter(|name| !group.subscribes_to(name));
    let is_known = |text: &Arc<str>| group.patterns().any(|known| known == text);
    let pattern = match &heartbeat.pattern {
        Some(Pattern::Resolved { text, .. }) if is_known(text) => 0,
        pattern => pattern.as_ref().map_or(0, pattern_bytes),
    };
    named.map(|name| name_bytes(name)).sum::<usize>() + pattern
}

fn name_bytes(name: &str) -> usize {
    64 + name.len()
}

fn pattern_bytes(pattern: &Pattern) -> usize {
    match pattern {
        Pattern::Resolved { text, topics } => text.len() + 128 * topics.len(),
        Pattern::None | Pattern::Refused { .. } => 0,
    }
}
