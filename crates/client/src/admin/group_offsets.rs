//! Reading, changing and deleting the committed offsets of groups.

use std::{collections::BTreeMap, sync::Arc};

use ottla_protocol::{
    ErrorCode,
    messages::offset_delete::{OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
};

use super::{
    Admin, check,
    offset_fetch::{OffsetFetch, OffsetKinds},
    split_request::{Partition, ask_all, flatten, partition_name, spread},
    unanswered,
};
use crate::{
    coordinator::{ByPartition, Coordinator, Identity, by_topic},
    error::{Error, ErrorKind},
};

/// The committed offsets of a group, by topic and partition. Each is that of the next record to read.
pub type GroupOffsets = BTreeMap<(Arc<str>, i32), i64>;

impl Admin {
    /// Returns all committed offsets of groups, in the given order. A group that does not exist has none.
    ///
    /// # Errors
    /// No broker responds in time. Each group has its own result.
    pub async fn list_group_offsets<N: AsRef<str>>(
        &self,
        groups: impl IntoIterator<Item = N>,
    ) -> Result<Vec<(String, Result<GroupOffsets, Error>)>, Error> {
        let asked = groups.into_iter().map(|id| (id.as_ref().to_owned(), OffsetKinds::Commits)).collect();
        let listed =
            ask_all::<OffsetFetch>(&self.kafka, &[], asked).await?.into_iter().map(|(id, commits)| {
                (
                    id,
                    commits.map(|all| {
                        ByPartition::from_iter(all.iter().map(|(key, it)| (key.clone(), it.offset)))
                    }),
                )
            });
        Ok(listed.collect())
    }

    /// The leader epochs that a group has committed with its offsets.
    #[doc(hidden)]
    pub async fn committed_leader_epochs(&self, group: &str) -> Result<Vec<((Arc<str>, i32), i32)>, Error> {
        let coordinator = Coordinator::new(&self.kafka, group);
        let commits =
            coordinator.retry(self.kafka.deadline(), || coordinator.commits_with_epochs(None, false)).await?;
        Ok(commits.into_iter().filter_map(|(partition, (_, epoch))| Some((partition, epoch?))).collect())
    }

    /// The id of the broker that coordinates a group.
    #[doc(hidden)]
    pub async fn group_coordinator(&self, group: &str) -> Result<i32, Error> {
        let coordinator = Coordinator::new(&self.kafka, group);
        coordinator.retry(self.kafka.deadline(), || coordinator.find()).await
    }

    /// Commits offsets for a group that has no members, and creates the group if necessary. Returns the
    /// results in the given order. If a partition is named more than once, the last offset counts.
    ///
    /// # Errors
    /// The coordinator does not respond in time. `Config`: an offset is negative. Each partition has its own
    /// result: `UnknownTopic`, or `Fenced` if the group has members.
    pub async fn alter_group_offsets<N: Into<Arc<str>>>(
        &self,
        group: &str,
        offsets: impl IntoIterator<Item = (N, i32, i64)>,
    ) -> Result<Vec<(Arc<str>, i32, Result<(), Error>)>, Error> {
        let asked = non_negative(offsets)?;
        if asked.is_empty() {
            return Ok(Vec::new());
        }
        let coordinator = Coordinator::new(&self.kafka, group);
        let outsider = Identity::OUTSIDER;
        let offsets = asked.iter().cloned().collect();
        let codes =
            coordinator.retry(self.kafka.deadline(), || coordinator.commit(&outsider, &offsets)).await?;
        Ok(spread(asked.into_iter().map(|(key, _)| outcome(&codes, key, "changing", group))))
    }

    /// Deletes committed offsets of a group. Returns the results in the given order. Requires Kafka 2.4.
    ///
    /// # Errors
    /// The coordinator does not respond in time, or the group does not exist. Each partition has its own
    /// result: `UnknownTopic`, or `Broker` with GROUP_SUBSCRIBED_TO_TOPIC if a member reads the topic.
    pub async fn delete_group_offsets<N: Into<Arc<str>>>(
        &self,
        group: &str,
        partitions: impl IntoIterator<Item = (N, i32)>,
    ) -> Result<Vec<(Arc<str>, i32, Result<(), Error>)>, Error> {
        let asked: Vec<Partition> =
            partitions.into_iter().map(|(topic, index)| (topic.into(), index)).collect();
        let partition = |(topic, partition_index)| {
            (topic, OffsetDeleteRequestPartition { partition_index, ..Default::default() })
        };
        let topic = |(name, partitions)| OffsetDeleteRequestTopic { name, partitions, ..Default::default() };
        let request = |_| OffsetDeleteRequest {
            group_id: group.into(),
            topics: by_topic(asked.iter().cloned().map(partition)).map(topic).collect(),
            ..Default::default()
        };
        let coordinator = Coordinator::new(&self.kafka, group);
        let attempt = || coordinator.ask(0, request, |told| told.error_code);
        let told = coordinator.retry(self.kafka.deadline(), attempt).await?;
        check(told.error_code, None, || format!("deleting offsets of group {group}"))?;
        let told = flatten(told.topics.into_iter().map(|it| (it.name, it.partitions)));
        let codes = told.map(|(topic, it)| ((topic, it.partition_index), it.error_code)).collect();
        Ok(spread(asked.into_iter().map(|key| outcome(&codes, key, "deleting", group))))
    }
}

pub(super) fn non_negative<N: Into<Arc<str>>>(
    offsets: impl IntoIterator<Item = (N, i32, i64)>,
) -> Result<Vec<(Partition, i64)>, Error> {
    let asked: Vec<(Partition, i64)> =
        offsets.into_iter().map(|(topic, partition, offset)| ((topic.into(), partition), offset)).collect();
    if let Some((key, offset)) = asked.iter().find(|(_, offset)| *offset < 0) {
        let what = format!("the offset {offset} for {} is negative", partition_name(key));
        return Err(Error::new(ErrorKind::Config, what));
    }
    Ok(asked)
}

pub(super) fn outcome(
    codes: &ByPartition<ErrorCode>,
    key: Partition,
    doing: &str,
    group: &str,
) -> (Partition, Result<(), Error>) {
    let result = codes.get(&key).ok_or_else(|| unanswered(&partition_name(&key))).and_then(|&code| {
        let reason = (code == ErrorCode::UNKNOWN_MEMBER_ID).then_some("stop the group's members first");
        check(code, reason, || format!("{doing} the offset of group {group} in {}", partition_name(&key)))
    });
    (key, result)
}
