//! Calls to the bucket with time limits and retries, and what they show about its health.

use std::{
    ops::Range,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use ottla_storage::{Budget, Counter, LONG_WAIT, Reservation, report_long_wait};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use crate::{
    format::Directory,
    objects::{ObjectError, ObjectId, Objects},
};

/// A call that takes longer is a reason to test the bucket.
const SUSPICIOUS: Duration = Duration::from_secs(1);
/// The time for the first attempt of a call. It doubles with each attempt that runs out of time.
const FIRST_PATIENCE: Duration = Duration::from_secs(5);
const PATIENCE_MAX: Duration = Duration::from_secs(160);
/// The pause after the first failure. It doubles too.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A download fails after this many attempts, because a client or a merge can ask again.
const GET_ATTEMPTS: usize = 3;

/// The cluster's bucket.
pub(crate) struct Bucket {
    pub(crate) objects: Arc<dyn Objects>,
    /// Signals a slow or failed call.
    pub(crate) doubts: Notify,
    /// Whether tests of the bucket fail.
    is_failing: AtomicBool,
    loading: Budget,
    /// How many downloads have waited long for their memory.
    pub(crate) long_waits: Counter,
}

impl Bucket {
    pub(crate) fn new(objects: Arc<dyn Objects>, loading_bytes: usize) -> Self {
        Self {
            objects,
            doubts: Notify::new(),
            is_failing: AtomicBool::new(false),
            loading: Budget::new(loading_bytes),
            long_waits: Counter::default(),
        }
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    pub(crate) fn set_failing(&self, is_failing: bool) {
        self.is_failing.store(is_failing, Ordering::Relaxed);
    }

    /// Waits for the memory of a download. One that is larger than the limit runs alone.
    pub(crate) async fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let report = || {
            self.long_waits.add(1);
            // Hundreds of downloads can wait at once.
            let waits = self.long_waits.get();
            if waits.is_power_of_two() {
                let held = self.loading.used() >> 10;
                tracing::warn!(
                    waits,
                    "a download has waited {LONG_WAIT:?} for memory (memory.budget): other downloads from the bucket hold {held} KiB"
                );
            }
        };
        report_long_wait(self.loading.reserve(bytes.min(self.loading.total())), report).await
    }

    /// Uploads batches with their directory, and tries until that succeeds. The same key always gets the same bytes.
    pub(crate) async fn put(
        &self,
        object: ObjectId,
        batches: impl Iterator<Item = Bytes>,
        directory: &Bytes,
    ) {
        let pieces: Vec<_> = batches.chain([directory.clone(), Directory::tail(directory)]).collect();
        let key = object.key();
        while self.call(usize::MAX, || self.objects.put(&key, pieces.clone())).await.is_err() {
            sleep(PAUSE_MAX).await;
        }
    }

    /// Downloads a part of an object. The result is shorter if the object is.
    pub(crate) async fn get(&self, object: ObjectId, range: Range<usize>) -> Result<Bytes, ObjectError> {
        let key = object.key();
        self.call(GET_ATTEMPTS, || self.objects.get(&key, range.start as u64..range.end as u64)).await
    }

    /// Makes up to this many attempts.
    pub(crate) async fn call<T, F: Future<Output = Result<T, ObjectError>>>(
        &self,
        attempts: usize,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, ObjectError> {
        let (mut patience, mut pause, mut left) = (FIRST_PATIENCE, FIRST_PAUSE, attempts);
        loop {
            let mut call = pin!(attempt());
            let mut outcome = timeout(SUSPICIOUS, &mut call).await;
            if outcome.is_err() {
                self.doubts.notify_one();
                outcome = timeout(patience - SUSPICIOUS, call).await;
            }
            let error = match outcome {
                Ok(Err(ObjectError::Failed(why))) => why,
                Ok(result) => return result,
                Err(_) => {
                    let why = format!("the bucket did not answer within {} s", patience.as_secs());
                    patience = (patience * 2).min(PATIENCE_MAX);
                    why.into()
                }
            };
            tracing::debug!("a call to the bucket failed: {error}");
            self.doubts.notify_one();
            left -= 1;
            if left == 0 {
                return Err(ObjectError::Failed(error));
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}
