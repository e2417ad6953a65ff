//! The time for which the owner of a bucket may acknowledge records, and the thread that extends it.
//!
//! A lease counts from before a heartbeat, and only if the bucket then has the owner's claim and no later one. A successor claims,
//! and then looks at the heartbeats. So it sees each heartbeat that has given a lease, unless somebody has deleted that.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::SeqCst},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use ottla_storage::Clock;
use parking_lot::Mutex;

use super::heartbeat::{Heartbeat, Stage};
use crate::{
    bucket::{Bucket, BucketError},
    claims::{Claim, ClaimError},
};

pub(super) const LEASE: Duration = Duration::from_secs(20);
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A request that hangs must leave the time for another one.
const REQUEST_LIMIT: Duration = Duration::from_secs(8);
/// The time for a request that the lease does not need.
const OPTIONAL_LIMIT: Duration = Duration::from_secs(2);
/// One in this many heartbeats deletes the earlier ones.
const HEARTBEATS_PER_DELETION: u64 = 12;
/// A start has succeeded when the broker has served for this long.
const PROBATION: Duration = Duration::from_mins(1);

/// Dropping it ends the heartbeats, as a crash would.
pub(crate) struct Lease {
    pub(crate) claim: Arc<Claim>,
    pub(crate) term: Arc<Term>,
    run: Arc<Run>,
    /// The thread has a child of it.
    bucket: Bucket,
    renewals: Option<(Bucket, JoinHandle<()>)>,
}

/// When a lease ends, in milliseconds. A paused virtual machine may advance only its wall clock, so both clocks count.
pub(crate) struct Term {
    clock: Arc<dyn Clock>,
    steady_end: AtomicI64,
    wall_end: AtomicI64,
    failure: Mutex<Option<String>>,
}

/// The state of this run of the broker, which its heartbeats report.
struct Run {
    /// See [`Heartbeat::starts`].
    starts: u64,
    /// The number of the last heartbeat that has begun.
    number: AtomicU64,
    /// A monotonic time.
    serves_since: OnceLock<Duration>,
    /// Whether the last heartbeat that has given a lease [invites a takeover](Heartbeat::is_failing).
    looks_failing: AtomicBool,
}

impl Lease {
    /// Begins the heartbeats. The leases of earlier claims may still run. `starts` includes this start.
    pub(super) fn start(
        claim: Arc<Claim>,
        bucket: &Bucket,
        clock: Arc<dyn Clock>,
        starts: u64,
    ) -> Result<Self, ClaimError> {
        let run = Arc::new(Run {
            starts,
            number: AtomicU64::new(0),
            serves_since: OnceLock::new(),
            looks_failing: true.into(),
        });
        // The start may fail before the thread has written anything, and must count then too. This heartbeat gives no lease.
        let _ = run.heartbeat(&claim, 0, &*clock).write(&bucket.with_time_limit(OPTIONAL_LIMIT), None);
        let term = Arc::new(Term {
            clock,
            steady_end: i64::MIN.into(),
            wall_end: i64::MIN.into(),
            failure: Mutex::default(),
        });
        let of_thread = bucket.child();
        let body = {
            let claim = claim.clone();
            let bucket = of_thread.clone();
            let term = term.clone();
            let run = run.clone();
            move || drop(keep_renewing(&claim, &bucket, &term, &run))
        };
        let thread =
            thread::Builder::new().name("bucket-lease".into()).spawn(body).map_err(ClaimError::Thread)?;
        Ok(Self { claim, term, run, bucket: bucket.clone(), renewals: Some((of_thread, thread)) })
    }

    /// Lets the next heartbeats say that the broker serves.
    pub(super) fn announce_service(&self) {
        self.run.serves_since.get_or_init(|| self.term.clock.monotonic());
    }

    /// Whether the lease runs, and the heartbeats invite no takeover.
    pub(super) fn is_undisputed(&self) -> bool {
        !self.term.has_ended() && !self.run.looks_failing.load(SeqCst)
    }

    /// Lets a successor go on at once. If the bucket does not take that message, the successor only waits longer.
    pub(crate) fn release(mut self) {
        self.end();
        let last = Heartbeat {
            stage: Stage::Stopped,
            ..self.run.heartbeat(&self.claim, self.run.number.load(SeqCst) + 1, &*self.term.clock)
        };
        let _ = last.write(&self.bucket.with_time_limit(OPTIONAL_LIMIT), None);
    }

    fn end(&mut self) {
        if let Some((bucket, thread)) = self.renewals.take() {
            bucket.cancel();
            drop(thread.join());
        }
        self.term.steady_end.store(i64::MIN, SeqCst);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.end();
    }
}

impl Term {
    pub(crate) fn has_ended(&self) -> bool {
        let (steady, wall) = self.now();
        steady >= self.steady_end.load(SeqCst) || wall >= self.wall_end.load(SeqCst)
    }

    /// `None` while the lease runs.
    pub(crate) fn why_ended(&self) -> Option<String> {
        let late = || format!("no heartbeat has reached the bucket in the last {LEASE:?}");
        self.has_ended().then(|| self.failure().unwrap_or_else(late))
    }

    /// Why the last renewal has failed.
    pub(super) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// `since` is a reading of [`now`](Self::now) from before the first upload of this heartbeat.
    fn renew(
        &self,
        since: (i64, i64),
        heartbeat: Heartbeat,
        previous: Option<Heartbeat>,
        claim: &Claim,
        bucket: &Bucket,
    ) -> Result<(), ClaimError> {
        let outcome = heartbeat
            .write(bucket, previous)
            .map_err(ClaimError::from)
            .and_then(|()| claim.confirm_in(bucket));
        *self.failure.lock() = outcome.as_ref().err().map(ClaimError::to_string);
        outcome?;
        self.steady_end.store(since.0.saturating_add(millis(LEASE)), SeqCst);
        self.wall_end.store(since.1.saturating_add(millis(LEASE)), SeqCst);
        Ok(())
    }

    fn now(&self) -> (i64, i64) {
        (millis(self.clock.with_suspensions()), self.clock.wall().0)
    }
}

impl Run {
    fn heartbeat(&self, claim: &Claim, number: u64, clock: &dyn Clock) -> Heartbeat {
        let served = self.serves_since.get().map(|since| clock.monotonic().saturating_sub(*since));
        let stage = served.map_or(Stage::Starting, |_| Stage::Serving);
        let starts = if served >= Some(PROBATION) { 0 } else { self.starts };
        Heartbeat { claim: claim.number(), number, stage, starts }
    }
}

/// Runs until `bucket` is cancelled. It only renews: the copier answers a clone, and stops the broker after a takeover.
fn keep_renewing(claim: &Claim, bucket: &Bucket, term: &Term, run: &Run) -> Result<(), BucketError> {
    // After a failure, the bucket may lack the index of the heartbeats.
    let mut previous = None;
    for number in 1_u64.. {
        run.number.store(number, SeqCst);
        let began = term.clock.monotonic();
        let since = term.now();
        let heartbeat = run.heartbeat(claim, number, &*term.clock);
        let is_confirmed = loop {
            match term.renew(since, heartbeat, previous.take(), claim, &bucket.with_time_limit(REQUEST_LIMIT))
            {
                Ok(()) => break true,
                Err(ClaimError::Contested { .. }) => break false,
                // An owner whose uploads arrive without an answer cannot serve. With new heartbeats, it would look alive for ever.
                Err(_) => bucket.pause(RETRY_PAUSE)?,
            }
        };
        if is_confirmed {
            previous = Some(heartbeat);
            run.looks_failing.store(heartbeat.is_failing(), SeqCst);
        }
        if is_confirmed && number % HEARTBEATS_PER_DELETION == 1 {
            // The next deletion takes what this one leaves.
            let _ = heartbeat.delete_earlier(&bucket.with_time_limit(OPTIONAL_LIMIT));
        }
        bucket.pause(HEARTBEAT_INTERVAL.saturating_sub(term.clock.monotonic() - began))?;
    }
    Ok(())
}

fn millis(time: Duration) -> i64 {
    time.as_millis().try_into().unwrap_or(i64::MAX)
}
