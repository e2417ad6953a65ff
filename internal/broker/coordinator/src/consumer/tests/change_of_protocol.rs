//! A group whose clients switch between the classic protocol and KIP-848 at any moment, while the broker
//! restarts. No two clients ever use the same partition, and in the end every partition is used.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ottla_records::{PartitionIndex, TopicId};
use proptest::{collection::vec, prelude::*};

use crate::{
    Generation, MemberEpoch, MemberId, Token,
    assignor::{Assignment, TopicPartition},
    classic::{self, Claim, ClassicGroup, ClassicSettings, Joined, Joining, Leaving, Protocol, Syncing},
    consumer::{
        self, ConsumerGroup, ConsumerSettings, EmbeddedProtocol, Heartbeat, NamedPartitions, Refusal,
        Subscription, TopicInfo, Topics,
    },
};

const PARTITIONS: i32 = 6;
const CLIENTS: usize = 4;
const TOPIC: TopicId = TopicId([1; 16]);

/// The only topic.
struct OneTopic;

impl Topics for OneTopic {
    fn topic(&self, name: &str) -> Option<TopicInfo> {
        (name == "one").then_some(TopicInfo { id: TOPIC, partitions: PARTITIONS as u32 })
    }

    fn name(&self, id: TopicId) -> Option<Arc<str>> {
        (id == TOPIC).then(|| "one".into())
    }
}

/// Metadata and assignments list partitions, one byte each.
const BYTES: EmbeddedProtocol = EmbeddedProtocol {
    subscription: |owned| Some(Subscription { topics: vec!["one".into()], rack: None, owned: named(owned) }),
    read_assignment: |assignment| Some(named(assignment)),
    write_assignment: |_, partitions| {
        partitions.iter().flat_map(|(_, indexes)| indexes.iter().map(|index| index.0 as u8)).collect()
    },
};

fn named(bytes: &[u8]) -> NamedPartitions {
    vec![("one".into(), bytes.iter().map(|index| PartitionIndex(i32::from(*index))).collect())]
}

fn bytes(partitions: &BTreeSet<i32>) -> Bytes {
    partitions.iter().map(|index| *index as u8).collect()
}

/// A group of either protocol as the engine keeps it, and its stored state.
enum Group {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
}

enum Disk {
    Classic(Option<classic::Stored>),
    Consumer(consumer::Stored),
}

struct Broker {
    group: Group,
    disk: Disk,
    now: Duration,
    /// Answers to waiting requests, with the numbers of their clients.
    answers: VecDeque<(usize, classic::Answer)>,
}

/// Stores the rows that a step has changed.
fn store(changes: &[consumer::Change], group: &ConsumerGroup, stored: &mut consumer::Stored) {
    use consumer::Change;
    for change in changes {
        match change {
            Change::Group | Change::AssignmentEpoch => {
                (stored.group, stored.assigned) = group.stored_group();
            }
            Change::Member(id) | Change::Target(id) | Change::Current(id) | Change::MemberRemoved(id) => {
                store_member(id, group, stored);
            }
            Change::Pattern(_) | Change::PatternRemoved(_) | Change::GroupRemoved => {
                unreachable!("no client here subscribes to an expression or deletes the group")
            }
        }
    }
}

fn store_member(id: &MemberId, group: &ConsumerGroup, stored: &mut consumer::Stored) {
    match group.stored_member(id) {
        Some(member) => {
            stored.members.insert(id.clone(), member.row.clone());
            stored.targets.insert(id.clone(), member.target.clone());
            stored.currents.insert(id.clone(), member.current.clone());
        }
        None => {
            stored.members.remove(id);
            stored.targets.remove(id);
            stored.currents.remove(id);
        }
    }
}

fn classic_settings() -> Arc<ClassicSettings> {
    Arc::new(ClassicSettings { initial_rebalance_delay: Duration::ZERO, ..ClassicSettings::default() })
}

impl Broker {
    fn take_classic(&mut self, effects: classic::ClassicEffects) {
        if let Some(classic::Change::Store(stored)) = effects.changes.last() {
            self.disk = Disk::Classic(Some(stored.clone()));
        }
        self.answers.extend(effects.answers.into_iter().map(|(token, answer)| (token.0 as usize, answer)));
    }

    fn take_consumer(&mut self, changes: &[consumer::Change]) {
        let Group::Consumer(group) = &self.group else { return };
        if let Disk::Consumer(stored) = &mut self.disk {
            store(changes, group, stored);
        }
        if group.is_classic() {
            let stored = group.to_classic(&BYTES, &OneTopic);
            let (group, _) = ClassicGroup::restore(stored.clone(), classic_settings(), self.now).unwrap();
            self.group = Group::Classic(group);
            self.disk = Disk::Classic(Some(stored));
        }
    }

    fn heartbeat(&mut self, heartbeat: &Heartbeat) -> consumer::Answer {
        if let Group::Classic(classic) = &self.group {
            if heartbeat.member_epoch != MemberEpoch::JOINS {
                return Err(Refusal::UnknownMember { member_id: heartbeat.member_id.clone() });
            }
            let settings = ConsumerSettings::default();
            let group = match classic.state() {
                classic::GroupState::Empty => ConsumerGroup::new(settings),
                _ => {
                    let members = classic.members_to_convert();
                    ConsumerGroup::from_classic(&members, &BYTES, &OneTopic, settings, self.now).unwrap()
                }
            };
            let (row, assigned) = group.stored_group();
            let mut stored = consumer::Stored { group: row, assigned, ..consumer::Stored::default() };
            for id in group.member_ids() {
                store_member(id, &group, &mut stored);
            }
            self.disk = Disk::Consumer(stored);
            if let Group::Classic(mut before) = std::mem::replace(&mut self.group, Group::Consumer(group)) {
                let told = before.hand_over().answers.into_iter();
                self.answers.extend(told.map(|(token, answer)| (token.0 as usize, answer)));
            }
        }
        let Group::Consumer(group) = &mut self.group else { unreachable!() };
        let effects = group.heartbeat(Token(0), heartbeat, &OneTopic, self.now);
        self.take_consumer(&effects.changes);
        effects.answers.into_iter().next().unwrap().1
    }

    /// The group for a classic request. An empty group becomes classic.
    fn for_classic(&mut self) -> &mut Group {
        if matches!(&self.group, Group::Consumer(group) if group.member_count() == 0) {
            self.group = Group::Classic(ClassicGroup::new(classic_settings()));
            self.disk = Disk::Classic(None);
        }
        &mut self.group
    }

    fn join(&mut self, client: usize, joining: Joining) {
        let token = Token(client as u64);
        let now = self.now;
        match self.for_classic() {
            Group::Classic(group) => {
                let effects = group.join(token, joining, now);
                self.take_classic(effects);
            }
            Group::Consumer(group) => {
                let effects = group.join(token, joining, &classic_settings(), &BYTES, &OneTopic, now);
                self.answers.extend(effects.answers.into_iter().map(|(_, answer)| (client, answer)));
                self.take_consumer(&effects.changes);
            }
        }
    }

    fn sync(&mut self, client: usize, syncing: &Syncing<'_>) {
        let now = self.now;
        match self.for_classic() {
            Group::Classic(group) => {
                let effects = group.sync(Token(client as u64), *syncing, now);
                self.take_classic(effects);
            }
            Group::Consumer(group) => {
                let synced = group.sync(syncing, &BYTES, &OneTopic, now);
                let answer = synced.map_or_else(classic::Answer::Refused, classic::Answer::Synced);
                self.answers.push_back((client, answer));
            }
        }
    }

    fn classic_heartbeat(&mut self, claim: &Claim<'_>) -> Result<(), classic::Refusal> {
        let now = self.now;
        match self.for_classic() {
            Group::Classic(group) => group.heartbeat(claim, now),
            Group::Consumer(group) => group.classic_heartbeat(claim, now),
        }
    }

    fn may_commit(&mut self, claim: &Claim<'_>) -> bool {
        match &mut self.group {
            Group::Classic(group) => group.may_commit(claim, false, self.now).is_ok(),
            Group::Consumer(group) => {
                let epoch = MemberEpoch(claim.generation.0);
                group.may_commit(&claim.member_id.into(), None, epoch, consumer::CommitVia::OldCommit).is_ok()
            }
        }
    }

    fn leave(&mut self, id: &str) {
        let now = self.now;
        let leaving = [Leaving { member_id: id, instance_id: None, reason: None }];
        match self.for_classic() {
            Group::Classic(group) => {
                let effects = group.leave(Token(99), &leaving, now);
                self.take_classic(effects);
            }
            Group::Consumer(group) => {
                let effects = group.remove_members(Token(99), &leaving, &OneTopic, now);
                self.take_consumer(&effects.changes);
            }
        }
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        match &mut self.group {
            Group::Classic(group) => {
                let effects = group.tick(self.now);
                self.take_classic(effects);
            }
            Group::Consumer(group) => {
                let effects = group.tick(&OneTopic, self.now);
                self.take_consumer(&effects.changes);
            }
        }
    }

    fn restart(&mut self) {
        self.group = match &self.disk {
            Disk::Classic(None) => Group::Classic(ClassicGroup::new(classic_settings())),
            Disk::Classic(Some(stored)) => {
                Group::Classic(ClassicGroup::restore(stored.clone(), classic_settings(), self.now).unwrap().0)
            }
            Disk::Consumer(stored) => {
                let settings = ConsumerSettings::default();
                Group::Consumer(ConsumerGroup::restore(stored.clone(), settings, self.now))
            }
        };
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Eager,
    Cooperative,
    Kip848,
}

/// The next action of a classic client.
#[derive(Clone, Debug, PartialEq)]
enum Next {
    Join,
    Wait,
    Sync(Vec<(MemberId, Bytes)>),
    Heartbeat,
}

/// A client that behaves like Kafka's Java consumer.
#[derive(Debug)]
struct Client {
    number: usize,
    kind: Kind,
    id: String,
    epoch: i32,
    uses: BTreeSet<i32>,
    next: Next,
}

impl Client {
    fn new(number: usize, kind: Kind, incarnation: usize) -> Self {
        let id = if kind == Kind::Kip848 { format!("{number}-{incarnation}") } else { String::new() };
        Self { number, kind, id, epoch: 0, uses: BTreeSet::new(), next: Next::Join }
    }

    /// The client is no longer a member and stops using its partitions.
    fn lose_all(&mut self, refusal: &classic::Refusal) {
        if *refusal == classic::Refusal::UnknownMember {
            self.id.clear();
        }
        self.uses.clear();
        self.next = Next::Join;
    }

    fn act(&mut self, broker: &mut Broker, fresh: usize) {
        if self.kind == Kind::Kip848 {
            return self.heartbeat(broker);
        }
        let id = self.id.clone();
        let claim = Claim { member_id: &id, instance_id: None, generation: Generation(self.epoch) };
        match std::mem::replace(&mut self.next, Next::Wait) {
            Next::Wait => {}
            Next::Join => {
                if self.kind == Kind::Eager {
                    self.uses.clear();
                }
                broker.join(self.number, self.joining(fresh));
            }
            Next::Sync(assignments) => {
                let protocol_type = Some("consumer");
                let protocol = None;
                broker.sync(
                    self.number,
                    &Syncing { claim, protocol_type, protocol, assignments: &assignments },
                );
            }
            Next::Heartbeat => match broker.classic_heartbeat(&claim) {
                Ok(()) => self.next = Next::Heartbeat,
                Err(classic::Refusal::RebalanceInProgress) => {
                    assert!(broker.may_commit(&claim), "records read before the rebalance can be committed");
                    self.next = Next::Join;
                }
                Err(refusal) => self.lose_all(&refusal),
            },
        }
    }

    fn joining(&self, fresh: usize) -> Joining {
        let protocol = |name: &str| Protocol { name: name.into(), metadata: bytes(&self.uses) };
        let protocols = match self.kind {
            Kind::Cooperative => vec![protocol("sticky"), protocol("range")],
            _ => vec![protocol("range")],
        };
        Joining {
            member_id: (!self.id.is_empty()).then(|| self.id.as_str().into()),
            fresh_id: format!("{}-{fresh}", self.number).as_str().into(),
            instance_id: None,
            client_id: "client".into(),
            client_host: "host".into(),
            protocol_type: "consumer".into(),
            protocols,
            session_timeout: Duration::from_secs(30),
            rebalance_timeout: Duration::from_secs(60),
            requires_member_id: true,
            skips_assignment: true,
            reason: None,
        }
    }

    fn hear(&mut self, answer: classic::Answer) {
        match answer {
            classic::Answer::Joined(joined) => {
                self.id = joined.member_id.as_str().into();
                self.epoch = joined.generation.0;
                self.next = Next::Sync(lead(&joined));
            }
            classic::Answer::Synced(synced) => {
                let assigned: BTreeSet<i32> = synced.assignment.iter().map(|it| i32::from(*it)).collect();
                let gives_up = !self.uses.is_subset(&assigned);
                self.uses = assigned;
                self.next = if gives_up { Next::Join } else { Next::Heartbeat };
            }
            classic::Answer::Refused(classic::Refusal::MemberIdRequired(id)) => {
                self.id = id.as_str().into();
                self.next = Next::Join;
            }
            classic::Answer::Refused(classic::Refusal::RebalanceInProgress) => self.next = Next::Join,
            classic::Answer::Refused(refusal) => self.lose_all(&refusal),
            classic::Answer::Left(_) => {}
        }
    }

    fn heartbeat(&mut self, broker: &mut Broker) {
        let joins = self.epoch == 0;
        let owned: Assignment =
            self.uses.iter().map(|index| TopicPartition::new(TOPIC, PartitionIndex(*index))).collect();
        let heartbeat = Heartbeat {
            member_id: self.id.as_str().into(),
            fresh_member_id: None,
            member_epoch: MemberEpoch(self.epoch),
            instance_id: None,
            rack: None,
            rebalance_timeout: joins.then_some(Duration::from_secs(60)),
            topics: joins.then(|| vec!["one".into()]),
            pattern: None,
            assignor: None,
            owned: Some(owned),
            client_id: "client".into(),
            client_host: "host".into(),
            classic: None,
        };
        match broker.heartbeat(&heartbeat) {
            Ok(accepted) => {
                self.epoch = accepted.member_epoch.0;
                if let Some(assignment) = accepted.assignment {
                    self.uses = assignment.iter().map(|at| at.partition.0).collect();
                }
            }
            Err(Refusal::UnknownMember { .. } | Refusal::FencedEpoch { .. }) => {
                self.epoch = 0;
                self.uses.clear();
            }
            Err(refusal) => panic!("{refusal}"),
        }
    }
}

/// The leader's assignments: a share for each member, without partitions that others still own.
fn lead(joined: &Joined) -> Vec<(MemberId, Bytes)> {
    let owner = |partition: u8| joined.members.iter().position(|member| member.metadata.contains(&partition));
    let part = |at: usize| {
        let parts = (0..PARTITIONS as u8).filter(|partition| {
            usize::from(*partition) % joined.members.len() == at
                && owner(*partition).is_none_or(|it| it == at)
        });
        parts.collect()
    };
    joined.members.iter().enumerate().map(|(at, member)| (member.member_id.clone(), part(at))).collect()
}

#[derive(Clone, Debug)]
enum Step {
    Act(usize),
    Time(u64),
    /// The client ends, with or without leaving, and is started again.
    Replace(usize, Kind, bool),
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let kind = prop_oneof![1 => Just(Kind::Eager), 3 => Just(Kind::Cooperative), 2 => Just(Kind::Kip848)];
    let step = prop_oneof![
        24 => (0..CLIENTS).prop_map(Step::Act),
        4 => (0_u64..3).prop_map(Step::Time),
        4 => (0..CLIENTS, kind, any::<bool>()).prop_map(|(client, kind, says)| Step::Replace(client, kind, says)),
        1 => Just(Step::Restart),
    ];
    vec(step, 0..400)
}

struct Simulation {
    broker: Broker,
    clients: Vec<Client>,
    fresh: usize,
}

impl Simulation {
    fn take(&mut self, step: &Step) {
        self.fresh += 1;
        match *step {
            Step::Act(client) => self.clients[client].act(&mut self.broker, self.fresh),
            Step::Time(seconds) => self.broker.pass(Duration::from_secs(seconds)),
            Step::Restart => {
                self.broker.restart();
                // Connections are closed, and clients send their waiting requests again.
                for client in self.clients.iter_mut().filter(|client| client.next == Next::Wait) {
                    client.next = Next::Join;
                }
            }
            Step::Replace(number, kind, says_so) => {
                let after = Client::new(number, kind, self.fresh);
                let before = std::mem::replace(&mut self.clients[number], after);
                if says_so && before.kind == Kind::Kip848 && before.epoch > 0 {
                    let mut last = Client { uses: BTreeSet::new(), epoch: -1, ..before };
                    last.heartbeat(&mut self.broker);
                } else if says_so && before.kind != Kind::Kip848 {
                    self.broker.leave(&before.id);
                }
                // The new client must not get answers to requests of its predecessor.
                self.broker.answers.retain(|(client, _)| *client != number);
            }
        }
        while let Some((number, answer)) = self.broker.answers.pop_front() {
            if let Some(client) = self.clients.get_mut(number).filter(|client| client.next == Next::Wait) {
                client.hear(answer);
            }
        }
        let mut users = BTreeMap::new();
        for client in &self.clients {
            for partition in &client.uses {
                let other = users.insert(*partition, client.number);
                assert_eq!(other, None, "{partition} is used by {} too: {:#?}", client.number, self.clients);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn every_partition_is_used_by_exactly_one_client(steps in steps()) {
        let group = Group::Classic(ClassicGroup::new(classic_settings()));
        let broker = Broker { group, disk: Disk::Classic(None), now: Duration::from_secs(1), answers: VecDeque::new() };
        let kinds = [Kind::Eager, Kind::Cooperative, Kind::Kip848, Kind::Eager];
        let clients = kinds.iter().enumerate().map(|(number, kind)| Client::new(number, *kind, 0)).collect();
        let mut simulation = Simulation { broker, clients, fresh: 0 };
        steps.iter().for_each(|step| simulation.take(step));
        // All clients continue, and those that vanished without leaving time out.
        for _ in 0..120 {
            (0..CLIENTS).for_each(|client| simulation.take(&Step::Act(client)));
            simulation.take(&Step::Time(1));
        }
        let used: usize = simulation.clients.iter().map(|client| client.uses.len()).sum();
        prop_assert_eq!(used, PARTITIONS as usize, "{:#?}", simulation.clients);
        let is_classic = matches!(simulation.broker.group, Group::Classic(_));
        prop_assert_eq!(is_classic, simulation.clients.iter().all(|client| client.kind != Kind::Kip848));
    }
}
