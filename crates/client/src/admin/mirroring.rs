//! The calls that only `ottla mirror` needs. They are no part of the client's API, and may change in any version.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_protocol::{
    KEEP_OFFSETS, Records,
    messages::{
        api_versions::ApiVersionsResponse,
        describe_cluster::{DescribeClusterRequest, DescribeClusterResponse},
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use tokio::time::Instant;

use super::{
    Admin, BROKER_TIMEOUT_MS, check,
    features::ApiVersions,
    group_offsets::outcome,
    offset_fetch::{OffsetFetch, OffsetKinds},
    split_request::{Partition, SplitRequest, ask_all, flatten, partition_name, topics_of},
    unanswered,
};
use crate::{
    coordinator::{ByPartition, Commit, Coordinator, Identity, by_topic},
    error::{Error, ErrorKind},
    kafka::{ANSWER_MAX, Running, Whom},
    net::{
        pool::{Peer, Purpose},
        versions::Wanted,
    },
};

/// The first versions with tagged fields.
const API_VERSIONS_TAGS_FROM: i16 = 3;
const PRODUCE_TAGS_FROM: i16 = 9;
/// The last version of Produce that names its topics.
const BY_NAME_TO: i16 = 12;
/// The bit of ALTER in a set of authorized operations.
const ALTER: i32 = 1 << 7;

#[doc(hidden)]
impl Admin {
    /// Whether the brokers take batches with their offsets.
    pub async fn keeps_offsets(&self) -> Result<bool, Error> {
        let request = |version| {
            let mut request = ApiVersions::request(&[]);
            if version >= API_VERSIONS_TAGS_FROM {
                request.unknown_tagged_fields.insert(KEEP_OFFSETS, Bytes::new());
            }
            request
        };
        let judge = |told: &ApiVersionsResponse| check(told.error_code, None, || "listing the APIs".into());
        let told = self.kafka.call_with(Whom::Any, 0, request, self.kafka.deadline(), judge).await?;
        Ok(told.unknown_tagged_fields.get(KEEP_OFFSETS).is_some())
    }

    /// Whether the user may alter the cluster, which includes granting itself any permission.
    pub async fn is_administrator(&self) -> Result<bool, Error> {
        let request =
            DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
        let judge = |told: &DescribeClusterResponse| {
            check(told.error_code, told.error_message.as_deref(), || "describing the cluster".into())
        };
        let told = self.kafka.call(Whom::Any, 0, &request, self.kafka.deadline(), judge).await?;
        Ok(told.cluster_authorized_operations & ALTER != 0)
    }

    /// Writes batches as they are, with one attempt. Returns the first offset in each partition. The call timeout
    /// starts again while the request is moving, because a batch cannot be made smaller.
    pub async fn write_batches(
        &self,
        batches: &ByPartition<Bytes>,
        keep_offsets: bool,
    ) -> Result<ByPartition<Result<i64, Error>>, Error> {
        let topics = topics_of(batches.keys());
        let cluster = self.kafka.cluster(&topics, self.kafka.deadline()).await?;
        let mut results = ByPartition::new();
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for (key, bytes) in batches {
            match cluster.leader(&key.0, key.1) {
                Ok(leader) => parts.entry(leader).or_default().push((key, bytes)),
                Err(error) => drop(results.insert(key.clone(), Err(error))),
            }
        }
        let answers =
            join_all(parts.iter().map(|(leader, part)| self.write_to(*leader, part, keep_offsets))).await;
        for (part, mut answer) in parts.into_values().zip(answers) {
            for (key, _) in part {
                let result = match &mut answer {
                    Ok(all) => all.remove(key).unwrap_or_else(|| Err(unanswered(&partition_name(key)))),
                    Err(error) => Err(error.clone()),
                };
                results.insert(key.clone(), result);
            }
        }
        Ok(results)
    }

    /// The offsets of a group with their metadata, of all partitions or of some. With `stable`, it waits for open
    /// transactions that change them.
    pub async fn read_commits(
        &self,
        group: &str,
        partitions: Option<&[(Arc<str>, i32)]>,
        stable: bool,
    ) -> Result<ByPartition<Commit>, Error> {
        let coordinator = Coordinator::new(&self.kafka, group);
        coordinator.retry(self.kafka.deadline(), || coordinator.commits(partitions, stable)).await
    }

    /// The same for all partitions of many groups.
    pub async fn read_commits_of_groups(
        &self,
        groups: &[String],
        stable: bool,
    ) -> Result<Vec<(String, Result<Arc<[(Partition, Commit)]>, Error>)>, Error> {
        let wanted = if stable { OffsetKinds::StableCommits } else { OffsetKinds::Commits };
        ask_all::<OffsetFetch>(&self.kafka, &[], groups.iter().map(|id| (id.clone(), wanted)).collect()).await
    }

    /// Commits offsets with their metadata for a group without members. Returns the partitions that were refused.
    pub async fn write_commits(
        &self,
        group: &str,
        commits: &ByPartition<Commit>,
    ) -> Result<ByPartition<Error>, Error> {
        let coordinator = Coordinator::new(&self.kafka, group);
        let outsider = Identity::OUTSIDER;
        let codes = coordinator
            .retry(self.kafka.deadline(), || coordinator.commit_with_metadata(&outsider, commits))
            .await?;
        let outcomes = commits.keys().map(|key| outcome(&codes, key.clone(), "changing", group));
        Ok(outcomes.filter_map(|(key, result)| Some((key, result.err()?))).collect())
    }

    async fn write_to(
        &self,
        leader: i32,
        part: &[(&Partition, &Bytes)],
        keep_offsets: bool,
    ) -> Result<ByPartition<Result<i64, Error>>, Error> {
        let partition = |&((topic, index), bytes): &(&Partition, &Bytes)| {
            (
                topic.clone(),
                PartitionProduceData {
                    index: *index,
                    records: Records::Bytes(bytes.clone()),
                    ..Default::default()
                },
            )
        };
        let topic = |(name, partition_data)| TopicProduceData { name, partition_data, ..Default::default() };
        let mut request = ProduceRequest {
            acks: -1,
            timeout_ms: BROKER_TIMEOUT_MS,
            topic_data: by_topic(part.iter().map(partition)).map(topic).collect(),
            ..Default::default()
        };
        let mut wanted = Wanted { least: 0, most: BY_NAME_TO };
        if keep_offsets {
            wanted.least = PRODUCE_TAGS_FROM;
            request.unknown_tagged_fields.insert(KEEP_OFFSETS, Bytes::new());
        }
        let Running { pool, runtime, .. } = self.kafka.running()?;
        let connection = pool.connection(&Peer::Broker(leader), Purpose::Produce, Instant::now())?;
        let mut writing = pin!(connection.call(wanted, |_| request.clone(), ANSWER_MAX, None));
        let told = loop {
            let steps = connection.traffic().slow_steps();
            tokio::select! {
                told = &mut writing => break told.map_err(|failure| failure.error)?,
                () = runtime.sleep_until(self.kafka.deadline()) => {}
            }
            if steps == connection.traffic().slow_steps() {
                return Err(Error::new(
                    ErrorKind::Timeout,
                    format!("broker {leader} did not respond in time"),
                ));
            }
        };
        let told = flatten(told.responses.into_iter().map(|it| (it.name, it.partition_responses)));
        let results = told.map(|(topic, told)| {
            let key = (topic, told.index);
            let doing = || format!("writing to {}", partition_name(&key));
            let result = check(told.error_code, told.error_message.as_deref(), doing);
            (key, result.map(|()| told.base_offset))
        });
        Ok(results.collect())
    }
}
