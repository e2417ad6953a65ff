//! The errors of joining a cluster.

use std::sync::Arc;

use thiserror::Error;

use crate::{format::FormatError, meta::Lost, objects::ObjectError};

/// The reasons why a broker cannot join its cluster.
#[derive(Clone, Debug, Error)]
pub enum JoinError {
    /// The database does not work.
    #[error("cannot use the cluster's database: {0}")]
    Database(#[from] Lost),
    /// The bucket does not work.
    #[error("cannot use the cluster's bucket: {0}")]
    Bucket(#[source] ObjectError),
    /// See [`ObjectError::Key`].
    #[error("{0}")]
    Key(Arc<str>),
    /// The database has had another bucket so far.
    #[error("this database belongs to another bucket or prefix; give all brokers the same --bucket")]
    OtherBucket,
    /// The bucket has no token, and may be the wrong one.
    #[error(
        "the bucket lacks the object `cluster`, so this database probably belongs to another bucket or prefix; give all brokers \
         the same --bucket. If this is the right bucket, and something has deleted that object, start a broker with \
         --set cluster.bucket.takeover={code}"
    )]
    NoToken { code: String },
    /// The token is empty, or its decryption has failed.
    #[error(
        "the object `cluster` in the bucket is damaged, so no broker can start. Delete it, and a broker writes it again"
    )]
    DamagedToken,
    /// The database is older than the bucket, and nothing tells which access was revoked since.
    #[error(
        "the object `access` in the bucket cannot be read: {0}. So this older database could bring back revoked access. Put \
         the object back. Or delete it, and repeat the later removals of users and ACLs and the changes of passwords"
    )]
    UnreadableAccess(FormatError),
    /// A broker without a database keeps its copy in the bucket.
    #[error("this bucket holds the copy of a single broker; give the cluster another bucket or prefix")]
    SingleBroker,
    /// The cluster has a bucket, but none was given.
    #[error("this cluster keeps its records in a bucket; name it with --bucket")]
    NeedsBucket,
    /// The cluster has no bucket, but one was given.
    #[error(
        "this cluster keeps its records in its database; leave out --bucket, or finish `ottla cluster move` first"
    )]
    HasNoBucket,
    /// Two moves to a bucket cannot run at once.
    #[error("another `ottla cluster move` is running")]
    OtherMove,
    /// The cluster has no bucket, whose mark would tell the primaries apart.
    #[error(
        "several hosts of the database take writes, which would split the cluster; stop the former primary, or remove it from --cluster"
    )]
    SeveralPrimaries,
    /// The URL has several hosts, and no broker has ever seen a synchronous standby.
    #[error(
        "the database has several hosts but no synchronous standby, so a failover can lose acknowledged records. Set \
         synchronous_standby_names in Postgres, or accept that with --set cluster.unclean.failover.enable=true"
    )]
    NoStandby,
    /// The bucket has had another database so far.
    #[error("this bucket and prefix belong to another database; give each cluster a prefix of its own")]
    OtherDatabase,
    /// Brokers of another copy of the database renew the mark.
    #[error(
        "running brokers use this bucket with another copy of the database, and two copies would delete each other's records. \
         Stop the brokers of one copy. To test a backup, give it a copy of the bucket"
    )]
    OtherCopy,
    /// No broker uses the bucket, but the database may be a copy.
    #[error(
        "this database may be a copy: {why}. Its brokers would lock the original's brokers out, and later delete their records. \
         If it replaces the original, or if the bucket is a copy too, start a broker with --set cluster.bucket.takeover={code}"
    )]
    NeedsPermission { why: String, code: String },
    #[error("a running broker has the node id {0}; give each broker its own with --node-id")]
    NodeId(i32),
    /// The database has lost rows.
    #[error(
        "the database has lost records that this broker acknowledged: it has failed over to a standby that was behind, or was \
         restored. A restart continues without these records"
    )]
    Rollback,
}

impl From<ObjectError> for JoinError {
    fn from(error: ObjectError) -> Self {
        match error {
            ObjectError::Key(why) => Self::Key(why),
            error => Self::Bucket(error),
        }
    }
}

impl JoinError {
    /// The same error for a cluster whose objects are in its database.
    #[must_use]
    pub fn without_bucket(self) -> Self {
        match self {
            Self::Bucket(error) => Lost(error.to_string().into()).into(),
            other => other,
        }
    }
}
