//! Creates or deletes a batch of topics, each with its own outcome.
//!
//! The store gets all changes of a batch before it answers the first, so they share its syncs. They are
//! published together.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use futures_util::future::join_all;
use ottla_lean::{boxed, task::JoinHandle};
use ottla_records::TopicId;
use ottla_storage::StateStoreError;

use crate::{
    broker::Broker,
    names,
    ordered::{check_order, view_name_taken},
    settings::TopicSettings,
    topic_memory::new_topic_bytes,
    topics::{CreateError, DeleteError, PARTITIONS_MAX, Topic, TopicRequest, Topics, finished},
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
    /// The broker, if the batch deletes topics.
    deleter: Option<Arc<Broker>>,
}

impl<E: 'static + From<StateStoreError>> TopicBatch<E> {
    /// Waits until the batch is complete. Returns an outcome for each topic, in the order of the requests.
    pub async fn outcomes(self) -> Vec<TopicOutcome<E>> {
        let all_failed = |error: StateStoreError| (0..self.len).map(|_| Err(error.clone().into())).collect();
        let outcomes = finished(self.task).await.unwrap_or_else(all_failed);
        // The client may create a topic again at once. A broker that still knew the old one would store offsets under the old id, and lose them.
        // The task has released its lock by now, so two brokers that delete topics do not wait for each other.
        if let Some(broker) = self.deleter
            && outcomes.iter().any(Result::is_ok)
        {
            broker.let_others_catch_up().await;
        }
        outcomes
    }
}

/// The names and the room that earlier topics of a batch have taken.
#[derive(Default)]
pub(crate) struct Claimed {
    /// The names, by the form in which colliding ones are equal.
    names: HashMap<String, String>,
    partitions: usize,
    throttled_bytes: usize,
    pub(crate) held_bytes: usize,
}

impl Claimed {
    /// Adds a topic, and its view if it has one.
    pub(crate) fn add(&mut self, name: &str, partitions: u32, settings: &TopicSettings) {
        let view = settings.view_name();
        self.names.extend([name].into_iter().chain(view).map(|name| (names::metric_name(name), name.into())));
        self.partitions += partitions as usize + usize::from(view.is_some());
        self.throttled_bytes += settings.throttled_bytes();
        self.held_bytes += new_topic_bytes(name, partitions, settings);
    }

    /// The existing or claimed topic that has this name, or collides with it.
    fn holder<'a>(&'a self, topics: &'a Topics, name: &str) -> Option<&'a str> {
        let metric_name = names::metric_name(name);
        let existing = topics.named(name).or_else(|| topics.with_metric_name(&metric_name));
        existing.map(|topic| &*topic.name).or(self.names.get(&metric_name).map(String::as_str))
    }
}

impl Broker {
    /// Waits for earlier changes to topics, and begins to [create](Self::create) these.
    #[boxed]
    pub async fn begin_creating(self: &Arc<Self>, requests: Vec<TopicRequest>) -> TopicBatch<CreateError> {
        let len = requests.len();
        let task = self.begin_topic_change(async move |broker| broker.create_batch(&requests).await).await;
        TopicBatch { len, task, deleter: None }
    }

    /// Waits for earlier changes to topics, and begins to [delete](Self::delete) these.
    #[boxed]
    pub async fn begin_deleting(self: &Arc<Self>, ids: Vec<TopicId>) -> TopicBatch<DeleteError> {
        let len = ids.len();
        let task = self.begin_topic_change(async move |broker| broker.delete_batch(&ids).await).await;
        TopicBatch { len, task, deleter: Some(self.clone()) }
    }

    /// Checks a request as if the `claimed` topics existed, and adds it to them.
    pub(crate) fn claim(
        &self,
        request: &TopicRequest,
        claimed: &mut Claimed,
    ) -> Result<(u32, TopicSettings), CreateError> {
        let (partitions, settings) = self.check_beside(request, claimed)?;
        settings.check_lengths()?;
        self.check_throttled_growth(claimed.throttled_bytes, settings.throttled_bytes())
            .map_err(CreateError::Limit)?;
        let more = claimed.held_bytes + new_topic_bytes(&request.name, partitions, &settings);
        self.check_new_topic_memory(&request.name, more)?;
        claimed.add(&request.name, partitions, &settings);
        Ok((partitions, settings))
    }

    /// Checks a request as if the `claimed` topics existed, without the limits that only clients have.
    pub(crate) fn check_beside(
        &self,
        request: &TopicRequest,
        claimed: &Claimed,
    ) -> Result<(u32, TopicSettings), CreateError> {
        let (name, topics) = (&request.name, self.topics());
        names::validate(name)?;
        match claimed.holder(&topics, name) {
            Some(other) if other == name => return Err(CreateError::Exists(name.clone())),
            Some(other) => return Err(CreateError::Collision(name.clone(), other.to_owned())),
            None => {}
        }
        let taken = topics.partitions() + claimed.partitions + usize::from(request.view_name().is_some());
        let (partitions, settings) = self.check_new(request, PARTITIONS_MAX.saturating_sub(taken))?;
        match check_order(name, &settings)? {
            Some(view) if claimed.holder(&topics, view).is_some() => Err(view_name_taken(view)),
            _ => Ok((partitions, settings)),
        }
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
            let created = outcomes.iter().flatten().flat_map(|(topic, view)| view.iter().chain([topic]));
            self.publish(|topics| topics.insert(created.cloned()));
        }
        outcomes.into_iter().map(|outcome| Ok(outcome?.0)).collect()
    }

    async fn delete_batch(&self, ids: &[TopicId]) -> Vec<TopicOutcome<DeleteError>> {
        let (known, mut seen) = (self.topics(), HashSet::new());
        let with_view =
            |topic: &Arc<Topic>| Vec::from_iter([topic].into_iter().chain(known.view_of(topic)).cloned());
        let marking = join_all(ids.iter().map(|&id| {
            let checked = if seen.insert(id) { self.check_delete(id) } else { Err(DeleteError::Unknown) };
            async move {
                let topic = checked?;
                self.storage()
                    .topics()
                    .mark_all_deleting(with_view(&topic).iter().map(|it| it.id).collect())
                    .await?;
                tracing::debug!(topic = &*topic.name, "deleted a topic");
                Ok(topic)
            }
        }));
        let mut outcomes = marking.await;
        let deleted: Vec<_> = outcomes.iter().flatten().flat_map(with_view).collect();
        // A client may list a view beside its topic.
        for (id, outcome) in
            ids.iter().zip(&mut outcomes).filter(|(_, it)| matches!(it, Err(DeleteError::View(_))))
        {
            if let Some(view) = deleted.iter().find(|it| it.id == *id) {
                *outcome = Ok(view.clone());
            }
        }
        drop(known);
        if !deleted.is_empty() {
            self.publish(|topics| deleted.iter().for_each(|topic| topics.remove(topic.id)));
            self.delete_contents(&deleted).await;
            self.cancel_scheduled_records(&deleted).await;
            deleted.iter().for_each(|topic| self.forget_topic(&topic.name));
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
        let topic = topics.with_id(id).ok_or(DeleteError::Unknown)?;
        match topics.viewed_by(topic) {
            Some(ordered) => Err(DeleteError::View(ordered.name.to_string())),
            None => Ok(topic.clone()),
        }
    }

    /// Deletes the logs and committed offsets of deleted topics. If a step fails, it is repeated later: logs
    /// are removed at the next start, and offsets by the next check for expired ones.
    async fn delete_contents(&self, topics: &[Arc<Topic>]) {
        let storage = self.storage();
        let logs: Vec<_> =
            topics.iter().flat_map(|topic| &topic.partitions).map(|log| storage.delete_log(log)).collect();
        for deleted in logs {
            if let Err(error) = deleted.await {
                self.task_failed("removing the files of a deleted topic", &error);
                break;
            }
        }
        for topics in topics.chunks(OFFSET_DELETIONS_AT_ONCE) {
            let deleting =
                join_all(topics.iter().map(|topic| storage.groups().delete_offsets_of_topic(topic.id)));
            if let Some(error) = deleting.await.into_iter().find_map(Result::err) {
                self.failed("deleting the offsets of a deleted topic", &error);
            }
        }
    }
}
