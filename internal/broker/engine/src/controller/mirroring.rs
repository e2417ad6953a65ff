//! Changes the [state](MirrorState) of a mirror's target: the first copied batch begins it, and the first other batch ends it.

use std::{sync::Arc, time::Duration};

use ottla_records::TopicId;
use ottla_storage::{
    StateStoreError,
    gaps::{Gaps, StoredGaps},
    mirroring::MirrorState,
};
use tokio::time::{sleep, timeout};

use super::{ATTEMPTS_MAX, Controller, PAUSE_STEP, overtaken};
use crate::{Topic, topics::restore_gaps};

/// How long a write waits for a change of the state. A change that has begun goes on.
const PATIENCE: Duration = Duration::from_secs(5);

impl Controller {
    /// Stores that these topics have got copied batches. After a failure, the next batch tries again. A restore meanwhile leaves its
    /// gap at once, which stops the mirror but repeats no offset.
    pub async fn note_mirror_targets(self: &Arc<Self>, ids: Vec<TopicId>) {
        let _ = timeout(PATIENCE, async {
            // Each topic is a change of its own, so that a large mirror does not keep other changes waiting.
            for id in ids {
                let changed = self.change(async move |this| this.begin_mirroring(id).await).await;
                if let Err(error) = changed.flatten() {
                    self.env.failures.failed("storing the target of a mirror", &error);
                    break;
                }
            }
        })
        .await;
    }

    /// A restore of a cluster's database can make a topic a target again, before this broker has read the topics.
    #[inline]
    pub(crate) fn may_be_mirror_target(&self, topic: &Topic) -> bool {
        let state = topic.given.mirror_state();
        state.is_target() || (state == MirrorState::Ended && !self.env.ownership.is_in_touch())
    }

    /// Opens a mirror's target to other writers. A restored one first gets its gap.
    pub(crate) async fn take_over_from_mirror(self: &Arc<Self>, id: TopicId) -> Result<(), StateStoreError> {
        // A writer may have an older snapshot of the topic.
        if !self.catalog.topics().with_id(id).is_some_and(|topic| self.may_be_mirror_target(topic)) {
            return Ok(());
        }
        let changed = self.change(async move |this| this.end_mirroring(id).await);
        match timeout(PATIENCE, changed).await {
            Ok(outcome) => outcome?,
            Err(_) => Err(StateStoreError::Refused("the change takes too long".into())),
        }
    }

    async fn begin_mirroring(&self, id: TopicId) -> Result<(), StateStoreError> {
        for attempt in 1..=ATTEMPTS_MAX {
            self.follow().await?;
            let topic = self.catalog.topics().with_id(id).cloned();
            let Some(topic) = topic.filter(|it| it.given.mirror_state() == MirrorState::None) else {
                return Ok(());
            };
            if self.catalog.set_mirror_state(&topic, MirrorState::Target).await? {
                return Ok(());
            }
            sleep(PAUSE_STEP * attempt).await;
        }
        Err(overtaken())
    }

    /// The state changes last. So an interrupted change begins again, and leaves a second gap.
    async fn end_mirroring(&self, id: TopicId) -> Result<(), StateStoreError> {
        let mut has_gap = false;
        for attempt in 1..=ATTEMPTS_MAX {
            self.follow().await?;
            let topic = self.catalog.topics().with_id(id).cloned();
            let Some(topic) = topic.filter(|it| it.given.mirror_state().is_target()) else { return Ok(()) };
            if let MirrorState::Restored { gap } = topic.given.mirror_state()
                && !has_gap
            {
                let appended = restore_gaps::append(&*self.env.storage, &topic, gap).await;
                let gaps = appended.map_err(|error| StateStoreError::Refused(error.to_string().into()))?;
                self.list_gaps(id, &gaps).await?;
                has_gap = true;
                // The topic may have changed meanwhile.
                continue;
            }
            if self.catalog.set_mirror_state(&topic, MirrorState::Ended).await? {
                return Ok(());
            }
            sleep(PAUSE_STEP * attempt).await;
        }
        Err(overtaken())
    }

    /// `gaps` has the new gaps of each partition.
    async fn list_gaps(&self, id: TopicId, gaps: &[Gaps]) -> Result<(), StateStoreError> {
        let storage = &*self.env.storage;
        for attempt in 1..=ATTEMPTS_MAX {
            self.follow().await?;
            let seen = self.env.ownership.followed.lock().settings;
            let mut stored = StoredGaps::load(storage.settings()).await?;
            for (partition, gaps) in gaps.iter().enumerate() {
                stored.extend(id, partition, gaps);
            }
            if stored.store(storage.settings(), seen).await? {
                let topics = self.catalog.topics();
                return restore_gaps::load(storage, &topics).await;
            }
            sleep(PAUSE_STEP * attempt).await;
        }
        Err(overtaken())
    }
}
