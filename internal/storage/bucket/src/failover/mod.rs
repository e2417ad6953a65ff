//! A start with `bucket.failover`, and the wait of any other takeover. `docs/internals/failover.md` explains the design.
//!
//! | module | contents |
//! |---|---|
//! | `heartbeat` | the objects that show a living owner |
//! | `lease` | the owner's right to acknowledge records |
//! | `owner` | watches the owner from another machine |
//! | `fence` | refuses a store or a mount on which claims cannot work |
//! | `first_boot` | tells a new bucket from one whose backup is missing |
//! | `seen_claims` | remembers that the bucket has had a broker |
//! | `wait` | tells why a start waits |
//!
//! Invariants:
//! - A start returns only when it has a lease, and all earlier leases have ended.
//! - It removes no file of a directory that has data.

mod fence;
mod first_boot;
mod heartbeat;
mod lease;
mod owner;
mod seen_claims;
mod wait;

use std::{cell::Cell, io::ErrorKind, path::Path, sync::Arc, time::Duration};

use ottla_storage::Clock;
use ottla_storage_files::file_names::{ALERTS_FILE, LOCK_FILE, RESERVE_FILE, STANDBY_FILE};
use ottla_storage_local::{Environment, Options, formats::lock};
use ottla_storage_tools::target::check_empty;
use tokio::sync::watch;

pub(crate) use self::lease::Lease;
pub use self::wait::{Awaited, Wait};
use self::{
    lease::HEARTBEAT_INTERVAL,
    owner::{Sighting, Signs, Successor},
    seen_claims::SeenClaims,
    wait::Waits,
};
use crate::{
    bucket::{Bucket, BucketError},
    claims::{self, BUCKET_FILE, CLONE_WAIT, Claim, ClaimError},
    moved,
    open_error::OpenError,
    restore::{self, RestoreError, RestoreOptions},
};

const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// How often a start looks whether its lease has begun.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A first boot creates these files before its state database.
const EARLY_FILES: [&str; 2] = [BUCKET_FILE, RESERVE_FILE];

/// The steps of one start, in their order. Each wait ends when the bucket's handle is cancelled.
pub(crate) struct Failover<'a> {
    environment: &'a Environment,
    dir: &'a Path,
    bucket: &'a Bucket,
    /// The monotonic time at which the leases of all other brokers have ended. It is known after the first claim.
    others_end: Cell<Option<Duration>>,
    seen_claims: SeenClaims,
    has_checked_store: Cell<bool>,
    pub(crate) waits: Waits<'a>,
}

impl<'a> Failover<'a> {
    pub(crate) fn new(
        environment: &'a Environment,
        dir: &'a Path,
        bucket: &'a Bucket,
        waits: &'a watch::Sender<Option<Wait>>,
    ) -> Self {
        Self {
            environment,
            dir,
            bucket,
            others_end: Cell::default(),
            seen_claims: SeenClaims::of(dir),
            has_checked_store: Cell::default(),
            waits: Waits::new(waits, &*environment.clock),
        }
    }

    /// Fills an empty directory, and claims the bucket. The heartbeats then cover the recovery, however long that takes.
    ///
    /// Returns `None` for data that never had a bucket. Only its open storage can tell whether it may get this one.
    pub(crate) fn claim(
        &self,
        options: &Options,
        restore: &RestoreOptions,
    ) -> Result<Option<Lease>, OpenError> {
        self.retry(|| {
            while self.is_empty()? {
                self.others_end.set(None);
                match self.fill(options, restore) {
                    Ok(None) => {}
                    // Another machine was quicker, or the owner is back.
                    Err(error) if matches!(claim_error(&error), Some(ClaimError::InUse { .. })) => {
                        self.bucket.pause(RETRY_PAUSE)?;
                    }
                    outcome => return outcome,
                }
            }
            self.claim_with_data()
        })
    }

    /// Restores for `bucket.restore`. The wait for the owner follows the download, so that each mistake shows first.
    pub(crate) fn restore(&self, options: &Options, restore: &RestoreOptions) -> Result<(), OpenError> {
        let Self { environment, dir, bucket, .. } = *self;
        let patient = restore::patient(bucket, &restore.progress);
        let attempt = || -> Result<Arc<Claim>, ClaimError> {
            let (signs, sighting) = self.wait_for_owner(Successor::Restore)?;
            let number = signs.confirm(Successor::Restore, bucket, environment)?;
            let claim = Claim::take_after(number, environment, dir, &patient)?;
            if signs.has_heartbeats() {
                let end = sighting.end_of_leases(&patient, self.clock())?;
                bucket.pause(end.saturating_sub(self.clock().monotonic()))?;
            }
            Ok(Arc::new(claim))
        };
        restore::take_over_with(environment, dir, options, bucket, restore, &mut || {
            loop {
                match attempt() {
                    // Another machine was quicker, or the owner is back.
                    Err(ClaimError::InUse { .. }) => bucket.pause(RETRY_PAUSE)?,
                    outcome => return outcome,
                }
            }
        })?;
        Ok(())
    }

    /// Begins the heartbeats of the first claim of a directory with data.
    pub(crate) fn start_lease(&self, claim: &Arc<Claim>) -> Result<Lease, OpenError> {
        self.retry(|| Ok(self.lease_after(Sighting::take(self.bucket, self.clock())?, claim.clone(), 1)?))
    }

    /// Waits until this lease is the only one.
    pub(crate) fn wait_for(&self, lease: &Lease) -> Result<(), OpenError> {
        let left = || self.others_end.get().unwrap_or(Duration::MAX).saturating_sub(self.clock().monotonic());
        if !left().is_zero() {
            self.waits.report(Awaited::Lease, "the lease of the previous broker may still run");
            self.bucket.pause(left())?;
        }
        lease.announce_service();
        self.retry(|| {
            loop {
                // No copier runs yet that would do this.
                match lease.claim.watch() {
                    Err(ClaimError::Contested { .. }) => lease.claim.defend()?,
                    watched => watched?,
                }
                if lease.is_undisputed() && left().is_zero() {
                    return Ok(());
                }
                let failure = lease.term.failure().inspect(|why| self.waits.report(Awaited::Bucket, why));
                self.bucket.pause(failure.map_or(POLL_INTERVAL, |_| RETRY_PAUSE))?;
            }
        })
    }

    /// Ends a first boot, unless that has happened. `copy` must store a restore point.
    pub(crate) fn end_first_boot(&self, copy: &dyn Fn() -> Result<(), OpenError>) -> Result<(), OpenError> {
        if self.retry(|| Ok(first_boot::has_mark(self.bucket)?))? {
            copy()?;
            self.retry(|| Ok(first_boot::remove_mark(self.bucket)?))?;
        }
        Ok(())
    }

    /// Whether the directory has no data. It removes the files of a first boot that has ended before it had any.
    fn is_empty(&self) -> Result<bool, OpenError> {
        let _lock = lock(self.dir)?;
        if check_empty(self.dir, &[&EARLY_FILES[..], &[LOCK_FILE, ALERTS_FILE, STANDBY_FILE]].concat())
            .is_err()
        {
            return Ok(restore::is_unfinished(self.dir));
        }
        for path in EARLY_FILES.map(|name| self.dir.join(name)) {
            match self.environment.disk.remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(ClaimError::Io { path, error }.into());
                }
                _ => {}
            }
        }
        Ok(true)
    }

    /// Waits for the end of the owner, and restores. Returns a lease only for a first boot, which has nothing to restore.
    fn fill(&self, options: &Options, restore: &RestoreOptions) -> Result<Option<Lease>, OpenError> {
        let Self { environment, dir, bucket, .. } = *self;
        claims::check_kind(bucket)?;
        moved::refuse_backup(bucket)?;
        self.check_fence()?;
        if self.seen_claims.highest() == 0 && first_boot::is_unused(bucket)? {
            // A mistake shows before the wait.
            first_boot::prepare(bucket)?;
        }
        let (signs, sighting) = self.wait_for_owner(Successor::Failover)?;
        let take_lease = || {
            fence::check_mount(bucket)?;
            let number = signs.confirm(Successor::Failover, bucket, environment)?;
            let claim = Claim::take_after(number, environment, dir, bucket)?;
            self.lease_after(sighting, Arc::new(claim), 1)
        };
        // An unfinished restore proves that the bucket had a backup.
        if !restore::is_unfinished(dir) && first_boot::is_unused(bucket)? {
            // After a claim, only the mark shows that nobody has served. Without it, the bucket has just been emptied.
            if signs.claim > 0 && !first_boot::has_mark(bucket)? {
                return Err(ClaimError::InUse { url: bucket.url().into() }.into());
            }
            let _lock = lock(dir)?;
            first_boot::set_mark(bucket)?;
            let lease = take_lease()?;
            // Until the claim, another first boot could still finish.
            return Ok(first_boot::is_unused(bucket)?.then_some(lease));
        }
        // Its heartbeats keep other machines waiting until the restore is complete.
        let mut lease = None;
        restore::take_over_with(environment, dir, options, bucket, restore, &mut || {
            Ok(lease.insert(take_lease()?).claim.clone())
        })?;
        Ok(None)
    }

    fn claim_with_data(&self) -> Result<Option<Lease>, OpenError> {
        let Self { environment, dir, bucket, .. } = *self;
        let disk = &*environment.disk;
        claims::take_back_if_asked(environment, dir, bucket)?;
        claims::check(disk, dir, bucket)?;
        self.check_fence()?;
        if claims::bucket_of(disk, dir)?.is_none() {
            first_boot::refuse_unmarked_folder(bucket)?;
            return Ok(None);
        }
        let _lock = lock(dir)?;
        let mut sighting = Sighting::take(bucket, self.clock())?;
        // The original of a clone answers between two cuts. Until then, its heartbeats show that it lives.
        while claims::announce(disk, dir, bucket)? {
            self.waits.report(Awaited::Lease, "the last broker on this directory has not stopped cleanly, and may run on a clone of the disk");
            bucket.pause(HEARTBEAT_INTERVAL.max(CLONE_WAIT.0) + CLONE_WAIT.1)?;
            let later = Sighting::take(bucket, self.clock())?;
            if later.heartbeat == sighting.heartbeat {
                break;
            }
            sighting = later;
        }
        let claim = Arc::new(Claim::take(environment, dir, bucket)?);
        // Since an earlier claim of this start, all heartbeats that gave a lease were its own.
        if self.others_end.get().is_some() {
            return Ok(Some(Lease::start(claim, bucket, environment.clock.clone(), 1)?));
        }
        let earlier_starts = sighting.heartbeat.map_or(0, |it| it.starts);
        Ok(Some(self.lease_after(sighting, claim, earlier_starts.saturating_add(1))?))
    }

    fn wait_for_owner(&self, successor: Successor) -> Result<(Signs, Sighting), ClaimError> {
        owner::wait_until_gone(successor, self.bucket, self.environment, &self.seen_claims, &self.waits)
    }

    /// Each start checks, because somebody may have turned on versioning since the last one.
    fn check_fence(&self) -> Result<(), ClaimError> {
        if !self.has_checked_store.get() {
            fence::check_store(self.bucket, &*self.environment.random)?;
            self.has_checked_store.set(true);
        }
        fence::check_mount(self.bucket)
    }

    /// The sighting is from before the claim, or later.
    fn lease_after(&self, sighting: Sighting, claim: Arc<Claim>, starts: u64) -> Result<Lease, ClaimError> {
        self.others_end.set(Some(sighting.end_of_leases(self.bucket, self.clock())?));
        Lease::start(claim, self.bucket, self.environment.clock.clone(), starts)
    }

    /// Repeats a step while the bucket fails, or its folder is missing.
    fn retry<T>(&self, step: impl Fn() -> Result<T, OpenError>) -> Result<T, OpenError> {
        loop {
            match step() {
                Err(error) if may_pass(&error) && !self.bucket.is_cancelled() => {
                    self.waits.report(Awaited::Bucket, &error.to_string());
                }
                outcome => {
                    self.waits.end();
                    return outcome;
                }
            }
            self.bucket.pause(RETRY_PAUSE)?;
        }
    }

    fn clock(&self) -> &dyn Clock {
        &*self.environment.clock
    }
}

fn claim_error(error: &OpenError) -> Option<&ClaimError> {
    match error {
        OpenError::Claim(error) | OpenError::Restore(RestoreError::Claim(error)) => Some(error),
        _ => None,
    }
}

fn may_pass(error: &OpenError) -> bool {
    use ClaimError::{Emptied, UnmarkedFolder};
    match error {
        OpenError::Restore(error) => error.is_interruption(),
        OpenError::Claim(ClaimError::Bucket(error)) => matches!(error, BucketError::Unavailable(_)),
        error => matches!(error, OpenError::Claim(Emptied { .. } | UnmarkedFolder { .. })),
    }
}
