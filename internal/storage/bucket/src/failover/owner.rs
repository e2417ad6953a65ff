//! Watches the owner of a bucket from another machine. It never compares the clocks of the two.

use std::time::Duration;

use ottla_storage::Clock;
use ottla_storage_local::Environment;

use super::{
    fence,
    heartbeat::{Heartbeat, Stage},
    lease::LEASE,
    seen_claims::SeenClaims,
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
/// After this silence, a heartbeat is overdue.
const OVERDUE: Duration = Duration::from_secs(8);
/// A running broker answers an announcement within this time.
const ANSWER_TIME: Duration = CLONE_WAIT.0.saturating_add(CLONE_WAIT.1);
/// No announcement can follow a missing or damaged claim. A running broker writes a missing one again within this time.
const LOST_CLAIM_WAIT: Duration = Duration::from_mins(2);
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// A slower look counts as an outage.
const LOOK_LIMIT: Duration = Duration::from_secs(8);
/// If a write takes longer, the bucket may have silenced the owner.
const WRITE_LIMIT: Duration = Duration::from_secs(2);
/// A waiting machine tries a conditional write this often, so that a lost permission shows before a takeover needs it.
const WRITE_INTERVAL: Duration = Duration::from_mins(5);
/// An answer to an announcement costs the owner a claim, and an upload of its state. So the next one waits this long.
const ANNOUNCEMENT_PAUSE: Duration = Duration::from_mins(10);

/// The start that waits for the owner.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Successor {
    /// It decides by itself, so it takes a slow store for an outage.
    Failover,
    /// An operator has asked for it, and it must work on a slow store too.
    Restore,
}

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
/// `seen` outlasts such errors. Claims only grow, so a bucket that shows a lower one has lost objects.
pub(super) fn wait_until_gone(
    successor: Successor,
    bucket: &Bucket,
    environment: &Environment,
    seen: &SeenClaims,
    waits: &Waits<'_>,
) -> Result<(Signs, Sighting), ClaimError> {
    let clock = &*environment.clock;
    let url = bucket.url();
    let for_looks = &successor.limit(bucket, LOOK_LIMIT);
    let for_writes = &successor.limit(bucket, WRITE_LIMIT);
    let mut signs = Signs::read(for_looks, None)?;
    let mut since = clock.monotonic();
    let mut silence = Duration::ZERO;
    // With a failover, the owner probably has the setting too, and its first heartbeat is about to arrive.
    let first_announcement = if successor == Successor::Failover { SILENCE } else { Duration::ZERO };
    let mut announcement_pause = first_announcement;
    let mut write_due = since;
    loop {
        seen.add(signs.claim)?;
        let owner = if signs.claim < seen.highest() { Owner::Lost } else { signs.owner };
        if matches!(owner, Owner::WithLease | Owner::WithoutLease(..)) && clock.monotonic() >= write_due {
            claims::reserve(for_writes)?;
            write_due = clock.monotonic() + WRITE_INTERVAL;
        }
        // A single write could follow the end of a stall, and be quicker than the owner's next attempt.
        if owner == Owner::WithLease && silence >= OVERDUE {
            fence::prove_write(for_writes, &*environment.random)?;
        }
        let mut pause = LOOK_INTERVAL;
        let (awaited, why) = match owner {
            Owner::Gone | Owner::Failing => break,
            Owner::Unknown | Owner::WithLease if silence >= SILENCE => break,
            Owner::Lost if successor == Successor::Restore && silence >= SILENCE => break,
            Owner::Unknown => (
                Awaited::Lease,
                format!(
                    "{url} is empty. A first boot takes {SILENCE:?}, in case the bucket has just been emptied under a running broker"
                ),
            ),
            Owner::Lost => (
                Awaited::Bucket,
                format!(
                    "{url} has lost the claim of a broker that may still run. Bring the deleted objects back, or mount the folder again. \
                     To begin a new backup there, delete {} and restart",
                    seen.file.display()
                ),
            ),
            Owner::WithLease => (
                Awaited::Owner,
                format!("another broker owns {url}; this one takes over when its heartbeats end"),
            ),
            Owner::WithoutLease(..) => {
                let may_announce = silence >= first_announcement;
                if may_announce && claims::is_announcement(bucket, signs.claim)? {
                    if silence >= ANSWER_TIME {
                        break;
                    }
                } else if silence >= announcement_pause {
                    if claims::announce_after(bucket, signs.claim)? {
                        announcement_pause = ANNOUNCEMENT_PAUSE;
                        pause = Duration::ZERO;
                    } else if silence >= LOST_CLAIM_WAIT {
                        break;
                    }
                }
                let advice = match successor {
                    Successor::Failover => {
                        "it writes no heartbeats, so a takeover can take minutes. Give it --failover too"
                    }
                    Successor::Restore => {
                        "the restore goes on when that has stopped, or does not answer. For a test, use `ottla storage drill`"
                    }
                };
                (Awaited::Owner, format!("another broker owns {url}; {advice}"))
            }
        };
        waits.report(awaited, &why);
        bucket.pause(pause)?;
        let asked_at = clock.monotonic();
        let recent = signs.heartbeat.filter(|_| owner == Owner::WithLease && silence < OVERDUE);
        let found = Signs::read(for_looks, recent)?;
        if found != signs {
            signs = found;
            since = clock.monotonic();
        }
        silence = asked_at.saturating_sub(since);
    }
    waits.end();
    Ok((signs, Sighting { heartbeat: signs.heartbeat, at: since }))
}

impl Successor {
    fn limit(self, bucket: &Bucket, time: Duration) -> Bucket {
        if self == Self::Failover { bucket.with_time_limit(time) } else { bucket.clone() }
    }
}

impl Signs {
    /// Whether the owner may have a lease until [`Sighting::end_of_leases`].
    pub(super) fn has_heartbeats(self) -> bool {
        matches!(self.owner, Owner::WithLease | Owner::Failing | Owner::Lost)
    }

    /// The last look before a takeover. Returns the number that the new claim must follow.
    pub(super) fn confirm(
        self,
        successor: Successor,
        bucket: &Bucket,
        environment: &Environment,
    ) -> Result<u64, ClaimError> {
        if self.owner != Owner::Gone {
            let began = environment.clock.monotonic();
            // After a failure, the wait counts from zero again.
            let for_writes = &successor.limit(bucket, WRITE_LIMIT);
            claims::reserve(for_writes)?;
            fence::prove_write(for_writes, &*environment.random)?;
            if environment.clock.monotonic() - began > WRITE_LIMIT {
                bucket.pause(ANSWER_TIME)?;
            }
        }
        let now = Self::read(&successor.limit(bucket, LOOK_LIMIT), None)?;
        if now == self || now.owner == Owner::Failing {
            Ok(now.claim)
        } else {
            Err(ClaimError::InUse { url: bucket.url().into() })
        }
    }

    /// A `recent` heartbeat saves requests, but the result can then lack a later one.
    fn read(bucket: &Bucket, recent: Option<Heartbeat>) -> Result<Self, BucketError> {
        let claim = claims::newest_claim(bucket)?;
        let nearby = recent.filter(|it| it.claim == claim).map(|it| it.newest_nearby(bucket)).transpose()?;
        let heartbeat = match nearby.flatten() {
            None => Heartbeat::newest(bucket)?,
            found => found,
        };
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
        let (claim, chain) = match Chain::find(bucket, Target::Newest) {
            Err(ChainError::Bucket(error)) => return Err(error),
            Err(ChainError::Gap { missing, .. }) => (claim.max(missing.claim), None),
            found => (claim, found.ok()),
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
