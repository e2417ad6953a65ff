//! Timeouts: of the group's states, and of members' sessions.

use std::time::Duration;

use super::{Cause, ClassicEffects, ClassicGroup, Phase, Preparing, Rebalance, Refusal};
use crate::MemberId;

/// The next timeout to handle.
enum Due {
    /// The timeout of the group's current state.
    Phase,
    /// The session timeout of a member.
    Session(MemberId),
}

impl ClassicGroup {
    /// Handles all timeouts up to `now`, in the order of their deadlines.
    pub fn tick(&mut self, now: Duration) -> ClassicEffects {
        let mut effects = ClassicEffects::default();
        while let Some(due) = self.pop_due(now) {
            match due {
                Due::Phase => self.phase_ends(now, &mut effects),
                Due::Session(id) => self.session_ends(&id, now, &mut effects),
            }
        }
        effects
    }

    /// When [`tick`](Self::tick) must be called next, or `None` if only requests can change the group. Every
    /// step except a heartbeat can change this time. The time may be too early: the tick then does nothing.
    pub fn next_deadline(&self) -> Option<Duration> {
        let phase = self.phase_deadline();
        self.sessions
            .earliest()
            .map_or(phase, |session| Some(phase.map_or(session, |phase| phase.min(session))))
    }

    fn phase_deadline(&self) -> Option<Duration> {
        match self.phase {
            Phase::Preparing(Preparing { ends, .. }) => Some(ends),
            Phase::Completing { syncs_end } => Some(syncs_end),
            Phase::Stable { syncs_end } => syncs_end,
            Phase::Empty | Phase::Dead => None,
        }
    }

    fn pop_due(&mut self, now: Duration) -> Option<Due> {
        let phase = self.phase_deadline().filter(|ends| *ends <= now);
        while let Some(session) = self.sessions.earliest().filter(|earliest| *earliest <= now) {
            if phase.is_some_and(|phase| phase < session) {
                break;
            }
            if let Some(id) = self.sessions.pop(&mut self.members, &mut self.pending) {
                return Some(Due::Session(id));
            }
        }
        phase.map(|_| Due::Phase)
    }

    fn phase_ends(&mut self, now: Duration, effects: &mut ClassicEffects) {
        match self.phase {
            Phase::Preparing(_) => self.joins_end(now, effects),
            Phase::Completing { .. } | Phase::Stable { .. } => self.syncs_end(now, effects),
            Phase::Empty | Phase::Dead => {}
        }
    }

    /// A member's session has timed out. A member whose request waits for the group stays: its silence is not
    /// its fault.
    fn session_ends(&mut self, id: &MemberId, now: Duration, effects: &mut ClassicEffects) {
        if self.forget_pending(id.as_str()) {
            self.complete_without_the_gone(now, effects);
            return;
        }
        if self.members.get(id.as_str()).is_none_or(|member| member.waits_for_group()) {
            return;
        }
        self.expel(id.as_str(), &Refusal::UnknownMember, effects);
        match self.phase {
            Phase::Preparing(_) => self.complete_without_the_gone(now, effects),
            _ => {
                let why = Rebalance::new(Cause::SessionEnded(id.clone()), None);
                self.rebalance_or_complete(why, now, effects);
            }
        }
    }
}
