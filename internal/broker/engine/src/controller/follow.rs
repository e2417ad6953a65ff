//! Follows the changes that other brokers make.
//!
//! Every broker has all topics, settings, users and permissions in memory. Any broker may change them in the store. The
//! others notice a new version, and read what has changed.

use std::{sync::Arc, time::Duration};

use ottla_records::TopicId;
use ottla_storage::{StateStoreError, TopicRow, TopicState, mirroring::MirrorState};
use tokio::time::timeout;

use super::{Controller, configurations::ConfigurationWatch};
use crate::{
    Topic, Topics, metadata::ownership::ShardWatch, services::periodic, settings::TopicSettings,
    topics::restore_gaps,
};

/// How long a request waits for the topics that other brokers have just created.
const NEW_TOPICS_WAIT_MAX: Duration = Duration::from_secs(1);

impl Controller {
    /// Whether `lacks` misses a topic or a partition that another broker may have just created.
    pub fn may_lack_topics(&self, lacks: impl FnOnce(&Topics) -> bool) -> bool {
        self.env.ownership.may_lag() && lacks(&self.catalog.topics())
    }

    /// Catches up if the broker [may lack topics](Self::may_lack_topics), but does not wait long. A producer's batches must wait
    /// for this: if only the first were refused, the next could overtake it.
    pub async fn look_for_topics(self: &Arc<Self>, lacks: impl FnOnce(&Topics) -> bool) {
        if self.may_lack_topics(lacks) {
            self.catch_up_briefly().await;
        }
    }

    async fn catch_up_briefly(self: &Arc<Self>) {
        let _ = timeout(NEW_TOPICS_WAIT_MAX, self.catch_up()).await;
    }

    /// The known topics whose names now belong to other topics, because this broker has not caught up. It waits for no other change.
    pub(crate) async fn replaced_topics(&self) -> Result<Vec<TopicId>, StateStoreError> {
        let seen = self.env.ownership.followed.lock().topics;
        if self.env.ownership.peers().versions().await?.topics == seen {
            return Ok(Vec::new());
        }
        let rows = self.env.storage.topics().changed_since(seen).await?;
        let known = self.catalog.topics();
        let live = rows.iter().filter(|row| row.state == TopicState::Live);
        Ok(live.filter_map(|row| known.named(&row.name).map(|it| it.id).filter(|id| *id != row.id)).collect())
    }

    /// Adopts all changes that other brokers have completed before this call.
    pub async fn catch_up(self: &Arc<Self>) -> Result<(), StateStoreError> {
        let current = self.env.ownership.peers().versions().await?;
        if current == *self.env.ownership.followed.lock() {
            return Ok(());
        }
        self.change(async |this| this.follow().await).await?
    }

    /// Catches up whenever another broker has made a change. It never returns.
    pub(crate) async fn keep_following(self: &Arc<Self>) {
        let mut watch = ShardWatch::new(&self.env.ownership);
        let mut configurations = ConfigurationWatch::default();
        // This never ends outside a cluster.
        watch.changed().await;
        loop {
            let is_behind = self.env.ownership.view().versions != *self.env.ownership.followed.lock();
            if is_behind && let Err(error) = self.catch_up().await {
                self.env.failures.failed("reading the changes of other brokers", &error);
            }
            configurations.check(self).await;
            let _ = timeout(periodic::ABSENT_BROKERS, watch.changed()).await;
        }
    }

    /// Reads the changes of other brokers. The caller must hold [`changing`](Self::changing).
    pub(crate) async fn follow(&self) -> Result<(), StateStoreError> {
        let cluster = self.env.ownership.peers();
        let current = cluster.versions().await?;
        let seen = *self.env.ownership.followed.lock();
        let is_new_incarnation = current.incarnation != seen.incarnation;
        let mut has_disconnections = false;
        if is_new_incarnation || current.settings != seen.settings {
            self.reload_settings().await?;
            has_disconnections = self.security.has_missed(&self.env.live_settings.disconnections.read());
        }
        // A disconnection can be newer than `current`, and its client must not get in again with the old password.
        if is_new_incarnation || current.security != seen.security || has_disconnections {
            let store = self.env.storage.security();
            let changes =
                if is_new_incarnation { None } else { store.security_changes(seen.security).await? };
            let removed = match changes {
                Some(changes) => self.security.adopt(changes),
                None => self.security.replace(store.load_security().await?),
            };
            // A broker that cannot read the rows would go on with permissions that were taken away.
            let removed = removed.inspect_err(|error| cluster.fail(&error.to_string()))?;
            self.security.disconnect_users(&removed);
            if has_disconnections {
                self.security.adopt_disconnections(&self.env.live_settings.disconnections.read());
            }
            self.catalog.announce_topic_change();
            self.security.report_followed_security().await?;
        }
        if is_new_incarnation {
            self.adopt_topics(self.env.storage.topics().load().await?, true);
            restore_gaps::load(&*self.env.storage, &self.catalog.topics()).await?;
        } else if current.topics != seen.topics {
            let rows = self.env.storage.topics().changed_since(seen.topics).await?;
            // Another broker may have listed the gap that a mirror's target still had to get.
            let known = self.catalog.topics();
            let has_ended = |row: &TopicRow| MirrorState::of_stored(&row.settings) == MirrorState::Ended;
            let was_target =
                |row: &TopicRow| known.with_id(row.id).is_some_and(|it| it.given.mirror_state().is_target());
            if rows.iter().any(|row| has_ended(row) && was_target(row)) {
                restore_gaps::load(&*self.env.storage, &known).await?;
            }
            drop(known);
            self.adopt_topics(rows, false);
        }
        if is_new_incarnation || current.schemas != seen.schemas {
            self.registry.follow().await?;
        }
        *self.env.ownership.followed.lock() = current;
        if is_new_incarnation {
            // Groups and transactions have waited for this.
            self.catalog.announce_topic_change();
        }
        Ok(())
    }

    /// Makes the topics in memory match these rows. If they are `complete`, all other topics are deleted.
    fn adopt_topics(&self, rows: Vec<TopicRow>, complete: bool) {
        let known = self.catalog.topics();
        let (live, deleted): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| row.state == TopicState::Live);
        let mut gone = Vec::from_iter(deleted.iter().filter_map(|row| known.with_id(row.id).cloned()));
        if complete {
            let ids: std::collections::HashSet<_> = live.iter().map(|row| row.id).collect();
            gone = known.all().filter(|topic| !ids.contains(&topic.id)).cloned().collect();
        }
        let changed = Vec::from_iter(live.into_iter().filter_map(|row| self.adopt_topic(&known, row)));
        drop(known);
        if gone.is_empty() && changed.is_empty() {
            return;
        }
        self.env.note_deleted(&gone);
        self.catalog.publish(|topics| {
            // A new topic may have the name of a deleted one.
            gone.iter().for_each(|topic| topics.remove(topic.id));
            topics.insert(changed);
        });
        gone.iter().for_each(|topic| self.refused.forget_topic(&topic.name));
        // In a cluster, this only drops the logs from memory.
        gone.iter()
            .flat_map(|topic| &topic.partitions)
            .for_each(|log| drop(self.env.storage.delete_log(log)));
    }

    /// The topic of a row, unless the known one is the same.
    fn adopt_topic(&self, known: &Topics, row: TopicRow) -> Option<Arc<Topic>> {
        // A newer broker may have stored a setting that this one does not know. The others must still count.
        let stored = row.settings.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
        let valid = stored.filter(|setting| TopicSettings::validate([*setting]).is_ok());
        let given = TopicSettings::validate(valid)
            .inspect_err(|error| self.env.failures.task_failed("reading the settings of a topic", error))
            .ok()?
            .with_mirror_state(MirrorState::of_stored(&row.settings));
        let Some(topic) = known.with_id(row.id) else {
            return Some(Arc::new(Topic::open(&*self.env.storage, &self.env.settings(), row, given)));
        };
        if given == topic.given && row.logs.iter().copied().eq(topic.partitions.iter().map(|log| log.id())) {
            return None;
        }
        let settings = given.resolve(&self.env.settings());
        let partition = |(index, id)| {
            let own = settings.log_settings(&topic.name, index, id);
            match topic.partitions.get(index).filter(|log| log.id() == id) {
                Some(log) => {
                    log.set_settings(own);
                    log.clone()
                }
                None => self.env.storage.open_log(id, own),
            }
        };
        let partitions = row.logs.into_iter().enumerate().map(partition).collect();
        Some(Arc::new(Topic { given, settings, partitions, ..topic.clone_parts() }))
    }
}
