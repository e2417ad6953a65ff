//! The log directories of brokers, and moving replicas between them (KIP-113).

use std::{collections::BTreeMap, sync::Arc};

use ottla_protocol::{
    ErrorCode,
    messages::{
        alter_replica_log_dirs::{
            AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
            AlterReplicaLogDirsResponse,
        },
        describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult},
    },
};

use super::{
    Admin, check, known, lasting,
    split_request::{Answers, SplitRequest, ask_all, flatten},
};
use crate::{coordinator::by_topic, error::Error, metadata::cluster::Cluster};

/// A directory in which a broker stores partitions.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogDirDescription {
    /// The absolute path.
    pub path: String,
    /// Why the directory is offline, if it is.
    pub error: Option<Error>,
    /// The size of its volume. `None` before Kafka 3.3.
    pub total_bytes: Option<i64>,
    /// The free space on its volume. `None` before Kafka 3.3.
    pub usable_bytes: Option<i64>,
    /// Its replicas, sorted by topic and partition.
    pub replicas: Vec<ReplicaDescription>,
}

/// A replica in a log directory.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ReplicaDescription {
    /// The topic.
    pub topic: Arc<str>,
    /// The number of the partition.
    pub partition: i32,
    /// The size of its segments.
    pub size_bytes: i64,
    /// How far it is behind the high watermark or, for a future replica, behind the current one.
    pub offset_lag: i64,
    /// Whether this is a copy that will replace the replica in another directory.
    pub is_future: bool,
}

/// Identifies the replica of a partition on a broker.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Replica {
    /// The topic.
    pub topic: Arc<str>,
    /// The number of the partition.
    pub partition: i32,
    /// The id of the broker.
    pub broker: i32,
}

impl Admin {
    /// Describes the log directories of brokers, in the given order. Directories are sorted by path.
    ///
    /// # Errors
    /// No broker responds in time. Each broker has its own result: `Timeout` if it is down or unknown.
    pub async fn describe_log_dirs(
        &self,
        brokers: impl IntoIterator<Item = i32>,
    ) -> Result<Vec<(i32, Result<Vec<LogDirDescription>, Error>)>, Error> {
        let asked = brokers.into_iter().map(|id| (id, ())).collect();
        ask_all::<DescribeLogDirs>(&self.kafka, &[], asked).await
    }

    /// Starts moving replicas to other directories of their brokers, named by absolute path. Returns the
    /// results in the given order, without waiting for the data.
    ///
    /// # Errors
    /// No broker responds in time. Each replica has its own result: `Broker` with LOG_DIR_NOT_FOUND, or with
    /// REPLICA_NOT_AVAILABLE if the broker does not have the replica.
    pub async fn alter_log_dirs<P: Into<String>>(
        &self,
        moves: impl IntoIterator<Item = (Replica, P)>,
    ) -> Result<Vec<(Replica, Result<(), Error>)>, Error> {
        let asked = moves.into_iter().map(|(replica, path)| (replica, path.into())).collect();
        ask_all::<AlterReplicaLogDirs>(&self.kafka, &[], asked).await
    }
}

struct DescribeLogDirs;

impl SplitRequest for DescribeLogDirs {
    type Key = i32;
    type Question = ();
    type Request = DescribeLogDirsRequest;
    type Answer = Vec<LogDirDescription>;

    const VERSION_MIN: i16 = 0;

    fn name(key: &i32) -> String {
        format!("broker {key}")
    }

    fn broker(_: &Cluster, broker: &i32, _: u32) -> Result<i32, Error> {
        Ok(*broker)
    }

    fn request(_: &[(&i32, &())]) -> DescribeLogDirsRequest {
        DescribeLogDirsRequest { topics: None, ..Default::default() }
    }

    fn answers(response: DescribeLogDirsResponse, part: &[(&i32, &())]) -> Result<Answers<Self>, Error> {
        let broker = *part[0].0;
        // Before Kafka 3.2, a broker denies the request with an empty list.
        let is_denied = response.error_code.is_none() && response.results.is_empty();
        let code = if is_denied { ErrorCode::CLUSTER_AUTHORIZATION_FAILED } else { response.error_code };
        check(code, None, || format!("describing the log directories of broker {broker}"))?;
        let mut directories: Vec<_> = response.results.into_iter().map(directory).collect();
        directories.sort_by(|one, other| one.path.cmp(&other.path));
        Ok([(broker, Ok(directories))].into())
    }
}

fn directory(told: DescribeLogDirsResult) -> LogDirDescription {
    let mut replicas: Vec<_> = flatten(told.topics.into_iter().map(|it| (it.name, it.partitions)))
        .map(|(topic, it)| ReplicaDescription {
            topic,
            partition: it.partition_index,
            size_bytes: it.partition_size,
            offset_lag: it.offset_lag,
            is_future: it.is_future_key,
        })
        .collect();
    replicas.sort_by_key(|it| (it.topic.clone(), it.partition));
    let error = check(told.error_code, None, || format!("describing directory {}", told.log_dir)).err();
    LogDirDescription {
        path: told.log_dir.into(),
        error: error.map(lasting),
        total_bytes: known(told.total_bytes),
        usable_bytes: known(told.usable_bytes),
        replicas,
    }
}

struct AlterReplicaLogDirs;

impl SplitRequest for AlterReplicaLogDirs {
    type Key = Replica;
    type Question = String;
    type Request = AlterReplicaLogDirsRequest;
    type Answer = ();

    const VERSION_MIN: i16 = 0;

    fn name(key: &Replica) -> String {
        format!("partition {} of topic {} on broker {}", key.partition, key.topic, key.broker)
    }

    fn broker(_: &Cluster, replica: &Replica, _: u32) -> Result<i32, Error> {
        Ok(replica.broker)
    }

    fn request(part: &[(&Replica, &String)]) -> AlterReplicaLogDirsRequest {
        let mut paths = BTreeMap::<&str, Vec<_>>::new();
        for (replica, path) in part {
            paths.entry(path).or_default().push((replica.topic.clone(), replica.partition));
        }
        let topic = |(name, partitions)| AlterReplicaLogDirTopic { name, partitions, ..Default::default() };
        let dirs = paths.into_iter().map(|(path, partitions)| AlterReplicaLogDir {
            path: path.into(),
            topics: by_topic(partitions).map(topic).collect(),
            ..Default::default()
        });
        AlterReplicaLogDirsRequest { dirs: dirs.collect(), ..Default::default() }
    }

    fn answers(
        response: AlterReplicaLogDirsResponse,
        part: &[(&Replica, &String)],
    ) -> Result<Answers<Self>, Error> {
        let told = flatten(response.results.into_iter().map(|it| (it.topic_name, it.partitions)));
        let answers = told.map(|(topic, told)| {
            let key = Replica { topic, partition: told.partition_index, broker: part[0].0.broker };
            let result = check(told.error_code, None, || format!("moving {}", Self::name(&key)));
            (key, result.map_err(lasting))
        });
        Ok(answers.collect())
    }
}
