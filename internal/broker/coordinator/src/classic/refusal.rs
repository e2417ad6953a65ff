//! The reasons for which a classic group refuses a request.

use thiserror::Error;

use crate::MemberId;

/// The reasons for which a classic group refuses a request. Unless noted otherwise, clients get Kafka's error
/// code with the same name.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The group has no such member or static member. It may never have existed, or it left, or it was
    /// removed because its session timed out or it missed a rebalance, or a restart lost the generation it
    /// joined. A commit without a member id to a group with members also gets this error. The member joins as
    /// a new one.
    #[error("the group has no such member")]
    UnknownMember,
    /// The member names a generation that is not the current one. It joins again.
    #[error("this is not the group's current generation")]
    IllegalGeneration,
    /// A rebalance has begun, and the member must join again. Also the answer to a commit between the joins
    /// and the assignments of a rebalance, and to a waiting join or sync whose member has sent another one
    /// (Kafka never answers that one).
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// The joining member has no protocol type or no protocols, another protocol type than the group, or no
    /// protocol that all members support. Or the syncing member names another protocol type or protocol than
    /// the group uses.
    #[error("the protocol type or protocols of this member do not match those of the group")]
    InconsistentProtocol,
    /// The member must join again with this id (KIP-394). It sent none, and its version of the request
    /// requires one.
    #[error("the member must join again with the id {0}")]
    MemberIdRequired(MemberId),
    /// Another member has taken over this static member's instance id (KIP-345). The client stops.
    #[error("another member uses this instance id")]
    FencedInstance,
    /// The group already has `group.max.size` members.
    #[error("the group has reached its maximum size")]
    GroupMaxSizeReached,
    /// The session timeout is not between `group.min.session.timeout.ms` and `group.max.session.timeout.ms`.
    #[error("the session timeout is out of range")]
    InvalidSessionTimeout,
    /// Too many reserved member ids have not been used to join, so the group reserves no more. Kafka has no
    /// such limit. Clients get COORDINATOR_LOAD_IN_PROGRESS, which makes them wait and retry.
    #[error("too many new members have a member id but have not joined yet")]
    TooManyPendingMembers,
    /// The group is dead: it was deleted, or its state machine was closed. The client looks up the
    /// coordinator and retries.
    #[error("the group is dead")]
    CoordinatorNotAvailable,
    /// The group was closed while the request waited.
    #[error("this broker no longer coordinates the group")]
    NotCoordinator,
    /// A group with members cannot be deleted.
    #[error("the group is not empty")]
    NonEmptyGroup,
    /// The group to delete is already dead. Clients get GROUP_ID_NOT_FOUND.
    #[error("there is no such group")]
    GroupNotFound,
}
