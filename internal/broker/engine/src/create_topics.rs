//! Creates many topics at once. The cost grows with their number, not with its square, because they are published
//! together and their names are compared through a map.

use std::{panic::resume_unwind, sync::Arc};

use ottla_lean::boxed;
use ottla_storage::StateStoreError;
use tokio::task::JoinSet;

use crate::{
    broker::Broker,
    settings::TopicSettings,
    topic_batches::Claimed,
    topics::{CreateError, TopicRequest},
};

/// How many topics are stored at the same time. The store writes them in one transaction.
const STORED_AT_ONCE: usize = 1000;

/// A topic that passed the checks: the request, the number of partitions, and the settings.
type Checked = (TopicRequest, u32, TopicSettings);

impl Broker {
    /// Creates topics. Clients can write to them when this returns. If one of them is refused, none is created. If
    /// storage fails, some may have been. The work completes even if the caller is dropped.
    ///
    /// # Errors
    /// See [`CreateError`]. The number is the index of the refused topic.
    #[boxed]
    pub async fn create_all(
        self: &Arc<Self>,
        requests: Vec<TopicRequest>,
    ) -> Result<(), (usize, CreateError)> {
        let changed = self.change_topics(async move |broker| {
            let checked = broker.check_all(requests)?;
            broker.store_all(checked).await
        });
        changed.await.map_err(|error| (0, error.into()))?
    }

    fn check_all(&self, requests: Vec<TopicRequest>) -> Result<Vec<Checked>, (usize, CreateError)> {
        let mut claimed = Claimed::default();
        let check = |(index, request): (usize, TopicRequest)| {
            let (partitions, settings) =
                self.check_beside(&request, &claimed).map_err(|error| (index, error))?;
            claimed.add(&request.name, partitions, &settings);
            self.check_declared_memory(claimed.held_bytes).map_err(|error| (index, error))?;
            Ok((request, partitions, settings))
        };
        requests.into_iter().enumerate().map(check).collect()
    }

    async fn store_all(self: &Arc<Self>, checked: Vec<Checked>) -> Result<(), (usize, CreateError)> {
        let mut created = Vec::with_capacity(checked.len());
        let mut failed = None;
        let mut storing = JoinSet::new();
        let mut checked = checked.into_iter().enumerate();
        loop {
            while storing.len() < STORED_AT_ONCE
                && failed.is_none()
                && let Some((index, (request, partitions, settings))) = checked.next()
            {
                let broker = self.clone();
                storing.spawn(async move {
                    let stored = broker.store_new(&request, partitions, settings).await;
                    stored.map_err(|error| (index, error))
                });
            }
            match storing.join_next().await {
                Some(Ok(Ok((topic, view)))) => created.extend(view.into_iter().chain([topic])),
                Some(Ok(Err(error))) => failed = Some(error),
                Some(Err(error)) => match error.try_into_panic() {
                    Ok(panic) => resume_unwind(panic),
                    Err(_) => {
                        failed = Some((0, StateStoreError::Failed("the broker is stopping".into()).into()))
                    }
                },
                None => break,
            }
        }
        // Publish the stored topics, even if others failed.
        self.publish(|topics| topics.insert(created));
        failed.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::{ManualClock, SeededRandom};
    use ottla_storage_memory::{MemoryOptions, MemoryStorage};

    use super::*;
    use crate::{settings::BrokerSettings, topics::PARTITIONS_MAX};

    async fn broker() -> Arc<Broker> {
        let storage = MemoryStorage::new(MemoryOptions::default());
        let (clock, random) = (Arc::new(ManualClock::default()), Arc::new(SeededRandom::new(1)));
        Arc::new(Broker::start(Arc::new(storage), BrokerSettings::default(), clock, random).await.unwrap())
    }

    fn request(name: impl Into<String>, partitions: i32) -> TopicRequest {
        TopicRequest { name: name.into(), partitions: Some(partitions), ..TopicRequest::default() }
    }

    #[tokio::test]
    async fn many_topics_are_created_at_once() {
        let broker = broker().await;
        let changes = broker.topic_changes();
        let requests = (0..STORED_AT_ONCE * 2 + 5).map(|index| request(format!("t{index}"), 2));
        broker.create_all(requests.collect()).await.unwrap();
        assert_eq!(broker.topics().all().count(), STORED_AT_ONCE * 2 + 5);
        assert_eq!(broker.topics().partitions(), STORED_AT_ONCE * 4 + 10);
        assert_eq!(*changes.borrow(), 1, "they are published together");
    }

    #[tokio::test]
    async fn if_one_topic_is_refused_none_is_created() {
        let broker = broker().await;
        broker.create(request("a.b", 1)).await.unwrap();
        let most = PARTITIONS_MAX as i32;
        let invalid = TopicRequest { settings: vec![("none".into(), None)], ..request("e", 1) };
        for (refused, expected) in [
            (request("a b", 1), "a topic name can only contain"),
            (request("a.b", 1), "topic 'a.b' already exists"),
            (request("a_b", 1), "topic 'a_b' collides with topic 'a.b'"),
            (request("c", 1), "topic 'c' already exists"),
            (request("__consumer_offsets", 1), "topic '__consumer_offsets' already exists"),
            (request("d", 0), "a topic has at least one partition"),
            (request("d", most - 2), "and 199997 are left"),
            (invalid, "unknown topic setting \"none\""),
        ] {
            let (index, error) = broker.create_all(vec![request("c", 2), refused]).await.unwrap_err();
            assert_eq!(index, 1);
            assert!(error.to_string().contains(expected), "{error}");
            assert_eq!(broker.topics().all().count(), 1, "{expected}");
        }
    }

    #[tokio::test]
    async fn topics_can_be_created_again_after_the_store_failed() {
        let broker = broker().await;
        MemoryStorage::of(broker.storage()).topics().fail_changes(Some(StateStoreError::DiskFull));
        let (_, error) = broker.create_all(vec![request("a", 1)]).await.unwrap_err();
        assert!(matches!(error, CreateError::Store(StateStoreError::DiskFull)), "{error}");
        assert_eq!(broker.topics().all().count(), 0);
        MemoryStorage::of(broker.storage()).topics().fail_changes(None);
        broker.create_all(vec![request("a", 1)]).await.unwrap();
        assert!(broker.topics().named("a").is_some());
    }
}
