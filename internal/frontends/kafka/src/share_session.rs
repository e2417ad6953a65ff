//! The sessions of share groups: the partitions from which a member fetches, and the records that it holds.
//!
//! A session ends with the connection that has opened it, and its records then become available again.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_budget::Reservation;
use ottla_engine::{
    Broker, Topic,
    coordinator::share::Holder,
    queues::{Isolation, Pace, Queue, QueueError},
    settings::QueueSettings,
};
use ottla_protocol::ErrorCode;
use ottla_records::Offset;
use ottla_storage::{Log, OffsetKey};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// About the memory of a session without its names, and of each of its partitions.
const SESSION_BYTES: usize = 1024;
const PARTITION_BYTES: usize = 128;
/// The epochs that open and close a session.
pub(crate) const OPENS: i32 = 0;
pub(crate) const CLOSES: i32 = -1;

/// The sessions of all connections, by group and member.
#[derive(Default)]
pub(crate) struct ShareSessions(Mutex<HashMap<Names, Entry>>);

type Names = (Arc<str>, Arc<str>);

struct Entry {
    session: Arc<ShareSession>,
    next_epoch: i32,
    /// The connection that has opened it.
    connection: u64,
}

/// Dropping it gives its records back.
pub(crate) struct ShareSession {
    broker: Arc<Broker>,
    pub(crate) group: Arc<str>,
    pub(crate) holder: Holder,
    pub(crate) isolation: Isolation,
    /// Notified when one of its queues has records again.
    pub(crate) waiter: Arc<Notify>,
    partitions: Mutex<Partitions>,
    pace: Mutex<Pace>,
    /// In a work queue, the time of the last heartbeat, acknowledgement or fetch.
    active_at: Mutex<Duration>,
    has_reader: AtomicBool,
    stopping: watch::Receiver<bool>,
    _memory: Reservation,
}

#[derive(Default)]
struct Partitions {
    all: BTreeMap<OffsetKey, Partition>,
    /// The one that has given records last. The next fetch begins behind it.
    last_served: Option<OffsetKey>,
    /// Where the first fetch begins. Sessions that begin at the same partition would keep meeting each other.
    first_index: usize,
}

struct Partition {
    link: Link,
    /// A forgotten partition stays while the session holds records in it.
    is_wanted: bool,
    /// False if the session certainly holds none of its records.
    may_hold: bool,
    _memory: Reservation,
}

enum Link {
    /// The queue was not used yet, or only with an error.
    Closed,
    Open(Arc<Queue>),
    /// The group has finished all records up to this end of the log, and the session has dropped the queue to save memory.
    Resting(Offset),
}

impl Partition {
    fn queue(&self) -> Option<&Arc<Queue>> {
        if let Link::Open(queue) = &self.link { Some(queue) } else { None }
    }
}

impl ShareSessions {
    /// Finds or opens the session of a request, and counts its epoch. A closed session lives until the caller drops it.
    pub(crate) fn begin(
        &self,
        broker: &Arc<Broker>,
        connection: u64,
        stopping: &watch::Receiver<bool>,
        names: Names,
        epoch: i32,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let mut sessions = self.0.lock();
        if epoch == CLOSES || epoch == OPENS {
            // A client that opens its session again has dropped the records that it had.
            let old = sessions.remove(&names).map(|it| it.session).inspect(|it| it.end_fetches());
            if epoch == CLOSES {
                return old.ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND);
            }
            drop(old);
            let session = Arc::new(ShareSession::open(broker.clone(), stopping, &names, sessions.len())?);
            sessions.insert(names.clone(), Entry { session, next_epoch: OPENS, connection });
        }
        let entry = sessions.get_mut(&names).ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        if epoch != entry.next_epoch {
            return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
        }
        entry.next_epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(entry.session.clone())
    }

    /// Ends the fetches of a connection that sends no more requests. Its pending acknowledgements still take effect.
    pub(crate) fn end_fetches_of(&self, connection: u64) {
        self.0
            .lock()
            .values()
            .filter(|it| it.connection == connection)
            .for_each(|it| it.session.end_fetches());
    }

    /// Whether a session of a connection holds records.
    pub(crate) fn have_locks_of(&self, connection: u64) -> bool {
        self.0.lock().values().any(|it| it.connection == connection && it.session.held() > 0)
    }

    /// Notes that a member of a work queue is alive, and releases the jobs of its silent members despite their extended locks.
    /// Only the broker that gets the group's heartbeats can tell who is silent.
    pub(crate) fn note_heartbeat(&self, group: &str, member: &str, silence_max: Duration) {
        for ((_, id), Entry { session, .. }) in self.0.lock().iter().filter(|(names, _)| &*names.0 == group) {
            let active_at = if &**id == member { session.note_activity() } else { *session.active_at.lock() };
            if active_at + silence_max < session.broker.clock().monotonic() && session.held() > 0 {
                session.give_back();
            }
        }
    }

    /// Ends the sessions of a connection.
    pub(crate) fn close_of(&self, connection: u64) {
        let closed = Vec::from_iter(self.0.lock().extract_if(|_, entry| entry.connection == connection));
        drop(closed);
    }
}

impl ShareSession {
    fn open(
        broker: Arc<Broker>,
        stopping: &watch::Receiver<bool>,
        (group, member): &Names,
        open_sessions: usize,
    ) -> Result<Self, ErrorCode> {
        let memory = broker.queues().reserve(SESSION_BYTES + group.len() + member.len()).ok();
        let Some(_memory) = memory.filter(|_| open_sessions < broker.settings().queues.sessions_max) else {
            broker.failures().refused_request(
                "opening a share session",
                &"group.share.max.share.sessions or memory.budget is too low",
            );
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        };
        let holder = broker.queues().new_holder();
        Ok(Self {
            group: group.clone(),
            holder,
            isolation: Isolation::new(broker.queues(), (group.clone(), member.clone()), holder),
            waiter: Arc::default(),
            partitions: Mutex::new(Partitions { first_index: open_sessions, ..Partitions::default() }),
            pace: Mutex::default(),
            active_at: Mutex::new(broker.clock().monotonic()),
            has_reader: AtomicBool::new(true),
            stopping: stopping.clone(),
            broker,
            _memory,
        })
    }

    /// Whether the member would still read a response. Otherwise a fetch would waste a delivery of each record that it takes.
    pub(crate) fn has_reader(&self) -> bool {
        self.has_reader.load(Ordering::Relaxed)
    }

    fn end_fetches(&self) {
        self.has_reader.store(false, Ordering::Relaxed);
        self.waiter.notify_one();
    }

    /// Measures the member of a work queue after its acknowledgements, and returns its pace.
    pub(crate) fn measure(&self, settings: &QueueSettings) -> Option<Pace> {
        let (held, mut pace) = settings.is_work_queue.then(|| (self.held(), self.pace.lock()))?;
        pace.note_held(held, settings.rules.lock, self.note_activity());
        Some(*pace)
    }

    pub(crate) fn note_fetched(&self, jobs: i64) {
        self.pace.lock().note_fetched(jobs, self.note_activity());
    }

    /// Returns the current time.
    fn note_activity(&self) -> Duration {
        let now = self.broker.clock().monotonic();
        *self.active_at.lock() = now;
        now
    }

    fn give_back(&self) {
        let partitions = self.partitions.lock();
        partitions.all.values().filter_map(Partition::queue).for_each(|queue| queue.give_back(self.holder));
    }

    /// The number of offsets that it holds.
    fn held(&self) -> i64 {
        let count = |partition: &mut Partition| {
            let held = partition.queue().map_or(0, |it| it.held_by(self.holder));
            partition.may_hold = held > 0;
            held
        };
        self.partitions.lock().all.values_mut().filter(|it| it.may_hold).map(count).sum()
    }

    /// Adds partitions to fetch from, or forgets them.
    pub(crate) fn want(&self, key: OffsetKey, is_wanted: bool) -> Result<(), QueueError> {
        let all = &mut self.partitions.lock().all;
        match all.get_mut(&key) {
            Some(partition) => partition.is_wanted = is_wanted,
            None if is_wanted => {
                let _memory = self.broker.queues().reserve(PARTITION_BYTES)?;
                all.insert(key, Partition { link: Link::Closed, is_wanted, may_hold: false, _memory });
            }
            None => {}
        }
        Ok(())
    }

    /// The partitions to fetch from, in turn.
    pub(crate) fn wanted(&self) -> Vec<OffsetKey> {
        let mut partitions = self.partitions.lock();
        partitions
            .all
            .retain(|_, it| it.is_wanted || it.queue().is_some_and(|it| it.is_held_by(self.holder)));
        let mut keys =
            Vec::from_iter(partitions.all.iter().filter(|(_, it)| it.is_wanted).map(|(key, _)| *key));
        let first = match partitions.last_served {
            Some(last) => keys.partition_point(|key| *key <= last),
            None => partitions.first_index % keys.len().max(1),
        };
        keys.rotate_left(first);
        keys
    }

    /// Whether a fetch may ignore all partitions but this one. It must open closed ones, because that stores the start of the group.
    pub(crate) fn needs_only(&self, key: OffsetKey, records: i64) -> bool {
        let has_closed = self.partitions.lock().all.values().any(|it| matches!(it.link, Link::Closed));
        !has_closed && self.open_queue(key).is_some_and(|it| it.has_plenty(records)) && self.held() == 0
    }

    /// Drops the queues that may rest.
    pub(crate) fn save_memory(&self) {
        for partition in self.partitions.lock().all.values_mut() {
            if let Some(end) = partition.queue().and_then(|it| it.may_rest()) {
                partition.link = Link::Resting(end);
            }
        }
    }

    /// Whether the queue rests, and still has nothing to deliver.
    pub(crate) fn is_resting(&self, key: OffsetKey, log: &Arc<dyn Log>) -> bool {
        let partitions = self.partitions.lock();
        let Some(Partition { link: Link::Resting(end), .. }) = partitions.all.get(&key) else { return false };
        *end == log.bounds().high_watermark && self.broker.ownership().leads(log)
    }

    pub(crate) fn served(&self, key: OffsetKey, queue: &Arc<Queue>) {
        self.partitions.lock().last_served = Some(key);
        // Another fetch of this session may have dropped the queue meanwhile.
        self.keep(key, queue);
    }

    fn keep(&self, key: OffsetKey, queue: &Arc<Queue>) {
        if let Some(partition) = self.partitions.lock().all.get_mut(&key) {
            partition.link = Link::Open(queue.clone());
            partition.may_hold = true;
        }
    }

    /// The queue of a partition, if the session has it open.
    pub(crate) fn open_queue(&self, key: OffsetKey) -> Option<Arc<Queue>> {
        self.partitions.lock().all.get(&key)?.queue().cloned()
    }

    /// The queue of a partition that exists.
    pub(crate) async fn queue(&self, topic: &Topic, key: OffsetKey) -> Result<Arc<Queue>, QueueError> {
        if let Some(queue) = self.open_queue(key) {
            return Ok(queue);
        }
        let opened = self.broker.queues().open(&self.group, topic, key.partition.0, &self.waiter);
        if let Err(QueueError::NoMemory) = opened {
            self.broker.queues().keep_start(&self.group, topic, key.partition.0).await;
        }
        let queue = opened?;
        queue.refresh().await?;
        self.keep(key, &queue);
        Ok(queue)
    }
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        // A stop of the broker is no failure of the member. Locks are not stored, so the next start frees the records without counting.
        if !*self.stopping.borrow() {
            self.give_back();
        }
    }
}
