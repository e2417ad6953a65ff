//! Computes target assignments. The members' numbers of active tasks differ by at most one, and as few as possible move. A task
//! that moves prefers a process that has its state. Each standby is in another process.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::{Member, Role, Task, Tasks, Topology};

/// Returns the targets in the order of `members`. `counts` has the number of tasks of each subtopology.
pub(super) fn assign(
    members: &[&Member],
    topology: &Topology,
    counts: &[u32],
    standbys: usize,
) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let tasks = counts
        .iter()
        .enumerate()
        .flat_map(|(subtopology, count)| (0..*count).map(move |partition| Task { subtopology, partition }));
    let is_stateful =
        |task: &Task| topology.subtopology_of(*task).is_some_and(|it| !it.changelogs.is_empty());
    let mut placement = Placement::new(members);
    placement.place_active(tasks.clone().collect());
    placement.place_standbys(&Vec::from_iter(tasks.filter(is_stateful)), standbys);
    placement.targets
}

/// Orders members by their number of tasks. With equal numbers, the processes take turns.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    tasks: usize,
    place_in_process: usize,
    process: usize,
    member: usize,
}

struct Placement<'a> {
    members: &'a [&'a Member],
    targets: Vec<Tasks>,
    loads: Vec<Load>,
    by_process: Vec<BTreeSet<Load>>,
    /// The least loaded member of each process.
    lightest: BTreeSet<Load>,
    in_process: HashSet<(usize, Task)>,
}

impl<'a> Placement<'a> {
    fn new(members: &'a [&'a Member]) -> Self {
        let (mut numbers, mut by_process, mut loads) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (member, it) in members.iter().enumerate() {
            let process = *numbers.entry(&it.row.process).or_insert(by_process.len());
            by_process.resize(numbers.len(), BTreeSet::new());
            let load = Load { tasks: 0, place_in_process: by_process[process].len(), process, member };
            by_process[process].insert(load);
            loads.push(load);
        }
        let lightest = by_process.iter().filter_map(BTreeSet::first).copied().collect();
        Self {
            members,
            targets: vec![Tasks::new(); members.len()],
            loads,
            by_process,
            lightest,
            in_process: HashSet::new(),
        }
    }

    fn place_active(&mut self, mut open: BTreeSet<Task>) {
        let (share, mut spare) = (open.len() / self.members.len(), open.len() % self.members.len());
        let mut offer = |placement: &mut Self, load: Load, task| {
            if load.tasks < share + spare.min(1) && open.remove(&task) {
                spare -= usize::from(load.tasks == share);
                placement.give(load, task, Role::Active);
            }
        };
        for (task, member) in self.earlier(Role::Active) {
            offer(self, self.loads[member], task);
        }
        for (task, member) in self.earlier(Role::Standby).into_iter().chain(self.on_disk()) {
            let load = self.loads[member];
            offer(self, load, task);
            offer(self, self.by_process[load.process].first().copied().unwrap_or(load), task);
        }
        for task in open {
            self.give_to_lightest(task, Role::Active);
        }
    }

    fn place_standbys(&mut self, stateful: &[Task], wanted: usize) {
        let each = wanted.min(self.by_process.len() - 1);
        let share = (self.in_process.len() + stateful.len() * each).div_ceil(self.members.len());
        let mut open = BTreeMap::from_iter(stateful.iter().map(|task| (*task, each)));
        for (task, member) in
            [self.earlier(Role::Standby), self.earlier(Role::Active), self.on_disk()].concat()
        {
            let load = self.loads[member];
            if let Some(left @ 1..) = open.get_mut(&task)
                && load.tasks < share
                && !self.in_process.contains(&(load.process, task))
            {
                *left -= 1;
                self.give(load, task, Role::Standby);
            }
        }
        for (task, left) in open {
            (0..left).for_each(|_| self.give_to_lightest(task, Role::Standby));
        }
    }

    /// The previous targets with their members. They are sorted by partition, so that a member that keeps only some of its
    /// tasks keeps a part of each subtopology.
    fn earlier(&self, role: Role) -> Vec<(Task, usize)> {
        let mut tasks = Vec::new();
        for (member, it) in self.members.iter().enumerate() {
            tasks.extend(
                it.row.target.iter().filter(|(_, own)| **own == role).map(|(task, _)| (*task, member)),
            );
        }
        tasks.sort_by_key(|(task, _)| task.partition);
        tasks
    }

    /// The tasks for which members have reported state, the most advanced first.
    fn on_disk(&self) -> Vec<(Task, usize)> {
        let members = self.members.iter().enumerate();
        let reported = members
            .flat_map(|(member, it)| it.offsets.iter().map(move |(task, offset)| (*offset, *task, member)));
        BTreeSet::from_iter(reported).into_iter().rev().map(|(_, task, member)| (task, member)).collect()
    }

    fn give_to_lightest(&mut self, task: Task, role: Role) {
        if let Some(load) = self.lightest.iter().find(|it| !self.in_process.contains(&(it.process, task))) {
            self.give(*load, task, role);
        }
    }

    fn give(&mut self, load: Load, task: Task, role: Role) {
        let process = &mut self.by_process[load.process];
        self.loads[load.member].tasks += 1;
        process.remove(&load);
        process.insert(self.loads[load.member]);
        self.lightest.remove(&load);
        self.lightest.extend(process.first());
        self.in_process.insert((load.process, task));
        self.targets[load.member].insert(task, role);
    }
}
