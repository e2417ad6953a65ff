//! A member, and its steps towards its target: it first revokes the tasks that it loses, and then gets those that are free.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::topology::{Task, entry_bytes};
use crate::{InstanceId, MemberEpoch};

/// Approximately how many bytes a task takes in one map or set.
pub(super) const TASK_BYTES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Active,
    /// The member only keeps a copy of the task's state.
    Standby,
}

pub type Tasks = BTreeMap<Task, Role>;

/// The address at which a process answers interactive queries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Endpoint {
    pub host: Arc<str>,
    pub port: u16,
}

/// The data that the members of every kind of group have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Client {
    pub instance_id: Option<InstanceId>,
    pub id: Arc<str>,
    pub host: Arc<str>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRow {
    pub process: Arc<str>,
    pub rack: Option<Arc<str>>,
    pub endpoint: Option<Endpoint>,
    pub tags: BTreeMap<Arc<str>, Arc<str>>,
    pub target: Tasks,
    pub(super) rebalance_timeout_ms: u32,
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) held: BTreeMap<Task, Holding>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Holding {
    pub(super) role: Role,
    /// The epoch in which the member got the task in this role.
    pub(super) since: i32,
    /// Whether the member must give it up.
    pub(super) revoking: bool,
}

/// Only `client` and `row` are stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub client: Client,
    pub row: MemberRow,
    /// The positions in the changelogs that the member has reported.
    pub offsets: BTreeMap<Task, i64>,
    pub end_offsets: BTreeMap<Task, i64>,
    pub(super) session_ends: Duration,
    pub(super) revoke_by: Option<Duration>,
    /// Whether it has had an answer since it joined, or since the group was loaded.
    pub(super) was_answered: bool,
}

/// The tasks that the members of a group hold.
#[derive(Debug, Default)]
pub(super) struct Holders {
    active: BTreeSet<Task>,
    in_process: BTreeSet<(Task, Arc<str>)>,
}

impl MemberRow {
    /// The tasks that it may run now.
    pub fn assigned(&self) -> Tasks {
        self.held.iter().filter(|(_, it)| !it.revoking).map(|(task, it)| (*task, it.role)).collect()
    }

    /// Whether it is a static member that has left for now. It then has a target, but holds nothing.
    pub(super) fn is_away(&self) -> bool {
        self.epoch == MemberEpoch::LEAVES_FOR_NOW.0
    }

    pub(super) fn is_revoking(&self) -> bool {
        self.held.values().any(|it| it.revoking)
    }

    /// Changes whenever its endpoint gets other tasks.
    pub(super) fn endpoint_hash(&self) -> u32 {
        let Some(endpoint) = &self.endpoint else { return 0 };
        let mut hasher = DefaultHasher::new();
        (endpoint, self.assigned()).hash(&mut hasher);
        hasher.finish() as u32
    }
}

impl Member {
    /// Takes the steps that are possible now. `owned` has the tasks that the heartbeat reports.
    pub(super) fn reconcile(&mut self, epoch: i32, owned: Option<&Tasks>, others: &Holders, now: Duration) {
        if !self.release_revoked(owned, now) {
            return;
        }
        for (task, holding) in &mut self.row.held {
            // A standby stays until it becomes active, so that a store in memory keeps its contents.
            holding.revoking = self
                .row
                .target
                .get(task)
                .is_none_or(|role| (holding.role, *role) == (Role::Active, Role::Standby));
        }
        if !self.release_revoked(owned, now) {
            return;
        }
        let row = &mut self.row;
        if row.epoch != epoch {
            row.previous_epoch = row.epoch;
            row.epoch = epoch;
        }
        for (&task, &role) in &row.target {
            if row.held.get(&task).is_none_or(|it| it.role != role)
                && others.is_free(task, role, &row.process)
            {
                row.held.insert(task, Holding { role, since: epoch, revoking: false });
            }
        }
    }

    /// Returns whether the member has nothing left to revoke.
    fn release_revoked(&mut self, owned: Option<&Tasks>, now: Duration) -> bool {
        if self
            .row
            .held
            .iter()
            .any(|(task, it)| it.revoking && owned.is_none_or(|owned| owned.contains_key(task)))
        {
            self.revoke_by.get_or_insert(now + Duration::from_millis(self.row.rebalance_timeout_ms.into()));
            return false;
        }
        self.row.held.retain(|_, it| !it.revoking);
        self.revoke_by = None;
        true
    }

    pub(super) fn deadline(&self) -> Duration {
        self.revoke_by.map_or(self.session_ends, |at| at.min(self.session_ends))
    }

    pub(super) fn held_bytes(&self) -> usize {
        let Self { client, row, .. } = self;
        let tags = row.tags.iter().flat_map(|(name, value)| [name, value]);
        let texts = tags
            .chain([&client.id, &client.host, &row.process])
            .chain(&row.rack)
            .chain(row.endpoint.iter().map(|it| &it.host));
        let texts = texts.map(|it| &**it).chain(client.instance_id.iter().map(InstanceId::as_str));
        let tasks = row.target.len() + 3 * row.held.len() + self.offsets.len() + self.end_offsets.len();
        2 * size_of::<Self>() + texts.map(entry_bytes).sum::<usize>() + tasks * TASK_BYTES
    }
}

impl Holders {
    pub(super) fn add(&mut self, member: &MemberRow) {
        for (task, holding) in &member.held {
            self.in_process.insert((*task, member.process.clone()));
            self.active.extend((holding.role == Role::Active).then_some(*task));
        }
    }

    pub(super) fn remove(&mut self, member: &MemberRow) {
        for (task, holding) in &member.held {
            self.in_process.remove(&(*task, member.process.clone()));
            if holding.role == Role::Active {
                self.active.remove(task);
            }
        }
    }

    fn is_free(&self, task: Task, role: Role, process: &Arc<str>) -> bool {
        !self.in_process.contains(&(task, process.clone()))
            && (role == Role::Standby || !self.active.contains(&task))
    }
}
