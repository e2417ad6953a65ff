//! Watches the owner of a bucket from another machine. It never compares the clocks of the two.

use std::{cell::Cell, time::Duration};

use ottla_storage::Clock;

use super::{heartbeat::Heartbeat, lease::LEASE};
use crate::{
    bucket::{Bucket, BucketError},
    claims::{self, CLONE_WAIT},
    cuts::{Chain, ChainError, CutId, Target},
    restore::clean_stop,
};

/// A lease has ended this long after its heartbeat was seen. The margin covers clocks that run at different speeds.
const SILENCE: Duration = LEASE.saturating_add(Duration::from_secs(2));
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// A slower look counts as an outage.
const LOOK_LIMIT: Duration = Duration::from_secs(8);
/// An answer to an announcement costs the owner a claim, and an upload of its state. So the next one waits this long.
const ANNOUNCEMENT_PAUSE: Duration = Duration::from_mins(10);

/// The objects that show whether the bucket's owner is alive. A living owner writes heartbeats, or answers an announcement.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) struct Signs {
    /// The highest number in use, or 0.
    pub(super) claim: u64,
    heartbeat: Option<Heartbeat>,
    owner: Owner,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Owner {
    /// It has stopped cleanly, or the bucket never had one.
    Gone,
    WithLease,
    /// The newest claim has no heartbeat. The fields are the last cut, and the number of parts that follow it.
    WithoutLease(Option<CutId>, usize),
}

/// The newest heartbeat, and a monotonic time at which it already existed.
#[derive(Clone, Copy)]
pub(super) struct Sighting {
    pub(super) heartbeat: Option<Heartbeat>,
    at: Duration,
}

/// Waits until the bucket has no living owner. `say` learns why it waits.
///
/// An outage ends the wait with an error. The next one counts from zero, because the outage may have silenced the owner too.
/// `highest_claim` outlasts such errors. Claims only grow, so a bucket that shows a lower one has lost objects.
pub(super) fn wait_until_gone(
    bucket: &Bucket,
    clock: &dyn Clock,
    highest_claim: &Cell<u64>,
    say: &dyn Fn(&str),
) -> Result<(Signs, Sighting), BucketError> {
    let mut signs = Signs::read(bucket)?;
    let mut since = clock.monotonic();
    let mut silence = Duration::ZERO;
    let mut announcement_pause = SILENCE;
    loop {
        highest_claim.set(highest_claim.get().max(signs.claim));
        let (is_gone, why) = match signs.owner {
            _ if signs.claim < highest_claim.get() => (
                false,
                "its claim has vanished, but it may still run. Bring the deleted objects back, or mount the folder again",
            ),
            Owner::Gone => (true, ""),
            Owner::WithLease => (silence >= SILENCE, "this one takes over when its heartbeats end"),
            Owner::WithoutLease(..) => {
                let is_announced = silence >= SILENCE && claims::is_announcement(bucket, signs.claim)?;
                if !is_announced && silence >= announcement_pause {
                    claims::announce_after(bucket, signs.claim)?;
                    announcement_pause = ANNOUNCEMENT_PAUSE;
                }
                let is_unanswered = is_announced && silence >= CLONE_WAIT.0 + CLONE_WAIT.1;
                (
                    is_unanswered,
                    "it writes no heartbeats, so a takeover can take minutes. Give it --failover too",
                )
            }
        };
        if is_gone {
            return Ok((signs, Sighting { heartbeat: signs.heartbeat, at: since }));
        }
        say(&format!("another broker owns {}; {why}", bucket.url()));
        bucket.pause(LOOK_INTERVAL)?;
        let asked_at = clock.monotonic();
        let found = Signs::read(bucket)?;
        if found != signs {
            signs = found;
            since = clock.monotonic();
        }
        silence = asked_at.saturating_sub(since);
    }
}

impl Signs {
    /// Whether only its silence says that the owner has ended.
    pub(super) fn may_have_owner(self) -> bool {
        self.owner != Owner::Gone
    }

    pub(super) fn read(bucket: &Bucket) -> Result<Self, BucketError> {
        let bucket = &bucket.with_time_limit(LOOK_LIMIT);
        let claim = claims::newest_claim(bucket)?;
        let heartbeat = Heartbeat::newest(bucket)?;
        if let Some(newest) = heartbeat.filter(|it| it.claim >= claim) {
            let owner = if newest.is_last { Owner::Gone } else { Owner::WithLease };
            return Ok(Self { claim: newest.claim, heartbeat, owner });
        }
        let chain = match Chain::find(bucket, Target::Newest) {
            Err(ChainError::Bucket(error)) => return Err(error),
            found => found.ok(),
        };
        let cut = chain.as_ref().map(|chain| chain.last().id);
        let claim = cut.map_or(claim, |cut| cut.claim.max(claim));
        let has_stopped = cut.is_some_and(|cut| cut.claim == claim && clean_stop(bucket, cut).is_some());
        let owner = if claim == 0 || has_stopped {
            Owner::Gone
        } else {
            Owner::WithoutLease(cut, chain.map_or(Ok(0), |chain| chain.count_later_parts(bucket))?)
        };
        Ok(Self { claim, heartbeat, owner })
    }
}

impl Sighting {
    pub(super) fn take(bucket: &Bucket, clock: &dyn Clock) -> Result<Self, BucketError> {
        Ok(Self { heartbeat: Heartbeat::newest(bucket)?, at: clock.monotonic() })
    }

    /// The monotonic time at which all earlier leases have ended. Call this after a claim, and before its first heartbeat.
    pub(super) fn end_of_leases(self, bucket: &Bucket, clock: &dyn Clock) -> Result<Duration, BucketError> {
        let now = Self::take(bucket, clock)?;
        Ok(match now.heartbeat {
            None | Some(Heartbeat { is_last: true, .. }) => Duration::ZERO,
            same if same == self.heartbeat => self.at + SILENCE,
            Some(_) => now.at + SILENCE,
        })
    }
}
