//! Calls to the bucket with time limits and retries, and what they show about its health.
//!
//! A store answers a few requests far later than the others. So an upload or a download that takes much longer than usual gets
//! a second request, and the first answer counts.

mod download;

use std::{
    future::pending,
    ops::Range,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use ottla_budget::{Budget, LONG_WAIT, Reservation, report_long_wait};
use ottla_health::catalogue::MEMORY_WAITS;
use ottla_records::crc::crc32c_append;
use ottla_storage::{
    BucketCall, BucketCalls, Counter,
    conditions::{Case, CommandKind, Conditions},
    first_keys,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore},
    time::{Instant, sleep, timeout},
};

pub(crate) use self::download::{FetchError, decode_directory};
use crate::{
    conditions::Outage,
    format::Directory,
    objects::{ObjectError, ObjectId, Objects, remains},
};

/// A call that takes longer is a reason to test the bucket.
const SUSPICIOUS: Duration = Duration::from_secs(1);
/// The time for the first attempt of a call, besides the time for its bytes. It doubles with each attempt that runs out of time.
const FIRST_PATIENCE: Duration = Duration::from_secs(5);
const PATIENCE_MAX: Duration = Duration::from_secs(600);
/// The first attempt has time for this speed.
const SLOW_BYTES_PER_SECOND: f64 = 100e3;
/// The pause after the first failure. It doubles too.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// An upload counts as refused when its attempts have failed for this long, although the bucket is not down.
const REFUSED_AFTER: Duration = Duration::from_secs(10);
/// So does an upload that has no answer after that time plus the time for this speed, unless such times are usual.
const HUNG_BYTES_PER_SECOND: f64 = 1e6;
/// The time for an upload beyond that of its first attempt. An outage of the whole bucket does not count.
const REPEATS_TIME: Duration = Duration::from_secs(45);
/// A download fails after this many attempts, because a client or a merge can ask again.
const GET_ATTEMPTS: usize = 3;
/// The second request follows after this many times the usual time, but not before the least delay.
const SECOND_AFTER_FACTOR: u32 = 3;
const SECOND_AFTER_MIN: Duration = Duration::from_millis(200);
/// Before the first call of a size has ended, this time and this speed count as usual.
const GUESSED_TIME: Duration = Duration::from_millis(150);
const GUESSED_BYTES_PER_SECOND: f64 = 20e6;
/// How many second requests run at a time. More would only slow down a link that is full.
const SECONDS_MAX: usize = 4;
/// Each class of sizes has four times the bytes of the one before it.
const SIZE_CLASSES: usize = 8;

/// The cluster's bucket.
pub(crate) struct Bucket {
    pub(crate) objects: Arc<dyn Objects>,
    /// Signals a slow or failed call.
    pub(crate) doubts: Notify,
    /// Whether tests of the bucket fail.
    is_down: AtomicBool,
    /// Signals that it may count as failing now.
    changed: Notify,
    /// The size of the smallest refused upload, and the measured limit. Both are `usize::MAX` while all uploads work.
    refused_bytes: AtomicUsize,
    upload_max: AtomicUsize,
    loading: Budget,
    /// How many downloads have waited long for their memory.
    pub(crate) long_waits: Counter,
    second_requests: Semaphore,
    /// For each kind of call and each class of sizes, a moving average of the time.
    usual_times: Mutex<[[Option<Duration>; SIZE_CLASSES]; BucketCall::ALL.len()]>,
    pub(crate) calls: Mutex<[BucketCalls; BucketCall::ALL.len()]>,
    failed: Mutex<[Option<FailedCalls>; BucketCall::ALL.len()]>,
    /// `None` outside of a broker.
    conditions: Option<Conditions>,
}

/// The latest failures of one kind of call.
struct FailedCalls {
    outage: Outage,
    /// The size of the smallest one. A store may refuse only large calls, so a smaller success proves nothing.
    bytes: usize,
    error: Arc<str>,
}

impl Bucket {
    pub(crate) fn new(objects: Arc<dyn Objects>, loading_bytes: usize) -> Self {
        Self {
            objects,
            doubts: Notify::new(),
            is_down: AtomicBool::new(false),
            changed: Notify::new(),
            refused_bytes: AtomicUsize::new(usize::MAX),
            upload_max: AtomicUsize::new(usize::MAX),
            loading: Budget::new(loading_bytes),
            long_waits: Counter::default(),
            second_requests: Semaphore::new(SECONDS_MAX),
            usual_times: Mutex::default(),
            calls: Mutex::default(),
            failed: Mutex::default(),
            conditions: None,
        }
    }

    pub(crate) fn reporting_to(self, conditions: Conditions) -> Self {
        Self { conditions: Some(conditions), ..self }
    }

    /// See [`Objects::is_database`].
    pub(crate) fn is_database(&self) -> bool {
        self.objects.is_database()
    }

    /// The word for it in messages.
    pub(crate) fn name(&self) -> &'static str {
        if self.is_database() { "database" } else { "bucket" }
    }

    /// Whether even the small uploads of tests fail.
    pub(crate) fn is_down(&self) -> bool {
        self.is_down.load(Ordering::Relaxed)
    }

    /// Whether it takes no records.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_down() || self.upload_max() == 0
    }

    /// Does work that needs the bucket. `None` as soon as that counts as failing.
    pub(crate) async fn unless_failing<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        loop {
            let changed = self.changed.notified();
            if self.is_failing() {
                return None;
            }
            tokio::select! {
                biased;
                result = &mut work => return Some(result),
                () = changed => {}
            }
        }
    }

    /// Adds the command that tests the database and the bucket.
    pub(crate) fn with_doctor(&self, case: Case) -> Case {
        case.with_command(CommandKind::Client, format!("ottla doctor {}", self.flags()))
    }

    /// Adds the command that looks for damage.
    pub(crate) fn with_check(&self, case: Case) -> Case {
        case.with_command(CommandKind::Local, format!("ottla cluster check --records {}", self.flags()))
    }

    fn flags(&self) -> &'static str {
        if self.is_database() {
            "--cluster URL"
        } else if self.objects.is_encrypted() {
            "--cluster URL --bucket URL --bucket-key FILE"
        } else {
            "--cluster URL --bucket URL"
        }
    }

    /// The size of the largest upload that is known to work, if the bucket refuses larger ones. Otherwise `usize::MAX`.
    pub(crate) fn upload_max(&self) -> usize {
        self.upload_max.load(Ordering::Relaxed)
    }

    /// Takes the result of a measurement. A failure says nothing about sizes while the whole bucket is down.
    pub(crate) fn set_upload_max(&self, limit: Option<usize>) {
        match limit {
            Some(_) if self.is_down() => {}
            Some(limit) => self.upload_max.store(limit, Ordering::Relaxed),
            None => {
                self.upload_max.store(usize::MAX, Ordering::Relaxed);
                self.refused_bytes.store(usize::MAX, Ordering::Relaxed);
            }
        }
        self.changed.notify_waiters();
    }

    /// The size of the smallest upload that has kept failing while tests succeeded.
    pub(crate) fn refused_bytes(&self) -> Option<usize> {
        let bytes = self.refused_bytes.load(Ordering::Relaxed);
        (bytes < usize::MAX && !self.is_down() && !self.is_database()).then_some(bytes)
    }

    /// Waits for an upload of this size. `None` if it turns out to be too large, or takes too long for a bucket that is not down.
    pub(crate) async fn unless_refused<T>(&self, bytes: usize, upload: impl Future<Output = T>) -> Option<T> {
        let mut upload = pin!(upload);
        let mut left = first_patience(bytes) + REPEATS_TIME;
        let usual = self.usual_times.lock()[BucketCall::Put as usize][size_class(bytes)].unwrap_or_default();
        let hung_after = (REFUSED_AFTER + Duration::from_secs_f64(bytes as f64 / HUNG_BYTES_PER_SECOND))
            .max(usual * SECOND_AFTER_FACTOR);
        let mut hung_at = left.checked_sub(hung_after);
        loop {
            if hung_at.take_if(|at| left <= *at).is_some() {
                self.refused_bytes.fetch_min(bytes, Ordering::Relaxed);
            }
            match timeout(PAUSE_MAX, &mut upload).await {
                Ok(result) => return Some(result),
                Err(_) if self.is_down() => {}
                Err(_) if bytes > self.upload_max() => return None,
                Err(_) => left = left.checked_sub(PAUSE_MAX)?,
            }
        }
    }

    pub(crate) fn set_failing(&self, is_failing: bool) {
        if self.is_down.swap(is_failing, Ordering::Relaxed) && !is_failing {
            // The calls have failed with the whole bucket, and nobody may repeat them.
            *self.failed.lock() = Default::default();
        }
        self.changed.notify_waiters();
    }

    /// Describes real calls that keep failing, whatever the tests show. The sweep reports its own calls.
    pub(crate) fn lasting_failure(&self) -> Option<String> {
        let kinds = [
            (BucketCall::Put, "uploads"),
            (BucketCall::Get, "downloads"),
            (BucketCall::Mark, "renewals of the mark"),
        ];
        let failed = self.failed.lock();
        if let (Some(refused), limit @ 1..usize::MAX) = (self.refused_bytes(), self.upload_max()) {
            let error =
                failed[BucketCall::Put as usize].as_ref().map_or("They get no answer", |it| &it.error);
            let refused = refused.div_ceil(1024);
            let limit = limit >> 10;
            return Some(format!(
                "uploads of {refused} KiB fail while smaller ones work, so batches over {limit} KiB are refused. \
                 A proxy may limit the size of requests. {error}"
            ));
        }
        kinds.into_iter().find_map(|(kind, name)| {
            let calls = failed[kind as usize].as_ref().filter(|it| it.outage.is_lasting())?;
            Some(format!("{name} fail: {}", calls.error))
        })
    }

    fn note_failure(&self, kind: BucketCall, bytes: usize, error: Arc<str>) {
        self.calls.lock()[kind as usize].errors += 1;
        self.doubts.notify_one();
        let failed = &mut self.failed.lock()[kind as usize];
        let outage = Outage::extend(failed.as_ref().map(|it| it.outage));
        *failed = Some(FailedCalls {
            outage,
            bytes: failed.as_ref().map_or(bytes, |it| it.bytes.min(bytes)),
            error,
        });
    }

    /// Waits for the memory of a download. One that is larger than the limit runs alone.
    pub(crate) async fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let report = || {
            self.long_waits.add(1);
            if let Some(conditions) = &self.conditions {
                let held = self.loading.used() >> 10;
                let detail =
                    format!("a download has waited {LONG_WAIT:?} for memory, while others hold {held} KiB");
                conditions.raise(&MEMORY_WAITS, Case::new("downloads", &detail));
            }
        };
        report_long_wait(self.loading.reserve(bytes.min(self.loading.total())), report).await
    }

    /// Uploads batches with their directory, and tries until that succeeds. The same key always gets the same bytes.
    /// `crc` is the CRC-32C of the batches, if it is known.
    pub(crate) async fn put(
        &self,
        object: ObjectId,
        batches: impl Iterator<Item = Bytes>,
        crc: Option<u32>,
        directory: &Bytes,
        lifetime: Duration,
    ) {
        let key = object.key();
        let end = [directory.clone(), Directory::tail(directory)];
        // Only the first request has the known CRC. If it were wrong, the store would refuse the object for ever.
        let known = Mutex::new(crc.map(|crc| end.iter().fold(crc, |crc, piece| crc32c_append(crc, piece))));
        let pieces: Vec<_> = batches.chain(end).collect();
        let bytes = pieces.iter().map(Bytes::len).sum();
        let request = || match known.lock().take() {
            _ if self.is_database() => self.objects.put_expiring(&key, pieces.clone(), lifetime),
            Some(crc) => self.objects.put_with_crc(&key, pieces.clone(), crc),
            None => self.objects.put(&key, pieces.clone()),
        };
        while self.call(BucketCall::Put, bytes, usize::MAX, request).await.is_err() {}
    }

    /// Uploads an object with up to this many attempts.
    pub(crate) async fn try_put(
        &self,
        key: &str,
        pieces: &[Bytes],
        attempts: usize,
    ) -> Result<(), ObjectError> {
        let bytes = pieces.iter().map(Bytes::len).sum();
        self.call(BucketCall::Put, bytes, attempts, || self.objects.put(key, pieces.to_vec())).await
    }

    /// Downloads a part of an object. The result is shorter if the object is.
    pub(crate) async fn get(&self, object: ObjectId, range: Range<usize>) -> Result<Bytes, ObjectError> {
        let key = object.key();
        let request = || self.objects.get(&key, range.start as u64..range.end as u64);
        self.call(BucketCall::Get, range.len(), GET_ATTEMPTS, request).await.or_else(remains)
    }

    /// Like [`Objects::list`], with this many attempts for each request.
    pub(crate) async fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        attempts: usize,
    ) -> Result<Vec<String>, ObjectError> {
        let request = |token: Option<String>| async move {
            self.call(BucketCall::List, 0, attempts, || {
                self.objects.list_page(prefix, after, token.as_deref())
            })
            .await
        };
        Ok(first_keys(request).await?.keys)
    }

    /// Makes up to this many attempts of a call that moves about this many bytes.
    pub(crate) async fn call<T: Send, F: Future<Output = Result<T, ObjectError>> + Send>(
        &self,
        kind: BucketCall,
        bytes: usize,
        attempts: usize,
        request: impl Fn() -> F + Sync,
    ) -> Result<T, ObjectError> {
        let began = Instant::now();
        let mut patience = first_patience(bytes);
        let mut pause = FIRST_PAUSE;
        let mut left = attempts;
        loop {
            let mut attempt = pin!(self.attempt(kind, bytes, &request));
            let mut outcome = timeout(SUSPICIOUS, &mut attempt).await;
            if outcome.is_err() {
                self.doubts.notify_one();
                outcome = timeout(patience - SUSPICIOUS, attempt).await;
            }
            let error = match outcome {
                Ok(Err(error @ (ObjectError::Failed(_) | ObjectError::Key(_)))) => error,
                Ok(Err(refusal @ ObjectError::Undeleted { .. })) => {
                    self.calls.lock()[kind as usize].errors += 1;
                    return Err(refusal);
                }
                Ok(result) => {
                    self.failed.lock()[kind as usize].take_if(|it| bytes >= it.bytes);
                    return result;
                }
                Err(_) => {
                    let why = format!("the {} did not answer within {} s", self.name(), patience.as_secs());
                    patience = (patience * 2).min(PATIENCE_MAX);
                    ObjectError::Failed(why.into())
                }
            };
            tracing::debug!("a call to the bucket failed: {error}");
            self.note_failure(kind, bytes, error.to_string().into());
            if kind == BucketCall::Put && began.elapsed() >= REFUSED_AFTER && !self.is_down() {
                self.refused_bytes.fetch_min(bytes, Ordering::Relaxed);
            }
            left -= 1;
            if left == 0 {
                return Err(error);
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Sends a request. While it is late, sends others beside it, one at a time.
    async fn attempt<T, F: Future<Output = Result<T, ObjectError>>>(
        &self,
        kind: BucketCall,
        bytes: usize,
        request: &impl Fn() -> F,
    ) -> Result<T, ObjectError> {
        let class = size_class(bytes);
        let send = async || {
            self.calls.lock()[kind as usize].requests += 1;
            let began = Instant::now();
            let result = request().await;
            if result.is_ok() {
                let time = began.elapsed();
                let usual = &mut self.usual_times.lock()[kind as usize][class];
                *usual = Some(usual.map_or(time, |usual| (usual * 7 + time) / 8));
                let calls = &mut self.calls.lock()[kind as usize];
                calls.bytes += if kind.moves_bytes() { bytes as u64 } else { 0 };
                calls.times.record(time);
            }
            result
        };
        let others = async {
            // A database is late because it is busy, and a second request would add to that.
            if !kind.moves_bytes() || self.is_database() {
                return pending().await;
            }
            let guess = GUESSED_TIME + Duration::from_secs_f64(bytes as f64 / GUESSED_BYTES_PER_SECOND);
            let usual = self.usual_times.lock()[kind as usize][class].unwrap_or(guess);
            let mut delay = (usual * SECOND_AFTER_FACTOR).max(SECOND_AFTER_MIN);
            sleep(delay).await;
            loop {
                delay = (delay * 2).min(PATIENCE_MAX);
                let _turn = self.second_requests.acquire().await;
                let memory = (kind == BucketCall::Get).then(|| self.loading.try_reserve(bytes));
                if matches!(memory, Some(None)) {
                    sleep(SECOND_AFTER_MIN).await;
                    continue;
                }
                self.calls.lock()[kind as usize].second_requests += 1;
                match timeout(delay, send()).await {
                    Ok(Err(ObjectError::Failed(_))) => sleep(delay).await,
                    Ok(result) => return result,
                    Err(_) => {}
                }
            }
        };
        tokio::select! {
            biased;
            result = send() => result,
            result = others => result,
        }
    }
}

fn first_patience(bytes: usize) -> Duration {
    FIRST_PATIENCE + Duration::from_secs_f64(bytes as f64 / SLOW_BYTES_PER_SECOND)
}

fn size_class(bytes: usize) -> usize {
    ((bytes >> 12).max(1).ilog2() as usize / 2).min(SIZE_CLASSES - 1)
}
