//! The senders that requests for offsets claim to have.

use ottla_coordinator::{InstanceId, MemberEpoch, MemberId, consumer::CommitVia};

/// The sender of an offset commit, according to the request.
#[derive(Clone, Debug)]
pub struct CommitClaim {
    /// Empty if the sender is no member.
    pub member_id: MemberId,
    /// The instance id of a static member.
    pub instance_id: Option<InstanceId>,
    /// The generation, or the member epoch of KIP-848. -1 if the sender is no member.
    pub epoch: i32,
    pub via: CommitVia,
}

/// The sender of an offset fetch, according to the request (from OffsetFetch 9).
#[derive(Clone, Debug)]
pub struct FetchClaim {
    pub member_id: Option<MemberId>,
    /// -1 if the sender is no member.
    pub epoch: MemberEpoch,
}
