//! Groups under random sequences of clients that join, lag, miss answers, repeat requests, vanish and leave,
//! while topics change and the broker restarts.
//!
//! A client owns the partitions it knows of from the answers it got: from the answer that assigns a partition
//! until the client has revoked it. Two clients must never own the same partition. `OTTLA_GROUP_CASES` sets
//! the number of sequences.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

const SESSION: Duration = s(45);
const REBALANCE: Duration = s(30);
const NAMES: [&str; 3] = ["one", "two", "three"];
const CLIENTS: usize = 6;
/// Clients from this one on are static members.
const FIRST_STATIC: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Event {
    /// A client sends its next heartbeat.
    Heartbeat(usize, Delivery),
    /// A client applies its assignment: it revokes some partitions and takes others.
    Adopt(usize),
    /// A client subscribes to the topics of these bits. The fourth bit stands for an expression that matches
    /// all.
    Subscribe(usize, u8),
    Leave(usize),
    LeaveForNow(usize),
    /// A client vanishes without leaving.
    Vanish(usize),
    /// A client restarts with a new member id.
    Start(usize),
    /// An old heartbeat arrives a second time.
    Repeat(usize, usize),
    Pass(u64),
    /// A topic is created, gets more partitions, or is replaced by one with fewer.
    PutTopic(usize, u32),
    DeleteTopic(usize),
    Restart,
}

/// Whether a request and its answer arrive.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Delivery {
    Whole,
    RequestLost,
    AnswerLost,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum ClientState {
    Runs,
    /// It has ended and starts again on `Start`.
    Ended,
}

#[derive(Debug)]
struct Client {
    number: usize,
    /// How often it was started.
    started: usize,
    state: ClientState,
    /// Zero if it must join.
    epoch: i32,
    topics: u8,
    has: BTreeSet<TopicPartition>,
    /// Its new assignment, if it has not applied it yet.
    told: Option<Assignment>,
    /// Whether it must report its partitions, because it has applied an assignment.
    confirms: bool,
    /// Whether it must send all fields, because it may have missed an answer.
    unsure: bool,
    resubscribes: bool,
    /// How many answers it has missed in a row.
    missed: usize,
    /// The heartbeats it has sent, except those that report partitions.
    sent: Vec<Heartbeat>,
}

/// The times that decide when the broker may remove a member.
#[derive(Clone, Copy, Debug)]
struct MemberTimes {
    last: Duration,
    /// Since when it has had to revoke partitions.
    must_revoke: Option<Duration>,
}

struct Model {
    fixture: Fixture,
    clients: Vec<Client>,
    heard: BTreeMap<MemberId, MemberTimes>,
    next_topic: u8,
}

impl Client {
    fn new(number: usize) -> Self {
        Self {
            number,
            started: 0,
            state: ClientState::Ended,
            epoch: 0,
            topics: 1,
            has: BTreeSet::new(),
            told: None,
            confirms: false,
            unsure: false,
            resubscribes: false,
            missed: 0,
            sent: Vec::new(),
        }
    }

    fn id(&self) -> MemberId {
        MemberId::from(format!("c{}.{}", self.number, self.started).as_str())
    }

    fn is_static(&self) -> bool {
        self.number >= FIRST_STATIC
    }

    /// Drops all partitions and joins again.
    fn begin_anew(&mut self) {
        *self = Self {
            started: self.started,
            state: self.state,
            topics: self.topics,
            sent: std::mem::take(&mut self.sent),
            ..Self::new(self.number)
        };
    }

    fn request(&self, catalog: &TestTopics) -> Heartbeat {
        let all = self.epoch == 0 || self.unsure;
        let mut heartbeat = plain_heartbeat(self.id().as_str(), self.epoch);
        heartbeat.instance_id =
            self.is_static().then(|| InstanceId::from(format!("i{}", self.number).as_str()));
        if all || self.resubscribes {
            let named = NAMES.iter().enumerate().filter(|(bit, _)| self.topics & 1 << bit != 0);
            heartbeat.topics = Some(named.map(|(_, topic)| name(topic)).collect());
            heartbeat.pattern = Some(match self.topics & 8 {
                0 => Pattern::None,
                _ => Pattern::Resolved { text: name(".*"), topics: catalog.0.keys().cloned().collect() },
            });
        }
        if all {
            heartbeat.rebalance_timeout = Some(REBALANCE);
        }
        if all || self.confirms {
            heartbeat.owned = Some(self.has.iter().copied().collect());
        }
        heartbeat
    }

    /// Handles an answer.
    fn hear(&mut self, answer: Answer) {
        self.missed = 0;
        match answer {
            Ok(accepted) => {
                self.epoch = accepted.member_epoch.0;
                self.confirms = false;
                self.unsure = false;
                self.resubscribes = false;
                if let Some(assignment) = accepted.assignment {
                    self.has.extend(assignment.iter());
                    self.told = Some(assignment);
                }
            }
            Err(
                Refusal::FencedEpoch { .. } | Refusal::UnknownMember { .. } | Refusal::UnknownInstance { .. },
            ) => {
                self.begin_anew();
            }
            Err(Refusal::UnreleasedInstance { .. } | Refusal::FencedInstance { .. }) => {
                self.begin_anew();
                self.state = ClientState::Ended;
            }
            Err(other) => panic!("{other}"),
        }
    }
}

impl Model {
    fn new(assignment_interval: Duration) -> Self {
        let settings = ConsumerSettings { session_timeout: SESSION, assignment_interval, ..prompt() };
        let clients = (0..CLIENTS).map(Client::new).collect();
        Self { fixture: Fixture::new(settings), clients, heard: BTreeMap::new(), next_topic: 10 }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Heartbeat(client, delivery) => self.send_heartbeat(client, delivery),
            Event::Adopt(client) => self.adopt(client),
            Event::Subscribe(client, topics) => {
                self.clients[client].topics = topics;
                self.clients[client].resubscribes = true;
            }
            Event::Leave(client) => self.leave(client, MemberEpoch::LEAVES),
            Event::LeaveForNow(client) if client >= FIRST_STATIC => {
                self.leave(client, MemberEpoch::LEAVES_FOR_NOW);
            }
            Event::Vanish(client) | Event::LeaveForNow(client) => self.end(client),
            Event::Start(client) => self.start(client),
            Event::Repeat(client, nth) => self.repeat(client, nth),
            Event::Pass(seconds) => self.pass(s(seconds)),
            Event::PutTopic(topic, partitions) => self.put_topic(NAMES[topic], partitions),
            Event::DeleteTopic(topic) => {
                self.fixture.catalog.0.remove(NAMES[topic]);
                self.topics_changed();
            }
            Event::Restart => self.restart(),
        }
        self.check();
    }

    /// Checks that no two clients own the same partition.
    fn check(&self) {
        let mut all = BTreeMap::new();
        for client in &self.clients {
            for partition in &client.has {
                let other = all.insert(*partition, client.number);
                assert_eq!(other, None, "{partition:?} is also owned by {}", client.number);
            }
        }
    }

    fn start(&mut self, client: usize) {
        let client = &mut self.clients[client];
        if client.state == ClientState::Ended {
            client.begin_anew();
            client.started += 1;
            client.state = ClientState::Runs;
            client.sent.clear();
        }
    }

    fn end(&mut self, client: usize) {
        self.clients[client].begin_anew();
        self.clients[client].state = ClientState::Ended;
    }

    fn send_heartbeat(&mut self, client: usize, delivery: Delivery) {
        self.start(client);
        let request = self.clients[client].request(&self.fixture.catalog);
        // A joining static member is refused if it has not left, and then stops. So its answer must not get
        // lost.
        let fragile = self.clients[client].is_static() && request.member_epoch == MemberEpoch::JOINS;
        let delivery = if fragile { Delivery::Whole } else { delivery };
        if delivery == Delivery::RequestLost {
            self.clients[client].unsure = true;
            return;
        }
        let answer = self.send(&request);
        let missed = self.clients[client].missed;
        let joined =
            request.member_epoch != MemberEpoch::JOINS && self.heard.contains_key(&request.member_id);
        if let (Err(refusal), true) = (&answer, joined) {
            assert!(missed > 1, "{request:?} of a member that missed {missed} answers: {refusal}");
        }
        if request.owned.is_none() {
            self.clients[client].sent.push(request);
        }
        if delivery == Delivery::AnswerLost {
            self.clients[client].missed += 1;
            self.clients[client].unsure = true;
        } else {
            self.clients[client].hear(answer);
        }
    }

    /// Delivers a heartbeat that was delayed for long. Its client had given up on it and does not know the
    /// outcome.
    fn repeat(&mut self, client: usize, nth: usize) {
        let client = &self.clients[client];
        let Some(old) = client.sent.get(nth % client.sent.len().max(1)).cloned() else { return };
        if self.send(&old).is_ok() {
            let id = old.member_id;
            let sender =
                self.clients.iter_mut().find(|client| client.state == ClientState::Runs && client.id() == id);
            if let Some(client) = sender {
                client.missed += 1;
                client.unsure = true;
            }
        }
    }

    fn adopt(&mut self, client: usize) {
        let client = &mut self.clients[client];
        if let Some(told) = client.told.take() {
            client.has = told.iter().collect();
            client.confirms = true;
        }
    }

    fn leave(&mut self, client: usize, epoch: MemberEpoch) {
        if self.clients[client].state == ClientState::Runs {
            let request = self.clients[client].request(&self.fixture.catalog);
            // The client ends, whatever the answer.
            self.send(&Heartbeat { member_epoch: epoch, ..request }).ok();
        }
        self.end(client);
    }

    fn send(&mut self, request: &Heartbeat) -> Answer {
        let now = self.fixture.now;
        let epoch = request.member_epoch;
        let effects = self.fixture.step(|group, catalog| group.heartbeat(Token(1), request, catalog, now));
        self.note(&effects.changes, false);
        let (_, answer) = effects.answers.into_iter().next().unwrap();
        if answer.is_ok() && epoch >= MemberEpoch::JOINS {
            let heard = self.heard.entry(request.member_id.clone());
            heard.or_insert(MemberTimes { last: now, must_revoke: None }).last = now;
        }
        answer
    }

    fn pass(&mut self, time: Duration) {
        // Call `tick` at each deadline, as a timer does.
        let end = self.fixture.now + time;
        while let Some(deadline) = self.fixture.group.next_deadline().filter(|deadline| *deadline <= end) {
            let wait = deadline.saturating_sub(self.fixture.now);
            let changes = self.fixture.pass(wait);
            self.note(&changes, true);
            self.check();
        }
        self.fixture.now = end;
    }

    fn put_topic(&mut self, topic: &str, partitions: u32) {
        let before = self.fixture.catalog.topic(topic);
        let id = match before {
            Some(info) if info.partitions <= partitions => info.id.0[0],
            _ => {
                self.next_topic = self.next_topic.wrapping_add(1).max(10);
                self.next_topic
            }
        };
        self.fixture.catalog.put(topic, id, partitions);
        self.topics_changed();
    }

    fn topics_changed(&mut self) {
        let now = self.fixture.now;
        let all = self.fixture.catalog.0.keys().cloned().collect();
        let resolved = [(name(".*"), all)];
        let effects = self.fixture.step(|group, catalog| group.patterns_resolved(resolved, catalog, now));
        self.note(&effects.changes, false);
    }

    fn restart(&mut self) {
        self.fixture.restart();
        let now = self.fixture.now;
        for heard in self.heard.values_mut() {
            *heard = MemberTimes { last: now, must_revoke: heard.must_revoke.map(|_| now) };
        }
        // All sessions start again, and there is no earlier deadline.
        let begun = self.fixture.group.members.values().all(|member| member.session_ends == now + SESSION);
        assert!(begun, "a session did not start again");
        self.topics_changed();
    }

    /// Checks which members are removed. A timeout may only remove members that were silent for a session or
    /// did not revoke their partitions in time.
    fn note(&mut self, changes: &[Change], expelled: bool) {
        let now = self.fixture.now;
        for change in changes {
            match change {
                Change::MemberRemoved(id) => {
                    let heard = self.heard.remove(id);
                    let silent = heard.is_some_and(|heard| now >= heard.last + SESSION);
                    let slow = heard
                        .and_then(|heard| heard.must_revoke)
                        .is_some_and(|since| now >= since + REBALANCE);
                    assert!(!expelled || silent || slow, "{id} was expelled: {heard:?} at {now:?}");
                    // It must not use any partition after that.
                    for client in &mut self.clients {
                        if expelled && client.id() == *id {
                            client.has.clear();
                            client.told = None;
                        }
                    }
                }
                Change::Current(id) => {
                    let Some(row) = self.fixture.stored.currents.get(id) else { continue };
                    let revokes = row.state == MemberState::UnrevokedPartitions
                        && row.epoch != MemberEpoch::LEAVES_FOR_NOW;
                    let heard =
                        self.heard.entry(id.clone()).or_insert(MemberTimes { last: now, must_revoke: None });
                    heard.must_revoke = revokes.then_some(now);
                }
                _ => {}
            }
        }
    }

    /// Lets all clients behave well for a while.
    fn calm_down(&mut self) {
        for _ in 0..30 {
            for client in 0..CLIENTS {
                if self.clients[client].state == ClientState::Runs {
                    self.happen(Event::Adopt(client));
                    self.happen(Event::Heartbeat(client, Delivery::Whole));
                    self.happen(Event::Adopt(client));
                    self.happen(Event::Heartbeat(client, Delivery::Whole));
                }
            }
            self.happen(Event::Pass(5));
        }
        let running: Vec<_> =
            self.clients.iter().filter(|client| client.state == ClientState::Runs).collect();
        let group = &self.fixture.group;
        let state = if running.is_empty() { GroupState::Empty } else { GroupState::Stable };
        assert_eq!(group.state(), state, "{:?}", group.describe(&self.fixture.catalog));
        let mut wanted = BTreeSet::new();
        for client in &running {
            let id = client.id();
            assert_eq!(client.epoch, group.assignment_epoch().0);
            assert_eq!(client.has, self.fixture.target(id.as_str()).iter().collect(), "{id}");
            let names = NAMES.iter().enumerate().filter(|(bit, _)| client.topics & (8 | 1 << bit) != 0);
            for info in names.filter_map(|(_, topic)| self.fixture.catalog.topic(topic)) {
                wanted.extend((0..info.partitions).map(|n| at(info.id.0[0], n as i32)));
            }
        }
        let had: BTreeSet<_> = running.iter().flat_map(|client| client.has.iter().copied()).collect();
        assert_eq!(had, wanted);
    }
}

fn event() -> impl Strategy<Value = Event> {
    let client = 0..CLIENTS;
    let delivery = prop_oneof![
        6 => Just(Delivery::Whole),
        1 => Just(Delivery::RequestLost),
        1 => Just(Delivery::AnswerLost),
    ];
    prop_oneof![
        30 => (client.clone(), delivery).prop_map(|(client, delivery)| Event::Heartbeat(client, delivery)),
        20 => client.clone().prop_map(Event::Adopt),
        3 => (client.clone(), 0..16_u8).prop_map(|(client, topics)| Event::Subscribe(client, topics)),
        2 => client.clone().prop_map(Event::Leave),
        2 => (FIRST_STATIC..CLIENTS).prop_map(Event::LeaveForNow),
        1 => client.clone().prop_map(Event::Vanish),
        3 => client.clone().prop_map(Event::Start),
        3 => (client, 0..8_usize).prop_map(|(client, nth)| Event::Repeat(client, nth)),
        6 => prop_oneof![Just(0), Just(1), 2..20_u64, Just(46)].prop_map(Event::Pass),
        2 => (0..NAMES.len(), 1..9_u32).prop_map(|(topic, partitions)| Event::PutTopic(topic, partitions)),
        1 => (0..NAMES.len()).prop_map(Event::DeleteTopic),
        2 => Just(Event::Restart),
    ]
}

fn cases() -> u32 {
    std::env::var("OTTLA_GROUP_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(20)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases()))]

    #[test]
    fn partitions_have_one_owner_and_groups_settle(
        interval in prop_oneof![Just(0), Just(1), Just(15)],
        events in prop::collection::vec(event(), 1..120),
    ) {
        let mut model = Model::new(s(interval));
        for event in events {
            model.happen(event);
        }
        model.calm_down();
    }
}
