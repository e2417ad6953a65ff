//! Tries a bucket as a broker would use it, for `ottla doctor`. It writes only test objects.

use std::sync::Arc;

use ottla_storage::{BucketCall, SINGLE_BROKER_TOKEN, StoreFacts, probe_bucket};

use crate::{
    bucket::Bucket,
    mark::Mark,
    membership::{JoinError, TOKEN_KEY, needs_takeover},
    meta::{Database, Meta},
    objects::Objects,
};

const LOADING_BYTES: usize = 64 << 10;
const ATTEMPTS: usize = 2;

/// The result of [`examine_bucket`].
#[derive(Clone, Debug)]
pub struct BucketFacts {
    /// The result of the probe.
    pub store: StoreFacts,
    /// Whether a cluster has used this prefix.
    pub has_cluster: bool,
    /// Whether a single broker has used it.
    pub has_single_broker: bool,
    /// Whether the database lacks commits that the bucket has seen, or is a copy at another address.
    pub has_other_database: bool,
}

/// Probes the bucket, and compares it with the database if there is one.
///
/// # Errors
/// If an upload, a download or a call to the database fails.
pub async fn examine_bucket(
    objects: Arc<dyn Objects>,
    database: Option<(&dyn Database, &dyn Meta)>,
) -> Result<BucketFacts, JoinError> {
    let bucket = Bucket::new(objects, LOADING_BYTES);
    let objects = &bucket.objects;
    let mark = Mark::read(&bucket, ATTEMPTS).await?;
    let token = bucket.call(BucketCall::Get, 0, ATTEMPTS, || objects.revision(TOKEN_KEY)).await?;
    let has_single_broker = token.as_ref().is_some_and(|it| it.bytes == SINGLE_BROKER_TOKEN);
    let has_other_database = match database {
        Some((database, meta)) => needs_takeover(&bucket, &mark, database, meta).await?,
        None => false,
    };
    let store = probe_bucket(&**objects).await?;
    let has_cluster = token.is_some() && !has_single_broker;
    Ok(BucketFacts { store, has_cluster, has_single_broker, has_other_database })
}
