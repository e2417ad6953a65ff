//! Well-behaved members are never removed, whatever the other members do.
//!
//! A well-behaved member sends heartbeats. When told to, it joins or syncs again within a few seconds: at
//! most half of its session timeout, because a join that changes nothing does not count as a heartbeat. The
//! other members join and vanish, leave, change their protocols, or lead without assigning anything. The test
//! checks that a well-behaved member is at most told to join again. After a restart it may also learn that
//! its generation or its membership was not stored and is lost. Once the other members are gone, all
//! well-behaved members are in one stable generation.

use proptest::prelude::*;

use super::{model::cases, *};

/// A well-behaved member.
#[derive(Debug)]
struct WellBehaved {
    name: &'static str,
    instance: Option<&'static str>,
    /// How long it takes to react.
    lag: Duration,
    id: Option<String>,
    generation: Generation,
    stage: Stage,
    /// Whether a restart may have lost its state. Cleared when a join sent after `last_before_restart` is
    /// answered.
    is_forgiven: bool,
    last_before_restart: Token,
}

#[derive(Debug)]
enum Stage {
    /// It joins at this time.
    Joins(Duration),
    /// It waits for the answer to its join.
    Joining(Token),
    /// It syncs at this time. The leader has the ids of all members.
    Syncs(Duration, Vec<MemberId>),
    /// It waits for the answer to its sync.
    Syncing(Token),
    /// It processes records.
    Works,
}

/// The action of the other members in one second.
#[derive(Clone, Debug)]
enum Disturbance {
    Nothing,
    Join { other: usize, session_secs: u64, rebalance_secs: u64, requires_member_id: bool },
    JoinAgain { other: usize, metadata: u8 },
    Sync { other: usize },
    Heartbeat { other: usize },
    Leave { other: usize },
    Restart,
}

const OTHERS: usize = 3;

fn disturbance() -> impl Strategy<Value = Disturbance> {
    let other = 0..OTHERS;
    prop_oneof![
        40 => Just(Disturbance::Nothing),
        3 => (other.clone(), 6u64..60, 0u64..100, any::<bool>()).prop_map(
            |(other, session_secs, rebalance_secs, requires_member_id)|
                Disturbance::Join { other, session_secs, rebalance_secs, requires_member_id }
        ),
        3 => (other.clone(), any::<u8>()).prop_map(|(other, metadata)| Disturbance::JoinAgain { other, metadata }),
        3 => other.clone().prop_map(|other| Disturbance::Sync { other }),
        5 => other.clone().prop_map(|other| Disturbance::Heartbeat { other }),
        1 => other.prop_map(|other| Disturbance::Leave { other }),
        1 => Just(Disturbance::Restart),
    ]
}

struct Simulation {
    fixture: Fixture,
    well_behaved: Vec<WellBehaved>,
    others: [Option<String>; OTHERS],
    fresh: u64,
}

impl Simulation {
    fn new(lags: [u64; 3]) -> Self {
        let names = [("d0", None), ("d1", None), ("d2", Some("instance"))];
        let well_behaved = names.into_iter().zip(lags).map(|((name, instance), lag)| WellBehaved {
            name,
            instance,
            lag: secs(lag),
            id: None,
            generation: Generation(-1),
            stage: Stage::Joins(secs(1000 + lag)),
            is_forgiven: false,
            last_before_restart: Token(0),
        });
        Self {
            fixture: Fixture::new(),
            well_behaved: well_behaved.collect(),
            others: [const { None }; OTHERS],
            fresh: 0,
        }
    }

    fn fresh_id(&mut self, name: &str) -> String {
        self.fresh += 1;
        format!("{name}-{}", self.fresh)
    }

    /// Simulates one second.
    fn second(&mut self, disturbance: &Disturbance) {
        self.disturbance(disturbance);
        for number in 0..self.well_behaved.len() {
            self.act(number);
        }
        self.fixture.pass(secs(1));
        self.fixture.answers.retain(|token, _| {
            self.well_behaved.iter().any(|own| match own.stage {
                Stage::Joining(waits) | Stage::Syncing(waits) => waits == *token,
                _ => false,
            })
        });
    }

    fn disturbance(&mut self, disturbance: &Disturbance) {
        match *disturbance {
            Disturbance::Nothing => {}
            Disturbance::Join { other, session_secs, rebalance_secs, requires_member_id } => {
                let id = self.fresh_id("other");
                let joining = Joining {
                    session_timeout: secs(session_secs),
                    rebalance_timeout: secs(rebalance_secs),
                    requires_member_id,
                    ..new(&id)
                };
                self.fixture.join(joining);
                self.others[other] = Some(id);
            }
            Disturbance::JoinAgain { other, metadata } => {
                if let Some(id) = &self.others[other] {
                    let own = protocols(&[("range", &metadata.to_string()), ("sticky", "")]);
                    self.fixture.join(Joining { protocols: own, ..known(id) });
                }
            }
            Disturbance::Sync { other } => {
                if let Some(id) = &self.others[other] {
                    self.fixture.sync(id, &[]);
                }
            }
            Disturbance::Heartbeat { other } => {
                if let Some(id) = &self.others[other] {
                    let _ = self.fixture.heartbeat(id);
                }
            }
            Disturbance::Leave { other } => {
                if let Some(id) = &self.others[other] {
                    self.fixture.leave(&[id]);
                }
            }
            Disturbance::Restart => self.restart(),
        }
    }

    fn restart(&mut self) {
        let effects = self.fixture.group.close();
        self.fixture.take(effects);
        let settings = self.fixture.group.settings.clone();
        let now = self.fixture.now;
        let group = match self.fixture.stored.last().cloned() {
            None => ClassicGroup::new(settings),
            Some(stored) => ClassicGroup::restore(stored, settings, now).unwrap().0,
        };
        self.fixture.group = group;
        for own in &mut self.well_behaved {
            own.is_forgiven = true;
            own.last_before_restart = Token(self.fixture.requests);
        }
    }

    /// Performs the next action of a well-behaved member.
    fn act(&mut self, number: usize) {
        let now = self.fixture.now;
        match &self.well_behaved[number].stage {
            Stage::Joins(at) if *at <= now => self.join(number),
            Stage::Syncs(at, roster) if *at <= now => {
                let roster: Vec<_> = roster.iter().map(|id| (id.as_str(), "work")).collect();
                let own = &self.well_behaved[number];
                let id = own.id.clone().expect("an id");
                let claim = Claim { member_id: &id, instance_id: own.instance, generation: own.generation };
                let syncing = Syncing { claim, protocol_type: None, protocol: None, assignments: &[] };
                let token = self.fixture.sync_as(syncing, &roster);
                self.well_behaved[number].stage = Stage::Syncing(token);
            }
            Stage::Joins(_) => {}
            // In a generation it sends heartbeats, whatever else it waits for.
            Stage::Works | Stage::Syncs(..) => self.heartbeat(number),
            Stage::Joining(token) | Stage::Syncing(token) => {
                if let Some(answer) = self.fixture.answers.remove(token) {
                    self.hear(number, answer);
                }
            }
        }
    }

    fn join(&mut self, number: usize) {
        let fresh_id = self.fresh_id(self.well_behaved[number].name);
        let own = &self.well_behaved[number];
        let joining = Joining {
            member_id: own.id.as_deref().map(MemberId::from),
            instance_id: own.instance.map(InstanceId::from),
            requires_member_id: true,
            protocols: protocols(&[("range", own.name), ("sticky", "")]),
            ..new(&fresh_id)
        };
        let token = self.fixture.join(joining);
        self.well_behaved[number].stage = Stage::Joining(token);
    }

    fn heartbeat(&mut self, number: usize) {
        let own = &self.well_behaved[number];
        let id = own.id.clone().expect("an id");
        let claim = Claim { member_id: &id, instance_id: own.instance, generation: own.generation };
        if let Err(refusal) = self.fixture.group.heartbeat(&claim, self.fixture.now) {
            self.hear(number, Answer::Refused(refusal));
        }
    }

    fn hear(&mut self, number: usize, answer: Answer) {
        let own = &mut self.well_behaved[number];
        let later = self.fixture.now + own.lag;
        own.stage = match answer {
            Answer::Joined(joined) => {
                let is_since_restart =
                    matches!(own.stage, Stage::Joining(token) if token > own.last_before_restart);
                own.is_forgiven &= !is_since_restart;
                own.id = Some(joined.member_id.to_string());
                own.generation = joined.generation;
                Stage::Syncs(later, joined.members.into_iter().map(|member| member.member_id).collect())
            }
            Answer::Synced(_) => Stage::Works,
            Answer::Refused(Refusal::MemberIdRequired(id)) => {
                own.id = Some(id.to_string());
                Stage::Joins(self.fixture.now)
            }
            Answer::Refused(Refusal::RebalanceInProgress | Refusal::NotCoordinator) => Stage::Joins(later),
            Answer::Refused(Refusal::IllegalGeneration) if own.is_forgiven => Stage::Joins(later),
            Answer::Refused(Refusal::UnknownMember) if own.is_forgiven => {
                own.id = None;
                Stage::Joins(later)
            }
            answer => panic!("{own:?} got {answer:?}"),
        };
    }

    /// Checks that the well-behaved members are in one stable generation after all others are gone.
    fn check_settled(&mut self) {
        assert_eq!(self.fixture.group.state(), GroupState::Stable);
        let mut ids: Vec<_> = self.well_behaved.iter().map(|own| own.id.clone().expect("an id")).collect();
        ids.sort();
        assert_eq!(self.fixture.ids(), ids);
        for own in &self.well_behaved {
            assert!(matches!(own.stage, Stage::Works), "{own:?}");
            assert_eq!(own.generation, self.fixture.group.generation());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases().div_ceil(2), ..ProptestConfig::default() })]

    #[test]
    fn well_behaved_members_are_never_removed(
        lags in [0u64..6, 0u64..6, 0u64..6],
        all in prop::collection::vec(disturbance(), 0..300),
    ) {
        let mut simulation = Simulation::new(lags);
        for disturbance in &all {
            simulation.second(disturbance);
        }
        for _ in 0..600 {
            simulation.second(&Disturbance::Nothing);
        }
        simulation.check_settled();
    }
}
