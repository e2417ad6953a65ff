//! The process of one broker, which a test can kill, freeze or cut off.

use std::{
    future::poll_fn,
    mem,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

use futures_util::future::BoxFuture;
use ottla_records::TimestampMs;
use ottla_storage::{Clock, Random, SeededRandom};
use ottla_storage_cluster::{CheckReport, Environment, JoinError, check};
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::oneshot, task::AbortHandle};

use crate::{SimCluster, connections::Connections, faults::pause};

/// The wall-clock time at which a cluster begins.
const BEGINNING_MS: i64 = 1_700_000_000_000;

/// One process in a [`SimCluster`]. It is the process's database, bucket and clock. Clones are the same process.
#[derive(Clone, Debug)]
pub struct SimHost {
    pub(crate) cluster: SimCluster,
    pub(crate) runtime: Handle,
    pub(crate) state: Arc<Mutex<HostState>>,
}

#[derive(Debug, Default)]
pub(crate) struct HostState {
    is_dead: bool,
    pub(crate) is_frozen: bool,
    is_busy: bool,
    pub(crate) is_of_0_6: bool,
    pub(crate) loses_calls: bool,
    pub(crate) lacks_database: bool,
    pub(crate) loses_answers: bool,
    pub(crate) lacks_bucket: bool,
    pub(crate) stalled_prefix: Option<String>,
    pub(crate) protected_prefix: Option<String>,
    pub(crate) answer_delay: Duration,
    pub(crate) object_delay: Duration,
    pub(crate) drops_next_object_call: bool,
    pub(crate) upload_max: Option<usize>,
    pub(crate) hangs_above_upload_max: bool,
    pub(crate) fails_renewals: bool,
    /// Another host of the database's URL, which comes first.
    pub(crate) other_server: Option<SimCluster>,
    clock_error_ms: i64,
    skipped_ms: i64,
    tasks: Vec<AbortHandle>,
    /// The tasks that were woken while the process was frozen.
    frozen: Vec<Waker>,
    /// The connections that were opened last, and those of the incarnation that has joined last.
    pub(crate) opened: Option<Arc<Connections>>,
    pub(crate) joined: Option<Arc<Connections>>,
    stop_reason: Option<String>,
}

impl SimHost {
    pub(crate) fn new(cluster: SimCluster) -> Self {
        Self { cluster, runtime: Handle::current(), state: Arc::default() }
    }

    /// The dependencies that [`open`](Self::open) gives to the storage. A test can replace some, such as the clock.
    pub fn environment(&self) -> Environment {
        let host = Arc::new(self.clone());
        let spawner = self.clone();
        let state = self.state.clone();
        Environment {
            database: host.clone(),
            objects: host.clone(),
            clock: host,
            random: Arc::new(SeededRandom::new(self.cluster.chance.random.next_u64())),
            spawn: Arc::new(move |task| spawner.spawn(task)),
            faults: Arc::new(move |reason| state.lock().stop_reason = Some(reason.into())),
        }
    }

    /// Starts a task that freezes and dies with the process.
    pub fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.spawn_unless(task, |state| state.is_frozen || state.is_busy);
    }

    pub(crate) fn spawn_unless(&self, mut task: BoxFuture<'static, ()>, is_stopped: fn(&HostState) -> bool) {
        if self.state.lock().is_dead {
            return;
        }
        let state = self.state.clone();
        let task = self.runtime.spawn(poll_fn(move |context| {
            let mut state = state.lock();
            if is_stopped(&state) {
                state.frozen.push(context.waker().clone());
                return Poll::Pending;
            }
            drop(state);
            task.as_mut().poll(context)
        }));
        let tasks = &mut self.state.lock().tasks;
        tasks.retain(|task| !task.is_finished());
        tasks.push(task.abort_handle());
    }

    /// Ends all tasks, as `kill -9` does. The database notices at once, unless the process is cut off from it.
    pub fn kill(&self) {
        let mut state = self.state.lock();
        state.is_dead = true;
        let tasks = mem::take(&mut state.tasks);
        let opened = state.opened.take();
        let is_noticed = !state.lacks_database;
        drop(state);
        tasks.iter().for_each(AbortHandle::abort);
        opened.inspect(|connections| connections.close(is_noticed));
    }

    /// Looks like [`kill`](Self::kill) to the rest of the cluster, but the tasks go on, so that the storage can still close.
    pub fn disconnect(&self) {
        let mut state = self.state.lock();
        state.lacks_database = true;
        state.lacks_bucket = true;
        let opened = state.opened.take();
        drop(state);
        opened.inspect(|connections| connections.close(true));
        self.set_frozen(false);
    }

    /// Stops or continues all tasks. The connections stay open.
    pub fn set_frozen(&self, is_frozen: bool) {
        self.state.lock().is_frozen = is_frozen;
        self.wake_tasks();
    }

    /// Stops or continues all tasks but that of the thread for heartbeats, as long work on the storage's thread does.
    pub fn set_busy(&self, is_busy: bool) {
        self.state.lock().is_busy = is_busy;
        self.wake_tasks();
    }

    fn wake_tasks(&self) {
        let frozen = mem::take(&mut self.state.lock().frozen);
        frozen.into_iter().for_each(Waker::wake);
    }

    /// Makes later incarnations look like those of release 0.6 to the other brokers.
    pub fn imitate_release_0_6(&self) {
        self.state.lock().is_of_0_6 = true;
    }

    /// Loses the calls and answers that other brokers send to this one.
    pub fn set_loses_calls(&self, loses: bool) {
        self.state.lock().loses_calls = loses;
    }

    /// Whether calls reach the database. Otherwise they get no answer.
    pub fn set_reaches_database(&self, reaches: bool) {
        self.state.lock().lacks_database = !reaches;
    }

    /// Loses the packets in one direction: calls take effect in the database, but get no answer.
    pub fn set_loses_answers(&self, loses: bool) {
        self.state.lock().loses_answers = loses;
    }

    /// Delays the database's answers to later calls.
    pub fn set_answer_delay(&self, delay: Duration) {
        self.state.lock().answer_delay = delay;
    }

    /// Whether calls reach the bucket. Otherwise they fail with the status 503.
    pub fn set_reaches_bucket(&self, reaches: bool) {
        self.state.lock().lacks_bucket = !reaches;
    }

    /// Delays later uploads and downloads of records.
    pub fn set_object_delay(&self, delay: Duration) {
        self.state.lock().object_delay = delay;
    }

    /// Refuses larger uploads with the status 413, as a proxy does.
    pub fn set_upload_max(&self, bytes: Option<usize>) {
        self.state.lock().upload_max = bytes;
    }

    /// Never answers the uploads above that size, instead of refusing them.
    pub fn set_hangs_above_upload_max(&self, hangs: bool) {
        self.state.lock().hangs_above_upload_max = hangs;
    }

    /// Lets the renewals of the bucket's credentials fail. The last credentials stay valid.
    pub fn set_fails_renewals(&self, fails: bool) {
        self.state.lock().fails_renewals = fails;
    }

    /// Leaves the next upload or download of records without an answer.
    pub fn drop_next_object_call(&self) {
        self.state.lock().drops_next_object_call = true;
    }

    /// Puts another database before the cluster's in the list of servers.
    pub fn set_other_server(&self, other: Option<SimCluster>) {
        self.state.lock().other_server = other;
    }

    /// Holds back the uploads and downloads whose keys have this prefix, until it changes.
    pub fn set_stalled_keys(&self, prefix: Option<&str>) {
        self.state.lock().stalled_prefix = prefix.map(Into::into);
    }

    /// Refuses to delete and to list the keys with this prefix.
    pub fn set_protected_keys(&self, prefix: Option<&str>) {
        self.state.lock().protected_prefix = prefix.map(Into::into);
    }

    /// Sets the wall clock ahead of the true time, or behind it.
    pub fn set_clock_error(&self, error_ms: i64) {
        self.state.lock().clock_error_ms = error_ms;
    }

    /// Makes the host believe that this much more time has passed, as after a suspension.
    pub fn set_skipped_time(&self, skipped_ms: i64) {
        let mut state = self.state.lock();
        state.clock_error_ms = skipped_ms;
        state.skipped_ms = skipped_ms;
    }

    /// The reason that the storage has given for stopping the broker.
    pub fn stop_reason(&self) -> Option<String> {
        self.state.lock().stop_reason.clone()
    }

    /// Lets a call take effect after a delay, whatever happens to the process until then.
    pub(crate) fn later<T: Send + 'static>(
        &self,
        delay: Duration,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, result) = oneshot::channel();
        // With one type for all tasks, Tokio's code for them is compiled only once.
        let task: BoxFuture<'static, ()> = Box::pin(async move {
            pause(delay).await;
            drop(sender.send(call()));
        });
        self.runtime.spawn(task);
        result
    }
}

/// The wall clock begins in November 2023, and follows tokio's clock.
impl Clock for SimHost {
    fn wall(&self) -> TimestampMs {
        TimestampMs(BEGINNING_MS + self.monotonic().as_millis() as i64 + self.state.lock().clock_error_ms)
    }

    fn monotonic(&self) -> Duration {
        self.cluster.began.elapsed()
    }

    fn with_suspensions(&self) -> Duration {
        self.monotonic() + Duration::from_millis(self.state.lock().skipped_ms.unsigned_abs())
    }
}

impl SimCluster {
    /// A new process for a broker. Its tasks run on the current runtime.
    pub fn host(&self) -> SimHost {
        SimHost::new(self.clone())
    }

    /// Runs [`check`], and reads all records for it.
    ///
    /// # Errors
    /// If a call meets a fault.
    pub async fn check(&self) -> Result<CheckReport, JoinError> {
        let host = self.host();
        check(&host, &host, true).await
    }
}
