//! One request to the store, with its attempts, time limits and metrics.

use std::{
    fmt,
    ops::Range,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use ottla_storage::{BucketCall, BucketCalls, ObjectError, Objects};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::{BucketError, blocks, speed::Speed};

/// The pauses between the attempts.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(400)];
/// The time for an attempt, besides the time for its work.
const PATIENCE: Duration = Duration::from_secs(5);
const PATIENCE_MAX: Duration = Duration::from_secs(600);
/// The time for the work grows by this factor after an attempt that has run out of time.
const PATIENCE_GROWTH: u32 = 6;
/// How long a request of a restore or a check waits for the end of an outage, and the pause between its attempts.
const OUTAGE_MAX: Duration = Duration::from_mins(10);
const OUTAGE_PAUSE: Duration = Duration::from_secs(2);
/// Each of these attempts has this time, and the time for its bytes on a link that several requests share.
const OUTAGE_ATTEMPT: Duration = Duration::from_secs(15);
const OUTAGE_SLOWDOWN: u32 = 16;
/// The time for the work of a listing or a deletion. Some stores need a request for each deleted key.
const KEYS_TIME: Duration = Duration::from_secs(5);

/// Learns why requests wait, and gets `None` when one has succeeded again.
pub type OutageReport = Arc<dyn Fn(Option<&str>) + Send + Sync>;

/// The store, as one handle uses it.
#[derive(Clone)]
pub(super) struct Requests {
    pub(super) objects: Arc<dyn Objects>,
    pub(super) measured: Arc<Measurements>,
    /// See [`BucketOptions::is_busy`](super::BucketOptions::is_busy).
    is_busy: fn(&ObjectError) -> bool,
    /// If this is set, requests outlast an outage.
    pub(super) outage_report: Option<OutageReport>,
}

/// The requests of all handles.
#[derive(Default)]
pub(super) struct Measurements {
    pub(super) calls: Mutex<[BucketCalls; BucketCall::ALL.len()]>,
    /// The length of the running uploads.
    pub(super) upload_bytes: AtomicUsize,
    pub(super) running: AtomicUsize,
    has_answered: AtomicBool,
    speeds: Mutex<[Speed; BucketCall::ALL.len()]>,
}

impl Requests {
    pub(super) fn new(objects: Arc<dyn Objects>, is_busy: fn(&ObjectError) -> bool) -> Self {
        Self { objects, measured: Arc::default(), is_busy, outage_report: None }
    }

    pub(super) fn speed(&self, kind: BucketCall) -> Speed {
        self.measured.speeds.lock()[kind as usize]
    }

    pub(super) async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), BucketError> {
        let len = pieces.iter().map(Bytes::len).sum();
        let _upload = Counted::new(&self.measured.upload_bytes, len);
        self.transfer(BucketCall::Put, len as u64, &|| self.objects.put(key, pieces.clone()), &|()| len).await
    }

    /// The verified content of these blocks. Damage gets a second download, because it may have happened on the way.
    pub(super) async fn get(&self, key: &str, blocks: Range<u64>) -> Result<Bytes, BucketError> {
        let range = blocks::stored_range(&blocks);
        let get = || self.objects.get(key, range.clone());
        for _ in 0..2 {
            let stored =
                match self.transfer(BucketCall::Get, range.end - range.start, &get, &Bytes::len).await {
                    Err(BucketError::Damaged(_)) => continue,
                    stored => stored?,
                };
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
        let measured = &*self.measured;
        let first_began = Instant::now();
        let _running = Counted::new(&measured.running, 1);
        let mut work_time =
            if kind.moves_bytes() { self.speed(kind).time_limit(bytes_max) } else { KEYS_TIME };
        let mut pauses = PAUSES.into_iter();
        let mut has_waited = None::<&OutageReport>;
        loop {
            measured.calls.lock()[kind as usize].requests += 1;
            let began = Instant::now();
            let patience = (PATIENCE + work_time).min(PATIENCE_MAX);
            let result = timeout(patience, attempt()).await;
            let is_busy = matches!(&result, Ok(Err(error)) if (self.is_busy)(error));
            let why = match result {
                Ok(Ok(answer)) => {
                    self.record(kind, moved_bytes(&answer), began.elapsed());
                    has_waited.inspect(|report| report(None));
                    return Ok(answer);
                }
                Ok(Err(ObjectError::Missing(key))) => return Err(BucketError::Missing(key)),
                Ok(Err(ObjectError::Damaged { key, .. })) => return Err(BucketError::Damaged(key)),
                Ok(Err(ObjectError::Key(why))) => return Err(BucketError::Key(why)),
                Ok(Err(ObjectError::Failed(why) | ObjectError::Undeleted { why, .. })) => why,
                Err(_) => {
                    // A small request can wait behind large ones on a slow link.
                    work_time = (work_time * PATIENCE_GROWTH).clamp(PATIENCE / 2, PATIENCE_MAX);
                    measured.speeds.lock()[kind as usize].note_time_out(bytes_max);
                    no_answer(patience)
                }
            };
            measured.calls.lock()[kind as usize].errors += 1;
            // A wrong address, or a missing permission to write, must show at once.
            let may_pass = is_busy || (kind != BucketCall::Put && measured.has_answered.load(Relaxed));
            match (pauses.next(), &self.outage_report) {
                (Some(pause), _) => sleep(pause).await,
                (None, Some(report)) if may_pass && first_began.elapsed() < OUTAGE_MAX => {
                    has_waited.insert(report)(Some(&why));
                    // An attempt that hangs must not hide the end of the outage for long.
                    work_time = work_time
                        .min(OUTAGE_ATTEMPT + self.speed(kind).longest_time(bytes_max) * OUTAGE_SLOWDOWN);
                    sleep(OUTAGE_PAUSE).await;
                }
                _ => return Err(BucketError::Unavailable(why)),
            }
        }
    }

    fn record(&self, kind: BucketCall, bytes: usize, time: Duration) {
        self.measured.has_answered.store(true, Relaxed);
        self.measured.speeds.lock()[kind as usize].note(bytes, time);
        let calls = &mut self.measured.calls.lock()[kind as usize];
        calls.bytes += bytes as u64;
        calls.times.record(time);
    }
}

impl fmt::Debug for Requests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.objects.fmt(f)
    }
}

/// Adds to a total until the request ends or is cancelled.
struct Counted<'a> {
    total: &'a AtomicUsize,
    amount: usize,
}

impl<'a> Counted<'a> {
    fn new(total: &'a AtomicUsize, amount: usize) -> Self {
        total.fetch_add(amount, Relaxed);
        Self { total, amount }
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.amount, Relaxed);
    }
}

type Attempt<'a, 'b, T> =
    &'a (dyn Fn() -> Pin<Box<dyn Future<Output = Result<T, ObjectError>> + Send + 'b>> + Sync);

pub(super) fn no_answer(time: Duration) -> Arc<str> {
    format!("no answer within {time:.0?}").into()
}
