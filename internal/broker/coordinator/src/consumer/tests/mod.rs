//! A group under test. Every step is checked against the invariants, the stored rows and the state diagram.

mod change_of_protocol;
mod epochs;
mod joining;
mod leaving;
mod mixed;
mod model;
mod reconciling;
mod scale;
mod states;
mod storing;
mod subscribing;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ottla_records::{PartitionIndex, TopicId};

use super::{
    diagram::{GROUP, GroupChange, MEMBER, MemberChange},
    *,
};
use crate::{
    Effects, GroupEpoch, InstanceId, MemberEpoch, MemberId, Token,
    assignor::{Assignment, Assignor, TopicPartition},
};

/// The topics of a broker.
#[derive(Clone, Debug, Default)]
struct TestTopics(BTreeMap<Arc<str>, TopicInfo>);

impl Topics for TestTopics {
    fn topic(&self, name: &str) -> Option<TopicInfo> {
        self.0.get(name).copied()
    }

    fn name(&self, id: TopicId) -> Option<Arc<str>> {
        self.0.iter().find(|(_, info)| info.id == id).map(|(name, _)| name.clone())
    }
}

impl TestTopics {
    fn put(&mut self, name: &str, id: u8, partitions: u32) {
        self.0.insert(name.into(), TopicInfo { id: TopicId([id; 16]), partitions });
    }
}

/// A group with its stored rows, topics and clock.
struct Fixture {
    group: ConsumerGroup,
    stored: Stored,
    catalog: TestTopics,
    now: Duration,
    /// The state changes that occurred.
    group_changes: BTreeSet<GroupChange>,
    member_changes: BTreeSet<MemberChange>,
}

const fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn name(name: &str) -> Arc<str> {
    name.into()
}

fn at(topic: u8, partition: i32) -> TopicPartition {
    TopicPartition::new(TopicId([topic; 16]), PartitionIndex(partition))
}

/// Partitions of the topic with id 1.
fn ones<const N: usize>(partitions: [i32; N]) -> Assignment {
    partitions.into_iter().map(|partition| at(1, partition)).collect()
}

/// A heartbeat without changes.
fn plain_heartbeat(id: &str, epoch: i32) -> Heartbeat {
    Heartbeat {
        member_id: id.into(),
        fresh_member_id: None,
        member_epoch: MemberEpoch(epoch),
        instance_id: None,
        rack: None,
        rebalance_timeout: None,
        topics: None,
        pattern: None,
        assignor: None,
        owned: None,
        client_id: "client".into(),
        client_host: "host".into(),
        classic: None,
    }
}

/// A heartbeat that reports owned partitions.
fn owning(id: &str, epoch: i32, owned: Assignment) -> Heartbeat {
    Heartbeat { owned: Some(owned), ..plain_heartbeat(id, epoch) }
}

/// A heartbeat with all fields set, as after a join or an error.
fn full(id: &str, epoch: i32, topics: &[&str], owned: Assignment) -> Heartbeat {
    let topics = topics.iter().map(|topic| name(topic)).collect();
    Heartbeat { topics: Some(topics), rebalance_timeout: Some(s(30)), ..owning(id, epoch, owned) }
}

/// A heartbeat that joins.
fn join(id: &str, topics: &[&str]) -> Heartbeat {
    full(id, 0, topics, Assignment::new())
}

/// A heartbeat of a static member.
fn of_instance(instance: &str, heartbeat: Heartbeat) -> Heartbeat {
    Heartbeat { instance_id: Some(instance.into()), ..heartbeat }
}

/// A heartbeat with a regular expression that matches these topics.
fn with_pattern(text: &str, topics: &[&str], heartbeat: Heartbeat) -> Heartbeat {
    let topics = topics.iter().map(|topic| name(topic)).collect();
    Heartbeat { pattern: Some(Pattern::Resolved { text: text.into(), topics }), ..heartbeat }
}

/// Settings with which a target is computed as soon as one is needed.
fn prompt() -> ConsumerSettings {
    ConsumerSettings { assignment_interval: Duration::ZERO, ..ConsumerSettings::default() }
}

/// Stores a changed row, as it is after the step.
fn store(change: &Change, group: &ConsumerGroup, stored: &mut Stored) {
    let member = |id: &MemberId| group.stored_member(id);
    match change {
        Change::Group => stored.group = group.row,
        Change::AssignmentEpoch => stored.assigned = group.assignment_epoch,
        Change::Member(id) => stored.members.extend(member(id).map(|it| (id.clone(), it.row.clone()))),
        Change::Target(id) => stored.targets.extend(member(id).map(|it| (id.clone(), it.target.clone()))),
        Change::Current(id) => stored.currents.extend(member(id).map(|it| (id.clone(), it.current.clone()))),
        Change::MemberRemoved(id) => {
            stored.members.remove(id);
            stored.targets.remove(id);
            stored.currents.remove(id);
        }
        Change::Pattern(text) => {
            let topics = group.subscriptions.resolved(text);
            stored.patterns.extend(topics.map(|topics| (text.clone(), topics.to_vec())));
        }
        Change::PatternRemoved(text) => drop(stored.patterns.remove(text)),
        Change::GroupRemoved => *stored = Stored::default(),
    }
}

impl Fixture {
    /// An empty group. The topic `one` has id 1 and six partitions, and `two` has id 2 and four.
    fn new(settings: ConsumerSettings) -> Self {
        let mut catalog = TestTopics::default();
        catalog.put("one", 1, 6);
        catalog.put("two", 2, 4);
        Self {
            group: ConsumerGroup::new(settings),
            stored: Stored::default(),
            catalog,
            now: s(100),
            group_changes: BTreeSet::new(),
            member_changes: BTreeSet::new(),
        }
    }

    /// Members a and b subscribe to `one` and have reached their targets in epoch 2: one owns the partitions
    /// 0, 1 and 2, the other 3, 4 and 5.
    fn with_two_members(settings: ConsumerSettings) -> Self {
        let interval = settings.assignment_interval;
        let mut fixture = Self::new(settings);
        fixture.accepted(join("a", &["one"]));
        fixture.accepted(join("b", &["one"]));
        fixture.pass(interval);
        let kept = fixture.accepted(plain_heartbeat("a", 1)).assignment.unwrap();
        fixture.accepted(owning("a", 1, kept));
        fixture.accepted(plain_heartbeat("b", fixture.epoch_of("b")));
        fixture.pass(interval);
        assert_eq!(fixture.group.state(), GroupState::Stable);
        assert_eq!((fixture.epoch_of("a"), fixture.epoch_of("b")), (2, 2));
        fixture
    }

    fn send(&mut self, heartbeat: &Heartbeat) -> Answer {
        let now = self.now;
        let refused_before = self.group.describe(&self.catalog);
        let effects = self.step(|group, catalog| group.heartbeat(Token(7), heartbeat, catalog, now));
        let [(token, answer)] = <[_; 1]>::try_from(effects.answers).unwrap();
        assert_eq!(token, Token(7));
        if answer.is_err() {
            assert_eq!(effects.changes, [], "{answer:?}");
            assert_eq!(self.group.describe(&self.catalog), refused_before);
        }
        answer
    }

    fn accepted(&mut self, heartbeat: Heartbeat) -> Accepted {
        self.send(&heartbeat).unwrap()
    }

    fn refused(&mut self, heartbeat: Heartbeat) -> Refusal {
        self.send(&heartbeat).unwrap_err()
    }

    /// The changes that a heartbeat causes.
    fn changes(&mut self, heartbeat: Heartbeat) -> Vec<Change> {
        let now = self.now;
        self.step(|group, catalog| group.heartbeat(Token(7), &heartbeat, catalog, now)).changes
    }

    /// Advances the time and ticks the group.
    fn pass(&mut self, time: Duration) -> Vec<Change> {
        self.now += time;
        let now = self.now;
        let changes = self.step(|group, catalog| group.tick(catalog, now)).changes;
        assert!(self.group.next_deadline().is_none_or(|deadline| deadline > now), "something is still due");
        changes
    }

    /// Tells the group about the current topics.
    fn topics_changed(&mut self) -> Vec<Change> {
        let now = self.now;
        self.step(|group, catalog| group.topics_changed(catalog, now)).changes
    }

    /// Restarts the group from the stored rows.
    fn restart(&mut self) {
        let before = self.group.describe(&self.catalog);
        self.group = ConsumerGroup::restore(self.stored.clone(), self.group.settings.clone(), self.now);
        assert_eq!(self.group.describe(&self.catalog), before);
    }

    /// Runs a step, stores its changes, and checks the group.
    fn step<A>(
        &mut self,
        step: impl FnOnce(&mut ConsumerGroup, &TestTopics) -> Effects<Change, A>,
    ) -> Effects<Change, A> {
        let state = self.group.state();
        let epoch = self.group.epoch();
        let members = self.states();
        let effects = step(&mut self.group, &self.catalog);
        effects.changes.iter().for_each(|change| store(change, &self.group, &mut self.stored));
        assert!(self.group.epoch() >= epoch, "the group epoch fell");
        self.observe(state, &members);
        self.check();
        effects
    }

    fn states(&self) -> BTreeMap<MemberId, MemberState> {
        self.group.members.iter().map(|(id, member)| (id.clone(), member.current.state)).collect()
    }

    /// Records the state changes of a step. Each must be in the diagram.
    fn observe(&mut self, before: GroupState, members: &BTreeMap<MemberId, MemberState>) {
        let change = (before, self.group.state());
        if change.0 != change.1 {
            assert!(GROUP.contains(&change), "{change:?} is not in the diagram");
            self.group_changes.insert(change);
        }
        for (id, state) in self.states() {
            let change = (members.get(&id).copied(), state);
            if change.0 != Some(state) {
                // A returning static member has the state in which it left.
                let back = self.group.members[&id].row.instance_id.is_some() && change.0.is_none();
                assert!(back || MEMBER.contains(&change), "{change:?} is not in the diagram");
                self.member_changes.insert(change);
            }
        }
    }

    /// Checks the invariants that hold after every step.
    fn check(&self) {
        assert!(self.group.assignment_epoch() <= self.group.epoch());
        // No partition belongs to two members, and `held` matches the members' partitions.
        let mut held = BTreeSet::new();
        for member in self.group.members.values() {
            let current = &member.current;
            for partition in current.held() {
                assert!(held.insert(partition), "{partition:?} belongs to two members");
            }
            assert!(current.pending.is_empty() || current.state == MemberState::UnrevokedPartitions);
        }
        assert_eq!(held, self.group.held.iter().copied().collect());
        for member in self.group.members.values() {
            assert!(member.current.epoch.0 <= self.group.assignment_epoch().0, "an epoch without a target");
            let watched = self.group.next_deadline().is_some_and(|deadline| deadline <= member.ends());
            assert!(watched, "a deadline is not watched");
        }
        assert_eq!(self.group.deadlines.len(), self.group.members.len());
        // A group restored from the stored rows equals this group.
        let settings = self.group.settings.clone();
        let restored = ConsumerGroup::restore(self.stored.clone(), settings, self.now);
        if !self.group.dead {
            assert_eq!(restored.describe(&self.catalog), self.group.describe(&self.catalog));
            assert!(restored.subscribed_topics().eq(self.group.subscribed_topics()));
            assert!(restored.patterns().eq(self.group.patterns()));
            assert_eq!(restored.held, self.group.held);
            assert_eq!(restored.row, self.group.row);
        }
    }

    fn epoch_of(&self, id: &str) -> i32 {
        self.group.members[id].current.epoch.0
    }

    fn state_of(&self, id: &str) -> MemberState {
        self.group.members[id].current.state
    }

    fn assigned(&self, id: &str) -> Assignment {
        self.group.members[id].current.assigned.keys()
    }

    fn target(&self, id: &str) -> Assignment {
        self.group.members[id].target.clone()
    }

    fn is_member(&self, id: &str) -> bool {
        self.group.members.contains_key(id)
    }
}
