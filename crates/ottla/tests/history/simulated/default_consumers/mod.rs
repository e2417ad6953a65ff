//! Consumers with `auto.offset.reset=latest` meet changes of topics, lost records, restarts, long stops and killed brokers. Each
//! group must get every record that still exists and is younger than the group, and no older one. All have the same client id.
//!
//! The steps avoid the cases in which the broker promises nothing:
//!
//! | case | how the steps avoid it |
//! |---|---|
//! | a quiet partition without a proof of the group's start | A new group commits a record in each topic while the others are idle. |
//! | a broker that dies during a start or a reset | Brokers die between the polls of members. |
//! | a topic that is missing for more than a day | Days pass only while all topics exist. |

mod admin;
mod brokers;
mod connections;
mod member;
mod membership;

use std::{collections::BTreeSet, thread, time::Duration};

use ottla_simulator::simulate;
use ottla_storage::Clock;

use self::{
    admin::Admin,
    brokers::Brokers,
    member::{Group, Library, Member},
    membership::Protocol,
};
use super::start_log;
use crate::history::run::Dice;

const TOPICS: [&str; 3] = ["orders", "payments", "visits"];
const GROUPS: [(&str, Library, Protocol); 7] = [
    ("librdkafka-waiting", Library::Librdkafka, Protocol::Classic),
    ("librdkafka-classic", Library::Librdkafka, Protocol::Classic),
    ("librdkafka-consumer", Library::Librdkafka, Protocol::Consumer),
    ("java-classic", Library::Java, Protocol::Classic),
    ("java-consumer", Library::Java, Protocol::Consumer),
    ("node", Library::KafkaJs, Protocol::Classic),
    ("go", Library::Sarama, Protocol::Classic),
];
/// A later deletion could hide a skip, so each round ends with a check.
const ROUNDS: usize = 4;
/// The steps of a round, and how often each occurs.
const STEPS: [(Step, usize); 12] = [
    (Step::Write, 8),
    (Step::StartMember, 6),
    (Step::StopMembers, 3),
    (Step::KillMembers, 3),
    (Step::AddPartition, 2),
    (Step::DeleteRecords, 3),
    (Step::DeleteTopic, 1),
    (Step::CreateTopic, 1),
    (Step::RecreateTopic, 1),
    (Step::PassDays, 1),
    (Step::KillBroker, 1),
    (Step::StartBroker, 1),
];
const MEMBERS_MAX: usize = 2;
/// A tick takes up to this long.
const TICK_MS_MAX: usize = 3000;
/// This many ticks outlast the sessions of killed members several times.
const TICKS_MAX: usize = 200;
/// Killed members are replaced within this time.
const REBALANCE_TIME: Duration = Duration::from_secs(90);
const DAY: Duration = Duration::from_secs(86_400);

#[derive(Clone, Copy, Debug)]
enum Step {
    Write,
    StartMember,
    StopMembers,
    KillMembers,
    AddPartition,
    DeleteRecords,
    DeleteTopic,
    CreateTopic,
    RecreateTopic,
    PassDays,
    KillBroker,
    StartBroker,
}

/// A group with its running members.
struct Application {
    group: Group,
    members: Vec<Member>,
    /// The number of the first record that is younger than the group. `None` before its first member.
    first_record: Option<u64>,
}

struct Run<'a> {
    dice: &'a Dice,
    applications: Vec<Application>,
    admin: Admin,
    brokers: Brokers,
}

#[test]
fn one_broker_delivers_each_record_that_exists() {
    simulate(5, |seed| run(seed, Brokers::one));
}

#[test]
fn a_cluster_delivers_each_record_that_exists() {
    simulate(5, |seed| run(seed, Brokers::cluster));
}

fn run(seed: u64, start: fn(&Dice) -> Brokers) {
    start_log();
    let dice = &Dice::new(seed);
    let application = |(id, library, protocol)| {
        let mut topics = TOPICS.to_vec();
        topics.remove(dice.below(topics.len()));
        Application {
            group: Group::new(id, library, protocol, topics),
            members: Vec::new(),
            first_record: None,
        }
    };
    let applications = GROUPS.map(application).into();
    let brokers = start(dice);
    let mut run = Run { dice, applications, admin: Admin::new(), brokers };
    TOPICS[..2].iter().for_each(|topic| run.create(topic));
    // The first group reads only the topic that is missing, so its member waits outside the group.
    run.applications[0].group.topics = TOPICS[2..].into();
    run.start_member(0);
    let mut checked = 0;
    for _ in 0..ROUNDS {
        let mut steps = Vec::from_iter(STEPS.iter().flat_map(|&(step, count)| vec![step; count]));
        while !steps.is_empty() {
            run.take(steps.swap_remove(dice.below(steps.len())));
            (0..dice.below(3)).for_each(|_| run.tick());
        }
        checked += run.check();
    }
    assert!(checked > 0, "no group had to get a record");
    let resets: usize = run.applications.iter().map(|it| it.group.resets).sum();
    println!("{checked} deliveries checked, {resets} resets");
}

impl Run<'_> {
    fn take(&mut self, step: Step) {
        let dice = self.dice;
        let topic = self.dice.pick(&TOPICS);
        let index = self.dice.below(GROUPS.len());
        tracing::info!("step {step:?} with topic {topic} or group {}", GROUPS[index].0);
        match step {
            Step::Write => self.write(topic),
            Step::StartMember => self.start_member(index),
            Step::StopMembers | Step::KillMembers => {
                let Application { group, members, .. } = &mut self.applications[index];
                let staying =
                    if group.has_committed { dice.below(members.len().max(1)) } else { members.len() };
                for member in members.split_off(staying) {
                    if matches!(step, Step::StopMembers) {
                        member.close(group);
                    }
                }
            }
            Step::AddPartition => {
                self.admin.add_partition(&self.brokers, topic);
                self.write(topic);
            }
            Step::DeleteRecords => {
                self.write(topic);
                self.admin.delete_records(&self.brokers, topic, dice);
            }
            Step::DeleteTopic => self.admin.delete(&self.brokers, topic),
            Step::CreateTopic => self.create(topic),
            Step::RecreateTopic => {
                self.admin.delete(&self.brokers, topic);
                self.create(topic);
            }
            Step::PassDays => self.pass_days(dice.pick(&[2, 8, 30])),
            Step::KillBroker => self.brokers.kill(dice),
            Step::StartBroker => self.brokers.start_missing(dice),
        }
    }

    /// Lets a moment pass, in which each member polls once.
    fn tick(&mut self) {
        self.brokers.clock.ahead.advance(self.dice.time(TICK_MS_MAX));
        thread::park_timeout(Duration::from_millis(5));
        let addresses = self.brokers.addresses();
        let now = self.brokers.clock.monotonic();
        for Application { group, members, .. } in &mut self.applications {
            members.iter_mut().for_each(|member| member.poll(group, &addresses, now));
        }
    }

    /// Returns whether the condition has become true.
    fn tick_until(&mut self, is_done: impl Fn(&[Application]) -> bool) -> bool {
        for _ in 0..TICKS_MAX {
            if is_done(&self.applications) {
                return true;
            }
            self.tick();
        }
        false
    }

    /// Some partitions stay quiet.
    fn write(&mut self, topic: &'static str) {
        self.admin.write(
            &self.brokers,
            topic,
            |_| if self.dice.one_in(3) { 0 } else { 1 + self.dice.below(8) },
        );
    }

    fn create(&mut self, topic: &'static str) {
        self.admin.create(&self.brokers, topic, self.dice);
        self.write(topic);
    }

    fn start_member(&mut self, index: usize) {
        if self.applications[index].first_record.is_none() {
            return self.begin_group(index);
        }
        let Application { group, members, .. } = &mut self.applications[index];
        if members.len() < MEMBERS_MAX {
            members.push(Member::new(group, self.dice.seed()));
        }
    }

    /// A group begins when its first member has fetched from all partitions. It then commits in the first partition of each topic.
    fn begin_group(&mut self, index: usize) {
        self.brokers.start_missing(self.dice);
        self.write_to_first_partitions(index);
        self.await_idle();
        // A coordinator takes a topic that it does not know yet for a younger one.
        self.brokers.await_news();
        let Application { group, members, first_record } = &mut self.applications[index];
        members.push(Member::new(group, self.dice.seed()));
        *first_record = Some(self.admin.next_record());
        let has_begun = self.tick_until(|all| all[index].members[0].reads_everything());
        assert!(has_begun, "group {} does not begin", GROUPS[index].0);
        self.write_to_first_partitions(index);
        self.await_idle();
    }

    fn write_to_first_partitions(&mut self, index: usize) {
        for topic in &self.applications[index].group.topics {
            self.admin.write(&self.brokers, topic, |partition| usize::from(partition == 0));
        }
    }

    /// Waits until the sessions of killed members have ended, and the others have read everything.
    fn await_idle(&mut self) {
        let until = self.brokers.clock.monotonic() + REBALANCE_TIME;
        while self.brokers.clock.monotonic() < until {
            self.tick();
        }
        assert!(self.tick_until(|all| all.iter().flat_map(|it| &it.members).all(Member::is_idle)));
    }

    /// The sessions of all members end, and retention deletes the old records of some topics.
    fn pass_days(&mut self, days: u32) {
        TOPICS.iter().for_each(|topic| self.admin.create(&self.brokers, topic, self.dice));
        let may_stop = |it: &Application| it.first_record.is_none() || it.group.has_committed;
        let topics = self.applications.iter().filter(|it| !may_stop(it)).map(|it| it.group.topics[0]);
        for topic in topics {
            self.admin.write(&self.brokers, topic, |partition| usize::from(partition == 0));
        }
        assert!(self.tick_until(|all| all.iter().all(may_stop)), "a group commits nothing");
        self.brokers.await_news();
        // The first sweep after the sessions finds the groups empty, and the second finds them old.
        for time in [DAY, (days - 1) * DAY] {
            self.brokers.pass(time);
        }
    }

    /// Runs all groups until they have their records. Returns the number of these.
    fn check(&mut self) -> usize {
        tracing::info!("check");
        let existing = self.admin.read_all(&self.brokers);
        let is_stopped = |it: &Application| it.first_record.is_some() && it.members.is_empty();
        let stopped = Vec::from_iter((0..GROUPS.len()).filter(|it| is_stopped(&self.applications[*it])));
        stopped.iter().for_each(|index| self.start_member(*index));
        let due = |it: &Application| {
            let is_due = |number| it.first_record.is_some_and(|first| number >= first);
            Vec::from_iter(
                existing.iter().filter(|at| is_due(at.number) && it.group.topics.contains(&at.topic)),
            )
        };
        let skipped = |it: &Application| {
            Vec::from_iter(due(it).into_iter().filter(|at| !it.group.delivered.contains(&at.number)))
        };
        self.tick_until(|all| all.iter().all(|it| skipped(it).is_empty()));
        for it in &self.applications {
            let id = it.group.id;
            let skipped = skipped(it);
            assert!(skipped.is_empty(), "group {id} has skipped {skipped:?}");
            let older = BTreeSet::from_iter(it.group.delivered.range(..it.first_record.unwrap_or(0)));
            assert!(older.is_empty(), "group {id} has got the older records {older:?}");
        }
        for index in stopped {
            let Application { group, members, .. } = &mut self.applications[index];
            members.drain(..).for_each(|member| member.close(group));
        }
        self.applications.iter().map(|it| due(it).len()).sum()
    }
}
