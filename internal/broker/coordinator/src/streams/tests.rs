//! Tests of plans and assignments, and a model of members that lose answers, crash and return.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ottla_records::TopicId;

use super::{plan::Plan, *};
use crate::{
    MemberEpoch, MemberId,
    consumer::{self, CommitVia, TopicInfo, Topics},
};

const SETTINGS: StreamsSettings = StreamsSettings {
    session_timeout: Duration::from_secs(45),
    heartbeat_interval: Duration::from_secs(5),
    initial_delay: Duration::ZERO,
    assignment_interval: Duration::ZERO,
    standbys: 1,
    max_size: 100,
    epoch_min: 0,
};

struct Existing(Vec<(&'static str, u32)>);

impl Topics for Existing {
    fn topic(&self, name: &str) -> Option<TopicInfo> {
        self.0.iter().find(|it| it.0 == name).map(|it| TopicInfo { id: TopicId([1; 16]), partitions: it.1 })
    }

    fn name(&self, _: TopicId) -> Option<Arc<str>> {
        None
    }
}

fn names(text: &str) -> BTreeSet<Arc<str>> {
    text.split_whitespace().map(Arc::from).collect()
}

/// Each row has the sources, repartition sources, sinks, changelogs and joined topics of a subtopology.
fn topology(rows: &[[&str; 5]]) -> Topology {
    let internal = |text| names(text).into_iter().map(|name| (name, InternalTopic::default())).collect();
    let subtopologies = rows.iter().enumerate().map(|(id, row)| Subtopology {
        id: id.to_string().into(),
        sources: names(row[0]),
        repartition_sources: internal(row[1]),
        repartition_sinks: names(row[2]),
        changelogs: internal(row[3]),
        copartitioned: [names(row[4])].into(),
    });
    Topology { epoch: 0, subtopologies: subtopologies.collect() }
}

#[test]
fn partition_counts_follow_writers_and_joins_even_in_a_cycle() {
    let foreign_key = topology(&[
        ["a", "reply", "ask", "log", "a reply"],
        ["b", "ask", "reply next", "b", "b ask"],
        ["", "next", "", "", ""],
    ]);
    assert_eq!(foreign_key.check(), Ok(()));
    let plan = Plan::of(&foreign_key, &Existing(vec![("a", 4), ("b", 6)]));
    let Some(Status::MissingInternal(missing)) = plan.obstacle else { panic!("{plan:?}") };
    let missing = Vec::from_iter(missing.iter().map(|(name, it)| (&**name, it.partitions.unwrap())));
    assert_eq!(missing, [("ask", 6), ("log", 4), ("next", 6), ("reply", 4)]);
    assert_eq!(plan.tasks, [4, 6, 6]);
}

#[test]
fn an_existing_repartition_topic_keeps_its_count_unless_it_is_joined() {
    let join_and_count = topology(&[
        ["table", "keyed", "grouped", "", "table keyed"],
        ["stream", "", "keyed", "", ""],
        ["", "grouped", "", "log", ""],
    ]);
    let plan = |internal: &[(&'static str, u32)]| {
        Plan::of(&join_and_count, &Existing([&[("table", 2), ("stream", 8)][..], internal].concat()))
    };
    let moved_from_kafka = plan(&[("keyed", 2), ("grouped", 2), ("log", 2)]);
    assert_eq!((moved_from_kafka.obstacle, moved_from_kafka.tasks), (None, vec![2, 8, 2]));
    for created_so_far in [&[][..], &[("keyed", 2)], &[("keyed", 2), ("log", 8)], &[("grouped", 8)]] {
        assert_eq!(plan(created_so_far).tasks, [2, 8, 8]);
    }
    assert!(matches!(plan(&[("keyed", 8)]).obstacle, Some(Status::WronglyPartitioned(_))));
}

#[test]
fn unusable_topics_and_topologies_are_named() {
    let obstacle = |topics| Plan::of(&topology(&[["a b", "", "", "log", "a b"]]), &Existing(topics)).obstacle;
    let wrong = |text: &str| Some(Status::WronglyPartitioned(text.into()));
    assert_eq!(obstacle(vec![("a", 2)]), Some(Status::MissingSources(vec!["b".into()])));
    assert_eq!(
        obstacle(vec![("a", 2), ("b", 3)]),
        wrong("the topics b and a are joined, but have 3 and 2 partitions")
    );
    assert_eq!(
        obstacle(vec![("a", 2), ("b", 2), ("log", 1)]),
        wrong("the internal topic log has 1 partitions, but needs 2")
    );
    assert_eq!(
        topology(&[["", "r", "r", "", ""]]).check().unwrap_err(),
        "no source topic leads to the repartition topic r"
    );
    assert_eq!(topology(&[["a", "", "", "", ""]; 2]).check().unwrap_err(), "topic a is read twice");
}

/// A member's own view.
#[derive(Default)]
struct Thread {
    epoch: i32,
    running: Tasks,
    /// An assignment that it has received, and not yet followed.
    told: Option<Tasks>,
}

/// Thread `n` belongs to process `n % 3`.
struct Application {
    group: StreamsGroup,
    topics: Existing,
    threads: BTreeMap<usize, Thread>,
    stored: (crate::GroupEpoch, GroupRow, BTreeMap<MemberId, Member>),
    now: Duration,
}

fn id(number: usize) -> MemberId {
    number.to_string().as_str().into()
}

fn heartbeat(number: usize, epoch: i32, running: &Tasks) -> Heartbeat {
    Heartbeat {
        member_id: id(number),
        member_epoch: MemberEpoch(epoch),
        client: Client { instance_id: Some(id(number).as_str().into()), ..Client::default() },
        rack: None,
        rebalance_timeout_ms: Some(20_000),
        topology: (epoch == 0).then(|| topology(&[["a", "", "", "", ""], ["b", "", "", "log", ""]]).into()),
        owned: Some(
            running
                .iter()
                .map(|(it, role)| (it.subtopology.to_string().into(), *role, vec![it.partition as i32]))
                .collect(),
        ),
        process: Some((number % 3).to_string().into()),
        endpoint: None,
        endpoints_version: 0,
        tags: None,
        offsets: None,
        end_offsets: None,
        shuts_down: false,
    }
}

impl Application {
    fn stable(threads: usize) -> Self {
        let topics = Existing(vec![("a", 6), ("b", 6), ("log", 6)]);
        let threads = (0..threads).map(|number| (number, Thread::default())).collect();
        let mut it = Self {
            group: StreamsGroup::new(SETTINGS),
            topics,
            threads,
            stored: Default::default(),
            now: Duration::ZERO,
        };
        it.settle();
        it
    }

    fn send(&mut self, heartbeat: &Heartbeat) -> Result<Accepted, Refusal> {
        self.group.heartbeat(heartbeat, &self.topics, self.now)
    }

    /// A slow thread has started its new tasks, but still runs those that it must revoke.
    fn beat(&mut self, number: usize, is_slow: bool, is_lost: bool) {
        let mut thread = self.threads.remove(&number).unwrap_or_default();
        if let Some(told) = thread.told.take_if(|_| !is_slow) {
            thread.running = told;
        }
        match self.send(&heartbeat(number, thread.epoch, &thread.running)) {
            _ if is_lost => {}
            Ok(answer) => {
                thread.running.extend(answer.assignment.iter().flatten());
                thread.epoch = answer.member_epoch.0;
                thread.told = answer.assignment.or(thread.told);
            }
            Err(Refusal::Member(consumer::Refusal::FencedEpoch { .. })) => thread = Thread::default(),
            Err(other) => panic!("{other}"),
        }
        self.threads.insert(number, thread);
        self.check();
    }

    fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.group.tick(&self.topics, self.now);
        assert!(self.group.next_deadline().is_none_or(|at| at > self.now));
        self.threads.retain(|number, _| self.group.members().contains_key(&id(*number)));
    }

    fn settle(&mut self) {
        for number in Vec::from_iter(self.threads.keys().copied()).repeat(7) {
            self.beat(number, false, false);
        }
        assert_eq!(self.group.state(), GroupState::Stable);
    }

    fn tasks(&self, role: Role) -> BTreeSet<(Task, usize)> {
        let all =
            self.threads.iter().flat_map(|(number, it)| it.running.iter().map(move |task| (task, *number)));
        all.filter(|((_, own), _)| **own == role).map(|((task, _), number)| (*task, number)).collect()
    }

    /// Checks the invariants on the tasks that really run, and stores the reported changes.
    fn check(&mut self) {
        let active = self.tasks(Role::Active);
        let mut owned = BTreeSet::new();
        let mut held = BTreeSet::new();
        assert!(active.iter().all(|(task, _)| owned.insert(*task)), "a task has two owners");
        assert!(
            active.union(&self.tasks(Role::Standby)).all(|(task, number)| held.insert((*task, number % 3))),
            "a process holds a task twice"
        );
        let changed = self.group.take_changed();
        if changed.group {
            (self.stored.0, self.stored.1) = (self.group.epoch(), self.group.row().clone());
        }
        for id in changed.members {
            self.stored.2.remove(&id);
            self.stored.2.extend(self.group.members().get(&id).map(|it| (id.clone(), it.clone())));
        }
        assert_eq!((self.stored.0, &self.stored.1), (self.group.epoch(), self.group.row()));
        assert!(self.stored.2.values().map(|it| &it.row).eq(self.group.members().values().map(|it| &it.row)));
    }

    fn restart(&mut self) {
        let (epoch, row, members) = self.stored.clone();
        let members = members.into_iter().map(|(id, it)| (id, it.client, it.row)).collect();
        self.group = StreamsGroup::restore(epoch, row, members, self.group.settings, self.now);
    }
}

#[test]
fn no_task_has_two_owners_and_no_process_holds_a_task_twice() {
    for seed in 0..std::env::var("OTTLA_GROUP_CASES").map_or(20_u64, |it| it.parse().unwrap()) {
        println!("seed {seed}");
        let mut state = seed;
        let mut below = |end: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % end
        };
        let mut app = Application::stable(1);
        app.group.settings.assignment_interval = Duration::from_secs(seed % 2);
        for _ in 0..200 {
            let number = below(7);
            match below(30) {
                0 => drop(app.threads.remove(&number)),
                epoch @ (1 | 2) if app.threads.remove(&number).is_some() => {
                    drop(app.send(&heartbeat(number, -(epoch as i32), &Tasks::new())).unwrap())
                }
                3 => app.restart(),
                4 => app.group.force_rebalance(),
                5 => app.group.settings.standbys = below(4),
                6 => {
                    (app.topics.0[0].1, app.topics.0[2].1) = (1 + below(9) as u32, [5, 6, 6][below(3)]);
                    app.group.topics_changed(&app.topics, app.now, |_| true);
                }
                7..=10 => app.pass(below(12) as u64),
                _ => app.beat(number, below(3) == 0, below(6) == 0),
            }
            app.check();
        }
        app.group.settings.assignment_interval = Duration::ZERO;
        app.topics.0[2].1 = 6;
        app.restart();
        (0..7).for_each(|number| app.beat(number, false, false));
        app.settle();
        let total = app.topics.0[0].1 as usize + 6;
        assert_eq!(
            (app.tasks(Role::Active).len(), app.tasks(Role::Standby).len()),
            (total, 6 * app.group.settings.standbys.min(2))
        );
        for number in 0..7 {
            assert!(
                (total / 7..=total.div_ceil(7))
                    .contains(&app.tasks(Role::Active).iter().filter(|it| it.1 == number).count())
            );
        }
    }
}

#[test]
fn few_tasks_move_and_standbys_take_over() {
    let mut app = Application::stable(2);
    let before = app.tasks(Role::Active);
    app.beat(2, false, false);
    app.settle();
    assert_eq!(app.tasks(Role::Active).difference(&before).count(), 4);
    let with_state = &app.tasks(Role::Active) | &app.tasks(Role::Standby);
    app.threads.remove(&0);
    app.send(&heartbeat(0, -1, &Tasks::new())).unwrap();
    app.settle();
    assert!(app.tasks(Role::Active).difference(&with_state).all(|(task, _)| task.subtopology == 0));
}

#[test]
fn an_older_epoch_may_commit_only_for_tasks_that_stayed() {
    let mut app = Application::stable(2);
    let old = MemberEpoch(app.threads[&0].epoch);
    let kept = app.tasks(Role::Active);
    app.threads.remove(&1);
    app.send(&heartbeat(1, -1, &Tasks::new())).unwrap();
    app.settle();
    for (task, owner) in kept {
        let topic = ["a", "b"][task.subtopology].into();
        let outcome =
            app.group.may_commit(&id(0), old, CommitVia::Transaction, [(&topic, task.partition)].into_iter());
        assert_eq!(outcome.is_ok(), owner == 0, "{task:?}");
    }
}

#[test]
fn a_static_member_returns_to_its_tasks_and_fences_its_predecessor() {
    let mut app = Application::stable(2);
    let epoch = app.group.epoch();
    let none = Tasks::new();
    let successor = Heartbeat { member_id: "new".into(), ..heartbeat(0, 0, &none) };
    assert!(matches!(
        app.send(&successor),
        Err(Refusal::Member(consumer::Refusal::UnreleasedInstance { .. }))
    ));
    app.send(&heartbeat(0, -2, &none)).unwrap();
    assert_eq!(app.send(&successor).unwrap().assignment.unwrap(), app.threads[&0].running);
    assert_eq!(app.group.epoch(), epoch);
    assert!(matches!(
        app.send(&heartbeat(0, epoch.0, &none)),
        Err(Refusal::Member(consumer::Refusal::FencedInstance { .. }))
    ));
}

#[test]
fn a_shutdown_ends_when_all_static_members_have_left() {
    let mut app = Application::stable(2);
    let none = Tasks::new();
    app.send(&Heartbeat { shuts_down: true, ..heartbeat(0, -2, &none) }).unwrap();
    assert_eq!(app.send(&heartbeat(0, 0, &none)).unwrap().statuses, [Status::Shutdown("0".into())]);
    for number in 0..2 {
        app.send(&heartbeat(number, -2, &none)).unwrap();
    }
    app.check();
    assert_eq!(app.send(&heartbeat(0, 0, &none)).unwrap().statuses, []);
    app.check();
}

#[test]
fn members_that_do_not_revoke_or_fall_silent_are_removed() {
    let mut app = Application::stable(1);
    app.beat(1, false, false);
    for seconds in [19, 1] {
        app.beat(0, true, false);
        assert_eq!(app.threads[&0].running.len(), 12);
        app.pass(seconds);
    }
    assert!(app.threads.keys().eq([&1]));
    app.pass(25);
    assert_eq!(app.group.state(), GroupState::Empty);
}

#[test]
fn tasks_count_against_memory_before_they_are_assigned() {
    let topics = Existing(vec![("a", 1000), ("b", 1), ("log", 1)]);
    let mut group = StreamsGroup::new(StreamsSettings { initial_delay: Duration::from_secs(3), ..SETTINGS });
    let join = heartbeat(0, 0, &Tasks::new());
    let bytes = StreamsGroup::assigned_bytes(&[1001]);
    assert!(group.growth_by(&join, &topics) > bytes);
    assert_eq!(group.heartbeat(&join, &topics, Duration::ZERO).unwrap().assignment, Some(Tasks::new()));
    assert!(group.held_bytes() > bytes);
    group.tick(&topics, SETTINGS.session_timeout);
    assert!(group.held_bytes() < bytes / 10);
}

#[test]
fn the_old_tasks_run_while_those_of_new_partitions_wait_for_memory() {
    let mut app = Application::stable(1);
    app.topics.0[0].1 += 4;
    app.group.topics_changed(&app.topics, app.now, |_| false);
    app.settle();
    assert_eq!(app.tasks(Role::Active).len(), 12);
    let unchanged = heartbeat(0, app.threads[&0].epoch, &app.threads[&0].running);
    assert_eq!(app.send(&unchanged).unwrap().statuses, [], "a status would pause the old tasks");
    app.group.reserve_tasks(&app.topics, |bytes| bytes == StreamsGroup::assigned_bytes(&[4]));
    app.settle();
    assert_eq!(app.tasks(Role::Active).len(), 16);
}

#[test]
fn only_members_without_tasks_hear_that_an_assignment_is_delayed() {
    let mut app = Application::stable(1);
    app.group = StreamsGroup::new(StreamsSettings {
        initial_delay: Duration::from_secs(3),
        assignment_interval: Duration::from_secs(1),
        ..SETTINGS
    });
    let beat = |app: &mut Application, number, epoch| {
        let answer = app.send(&heartbeat(number, epoch, &Tasks::new())).unwrap();
        (answer.member_epoch.0, answer.statuses)
    };
    let (first, statuses) = beat(&mut app, 0, 0);
    assert_eq!(statuses, [Status::Delayed]);
    app.pass(3);
    let (first, statuses) = beat(&mut app, 0, first);
    assert_eq!(statuses, []);
    let (second, statuses) = beat(&mut app, 1, 0);
    assert_eq!((statuses, beat(&mut app, 0, first).1), (vec![Status::Delayed], vec![]));
    app.pass(1);
    assert_eq!(beat(&mut app, 1, second).1, []);
}

#[test]
fn one_task_stands_for_all_that_a_member_was_never_given() {
    let app = Application::stable(1);
    let owned = Some(vec![("0".into(), Role::Active, (0..1000).rev().collect())]);
    let kept = app.group.owned(&Heartbeat { owned, ..heartbeat(0, 1, &Tasks::new()) }).unwrap();
    assert_eq!(Vec::from_iter(kept.keys().map(|it| it.partition)), [0, 1, 2, 3, 4, 5, 999]);
}

/// Adds a process with this number of threads.
fn add_process(members: &mut Vec<Member>, threads: usize) {
    let row = MemberRow { process: members.len().to_string().into(), ..MemberRow::default() };
    members.extend(vec![Member { row, ..Member::default() }; threads]);
}

/// Assigns stateless and stateful tasks with one standby. Returns the tasks of each process.
fn reassign(members: &mut [Member], counts: [u32; 2]) -> Vec<Tasks> {
    let topology = topology(&[["a", "", "", "", ""], ["b", "", "", "log", ""]]);
    let targets = assignor::assign(&Vec::from_iter(&*members), &topology, &counts, 1);
    members.iter_mut().zip(targets).for_each(|(member, target)| member.row.target = target);
    let processes = members.chunk_by(|one, next| one.row.process == next.row.process);
    processes.map(|it| it.iter().flat_map(|it| it.row.target.clone()).collect()).collect()
}

fn active(tasks: &Tasks) -> Vec<Task> {
    tasks.iter().filter(|(_, role)| **role == Role::Active).map(|(task, _)| *task).collect()
}

#[test]
fn each_new_process_gets_its_part_of_all_tasks_and_of_the_stateful_ones() {
    for (threads, counts) in [(4, [0, 4]), (4, [0, 12]), (4, [4, 4]), (2, [6, 6]), (3, [1, 7]), (1, [17, 3])]
    {
        let mut members = Vec::new();
        for processes in 1..=6 {
            add_process(&mut members, threads);
            let tasks = Vec::from_iter(reassign(&mut members, counts).iter().map(active));
            let is_part =
                |own: usize, all: u32| (all / processes..=all.div_ceil(processes)).contains(&(own as u32));
            for own in &tasks {
                let stateful = own.iter().filter(|it| it.subtopology == 1).count();
                assert!(
                    is_part(own.len(), counts[0] + counts[1]) && is_part(stateful, counts[1]),
                    "{tasks:?}"
                );
            }
            assert_eq!(tasks.concat().len() as u32, counts[0] + counts[1]);
            assert_eq!(Vec::from_iter(reassign(&mut members, counts).iter().map(active)), tasks);
        }
    }
}

#[test]
fn the_tasks_of_a_failed_process_go_to_their_standbys() {
    for (processes, threads, tasks) in [(3, 2, 12), (4, 1, 12), (6, 1, 30), (6, 2, 6), (4, 4, 24)] {
        for starts_together in [true, false] {
            let mut members = Vec::new();
            for _ in 0..processes {
                add_process(&mut members, threads);
                if !starts_together {
                    reassign(&mut members, [0, tasks]);
                }
            }
            let before = reassign(&mut members, [0, tasks]);
            for (before, after) in before[1..].iter().zip(reassign(&mut members[threads..], [0, tasks])) {
                assert!(
                    active(&after).iter().all(|it| before.contains_key(it)),
                    "{processes} processes, {tasks} tasks"
                );
            }
        }
    }
}
