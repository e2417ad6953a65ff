//! Share groups (KIP-932): describing them, and reading, changing and deleting their start offsets.

use std::{collections::BTreeMap, sync::Arc};

use ottla_protocol::messages::{
    alter_share_group_offsets::{
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
        AlterShareGroupOffsetsRequestTopic,
    },
    delete_share_group_offsets::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic},
    describe_share_group_offsets::{
        DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
        DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup,
    },
    share_group_describe::{Member, ShareGroupDescribeRequest, ShareGroupDescribeResponse},
};

use super::{
    Admin, GroupDescription, MemberDescription, check,
    describe_groups::{GROUPS_MAX, sorted},
    group_offsets::{non_negative, outcome},
    known,
    split_request::{Answers, SplitRequest, ask_all, flatten, partition_name, sent_to_coordinator, spread},
    unanswered,
};
use crate::{
    coordinator::{ByPartition, Coordinator, by_topic},
    error::Error,
};

/// The group type and the protocol type of share groups.
const SHARE: &str = "share";

/// Where a share group stands in each of its partitions, by topic and partition.
pub type ShareGroupOffsets = BTreeMap<(Arc<str>, i32), ShareOffset>;

/// Where a share group stands in one partition.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ShareOffset {
    /// All records before this offset are finished. `None` if the group has not started here yet.
    pub start: Option<i64>,
    /// The number of unfinished offsets from there on, including those that members hold. `None` if it is unknown.
    pub lag: Option<i64>,
}

impl GroupDescription {
    /// Whether it is a share group. Its offsets have their own calls, such as [`Admin::list_share_group_offsets`].
    pub fn is_share_group(&self) -> bool {
        self.group_type == SHARE
    }
}

impl Admin {
    /// Describes share groups, in the given order. [`describe_groups`](Self::describe_groups) describes them too, with more
    /// requests.
    ///
    /// # Errors
    /// No broker responds in time. Each group has its own result: `Broker` with GROUP_ID_NOT_FOUND if it does not exist or
    /// is no share group.
    pub async fn describe_share_groups<N: AsRef<str>>(
        &self,
        groups: impl IntoIterator<Item = N>,
    ) -> Result<Vec<(String, Result<GroupDescription, Error>)>, Error> {
        let asked = groups.into_iter().map(|id| (id.as_ref().to_owned(), ())).collect();
        ask_all::<ShareGroupDescribe>(&self.kafka, &[], asked).await
    }

    /// Returns the start offsets and the lag of share groups, in the given order. A group that does not exist has none.
    ///
    /// # Errors
    /// No broker responds in time. Each group has its own result.
    pub async fn list_share_group_offsets<N: AsRef<str>>(
        &self,
        groups: impl IntoIterator<Item = N>,
    ) -> Result<Vec<(String, Result<ShareGroupOffsets, Error>)>, Error> {
        let asked = groups.into_iter().map(|id| (id.as_ref().to_owned(), ())).collect();
        ask_all::<DescribeOffsets>(&self.kafka, &[], asked).await
    }

    /// Lets a share group without members start again at these offsets, and creates the group if necessary. It forgets all
    /// outcomes and delivery counts in these partitions. Returns the results in the given order. If a partition is named
    /// more than once, the last offset counts.
    ///
    /// # Errors
    /// The coordinator does not respond in time. `Config`: an offset is negative. `Broker` with NON_EMPTY_GROUP: the group
    /// has members. Each partition has its own result, such as `UnknownTopic`.
    pub async fn alter_share_group_offsets<N: Into<Arc<str>>>(
        &self,
        group: &str,
        offsets: impl IntoIterator<Item = (N, i32, i64)>,
    ) -> Result<Vec<(Arc<str>, i32, Result<(), Error>)>, Error> {
        let asked = non_negative(offsets)?;
        if asked.is_empty() {
            return Ok(Vec::new());
        }
        let starts: ByPartition<i64> = asked.iter().cloned().collect();
        let partitions = starts.into_iter().map(|((topic, partition_index), start_offset)| {
            (
                topic,
                AlterShareGroupOffsetsRequestPartition {
                    partition_index,
                    start_offset,
                    ..Default::default()
                },
            )
        });
        let topic = |(topic_name, partitions)| AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions,
            ..Default::default()
        };
        let topics = by_topic(partitions).map(topic).collect();
        let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics, ..Default::default() };
        let coordinator = Coordinator::new(&self.kafka, group);
        let attempt = || coordinator.ask(0, |_| request.clone(), |told| told.error_code);
        let told = coordinator.retry(self.kafka.deadline(), attempt).await?;
        check(told.error_code, told.error_message.as_deref(), || {
            format!("changing offsets of group {group}")
        })?;
        let told = flatten(told.responses.into_iter().map(|it| (it.topic_name, it.partitions)));
        let codes = told.map(|(topic, it)| ((topic, it.partition_index), it.error_code)).collect();
        Ok(spread(asked.into_iter().map(|(key, _)| outcome(&codes, key, "changing", group))))
    }

    /// Makes a share group without members forget these topics. Returns the results in the given order.
    ///
    /// # Errors
    /// The coordinator does not respond in time. `Broker` with NON_EMPTY_GROUP or GROUP_ID_NOT_FOUND. Each topic has its own
    /// result, such as `UnknownTopic`.
    pub async fn delete_share_group_offsets<N: AsRef<str>>(
        &self,
        group: &str,
        topics: impl IntoIterator<Item = N>,
    ) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        let asked: Vec<String> = topics.into_iter().map(|name| name.as_ref().to_owned()).collect();
        let topic = |name: &String| DeleteShareGroupOffsetsRequestTopic {
            topic_name: name.as_str().into(),
            ..Default::default()
        };
        let request = |_| DeleteShareGroupOffsetsRequest {
            group_id: group.into(),
            topics: asked.iter().map(topic).collect(),
            ..Default::default()
        };
        let coordinator = Coordinator::new(&self.kafka, group);
        let attempt = || coordinator.ask(0, request, |told| told.error_code);
        let told = coordinator.retry(self.kafka.deadline(), attempt).await?;
        check(told.error_code, told.error_message.as_deref(), || {
            format!("deleting offsets of group {group}")
        })?;
        let told: BTreeMap<_, _> = told.responses.iter().map(|it| (it.topic_name.as_str(), it)).collect();
        let result = |name: &str| {
            let told = told.get(name).ok_or_else(|| unanswered(&format!("topic {name}")))?;
            let doing = || format!("deleting the offsets of group {group} in topic {name}");
            check(told.error_code, told.error_message.as_deref(), doing)
        };
        Ok(asked.iter().map(|name| (name.clone(), result(name))).collect())
    }
}

struct ShareGroupDescribe;

impl SplitRequest for ShareGroupDescribe {
    type Key = String;
    type Question = ();
    type Request = ShareGroupDescribeRequest;
    type Answer = GroupDescription;

    const VERSION_MIN: i16 = 1;
    const PART_MAX: usize = GROUPS_MAX;

    sent_to_coordinator!(Group);

    fn request(part: &[(&String, &())]) -> ShareGroupDescribeRequest {
        let group_ids = part.iter().map(|(id, ())| id.as_str().into()).collect();
        ShareGroupDescribeRequest { group_ids, ..Default::default() }
    }

    fn answers(response: ShareGroupDescribeResponse, _: &[(&String, &())]) -> Result<Answers<Self>, Error> {
        let answers = response.groups.into_iter().map(|told| {
            let doing = || format!("describing group {}", told.group_id);
            let result = check(told.error_code, told.error_message.as_deref(), doing);
            let mut members: Vec<_> = told.members.into_iter().map(member).collect();
            members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
            let group = GroupDescription {
                group_type: SHARE.into(),
                protocol_type: SHARE.into(),
                state: told.group_state.into(),
                assignor: told.assignor_name.into(),
                epoch: Some(told.group_epoch),
                assignment_epoch: Some(told.assignment_epoch),
                members,
            };
            (told.group_id.into(), result.map(|()| group))
        });
        Ok(answers.collect())
    }
}

struct DescribeOffsets;

impl SplitRequest for DescribeOffsets {
    type Key = String;
    type Question = ();
    type Request = DescribeShareGroupOffsetsRequest;
    type Answer = ShareGroupOffsets;

    const VERSION_MIN: i16 = 0;
    const PART_MAX: usize = GROUPS_MAX;

    sent_to_coordinator!(Group);

    fn request(part: &[(&String, &())]) -> DescribeShareGroupOffsetsRequest {
        let groups = part.iter().map(|(id, ())| DescribeShareGroupOffsetsRequestGroup {
            group_id: id.as_str().into(),
            topics: None,
            ..Default::default()
        });
        DescribeShareGroupOffsetsRequest { groups: groups.collect(), ..Default::default() }
    }

    fn answers(
        response: DescribeShareGroupOffsetsResponse,
        _: &[(&String, &())],
    ) -> Result<Answers<Self>, Error> {
        Ok(response.groups.into_iter().map(|told| (told.group_id.to_string(), offsets(told))).collect())
    }
}

fn member(told: Member) -> MemberDescription {
    let topics = told.assignment.topic_partitions.into_iter();
    MemberDescription {
        member_id: told.member_id.into(),
        instance_id: None,
        client_id: told.client_id.into(),
        client_host: told.client_host.into(),
        epoch: Some(told.member_epoch),
        assignment: sorted(topics.map(|it| (it.topic_name, it.partitions))),
        target_assignment: None,
    }
}

fn offsets(told: DescribeShareGroupOffsetsResponseGroup) -> Result<ShareGroupOffsets, Error> {
    let doing = format!("listing the offsets of group {}", told.group_id);
    check(told.error_code, told.error_message.as_deref(), || doing.clone())?;
    let partitions = flatten(told.topics.into_iter().map(|it| (it.topic_name, it.partitions)));
    let offsets = partitions.map(|(topic, it)| {
        let key = (topic, it.partition_index);
        check(it.error_code, it.error_message.as_deref(), || format!("{doing} in {}", partition_name(&key)))?;
        Ok((key, ShareOffset { start: known(it.start_offset), lag: known(it.lag) }))
    });
    offsets.collect()
}
