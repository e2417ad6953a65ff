//! A bucket as a trait. `ottla-storage-objects` has the clients.

use std::{collections::BTreeSet, fmt, ops::Range, path::Path, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use thiserror::Error;

use crate::key_pages::{KeyPage, MoreKeys};

/// The key of the object that says who uses a bucket. A cluster stores the token of its database there.
pub const BUCKET_TOKEN_KEY: &str = "cluster";
/// A single broker stores this instead. No database has this token, so clusters of all versions refuse the bucket.
pub const SINGLE_BROKER_TOKEN: &str = "single broker";

/// The path in the URL of a bucket that is a folder.
pub fn bucket_folder(url: &str) -> Option<&Path> {
    url.strip_prefix("file://").map(Path::new)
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
    Undeleted { keys: BTreeSet<String>, why: Arc<str> },
    /// An encrypted object is not what was stored. `remains` are the requested bytes, with random ones in place of the damage.
    #[error("the object {key} in the bucket is damaged")]
    Damaged { key: String, remains: Bytes },
    /// The key file does not fit the bucket, or is missing. This is no damage, and the call has changed nothing.
    #[error("{0}")]
    Key(Arc<str>),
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

/// The outcome of [`Objects::create`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Creation {
    /// The object is stored.
    Stored,
    /// The key is taken, perhaps by an earlier attempt of the same caller.
    Exists,
    /// The store has no conditional writes, and has stored nothing.
    Unsupported,
}

/// A bucket. Keys are relative to the prefix in its URL. Callers set the time limits.
#[async_trait]
pub trait Objects: fmt::Debug + Send + Sync + 'static {
    /// Whether the cluster has no real bucket, and its database keeps the objects. Calls then work only after joining, and
    /// there are no revisions.
    fn is_database(&self) -> bool {
        false
    }

    /// Whether the objects are encrypted. A running upload then has a copy of its bytes.
    fn is_encrypted(&self) -> bool {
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

    /// Stores a small object only if its key is free. Some stores ignore the condition, so test it before relying on it.
    async fn create(&self, _key: &str, _bytes: Bytes) -> Result<Creation, ObjectError> {
        Ok(Creation::Unsupported)
    }

    /// Stores a small object, unless it has changed since it was `seen`. Returns whether it was stored. A store without
    /// conditional writes always stores it.
    async fn replace(&self, key: &str, bytes: Bytes, seen: Option<&Revision>) -> Result<bool, ObjectError>;

    /// Deletes objects. Missing ones are no error, and one that must stay does not keep the others.
    async fn delete(&self, keys: Vec<String>) -> Result<(), ObjectError>;

    /// The next keys below a prefix, in order. An empty result is the end.
    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<String>, ObjectError>;

    /// One step of a listing. A store that does not sort needs many steps for one [`list`](Self::list), and each should have
    /// its own time limit. `first_keys` combines the steps.
    async fn list_page(
        &self,
        prefix: &str,
        after: Option<&str>,
        _token: Option<&str>,
    ) -> Result<KeyPage, ObjectError> {
        let keys = self.list(prefix, after).await?;
        Ok(KeyPage { more: if keys.is_empty() { MoreKeys::None } else { MoreKeys::Later }, keys })
    }
}
