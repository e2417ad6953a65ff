//! Remembers where topics have their keys, so that HTTP requests and schedules seldom read a topic before they write to it. The rules
//! are in `ottla-search`.

use std::{cell::RefCell, collections::HashMap, ops::Range, rc::Rc, sync::Arc, time::Duration};

use ottla_budget::{Budget, Reservation};
use ottla_records::{Offset, Record, TopicId};
use ottla_search::{KeyHash, KeyIndex, NewestKeys, Placement, SeenKey, StrayKey};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    task::yield_now,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    foreign_logs::Followed,
    page::{Page, PageRequest},
    reader::RecordReader,
};
use crate::{
    Env, Topic,
    topics::read::{Isolation, look_up_all},
};

/// The choice of a hash lasts a second for each key in its sample, but at most this long.
const HASH_SECONDS_MAX: u64 = 30;
/// How long a caller waits for the leaders of a topic, and how long it reads the newest keys.
const LEADER_TIME_MAX: Duration = Duration::from_millis(1500);
const SAMPLE_TIME_MAX: Duration = Duration::from_secs(3);
/// A topic is forgotten after one to two times this interval without use.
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

/// The offsets of each partition. `None` if its leader does not answer.
type Logs = Vec<Option<Range<i64>>>;

/// The topics to which one thread has recently sent keys.
pub struct TopicKeys {
    env: Arc<Env>,
    reader: RecordReader,
    topics: Rc<RefCell<HashMap<TopicId, Remembered>>>,
}

#[derive(Clone)]
struct Remembered {
    /// The hash, and when it must be chosen again.
    hash: Rc<Mutex<Option<(KeyHash, Instant)>>>,
    index: Arc<Mutex<CountedIndex>>,
    used_at: Instant,
}

/// An index whose filter counts against the budget.
pub struct CountedIndex {
    pub keys: KeyIndex,
    memory: Budget,
    held: Option<Reservation>,
}

impl TopicKeys {
    /// The caller must run [`forget_idle`](Self::forget_idle).
    pub fn new(env: Arc<Env>, reader: RecordReader) -> Self {
        Self { env, reader, topics: Rc::default() }
    }

    /// Frees the memory of unused topics. It ends after `self` is dropped.
    pub fn forget_idle(&self) -> impl Future<Output = ()> + use<> {
        let topics = Rc::downgrade(&self.topics);
        async move {
            loop {
                sleep(IDLE_INTERVAL).await;
                let Some(topics) = topics.upgrade() else { return };
                topics.borrow_mut().retain(|_, it| it.used_at.elapsed() < IDLE_INTERVAL);
            }
        }
    }

    /// The hash of a topic, if that takes no read.
    pub fn known_hash(&self, topic: &Topic) -> Option<KeyHash> {
        if topic.partitions.len() == 1 {
            return Some(KeyHash::default());
        }
        let (hash, expiry) = (*self.topics.borrow().get(&topic.id)?.hash.try_lock().ok()?)?;
        (Instant::now() < expiry).then_some(hash)
    }

    /// The hash that explains a topic's newest keys. If none of them can be read, the last choice stays.
    ///
    /// If the topic is a schedule whose records keep their partitions in `target`, a hash that explains the target's keys wins.
    pub async fn hash(&self, topic: &Topic, target: Option<&Topic>) -> KeyHash {
        if let Some(hash) = self.known_hash(topic) {
            return hash;
        }
        let remembered = self.remember(topic);
        let mut choice = remembered.hash.lock().await;
        if let Some((hash, _)) = choice.filter(|it| Instant::now() < it.1) {
            return hash;
        }
        let (mut sample, mut logs) = self.sample(target.unwrap_or(topic)).await;
        if target.is_some() && sample.hash().is_none() {
            (sample, logs) = self.sample(topic).await;
        }
        let kept = choice.filter(|_| sample.count() == 0).map(|it| it.0);
        let hash = kept.or_else(|| sample.hash()).unwrap_or_default();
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

    /// The index of a topic, with as many of its records as can be read in time. A later call reads on. `None` if other callers
    /// keep the index for too long.
    pub async fn index(
        &self,
        topic: &Topic,
        placement: Placement,
        patience: Duration,
    ) -> Option<OwnedMutexGuard<CountedIndex>> {
        let deadline = Instant::now() + patience;
        let mut index = timeout_at(deadline, self.remember(topic).index.lock_owned()).await.ok()?;
        self.limit_filters();
        if index.keys.placement() != placement {
            *index = CountedIndex::new(&self.env.memory, placement);
        }
        // The ends from the last update must not count if this one fails.
        index.keys.unread(&[]);
        let _ = timeout_at(deadline, self.catch_up(&mut index, topic)).await;
        Some(index)
    }

    fn remember(&self, topic: &Topic) -> Remembered {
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
            index: Arc::new(Mutex::new(CountedIndex::new(&self.env.memory, placement))),
            used_at: Instant::now(),
        });
        remembered.used_at = Instant::now();
        remembered.clone()
    }

    /// Makes room for another filter, among those that are not in use.
    fn limit_filters(&self) {
        let topics = self.topics.borrow();
        let idle = topics.values().filter_map(|it| Some((it.used_at, it.index.try_lock().ok()?)));
        let mut with_filter = Vec::from_iter(idle.filter(|it| it.1.held.is_some()));
        with_filter.sort_by_key(|it| it.0);
        for (_, mut index) in with_filter.into_iter().rev().skip(FILTERS_MAX - 1) {
            *index = CountedIndex::new(&index.memory, index.keys.placement());
        }
    }

    /// The offsets include all records that were acknowledged before.
    async fn logs(&self, topic: &Topic, followed: &mut Followed) -> Logs {
        let all = Vec::from_iter(0..topic.partitions.len());
        let lacking = followed.reach(&self.env.ownership, topic, &all, LEADER_TIME_MAX).await;
        let offsets = |partition: &usize| {
            let bounds = topic.partitions[*partition].bounds();
            let is_known = lacking.binary_search(partition).is_err() && bounds.high_watermark.0 >= 0;
            is_known.then_some(bounds.log_start.0..bounds.high_watermark.0)
        };
        all.iter().map(offsets).collect()
    }

    async fn sample(&self, topic: &Topic) -> (NewestKeys, Logs) {
        let mut followed = Followed::default();
        let logs = self.logs(topic, &mut followed).await;
        let mut sample = NewestKeys::new(&logs);
        let _ = timeout(SAMPLE_TIME_MAX, self.fill_sample(&mut sample, topic)).await;
        (sample, logs)
    }

    async fn fill_sample(&self, sample: &mut NewestKeys, topic: &Topic) {
        while let Some(reads) = sample.next_reads() {
            let sample = &RefCell::new(&mut *sample);
            let reads = reads.into_iter().map(|(partition, mut rest)| async move {
                let seen = move |it: &Record<'_>| {
                    SeenKey::new(partition, it.offset.0, it.timestamp.0, it.key, it.value.is_some())
                };
                while !rest.is_empty()
                    && let Some(page) = self.read_page(topic, partition, &mut rest, seen).await
                {
                    page.items.into_iter().for_each(|it| sample.borrow_mut().add(it));
                }
            });
            look_up_all(self.env.storage.capabilities(), reads).await;
        }
    }

    async fn catch_up(&self, index: &mut CountedIndex, topic: &Topic) {
        let mut followed = Followed::default();
        for _ in 0..KeyIndex::PASSES {
            let unread = index.keys.unread(&self.logs(topic, &mut followed).await);
            if unread.is_empty() {
                break;
            }
            for (partition, offsets) in unread {
                // After a failure, the partition gets a copy of each tombstone.
                let _ = self.read_strays(index, topic, partition, offsets).await;
            }
        }
    }

    async fn read_strays(
        &self,
        index: &mut CountedIndex,
        topic: &Topic,
        partition: usize,
        mut rest: Range<i64>,
    ) -> Option<()> {
        let placement = index.keys.placement();
        while !rest.is_empty() {
            let stray = move |it: &Record<'_>| StrayKey::new(placement, partition, it.value.and(it.key)?);
            for key in self.read_page(topic, partition, &mut rest, stray).await?.items {
                index.add(key)?;
            }
            index.keys.advance(partition, rest.start);
        }
        Some(())
    }

    /// Reads from the start of `rest`, also in open transactions, and moves that start. `None` if the next record cannot be read.
    async fn read_page<T: Send + 'static>(
        &self,
        topic: &Topic,
        partition: usize,
        rest: &mut Range<i64>,
        convert: impl FnMut(&Record<'_>) -> Option<T> + Send + 'static,
    ) -> Option<Page<T>> {
        // Records in memory need no wait, and other work shares this thread.
        yield_now().await;
        let request = PageRequest {
            offsets: Offset(rest.start)..Offset(rest.end),
            isolation: Isolation::Uncommitted,
            read_bytes: READ_BYTES,
            bytes_max: usize::MAX,
            items_max: READ_KEYS,
        };
        let page = self.reader.read(&topic.partitions[partition], request, convert).await.ok()?;
        let has_advanced = page.next.0 > rest.start;
        rest.start = page.next.0.min(rest.end);
        has_advanced.then_some(page)
    }
}

impl CountedIndex {
    fn new(memory: &Budget, placement: Placement) -> Self {
        Self { keys: KeyIndex::new(placement, filter_bytes(memory)), memory: memory.clone(), held: None }
    }

    /// `None` if the budget cannot spare the memory for the filter.
    pub fn add(&mut self, key: StrayKey) -> Option<()> {
        if self.held.is_none() {
            let bytes = Some(filter_bytes(&self.memory)).filter(|it| *it <= self.memory.spare())?;
            self.held = Some(self.memory.try_reserve(bytes)?);
        }
        self.keys.add(key);
        Some(())
    }
}

fn filter_bytes(memory: &Budget) -> usize {
    (memory.total() / FILTER_DIVISOR).min(FILTER_BYTES_MAX)
}
