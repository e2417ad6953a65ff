//! Electing the leaders of partitions (KIP-183, KIP-460).

use std::sync::Arc;

use ottla_protocol::{
    ErrorCode,
    messages::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse, TopicPartitions},
};

use super::{
    Admin, BROKER_TIMEOUT_MS, check, lasting,
    split_request::{Answers, Partition, SplitRequest, ask_all, flatten, partition_name, spread},
};
use crate::{coordinator::by_topic, error::Error, kafka::Whom, metadata::cluster::Cluster};

/// Which replica may become the leader.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
pub enum Election {
    /// The first replica of the partition, if it is in sync. Requires Kafka 2.2.
    Preferred = 0,
    /// Any live replica, if the partition has no leader. This can lose records. Requires Kafka 2.4.
    Unclean = 1,
}

impl Admin {
    /// Elects leaders. Returns the results in the given order: `false` if a partition needed no election.
    ///
    /// # Errors
    /// No broker responds in time. Each partition has its own result: `UnknownTopic`, or `Broker` if no
    /// replica qualifies.
    pub async fn elect_leaders<N: Into<Arc<str>>>(
        &self,
        election: Election,
        partitions: impl IntoIterator<Item = (N, i32)>,
    ) -> Result<Vec<(Arc<str>, i32, Result<bool, Error>)>, Error> {
        let asked = partitions.into_iter().map(|(topic, index)| ((topic.into(), index), election)).collect();
        ask_all::<ElectLeaders>(&self.kafka, &[], asked).await.map(spread)
    }
}

struct ElectLeaders;

impl SplitRequest for ElectLeaders {
    type Key = Partition;
    type Question = Election;
    type Request = ElectLeadersRequest;
    type Answer = bool;

    const VERSION_MIN: i16 = 0;

    fn name(key: &Partition) -> String {
        partition_name(key)
    }

    fn broker(cluster: &Cluster, _: &Partition, failures: u32) -> Result<i32, Error> {
        Whom::Controller.find(cluster, failures)
    }

    fn request(part: &[(&Partition, &Election)]) -> ElectLeadersRequest {
        let topic = |(topic, partitions)| TopicPartitions { topic, partitions, ..Default::default() };
        let topics = by_topic(part.iter().map(|&(key, _)| key.clone())).map(topic).collect();
        ElectLeadersRequest {
            election_type: *part[0].1 as i8,
            topic_partitions: Some(topics),
            timeout_ms: BROKER_TIMEOUT_MS,
            ..Default::default()
        }
    }

    fn answers(
        response: ElectLeadersResponse,
        _: &[(&Partition, &Election)],
    ) -> Result<Answers<Self>, Error> {
        check(response.error_code, None, || "electing leaders".into())?;
        let told =
            flatten(response.replica_election_results.into_iter().map(|it| (it.topic, it.partition_result)));
        let answers = told.map(|(topic, told)| {
            let key = (topic, told.partition_id);
            let doing = || format!("electing the leader of {}", partition_name(&key));
            let result = check(told.error_code, told.error_message.as_deref(), doing).map(|()| true);
            match told.error_code {
                ErrorCode::ELECTION_NOT_NEEDED => (key, Ok(false)),
                ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE | ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE => {
                    (key, result.map_err(lasting))
                }
                _ => (key, result),
            }
        });
        Ok(answers.collect())
    }
}
