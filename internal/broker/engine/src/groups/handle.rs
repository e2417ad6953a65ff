//! The handle through which protocol adapters use groups, and the requests that list, describe and delete them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use ottla_coordinator::consumer::EmbeddedProtocol;
use ottla_storage::{GroupStore, conditions::Named};
use tokio::sync::oneshot;

use super::{
    description::GroupDescription,
    error::GroupError,
    group::{Group, GroupOverview, forget_all},
    parts::GroupParts,
    patterns::Resolver,
    step::{Requester, Step, StepContext},
    table::{Message, Table, Work},
};
use crate::consumers::StoredGroups;

/// How many groups are read from the store at a time.
const LIST_PAGE: usize = 1000;

/// A handle to the groups of a broker. All its requests fail with a [`GroupError`].
#[derive(Clone)]
pub struct Groups(Arc<Handle>);

struct Handle {
    table: Arc<Table>,
    resolver: Resolver,
    embedded: EmbeddedProtocol,
    reserved_bytes: Arc<AtomicUsize>,
    /// Whether the owner ends when the last clone is dropped.
    stops_owner: bool,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if self.stops_owner {
            self.table.send(Message::Stop);
        }
    }
}

impl std::fmt::Debug for Groups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Groups").finish_non_exhaustive()
    }
}

impl Groups {
    /// All groups that this broker coordinates, sorted by name (ListGroups).
    pub async fn list(&self) -> Result<Vec<GroupOverview>, GroupError> {
        let mut groups = BTreeMap::new();
        let mut stored_groups = StoredGroups::all(self.store(), LIST_PAGE);
        while let Some(listing) = stored_groups.next().await? {
            if self.parts().env.ownership.coordinates(&listing.id) {
                groups.insert(listing.id.clone(), GroupOverview::of(listing));
            }
        }
        groups.extend(self.in_memory().await?.into_iter().map(|group| (group.id.clone(), group)));
        Ok(groups.into_values().collect())
    }

    /// Describes a group if it exists (DescribeGroups, ConsumerGroupDescribe). A group that only has
    /// offsets or interests is described as an empty classic group.
    pub async fn describe(&self, group: &str) -> Result<Option<GroupDescription>, GroupError> {
        let described =
            self.run(group, |group, step| Ok(group.exists().then(|| group.machine.describe(&step.topics()))));
        match described.await? {
            None => Ok(self.store().has_offsets(group).await?.then(GroupDescription::of_offsets_alone)),
            described => Ok(described),
        }
    }

    /// Deletes a group without members, and its offsets (DeleteGroups).
    pub async fn delete(&self, group: &str) -> Result<(), GroupError> {
        self.check_exists(group).await?;
        self.run(group, |group, step| {
            group.delete(step)?;
            // The offsets are deleted first. If a crash leaves a group without offsets, it can be deleted again.
            let store = step.context.parts.env.storage.groups();
            let offsets = match group.is_share_group() {
                true => store.change_queues(vec![forget_all(&group.id)]),
                false => store.delete_offsets_of_group(&group.id),
            };
            step.outcome.earlier_write = Some(offsets);
            Ok(())
        })
        .await?;
        self.parts().env.conditions.forget(&Named::Group(group.into()));
        Ok(())
    }

    /// Makes all members of a group give up their partitions, and assigns them again. Returns whether it has members.
    pub async fn force_rebalance(&self, group: &str) -> Result<bool, GroupError> {
        self.run(group, |group, step| {
            group.machine.force_rebalance(step);
            Ok(group.has_members())
        })
        .await
    }

    /// Waits until the owner has answered. Returns `false` if it has ended.
    pub async fn ping(&self) -> bool {
        let (ping, answer) = oneshot::channel();
        self.table().send(Message::Ping(ping));
        answer.await.is_ok()
    }

    /// How much of the memory for responses the groups have reserved, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.0.reserved_bytes.load(Ordering::Relaxed)
    }

    /// The functions that read the assignments of classic consumers.
    pub fn embedded_protocol(&self) -> EmbeddedProtocol {
        self.0.embedded
    }

    /// Runs work that takes a moment and changes no row of the group. It runs on the caller's thread if the group is
    /// free, because waking the owner costs more than the work itself.
    pub(super) async fn run_short<T: Send + 'static>(
        &self,
        group: &str,
        work: impl FnOnce(&mut Group, &GroupParts) -> Result<T, GroupError> + Send + 'static,
    ) -> Result<T, GroupError> {
        match self.table().run_if_free(group, work) {
            Ok(done) => done,
            Err(work) => self.run(group, |group, step| work(group, &step.context.parts)).await,
        }
    }

    /// Runs work as a step on the owner's task. Returns its result when the step's changes are durable.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        group: &str,
        work: impl FnOnce(&mut Group, &mut Step<'_>) -> Result<T, GroupError> + Send + 'static,
    ) -> Result<T, GroupError> {
        self.ask(group, |group, step, requester| {
            let answer = work(group, step);
            step.reply(requester, answer);
        })
        .await
    }

    /// Like [`run`](Self::run), but the work decides when the request is answered.
    pub(super) async fn ask<T: Send + 'static>(
        &self,
        group: &str,
        work: impl FnOnce(&mut Group, &mut Step<'_>, Requester<T>) + Send + 'static,
    ) -> Result<T, GroupError> {
        let (requester, answer) = oneshot::channel();
        let work: Work = Box::new(move |loaded| match loaded {
            Ok((group, step)) => work(group, step, requester),
            Err(error) => drop(requester.send(Err(error))),
        });
        self.table().enqueue(group, work)?;
        answer.await.unwrap_or(Err(GroupError::Stopping))
    }

    /// The groups in memory, which include all groups with members.
    pub(super) async fn in_memory(&self) -> Result<Vec<GroupOverview>, GroupError> {
        let (requester, answer) = oneshot::channel();
        self.table().send(Message::List(requester));
        answer.await.map_err(|_| GroupError::Stopping)
    }

    /// Checks that the group has state or offsets.
    pub(super) async fn check_exists(&self, group: &str) -> Result<(), GroupError> {
        let has_state = self.run(group, |group, _| Ok(group.exists())).await?;
        if has_state || self.store().has_offsets(group).await? { Ok(()) } else { Err(GroupError::NotFound) }
    }

    /// Returns a handle that keeps the owner running, and one for the owner's own work that does not.
    pub(super) fn pair(table: &Arc<Table>, context: &StepContext) -> [Self; 2] {
        let resolver = Resolver::new();
        let embedded = context.settings.embedded;
        [true, false].map(|stops_owner| {
            let table = table.clone();
            let resolver = resolver.clone();
            let reserved_bytes = context.share.gauge();
            Self(Arc::new(Handle { table, resolver, embedded, reserved_bytes, stops_owner }))
        })
    }

    pub(super) fn table(&self) -> &Table {
        &self.0.table
    }

    pub(super) fn resolver(&self) -> &Resolver {
        &self.0.resolver
    }

    pub(super) fn parts(&self) -> &Arc<GroupParts> {
        &self.0.table.parts
    }

    pub(super) fn store(&self) -> &dyn GroupStore {
        self.parts().env.storage.groups()
    }
}
