//! Describing clusters, brokers and topics.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use ottla_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponsePartition, MetadataResponseTopic,
};

use super::{Admin, TopicListing};
use crate::{
    error::{Error, ErrorKind},
    kafka::Whom,
    metadata::cluster::Cluster,
    net::versions::EMPTY_IS_NONE_FROM,
};

/// A cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ClusterDescription {
    /// The cluster id, if the broker reports one.
    pub cluster_id: Option<String>,
    /// The id of the controller, the broker that changes topics. `None` during an election.
    pub controller: Option<i32>,
    /// The brokers, sorted by id.
    pub brokers: Vec<BrokerDescription>,
}

/// A broker.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct BrokerDescription {
    /// The id.
    pub id: i32,
    /// The address for clients, as `host:port`.
    pub address: String,
    /// The rack, as named by the operator of the cluster.
    pub rack: Option<String>,
}

/// A topic.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct TopicDescription {
    /// The name.
    pub name: String,
    /// The topic id (KIP-516), which changes if the topic is deleted and created again. `None` if the brokers
    /// do not support ids.
    pub id: Option<[u8; 16]>,
    /// Whether the cluster uses the topic for its own data.
    pub is_internal: bool,
    /// The partitions, sorted by number.
    pub partitions: Vec<PartitionDescription>,
}

/// A partition.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct PartitionDescription {
    /// The number.
    pub partition: i32,
    /// The broker that leads the partition, if there is one at the moment.
    pub leader: Option<i32>,
    /// The brokers that have a replica.
    pub replicas: Vec<i32>,
    /// The brokers with a replica that is in sync.
    pub in_sync: Vec<i32>,
}

impl Admin {
    /// Describes the cluster and its brokers.
    ///
    /// # Errors
    /// No broker responds in time.
    pub async fn describe_cluster(&self) -> Result<ClusterDescription, Error> {
        let cluster = self.kafka.refresh(self.kafka.deadline()).await?;
        let brokers = cluster.brokers.iter().map(|(id, broker)| BrokerDescription {
            id: *id,
            address: broker.address.to_string(),
            rack: broker.rack.clone(),
        });
        let brokers = brokers.collect();
        Ok(ClusterDescription { cluster_id: cluster.id.clone(), controller: cluster.controller, brokers })
    }

    /// Lists all topics, sorted by name.
    ///
    /// # Errors
    /// No broker responds in time, or the request is refused.
    pub async fn list_topics(&self) -> Result<Vec<TopicListing>, Error> {
        let answer = self.metadata(None).await?;
        let listing = |topic: MetadataResponseTopic| {
            Some(TopicListing { name: topic.name?.to_string(), is_internal: topic.is_internal })
        };
        let mut topics: Vec<_> = answer.topics.into_iter().filter_map(listing).collect();
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(topics)
    }

    /// Describes topics, in the order in which they were named.
    ///
    /// # Errors
    /// No broker responds in time. Each topic has its own result.
    pub async fn describe_topics<N: AsRef<str>>(
        &self,
        names: impl IntoIterator<Item = N>,
    ) -> Result<Vec<(String, Result<TopicDescription, Error>)>, Error> {
        let names: Vec<String> = names.into_iter().map(|name| name.as_ref().to_owned()).collect();
        let answer = self.metadata(Some(&names)).await?;
        let told: BTreeMap<_, _> =
            answer.topics.iter().filter_map(|topic| Some((topic.name.as_deref()?, topic))).collect();
        let described = names.into_iter().map(|name| {
            let description = match told.get(&*name) {
                Some(topic) if topic.error_code.is_none() => Ok(description(&name, topic)),
                Some(topic) => {
                    Err(Error::refused(topic.error_code, &format!("describing topic {name}"), None))
                }
                None => Err(super::unanswered(&format!("topic {name}"))),
            };
            (name, description)
        });
        Ok(described.collect())
    }

    async fn metadata(&self, names: Option<&[String]>) -> Result<MetadataResponse, Error> {
        let topic =
            |name: &String| MetadataRequestTopic { name: Some(name.as_str().into()), ..Default::default() };
        let request = MetadataRequest {
            topics: names.map(|names| names.iter().map(topic).collect()),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        // A broker that is cut off from the others knows no leaders, so another one gets the request once more.
        let is_repeated = AtomicBool::new(false);
        let judge = |told: &MetadataResponse| {
            let is_doubtful =
                Cluster::told(told, None).is_ok_and(|it| it.brokers.len() > 1 && it.lacks_all_leaders());
            match is_doubtful && !is_repeated.swap(true, Ordering::Relaxed) {
                true => Err(Error::new(ErrorKind::Retriable, "the topics have no leaders")),
                false => Ok(()),
            }
        };
        self.kafka.call(Whom::Any, EMPTY_IS_NONE_FROM, &request, self.kafka.deadline(), judge).await
    }
}

fn description(name: &str, topic: &MetadataResponseTopic) -> TopicDescription {
    let partition = |told: &MetadataResponsePartition| PartitionDescription {
        partition: told.partition_index,
        leader: Some(told.leader_id).filter(|id| *id >= 0),
        replicas: told.replica_nodes.clone(),
        in_sync: told.isr_nodes.clone(),
    };
    let mut partitions: Vec<_> = topic.partitions.iter().map(partition).collect();
    partitions.sort_by_key(|partition| partition.partition);
    let id = Some(topic.topic_id).filter(|id| !id.is_zero()).map(|id| *id.as_bytes());
    TopicDescription { name: name.to_owned(), id, is_internal: topic.is_internal, partitions }
}
