//! Requests that every broker answers for itself, such as the list of its groups.
//!
//! If a broker leaves the cluster during a call, the others inherit its groups and transactions. Their earlier answers lack
//! these, so the call asks them all again. Until they have taken over, the missing broker counts as failed.

use std::{sync::Arc, time::Duration};

use ottla_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use tokio::time::Instant;

use super::{
    Admin,
    split_request::{Answers, SplitRequest, ask_all_until},
};
use crate::{error::Error, metadata::cluster::Cluster};

/// The leaders of these topics coordinate the groups and the transactions.
pub(super) const GROUPS_TOPIC: &str = "__consumer_offsets";
pub(super) const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// How often a waiting call looks for a takeover.
const TAKEOVER_INTERVAL: Duration = Duration::from_millis(500);
/// The first version of Metadata that can ask for a topic without creating it.
const NO_CREATION_FROM: i16 = 4;

impl Admin {
    /// Joins the lists of all brokers, and names the brokers that have failed. It is an error if all have.
    pub(super) async fn list_of_brokers<S, T>(
        &self,
        topic: &str,
    ) -> Result<(Vec<T>, Vec<(i32, Error)>), Error>
    where
        S: SplitRequest<Key = i32, Question = (), Answer = Vec<T>>,
    {
        let answers = self.ask_all_brokers::<S>(Some(topic)).await?;
        let brokers = answers.len();
        let mut all = Vec::new();
        let mut failures = Vec::new();
        for (broker, listed) in answers {
            match listed {
                Ok(listed) => all.extend(listed),
                Err(error) => failures.push((broker, error)),
            }
        }
        match failures.first() {
            Some((_, error)) if failures.len() == brokers => Err(error.clone()),
            _ => Ok((all, failures)),
        }
    }

    /// Returns the result of each broker. `topic` stores the objects that the brokers list.
    pub(super) async fn ask_all_brokers<S>(&self, topic: Option<&str>) -> Result<Answers<S>, Error>
    where
        S: SplitRequest<Key = i32, Question = ()>,
    {
        let deadline = self.kafka.deadline();
        let mut cluster = self.kafka.refresh(deadline).await?;
        loop {
            let brokers = cluster.brokers.keys().map(|id| (*id, ())).collect();
            cluster = tokio::select! {
                biased;
                answers = ask_all_until::<S>(&self.kafka, &[], brokers, deadline) => return answers,
                Ok(rest) = self.takeover(&cluster, topic, deadline) => rest,
            };
        }
    }

    /// Waits until a broker has left the cluster, and the others have taken over.
    async fn takeover(
        &self,
        before: &Cluster,
        topic: Option<&str>,
        deadline: Instant,
    ) -> Result<Arc<Cluster>, Error> {
        loop {
            self.kafka.running()?.runtime.sleep_until(Instant::now() + TAKEOVER_INTERVAL).await;
            let now = self.kafka.refresh(deadline).await?;
            if before.brokers.keys().any(|id| !now.brokers.contains_key(id))
                && self.is_settled(&now, topic, deadline).await
            {
                return Ok(now);
            }
        }
    }

    /// Whether each broker knows exactly the brokers of `cluster`, and a leader for each partition of `topic`.
    async fn is_settled(&self, cluster: &Cluster, topic: Option<&str>, deadline: Instant) -> bool {
        let Some(topic) = topic else { return true };
        let request = |_| MetadataRequest {
            topics: Some(vec![MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let is_known = |id: i32| cluster.brokers.contains_key(&id);
        for broker in cluster.brokers.keys() {
            let Ok(told) = self.kafka.ask(*broker, NO_CREATION_FROM, request, deadline).await else {
                return false;
            };
            let agrees = told.brokers.len() == cluster.brokers.len()
                && told.brokers.iter().all(|it| is_known(it.node_id))
                && told.topics.iter().all(|it| it.partitions.iter().all(|it| is_known(it.leader_id)));
            if !agrees {
                return false;
            }
        }
        true
    }
}
