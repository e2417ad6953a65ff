//! Tries a cluster's bucket as a broker would use it, for `ottla doctor`. It writes only test objects.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_storage::BucketCall;
use tokio::time::Instant;

use crate::{
    bucket::Bucket,
    mark::Mark,
    membership::{JoinError, TOKEN_KEY, needs_takeover},
    meta::{Database, Meta},
    objects::{ObjectError, Objects},
};

const TEST_KEY: &str = "test/doctor";
/// Google delays a second upload to the same key.
const FIRST_KEY: &str = "test/checksum";
const TEST_BYTES: usize = 64 << 10;
const ATTEMPTS: usize = 2;

/// The result of [`examine_bucket`].
#[derive(Clone, Debug)]
pub struct BucketFacts {
    /// The time of a small upload.
    pub upload_time: Duration,
    /// Why the test object could not be listed or deleted.
    pub cleaning_error: Option<ObjectError>,
    /// Whether a cluster has used this prefix.
    pub has_cluster: bool,
    /// Whether the bucket keeps old versions of objects.
    pub keeps_versions: bool,
    /// Whether the database lacks commits that the bucket has seen, or is a copy at another address.
    pub has_other_database: bool,
}

/// Writes, reads, lists and deletes an object, and compares the bucket with the database if there is one.
///
/// # Errors
/// If an upload, a download or a call to the database fails.
pub async fn examine_bucket(
    objects: Arc<dyn Objects>,
    database: Option<(&dyn Database, &dyn Meta)>,
) -> Result<BucketFacts, JoinError> {
    let bucket = Bucket::new(objects, TEST_BYTES);
    let (objects, mark) = (&bucket.objects, Mark::read(&bucket, ATTEMPTS).await?);
    let has_cluster =
        bucket.call(BucketCall::Get, 0, ATTEMPTS, || objects.revision(TOKEN_KEY)).await?.is_some();
    let bytes = Bytes::from_iter((0..TEST_BYTES).map(|at| at as u8));
    // The first upload also finds out whether the store takes checksums.
    bucket.call(BucketCall::Put, 0, ATTEMPTS, || objects.test(FIRST_KEY)).await?;
    let began = Instant::now();
    bucket.try_put(TEST_KEY, std::slice::from_ref(&bytes), ATTEMPTS).await?;
    let upload_time = began.elapsed();
    if bucket
        .call(BucketCall::Get, TEST_BYTES, ATTEMPTS, || objects.get(TEST_KEY, 0..TEST_BYTES as u64))
        .await?
        != bytes
    {
        return Err(ObjectError::Failed("a download differs from its upload".into()).into());
    }
    let listed = bucket.call(BucketCall::List, 0, ATTEMPTS, || objects.list("test", None)).await;
    let deleted =
        bucket.call(BucketCall::Delete, 0, ATTEMPTS, || objects.delete(vec![TEST_KEY.into()])).await;
    let has_other_database = match database {
        Some((database, meta)) => needs_takeover(&bucket, &mark, database, meta).await?,
        None => false,
    };
    let (cleaning_error, keeps_versions) = (listed.err().or(deleted.err()), mark.has_version());
    Ok(BucketFacts { upload_time, cleaning_error, has_cluster, keeps_versions, has_other_database })
}
