//! Remembers where topics have their keys, so that few requests read a topic before they append. The rules are in `ottla-search`.

use std::{
    cell::RefCell,
    collections::HashMap,
    ops::Range,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use ottla_budget::{Budget, Reservation};
use ottla_engine::{
    Broker, Followed, Topic,
    records::{Page, PageRequest},
    topics::read::{Isolation, look_up_all},
};
use ottla_monitor::{PEER_TIMEOUT, known_bounds};
use ottla_records::{Offset, Record, TopicId};
use ottla_search::{KeyHash, KeyIndex, NewestKeys, Placement, SeenKey, StrayKey};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    task::{spawn_local, yield_now},
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{memory::try_reserve, reply::Error};

/// The choice of a hash lasts a second for each key in its sample, but at most this long.
const HASH_SECONDS_MAX: u64 = 30;
/// How long a request reads the newest keys, and how long it updates an index. A later request continues that update.
const SAMPLE_TIME_MAX: Duration = Duration::from_secs(3);
const UPDATE_TIME_MAX: Duration = Duration::from_secs(20);
/// A topic is forgotten after one to two times this interval without a request.
const IDLE_INTERVAL: Duration = Duration::from_mins(5);
/// The most topics that are remembered, and the most among them with a filter for stray keys.
const TOPICS_MAX: usize = 1024;
const FILTERS_MAX: usize = 4;
/// A filter takes this part of the memory for responses, up to a limit.
const FILTER_DIVISOR: usize = 32;
const FILTER_BYTES_MAX: usize = 32 << 20;
/// The stored bytes and the keys of one read.
const READ_BYTES: usize = 256 << 10;
const READ_KEYS: usize = 8192;

type Topics = RefCell<HashMap<TopicId, Remembered>>;

/// The topics to which requests have recently sent keys.
pub(crate) struct TopicKeys {
    topics: Rc<Topics>,
}

#[derive(Clone)]
struct Remembered {
    /// The hash, and when it must be chosen again.
    hash: Rc<Mutex<Option<(KeyHash, Instant)>>>,
    index: Arc<Mutex<CountedIndex>>,
    used_at: Instant,
}

/// An index whose filter counts against the budget.
pub(crate) struct CountedIndex {
    pub(crate) keys: KeyIndex,
    memory: Budget,
    held: Option<Reservation>,
}

impl TopicKeys {
    pub(crate) fn open() -> Self {
        let topics = Rc::default();
        spawn_local(forget_idle(Rc::downgrade(&topics)));
        Self { topics }
    }

    /// The hash of a topic, if that takes no read.
    pub(crate) fn known_hash(&self, topic: &Topic) -> Option<KeyHash> {
        if topic.partitions.len() == 1 {
            return Some(KeyHash::default());
        }
        let (hash, expiry) = (*self.topics.borrow().get(&topic.id)?.hash.try_lock().ok()?)?;
        (Instant::now() < expiry).then_some(hash)
    }

    /// The hash that explains a topic's newest keys. If none of them can be read, the last choice stays.
    pub(crate) async fn hash(&self, broker: &Broker, topic: &Topic) -> KeyHash {
        let remembered = self.remember(broker, topic);
        let mut choice = remembered.hash.lock().await;
        if let Some((hash, _)) = choice.filter(|it| Instant::now() < it.1) {
            return hash;
        }
        let mut followed = Followed::default();
        let logs = logs(broker, topic, &mut followed).await;
        let mut sample = NewestKeys::new(&logs);
        let _ = timeout(SAMPLE_TIME_MAX, fill_sample(&mut sample, broker, topic)).await;
        let hash = choice.filter(|_| sample.count() == 0).map_or_else(|| sample.hash(), |it| it.0);
        let seconds = if logs.contains(&None) {
            // Each attempt would wait for the missing leader.
            HASH_SECONDS_MAX
        } else if logs.iter().flatten().all(Range::is_empty) {
            0
        } else {
            (sample.count() as u64).clamp(1, HASH_SECONDS_MAX)
        };
        *choice = Some((hash, Instant::now() + Duration::from_secs(seconds)));
        hash
    }

    /// The index of a topic, with the records that the topic has now. `None` if other requests keep it for too long.
    pub(crate) async fn index(
        &self,
        broker: &Broker,
        topic: &Topic,
        placement: Placement,
    ) -> Option<OwnedMutexGuard<CountedIndex>> {
        let deadline = Instant::now() + UPDATE_TIME_MAX;
        let mut index = timeout_at(deadline, self.remember(broker, topic).index.lock_owned()).await.ok()?;
        self.limit_filters();
        if index.keys.placement() != placement {
            *index = CountedIndex::new(broker.memory(), placement);
        }
        // The ends from the last update must not count if this one fails.
        index.keys.unread(&[]);
        let _ = timeout_at(deadline, index.catch_up(broker, topic)).await;
        Some(index)
    }

    fn remember(&self, broker: &Broker, topic: &Topic) -> Remembered {
        let mut topics = self.topics.borrow_mut();
        if topics.len() >= TOPICS_MAX
            && !topics.contains_key(&topic.id)
            && let Some(oldest) = topics.iter().min_by_key(|it| it.1.used_at).map(|it| *it.0)
        {
            topics.remove(&oldest);
        }
        let placement = Placement { hash: KeyHash::default(), partitions: topic.partitions.len() };
        let remembered = topics.entry(topic.id).or_insert_with(|| Remembered {
            hash: Rc::default(),
            index: Arc::new(Mutex::new(CountedIndex::new(broker.memory(), placement))),
            used_at: Instant::now(),
        });
        remembered.used_at = Instant::now();
        remembered.clone()
    }

    /// Makes room for another filter, among those that no request uses.
    fn limit_filters(&self) {
        let topics = self.topics.borrow();
        let idle = topics.values().filter_map(|it| Some((it.used_at, it.index.try_lock().ok()?)));
        let mut with_filter = Vec::from_iter(idle.filter(|it| it.1.held.is_some()));
        with_filter.sort_by_key(|it| it.0);
        for (_, mut index) in with_filter.into_iter().rev().skip(FILTERS_MAX - 1) {
            *index = CountedIndex::new(&index.memory, index.keys.placement());
        }
    }
}

impl CountedIndex {
    fn new(memory: &Budget, placement: Placement) -> Self {
        Self { keys: KeyIndex::new(placement, filter_bytes(memory)), memory: memory.clone(), held: None }
    }

    pub(crate) fn add(&mut self, key: StrayKey) -> Result<(), Error> {
        if self.held.is_none() {
            self.held = Some(try_reserve(&self.memory, filter_bytes(&self.memory))?);
        }
        self.keys.add(key);
        Ok(())
    }

    async fn catch_up(&mut self, broker: &Broker, topic: &Topic) {
        let mut followed = Followed::default();
        for _ in 0..KeyIndex::PASSES {
            let unread = self.keys.unread(&logs(broker, topic, &mut followed).await);
            if unread.is_empty() {
                break;
            }
            for (partition, offsets) in unread {
                // After a failure, the partition gets a copy of each tombstone.
                let _ = self.read(broker, topic, partition, offsets).await;
            }
        }
    }

    async fn read(
        &mut self,
        broker: &Broker,
        topic: &Topic,
        partition: usize,
        mut rest: Range<i64>,
    ) -> Option<()> {
        let placement = self.keys.placement();
        while !rest.is_empty() {
            let stray = move |it: &Record<'_>| StrayKey::new(placement, partition, it.value.and(it.key)?);
            for key in read_page(broker, topic, partition, &mut rest, stray).await?.items {
                self.add(key).ok()?;
            }
            self.keys.advance(partition, rest.start);
        }
        Some(())
    }
}

fn filter_bytes(memory: &Budget) -> usize {
    (memory.total() / FILTER_DIVISOR).min(FILTER_BYTES_MAX)
}

async fn forget_idle(topics: Weak<Topics>) {
    loop {
        sleep(IDLE_INTERVAL).await;
        let Some(topics) = topics.upgrade() else { return };
        topics.borrow_mut().retain(|_, it| it.used_at.elapsed() < IDLE_INTERVAL);
    }
}

/// The offsets of each partition, with all records that were acknowledged before. `None` if its leader does not answer.
async fn logs(broker: &Broker, topic: &Topic, followed: &mut Followed) -> Vec<Option<Range<i64>>> {
    let all = Vec::from_iter(0..topic.partitions.len());
    let lacking = followed.reach(broker.ownership(), topic, &all, PEER_TIMEOUT).await;
    let offsets = |partition: &usize| {
        let bounds = known_bounds(&topic.partitions[*partition])?;
        lacking.binary_search(partition).is_err().then_some(bounds.log_start.0..bounds.high_watermark.0)
    };
    all.iter().map(offsets).collect()
}

async fn fill_sample(sample: &mut NewestKeys, broker: &Broker, topic: &Topic) {
    while let Some(reads) = sample.next_reads() {
        let sample = &RefCell::new(&mut *sample);
        let reads = reads.into_iter().map(|(partition, mut rest)| async move {
            let seen = move |it: &Record<'_>| {
                SeenKey::new(partition, it.offset.0, it.timestamp.0, it.key, it.value.is_some())
            };
            while !rest.is_empty()
                && let Some(page) = read_page(broker, topic, partition, &mut rest, seen).await
            {
                page.items.into_iter().for_each(|it| sample.borrow_mut().add(it));
            }
        });
        look_up_all(broker.capabilities(), reads).await;
    }
}

/// Reads from the start of `rest`, also in open transactions, and moves that start. `None` if the next record cannot be read.
async fn read_page<T: Send + 'static>(
    broker: &Broker,
    topic: &Topic,
    partition: usize,
    rest: &mut Range<i64>,
    convert: impl FnMut(&Record<'_>) -> Option<T> + Send + 'static,
) -> Option<Page<T>> {
    // Records in memory need no wait, and other requests share this thread.
    yield_now().await;
    let request = PageRequest {
        offsets: Offset(rest.start)..Offset(rest.end),
        isolation: Isolation::Uncommitted,
        read_bytes: READ_BYTES,
        bytes_max: usize::MAX,
        items_max: READ_KEYS,
    };
    let page = broker.reader().read(&topic.partitions[partition], request, convert).await.ok()?;
    let has_advanced = page.next.0 > rest.start;
    rest.start = page.next.0.min(rest.end);
    has_advanced.then_some(page)
}
