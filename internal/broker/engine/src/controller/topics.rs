//! Creates, extends and deletes topics. The [catalog](crate::Catalog) has the rules.

use std::sync::Arc;

use ottla_records::{Offset, TopicId};
use ottla_storage::{BoxFuture, StateStoreError};
use thiserror::Error;
use tokio::task::JoinHandle;

use super::{Controller, finished};
use crate::{
    AddPartitionsError, AlterError, CreateError, DeleteError, Requester, RouteOwner, Topic, TopicOutcome,
    TopicRequest, Trim, TrimFailure,
    settings::SettingChanges,
    topics::{
        losses, record_deletion,
        restore_points::{self, ClosedTopics},
    },
};

/// The most topics that callers should put into a batch. A batch is checked in one step, and published in
/// another, and other work of the thread waits meanwhile.
pub const TOPICS_PER_BATCH: usize = 250;

/// A batch that has begun. It completes even if this is dropped.
#[derive(Debug)]
pub struct TopicBatch<E> {
    len: usize,
    task: JoinHandle<Vec<TopicOutcome<E>>>,
    /// Set if the batch deletes topics.
    deleter: Option<Arc<Controller>>,
}

impl<E: 'static + From<StateStoreError>> TopicBatch<E> {
    /// Waits until the batch is complete. Returns an outcome for each topic, in the order of the requests.
    pub async fn outcomes(self) -> Vec<TopicOutcome<E>> {
        let all_failed = |error: StateStoreError| (0..self.len).map(|_| Err(error.clone().into())).collect();
        let outcomes = finished(self.task).await.unwrap_or_else(all_failed);
        // The client may create a topic again at once. A broker that still knew the old one would refuse its offsets.
        // The task has released its lock by now, so two brokers that delete topics do not wait for each other.
        if let Some(controller) = self.deleter
            && outcomes.iter().any(Result::is_ok)
        {
            controller.env.ownership.let_others_catch_up().await;
        }
        outcomes
    }
}

/// The reasons why the broker cannot take a topic for itself.
#[derive(Debug, Error)]
pub enum OwnTopicError {
    /// It cannot be created.
    #[error(transparent)]
    Create(#[from] CreateError),
    /// Its settings cannot be changed.
    #[error(transparent)]
    Alter(#[from] AlterError),
}

impl Controller {
    /// Creates a topic. Clients can write to it when this returns. Once the topic's row is being written, the
    /// creation completes even if the caller is dropped.
    pub async fn create(self: &Arc<Self>, request: TopicRequest) -> Result<Arc<Topic>, CreateError> {
        self.begin_creating_as(None, vec![request]).await.outcomes().await.remove(0)
    }

    /// The topic with this name. It is created with default settings if it does not exist. If it replaces a topic that an undelete can
    /// restore, it gets as many partitions as that one had, so that each key stays in its partition.
    pub async fn get_or_create(self: &Arc<Self>, name: &str) -> Result<Arc<Topic>, CreateError> {
        self.get_or_create_with(name, None).await
    }

    /// The same, with this number of partitions instead of `num.partitions`.
    pub async fn get_or_create_with(
        self: &Arc<Self>,
        name: &str,
        partitions: Option<i32>,
    ) -> Result<Arc<Topic>, CreateError> {
        let request = TopicRequest { name: name.to_owned(), partitions, ..TopicRequest::default() };
        // A deletion that is under way has reached the consumer history when the change begins.
        let created = self.change(async move |this| {
            if let Some(former) = losses::former_partitions(&this.env, &request.name) {
                let same = TopicRequest { partitions: Some(former), ..request.clone() };
                match this.catalog.create_batch(&[same]).await.remove(0) {
                    // Other topics have taken the memory. The producers must not fail for that.
                    Err(CreateError::Partitions(_)) => {}
                    created => return created,
                }
            }
            this.catalog.create_batch(&[request]).await.remove(0)
        });
        match created.await? {
            Err(CreateError::Exists(_)) => {
                // Another broker may have created it a moment ago.
                self.catch_up().await?;
                self.catalog.topics().named(name).cloned().ok_or_else(|| CreateError::Exists(name.to_owned()))
            }
            other => other,
        }
    }

    /// Waits for earlier changes to topics, and begins to [create](Self::create) these. `user` owns their schedules.
    pub async fn begin_creating_as(
        self: &Arc<Self>,
        user: Option<RouteOwner>,
        requests: Vec<TopicRequest>,
    ) -> TopicBatch<CreateError> {
        let len = requests.len();
        let task =
            self.begin_change(async move |this| match this.own_schedules(user.as_ref(), &requests).await {
                Ok(()) => this.catalog.create_batch(&requests).await,
                Err(error) => (0..len).map(|_| Err(error.clone().into())).collect(),
            });
        TopicBatch { len, task: task.await, deleter: None }
    }

    /// Creates topics. Clients can write to them when this returns. If one of them is refused, none is created. If
    /// storage fails, some may have been. The work completes even if the caller is dropped.
    ///
    /// # Errors
    /// See [`CreateError`]. The number is the index of the refused topic.
    pub async fn create_all(
        self: &Arc<Self>,
        requests: Vec<TopicRequest>,
    ) -> Result<(), (usize, CreateError)> {
        let changed = self.change(async move |this| {
            this.own_schedules(None, &requests).await.map_err(|error| (0, CreateError::from(error)))?;
            let checked = this.catalog.check_all(requests)?;
            this.catalog.store_all(checked).await
        });
        changed.await.map_err(|error| (0, error.into()))?
    }

    /// Creates an internal topic with one partition, or gives an existing one these settings. Until the broker stops, clients
    /// can neither change nor delete it.
    pub async fn own_topic(
        self: &Arc<Self>,
        name: &str,
        settings: &[(&str, &str)],
    ) -> Result<Arc<Topic>, OwnTopicError> {
        let settings = Vec::from_iter(
            settings.iter().map(|(name, value)| (String::from(*name), Some(String::from(*value)))),
        );
        let find = || self.catalog.topics().named(name).cloned().ok_or(AlterError::Unknown);
        if let Ok(topic) = find() {
            let altered = self.alter_topic(name, SettingChanges::All(settings), false).await;
            // A protected topic has the settings already.
            if !self.catalog.is_reserved(topic.id) {
                altered?;
            }
        } else {
            let request = TopicRequest {
                name: name.into(),
                partitions: Some(1),
                replication_factor: Some(1),
                settings,
            };
            match self.create(request).await {
                // Another broker was quicker.
                Err(CreateError::Exists(_)) => self.catch_up().await.map_err(CreateError::from)?,
                created => drop(created?),
            }
        }
        let topic = find()?;
        let mut own = self.catalog.own_topics.lock();
        if !own.contains(&topic.id) {
            own.push(topic.id);
        }
        Ok(topic)
    }

    /// Gives a topic more partitions, `count` in total, or only checks that if `validate_only` is set. The change
    /// completes even if the caller is dropped.
    pub async fn add_partitions(
        self: &Arc<Self>,
        topic: &str,
        count: i32,
        validate_only: bool,
    ) -> Result<(), AddPartitionsError> {
        let name = topic.to_owned();
        let changed = self.change(async move |this| {
            this.catalog.add_partitions(&name, count, validate_only).await?;
            if validate_only { Ok(()) } else { Ok(this.follow().await?) }
        });
        changed.await?
    }

    /// Deletes a topic. When this returns, clients no longer see the topic, not even after a restart, and its
    /// committed offsets are deleted. Once the topic's row is being marked, the deletion completes even if
    /// the caller is dropped.
    pub async fn delete(self: &Arc<Self>, id: TopicId) -> Result<(), DeleteError> {
        begin_deleting_topics(self, Requester::program(), vec![id]).await.outcomes().await.remove(0).map(drop)
    }
}

/// Has the continuous backup copy the records of these topics and of their views, for the plan of a deletion. Returns `false` if an
/// undelete would lack some.
pub async fn back_up_topics(controller: &Controller, names: &[&str]) -> bool {
    let known = controller.catalog.topics();
    let mut topics = Vec::new();
    for topic in names.iter().filter_map(|name| known.named(name)) {
        topics.extend([topic].into_iter().chain(known.view_of(topic)).cloned());
    }
    restore_points::make_for(&controller.env, &topics).await.is_ok()
}

/// Waits for earlier changes to topics, and begins to [delete](Controller::delete) these. The log names the requester.
///
/// With a continuous backup, it first closes the topics, and makes a restore point. A topic that stays takes records again.
pub async fn begin_deleting_topics(
    controller: &Arc<Controller>,
    requester: Requester,
    ids: Vec<TopicId>,
) -> TopicBatch<DeleteError> {
    let len = ids.len();
    let env = &controller.env;
    let closed =
        env.storage.backup().is_some().then(|| ClosedTopics::new(controller.catalog.deletable(&ids)));
    let attempt = match &closed {
        Some(closed) => closed.back_up(env).await,
        None => Ok(()),
    };
    let requester = match requester.after(env, attempt) {
        Ok(requester) => requester,
        Err(error) => {
            let outcomes = Vec::from_iter((0..len).map(|_| Err(DeleteError::from(error))));
            return TopicBatch { len, task: tokio::spawn(std::future::ready(outcomes)), deleter: None };
        }
    };
    let task = controller.begin_change(async move |this| {
        // Another broker may just have protected a topic, so a failure to read its changes must stop the deletion.
        if let Err(error) = this.follow().await {
            return (0..len).map(|_| Err(error.clone().into())).collect();
        }
        let doomed = this.catalog.deletable(&ids);
        // A topic may have got new partitions, or lost its protection, since its restore point.
        if closed.as_ref().is_some_and(|closed| !closed.include(&doomed)) {
            let error = StateStoreError::Failed("a topic has changed during its deletion; try again".into());
            return (0..len).map(|_| Err(error.clone().into())).collect();
        }
        // These steps come first, so that a crash cannot leave a deleted topic without them.
        if !doomed.is_empty() {
            losses::record_deletion(&this.env, &doomed).await;
            this.waiting.cancel_scheduled_records(&doomed).await;
        }
        let (outcomes, deleted) = this.catalog.delete_batch(&ids, &requester).await;
        drop(closed);
        if !deleted.is_empty() {
            // Producers may have scheduled more records meanwhile.
            this.waiting.cancel_scheduled_records(&deleted).await;
        }
        deleted.iter().for_each(|topic| this.refused.forget_topic(&topic.name));
        outcomes
    });
    TopicBatch { len, task: task.await, deleter: Some(controller.clone()) }
}

/// Begins to delete the records that one request names, and logs that. The results are the new log starts.
/// The caller checks [`Topics::check_trimmable`](crate::Topics::check_trimmable), and names no partition twice.
pub fn delete_records(
    controller: &Controller,
    requester: &Requester,
    trims: &[Trim],
) -> BoxFuture<Vec<Result<Offset, TrimFailure>>> {
    record_deletion::begin(&controller.env, controller.catalog.topics(), requester, trims)
}
