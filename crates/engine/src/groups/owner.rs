//! The task that handles timeouts, changed topics, results from the store, and requests that could not run
//! directly on the caller's task.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use ottla_storage::BoxFuture;
use tokio::{sync::mpsc, task::JoinHandle, time::sleep};

use super::{
    error::GroupError,
    expiry::{delete_offsets_of_gone_topics, sweep},
    group::Group,
    handle::{Groups, WeakGroups},
    operation_context::{OperationContext, OwnerEvent},
    pending_writes::complete_in_order,
    settings::GroupSettings,
    shared_table::{Job, SharedTable},
    table::Table,
};
use crate::{broker::Broker, cluster::ShardWatch};

/// How many groups are read at a time at startup.
const LOAD_PAGE: usize = 1000;
/// The longest sleep. It limits how late a deadline is noticed if the clock jumps.
const SLEEP_MAX: Duration = Duration::from_millis(500);
/// The minimum time between two resolutions of regular expressions after topics have changed.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(1);
/// How many requests run before timeouts and events are checked.
const JOBS_AT_ONCE: usize = 64;

/// The owner of all groups.
pub struct Owner {
    jobs: mpsc::UnboundedReceiver<Job>,
    events: mpsc::UnboundedReceiver<OwnerEvent>,
    shared: Arc<SharedTable>,
    settings: GroupSettings,
    /// When regular expressions must be resolved again.
    resolve_at: Option<Duration>,
    resolved_at: Option<Duration>,
    is_resolving: bool,
    /// When to check for expired offsets next. `None` while a check is running.
    sweep_at: Option<Duration>,
    /// For the check for expired offsets, which must not keep the owner running.
    weak: WeakGroups,
    /// Completes pending writes.
    writes: JoinHandle<()>,
    to_owner: mpsc::UnboundedSender<OwnerEvent>,
}

impl Owner {
    /// Loads the groups of a broker that have members. Returns their owner and a handle to them.
    ///
    /// # Errors
    /// If the store fails, or if the stored state of a group cannot be read.
    pub fn load(
        broker: Arc<Broker>,
        settings: GroupSettings,
    ) -> BoxFuture<Result<(Self, Groups), GroupError>> {
        Box::pin(Self::load_groups(broker, settings))
    }

    async fn load_groups(broker: Arc<Broker>, settings: GroupSettings) -> Result<(Self, Groups), GroupError> {
        let (to_jobs, jobs) = mpsc::unbounded_channel();
        let (to_owner, events) = mpsc::unbounded_channel();
        let (to_writes, writes) = mpsc::unbounded_channel();
        let context = OperationContext::new(broker.clone(), settings.clone(), to_writes, to_owner.clone());
        let mut table = Table::new(context);
        delete_offsets_of_gone_topics(&broker).await?;
        // In a cluster, groups come with their shards.
        if broker.cluster().is_none() {
            load_all(&broker, &mut table).await?;
        }
        let sweep_at = Some(broker.clock().monotonic().saturating_add(settings.expiry_interval));
        let shared = Arc::new(SharedTable::new(broker, table));
        let groups = Groups::new(to_jobs, shared.clone());
        let mut owner = Self {
            jobs,
            events,
            shared,
            resolve_at: None,
            resolved_at: None,
            is_resolving: false,
            sweep_at,
            weak: groups.downgrade(),
            writes: tokio::spawn(complete_in_order(writes)),
            to_owner,
            settings,
        };
        // Topics may have been created or deleted since the groups were stored.
        owner.topics_changed();
        Ok((owner, groups))
    }

    /// Limits how many groups without members stay in memory.
    #[cfg(test)]
    pub(super) fn keep_memberless(&mut self, most: usize) {
        self.shared.lock().keep_memberless(most);
    }

    /// Serves requests until all handles are gone, then finishes pending changes.
    pub fn run(self) -> BoxFuture<()> {
        Box::pin(self.serve())
    }

    async fn serve(mut self) {
        let mut topics = self.shared.broker.topic_changes();
        let mut shards = ShardWatch::new(&self.shared.broker);
        loop {
            let sleep = sleep(self.until_next());
            tokio::select! {
                biased;
                () = shards.changed() => {
                    self.shared.lock().drop_moved();
                    self.adopt_gained(&mut shards);
                }
                Ok(()) = topics.changed() => {
                    self.topics_changed();
                    self.adopt_gained(&mut shards);
                }
                Some(event) = self.events.recv() => self.handle_event(event),
                job = self.jobs.recv() => match job {
                    Some(job) => self.take_all(job),
                    None => break,
                },
                () = sleep => {}
            }
            self.run_due();
        }
        // All handles are gone, so this is the last reference to the groups. Dropping it closes the
        // channel of pending writes, and the task that completes them ends after the last one.
        drop(self.shared);
        let _ = self.writes.await;
    }

    /// How long the owner can sleep if no request comes.
    fn until_next(&self) -> Duration {
        let of_groups = self.shared.lock().next();
        let next = [of_groups, self.resolution_due(), self.sweep_at].into_iter().flatten().min();
        next.map_or(SLEEP_MAX, |at| at.saturating_sub(self.now()).min(SLEEP_MAX))
    }

    fn now(&self) -> Duration {
        self.shared.broker.clock().monotonic()
    }

    /// When regular expressions are due to be resolved, unless this is already running.
    fn resolution_due(&self) -> Option<Duration> {
        self.resolve_at.filter(|_| !self.is_resolving)
    }

    fn take_all(&mut self, first: Job) {
        self.shared.take(first);
        for _ in 1..JOBS_AT_ONCE {
            let Ok(job) = self.jobs.try_recv() else { return };
            self.shared.take(job);
        }
    }

    fn handle_event(&mut self, event: OwnerEvent) {
        let mut table = self.shared.lock();
        match event {
            OwnerEvent::Loaded(id, loaded) => table.loaded(&id, loaded.map_err(GroupError::from)),
            OwnerEvent::Written(id, result) => table.written(&id, result.is_ok()),
            OwnerEvent::Resolved(resolved) => {
                table.queue_topic_change(&Arc::new(resolved), Group::has_patterns);
                drop(table);
                self.is_resolving = false;
                self.resolved_at = Some(self.now());
            }
            OwnerEvent::SubscriberChanged => {
                drop(table);
                self.resolve_soon();
            }
            OwnerEvent::Adopted => {
                drop(table);
                self.topics_changed();
            }
            OwnerEvent::Granted(piece) => table.granted(piece),
            OwnerEvent::Swept => {
                drop(table);
                self.sweep_at = Some(self.now().saturating_add(self.settings.expiry_interval));
            }
        }
    }

    fn resolve_soon(&mut self) {
        let earliest = self.resolved_at.map(|at| at.saturating_add(RESOLVE_INTERVAL)).unwrap_or_default();
        self.resolve_at = Some(self.now().max(earliest));
    }

    /// Handles changes to topics, or to who may see them.
    fn topics_changed(&mut self) {
        self.resolve_soon();
        self.shared.lock().queue_topic_change(&Arc::default(), Group::watches_topics);
    }

    /// Runs everything that is due.
    fn run_due(&mut self) {
        let now = self.now();
        if self.resolution_due().is_some_and(|at| at <= now) {
            self.resolve_at = None;
            self.resolve_patterns();
        }
        if self.sweep_at.is_some_and(|at| at <= now) {
            self.sweep_at = None;
            self.sweep();
        }
        let mut table = self.shared.lock();
        table.run_due();
        table.apply_topic_changes();
    }

    /// Starts to resolve the regular expressions of all groups.
    fn resolve_patterns(&mut self) {
        let texts = self.shared.lock().patterns();
        if texts.is_empty() {
            return;
        }
        self.is_resolving = true;
        let SharedTable { resolver, broker, .. } = &*self.shared;
        let (resolver, broker, to_owner) = (resolver.clone(), broker.clone(), self.to_owner.clone());
        tokio::spawn(async move {
            let resolved = resolver.resolve_all(&broker, texts.into_iter().collect()).await;
            let _ = to_owner.send(OwnerEvent::Resolved(resolved));
        });
    }

    /// Starts to load the groups with members in gained shards, so that their time-outs run.
    fn adopt_gained(&self, shards: &mut ShardWatch) {
        let Some(is_gained) = shards.gained(&self.shared.broker) else { return };
        let (weak, to_owner) = (self.weak.clone(), self.to_owner.clone());
        tokio::spawn(async move {
            if let Err(error) = load_some(&weak, is_gained).await {
                weak.broker().notices().failed("loading groups", &error);
            }
            let _ = to_owner.send(OwnerEvent::Adopted);
        });
    }

    fn sweep(&self) {
        let (weak, to_owner) = (self.weak.clone(), self.to_owner.clone());
        let (broker, retention) = (self.shared.broker.clone(), self.settings.offsets_retention);
        tokio::spawn(async move {
            if let Err(error) = sweep(&weak, retention).await {
                broker.notices().failed("deleting expired offsets", &error);
            }
            let _ = to_owner.send(OwnerEvent::Swept);
        });
    }
}

impl std::fmt::Debug for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Owner").finish_non_exhaustive()
    }
}

/// Loads the wanted groups that have members, as a request to each would.
async fn load_some(groups: &WeakGroups, is_wanted: impl Fn(&str) -> bool) -> Result<(), GroupError> {
    let mut last: Option<Arc<str>> = None;
    loop {
        let page = groups.broker().storage().groups().list_groups(last.as_deref(), LOAD_PAGE).await?;
        let (Some(end), Some(groups)) = (page.last(), groups.upgrade()) else { return Ok(()) };
        last = Some(end.id.clone());
        let wanted = page.iter().filter(|group| group.has_members && is_wanted(&group.id));
        join_all(Vec::from_iter(wanted.map(|group| groups.load(&group.id)))).await;
    }
}

async fn load_all(broker: &Broker, table: &mut Table) -> Result<(), GroupError> {
    let mut last: Option<Arc<str>> = None;
    loop {
        let page = broker.storage().groups().load_groups(last.as_deref(), LOAD_PAGE).await?;
        let Some(end) = page.last() else { return Ok(()) };
        last = Some(end.row.id.clone());
        for stored in page {
            table.restore(&stored)?;
        }
    }
}
