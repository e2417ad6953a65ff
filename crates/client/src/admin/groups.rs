//! Listing and deleting groups, and removing their members.

use std::collections::BTreeMap;

use ottla_protocol::messages::{
    delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse},
    leave_group::{LeaveGroupRequest, MemberIdentity},
    list_groups::{ListGroupsRequest, ListGroupsResponse},
};

use super::{
    Admin,
    all_brokers::GROUPS_TOPIC,
    check,
    split_request::{Answers, SplitRequest, ask_all, sent_to_coordinator},
    unanswered,
};
use crate::{coordinator::Coordinator, error::Error, metadata::cluster::Cluster};

/// The first version of LeaveGroup that takes several members and instance ids (KIP-345, Kafka 2.4).
const MEMBERS_FROM: i16 = 3;

/// The groups of a cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupList {
    /// The groups, sorted by id.
    pub groups: Vec<GroupListing>,
    /// The brokers whose groups are missing from the list, each with the reason.
    pub failures: Vec<(i32, Error)>,
}

/// A group in a list.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct GroupListing {
    /// The id.
    pub id: String,
    /// The kind of members, such as `consumer` or `connect`. Empty if the group only stores offsets.
    pub protocol_type: String,
    /// The state, such as `Stable` or `Empty`. `None` before Kafka 2.6.
    pub state: Option<String>,
    /// The type in lower case, such as `classic` or `consumer` (KIP-848). `None` before Kafka 3.8.
    pub group_type: Option<String>,
}

/// Identifies a member of a group.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
pub enum MemberToRemove {
    /// Any member, by the id that the coordinator gave it.
    MemberId(String),
    /// A static member, by its `group.instance.id`.
    InstanceId(String),
}

impl MemberToRemove {
    fn identity(&self) -> MemberIdentity {
        match self {
            Self::MemberId(id) => MemberIdentity { member_id: id.as_str().into(), ..Default::default() },
            Self::InstanceId(id) => {
                MemberIdentity { group_instance_id: Some(id.as_str().into()), ..Default::default() }
            }
        }
    }
}

impl Admin {
    /// Lists the groups of all brokers.
    ///
    /// # Errors
    /// No broker returns its groups. If only some fail, [`GroupList::failures`] names them.
    pub async fn list_groups(&self) -> Result<GroupList, Error> {
        let (mut groups, failures) = self.list_of_brokers::<ListGroups, _>(GROUPS_TOPIC).await?;
        groups.sort_by(|one, other| one.id.cmp(&other.id));
        // Two brokers can list a group while it moves.
        groups.dedup_by(|one, other| one.id == other.id);
        Ok(GroupList { groups, failures })
    }

    /// Deletes groups and their offsets. Returns the results in the given order.
    ///
    /// # Errors
    /// No broker responds in time. Each group has its own result: `Broker` with NON_EMPTY_GROUP if it has
    /// members, or with GROUP_ID_NOT_FOUND.
    pub async fn delete_groups<N: AsRef<str>>(
        &self,
        groups: impl IntoIterator<Item = N>,
    ) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        let asked = groups.into_iter().map(|id| (id.as_ref().to_owned(), ())).collect();
        ask_all::<DeleteGroups>(&self.kafka, &[], asked).await
    }

    /// Removes members from a group without waiting for their sessions to end. Returns the results in the
    /// given order. A member that still runs joins again. Requires Kafka 2.4.
    ///
    /// # Errors
    /// The coordinator does not respond in time, or refuses the request. Each member has its own result:
    /// `Fenced` with UNKNOWN_MEMBER_ID if it is not in the group.
    pub async fn remove_members(
        &self,
        group: &str,
        members: impl IntoIterator<Item = MemberToRemove>,
    ) -> Result<Vec<(MemberToRemove, Result<(), Error>)>, Error> {
        let members: Vec<_> = members.into_iter().collect();
        if members.is_empty() {
            return Ok(Vec::new());
        }
        let coordinator = Coordinator::new(&self.kafka, group);
        let request = |_| LeaveGroupRequest {
            group_id: group.into(),
            members: members.iter().map(MemberToRemove::identity).collect(),
            ..Default::default()
        };
        let attempt = || coordinator.ask(MEMBERS_FROM, request, |told| told.error_code);
        let told = coordinator.retry(self.kafka.deadline(), attempt).await?;
        check(told.error_code, None, || format!("removing members of group {group}"))?;
        let mut codes = BTreeMap::new();
        for member in told.members {
            codes.entry(MemberToRemove::MemberId(member.member_id.into())).or_insert(member.error_code);
            if let Some(id) = member.group_instance_id {
                codes.entry(MemberToRemove::InstanceId(id.into())).or_insert(member.error_code);
            }
        }
        let results = members.into_iter().map(|member| {
            let (MemberToRemove::MemberId(id) | MemberToRemove::InstanceId(id)) = &member;
            let result = match codes.get(&member) {
                Some(code) => check(*code, None, || format!("removing member {id} of group {group}")),
                None => Err(unanswered(&format!("member {id}"))),
            };
            (member, result)
        });
        Ok(results.collect())
    }
}

struct ListGroups;

impl SplitRequest for ListGroups {
    type Key = i32;
    type Question = ();
    type Request = ListGroupsRequest;
    type Answer = Vec<GroupListing>;

    const VERSION_MIN: i16 = 0;

    fn name(key: &i32) -> String {
        format!("broker {key}")
    }

    fn broker(_: &Cluster, broker: &i32, _: u32) -> Result<i32, Error> {
        Ok(*broker)
    }

    fn request(_: &[(&i32, &())]) -> ListGroupsRequest {
        ListGroupsRequest::default()
    }

    fn answers(response: ListGroupsResponse, part: &[(&i32, &())]) -> Result<Answers<Self>, Error> {
        let broker = *part[0].0;
        check(response.error_code, None, || format!("listing the groups of broker {broker}"))?;
        let groups = response.groups.into_iter().map(|told| GroupListing {
            id: told.group_id.into(),
            protocol_type: told.protocol_type.into(),
            state: Some(told.group_state.to_string()).filter(|it| !it.is_empty()),
            group_type: Some(told.group_type.to_lowercase()).filter(|it| !it.is_empty()),
        });
        Ok([(broker, Ok(groups.collect()))].into())
    }
}

struct DeleteGroups;

impl SplitRequest for DeleteGroups {
    type Key = String;
    type Question = ();
    type Request = DeleteGroupsRequest;
    type Answer = ();

    const VERSION_MIN: i16 = 0;

    sent_to_coordinator!(Group);

    fn request(part: &[(&String, &())]) -> DeleteGroupsRequest {
        DeleteGroupsRequest {
            groups_names: part.iter().map(|(id, ())| id.as_str().into()).collect(),
            ..Default::default()
        }
    }

    fn answers(response: DeleteGroupsResponse, _: &[(&String, &())]) -> Result<Answers<Self>, Error> {
        let answers = response.results.into_iter().map(|told| {
            let result = check(told.error_code, None, || format!("deleting group {}", told.group_id));
            (told.group_id.into(), result)
        });
        Ok(answers.collect())
    }
}
