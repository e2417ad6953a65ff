//! The members of a share group, and their partitions.
//!
//! Members may share partitions, so none has to give one up before another gets it. The assignment follows from the members,
//! the topics and the number of rotations, and is not stored.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_records::{PartitionIndex, TopicId};
use thiserror::Error;

use crate::{
    GroupEpoch, MemberEpoch, MemberId,
    assignor::{Assignment, TopicPartition},
    consumer::{Accepted, DescribedTopic, GroupState, MemberDescription, Topics},
};

/// About the bytes that a member takes besides its texts, that a text takes besides its characters, and that a partition takes.
const MEMBER_BYTES: usize = 512;
const TEXT_BYTES: usize = 48;
const PARTITION_BYTES: usize = 24;
/// Several heartbeats, so that every member has time to fetch from its new partitions.
const ROTATION_HEARTBEATS: u32 = 6;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MemberSettings {
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub max_size: usize,
    /// No new group epoch is lower.
    pub epoch_min: i32,
}

/// The stored facts about a member.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct MemberProfile {
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// Sorted, without duplicates.
    pub topics: Vec<Arc<str>>,
}

#[derive(Clone, Debug)]
pub struct Heartbeat {
    pub member_id: MemberId,
    pub member_epoch: MemberEpoch,
    /// `None` if it has not changed, like `topics`.
    pub rack: Option<Arc<str>>,
    pub topics: Option<Vec<Arc<str>>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
}

#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum Refusal {
    #[error("{0}")]
    Invalid(&'static str),
    #[error("the group has reached its maximum size of {0} members (group.share.max.size)")]
    GroupFull(usize),
    #[error("{0} is not a member of the group")]
    UnknownMember(MemberId),
    #[error("the member sent the epoch {0}, which it does not have; it must join again")]
    FencedEpoch(MemberEpoch),
}

/// The changes of one step. After any change, the caller must store the group's epoch.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct Changed {
    pub epoch: bool,
    /// The members that have joined, changed or left.
    pub members: Vec<MemberId>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Description {
    pub state: GroupState,
    pub epoch: GroupEpoch,
    /// Sorted by id.
    pub members: Vec<MemberDescription>,
}

#[derive(Debug)]
struct Member {
    profile: MemberProfile,
    assignment: Assignment,
    /// The last two epochs that it was given. `None` after a restart.
    epochs: Option<[MemberEpoch; 2]>,
    deadline: Duration,
}

#[derive(Debug)]
pub struct ShareGroup {
    pub settings: MemberSettings,
    /// Each member gets all partitions of its topics, if that makes at most this many pairs of member and partition.
    pub pairs_max: usize,
    /// Whether members that have only some partitions keep getting others. Jobs then do not wait for long behind busy members.
    pub rotates: bool,
    is_partial: bool,
    rotations: usize,
    rotated_at: Duration,
    /// The subscribed topics at the last assignment. A missing topic has no id.
    known_topics: BTreeMap<Arc<str>, Option<TopicId>>,
    new_topics: Vec<TopicId>,
    epoch: GroupEpoch,
    members: BTreeMap<MemberId, Member>,
    /// Whether the members have assignments. After a restart, they have none.
    is_assigned: bool,
    is_dead: bool,
}

impl ShareGroup {
    /// A stored group, whose sessions start again. A new one has no members.
    pub fn new(
        epoch: GroupEpoch,
        members: impl IntoIterator<Item = (MemberId, MemberProfile)>,
        settings: MemberSettings,
        now: Duration,
    ) -> Self {
        let deadline = now + settings.session_timeout;
        let member = |(id, profile)| {
            (id, Member { profile, assignment: Assignment::default(), epochs: None, deadline })
        };
        Self {
            settings,
            pairs_max: 0,
            rotates: false,
            is_partial: false,
            rotations: 0,
            rotated_at: now,
            known_topics: BTreeMap::new(),
            new_topics: Vec::new(),
            epoch,
            members: members.into_iter().map(member).collect(),
            is_assigned: false,
            is_dead: false,
        }
    }

    /// A refusal changes nothing.
    pub fn heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
        topics: &dyn Topics,
        now: Duration,
    ) -> Result<(Accepted, Changed), Refusal> {
        self.check(heartbeat)?;
        let Heartbeat { member_id, member_epoch: sent, .. } = heartbeat.clone();
        let mut changed = Changed::default();
        if sent == MemberEpoch::LEAVES {
            self.members.remove(&member_id);
            let heartbeat_interval = Duration::ZERO;
            let members = vec![member_id.clone()];
            let accepted = Accepted { member_id, member_epoch: sent, heartbeat_interval, assignment: None };
            return Ok((accepted, self.assign(members, topics)));
        }
        if let Some(profile) = self.changed_profile(heartbeat) {
            let epochs = self.members.get(&member_id).and_then(|it| it.epochs);
            let member = Member { profile, assignment: Assignment::default(), epochs, deadline: now };
            self.members.insert(member_id.clone(), member);
            changed = self.assign(vec![member_id.clone()], topics);
        } else if !self.is_assigned {
            changed = self.assign(Vec::new(), topics);
        }
        let member = self.members.get_mut(&member_id).expect("it was a member, or has joined");
        let member_epoch = MemberEpoch(self.epoch.0);
        member.deadline = now + self.settings.session_timeout;
        if sent != member_epoch || member.epochs.is_none() {
            member.epochs = Some([member_epoch, sent]);
        }
        let assignment =
            (sent != member_epoch || heartbeat.topics.is_some()).then(|| member.assignment.clone());
        let heartbeat_interval = self.settings.heartbeat_interval;
        Ok((Accepted { member_id, member_epoch, heartbeat_interval, assignment }, changed))
    }

    fn check(&self, heartbeat: &Heartbeat) -> Result<(), Refusal> {
        let sent = heartbeat.member_epoch;
        let known = self.members.get(&heartbeat.member_id);
        if heartbeat.member_id.as_str().trim().is_empty() {
            return Err(Refusal::Invalid("the member id must not be empty"));
        } else if sent < MemberEpoch::LEAVES {
            return Err(Refusal::Invalid("the member epoch must be at least -1"));
        } else if sent == MemberEpoch::JOINS && heartbeat.topics.as_ref().is_none_or(Vec::is_empty) {
            return Err(Refusal::Invalid("a member that joins must subscribe to topics"));
        }
        match known {
            None if sent != MemberEpoch::JOINS => Err(Refusal::UnknownMember(heartbeat.member_id.clone())),
            None if self.members.len() >= self.settings.max_size => {
                Err(Refusal::GroupFull(self.settings.max_size))
            }
            Some(member)
                if sent > MemberEpoch::JOINS
                    && !member.epochs.map_or(sent.0 <= self.epoch.0, |it| it.contains(&sent)) =>
            {
                Err(Refusal::FencedEpoch(sent))
            }
            _ => Ok(()),
        }
    }

    /// The sender's profile, if it is new.
    pub fn changed_profile(&self, heartbeat: &Heartbeat) -> Option<MemberProfile> {
        let known = self.profile(&heartbeat.member_id);
        let mut topics = heartbeat.topics.as_ref().or(known.map(|it| &it.topics))?.clone();
        topics.sort();
        topics.dedup();
        let rack = heartbeat.rack.clone().or_else(|| known?.rack.clone());
        let client_id = heartbeat.client_id.clone();
        let client_host = heartbeat.client_host.clone();
        Some(MemberProfile { rack, client_id, client_host, topics }).filter(|it| known != Some(it))
    }

    /// Removes the members whose sessions have ended, and rotates the assignment.
    pub fn tick(&mut self, topics: &dyn Topics, now: Duration) -> Changed {
        let gone = Vec::from_iter(self.members.extract_if(.., |_, it| it.deadline <= now).map(|it| it.0));
        if self.next_rotation().is_some_and(|due| due <= now) {
            self.rotations += 1;
            self.rotated_at = now;
        } else if gone.is_empty() {
            return Changed::default();
        }
        self.assign(gone, topics)
    }

    fn next_rotation(&self) -> Option<Duration> {
        (self.rotates && self.is_partial)
            .then(|| self.rotated_at + self.settings.heartbeat_interval * ROTATION_HEARTBEATS)
    }

    pub fn topics_changed(&mut self, topics: &dyn Topics) -> Changed {
        self.assign(Vec::new(), topics)
    }

    /// Returns the topics that were created, since the last call, while members subscribed to them.
    pub fn take_new_topics(&mut self) -> Vec<TopicId> {
        std::mem::take(&mut self.new_topics)
    }

    /// Assigns in passes. Each pass gives every partition another member, and every member another partition of each of its topics.
    fn assign(&mut self, members: Vec<MemberId>, topics: &dyn Topics) -> Changed {
        let mut subscribers = BTreeMap::<&Arc<str>, Vec<usize>>::new();
        for (at, member) in self.members.values().enumerate() {
            member.profile.topics.iter().for_each(|name| subscribers.entry(name).or_default().push(at));
        }
        let known = std::mem::take(&mut self.known_topics);
        let mut existing = Vec::new();
        for (name, members) in subscribers.iter() {
            let topic = topics.topic(name).filter(|it| it.partitions > 0);
            let id = topic.as_ref().map(|it| it.id);
            self.new_topics.extend(id.filter(|_| known.get(*name).is_some_and(|old| *old != id)));
            self.known_topics.insert(Arc::clone(name), id);
            existing.extend(topic.map(|it| (it.id, it.partitions as usize, members)));
        }
        let pairs_per_pass: usize =
            existing.iter().map(|(_, count, members)| members.len().max(*count)).sum();
        let passes = (self.pairs_max / pairs_per_pass.max(1)).max(1);
        self.is_partial = existing.iter().any(|(_, count, members)| passes < members.len().min(*count));
        let mut assigned = vec![Vec::new(); self.members.len()];
        let mut turn = self.rotations * passes;
        for (id, count, members) in existing {
            for index in 0..members.len().max(count) {
                for pass in 0..passes.min(members.len()).min(count) {
                    let (member, index) =
                        if count < members.len() { (turn, index + pass) } else { (turn + pass, index) };
                    assigned[members[member % members.len()]]
                        .push(TopicPartition::new(id, PartitionIndex((index % count) as i32)));
                }
                // The turn goes on from topic to topic, so that the extra partitions do not all go to the first members.
                turn += 1;
            }
        }
        let mut epoch = !members.is_empty();
        for (member, partitions) in self.members.values_mut().zip(assigned) {
            let assignment = Assignment::from_iter(partitions);
            epoch |= assignment != member.assignment;
            member.assignment = assignment;
        }
        if epoch {
            self.epoch = GroupEpoch(self.epoch.0.saturating_add(1).max(self.settings.epoch_min));
        }
        self.is_assigned = true;
        Changed { epoch, members }
    }

    /// Marks the group as dead. Returns `false` if it has members.
    pub fn delete(&mut self) -> bool {
        self.is_dead |= self.members.is_empty();
        self.is_dead
    }

    pub fn epoch(&self) -> GroupEpoch {
        self.epoch
    }

    pub fn profile(&self, id: &MemberId) -> Option<&MemberProfile> {
        self.members.get(id).map(|it| &it.profile)
    }

    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    pub fn next_deadline(&self) -> Option<Duration> {
        self.members.values().map(|it| it.deadline).chain(self.next_rotation()).min()
    }

    pub fn state(&self) -> GroupState {
        match (self.is_dead, self.members.is_empty()) {
            (true, _) => GroupState::Dead,
            (_, true) => GroupState::Empty,
            _ => GroupState::Stable,
        }
    }

    /// About how many bytes it holds.
    pub fn held_bytes(&self) -> usize {
        let member = |(id, it): (&MemberId, &Member)| {
            id.as_str().len() + it.profile.held_bytes() + PARTITION_BYTES * it.assignment.len()
        };
        self.members.iter().map(member).sum::<usize>() + TEXT_BYTES * self.known_topics.len()
    }

    pub fn describe(&self, topics: &dyn Topics) -> Description {
        let describe = |(id, member): (&MemberId, &Member)| {
            let MemberProfile { rack, client_id, client_host, topics: names } = member.profile.clone();
            let assignment = Vec::from_iter(member.assignment.by_topic().filter_map(|(id, partitions)| {
                Some(DescribedTopic { id, name: topics.name(id)?, partitions: partitions.collect() })
            }));
            MemberDescription {
                member_id: id.clone(),
                instance_id: None,
                rack,
                member_epoch: member.epochs.map_or(MemberEpoch(self.epoch.0), |it| it[0]),
                client_id,
                client_host,
                topics: names,
                pattern: None,
                target: assignment.clone(),
                assignment,
                is_classic: false,
            }
        };
        Description {
            state: self.state(),
            epoch: self.epoch,
            members: self.members.iter().map(describe).collect(),
        }
    }
}

impl MemberProfile {
    /// About how many bytes a member with this profile takes.
    pub fn held_bytes(&self) -> usize {
        let texts = self.topics.iter().chain(&self.rack).chain([&self.client_id, &self.client_host]);
        MEMBER_BYTES + texts.map(|it| TEXT_BYTES + it.len()).sum::<usize>()
    }
}
