//! The heartbeats of members and their answers.

use std::{sync::Arc, time::Duration};

use thiserror::Error;

use super::{settings::ConsumerSettings, stored::ClassicMember};
use crate::{
    InstanceId, MemberEpoch, MemberId,
    assignor::{Assignment, Assignor},
};

/// A heartbeat, with which members join, stay and leave. `None` in an optional field means that the value has
/// not changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The member id in the request. May be empty.
    pub member_id: MemberId,
    /// The new member's id, if it joins with version 0 of the request and without an id. From version 1,
    /// members choose their own ids (KIP-1082), and this is `None`.
    pub fresh_member_id: Option<MemberId>,
    /// The member's epoch, or one of the constants for joining and leaving.
    pub member_epoch: MemberEpoch,
    /// The instance id of a static member.
    pub instance_id: Option<InstanceId>,
    pub rack: Option<Arc<str>>,
    /// How long the member may take to revoke partitions.
    pub rebalance_timeout: Option<Duration>,
    /// The topics the member subscribes to by name.
    pub topics: Option<Vec<Arc<str>>>,
    /// The regular expression the member also subscribes to.
    pub pattern: Option<Pattern>,
    /// The name of the assignor the member requests.
    pub assignor: Option<Arc<str>>,
    /// The partitions the member owns.
    pub owned: Option<Assignment>,
    pub client_id: Arc<str>,
    /// The address the client connects from.
    pub client_host: Arc<str>,
    /// Set if this heartbeat was created from a join with the classic protocol.
    pub classic: Option<ClassicMember>,
}

/// A regular expression in a subscription. The caller compiles it and finds the matching topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// The member no longer subscribes to one: the text in the request was empty.
    None,
    /// A valid expression.
    Resolved {
        text: Arc<str>,
        /// The names of the matching topics.
        topics: Vec<Arc<str>>,
    },
    /// An invalid expression.
    Refused { text: Arc<str>, reason: Arc<str> },
}

pub type Answer = Result<Accepted, Refusal>;

/// The answer to an accepted heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    pub member_id: MemberId,
    /// The member's current epoch, or the one with which it has left.
    pub member_epoch: MemberEpoch,
    /// The time until the member's next heartbeat. Zero for a member that has left.
    pub heartbeat_interval: Duration,
    /// All partitions that the member may use. It revokes all others. `None` if it already knows its
    /// assignment.
    pub assignment: Option<Assignment>,
}

/// The reasons for refusing a heartbeat. A refused heartbeat changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The request contains contradictory values or lacks a required one (INVALID_REQUEST).
    #[error("{0}")]
    Invalid(Invalid),
    /// The assignor does not exist or is not enabled (UNSUPPORTED_ASSIGNOR).
    #[error("the assignor {assignor} is not supported; supported assignors: {}", names(.supported))]
    UnsupportedAssignor { assignor: Arc<str>, supported: Vec<Assignor> },
    #[error("the group has reached its maximum size of {max_size} members")]
    GroupFull {
        /// The maximum number of members.
        max_size: usize,
    },
    /// The group has no member with this id. Its session may have timed out (UNKNOWN_MEMBER_ID).
    #[error("{member_id} is not a member of the group")]
    UnknownMember { member_id: MemberId },
    #[error("the group has no static member {instance_id}")]
    UnknownInstance { instance_id: InstanceId },
    /// The epoch in the request is not the member's epoch. The member must join again (FENCED_MEMBER_EPOCH).
    #[error(
        "the member sent epoch {received}, but its epoch is {current}; it must revoke all partitions and join again"
    )]
    FencedEpoch {
        /// The epoch in the request.
        received: MemberEpoch,
        current: MemberEpoch,
    },
    /// The joining static member's instance id still belongs to another member id that has not left
    /// (UNRELEASED_INSTANCE_ID).
    #[error("the instance id {instance_id} belongs to the member {owner}, which has not left")]
    UnreleasedInstance {
        instance_id: InstanceId,
        /// The member that owns it.
        owner: MemberId,
    },
    /// Another member has taken over this instance id (FENCED_INSTANCE_ID).
    #[error("the instance id {instance_id} now belongs to the member {owner}")]
    FencedInstance {
        instance_id: InstanceId,
        /// The member that owns it.
        owner: MemberId,
    },
    #[error("the regular expression `{text}` is not valid: {reason}")]
    InvalidPattern { text: Arc<str>, reason: Arc<str> },
    /// The group has been deleted (GROUP_ID_NOT_FOUND).
    #[error("the group has been deleted")]
    Dead,
}

/// The reasons why a heartbeat is invalid in itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Error)]
pub enum Invalid {
    /// The member id is missing.
    #[error("the member id must not be empty")]
    EmptyMemberId,
    /// The instance id is empty or blank.
    #[error("the instance id must not be empty")]
    EmptyInstanceId,
    /// The rack is empty or blank.
    #[error("the rack must not be empty")]
    EmptyRack,
    #[error("a joining member must send its rebalance timeout")]
    NoRebalanceTimeout,
    /// A joining member must report that it owns no partitions.
    #[error("a joining member must send an empty list of owned partitions")]
    OwnsPartitions,
    /// A joining member must send a subscription, which may be empty.
    #[error("a joining member must send topic names or a regular expression")]
    NoSubscription,
    /// Only a static member can leave temporarily.
    #[error("a member that leaves temporarily must send its instance id")]
    NoInstanceId,
    /// A negative epoch without a meaning.
    #[error("the member epoch is invalid")]
    UnknownEpoch,
    /// A member sent an instance id that is not its own.
    #[error("a member cannot change its instance id")]
    OtherInstanceId,
}

impl Heartbeat {
    /// Runs the checks that need no group.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] and [`Refusal::UnsupportedAssignor`].
    pub(super) fn check(&self, settings: &ConsumerSettings) -> Result<(), Refusal> {
        self.reason_against().map_or(Ok(()), |reason| Err(Refusal::Invalid(reason)))?;
        match &self.assignor {
            Some(name) if settings.assignor(name).is_none() => Err(Refusal::UnsupportedAssignor {
                assignor: name.clone(),
                supported: settings.assignors.clone(),
            }),
            _ => Ok(()),
        }
    }

    fn reason_against(&self) -> Option<Invalid> {
        let blank = |text: Option<&str>| text.is_some_and(|text| text.trim().is_empty());
        let joins = self.member_epoch == MemberEpoch::JOINS;
        let may_lack_id = joins && self.fresh_member_id.is_some();
        let nothing_owned = self.owned.as_ref().is_some_and(Assignment::is_empty);
        let reasons = [
            (!may_lack_id && blank(Some(self.member_id.as_str())), Invalid::EmptyMemberId),
            (blank(self.instance_id.as_ref().map(InstanceId::as_str)), Invalid::EmptyInstanceId),
            (blank(self.rack.as_deref()), Invalid::EmptyRack),
            (joins && self.rebalance_timeout.is_none(), Invalid::NoRebalanceTimeout),
            (joins && !nothing_owned, Invalid::OwnsPartitions),
            (joins && self.topics.is_none() && self.pattern.is_none(), Invalid::NoSubscription),
            (
                self.member_epoch == MemberEpoch::LEAVES_FOR_NOW && self.instance_id.is_none(),
                Invalid::NoInstanceId,
            ),
            (self.member_epoch < MemberEpoch::LEAVES_FOR_NOW, Invalid::UnknownEpoch),
        ];
        reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// The member id in the request, or the new one that was made for it.
    pub(super) fn sender(&self) -> MemberId {
        match &self.fresh_member_id {
            Some(fresh) if self.member_id.as_str().is_empty() => fresh.clone(),
            _ => self.member_id.clone(),
        }
    }

    /// Whether the heartbeat has all fields set, as after a join or an error.
    pub(super) fn is_full(&self) -> bool {
        self.rebalance_timeout.is_some()
            && (self.topics.is_some() || self.pattern.is_some())
            && self.owned.is_some()
    }
}

fn names(assignors: &[Assignor]) -> String {
    assignors.iter().map(|assignor| assignor.name()).collect::<Vec<_>>().join(", ")
}
