//! Runs the broker's work on records: decompression, compression, validation and copying.
//!
//! A job reserves its usual memory once. If that is too little, it releases everything and queues for the large pool.
//! These rules prevent deadlocks:
//!
//! - A caller may hold memory for frames or responses while it waits for a job, but no batch in the storage's arena.
//! - A caller polls or drops the future of its job.
//! - A job waits for no memory, no client and no other job.
//! - The holder of a [`JobMemory`] waits only for the storage. A result for a client counts against the caller's pool.

mod limits;
#[cfg(test)]
mod tests;
mod worker;

use std::{
    convert::Infallible,
    future::pending,
    panic::resume_unwind,
    sync::{Arc, OnceLock},
    thread::available_parallelism,
};

use ottla_records::ConvertError;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::spawn_blocking,
};

use self::worker::JOB_BYTES_MIN;
pub use self::{
    limits::{DECODER_BYTES, HEADROOM_BYTES, RecordTooLarge, UnreadableBatch, WorkerLimits},
    worker::{INLINE_BYTES, Worker, forbid_codecs_on_this_thread},
};
use crate::{Budget, Headroom, Reservation, block_thread_on, headroom::Claim};

/// The workers of one broker. Its engine and its storage share them.
#[derive(Clone, Debug)]
pub struct RecordWorkers(Arc<Pools>);

#[derive(Debug)]
struct Pools {
    limits: WorkerLimits,
    small: Budget,
    ordinary: Budget,
    large: Budget,
    /// One permit per core, for the jobs of `ordinary`. The sizes of the other pools limit their threads.
    cores: Arc<Semaphore>,
    headroom: OnceLock<Headroom>,
}

/// The error of a job.
pub trait JobError {
    /// Whether another attempt with more memory may succeed.
    fn needs_memory(&self) -> bool;
}

/// The memory that the result of a job holds.
#[derive(Debug)]
pub struct JobMemory {
    reservation: Option<Reservation>,
    workers: RecordWorkers,
}

#[derive(Clone, Copy, PartialEq)]
enum JobKind {
    ReleasesMemory,
    KeepsMemory,
    OnCallersThread,
}

/// All that one attempt of a job holds. The fields are dropped in this order.
struct Attempt {
    worker: Worker,
    memory: Option<Reservation>,
    _core: Option<OwnedSemaphorePermit>,
    _claim: Option<Claim>,
}

impl RecordWorkers {
    /// Creates the pools. Threads start with the jobs.
    pub fn new(limits: WorkerLimits) -> Self {
        let [small, ordinary, large] = [limits.small, limits.ordinary, limits.large].map(Budget::new);
        let cores = Arc::new(Semaphore::new(available_parallelism().map_or(1, usize::from)));
        Self(Arc::new(Pools { limits, small, ordinary, large, cores, headroom: OnceLock::new() }))
    }

    /// The workers of the storage, or new ones if it has none with these limits. Large jobs then wait for `headroom`.
    pub fn shared(of_storage: Option<Self>, limits: WorkerLimits, headroom: Headroom) -> Self {
        let workers = of_storage.filter(|it| it.limits() == limits).unwrap_or_else(|| Self::new(limits));
        let _ = workers.0.headroom.set(headroom);
        workers
    }

    /// The sizes of the pools.
    pub fn limits(&self) -> WorkerLimits {
        self.0.limits
    }

    /// See [`WorkerLimits::record_bytes_max`].
    pub fn record_bytes_max(&self) -> usize {
        self.0.limits.record_bytes_max
    }

    /// The bytes that jobs and their results have reserved.
    pub fn used(&self) -> usize {
        self.0.small.used() + self.0.ordinary.used() + self.0.large.used()
    }

    /// Whether a job waits for memory.
    pub fn is_short(&self) -> bool {
        self.0.ordinary.is_short() || self.0.large.is_short()
    }

    /// Runs a job on a blocking thread with `usual_bytes`, and once more if it needs more. Its memory is free when it ends.
    pub async fn run<T: Send + 'static, E: JobError + Send + 'static>(
        &self,
        usual_bytes: usize,
        job: impl FnMut(&mut Worker) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        self.run_on_thread(JobKind::ReleasesMemory, usual_bytes, job).await.0
    }

    /// Like [`run`](Self::run), but the result keeps the memory until the caller has appended it.
    pub async fn run_and_keep<T: Send + 'static, E: JobError + Send + 'static>(
        &self,
        usual_bytes: usize,
        job: impl FnMut(&mut Worker) -> Result<T, E> + Send + 'static,
    ) -> Result<(T, JobMemory), E> {
        let (result, reservation) = self.run_on_thread(JobKind::KeepsMemory, usual_bytes, job).await;
        Ok((result?, JobMemory { reservation, workers: self.clone() }))
    }

    /// Like [`run`](Self::run), but waits and works on the caller's thread.
    pub fn run_blocking<T, E: JobError>(
        &self,
        usual_bytes: usize,
        mut job: impl FnMut(&mut Worker) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut bytes = usual_bytes;
        loop {
            let mut attempt = block_thread_on(self.begin(JobKind::OnCallersThread, bytes));
            if let Some(result) = attempt.run(&mut job) {
                return result;
            }
            bytes = usize::MAX;
        }
    }

    /// A worker for a background thread that has reserved `bytes` elsewhere. It keeps its codecs from batch to batch.
    pub fn dedicated(&self, bytes: usize) -> Worker {
        Worker::new(self.limits(), bytes, false)
    }

    async fn run_on_thread<T: Send + 'static, E: JobError + Send + 'static>(
        &self,
        kind: JobKind,
        mut bytes: usize,
        mut job: impl FnMut(&mut Worker) -> Result<T, E> + Send + 'static,
    ) -> (Result<T, E>, Option<Reservation>) {
        loop {
            let mut attempt = self.begin(kind, bytes).await;
            // The thread holds the memory until it has finished, even if the caller is cancelled.
            let thread = spawn_blocking(move || match attempt.run(&mut job) {
                Some(result) => Ok((result, attempt.memory.take_if(|_| kind == JobKind::KeepsMemory))),
                None => Err(job),
            });
            match thread.await {
                Ok(Ok(done)) => return done,
                Ok(Err(returned)) => (job, bytes) = (returned, usize::MAX),
                Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                // The runtime is shutting down, and will drop the caller.
                Err(_) => return pending().await,
            }
        }
    }

    /// Waits until a job of this size may run.
    async fn begin(&self, kind: JobKind, bytes: usize) -> Attempt {
        let Pools { limits, small, ordinary, large, cores, headroom } = &*self.0;
        let is_large = bytes > ordinary.total();
        let bytes = if is_large { large.total() } else { bytes.max(JOB_BYTES_MIN) };
        let own_pool = async {
            let memory = kind.reserve(if is_large { large } else { ordinary }, bytes).await;
            let needs_core = !is_large && kind != JobKind::OnCallersThread;
            (memory, if needs_core { cores.clone().acquire_owned().await.ok() } else { None })
        };
        let may_use_reserve = kind != JobKind::KeepsMemory && bytes <= small.total();
        let (memory, _core) = tokio::select! {
            biased;
            granted = own_pool => granted,
            memory = kind.reserve(small, bytes), if may_use_reserve => (memory, None),
        };
        // The caller's own thread has no timer.
        let _claim = match headroom.get().filter(|_| is_large && kind != JobKind::OnCallersThread) {
            // Few jobs take more of their pool than a record and its copy.
            Some(headroom) => Some(headroom.claim(2 * limits.record_bytes_max).await),
            None => None,
        };
        Attempt { worker: Worker::new(*limits, bytes, is_large), memory, _core, _claim }
    }
}

impl Default for RecordWorkers {
    fn default() -> Self {
        Self::new(WorkerLimits::default())
    }
}

impl JobMemory {
    /// Keeps only the bytes of the result. It leaves the large pool if it can, so that the next large job starts.
    pub fn shrink(&mut self, bytes: usize) {
        let (Some(held), ordinary) = (&mut self.reservation, &self.workers.0.ordinary) else { return };
        match (held.bytes() > ordinary.total()).then(|| ordinary.try_reserve(bytes)).flatten() {
            Some(moved) => *held = moved,
            None => held.shrink(bytes),
        }
    }

    /// See [`Reservation::hand_over`].
    pub fn hand_over(&mut self) {
        self.reservation.iter_mut().for_each(Reservation::hand_over);
    }
}

impl JobKind {
    async fn reserve(self, pool: &Budget, bytes: usize) -> Option<Reservation> {
        let mut memory = pool.reserve(bytes).await?;
        if self == Self::ReleasesMemory {
            memory.hand_over();
        }
        Some(memory)
    }
}

impl Attempt {
    /// Returns `None` if the job must run again with more memory.
    fn run<T, E: JobError>(
        &mut self,
        job: &mut impl FnMut(&mut Worker) -> Result<T, E>,
    ) -> Option<Result<T, E>> {
        match job(&mut self.worker) {
            Err(error) if error.needs_memory() && !self.worker.is_last_attempt() => None,
            result => Some(result),
        }
    }
}

impl JobError for ConvertError {
    fn needs_memory(&self) -> bool {
        *self == Self::Memory
    }
}

impl JobError for UnreadableBatch {
    fn needs_memory(&self) -> bool {
        matches!(self, Self::TooLarge(_))
    }
}

impl JobError for Infallible {
    fn needs_memory(&self) -> bool {
        false
    }
}
