//! Keeps the schemas that were used last, up to a number of bytes.

use std::sync::Arc;

use hashlink::LruCache;
use parking_lot::Mutex;

use crate::Digest;

/// The memory of an entry, without its value.
const ENTRY_BYTES: usize = 256;

/// An id with its GUID, because an import may give the id of a removed schema to another.
pub(crate) type CacheKey = (i32, Digest);

pub(crate) struct Cache<T> {
    bytes_max: usize,
    entries: Mutex<Entries<T>>,
}

struct Entries<T> {
    values: LruCache<CacheKey, (Arc<T>, usize)>,
    bytes: usize,
}

impl<T> Cache<T> {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, entries: Mutex::new(Entries { values: LruCache::new_unbounded(), bytes: 0 }) }
    }

    pub(crate) fn get(&self, key: CacheKey) -> Option<Arc<T>> {
        self.entries.lock().values.get(&key).map(|(value, _)| value.clone())
    }

    /// The newest entry stays even if it is too large, or each of its records would cost a parse.
    pub(crate) fn insert(&self, key: CacheKey, value: T, bytes: usize) -> Arc<T> {
        let value = Arc::new(value);
        let bytes = bytes + ENTRY_BYTES;
        let mut evicted = Vec::new();
        let mut entries = self.entries.lock();
        let replaced = entries.values.insert(key, (value.clone(), bytes));
        entries.bytes = entries.bytes + bytes - replaced.map_or(0, |(_, bytes)| bytes);
        while entries.bytes > self.bytes_max
            && entries.values.len() > 1
            && let Some((_, (old, bytes))) = entries.values.remove_lru()
        {
            entries.bytes -= bytes;
            // It is freed after the lock.
            evicted.push(old);
        }
        value
    }

    pub(crate) fn bytes(&self) -> usize {
        self.entries.lock().bytes
    }
}
