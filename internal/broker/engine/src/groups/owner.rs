//! The task that runs all steps of groups: queued requests, timeouts, and changes of topics.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, future::join_all};
use tokio::{sync::mpsc, time::sleep};

use super::{
    error::GroupError,
    expiry::{add_missing_interests, delete_offsets_of_gone_topics, sweep},
    handle::Groups,
    parts::GroupParts,
    scheduler::Scheduler,
    settings::GroupSettings,
    step::{Event, StepContext},
    table::{Message, Table},
};
use crate::{consumers::StoredGroups, metadata::ownership::ShardWatch, services::periodic};

/// How many groups are read at a time.
const LOAD_PAGE: usize = 1000;
/// How many messages are handled before timeouts and events are checked.
const MESSAGES_AT_ONCE: usize = 64;

/// The owner of all groups.
pub struct Owner {
    messages: mpsc::UnboundedReceiver<Message>,
    pub(super) scheduler: Scheduler,
    /// The handle for background work. It does not keep the owner running.
    groups: Groups,
    /// When regular expressions must be resolved again.
    resolve_at: Option<Duration>,
    resolved_at: Option<Duration>,
    is_resolving: bool,
    /// When to check for expired offsets next. `None` while a check is running.
    sweep_at: Option<Duration>,
    expiry_interval: Duration,
}

impl Owner {
    /// Loads the groups of a broker that have members. Returns their owner and a handle to them.
    ///
    /// # Errors
    /// If the store fails, or if the stored state of a group cannot be read.
    pub async fn load(parts: Arc<GroupParts>, settings: GroupSettings) -> Result<(Self, Groups), GroupError> {
        let (to_owner, messages) = mpsc::unbounded_channel();
        let table = Arc::new(Table::new(parts.clone(), to_owner));
        let expiry_interval = settings.expiry_interval;
        let context = StepContext::new(parts.clone(), settings);
        let _ = parts.env.metrics.group_bytes.set(context.share.gauge());
        let [handle, groups] = Groups::pair(&table, &context);
        let mut scheduler = Scheduler::new(table, context);
        delete_offsets_of_gone_topics(&parts).await?;
        // The groups take over the readers that release 0.6 has noted. After a failure, the next review reads the consumer history.
        let _ = parts.env.consumer_history.synchronize().await;
        let deliverer = groups.clone();
        scheduler.context.start(async move { deliverer.deliver_notices().await });
        // Otherwise the groups are loaded when the broker gains their shards.
        if parts.env.ownership.owns_all_shards() {
            load_all(&parts, &mut scheduler).await?;
            scheduler.context.start(adopt_stopped(groups.clone(), |_| true));
        }
        let mut owner = Self {
            messages,
            scheduler,
            groups,
            resolve_at: None,
            resolved_at: None,
            is_resolving: false,
            sweep_at: Some(parts.env.clock.monotonic().saturating_add(expiry_interval)),
            expiry_interval,
        };
        // Topics may have been created or deleted since the groups were stored.
        owner.topics_changed();
        Ok((owner, handle))
    }

    /// Serves requests until all handles are gone, then finishes pending changes.
    pub async fn run(mut self) {
        self.serve().await;
        while self.scheduler.writes.next().await.is_some() {}
    }

    async fn serve(&mut self) {
        let mut topics = self.groups.parts().catalog.topic_changes();
        let mut shards = ShardWatch::new(&self.groups.parts().env.ownership);
        let mut messages = Vec::new();
        loop {
            let sleep = sleep(self.until_next());
            tokio::select! {
                biased;
                () = shards.changed() => {
                    self.scheduler.drop_moved();
                    self.adopt_gained(&mut shards);
                }
                Ok(()) = topics.changed() => {
                    self.topics_changed();
                    self.adopt_gained(&mut shards);
                }
                Some(event) = self.scheduler.writes.next() => self.handle_event(event),
                Some(event) = self.scheduler.context.background.next() => self.handle_event(event),
                _ = self.messages.recv_many(&mut messages, MESSAGES_AT_ONCE) => {}
                () = sleep => {}
            }
            for message in messages.drain(..) {
                // The receivers of answers may be gone.
                match message {
                    Message::Visit(id) => self.scheduler.visit(&id),
                    Message::Ping(answer) => _ = answer.send(()),
                    Message::List(answer) => drop(answer.send(self.scheduler.overview())),
                    Message::Stop => return,
                }
            }
            self.run_due();
        }
    }

    /// How long the owner can sleep if no request comes.
    fn until_next(&self) -> Duration {
        let next =
            [self.scheduler.next_due(), self.resolution_due(), self.sweep_at].into_iter().flatten().min();
        next.map_or(periodic::GROUP_TIMEOUTS, |at| {
            at.saturating_sub(self.now()).min(periodic::GROUP_TIMEOUTS)
        })
    }

    fn now(&self) -> Duration {
        self.scheduler.context.now()
    }

    /// When regular expressions are due to be resolved, unless this is already running.
    fn resolution_due(&self) -> Option<Duration> {
        self.resolve_at.filter(|_| !self.is_resolving)
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Loaded(id, stored) => self.scheduler.loaded(&id, stored),
            Event::Written { id, is_durable } => self.scheduler.written(&id, is_durable),
            Event::Resolved(resolved) => {
                self.scheduler
                    .queue_topic_change(&Arc::new(resolved), |it| !it.machine.patterns().is_empty());
                self.is_resolving = false;
                self.resolved_at = Some(self.now());
            }
            Event::SubscriberChanged => self.resolve_soon(),
            Event::Adopted => self.topics_changed(),
            Event::Granted(piece) => self.scheduler.context.share.grant(piece),
            Event::Done => {}
            Event::Swept => self.sweep_at = Some(self.now().saturating_add(self.expiry_interval)),
        }
    }

    fn resolve_soon(&mut self) {
        let earliest =
            self.resolved_at.map(|at| at.saturating_add(periodic::PATTERN_RESOLUTION)).unwrap_or_default();
        self.resolve_at = Some(self.now().max(earliest));
    }

    /// Handles changes to topics, or to the permissions for them.
    fn topics_changed(&mut self) {
        self.resolve_soon();
        let topics = self.groups.parts().catalog.topics();
        self.scheduler
            .queue_topic_change(&Arc::default(), |it| it.machine.watches_topics() || it.must_follow(&topics));
    }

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
        if self.scheduler.context.share.is_short() {
            self.scheduler.context.ask_for_memory(0);
        }
        self.scheduler.run_due(now);
        self.groups.parts().env.timer.tick(now);
    }

    /// Starts to resolve the regular expressions of all groups.
    fn resolve_patterns(&mut self) {
        let patterns = Vec::from_iter(self.scheduler.patterns());
        if patterns.is_empty() {
            return;
        }
        self.is_resolving = true;
        let groups = self.groups.clone();
        self.scheduler.context.start(async move {
            Event::Resolved(groups.resolver().resolve_all(groups.parts(), patterns).await)
        });
    }

    /// Starts to load the groups with members in gained shards, so that their timeouts run.
    fn adopt_gained(&self, shards: &mut ShardWatch) {
        let Some(is_gained) = shards.gained(&self.groups.parts().env.ownership) else { return };
        let groups = self.groups.clone();
        let is_gained = Arc::new(is_gained);
        let is_wanted = is_gained.clone();
        self.scheduler.context.start(adopt_stopped(groups.clone(), move |id| is_wanted(id)));
        self.scheduler.context.start(async move {
            if let Err(error) = load_some(&groups, &*is_gained).await {
                groups.parts().env.failures.failed("loading groups", &error);
            }
            Event::Adopted
        });
    }

    fn sweep(&self) {
        let groups = self.groups.clone();
        self.scheduler.context.start(async move {
            let task = "deleting expired offsets";
            match sweep(&groups).await {
                Ok(()) => groups.parts().env.failures.task_succeeded(task),
                Err(GroupError::Moved | GroupError::Stopping) => {}
                Err(error) => groups.parts().env.failures.task_failed(task, &error),
            }
            Event::Swept
        });
    }
}

impl Drop for Owner {
    /// Releases the tenures, and ends the wait of all queued requests, also if handles still exist.
    fn drop(&mut self) {
        self.messages.close();
        self.groups.table().clear();
    }
}

impl std::fmt::Debug for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Owner").finish_non_exhaustive()
    }
}

/// After a failure, the next check for expired offsets adds the interests.
async fn adopt_stopped(groups: Groups, is_wanted: impl Fn(&str) -> bool) -> Event {
    let _ = add_missing_interests(&groups, is_wanted).await;
    Event::Done
}

/// Loads the wanted groups that have members, by a request to each. If that fails, the next request tries again.
async fn load_some(groups: &Groups, is_wanted: impl Fn(&str) -> bool) -> Result<(), GroupError> {
    let mut stored_groups = StoredGroups::all(groups.store(), LOAD_PAGE);
    while let Some(page) = stored_groups.next_page().await? {
        let wanted = page.iter().filter(|group| group.has_members && is_wanted(&group.id));
        join_all(Vec::from_iter(wanted.map(|group| groups.run(&group.id, |_, _| Ok(()))))).await;
    }
    Ok(())
}

async fn load_all(parts: &GroupParts, scheduler: &mut Scheduler) -> Result<(), GroupError> {
    let mut last: Option<Arc<str>> = None;
    loop {
        let page = parts.env.storage.groups().load_groups(last.as_deref(), LOAD_PAGE).await?;
        let Some(end) = page.last() else { return Ok(()) };
        last = Some(end.row.id.clone());
        page.into_iter().try_for_each(|stored| scheduler.restore(stored))?;
    }
}
