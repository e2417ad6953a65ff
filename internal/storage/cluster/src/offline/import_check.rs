//! Finds the reasons for which an [import](super::import) would refuse a cluster.

use std::sync::Arc;

use ottla_storage::{BucketCall, Random, SINGLE_BROKER_TOKEN};

use crate::{
    bucket::Bucket,
    membership::{JoinError, TOKEN_KEY, check_bucket, check_standby},
    meta::{Database, Fact, Meta},
    objects::{IncarnationId, Objects},
    postgres::{
        Postgres,
        import::{EarlierRun, ImportError},
    },
};

const LOADING_BYTES: usize = 64 << 10;
const ATTEMPTS: usize = 2;

/// Checks that the cluster is empty or [has imported](EarlierRun::has_finished) `source`, and that the bucket can be its own.
///
/// It creates missing tables, but does not tie the database to the bucket. So the operator can still choose another one.
pub async fn check_import(
    database: &Postgres,
    objects: Arc<dyn Objects>,
    random: &dyn Random,
    accepts_unclean_failover: bool,
    source: &str,
) -> Result<Option<EarlierRun>, ImportError> {
    let bucket = Bucket::new(objects, LOADING_BYTES);
    if bucket.is_database() {
        database.expect_one_primary().await?;
    }
    let earlier = database.expect_importable(source).await?;
    let meta = database.connect(IncarnationId(0)).await?;
    if !accepts_unclean_failover {
        check_standby(database, &*meta).await?;
    }
    compare_tokens(&bucket, random, &*meta).await?;
    Ok(earlier)
}

async fn compare_tokens(bucket: &Bucket, random: &dyn Random, meta: &dyn Meta) -> Result<(), JoinError> {
    let token = meta.fact(Fact::BucketToken).await?;
    if let Some(token) = &token
        && (bucket.is_database() || meta.bucket_token(token).await?.1)
    {
        return check_bucket(bucket, random, meta).await;
    }
    if bucket.is_database() {
        return Ok(());
    }
    match bucket.call(BucketCall::Get, 0, ATTEMPTS, || bucket.objects.revision(TOKEN_KEY)).await? {
        Some(stored) if stored.bytes == SINGLE_BROKER_TOKEN => Err(JoinError::SingleBroker),
        Some(stored) if token.is_none_or(|token| stored.bytes != token) => Err(JoinError::OtherDatabase),
        _ => Ok(()),
    }
}
