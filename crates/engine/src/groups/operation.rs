//! What requests do with their group: one method for each kind of request.

use std::time::Duration;

use ottla_coordinator::{
    Effects, Token,
    assignor::TopicPartition,
    classic::{self, Claim, ClassicEffects, Joining, Leaving, Syncing},
    consumer::{self, ConsumerGroup, Topics as _},
};
use ottla_records::TopicId;
use ottla_storage::{Expirable, Expired, Expiry, GroupStore, OffsetKey, OffsetRow, StateStoreError};
use tokio::sync::oneshot;

use super::{
    error::GroupError,
    group::{Answer, CommitClaim, FetchClaim, Group, GroupDescription, Outcome, Protocol},
    growth::Growth,
    memory::Short,
    operation_context::{AnswerResult, OperationContext},
    patterns::Subscriber,
    pending_writes::WriteCallback,
    settings::GroupSettings,
};

/// How many expired offsets are deleted in one transaction.
const EXPIRED_AT_ONCE: usize = 1000;

/// One request that runs on its group, with the effects it has so far.
pub(super) struct Operation<'a> {
    group: &'a mut Group,
    context: &'a mut OperationContext,
    outcome: Outcome,
}

impl<'a> Operation<'a> {
    pub(super) fn new(group: &'a mut Group, context: &'a mut OperationContext) -> Self {
        Self { group, context, outcome: Outcome::default() }
    }

    /// The outcome of the step.
    pub(super) fn into_outcome(self) -> Outcome {
        self.outcome
    }

    pub(super) fn join(&mut self, joining: Joining, answer: oneshot::Sender<AnswerResult>) {
        let growth = Growth::of_join(self.group, &joining);
        if self.group.with_consumers().is_some() {
            self.mixed(growth, answer, |group, token, settings, topics, now| {
                group.join(token, joining, &settings.classic, &settings.embedded, topics, now)
            });
            return;
        }
        self.classic(growth, answer, |group, token, now| group.join(token, joining, now));
    }

    pub(super) fn sync(&mut self, syncing: Syncing<'_>, answer: oneshot::Sender<AnswerResult>) {
        let (now, topics) = (self.context.now(), self.context.topics());
        if let Some(group) = self.group.with_consumers() {
            let embedded = &self.context.settings.embedded;
            let synced = group.sync(&syncing, embedded, &topics, now).map(classic::Answer::Synced);
            // The receiver may be gone.
            drop(answer.send(synced.map(Answer::Classic).map_err(GroupError::from)));
            return;
        }
        let growth = Growth::of_sync(self.group, &syncing);
        self.classic(growth, answer, |group, token, now| group.sync(token, syncing, now));
    }

    pub(super) fn leave(&mut self, leaving: &[Leaving<'_>], answer: oneshot::Sender<AnswerResult>) {
        if self.group.with_consumers().is_some() {
            self.mixed(Growth::NONE, answer, |group, token, _, topics, now| {
                group.remove_members(token, leaving, topics, now)
            });
            return;
        }
        self.classic(Growth::NONE, answer, |group, token, now| group.leave(token, leaving, now));
    }

    /// Runs a step of a KIP-848 group for a classic member.
    fn mixed(
        &mut self,
        growth: Growth,
        answer: oneshot::Sender<AnswerResult>,
        step: impl FnOnce(
            &mut ConsumerGroup,
            Token,
            &GroupSettings,
            &dyn consumer::Topics,
            Duration,
        ) -> Effects<consumer::Change, classic::Answer>,
    ) {
        let (now, topics) = (self.context.now(), self.context.topics());
        let room = self.make_room(growth);
        match room.and_then(|()| self.group.with_consumers().ok_or(GroupError::OtherProtocol)) {
            Ok(group) => {
                let token = self.context.token(answer);
                let settings = &self.context.settings;
                let effects = step(group, token, settings, &topics, now);
                let outcome = self.group.consumer_outcome(effects, Answer::Classic);
                let outcome = self.group.without_consumers(outcome, settings, &topics, now);
                self.outcome = Outcome { growth: growth.bytes, ..outcome };
            }
            // The receiver may be gone.
            Err(error) => drop(answer.send(Err(error))),
        }
    }

    /// Runs a step of a classic group.
    fn classic(
        &mut self,
        growth: Growth,
        answer: oneshot::Sender<AnswerResult>,
        step: impl FnOnce(&mut classic::ClassicGroup, Token, Duration) -> ClassicEffects,
    ) {
        let (now, wall) = (self.context.now(), self.context.broker.clock().wall());
        let room = self.make_room(growth);
        match room.and_then(|()| self.group.as_classic(&self.context.settings)) {
            Ok(classic) => {
                let effects = step(classic, self.context.token(answer), now);
                self.outcome = Outcome { growth: growth.bytes, ..self.group.classic_outcome(effects, wall) };
            }
            // The receiver may be gone.
            Err(error) => drop(answer.send(Err(error))),
        }
    }

    pub(super) fn heartbeat(&mut self, claim: &Claim<'_>) -> Result<(), GroupError> {
        let now = self.context.now();
        match &mut self.group.protocol {
            Protocol::Classic(group) => Ok(group.heartbeat(claim, now)?),
            Protocol::Consumer(group) => Ok(group.classic_heartbeat(claim, now)?),
        }
    }

    pub(super) fn consumer_heartbeat(
        &mut self,
        sender: Option<Subscriber>,
        heartbeat: &consumer::Heartbeat,
        answer: oneshot::Sender<AnswerResult>,
    ) {
        let (now, topics) = (self.context.now(), self.context.topics());
        let growth = Growth::of_heartbeat(self.group, heartbeat);
        let room = self.make_room(growth);
        let settings = &self.context.settings;
        match room.and_then(|()| self.group.as_consumer(heartbeat, settings, &topics, now)) {
            Ok(consumer) => {
                let token = self.context.token(answer);
                let effects: Effects<_, _> = consumer.heartbeat(token, heartbeat, &topics, now);
                let outcome = self.group.consumer_outcome(effects, Answer::Consumer);
                if sender.is_some_and(|sender| self.group.note_subscriber(heartbeat, sender)) {
                    self.context.subscriber_changed();
                }
                let outcome = self.group.without_consumers(outcome, &self.context.settings, &topics, now);
                self.outcome = Outcome { growth: growth.bytes, ..outcome };
            }
            // The receiver may be gone.
            Err(error) => drop(answer.send(Err(error))),
        }
    }

    /// Starts to store offsets, in the order of commits. The caller waits for the result itself, so that a
    /// commit passes through the owner only once.
    pub(super) fn commit<F>(
        &mut self,
        claim: &CommitClaim,
        mut offsets: Vec<OffsetRow>,
        store: impl FnOnce(&dyn GroupStore, &str, Vec<OffsetRow>) -> F,
    ) -> Result<F, GroupError> {
        let now = self.context.now();
        let partitions = offsets.iter().map(|row| TopicPartition::new(row.key.topic, row.key.partition));
        self.group.may_commit(claim, partitions, now)?;
        let broker = &self.context.broker;
        // A topic may have been deleted since the request was read. Its offsets are then left out. If a topic
        // still exists here, it can only be deleted after this commit, and its offsets are deleted with it.
        Ok(broker.while_topics_stay(|topics| {
            offsets.retain(|row| topics.with_id(row.key.topic).is_some());
            store(broker.storage().groups(), &self.group.id(), offsets)
        }))
    }

    /// Checks whether a member may fetch offsets.
    pub(super) fn may_fetch_offsets(&self, claim: &FetchClaim) -> Result<(), GroupError> {
        match &self.group.protocol {
            // Classic groups do not check this, as in Kafka.
            Protocol::Classic(_) => Ok(()),
            Protocol::Consumer(group) => Ok(group.may_fetch_offsets(claim.member_id.as_ref(), claim.epoch)?),
        }
    }

    /// Starts to delete offsets of topics that no member subscribes to. Returns for each whether it is
    /// deleted.
    pub(super) fn delete_offsets(
        &mut self,
        keys: Vec<OffsetKey>,
    ) -> Result<
        (Vec<bool>, impl Future<Output = Result<(), StateStoreError>> + Send + 'static + use<>),
        GroupError,
    > {
        if self.group.has_members() && !self.group.is_of_consumers() {
            return Err(classic::Refusal::NonEmptyGroup.into());
        }
        let subscription = self.group.subscription(self.context.settings.subscription_topics);
        let topics = self.context.topics();
        let is_free =
            |key: &OffsetKey| topics.name(key.topic).is_none_or(|name| !subscription.may_have(&name));
        let deleted: Vec<bool> = keys.iter().map(is_free).collect();
        let free = keys.into_iter().zip(&deleted).filter(|(_, is_free)| **is_free).map(|(key, _)| key);
        let groups = self.context.broker.storage().groups();
        let stored = groups.delete_offsets(&self.group.id(), free.collect());
        Ok((deleted, stored))
    }

    /// Starts to delete expired offsets of the group. Returns `None` if none may be deleted: offsets of
    /// unsubscribed topics expire only in groups with members, and all others only in groups without members.
    pub(super) fn expire(
        &self,
        which: Expirable,
        expiry: Expiry,
    ) -> Option<impl Future<Output = Result<Expired, StateStoreError>> + Send + 'static + use<>> {
        let which = match which {
            Expirable::OfMemberless if !self.group.has_members() => Expirable::OfMemberless,
            Expirable::OfTopics(topics) if self.group.has_members() => {
                let subscription = self.group.subscription(self.context.settings.subscription_topics);
                let view = self.context.topics();
                let is_free = |id: &TopicId| view.name(*id).is_some_and(|name| !subscription.may_have(&name));
                Expirable::OfTopics(topics.into_iter().filter(is_free).collect())
            }
            _ => return None,
        };
        let groups = self.context.broker.storage().groups();
        Some(groups.expire_offsets(&self.group.id(), which, expiry, EXPIRED_AT_ONCE))
    }

    /// Deletes a group that was found to have neither members nor offsets. Offsets committed since then are
    /// kept.
    pub(super) fn forget(&mut self) {
        if !self.group.has_members()
            && let Ok(outcome) = self.group.delete()
        {
            self.outcome = outcome;
        }
    }

    /// Whether the group has state besides its offsets.
    pub(super) fn is_known(&self) -> bool {
        !self.group.is_blank()
    }

    /// Describes the group, if it has state besides its offsets.
    pub(super) fn describe(&self) -> Option<GroupDescription> {
        self.is_known().then(|| self.group.describe(&self.context.topics()))
    }

    /// Checks whether a request may make the group grow. Members are told to retry even if groups have
    /// reached their memory limit, because the other error would make their clients stop.
    fn make_room(&mut self, Growth { bytes, by_member }: Growth) -> Result<(), GroupError> {
        self.context.share.check(bytes).map_err(|short| match short {
            Short::Full if by_member => GroupError::Busy,
            Short::Full => GroupError::NoMemory,
            Short::ForNow => {
                self.context.ask_for_memory(bytes);
                GroupError::Busy
            }
        })
    }

    pub(super) fn delete(&mut self, answer: oneshot::Sender<Result<(), GroupError>>) {
        match self.group.delete() {
            Ok(outcome) => {
                // The offsets are deleted first. If a crash leaves a group without offsets, it can be deleted
                // again.
                let offsets =
                    self.context.broker.storage().groups().delete_offsets_of_group(&self.group.id());
                self.outcome = Outcome {
                    before: Some(Box::pin(offsets)),
                    callbacks: vec![answer_when_durable(answer)],
                    ..outcome
                };
            }
            Err(error) => drop(answer.send(Err(error))),
        }
    }
}

/// Sends the answer when the changes are durable, or the error if storing them fails.
fn answer_when_durable(answer: oneshot::Sender<Result<(), GroupError>>) -> WriteCallback {
    Box::new(move |result| {
        // The receiver may be gone.
        let _ = answer.send(result.clone().map_err(GroupError::from));
    })
}
