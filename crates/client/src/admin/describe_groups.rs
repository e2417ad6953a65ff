//! Describing groups. Classic groups and those of KIP-848 each have their own request.

mod streams;

use std::sync::Arc;

use futures_util::future::join;
use ottla_protocol::{
    ErrorCode, Str,
    messages::{
        consumer_group_describe::{
            Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, Member,
        },
        consumer_protocol::{ConsumerProtocol, ConsumerProtocolAssignment},
        describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroupMember},
    },
};

use self::streams::StreamsGroupDescribe;
use super::{
    Admin, check,
    split_request::{Answers, Partition, SplitRequest, ask_all, flatten, sent_to_coordinator},
};
use crate::error::{Error, ErrorKind};

/// The most groups in one request. The description of a group with many members is large.
pub(super) const GROUPS_MAX: usize = 50;
/// The protocol type of consumers, and the group type of KIP-848.
const CONSUMER: &str = "consumer";

/// A group.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct GroupDescription {
    /// `classic`, `consumer` for KIP-848, `share` or `streams`.
    pub group_type: String,
    /// The kind of members, such as `consumer` or `connect`. Empty if the group only stores offsets.
    pub protocol_type: String,
    /// The state, such as `Stable`, `Empty`, `PreparingRebalance` or `Reconciling`.
    pub state: String,
    /// The name of the assignor. It can be empty unless the group is stable.
    pub assignor: String,
    /// The epoch, which grows with each rebalance. `None` for a classic group.
    pub epoch: Option<i32>,
    /// The epoch of the target assignment. `None` for a classic group.
    pub assignment_epoch: Option<i32>,
    /// The members, sorted by id.
    pub members: Vec<MemberDescription>,
}

/// A member of a group.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct MemberDescription {
    /// The id that the coordinator knows it by.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// Its `client.id`.
    pub client_id: String,
    /// The address that it connects from.
    pub client_host: String,
    /// The member's epoch. `None` in a classic group.
    pub epoch: Option<i32>,
    /// Its partitions, sorted. Empty if the assignment does not have the format that consumers use.
    pub assignment: Vec<(Arc<str>, i32)>,
    /// The partitions that it will have after the rebalance, sorted. `None` in a classic group and in a share group.
    pub target_assignment: Option<Vec<(Arc<str>, i32)>>,
}

impl Admin {
    /// Describes classic groups, those of KIP-848, share groups and streams groups, in the given order. A member of a
    /// streams group has the number of each active task as a partition of all inputs of that task, even of a smaller topic.
    ///
    /// # Errors
    /// No broker responds in time. Each group has its own result: `Broker` with GROUP_ID_NOT_FOUND if it does
    /// not exist.
    pub async fn describe_groups<N: AsRef<str>>(
        &self,
        groups: impl IntoIterator<Item = N>,
    ) -> Result<Vec<(String, Result<GroupDescription, Error>)>, Error> {
        let asked: Vec<_> = groups.into_iter().map(|id| (id.as_ref().to_owned(), ())).collect();
        // Both run at once. Otherwise a silent coordinator would leave no time for the second.
        let kip848 = ask_all::<ConsumerGroupDescribe>(&self.kafka, &[], asked.clone());
        let (kip848, classic) = join(kip848, ask_all::<DescribeGroups>(&self.kafka, &[], asked)).await;
        let described = kip848?.into_iter().zip(classic?).map(|((id, kip848), (_, classic))| {
            let mut result = match kip848 {
                Ok(Some(group)) => Ok(group),
                Err(error) if error.kind() != ErrorKind::UnsupportedVersion => classic.or(Err(error)),
                _ => classic,
            };
            if let Ok(group) = &mut result {
                group.members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
            }
            (id, result)
        });
        let mut described: Vec<_> = described.collect();
        let is_missing = |error: &Error| error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND);
        let missing =
            Vec::from_iter(described.iter_mut().filter(|(_, it)| it.as_ref().is_err_and(is_missing)));
        let ids = Vec::from_iter(missing.iter().map(|(id, _)| id.clone()));
        let streams = ask_all::<StreamsGroupDescribe>(
            &self.kafka,
            &[],
            ids.iter().map(|id| (id.clone(), ())).collect(),
        );
        let (shared, streams) = join(self.describe_share_groups(ids), streams).await;
        for (((_, result), (_, shared)), (_, streams)) in missing.into_iter().zip(shared?).zip(streams?) {
            for other in [shared, streams] {
                if result.is_err()
                    && !other
                        .as_ref()
                        .is_err_and(|it| is_missing(it) || it.kind() == ErrorKind::UnsupportedVersion)
                {
                    *result = other;
                }
            }
        }
        Ok(described)
    }
}

struct DescribeGroups;

impl SplitRequest for DescribeGroups {
    type Key = String;
    type Question = ();
    type Request = DescribeGroupsRequest;
    type Answer = GroupDescription;

    const VERSION_MIN: i16 = 0;
    const PART_MAX: usize = GROUPS_MAX;

    sent_to_coordinator!(Group);

    fn request(part: &[(&String, &())]) -> DescribeGroupsRequest {
        DescribeGroupsRequest {
            groups: part.iter().map(|(id, ())| id.as_str().into()).collect(),
            ..Default::default()
        }
    }

    fn answers(response: DescribeGroupsResponse, _: &[(&String, &())]) -> Result<Answers<Self>, Error> {
        let answers = response.groups.into_iter().map(|told| {
            // Before Kafka 4.0, a missing group has no error.
            let is_missing = told.error_code.is_none() && told.group_state == "Dead";
            let code = if is_missing { ErrorCode::GROUP_ID_NOT_FOUND } else { told.error_code };
            let result =
                check(code, told.error_message.as_deref(), || format!("describing group {}", told.group_id));
            let members =
                told.members.into_iter().map(|it| classic_member(it, &told.protocol_type)).collect();
            let group = GroupDescription {
                group_type: "classic".into(),
                protocol_type: told.protocol_type.into(),
                state: told.group_state.into(),
                assignor: told.protocol_data.into(),
                epoch: None,
                assignment_epoch: None,
                members,
            };
            (told.group_id.into(), result.map(|()| group))
        });
        Ok(answers.collect())
    }
}

struct ConsumerGroupDescribe;

impl SplitRequest for ConsumerGroupDescribe {
    type Key = String;
    type Question = ();
    type Request = ConsumerGroupDescribeRequest;
    type Answer = Option<GroupDescription>;

    const VERSION_MIN: i16 = 0;
    const PART_MAX: usize = GROUPS_MAX;

    sent_to_coordinator!(Group);

    fn request(part: &[(&String, &())]) -> ConsumerGroupDescribeRequest {
        ConsumerGroupDescribeRequest {
            group_ids: part.iter().map(|(id, ())| id.as_str().into()).collect(),
            ..Default::default()
        }
    }

    fn answers(
        response: ConsumerGroupDescribeResponse,
        _: &[(&String, &())],
    ) -> Result<Answers<Self>, Error> {
        let answers = response.groups.into_iter().map(|told| {
            if told.error_code == ErrorCode::GROUP_ID_NOT_FOUND {
                return (told.group_id.into(), Ok(None));
            }
            let doing = || format!("describing group {}", told.group_id);
            let result = check(told.error_code, told.error_message.as_deref(), doing);
            let group = GroupDescription {
                group_type: CONSUMER.into(),
                protocol_type: CONSUMER.into(),
                state: told.group_state.into(),
                assignor: told.assignor_name.into(),
                epoch: Some(told.group_epoch),
                assignment_epoch: Some(told.assignment_epoch),
                members: told.members.into_iter().map(kip848_member).collect(),
            };
            (told.group_id.into(), result.map(|()| Some(group)))
        });
        Ok(answers.collect())
    }
}

fn classic_member(told: DescribedGroupMember, protocol_type: &str) -> MemberDescription {
    let topics = match ConsumerProtocolAssignment::from_versioned_bytes(&told.member_assignment) {
        Ok((_, assignment)) if protocol_type == CONSUMER => assignment.assigned_partitions,
        _ => Vec::new(),
    };
    MemberDescription {
        member_id: told.member_id.into(),
        instance_id: told.group_instance_id.map(Into::into),
        client_id: told.client_id.into(),
        client_host: told.client_host.into(),
        epoch: None,
        assignment: sorted(topics.into_iter().map(|it| (it.topic, it.partitions))),
        target_assignment: None,
    }
}

fn kip848_member(told: Member) -> MemberDescription {
    let partitions =
        |all: Assignment| sorted(all.topic_partitions.into_iter().map(|it| (it.topic_name, it.partitions)));
    MemberDescription {
        member_id: told.member_id.into(),
        instance_id: told.instance_id.map(Into::into),
        client_id: told.client_id.into(),
        client_host: told.client_host.into(),
        epoch: Some(told.member_epoch),
        assignment: partitions(told.assignment),
        target_assignment: Some(partitions(told.target_assignment)),
    }
}

pub(super) fn sorted(topics: impl Iterator<Item = (Str, Vec<i32>)>) -> Vec<Partition> {
    let mut partitions: Vec<_> = flatten(topics).collect();
    partitions.sort();
    partitions
}
