//! A bucket in memory, with faults, for a single broker.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::pending,
    ops::{Bound, Range},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_storage::{BucketCall, Creation, ObjectError, Objects, Random, Revision, SeededRandom};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// The keys in one answer, as with S3.
const PAGE: usize = 1000;
/// The pause before a stalled call checks again.
const STALL_PAUSE: Duration = Duration::from_millis(20);
/// A call that has failed may take effect this much later.
const LATE_MS_MAX: u64 = 10_000;
/// A listing needs this time for each delete marker in its folder, about as in MinIO.
const MARKER_TIME: Duration = Duration::from_micros(100);
/// How long a racy store takes from its check of a condition to the write.
const RACE_WINDOW: Duration = Duration::from_millis(10);
const PACKET_BYTES: usize = 8 << 10;

type Contents = BTreeMap<String, Bytes>;

/// A bucket as one host reaches it. Clones share the objects, the faults and the counters.
#[derive(Clone)]
pub struct SimBucket {
    contents: Arc<Mutex<Contents>>,
    /// The deleted keys, if the bucket keeps versions.
    markers: Arc<Mutex<Option<BTreeSet<String>>>>,
    link: Arc<Mutex<Link>>,
    random: Arc<SeededRandom>,
}

/// The faults and the requests of one host.
#[derive(Default)]
struct Link {
    is_down: bool,
    delay: Duration,
    stalled_prefix: Option<String>,
    stalls_writes: bool,
    refused_prefix: Option<String>,
    quota: Option<usize>,
    /// The bytes per second of all downloads, which take turns.
    download_rate: Option<Arc<tokio::sync::Mutex<u32>>>,
    upload_rate: Option<Arc<tokio::sync::Mutex<u32>>>,
    faulty_percent: u64,
    ignores_conditions: bool,
    has_racy_conditions: bool,
    /// How long the host remembers a missing key.
    missing_time: Duration,
    missing_until: BTreeMap<String, Instant>,
    listed_markers: usize,
    requests: [u64; BucketCall::ALL.len()],
}

impl SimBucket {
    /// An empty bucket. The seed decides the faults.
    pub fn new(seed: u64) -> Self {
        Self {
            contents: Arc::default(),
            markers: Arc::default(),
            link: Arc::default(),
            random: Arc::new(SeededRandom::new(seed)),
        }
    }

    /// A clone for a broker.
    pub fn objects(&self) -> Arc<dyn Objects> {
        Arc::new(self.clone())
    }

    /// The same objects, with separate faults and counters.
    #[must_use]
    pub fn other_host(&self) -> Self {
        Self { link: Arc::default(), ..self.clone() }
    }

    /// An independent copy without faults.
    #[must_use]
    pub fn snapshot(&self) -> Self {
        Self { contents: Arc::new(Mutex::new(self.contents.lock().clone())), ..Self::default() }
    }

    /// Makes all calls fail, or work again.
    pub fn set_down(&self, is_down: bool) {
        self.link.lock().is_down = is_down;
    }

    /// Sets the time that each call takes.
    pub fn set_delay(&self, delay: Duration) {
        self.link.lock().delay = delay;
    }

    /// Lets all downloads share this many bytes per second.
    pub fn set_download_rate(&self, rate: u32) {
        self.link.lock().download_rate = Some(Arc::new(rate.into()));
    }

    /// The same for uploads.
    pub fn set_upload_rate(&self, rate: u32) {
        self.link.lock().upload_rate = Some(Arc::new(rate.into()));
    }

    /// Makes the calls for keys with this prefix wait.
    pub fn stall(&self, prefix: Option<&str>) {
        self.link.lock().stalled_prefix = prefix.map(Into::into);
    }

    /// Makes all writes wait, or go on. Like MinIO, the store still refuses at once to create an object that exists.
    pub fn stall_writes(&self, stalls_writes: bool) {
        self.link.lock().stalls_writes = stalls_writes;
    }

    /// Makes the calls for keys with this prefix fail.
    pub fn refuse(&self, prefix: Option<&str>) {
        self.link.lock().refused_prefix = prefix.map(Into::into);
    }

    /// Makes all writes fail while the objects have at least this many bytes.
    pub fn set_quota(&self, bytes: usize) {
        self.link.lock().quota = Some(bytes);
    }

    /// Sets the share of calls that are refused, lose their answer, take effect late, or never end.
    pub fn set_faults(&self, percent: u64) {
        self.link.lock().faulty_percent = percent;
    }

    /// Makes `create` overwrite objects, as some stores do.
    pub fn ignore_conditions(&self) {
        self.link.lock().ignores_conditions = true;
    }

    /// Lets all `create` calls succeed that overlap, as some releases of Ceph do.
    pub fn race_conditions(&self) {
        self.link.lock().has_racy_conditions = true;
    }

    /// Lets this host remember for this time that a small object was missing, as a caching proxy does.
    pub fn cache_missing_keys(&self, time: Duration) {
        self.link.lock().missing_time = time;
    }

    /// Lets each deletion leave a marker, which slows the listings of its folder.
    pub fn keep_delete_markers(&self) {
        self.markers.lock().get_or_insert_default();
    }

    /// How many delete markers the listings of this host have passed.
    pub fn listed_markers(&self) -> usize {
        self.link.lock().listed_markers
    }

    /// All keys, in order.
    pub fn keys(&self) -> Vec<String> {
        self.contents.lock().keys().cloned().collect()
    }

    /// The stored bytes of an object.
    pub fn object(&self, key: &str) -> Option<Bytes> {
        self.contents.lock().get(&key.to_owned()).cloned()
    }

    /// Stores or deletes an object without a request. Returns its previous bytes.
    pub fn replace_object(&self, key: &str, bytes: Option<Bytes>) -> Option<Bytes> {
        match bytes {
            Some(bytes) => self.contents.lock().insert(key.into(), bytes),
            None => self.contents.lock().remove(&key.to_owned()),
        }
    }

    /// Flips a bit in the middle of an object.
    pub fn damage(&self, key: &str) {
        let mut bytes = self.object(key).expect("the object exists").to_vec();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        self.replace_object(key, Some(bytes.into()));
    }

    /// The length of all objects.
    pub fn bytes(&self) -> usize {
        self.contents.lock().values().map(Bytes::len).sum()
    }

    /// How many requests of this kind the host has sent.
    pub fn requests(&self, kind: BucketCall) -> u64 {
        self.link.lock().requests[kind as usize]
    }

    async fn call<T>(
        &self,
        kind: BucketCall,
        key: &str,
        call: impl FnOnce(&mut Contents, String) -> T + Send + 'static,
    ) -> Result<T, ObjectError> {
        self.link.lock().requests[kind as usize] += 1;
        let delay = self.link.lock().delay;
        if !delay.is_zero() {
            sleep(delay).await;
        }
        while self.link.lock().stalls(kind, key) {
            sleep(STALL_PAUSE).await;
        }
        let refusal = ObjectError::Failed("503 Service Unavailable".into());
        let is_refused =
            self.link.lock().refused_prefix.as_ref().is_some_and(|prefix| key.starts_with(prefix));
        let is_full =
            matches!(kind, BucketCall::Put) && self.link.lock().quota.is_some_and(|it| self.bytes() >= it);
        if is_refused || is_full || self.link.lock().is_down {
            return Err(refusal);
        }
        let contents = self.contents.clone();
        let key = key.to_owned();
        let apply = move || call(&mut contents.lock(), key);
        if self.random.next_u64() % 100 >= self.link.lock().faulty_percent {
            return Ok(apply());
        }
        match self.random.next_u64() % 8 {
            0 => pending().await,
            1 | 2 => drop(apply()),
            3 | 4 => {
                let delay = Duration::from_millis(self.random.next_u64() % LATE_MS_MAX);
                tokio::spawn(async move {
                    sleep(delay).await;
                    apply();
                });
            }
            _ => {}
        }
        Err(refusal)
    }
}

impl Link {
    fn stalls(&self, kind: BucketCall, key: &str) -> bool {
        (self.stalls_writes && matches!(kind, BucketCall::Put))
            || self.stalled_prefix.as_ref().is_some_and(|prefix| key.starts_with(prefix))
    }
}

impl Default for SimBucket {
    fn default() -> Self {
        Self::new(0)
    }
}

impl fmt::Debug for SimBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimBucket").finish_non_exhaustive()
    }
}

#[async_trait]
impl Objects for SimBucket {
    async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), ObjectError> {
        let rate = self.link.lock().upload_rate.clone();
        carry(rate, pieces.iter().map(Bytes::len).sum()).await;
        self.call(BucketCall::Put, key, move |all, key| drop(all.insert(key, pieces.concat().into()))).await
    }

    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let found = self.call(BucketCall::Get, key, |all, key| all.get(&key).cloned()).await?;
        let bytes = found.ok_or_else(|| ObjectError::Missing(key.into()))?;
        let [start, end] = [range.start, range.end].map(|at| at.min(bytes.len() as u64) as usize);
        let rate = self.link.lock().download_rate.clone();
        carry(rate, end - start).await;
        Ok(bytes.slice(start..end))
    }

    async fn revision(&self, key: &str) -> Result<Option<Revision>, ObjectError> {
        if self.link.lock().missing_until.get(key).is_some_and(|until| Instant::now() < *until) {
            return Ok(None);
        }
        let found = self.call(BucketCall::Get, key, |all, key| all.get(&key).cloned()).await?;
        let missing_time = self.link.lock().missing_time;
        if found.is_none() && !missing_time.is_zero() {
            self.link.lock().missing_until.insert(key.into(), Instant::now() + missing_time);
        }
        Ok(found.map(|bytes| Revision { tag: Some(tag(&bytes)), bytes, version: None }))
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<Creation, ObjectError> {
        let exists = self.object(key).is_some();
        if exists && self.link.lock().stalls_writes {
            return Ok(Creation::Exists);
        }
        if !exists && self.link.lock().has_racy_conditions {
            sleep(RACE_WINDOW).await;
            return self.put(key, vec![bytes]).await.map(|()| Creation::Stored);
        }
        Ok(if self.replace(key, bytes, None).await? { Creation::Stored } else { Creation::Exists })
    }

    async fn replace(&self, key: &str, bytes: Bytes, seen: Option<&Revision>) -> Result<bool, ObjectError> {
        let seen = seen.and_then(|it| it.tag.clone());
        let overwrites = self.link.lock().ignores_conditions;
        self.call(BucketCall::Put, key, move |all, key| {
            let is_stored = overwrites || all.get(&key).map(|stored| tag(stored)) == seen;
            all.extend(is_stored.then_some((key, bytes)));
            is_stored
        })
        .await
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), ObjectError> {
        let first = keys.first().cloned().unwrap_or_default();
        let markers = self.markers.clone();
        self.call(BucketCall::Delete, &first, move |all, _| {
            keys.iter().for_each(|key| drop(all.remove(key)));
            if let Some(markers) = markers.lock().as_mut() {
                markers.extend(keys);
            }
        })
        .await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<String>, ObjectError> {
        let prefix = format!("{prefix}/");
        let after = after.unwrap_or_default().max(prefix.as_str()).to_owned();
        let markers = self.markers.lock().as_ref().map_or(0, |markers| {
            markers.range(after.clone()..).take_while(|key| key.starts_with(&prefix)).count()
        });
        if markers > 0 {
            self.link.lock().listed_markers += markers;
            sleep(MARKER_TIME * markers as u32).await;
        }
        self.call(BucketCall::List, &prefix, move |all, prefix| {
            let later = all.range((Bound::Excluded(after), Bound::Unbounded)).map(|(key, _)| key);
            later.take_while(|key| key.starts_with(&prefix)).take(PAGE).cloned().collect()
        })
        .await
    }
}

fn tag(bytes: &[u8]) -> String {
    ottla_records::crc::crc32c(bytes).to_string()
}

/// Lets bytes pass a link packet by packet.
async fn carry(rate: Option<Arc<tokio::sync::Mutex<u32>>>, bytes: usize) {
    let Some(rate) = rate else { return };
    for at in (0..bytes).step_by(PACKET_BYTES) {
        let turn = rate.lock().await;
        sleep(Duration::from_secs(PACKET_BYTES.min(bytes - at) as u64) / *turn).await;
    }
}
