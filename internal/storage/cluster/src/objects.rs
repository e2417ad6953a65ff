//! The bucket as a trait, and the names of its objects.

use std::{fmt, ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_lean::SortedSet;
use ottla_storage::Random;
use thiserror::Error;

/// The token of a cluster that keeps its objects in its database. No bucket has it, so brokers of 0.2.0 refuse such a cluster.
pub(crate) const NO_BUCKET_TOKEN: &str = "none";

/// A token that ties a bucket to its database.
pub(crate) fn new_token(random: &dyn Random) -> String {
    format!("{:032x}", u128::from_le_bytes(random.next_16()))
}

/// One membership of a broker in the cluster, from joining to being fenced. The number is random, so it is not
/// used again even if the database is restored to an earlier time.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct IncarnationId(pub i64);

impl IncarnationId {
    /// The common beginning of the keys of its objects.
    pub fn prefix(self) -> String {
        format!("o/{:016x}", self.0)
    }
}

/// An object with records. It is in the bucket, or in its row if it is small.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ObjectId {
    /// The incarnation that wrote it.
    pub incarnation: IncarnationId,
    /// Its number within that incarnation.
    pub seq: i64,
}

impl ObjectId {
    /// Its key in the bucket.
    pub fn key(self) -> String {
        self.to_string()
    }

    /// The object that has this key.
    pub(crate) fn parse(key: &str) -> Option<Self> {
        Self::of_key(IncarnationId(i64::from_str_radix(key.split('/').nth(1)?, 16).ok()?), key)
    }

    /// The object of this incarnation that has this key.
    pub fn of_key(incarnation: IncarnationId, key: &str) -> Option<Self> {
        let id = Self { incarnation, seq: i64::from_str_radix(key.rsplit_once('/')?.1, 16).ok()? };
        (id.key() == key).then_some(id)
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:012x}", self.incarnation.prefix(), self.seq)
    }
}

/// The reasons why a call to the bucket fails.
#[derive(Clone, Debug, Error)]
pub enum ObjectError {
    /// There is no such object.
    #[error("the bucket has no object {0}")]
    Missing(String),
    /// The call may succeed later. A change may have taken effect.
    #[error("{0}")]
    Failed(Arc<str>),
    /// A deletion has left the objects with these keys. The others are gone.
    #[error("{why}")]
    Undeleted { keys: SortedSet<String>, why: Arc<str> },
}

/// A small object that is replaced again and again.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Revision {
    /// Its content.
    pub bytes: Bytes,
    /// The store's tag for this content.
    pub tag: Option<String>,
    /// Its version, if the store keeps old ones.
    pub version: Option<String>,
}

/// A bucket. Keys are relative to the cluster's prefix. Callers set the time limits.
#[async_trait]
pub trait Objects: fmt::Debug + Send + Sync + 'static {
    /// Whether the cluster has no real bucket, and its database keeps the objects. Calls then work only after joining, and
    /// there are no revisions.
    fn is_database(&self) -> bool {
        false
    }

    /// The error, if the renewal of the credentials keeps failing. Calls use the last credentials meanwhile.
    fn renewal_failure(&self) -> Option<String> {
        None
    }

    /// Finds out whether uploads work. It may write to this key.
    async fn test(&self, key: &str) -> Result<(), ObjectError> {
        self.put(key, vec![Bytes::from_static(b"test")]).await
    }

    /// Stores an object, which consists of these pieces. The store refuses it if it is damaged on the way.
    async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), ObjectError>;

    /// The same for an object whose CRC-32C is known. A store that takes this checksum need not read the pieces for it.
    async fn put_with_crc(&self, key: &str, pieces: Vec<Bytes>, _crc: u32) -> Result<(), ObjectError> {
        self.put(key, pieces).await
    }

    /// The same for an object that will probably be deleted after this time. Only a database uses that.
    async fn put_expiring(
        &self,
        key: &str,
        pieces: Vec<Bytes>,
        _lifetime: Duration,
    ) -> Result<(), ObjectError> {
        self.put(key, pieces).await
    }

    /// Lets a database free the space of deleted objects. Returns the pause before the next call.
    async fn reclaim(&self) -> Result<Duration, ObjectError> {
        Ok(Duration::from_secs(60))
    }

    /// Removes deleted objects from the tables that [`reclaim`](Self::reclaim) leaves. This can take many minutes.
    async fn tidy(&self) -> Result<(), ObjectError> {
        Ok(())
    }

    /// Reads a part of an object. The result is shorter if the object ends earlier.
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError>;

    /// Reads a small object. `None` if it is missing.
    async fn revision(&self, key: &str) -> Result<Option<Revision>, ObjectError>;

    /// Stores a small object, unless it has changed since it was `seen`. Returns whether it was stored. A store without
    /// conditional writes always stores it.
    async fn replace(&self, key: &str, bytes: Bytes, seen: Option<&Revision>) -> Result<bool, ObjectError>;

    /// Deletes objects. Missing ones are no error, and one that must stay does not keep the others.
    async fn delete(&self, keys: Vec<String>) -> Result<(), ObjectError>;

    /// The next keys below a prefix, in order. An empty result is the end.
    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<String>, ObjectError>;
}
