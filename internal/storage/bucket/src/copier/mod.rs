//! Keeps the copy in the bucket up to date, on three threads.
//!
//! | module | contents |
//! |---|---|
//! | `cutter` | the thread that cuts in each interval |
//! | `stepper` | uploads steps between the cuts, on that thread, with `durability = "bucket"` |
//! | `start` | lets such a broker wait for its first restore point |
//! | `bases` | the thread that uploads files meanwhile |
//! | `history` | deletes expired moments, on that second thread |
//! | `survey` | checks the copy daily, on that thread too |
//! | `backlog` | the thread that keeps moments while the cutter is behind |
//! | `stop` | copies the last changes |
//! | `shared` | the options, and the state of the threads |

mod backlog;
mod bases;
mod cutter;
mod history;
mod shared;
mod start;
mod stepper;
mod stop;
mod survey;

use std::{
    fmt, io, mem,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::{Arc, OnceLock},
    thread::{self, JoinHandle},
    time::Duration,
};

use ottla_health::catalogue::{BACKUP_BEHIND, BUCKET_CREDENTIALS_NOT_RENEWED, LEASE_EXPIRED};
use ottla_storage::{BackupError, BackupStatus, BoxFuture, Clock, conditions::Case};
use ottla_storage_local::{AttachedBackup, Environment, LocalStorage, bucket::RemoteFiles};
use parking_lot::{Condvar, Mutex};
use tokio::time::{Instant, timeout_at};

use self::shared::{CopierState, DURABLE_WAIT_MAX, Requests, Shared};
pub use self::shared::{CopyOptions, KeyFile};
pub(crate) use self::start::Start;
use crate::{bucket::Bucket, claims::Claim, cuts::CutId, failover::Lease, pieces::Pieces};

/// A condition begins when the copy is older than the interval plus this.
const LAG_TOLERANCE: Duration = Duration::from_mins(1);
/// How long a deletion or a revocation waits for its restore point.
const CUT_WAIT_MAX: Duration = Duration::from_secs(5);

/// A handle to the copier of a storage. The copier ends with that storage.
pub struct Copier {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    lease: Mutex<Option<Lease>>,
}

/// The storage's own handle.
struct Attachment {
    copier: Arc<Copier>,
    /// Remote files use it too.
    bucket: Bucket,
    remote: Option<Arc<RemoteFiles>>,
}

impl Copier {
    /// Without a `claim`, it takes one as soon as the bucket answers. The end of the storage cancels `bucket`.
    pub(crate) fn start(
        storage: &mut LocalStorage,
        (environment, dir): (Environment, &Path),
        bucket: Bucket,
        claim: Option<Arc<Claim>>,
        lease: Option<Lease>,
        options: &CopyOptions,
    ) -> io::Result<Arc<Self>> {
        let own_bucket = bucket.child();
        let time = storage.logs().time().clone();
        let bases_bucket = own_bucket.child();
        let shared = Arc::new(Shared {
            options: options.clone(),
            claim: claim.map_or_else(OnceLock::new, OnceLock::from),
            capture: storage.capture(),
            pieces: Pieces::new(storage, bases_bucket.clone()),
            bases_bucket,
            bucket: own_bucket,
            doubt_at_start: time.wall().0 - time.now_for_age(Duration::from_hours(1)).0,
            time,
            conditions: storage.logs().conditions().clone(),
            faults: environment.faults.clone(),
            state: Mutex::new(CopierState { history: options.history, ..CopierState::default() }),
            changed: Condvar::new(),
        });
        shared.set_complete_at(shared.now());
        if options.is_awaited {
            shared.capture.hide_uncopied();
        }
        if let Some(term) = lease.as_ref().map(|lease| lease.term.clone()) {
            shared.capture.require_lease(Box::new(move || term.has_ended()));
        }
        let copier = Arc::new(Self { shared, threads: Mutex::default(), lease: Mutex::new(lease) });
        let remote = storage.logs().remote_files();
        storage.attach(Arc::new(Attachment { copier: copier.clone(), bucket, remote }));
        let directory = (environment, dir.to_owned());
        let for_bases = directory.clone();
        copier.spawn(
            "bucket-cuts",
            options.is_awaited,
            Box::new(move |shared| cutter::run(shared, &directory)),
        )?;
        copier.spawn("bucket-bases", false, Box::new(move |shared| bases::run(shared, &for_bases)))?;
        copier.spawn("bucket-backlog", false, Box::new(backlog::run))?;
        Ok(copier)
    }

    /// Waits until a confirmed cut has all earlier changes, and this run has a base, or until an attempt fails.
    pub fn cut_now(&self) -> Result<CutId, String> {
        self.copy(false)
    }

    /// Like [`cut_now`](Self::cut_now), but adds a base.
    pub fn base_now(&self) -> Result<CutId, String> {
        self.copy(true)
    }

    /// Whether another broker has taken the bucket over.
    pub fn is_replaced(&self) -> bool {
        self.shared.state.lock().is_replaced
    }

    /// Why the bucket lacks the last changes, after the storage was closed.
    pub fn stop_failure(&self) -> Option<String> {
        self.shared.state.lock().stop_failure.clone()
    }

    /// Ends the threads without a last cut, as a crash would.
    pub fn abandon(&self) {
        self.shared.stop();
        drop(self.take_lease());
        let threads = mem::take(&mut *self.threads.lock());
        threads.into_iter().for_each(|thread| drop(thread.join()));
    }

    fn take_lease(&self) -> Option<Lease> {
        self.lease.lock().take()
    }

    fn copy(&self, wants_base: bool) -> Result<CutId, String> {
        self.ask(|state| &mut state.cuts)?;
        let CopierState { chain, has_base, .. } = *self.shared.state.lock();
        if wants_base || chain.is_none() || !has_base {
            self.ask(|state| &mut state.bases)?;
        }
        self.shared.state.lock().last.map(|(id, _)| id).ok_or_else(|| "there is no restore point yet".into())
    }

    fn ask(&self, requests: fn(&mut CopierState) -> &mut Requests) -> Result<(), String> {
        let number = self.shared.change(|state| requests(state).ask());
        let is_answered = |state: &mut CopierState| requests(state).answered >= number;
        let mut state = self.shared.wait(Duration::MAX, &is_answered).ok_or("the backup has stopped")?;
        requests(&mut state).failure.clone().map_or(Ok(()), Err)
    }

    fn spawn(
        &self,
        name: &'static str,
        is_urgent: bool,
        body: Box<dyn FnOnce(&Shared) + Send>,
    ) -> io::Result<()> {
        let shared = self.shared.clone();
        let thread = thread::Builder::new().name(name.into()).spawn(move || {
            if !is_urgent {
                ottla_storage_local::lower_priority();
            }
            if catch_unwind(AssertUnwindSafe(|| body(&shared))).is_err() {
                (shared.faults)(&format!("the thread {name} has panicked"));
                shared.stop();
            }
        })?;
        self.threads.lock().push(thread);
        Ok(())
    }
}

impl AttachedBackup for Attachment {
    fn status(&self) -> BackupStatus {
        let shared = &self.copier.shared;
        let has_changes = shared.capture.has_commits();
        let CopierState { last, complete_at, is_reachable, lacks_objects, checked_at, .. } =
            *shared.state.lock();
        let age = shared.now().saturating_sub(complete_at);
        BackupStatus {
            // A bucket that does not answer may have lost the copy.
            lag: last
                .filter(|_| !lacks_objects)
                .map(|_| if has_changes || !is_reachable { age } else { Duration::ZERO }),
            copied_at: last.map(|(_, time)| time),
            checked_at,
            uncopied_bytes: shared.capture.uncopied_bytes(),
            download_bytes: self.remote.as_ref().map_or(0, |remote| remote.download_bytes()),
            memory_bytes: self.bucket.upload_bytes()
                + self.remote.as_ref().map_or(0, |remote| remote.cached_bytes()),
            calls: self.bucket.calls(),
        }
    }

    fn measure_conditions(&self) {
        let shared = &self.copier.shared;
        let CopierState { last, complete_at, .. } = *shared.state.lock();
        let age = shared.now().saturating_sub(complete_at);
        let behind = (age > shared.options.interval.saturating_add(LAG_TOLERANCE)).then(|| {
            let what =
                if last.is_some() { "it was last complete" } else { "it has not caught up since the start" };
            Case::of_broker(&format_args!("{what} {} s ago", age.as_secs()))
        });
        shared.conditions.set(&BACKUP_BEHIND, Vec::from_iter(behind));
        let expiry = self.copier.lease.lock().as_ref().and_then(|lease| lease.term.why_ended());
        shared.conditions.set(&LEASE_EXPIRED, Vec::from_iter(expiry.map(|why| Case::of_broker(&why))));
        let renewal = self.bucket.renewal_failure().map(|why| Case::of_broker(&why));
        shared.conditions.set(&BUCKET_CREDENTIALS_NOT_RENEWED, Vec::from_iter(renewal));
    }

    fn set_history(&self, history: Duration) {
        self.copier.shared.state.lock().history = history;
    }

    fn back_up_now(&self) -> BoxFuture<Result<(), BackupError>> {
        self.copy_within(CUT_WAIT_MAX, true)
    }

    fn is_awaited(&self) -> bool {
        self.copier.shared.options.is_awaited
    }

    fn wait_until_copied(&self) -> BoxFuture<Result<(), BackupError>> {
        self.copy_within(DURABLE_WAIT_MAX, false)
    }

    fn close(&self) {
        let shared = &self.copier.shared;
        let is_running = !shared.bucket.is_cancelled();
        if is_running && (shared.capture.has_changes() || shared.state.lock().lacks_objects) {
            let failure = stop::copy_last_changes(shared).err();
            shared.state.lock().stop_failure = failure;
        }
        if is_running {
            stop::mark_if_complete(shared);
            // After an incomplete copy, a restart gets the time to keep the bucket.
            if let Some(lease) = self.copier.take_lease().filter(|_| self.copier.stop_failure().is_none()) {
                lease.release();
            }
        }
        self.end();
        if let Some(claim) = shared.claim.get().filter(|_| is_running) {
            claim.journal().add_stop(claim.number());
        }
    }
}

impl Attachment {
    fn copy_within(&self, limit: Duration, needs_cut: bool) -> BoxFuture<Result<(), BackupError>> {
        let outcome = self.copier.shared.add_waiter(needs_cut);
        let deadline = Instant::now() + limit;
        Box::pin(async move {
            match timeout_at(deadline, outcome).await {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(_)) => Err(BackupError("the backup has stopped".into())),
                Err(_) => Err(BackupError(format!("the upload has not ended within {limit:?}").into())),
            }
        })
    }

    fn end(&self) {
        self.bucket.cancel();
        self.copier.abandon();
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.end();
    }
}

impl fmt::Debug for Copier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Copier").field("claim", &self.shared.claim).finish_non_exhaustive()
    }
}
