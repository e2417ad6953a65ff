//! Watches the owner of a bucket from another machine. It never compares the clocks of the two.

use std::{cell::Cell, time::Duration};

use ottla_storage::Clock;

use super::{
    heartbeat::{Heartbeat, Stage},
    lease::LEASE,
    wait::{Awaited, Waits},
};
use crate::{
    bucket::{Bucket, BucketError},
    claims::{self, CLONE_WAIT, ClaimError},
    cuts::{Chain, ChainError, CutId, Target},
    restore::clean_stop,
};

/// A lease has ended this long after its heartbeat was seen. The margin covers clocks that run at different speeds.
const SILENCE: Duration = LEASE.saturating_add(Duration::from_secs(2));
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// A slower look counts as an outage.
const LOOK_LIMIT: Duration = Duration::from_secs(8);
/// If a write takes longer, the bucket may have silenced the owner.
const WRITE_LIMIT: Duration = Duration::from_secs(2);
/// A waiting machine tries a write this often, so that a lost permission shows before a takeover needs it.
const WRITE_INTERVAL: Duration = Duration::from_mins(5);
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
    /// It has stopped cleanly.
    Gone,
    /// The bucket has no claim. It is new, or somebody has emptied it, and its owner may still have a lease.
    Unknown,
    /// The bucket has lost the newest claim, but has an earlier one. So the numbers no longer tell who owns it.
    Lost,
    /// It is in a crash loop.
    Failing,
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

/// Waits until the bucket has no living owner.
///
/// An outage ends the wait with an error. The next one counts from zero, because the outage may have silenced the owner too.
/// `highest_claim` outlasts such errors. Claims only grow, so a bucket that shows a lower one has lost objects.
pub(super) fn wait_until_gone(
    bucket: &Bucket,
    clock: &dyn Clock,
    highest_claim: &Cell<u64>,
    waits: &Waits<'_>,
) -> Result<(Signs, Sighting), ClaimError> {
    let url = bucket.url();
    let mut signs = Signs::read(bucket)?;
    let mut since = clock.monotonic();
    let mut silence = Duration::ZERO;
    let mut announcement_pause = SILENCE;
    let mut write_due = since;
    loop {
        highest_claim.set(highest_claim.get().max(signs.claim));
        let owner = if signs.claim < highest_claim.get() { Owner::Lost } else { signs.owner };
        if matches!(owner, Owner::WithLease | Owner::WithoutLease(..)) && clock.monotonic() >= write_due {
            prove_write(bucket)?;
            write_due = clock.monotonic() + WRITE_INTERVAL;
        }
        let (awaited, why) = match owner {
            Owner::Gone | Owner::Failing => break,
            Owner::Unknown | Owner::WithLease if silence >= SILENCE => break,
            Owner::Unknown => (
                Awaited::Lease,
                format!(
                    "{url} is empty. A first boot takes {SILENCE:?}, in case the bucket has just been emptied under a running broker"
                ),
            ),
            Owner::Lost => (
                Awaited::Bucket,
                format!(
                    "{url} has lost the claim of a broker that may still run. Bring the deleted objects back, or mount the folder again"
                ),
            ),
            Owner::WithLease => (
                Awaited::Owner,
                format!("another broker owns {url}; this one takes over when its heartbeats end"),
            ),
            Owner::WithoutLease(..) => {
                let is_announced = silence >= SILENCE && claims::is_announcement(bucket, signs.claim)?;
                if !is_announced && silence >= announcement_pause {
                    claims::announce_after(bucket, signs.claim)?;
                    announcement_pause = ANNOUNCEMENT_PAUSE;
                }
                if is_announced && silence >= CLONE_WAIT.0 + CLONE_WAIT.1 {
                    break;
                }
                (
                    Awaited::Owner,
                    format!(
                        "another broker owns {url}; it writes no heartbeats, so a takeover can take minutes. Give it --failover too"
                    ),
                )
            }
        };
        waits.report(awaited, &why);
        bucket.pause(LOOK_INTERVAL)?;
        let asked_at = clock.monotonic();
        let found = Signs::read(bucket)?;
        if found != signs {
            signs = found;
            since = clock.monotonic();
        }
        silence = asked_at.saturating_sub(since);
    }
    waits.end();
    Ok((signs, Sighting { heartbeat: signs.heartbeat, at: since }))
}

fn prove_write(bucket: &Bucket) -> Result<(), ClaimError> {
    claims::reserve(&bucket.with_time_limit(WRITE_LIMIT))
}

impl Signs {
    /// The last look before a takeover. Returns the number that the new claim must follow.
    pub(super) fn confirm(self, bucket: &Bucket) -> Result<u64, ClaimError> {
        if self.owner != Owner::Gone {
            // After a failure, the wait counts from zero again.
            prove_write(bucket)?;
        }
        let now = Self::read(bucket)?;
        if now == self || now.owner == Owner::Failing {
            Ok(now.claim)
        } else {
            Err(ClaimError::InUse { url: bucket.url().into() })
        }
    }

    fn read(bucket: &Bucket) -> Result<Self, BucketError> {
        let bucket = &bucket.with_time_limit(LOOK_LIMIT);
        let claim = claims::newest_claim(bucket)?;
        let heartbeat = Heartbeat::newest(bucket)?;
        // A crash loop spends most of its time between an announcement and the next claim.
        if let Some(newest) = heartbeat.filter(|it| it.is_failing())
            && (claim == newest.claim || claim == newest.claim + 1 && claims::is_announcement(bucket, claim)?)
        {
            return Ok(Self { claim, heartbeat, owner: Owner::Failing });
        }
        if let Some(newest) = heartbeat.filter(|it| it.claim >= claim) {
            // The second listing tells a lost claim from one that has followed the first listing.
            let is_lost = newest.claim > claim && (1..newest.claim).contains(&claims::newest_claim(bucket)?);
            let owner = match newest.stage {
                _ if is_lost => Owner::Lost,
                Stage::Stopped => Owner::Gone,
                Stage::Starting | Stage::Serving => Owner::WithLease,
            };
            return Ok(Self { claim: newest.claim, heartbeat, owner });
        }
        let chain = match Chain::find(bucket, Target::Newest) {
            Err(ChainError::Bucket(error)) => return Err(error),
            found => found.ok(),
        };
        let cut = chain.as_ref().map(|chain| chain.last().id);
        let claim = cut.map_or(claim, |cut| cut.claim.max(claim));
        let has_stopped = cut.is_some_and(|cut| cut.claim == claim && clean_stop(bucket, cut).is_some());
        let owner = if claim == 0 {
            Owner::Unknown
        } else if has_stopped {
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
            Some(Heartbeat { stage: Stage::Stopped, .. }) => Duration::ZERO,
            // This includes a bucket without heartbeats, because somebody may have deleted them.
            same if same == self.heartbeat => self.at + SILENCE,
            _ => now.at + SILENCE,
        })
    }
}
