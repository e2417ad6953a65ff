//! The object `cluster`, whose token shows that the bucket belongs to the database.
//!
//! A lifecycle rule expires the oldest objects first, so brokers rewrite it. They replace a lost token only if the mark shows that
//! this cluster has used the bucket, or with the operator's code. A condition reports each such loss.

use bytes::Bytes;
use ottla_health::catalogue::BUCKET_TOKEN_LOST;
use ottla_records::crc::crc32c_append;
pub(crate) use ottla_storage::BUCKET_TOKEN_KEY as TOKEN_KEY;
use ottla_storage::{BucketCall, Random, SINGLE_BROKER_TOKEN, conditions::Case, probe_bucket};

use super::{error::JoinError, keys};
use crate::{
    bucket::Bucket,
    identity,
    mark::{Mark, Standing},
    membership::Member,
    meta::{Fact, Lost, Meta},
    objects::{NO_BUCKET_TOKEN, ObjectError, Revision, new_token},
};

const ATTEMPTS: usize = 2;
const WRITTEN_AGAIN: &str = "it was missing, and this broker has written it again";

/// Checks that the bucket and the database have the same token. With different buckets, brokers would write records that
/// the others cannot read.
pub(crate) async fn check_bucket(
    bucket: &Bucket,
    random: &dyn Random,
    meta: &dyn Meta,
) -> Result<(), JoinError> {
    if bucket.is_database() {
        return check_no_bucket(meta).await;
    }
    let (token, is_confirmed) = meta.bucket_token(&new_token(random)).await?;
    if token == NO_BUCKET_TOKEN {
        return Err(JoinError::HasNoBucket);
    }
    let objects = &bucket.objects;
    match bucket.call(BucketCall::Get, 0, ATTEMPTS, || objects.get(TOKEN_KEY, 0..64)).await {
        Ok(stored) if stored == token => {}
        Ok(stored) if stored == SINGLE_BROKER_TOKEN => return Err(JoinError::SingleBroker),
        Ok(stored) if stored.is_empty() => return Err(JoinError::DamagedToken),
        Ok(_) if !is_confirmed => return Err(JoinError::OtherDatabase),
        Ok(_) => return Err(JoinError::OtherBucket),
        Err(ObjectError::Missing(_)) => {
            // A new database must not take the bucket of a cluster that has lost its token.
            if is_confirmed || Mark::read(bucket, ATTEMPTS).await?.standing(meta).await? == Standing::Unaware
            {
                return Err(JoinError::NoToken { code: code(meta, &token).await? });
            }
            // A cluster can run without listings and deletions. A condition reports them when they fail.
            probe_bucket(&**objects).await?;
            bucket.try_put(TOKEN_KEY, &[Bytes::from(token.clone())], ATTEMPTS).await?;
        }
        Err(error) => return Err(error.into()),
    }
    if !is_confirmed {
        identity::confirm(meta).await?;
        meta.confirm_bucket().await?;
    }
    Ok(())
}

/// The same for a broker that starts. It replaces a lost token if it may.
pub(super) async fn check_at_start(member: &Member, meta: &dyn Meta) -> Result<(), JoinError> {
    let Member { bucket, random, options, .. } = member;
    keys::check(member, meta).await?;
    let code = match check_bucket(bucket, &**random, meta).await {
        Err(JoinError::NoToken { code }) => code,
        checked => return checked,
    };
    let mark = Mark::read(bucket, ATTEMPTS).await?;
    let is_own = mark.exists() && mark.standing(meta).await? != Standing::Unaware;
    if !is_own && options.takeover_code.as_ref() != Some(&code) {
        return Err(JoinError::NoToken { code });
    }
    renew(member, meta, false).await??;
    meta.store_fact(Fact::UsedBucketCode, &code).await?;
    check_bucket(bucket, &**random, meta).await
}

/// Writes the token if it is missing, or if it `is_due`. The caller has checked that the bucket belongs to the database.
pub(super) async fn renew(
    member: &Member,
    meta: &dyn Meta,
    is_due: bool,
) -> Result<Result<(), ObjectError>, Lost> {
    let Member { bucket, conditions, .. } = member;
    let Some(token) = meta.fact(Fact::BucketToken).await? else { return Ok(Ok(())) };
    let report =
        |detail: &str| conditions.raise(&BUCKET_TOKEN_LOST, bucket.with_check(Case::of_broker(&detail)));
    let write = async {
        let seen = bucket.call(BucketCall::Get, 0, ATTEMPTS, || bucket.objects.revision(TOKEN_KEY)).await?;
        // Brokers may delete old versions only of the mark.
        let seen = seen.map(|it| Revision { version: None, ..it });
        if seen.as_ref().is_some_and(|it| it.bytes != token) {
            report("it has another token, so no broker can start until you delete it");
        } else if seen.is_none() || is_due {
            let replace = || bucket.objects.replace(TOKEN_KEY, token.clone().into(), seen.as_ref());
            let written = bucket.call(BucketCall::Mark, 0, ATTEMPTS, replace).await;
            if seen.is_none() {
                report(if written.is_ok() { WRITTEN_AGAIN } else { "it is missing, and cannot be written" });
            }
            written?;
        }
        Ok(())
    };
    Ok(write.await)
}

/// The code that accepts a bucket without the token. Each replacement changes it, so a forgotten code accepts no other bucket.
async fn code(meta: &dyn Meta, token: &str) -> Result<String, Lost> {
    let used = meta.fact(Fact::UsedBucketCode).await?.unwrap_or_default();
    Ok(format!("bucket-{:08x}", crc32c_append(0, format!("{token} {used}").as_bytes())))
}

/// Checks that the cluster keeps its objects in its database. The first broker decides that.
pub(super) async fn check_no_bucket(meta: &dyn Meta) -> Result<(), JoinError> {
    match meta.bucket_token(NO_BUCKET_TOKEN).await? {
        (token, _) if token != NO_BUCKET_TOKEN => Err(JoinError::NeedsBucket),
        (_, false) => Ok(meta.confirm_bucket().await?),
        (_, true) => Ok(()),
    }
}
