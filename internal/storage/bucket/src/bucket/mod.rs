//! Blocking calls to a bucket. One thread runs all requests, and ends with the last [`Bucket`].
//!
//! Invariants:
//! - A read returns the bytes that were written under that key, or an error.
//! - Each call ends: it has a time limit, and can be cancelled.
//! - A write that has failed may still take effect. So callers never use its key for other bytes.

mod blocks;
mod listing;
mod probe;
mod requests;
mod speed;
mod streams;

use std::{
    io,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use bytes::Bytes;
use ottla_budget::{BucketPlan, block_thread_on};
use ottla_storage::{BoxFuture, BucketCall, BucketCalls, Creation, ObjectError, Objects};
use thiserror::Error;
use tokio::{
    runtime::{Builder, Handle},
    sync::{Notify, oneshot},
    task::JoinHandle,
    time::{sleep, timeout},
};

use self::requests::{OutageReport, Requests, no_answer};
pub use self::{
    blocks::BLOCK_BYTES,
    listing::Listing,
    streams::{Chunk, Downloads, Uploads},
};

const OBJECT_MIB_MAX: usize = 8;
const PARALLEL_MAX: usize = 4;
/// A stream may run one more upload for each of these bytes in a [step](Bucket::step_bytes). On a slower link, the pieces of a
/// base would leave too little to the cuts.
const STEP_BYTES_PER_UPLOAD: usize = 2 << 20;
/// The keys in one deletion. Azure takes no more in a request.
const DELETED_KEYS_MAX: usize = 256;
/// How long the copy waits for the deletion of an abandoned upload.
const DISCARD_LIMIT: Duration = Duration::from_secs(5);
const PROBE_PAUSE: Duration = Duration::from_secs(2);

/// The reasons why a call to the bucket fails.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum BucketError {
    /// There is no object with this key.
    #[error("the bucket has no object {0}")]
    Missing(String),
    /// The object with this key has wrong bytes, or too few.
    #[error("the object {0} in the bucket is damaged")]
    Damaged(String),
    /// The call may succeed later. A change may have taken effect.
    #[error("cannot use the bucket: {0}")]
    Unavailable(Arc<str>),
    /// See [`ObjectError::Key`].
    #[error("{0}")]
    Key(Arc<str>),
}

/// The name and the limits of a [`Bucket`].
#[derive(Clone, Debug)]
pub struct BucketOptions {
    /// The URL, for messages and for the data directory's file `bucket`.
    pub url: String,
    /// The size at which writers begin another object, unless the link is slow.
    pub object_bytes: usize,
    /// The most uploads of one stream at a time.
    pub parallel: usize,
    /// The memory for reading remote files.
    pub cache_bytes: usize,
    /// Whether the operator accepts a store without conditional writes.
    pub trusts_create: bool,
    /// Whether acknowledgements wait for the requests. Otherwise their thread has a low priority.
    pub is_awaited: bool,
    /// Whether an error says that the store is overloaded, or has a fault of its own.
    pub is_busy: fn(&ObjectError) -> bool,
}

impl BucketOptions {
    /// Divides the bucket's share of the memory. Cuts and pieces each have a stream, which fills one object while it uploads others.
    pub fn new(url: &str, memory_bytes: usize) -> Self {
        let plan = BucketPlan::of(memory_bytes);
        let stream_mib = (plan.transfers / 2) >> 20;
        let object_mib = (stream_mib / 3).clamp(1, OBJECT_MIB_MAX);
        let parallel = (stream_mib / object_mib).saturating_sub(1).clamp(1, PARALLEL_MAX);
        Self {
            url: url.trim_end_matches('/').into(),
            object_bytes: object_mib << 20,
            parallel,
            cache_bytes: plan.cache,
            trusts_create: false,
            is_awaited: false,
            is_busy: |_| false,
        }
    }
}

/// A handle of the bucket. Positions and lengths are those of an object's content, without its checksums.
#[derive(Clone, Debug)]
pub struct Bucket {
    shared: Arc<SharedByHandles>,
    requests: Arc<Requests>,
    cancellation: Arc<Cancellation>,
    time_limit: Duration,
}

#[derive(Debug)]
struct SharedByHandles {
    options: BucketOptions,
    runtime: Handle,
    /// Dropping it ends the thread.
    _running: oneshot::Sender<()>,
}

impl Bucket {
    /// Starts the thread. This sends no request.
    pub fn new(objects: Arc<dyn Objects>, options: BucketOptions) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().thread_name("ottla-bucket-io").build()?;
        let (running, ended) = oneshot::channel();
        let requests = Arc::new(Requests::new(objects, options.is_busy));
        let is_awaited = options.is_awaited;
        let shared = SharedByHandles { options, runtime: runtime.handle().clone(), _running: running };
        thread::Builder::new().name("ottla-bucket".into()).spawn(move || {
            if !is_awaited {
                ottla_storage_local::lower_priority();
            }
            let _ = runtime.block_on(ended);
            runtime.shutdown_background();
        })?;
        Ok(Self {
            shared: Arc::new(shared),
            requests,
            cancellation: Arc::default(),
            time_limit: Duration::MAX,
        })
    }

    /// See [`BucketOptions::url`].
    pub fn url(&self) -> &str {
        &self.shared.options.url
    }

    /// See [`Objects::is_encrypted`].
    pub fn is_encrypted(&self) -> bool {
        self.requests.objects.is_encrypted()
    }

    /// See [`BucketOptions::object_bytes`].
    pub fn object_bytes(&self) -> usize {
        self.shared.options.object_bytes
    }

    /// See [`BucketOptions::parallel`]. An encrypted upload needs the memory of two.
    pub fn parallel(&self) -> usize {
        let copies = if self.is_encrypted() { 2 } else { 1 };
        (self.shared.options.parallel / copies).max(1)
    }

    /// How many bytes one request of this kind moves in a few seconds.
    pub(crate) fn step_bytes(&self, kind: BucketCall) -> usize {
        self.requests.speed(kind).step_bytes()
    }

    /// The size for the next request of this kind.
    pub(crate) fn request_bytes(&self, kind: BucketCall) -> usize {
        self.step_bytes(kind).min(self.object_bytes())
    }

    /// See [`BucketOptions::cache_bytes`].
    pub fn cache_bytes(&self) -> usize {
        self.shared.options.cache_bytes
    }

    /// Stores an object.
    pub fn write(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        self.start_write(key, &bytes).wait()
    }

    /// Reads exactly this range, in one request. The caller bounds its size.
    pub fn read(&self, key: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        self.start_read(key, range).wait()
    }

    /// Begins a [`read`](Self::read).
    pub fn start_read(&self, key: &str, range: Range<u64>) -> Pending<Bytes> {
        let key = key.to_owned();
        self.start(|requests| async move {
            if range.is_empty() {
                return Ok(Bytes::new());
            }
            let content = requests.get(&key, blocks::covering(&range)).await?;
            let start = range.start % BLOCK_BYTES as u64;
            let end = start + (range.end - range.start);
            if end > content.len() as u64 {
                return Err(BucketError::Damaged(key));
            }
            Ok(content.slice(start as usize..end as usize))
        })
    }

    /// Whether there is such an object, even a damaged one.
    pub fn exists(&self, key: &str) -> Result<bool, BucketError> {
        Ok(self.read_plain(key)?.is_some())
    }

    /// Deletes objects. A missing one is not an error.
    pub fn delete(&self, keys: &[String]) -> Result<(), BucketError> {
        keys.chunks(DELETED_KEYS_MAX).map(<[String]>::to_vec).try_for_each(|keys| {
            self.start(|requests| async move {
                requests.send(BucketCall::Delete, &|| requests.objects.delete(keys.clone())).await
            })
            .wait()
        })
    }

    /// Makes the running and all later calls of this handle fail, and those of its clones and children.
    pub fn cancel(&self) {
        self.cancellation.is_set.store(true, Ordering::SeqCst);
        self.cancellation.changes.notify_waiters();
    }

    /// While this is set, the new calls of this handle and of its clones wait.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.cancellation.is_paused.store(is_paused, Ordering::SeqCst);
        self.cancellation.changes.notify_waiters();
    }

    /// Whether this handle or a parent was cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.cancellation.has_happened()
    }

    /// A handle that can be cancelled without this one.
    #[must_use]
    pub fn child(&self) -> Self {
        let parent = Some(self.cancellation.clone());
        let changes = self.cancellation.changes.clone();
        Self {
            cancellation: Arc::new(Cancellation { parent, changes, ..Cancellation::default() }),
            ..self.clone()
        }
    }

    /// A clone whose requests each end within this time, with all their attempts.
    #[must_use]
    pub fn with_time_limit(&self, time_limit: Duration) -> Self {
        Self { time_limit, ..self.clone() }
    }

    /// A clone whose requests outlast an outage of some minutes.
    pub(crate) fn outlasting_outages(&self, report: OutageReport) -> Self {
        let mut requests = Requests::clone(&self.requests);
        requests.outage_report = Some(report);
        Self { requests: Arc::new(requests), ..self.clone() }
    }

    /// The requests of all handles, in the order of [`BucketCall::ALL`].
    pub fn calls(&self) -> [BucketCalls; BucketCall::ALL.len()] {
        self.requests.measured.calls.lock().clone()
    }

    /// The length of the running uploads of all handles.
    pub(crate) fn upload_bytes(&self) -> usize {
        self.requests.measured.upload_bytes.load(Ordering::Relaxed)
    }

    /// How long the running uploads may take on this link. `None` if no request is running.
    pub(crate) fn upload_time(&self) -> Option<Duration> {
        let is_running = self.requests.measured.running.load(Ordering::Relaxed) > 0;
        is_running.then(|| self.requests.speed(BucketCall::Put).longest_time(self.upload_bytes() as u64))
    }

    /// See [`Objects::renewal_failure`].
    pub fn renewal_failure(&self) -> Option<String> {
        self.requests.objects.renewal_failure()
    }

    /// Tries to delete the objects of an abandoned upload, so that retries do not fill the bucket. The history deletes the rest.
    pub(crate) fn discard(&self, keys: &[String]) {
        let _ = self.with_time_limit(DISCARD_LIMIT).delete(keys);
    }

    /// Asks for the start of an object until the store sends it, or says that it is missing.
    pub(crate) fn start_probe(&self, key: String) -> Pending<()> {
        self.start(|requests| async move {
            while requests.send(BucketCall::Get, &|| requests.objects.revision(&key)).await.is_err() {
                sleep(PROBE_PAUSE).await;
            }
            Ok(())
        })
    }

    /// Lets this time pass. Like a call, it fails as soon as the handle is cancelled.
    pub fn pause(&self, time: Duration) -> Result<(), BucketError> {
        let pause = self.start(|_| async move {
            sleep(time).await;
            Ok(())
        });
        pause.wait()
    }

    /// Runs a task on the bucket's thread.
    pub(crate) fn run_until_cancelled(&self, task: BoxFuture<()>) {
        let cancellation = self.cancellation.clone();
        self.shared.runtime.spawn(async move {
            tokio::select! {
                () = cancellation.wait_until(Cancellation::has_happened) => {}
                () = task => {}
            }
        });
    }

    /// See [`BucketOptions::trusts_create`].
    pub(crate) fn trusts_create(&self) -> bool {
        self.shared.options.trusts_create
    }

    /// Stores a small object unless its key is taken. Only [`read_small`](Self::read_small) tells whose bytes it has.
    pub(crate) fn create(&self, key: &str, bytes: &Bytes) -> Result<(), BucketError> {
        self.create_plain(key, blocks::encode(key, bytes).concat().into()).map(drop)
    }

    /// Reads an object that [`create`](Self::create) has stored.
    pub(crate) fn read_small(&self, key: &str) -> Result<Bytes, BucketError> {
        self.start_read_small(key, |read| read).wait()
    }

    /// Begins a [`read_small`](Self::read_small), whose result goes to `then`.
    pub(crate) fn start_read_small<T: Send + 'static>(
        &self,
        key: &str,
        then: impl FnOnce(Result<Bytes, BucketError>) -> Result<T, BucketError> + Send + 'static,
    ) -> Pending<T> {
        let key = key.to_owned();
        self.start(|requests| async move {
            let found = requests.send(BucketCall::Get, &|| requests.objects.revision(&key)).await;
            then(found.and_then(|found| match found {
                Some(stored) => blocks::decode(&key, 0..1, stored.bytes).ok_or(BucketError::Damaged(key)),
                None => Err(BucketError::Missing(key)),
            }))
        })
    }

    /// Creates a small object without checksums. It overwrites if the store has no other way and the operator accepts that.
    pub(crate) fn create_plain(&self, key: &str, bytes: Bytes) -> Result<Creation, BucketError> {
        self.start_create(key, bytes).wait()
    }

    /// Begins a [`create_plain`](Self::create_plain).
    pub(crate) fn start_create(&self, key: &str, bytes: Bytes) -> Pending<Creation> {
        let key = key.to_owned();
        let may_overwrite = self.trusts_create();
        self.start(|requests| async move {
            let creation =
                requests.send(BucketCall::Put, &|| requests.objects.create(&key, bytes.clone())).await?;
            if creation == Creation::Unsupported && may_overwrite {
                return requests.put(&key, vec![bytes]).await.map(|()| Creation::Stored);
            }
            Ok(creation)
        })
    }

    /// The first stored bytes of an object, unverified.
    pub(crate) fn read_plain(&self, key: &str) -> Result<Option<Bytes>, BucketError> {
        let key = key.to_owned();
        let found = self.start(|requests| async move {
            requests.send(BucketCall::Get, &|| requests.objects.revision(&key)).await
        });
        Ok(found.wait()?.map(|revision| revision.bytes))
    }

    fn start_write(&self, key: &str, bytes: &Bytes) -> Pending<()> {
        let (key, pieces) = (key.to_owned(), blocks::encode(key, bytes));
        self.start(|requests| async move { requests.put(&key, pieces).await })
    }

    fn start<T: Send + 'static, F>(&self, call: impl FnOnce(Arc<Requests>) -> F) -> Pending<T>
    where
        F: Future<Output = Result<T, BucketError>> + Send + 'static,
    {
        self.spawn(Box::pin(call(self.requests.clone())))
    }

    fn spawn<T: Send + 'static>(&self, call: BoxFuture<Result<T, BucketError>>) -> Pending<T> {
        let cancellation = self.cancellation.clone();
        let limit = self.time_limit;
        let task = self.shared.runtime.spawn(async move {
            tokio::select! {
                biased;
                () = cancellation.wait_until(Cancellation::has_happened) => Err(BucketError::Unavailable("the request was cancelled".into())),
                result = async {
                    cancellation.wait_until(|it| !it.is_paused.load(Ordering::SeqCst)).await;
                    timeout(limit, call).await
                } => result.unwrap_or_else(|_| Err(BucketError::Unavailable(no_answer(limit)))),
            }
        });
        Pending { task, _thread: self.shared.clone() }
    }
}

/// A running call. Dropping it cancels the call.
#[derive(Debug)]
#[must_use]
pub struct Pending<T> {
    task: JoinHandle<Result<T, BucketError>>,
    _thread: Arc<SharedByHandles>,
}

impl<T: 'static> Pending<T> {
    pub(crate) fn has_ended(&self) -> bool {
        self.task.is_finished()
    }

    /// Blocks until the call has ended.
    pub fn wait(mut self) -> Result<T, BucketError> {
        block_thread_on(&mut self.task).map_err(|error| BucketError::Unavailable(error.to_string().into()))?
    }
}

impl<T> Drop for Pending<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Debug, Default)]
struct Cancellation {
    is_set: AtomicBool,
    is_paused: AtomicBool,
    parent: Option<Arc<Self>>,
    /// All handles of a bucket share it.
    changes: Arc<Notify>,
}

impl Cancellation {
    fn has_happened(&self) -> bool {
        self.is_set.load(Ordering::SeqCst) || self.parent.as_deref().is_some_and(Self::has_happened)
    }

    async fn wait_until(&self, is_ready: fn(&Self) -> bool) {
        loop {
            let changed = self.changes.notified();
            if is_ready(self) {
                return;
            }
            changed.await;
        }
    }
}
