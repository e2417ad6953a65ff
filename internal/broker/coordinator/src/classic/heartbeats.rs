//! Heartbeats, and offset commits, which count as heartbeats.

use std::time::Duration;

use super::{Claim, ClassicGroup, GroupState, Phase, Refusal};
use crate::Generation;

impl ClassicGroup {
    /// Handles a member's heartbeat.
    ///
    /// # Errors
    /// [`Refusal::RebalanceInProgress`] tells the member to join again. It still counts as a heartbeat.
    pub fn heartbeat(&mut self, claim: &Claim<'_>, now: Duration) -> Result<(), Refusal> {
        self.check_claim(claim)?;
        self.renew_session(claim.member_id, now);
        match self.phase {
            Phase::Preparing(_) => Err(Refusal::RebalanceInProgress),
            Phase::Completing { .. } | Phase::Stable { .. } => Ok(()),
            Phase::Empty | Phase::Dead => Err(Refusal::UnknownMember),
        }
    }

    /// Whether offsets may be committed. A member's commit counts as a heartbeat, unless it is part of a
    /// transaction.
    ///
    /// Members commit in their generation until the next one begins. Any client may commit to an empty group
    /// without a generation (-1). A transaction without a member may commit to any group, because older
    /// versions of the request name no member.
    ///
    /// # Errors
    /// [`Refusal::RebalanceInProgress`] while a generation waits for its assignments, except for
    /// transactions.
    pub fn may_commit(
        &mut self,
        claim: &Claim<'_>,
        is_transactional: bool,
        now: Duration,
    ) -> Result<(), Refusal> {
        let is_empty = self.state() == GroupState::Empty;
        let names_none = claim.member_id.is_empty() && claim.instance_id.is_none();
        let has_generation = claim.generation >= Generation(0);
        if self.state() == GroupState::Dead {
            return Err(Refusal::CoordinatorNotAvailable);
        }
        if !has_generation && is_empty {
            return Ok(());
        }
        if has_generation || !names_none {
            self.check_claim(claim)?;
        } else if !is_transactional {
            return Err(Refusal::UnknownMember);
        }
        if is_transactional {
            return Ok(());
        }
        if let Phase::Completing { .. } = self.phase {
            return Err(Refusal::RebalanceInProgress);
        }
        self.renew_session(claim.member_id, now);
        Ok(())
    }
}
