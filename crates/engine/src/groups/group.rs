//! A group of either protocol.
//!
//! | module | contents |
//! |---|---|
//! | `outcome` | the rows and answers that follow from a step |
//! | `conversion` | the change of protocol of a group that has members |

mod conversion;
mod outcome;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use ottla_coordinator::{
    Generation, InstanceId, MemberEpoch, MemberId, Token,
    assignor::TopicPartition,
    classic::{self, ClassicGroup},
    consumer::{self, CommitVia, ConsumerGroup},
};
use ottla_records::TimestampMs;
use ottla_storage::{GroupChange, GroupKind, GroupListing, StoredGroup};

pub(super) use self::outcome::{Answer, Outcome};

use self::outcome::answers;
use super::{
    documents::{UnreadableGroup, read_classic, read_consumer},
    error::GroupError,
    patterns::{Resolved, SubscribedPattern, Subscriber},
    settings::{GroupSettings, SubscriptionTopics},
};

/// The protocol type of consumer groups.
pub(super) const CONSUMER: &str = "consumer";
/// Approximately how many bytes a group takes besides its state: its table entry, two copies of its name, and
/// its deadline.
const ENTRY_BYTES: usize = 400;

/// A group as ListGroups reports it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct GroupOverview {
    /// Its name.
    pub id: Arc<str>,
    /// Its protocol.
    pub kind: GroupKind,
    /// Its protocol type. Empty if it never had members.
    pub protocol_type: String,
    /// Its state, as Kafka names it.
    pub state: &'static str,
    /// The number of its members, including clients that are joining.
    pub members: usize,
}

impl GroupOverview {
    /// A group that is not in memory. It has no members.
    pub(super) fn of(listing: GroupListing) -> Self {
        let GroupListing { id, kind, protocol_type, .. } = listing;
        Self { id, kind: kind.unwrap_or(GroupKind::Classic), protocol_type, state: "Empty", members: 0 }
    }
}

/// The sender of an offset commit, according to the request.
#[derive(Clone, Debug)]
pub struct CommitClaim {
    /// The member id. Empty if the sender is no member.
    pub member_id: MemberId,
    /// The instance id of a static member.
    pub instance_id: Option<InstanceId>,
    /// The generation, or the member epoch of KIP-848. -1 if the sender is no member.
    pub epoch: i32,
    /// The kind of request.
    pub via: CommitVia,
}

/// The sender of an offset fetch, according to the request (from OffsetFetch 9).
#[derive(Clone, Debug)]
pub struct FetchClaim {
    /// The member id, if the request has one.
    pub member_id: Option<MemberId>,
    /// The member epoch. -1 if the sender is no member.
    pub epoch: MemberEpoch,
}

/// The description of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupDescription {
    /// A classic group.
    Classic(classic::Description),
    /// A group of KIP-848.
    Consumer(consumer::GroupDescription),
}

impl GroupDescription {
    /// A group that has committed offsets but never had members.
    pub(super) fn of_offsets_alone() -> Self {
        Self::Classic(ClassicGroup::new(Arc::default()).describe())
    }
}

/// The topics that the members of a group subscribe to.
pub(super) enum Subscription {
    /// Exactly these topics.
    Topics(HashSet<Arc<str>>),
    /// Unknown, or may change at any moment.
    Unknown,
}

impl Subscription {
    /// Whether a member may subscribe to this topic.
    pub(super) fn may_have(&self, name: &str) -> bool {
        match self {
            Self::Topics(topics) => topics.contains(name),
            Self::Unknown => true,
        }
    }
}

/// The state machine of a group.
#[derive(Debug)]
pub(super) enum Protocol {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
}

/// A group in memory.
#[derive(Debug)]
pub(super) struct Group {
    id: Arc<str>,
    pub(super) protocol: Protocol,
    /// Whether the group has a row in the database.
    is_stored: bool,
    /// The version of the settings that it has.
    settings_version: u64,
    /// The previous state machine, until it is known whether the step that replaced it succeeds.
    replaced: Option<Protocol>,
    /// For each regular expression, the member whose permissions count. This is not stored.
    subscribers: HashMap<Arc<str>, (MemberId, Subscriber)>,
}

impl Group {
    /// A group that has never been used. A group that is not stored starts as one.
    pub(super) fn blank(id: Arc<str>, settings: &GroupSettings) -> Self {
        let protocol = Protocol::Classic(Box::new(ClassicGroup::new(settings.classic.clone())));
        Self {
            id,
            protocol,
            is_stored: false,
            settings_version: 0,
            replaced: None,
            subscribers: HashMap::new(),
        }
    }

    /// Restores a group from its rows. All sessions start again.
    ///
    /// # Errors
    /// If the rows are inconsistent.
    pub(super) fn restore(
        stored: &StoredGroup,
        settings: &GroupSettings,
        now: Duration,
    ) -> Result<Self, UnreadableGroup> {
        let id = stored.row.id.clone();
        let protocol = match stored.row.kind {
            GroupKind::Classic => {
                let unreadable = |error: classic::InvalidStored| UnreadableGroup {
                    group: id.clone(),
                    what: error.to_string(),
                };
                // This may begin a rebalance. It has no effects yet: no request waits, and nothing must be
                // stored.
                let (group, _) = ClassicGroup::restore(read_classic(stored)?, settings.classic.clone(), now)
                    .map_err(unreadable)?;
                Protocol::Classic(Box::new(group))
            }
            GroupKind::Consumer => {
                let group = ConsumerGroup::restore(read_consumer(stored)?, settings.consumer(&id), now);
                Protocol::Consumer(Box::new(group))
            }
        };
        Ok(Self {
            id,
            protocol,
            is_stored: true,
            settings_version: 0,
            replaced: None,
            subscribers: HashMap::new(),
        })
    }

    /// Gives it the current settings, if they have changed since the last call.
    pub(super) fn configure(&mut self, settings: &GroupSettings, version: u64) {
        if self.settings_version == version {
            return;
        }
        self.settings_version = version;
        match &mut self.protocol {
            Protocol::Classic(group) => group.set_settings(settings.classic.clone()),
            Protocol::Consumer(group) => group.set_settings(settings.consumer(&self.id)),
        }
    }

    /// Its name.
    pub(super) fn id(&self) -> Arc<str> {
        self.id.clone()
    }

    /// Whether it has no members, so that its rows contain its whole state.
    pub(super) fn is_memberless(&self) -> bool {
        match &self.protocol {
            Protocol::Classic(group) => match group.state() {
                classic::GroupState::Empty => group.is_blank() || self.is_stored,
                classic::GroupState::Dead => true,
                _ => false,
            },
            Protocol::Consumer(group) => group.member_count() == 0,
        }
    }

    /// Whether the group has no state worth keeping.
    pub(super) fn is_blank(&self) -> bool {
        !self.is_stored && matches!(&self.protocol, Protocol::Classic(group) if group.is_blank())
    }

    /// The number of members, including clients that have been given a member id to join with.
    pub(super) fn member_count(&self) -> usize {
        match &self.protocol {
            Protocol::Classic(group) => group.member_count() + group.pending_count(),
            Protocol::Consumer(group) => group.member_count(),
        }
    }

    /// Whether it has members, including clients that have been given a member id to join with.
    pub(super) fn has_members(&self) -> bool {
        self.member_count() > 0
    }

    /// Approximately how many bytes it holds.
    pub(super) fn held_bytes(&self) -> usize {
        let state = match &self.protocol {
            Protocol::Classic(group) => group.held_bytes(),
            Protocol::Consumer(group) => group.held_bytes(),
        };
        let subscribers: usize = self.subscribers.values().map(|(_, it)| it.held_bytes()).sum();
        ENTRY_BYTES + self.id.len() + state + subscribers
    }

    /// Whether its members are consumers, so that their subscriptions can be read.
    pub(super) fn is_of_consumers(&self) -> bool {
        match &self.protocol {
            Protocol::Classic(group) => group.protocol_type() == Some(CONSUMER),
            Protocol::Consumer(_) => true,
        }
    }

    /// The topics its members subscribe to.
    pub(super) fn subscription(&self, read: SubscriptionTopics) -> Subscription {
        match &self.protocol {
            Protocol::Consumer(group) => Subscription::Topics(group.subscribed_topics().cloned().collect()),
            Protocol::Classic(group) => match group.state() {
                classic::GroupState::Empty => Subscription::Topics(HashSet::new()),
                classic::GroupState::Stable if self.is_of_consumers() => {
                    let members = group.describe().members;
                    let topics: Option<Vec<_>> =
                        members.iter().map(|member| read(&member.metadata)).collect();
                    topics.map_or(Subscription::Unknown, |topics| {
                        Subscription::Topics(topics.into_iter().flatten().collect())
                    })
                }
                _ => Subscription::Unknown,
            },
        }
    }

    /// Whether changes to topics can affect it.
    pub(super) fn watches_topics(&self) -> bool {
        matches!(&self.protocol, Protocol::Consumer(group) if group.member_count() > 0)
    }

    /// Whether members subscribe to regular expressions.
    pub(super) fn has_patterns(&self) -> bool {
        self.patterns().next().is_some()
    }

    /// The regular expressions that members subscribe to.
    pub(super) fn patterns(&self) -> impl Iterator<Item = SubscribedPattern> {
        let group = match &self.protocol {
            Protocol::Classic(_) => None,
            Protocol::Consumer(group) => Some(group),
        };
        let texts = group.into_iter().flat_map(|group| group.patterns());
        texts.map(|text| (text.clone(), self.subscribers.get(text).map(|(_, it)| it.clone())))
    }

    /// Notes the sender of a heartbeat. Its permissions count for its regular expression if it has just subscribed, or if
    /// the member that did so last is gone. Returns whether the expression must be resolved again.
    pub(super) fn note_subscriber(&mut self, heartbeat: &consumer::Heartbeat, sender: Subscriber) -> bool {
        let Protocol::Consumer(group) = &self.protocol else { return false };
        let Some(text) = group.pattern_of(&heartbeat.member_id) else { return false };
        let stays = |(member, known): &(MemberId, Subscriber)| {
            if *member == heartbeat.member_id {
                *known == sender
            } else {
                group.pattern_of(member) == Some(text)
            }
        };
        if heartbeat.pattern.is_none() && self.subscribers.get(text).is_some_and(stays) {
            return false;
        }
        let before = self.subscribers.insert(text.clone(), (heartbeat.member_id.clone(), sender.clone()));
        before.is_none_or(|(_, known)| known != sender)
    }

    /// Handles changed topics and newly resolved regular expressions.
    pub(super) fn topics_changed(
        &mut self,
        resolved: &Resolved,
        topics: &dyn consumer::Topics,
        now: Duration,
    ) -> Outcome {
        let own: Vec<_> =
            self.patterns().filter_map(|it| Some((it.0.clone(), resolved.get(&it)?.clone()))).collect();
        let Protocol::Consumer(group) = &mut self.protocol else { return Outcome::default() };
        let effects = group.patterns_resolved(own, topics, now);
        self.consumer_outcome(effects, Answer::Consumer)
    }

    /// The group as ListGroups reports it.
    pub(super) fn overview(&self) -> GroupOverview {
        let (kind, state, protocol_type) = match &self.protocol {
            Protocol::Classic(group) => {
                (GroupKind::Classic, group.state().as_str(), group.protocol_type().unwrap_or_default())
            }
            Protocol::Consumer(group) => (GroupKind::Consumer, group.state().name(), CONSUMER),
        };
        GroupOverview {
            id: self.id.clone(),
            kind,
            protocol_type: protocol_type.into(),
            state,
            members: self.member_count(),
        }
    }

    /// Whether it was deleted.
    pub(super) fn is_dead(&self) -> bool {
        match &self.protocol {
            Protocol::Classic(group) => group.state() == classic::GroupState::Dead,
            Protocol::Consumer(group) => group.state() == consumer::GroupState::Dead,
        }
    }

    /// When `tick` must be called next.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        match &self.protocol {
            Protocol::Classic(group) => group.next_deadline(),
            Protocol::Consumer(group) => group.next_deadline(),
        }
    }

    /// Handles all timeouts up to `now`.
    pub(super) fn tick(
        &mut self,
        settings: &GroupSettings,
        topics: &dyn consumer::Topics,
        now: Duration,
        wall: TimestampMs,
    ) -> Outcome {
        match &mut self.protocol {
            Protocol::Classic(group) => {
                let effects = group.tick(now);
                self.classic_outcome(effects, wall)
            }
            Protocol::Consumer(group) => {
                let effects = group.tick(topics, now);
                let outcome = self.consumer_outcome(effects, Answer::Consumer);
                self.without_consumers(outcome, settings, topics, now)
            }
        }
    }

    pub(super) fn replace(&mut self, protocol: Protocol) {
        self.replaced = Some(std::mem::replace(&mut self.protocol, protocol));
    }

    /// The state machine of a classic group. An empty KIP-848 group is replaced by one until the outcome of
    /// the step is known.
    ///
    /// # Errors
    /// If the group has members that use KIP-848.
    pub(super) fn as_classic(&mut self, settings: &GroupSettings) -> Result<&mut ClassicGroup, GroupError> {
        if let Protocol::Consumer(group) = &self.protocol {
            if group.member_count() > 0 {
                return Err(GroupError::OtherProtocol);
            }
            self.replace(Protocol::Classic(Box::new(ClassicGroup::new(settings.classic.clone()))));
        }
        match &mut self.protocol {
            Protocol::Classic(group) => Ok(group),
            Protocol::Consumer(_) => Err(GroupError::OtherProtocol),
        }
    }

    /// Checks whether offsets of these partitions may be committed.
    ///
    /// # Errors
    /// If the sender is an unknown member, or its generation or epoch is stale.
    pub(super) fn may_commit(
        &mut self,
        claim: &CommitClaim,
        partitions: impl IntoIterator<Item = TopicPartition>,
        now: Duration,
    ) -> Result<(), GroupError> {
        let via = claim.via;
        if self.is_blank() && claim.epoch >= 0 {
            return Err(GroupError::NotFound);
        }
        match &mut self.protocol {
            Protocol::Classic(group) => {
                let claim = classic::Claim {
                    member_id: claim.member_id.as_str(),
                    instance_id: claim.instance_id.as_ref().map(InstanceId::as_str),
                    generation: Generation(claim.epoch),
                };
                Ok(group.may_commit(&claim, via == CommitVia::Transaction, now)?)
            }
            Protocol::Consumer(group) => {
                let epoch = MemberEpoch(claim.epoch);
                let commits = group.may_commit(&claim.member_id, claim.instance_id.as_ref(), epoch, via)?;
                Ok(partitions.into_iter().try_for_each(|partition| commits.check(partition))?)
            }
        }
    }

    /// Describes it.
    pub(super) fn describe(&self, topics: &dyn consumer::Topics) -> GroupDescription {
        match &self.protocol {
            Protocol::Classic(group) => GroupDescription::Classic(group.describe()),
            Protocol::Consumer(group) => GroupDescription::Consumer(group.describe(topics)),
        }
    }

    /// Deletes the group, if it has no members.
    ///
    /// # Errors
    /// If the group has members or does not exist.
    pub(super) fn delete(&mut self) -> Result<Outcome, GroupError> {
        match &mut self.protocol {
            Protocol::Classic(group) => group.delete()?,
            Protocol::Consumer(group) => {
                group.delete().map_err(|_| classic::Refusal::NonEmptyGroup)?;
            }
        }
        let mut outcome = Outcome::default();
        outcome.changes.push(GroupChange::DeleteGroup { group: self.id.clone() });
        Ok(outcome)
    }

    /// Closes the group and returns the refusals for its waiting requests.
    pub(super) fn close(&mut self) -> Vec<(Token, Answer)> {
        match &mut self.protocol {
            Protocol::Classic(group) => answers(group.close().answers, Answer::Classic),
            // Requests to this kind of group never wait.
            Protocol::Consumer(_) => Vec::new(),
        }
    }
}
