//! Computes target assignments. The members' numbers of active tasks differ by at most one, and so do those of their stateful
//! tasks. The processes take turns in getting the larger numbers. Within these rules tasks stay where they are, and a task
//! that moves prefers a process that has its state.
//!
//! Each standby is in another process. The standbys for one process are spread over the others, because each of those can take
//! only its part of the tasks when that process fails.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    iter,
};

use super::{Member, Role, Task, Tasks, Topology};

/// How many of the least loaded processes compete for a standby. This bounds the time in large groups.
const CANDIDATES_MAX: usize = 16;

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
    let (stateful, stateless): (BTreeSet<_>, _) = tasks.partition(is_stateful);
    placement.place_active(stateful);
    let spread = Spread::of(&placement, standbys);
    placement.place_active(stateless);
    placement.place_standbys(spread);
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

/// Counts the standbys that each process has for each other one.
struct Spread {
    /// The number of standbys of each task.
    each: usize,
    /// The process in which each stateful task is active.
    owners: BTreeMap<Task, usize>,
    /// The numbers of members and of stateful tasks, by process.
    sizes: Vec<(usize, usize)>,
    members: usize,
    /// By owner and holder.
    held: HashMap<(usize, usize), usize>,
}

impl Spread {
    /// `placement` must have only the stateful active tasks.
    fn of(placement: &Placement<'_>, wanted: usize) -> Self {
        let size = |loads: &BTreeSet<Load>| (loads.len(), loads.iter().map(|it| it.tasks).sum());
        Self {
            each: wanted.min(placement.by_process.len() - 1),
            owners: placement.in_process.iter().map(|&(process, task)| (task, process)).collect(),
            sizes: placement.by_process.iter().map(size).collect(),
            members: placement.members.len(),
            held: HashMap::new(),
        }
    }

    /// How much of its part of the standbys for the task's owner a process has, in percent.
    fn percent(&self, task: Task, holder: usize) -> usize {
        let owner = self.owners[&task];
        let (members, tasks) = self.sizes[owner];
        let held = self.held.get(&(owner, holder)).unwrap_or(&0);
        100 * held * (self.members - members) / (tasks * self.each * self.sizes[holder].0)
    }

    fn add(&mut self, task: Task, holder: usize) {
        *self.held.entry((self.owners[&task], holder)).or_default() += 1;
    }
}

impl<'a> Placement<'a> {
    fn new(members: &'a [&'a Member]) -> Self {
        let mut numbers = BTreeMap::new();
        let mut by_process = Vec::new();
        let mut loads = Vec::new();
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
        let share = (self.in_process.len() + open.len()) / self.members.len();
        let running = self.earlier(Role::Active);
        let with_state = [self.earlier(Role::Standby), self.on_disk()].concat();
        let mut spare = self.spare_tasks(&open, &running, &with_state);
        let mut offer = |placement: &mut Self, load: Load, task| {
            if load.tasks < share + spare[load.process].min(1) && open.remove(&task) {
                spare[load.process] -= usize::from(load.tasks == share);
                placement.give(load, task, Role::Active);
            }
        };
        for &(task, member) in &running {
            offer(self, self.loads[member], task);
        }
        for (task, member) in running.into_iter().chain(with_state) {
            let load = self.loads[member];
            offer(self, load, task);
            offer(self, self.by_process[load.process].first().copied().unwrap_or(load), task);
        }
        let mut with_spare =
            spare.into_iter().enumerate().flat_map(|(process, count)| iter::repeat_n(process, count));
        for task in open {
            let below_share = self.lightest.first().filter(|it| it.tasks < share);
            if let Some(&load) = below_share.or_else(|| self.by_process[with_spare.next()?].first()) {
                self.give(load, task, Role::Active);
            }
        }
    }

    /// Divides the tasks that are left when all members have the same number. Returns how many each process still gets.
    fn spare_tasks(
        &self,
        open: &BTreeSet<Task>,
        running: &[(Task, usize)],
        with_state: &[(Task, usize)],
    ) -> Vec<usize> {
        let total = self.in_process.len() + open.len();
        let share = total / self.members.len();
        // How many tasks each process would have if none moved, and if it also took the free ones whose state it has.
        let mut counts =
            Vec::from_iter(self.by_process.iter().map(|it| it.iter().map(|it| it.tasks).sum::<usize>()));
        let mut free = open.clone();
        let [kept, warm] = [running, with_state].map(|claims| {
            for (task, member) in claims {
                counts[self.loads[*member].process] += usize::from(free.remove(task));
            }
            counts.clone()
        });
        let mut turns = Vec::new();
        for (process, loads) in self.by_process.iter().enumerate() {
            for (turn, _) in loads.iter().rev().enumerate().filter(|(_, it)| it.tasks <= share) {
                let before = share * loads.len() + turn;
                turns.push((turn, kept[process] <= before, warm[process] <= before, process));
            }
        }
        turns.sort();
        let given = self.members.len() - turns.len();
        let mut spare = vec![0; self.by_process.len()];
        for (.., process) in turns.into_iter().take(total % self.members.len() - given) {
            spare[process] += 1;
        }
        spare
    }

    fn place_standbys(&mut self, mut spread: Spread) {
        let share = (self.in_process.len() + spread.owners.len() * spread.each).div_ceil(self.members.len());
        let mut open = BTreeMap::from_iter(spread.owners.keys().map(|task| (*task, spread.each)));
        let mut with_state = HashSet::new();
        for (task, member) in
            [self.earlier(Role::Standby), self.earlier(Role::Active), self.on_disk()].concat()
        {
            let load = self.loads[member];
            with_state.insert((load.process, task));
            if let Some(left @ 1..) = open.get_mut(&task)
                && load.tasks < share
                && !self.in_process.contains(&(load.process, task))
                && spread.percent(task, load.process) < 100
            {
                *left -= 1;
                spread.add(task, load.process);
                self.give(load, task, Role::Standby);
            }
        }
        for task in open.into_iter().flat_map(|(task, left)| iter::repeat_n(task, left)) {
            let candidates = self.lightest.iter().filter(|it| !self.in_process.contains(&(it.process, task)));
            let best = candidates.take(CANDIDATES_MAX).min_by_key(|it| {
                let percent = spread.percent(task, it.process);
                (it.tasks.max(share - 1), percent >= 100, !with_state.contains(&(it.process, task)), percent)
            });
            if let Some(&load) = best {
                spread.add(task, load.process);
                self.give(load, task, Role::Standby);
            }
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
