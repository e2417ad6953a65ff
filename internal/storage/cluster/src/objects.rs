//! The names of a cluster's objects. The trait of the bucket comes from `ottla-storage`.

use std::fmt;

use bytes::Bytes;
use ottla_storage::Random;
pub use ottla_storage::{ObjectError, Objects, Revision};

/// The token of a cluster that keeps its objects in its database. No bucket has it.
pub(crate) const NO_BUCKET_TOKEN: &str = "none";

/// The common beginning of the keys of all objects with records.
pub(crate) const ALL_OBJECTS: &str = "o";

/// A token that ties a bucket to its database.
pub(crate) fn new_token(random: &dyn Random) -> String {
    format!("{:032x}", u128::from_le_bytes(random.next_16()))
}

/// The bytes of a download with damage. A download has many runs, and their CRCs tell which of them are intact.
pub(crate) fn remains(error: ObjectError) -> Result<Bytes, ObjectError> {
    match error {
        ObjectError::Damaged { remains, .. } => Ok(remains),
        error => Err(error),
    }
}

/// One membership of a broker in the cluster, from joining to being fenced. The number is random, so it is not
/// used again even if the database is restored to an earlier time.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct IncarnationId(pub i64);

impl IncarnationId {
    /// The common beginning of the keys of its objects.
    pub fn prefix(self) -> String {
        format!("{ALL_OBJECTS}/{:016x}", self.0)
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
