//! One request to the store, with its attempts, time limits and metrics.

use std::{ops::Range, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_storage::{BucketCall, BucketCalls, ObjectError, Objects};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::{BucketError, blocks};

/// The pauses between the attempts.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(400)];
/// The time for an attempt, besides the time for its work.
const PATIENCE: Duration = Duration::from_secs(5);
const PATIENCE_MAX: Duration = Duration::from_secs(600);
/// The time for the work grows by this factor after an attempt that has run out of time.
const PATIENCE_GROWTH: u32 = 6;
/// The first attempt has time for 1 MB/s, or for a third of the last measured speed if that is lower.
const SECONDS_PER_BYTE_MIN: f64 = 1e-6;
const SLOWDOWN: f64 = 3.0;
/// The time of a smaller transfer says little about the speed.
const MEASURED_BYTES_MIN: usize = 256 << 10;
/// The time for the work of a listing or a deletion. Some stores need a request for each deleted key.
const KEYS_TIME: Duration = Duration::from_secs(5);

/// The store, and the measurements of its requests.
#[derive(Debug)]
pub(super) struct Requests {
    pub(super) objects: Arc<dyn Objects>,
    pub(super) calls: Mutex<[BucketCalls; BucketCall::ALL.len()]>,
    /// The length of the running uploads.
    pub(super) upload_bytes: Mutex<usize>,
    seconds_per_byte: Mutex<[f64; BucketCall::ALL.len()]>,
}

impl Requests {
    pub(super) fn new(objects: Arc<dyn Objects>) -> Self {
        Self {
            objects,
            calls: Mutex::default(),
            upload_bytes: Mutex::default(),
            seconds_per_byte: Mutex::default(),
        }
    }

    pub(super) async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), BucketError> {
        let len = pieces.iter().map(Bytes::len).sum();
        let _upload = Upload::count(&self.upload_bytes, len);
        self.transfer(BucketCall::Put, len as u64, &|| self.objects.put(key, pieces.clone()), &|()| len).await
    }

    /// The verified content of these blocks. Damage gets a second download, because it may have happened on the way.
    pub(super) async fn get(&self, key: &str, blocks: Range<u64>) -> Result<Bytes, BucketError> {
        let range = blocks::stored_range(&blocks);
        let get = || self.objects.get(key, range.clone());
        for _ in 0..2 {
            let stored = self.transfer(BucketCall::Get, range.end - range.start, &get, &Bytes::len).await?;
            if let Some(content) = blocks::decode(key, blocks.clone(), stored) {
                return Ok(content);
            }
        }
        Err(BucketError::Damaged(key.into()))
    }

    /// Sends a request that moves only a few bytes.
    pub(super) async fn send<T>(
        &self,
        kind: BucketCall,
        attempt: Attempt<'_, '_, T>,
    ) -> Result<T, BucketError> {
        self.transfer(kind, 0, attempt, &|_| 0).await
    }

    async fn transfer<T>(
        &self,
        kind: BucketCall,
        bytes_max: u64,
        attempt: Attempt<'_, '_, T>,
        moved_bytes: &(dyn Fn(&T) -> usize + Sync),
    ) -> Result<T, BucketError> {
        let (mut pauses, mut work_time) = (PAUSES.into_iter(), self.work_time(kind, bytes_max));
        loop {
            self.calls.lock()[kind as usize].requests += 1;
            let (began, patience) = (Instant::now(), (PATIENCE + work_time).min(PATIENCE_MAX));
            let error = match timeout(patience, attempt()).await {
                Ok(Ok(answer)) => {
                    self.record(kind, moved_bytes(&answer), began.elapsed());
                    return Ok(answer);
                }
                Ok(Err(ObjectError::Missing(key))) => return Err(BucketError::Missing(key)),
                Ok(Err(ObjectError::Failed(why) | ObjectError::Undeleted { why, .. })) => {
                    BucketError::Unavailable(why)
                }
                Err(_) => {
                    // A small request can wait behind large ones on a slow link.
                    work_time = (work_time * PATIENCE_GROWTH).max(PATIENCE / 2);
                    no_answer(patience)
                }
            };
            self.calls.lock()[kind as usize].errors += 1;
            sleep(pauses.next().ok_or(error)?).await;
        }
    }

    fn work_time(&self, kind: BucketCall, bytes: u64) -> Duration {
        if !kind.moves_bytes() {
            return KEYS_TIME;
        }
        let per_byte = (self.seconds_per_byte.lock()[kind as usize] * SLOWDOWN).max(SECONDS_PER_BYTE_MIN);
        Duration::from_secs_f64((per_byte * bytes as f64).min(PATIENCE_MAX.as_secs_f64()))
    }

    fn record(&self, kind: BucketCall, bytes: usize, time: Duration) {
        if bytes >= MEASURED_BYTES_MIN {
            self.seconds_per_byte.lock()[kind as usize] = time.as_secs_f64() / bytes as f64;
        }
        let calls = &mut self.calls.lock()[kind as usize];
        calls.bytes += bytes as u64;
        calls.times.record(time);
    }
}

/// Adds to a total until the upload ends or is cancelled.
struct Upload<'a> {
    total: &'a Mutex<usize>,
    len: usize,
}

impl<'a> Upload<'a> {
    fn count(total: &'a Mutex<usize>, len: usize) -> Self {
        *total.lock() += len;
        Self { total, len }
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        *self.total.lock() -= self.len;
    }
}

type Attempt<'a, 'b, T> =
    &'a (dyn Fn() -> Pin<Box<dyn Future<Output = Result<T, ObjectError>> + Send + 'b>> + Sync);

pub(super) fn no_answer(time: Duration) -> BucketError {
    BucketError::Unavailable(format!("no answer within {time:.0?}").into())
}
