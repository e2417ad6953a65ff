//! Creates or deletes a batch of topics, each with its own outcome.
//!
//! The store gets all changes of a batch before it answers the first, so they share its syncs. They are
//! published together.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use futures_util::future::join_all;
use ottla_records::TopicId;
use ottla_storage::StateStoreError;
use tokio::task::JoinHandle;

use crate::{
    broker::Broker,
    names,
    settings::TopicSettings,
    topics::{CreateError, DeleteError, PARTITIONS_MAX, Topic, TopicRequest, finished},
};

/// The most topics that callers should put into a batch. A batch is checked in one step, and published in
/// another, and other work of the thread waits meanwhile.
pub const TOPICS_PER_BATCH: usize = 250;
/// For how many topics offsets are deleted at a time. Each searches the groups, and delays their commits.
const OFFSET_DELETIONS_AT_ONCE: usize = 16;

/// The topic that was created or deleted, or the reason why it was not.
pub type TopicOutcome<E> = Result<Arc<Topic>, E>;

/// A batch that has begun. It completes even if this is dropped.
#[derive(Debug)]
pub struct TopicBatch<E> {
    len: usize,
    task: JoinHandle<Vec<TopicOutcome<E>>>,
}

impl<E: From<StateStoreError>> TopicBatch<E> {
    /// Waits until the batch is complete. Returns an outcome for each topic, in the order of the requests.
    pub async fn outcomes(self) -> Vec<TopicOutcome<E>> {
        let all_failed = |error: StateStoreError| (0..self.len).map(|_| Err(error.clone().into())).collect();
        finished(self.task).await.unwrap_or_else(all_failed)
    }
}

/// The names and the room that earlier topics of a batch have taken.
#[derive(Default)]
pub(crate) struct Claimed {
    /// The names, by the form in which colliding ones are equal.
    names: HashMap<String, String>,
    partitions: usize,
    throttled_bytes: usize,
}

impl Broker {
    /// Waits for earlier changes to topics, and begins to [create](Self::create) these.
    pub async fn begin_creating(self: &Arc<Self>, requests: Vec<TopicRequest>) -> TopicBatch<CreateError> {
        let len = requests.len();
        let task = self.begin_topic_change(async move |broker| broker.create_batch(&requests).await).await;
        TopicBatch { len, task }
    }

    /// Waits for earlier changes to topics, and begins to [delete](Self::delete) these.
    pub async fn begin_deleting(self: &Arc<Self>, ids: Vec<TopicId>) -> TopicBatch<DeleteError> {
        let len = ids.len();
        let task = self.begin_topic_change(async move |broker| broker.delete_batch(&ids).await).await;
        TopicBatch { len, task }
    }

    /// Checks a request as if the `claimed` topics existed, and adds it to them.
    pub(crate) fn claim(
        &self,
        request: &TopicRequest,
        claimed: &mut Claimed,
    ) -> Result<(u32, TopicSettings), CreateError> {
        let name = &request.name;
        names::validate(name)?;
        let (topics, metric_name) = (self.topics(), names::metric_name(name));
        let existing = topics.named(name).or_else(|| topics.with_metric_name(&metric_name));
        match existing.map(|topic| &*topic.name).or(claimed.names.get(&metric_name).map(String::as_str)) {
            Some(other) if other == name => return Err(CreateError::Exists(name.clone())),
            Some(other) => return Err(CreateError::Collision(name.clone(), other.to_owned())),
            None => {}
        }
        let room = PARTITIONS_MAX.saturating_sub(topics.partitions() + claimed.partitions);
        let (partitions, settings) = self.check_new(request, room)?;
        settings.check_lengths()?;
        self.check_throttled_growth(claimed.throttled_bytes, settings.throttled_bytes())
            .map_err(CreateError::Limit)?;
        claimed.names.insert(metric_name, name.clone());
        claimed.partitions += partitions as usize;
        claimed.throttled_bytes += settings.throttled_bytes();
        Ok((partitions, settings))
    }

    async fn create_batch(&self, requests: &[TopicRequest]) -> Vec<TopicOutcome<CreateError>> {
        let mut claimed = Claimed::default();
        let storing = join_all(requests.iter().map(|request| {
            let checked = self.claim(request, &mut claimed);
            async move {
                let (partitions, settings) = checked?;
                self.store_new(request, partitions, settings).await
            }
        }));
        let outcomes = storing.await;
        if outcomes.iter().any(Result::is_ok) {
            self.publish(|topics| topics.insert(outcomes.iter().flatten().cloned()));
        }
        outcomes
    }

    async fn delete_batch(&self, ids: &[TopicId]) -> Vec<TopicOutcome<DeleteError>> {
        let mut seen = HashSet::new();
        let marking = join_all(ids.iter().map(|&id| {
            let checked = if seen.insert(id) { self.check_delete(id) } else { Err(DeleteError::Unknown) };
            async move {
                let topic = checked?;
                self.storage().topics().mark_deleting(id).await?;
                tracing::debug!(topic = &*topic.name, "deleted a topic");
                Ok(topic)
            }
        }));
        let outcomes = marking.await;
        let deleted: Vec<_> = outcomes.iter().flatten().cloned().collect();
        if !deleted.is_empty() {
            self.publish(|topics| deleted.iter().for_each(|topic| topics.remove(topic.id)));
            self.delete_contents(&deleted).await;
        }
        outcomes
    }

    fn check_delete(&self, id: TopicId) -> TopicOutcome<DeleteError> {
        if !self.settings().delete_topics {
            return Err(DeleteError::SwitchedOff);
        }
        let topics = self.topics();
        if self.is_protected(id) {
            return Err(DeleteError::Internal);
        }
        topics.with_id(id).cloned().ok_or(DeleteError::Unknown)
    }

    /// Deletes the logs and committed offsets of deleted topics. If a step fails, it is repeated later: logs
    /// are removed at the next start, and offsets by the next check for expired ones.
    async fn delete_contents(&self, topics: &[Arc<Topic>]) {
        let storage = self.storage();
        let logs: Vec<_> =
            topics.iter().flat_map(|topic| &topic.partitions).map(|log| storage.delete_log(log)).collect();
        for deleted in logs {
            if let Err(error) = deleted.await {
                self.notices().failed("removing the files of a deleted topic", &error);
                break;
            }
        }
        for topics in topics.chunks(OFFSET_DELETIONS_AT_ONCE) {
            let deleting =
                join_all(topics.iter().map(|topic| storage.groups().delete_offsets_of_topic(topic.id)));
            if let Some(error) = deleting.await.into_iter().find_map(Result::err) {
                self.notices().failed("deleting the offsets of a deleted topic", &error);
            }
        }
    }
}
