//! Committed offsets for partitions that the program assigns itself.

use std::sync::Arc;

use super::topic_ids::{TopicIds, replaced_topic};
use crate::{
    config::OffsetReset,
    consumer::{
        Consumer, StartAt,
        control::Control,
        partition::{Key, NO_ID, Partition},
    },
    coordinator::{ByPartition, CommitIds, Coordinator, Identity},
    error::{Error, ErrorKind},
};

/// # Offsets in Kafka
///
/// With a [`group_id`](crate::consumer::ConsumerBuilder::group_id), a consumer can store its offsets in Kafka without
/// joining the group. The group must have no members.
impl Consumer {
    /// Assigns partitions at their committed offsets. [`offset_reset`](crate::consumer::ConsumerBuilder::offset_reset)
    /// says where a partition without one starts.
    ///
    /// # Errors
    /// `Config` without a group, `Auth`, or `Timeout`. Then no partition is assigned.
    pub async fn assign_committed<N: Into<Arc<str>>>(
        &mut self,
        partitions: impl IntoIterator<Item = (N, i32)>,
    ) -> Result<(), Error> {
        let partitions: Vec<_> =
            partitions.into_iter().map(|(topic, number)| (topic.into(), number)).collect();
        let coordinator = Coordinator::new(&self.kafka, self.group_id()?);
        let attempt = || coordinator.commits_with_epochs(Some(&partitions), true);
        let committed = coordinator.retry(self.kafka.deadline(), attempt).await?;
        for pair in partitions {
            let (offset, epoch) = committed.get(&pair).map(|(commit, epoch)| (commit.offset, *epoch)).unzip();
            let key = Key { topic: pair.0, partition: pair.1 };
            self.assign_with(&key, self.start_at(offset), |partition| partition.inherit(epoch.flatten()));
        }
        Ok(())
    }

    /// Commits an offset for each topic and partition: that of the next record to read, so one more than the last
    /// processed one.
    ///
    /// # Errors
    /// `Config` without a group, `Fenced` if the group has members, or the first error of a partition. Other partitions may
    /// have been committed. `UnknownTopic` or `OffsetOutOfRange` if the offset is from a topic that was created again, or from
    /// truncated records: see [the guide](crate::guide::consuming#where-reading-starts-and-how-it-continues).
    pub async fn commit<N: Into<Arc<str>>>(
        &mut self,
        offsets: impl IntoIterator<Item = (N, i32, i64)>,
    ) -> Result<(), Error> {
        self.control.commit(by_partition(offsets)).await
    }

    pub(super) fn group_id(&self) -> Result<&str, Error> {
        self.config.group.required_id()
    }

    /// Where a partition with this committed offset starts.
    pub(super) fn start_at(&self, committed: Option<i64>) -> StartAt {
        match (committed, self.config.offset_reset) {
            (Some(offset), _) => StartAt::Offset(offset),
            (None, OffsetReset::Latest) => StartAt::Latest,
            (None, OffsetReset::Earliest | OffsetReset::None) => StartAt::Earliest,
        }
    }
}

impl Control {
    /// Commits for a consumer that is no member.
    pub(super) async fn commit(&self, offsets: ByPartition<i64>) -> Result<(), Error> {
        let coordinator = self.coordinator()?;
        let mut topics = Vec::new();
        let mut epochs = ByPartition::new();
        for (key @ (topic, number), &offset) in &offsets {
            let look =
                |it: &Partition| check_log(it, key, offset).map(|()| (it.topic_id, it.epoch_at(offset)));
            // The id of an unassigned partition is unknown.
            let (id, epoch) = self.of(topic, *number, look).transpose()?.unwrap_or((NO_ID, None));
            topics.push((topic.clone(), id));
            epochs.extend(epoch.map(|epoch| (key.clone(), epoch)));
        }
        let attempt = || async {
            let ids = TopicIds::for_commit(&coordinator, &topics).await?;
            ids.confirm(&topics)?;
            let by_name = topics.iter().filter(|(_, id)| *id != NO_ID).cloned().collect();
            let ids = CommitIds { by_name, are_required: ids.are_unchecked };
            let codes = coordinator.commit_with_epochs(&Identity::OUTSIDER, &offsets, &epochs, &ids).await?;
            match codes.into_iter().find(|(_, code)| !code.is_none()) {
                Some(((topic, partition), code)) => Err(coordinator.commit_refusal(&topic, partition, code)),
                None => Ok(()),
            }
        };
        coordinator.retry(self.kafka.deadline(), attempt).await
    }

    /// The coordinator in the cluster that the consumer has read, because the offsets belong to that cluster.
    fn coordinator(&self) -> Result<Arc<Coordinator>, Error> {
        let group = self.config.group.required_id()?;
        let incarnation = self.shared.state.lock().incarnation();
        let kafka = self.kafka.bound_to(incarnation.unwrap_or_else(|| self.kafka.incarnation()));
        let mut last = self.coordinator.lock();
        last.take_if(|last| last.incarnation() != kafka.incarnation());
        Ok(last.get_or_insert_with(|| Arc::new(Coordinator::new(&kafka, group))).clone())
    }
}

/// Fails if a commit of this offset would pass unread records, because the offset is from before a change of the log.
pub(super) fn check_log(
    partition: &Partition,
    (topic, number): &(Arc<str>, i32),
    offset: i64,
) -> Result<(), Error> {
    let Some(change) = partition.change_against(offset) else { return Ok(()) };
    let error = change.kept.map_or_else(
        || replaced_topic(topic),
        |kept| {
            let what = format!(
                "cannot commit offset {offset}: partition {number} of topic {topic} was truncated to offset {kept}"
            );
            Error::new(ErrorKind::OffsetOutOfRange, what).with_offset(kept)
        },
    );
    Err(error.about(topic, Some(*number)))
}

pub(super) fn by_partition<N: Into<Arc<str>>>(
    offsets: impl IntoIterator<Item = (N, i32, i64)>,
) -> ByPartition<i64> {
    offsets.into_iter().map(|(topic, number, offset)| ((topic.into(), number), offset)).collect()
}
