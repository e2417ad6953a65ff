//! The object `access`, which keeps a restored database from bringing revoked access back.
//!
//! It lists the users and ACLs, and names a commit that has followed them. A database that lacks this commit is older than the
//! list, so it loses all access that the list lacks. A cluster without a bucket has no such object.
//!
//! Invariants:
//! - A broker replaces the object only if its database has the mark, and has the object's commit or has applied its revocations.
//! - A writer reads the object before the rows, and replaces it conditionally. So older rows never replace newer ones.

use std::{convert::Infallible, mem, time::Duration};

use bytes::Bytes;
use ottla_storage::{BackupError, BucketCall, StateStoreError};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, timeout},
};

use super::{error::JoinError, revocations};
use crate::{
    bucket::Bucket,
    format::access::{AccessBody, AccessHead, PasswordId},
    incarnation::Incarnation,
    mark,
    membership::Member,
    meta::{Lost, Meta},
    objects::{ObjectError, Revision, remains},
};

const KEY: &str = "access";
const ATTEMPTS: usize = 5;
/// How long a revocation waits for the bucket.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// An unchanged object is written again after this time. Otherwise the bucket could expire it, and the database forget its commit.
const RENEW_AFTER: Duration = Duration::from_hours(1);

/// The callers that wait until the bucket has their revocations.
#[derive(Default)]
pub(crate) struct AccessWaiters {
    answers: Mutex<Vec<oneshot::Sender<Result<(), BackupError>>>>,
    added: Notify,
}

/// Waits until the bucket has all earlier changes of users and ACLs. After a failure, [`keep`] goes on trying.
pub(crate) async fn back_up_access(member: &Member) -> Result<(), BackupError> {
    if member.bucket.is_database() {
        return Ok(());
    }
    let (answer, answered) = oneshot::channel();
    {
        let mut answers = member.access_waiters.answers.lock();
        answers.retain(|it| !it.is_closed());
        answers.push(answer);
    }
    member.access_waiters.added.notify_one();
    let why = match timeout(WAIT_MAX, member.bucket.unless_failing(answered)).await {
        Ok(Some(Ok(result))) => return result,
        Ok(Some(Err(_))) => "this broker has lost its connection to the cluster's database".to_owned(),
        Ok(None) => "cannot use the cluster's bucket".to_owned(),
        Err(_) => format!("the cluster's bucket has not stored the change within {} s", WAIT_MAX.as_secs()),
    };
    Err(BackupError(why.into()))
}

/// Applies the revocations before a takeover, so that an unreadable object stops it.
pub(super) async fn apply_before_takeover(member: &Member, meta: &dyn Meta) -> Result<(), JoinError> {
    let Some(seen) = read(&member.bucket).await? else { return Ok(()) };
    let head = AccessHead::decode(&seen.bytes).map_err(JoinError::UnreadableAccess)?;
    if lacks(meta, head).await? {
        apply(member, meta, head).await?;
    }
    Ok(())
}

/// Replaces an object that is newer than the database, before this broker serves clients. Otherwise the next broker would apply it
/// again, and remove the users that were added meanwhile.
pub(super) async fn catch_up(member: &Member, incarnation: &Incarnation) -> Result<(), JoinError> {
    let head = read(&member.bucket).await?.and_then(|it| AccessHead::decode(&it.bytes).ok());
    match head {
        Some(head) if lacks(&*incarnation.meta, head).await? => write(member, incarnation).await,
        _ => Ok(()),
    }
}

/// Writes the object for waiting callers. The owner of the first shard also writes it after each other change.
pub(super) async fn keep(member: &Member, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    if member.bucket.is_database() {
        return std::future::pending().await;
    }
    let mut written = None::<(u64, Instant)>;
    loop {
        let _ = timeout(mark::INTERVAL, member.access_waiters.added.notified()).await;
        let answers = mem::take(&mut *member.access_waiters.answers.lock());
        let version = incarnation.roster.borrow().versions.security;
        let is_due = version > 0
            && written.is_none_or(|(last, at)| last != version || at.elapsed() >= RENEW_AFTER)
            && mark::may_commit(&*member.database)
            && member.state.read().is_keeper();
        if answers.is_empty() && !is_due {
            continue;
        }
        let result = match write(member, incarnation).await {
            Ok(()) => {
                written = Some((version, Instant::now()));
                Ok(())
            }
            Err(JoinError::Database(lost)) => return Err(lost),
            Err(error) => Err(BackupError(error.to_string().into())),
        };
        for answer in answers {
            let _ = answer.send(result.clone());
        }
    }
}

/// Replaces the object with the present rows.
async fn write(member: &Member, incarnation: &Incarnation) -> Result<(), JoinError> {
    let bucket = &*member.bucket;
    let meta = &*incarnation.meta;
    let needed = meta.versions().await?.security;
    for attempt in 0..ATTEMPTS {
        let seen = read(bucket).await?;
        if mark::read_own(bucket, incarnation).await?.is_none() {
            return Err(ObjectError::Failed("the object `mark` cannot be read".into()).into());
        }
        if let Some(head) = seen.as_ref().and_then(|it| AccessHead::decode(&it.bytes).ok()) {
            if lacks(meta, head).await? {
                apply(member, meta, head).await?;
            } else if attempt > 0 && head.version >= needed {
                // Another broker was first, and has stored the same changes.
                return Ok(());
            }
        }
        let object = describe(member, incarnation).await?;
        let replace = || bucket.objects.replace(KEY, object.clone(), seen.as_ref());
        if bucket.call(BucketCall::Mark, object.len(), ATTEMPTS, replace).await? {
            return Ok(());
        }
    }
    Err(keeps_changing())
}

/// The object for the present rows.
async fn describe(member: &Member, incarnation: &Incarnation) -> Result<Bytes, Lost> {
    let version = incarnation.meta.versions().await?.security;
    let rows = member.stores.load_security().await.map_err(lost)?;
    let mark = member.stores.access_mark().await.map_err(lost)?;
    let passwords = rows.users.iter().map(PasswordId::of).collect();
    let body = AccessBody { passwords, acls: rows.acls, mark }.encode();
    let (commit, _) = incarnation.commit(&[]).await?;
    let head = AccessHead { incarnation: incarnation.id, commit, version, body_bytes: body.len() as u32 };
    Ok([head.encode(), body].concat().into())
}

/// Applies the revocations of the object, whose head was `head` a moment ago.
async fn apply(member: &Member, meta: &dyn Meta, mut head: AccessHead) -> Result<(), JoinError> {
    let bucket = &*member.bucket;
    // The rows come first. Another broker replaces the object before it lets clients add users.
    let rows = member.stores.load_security().await.map_err(lost)?;
    for _ in 0..ATTEMPTS {
        let bytes = AccessHead::BYTES + head.body_bytes as usize;
        let get = || bucket.objects.get(KEY, 0..bytes as u64);
        let object = bucket.call(BucketCall::Get, bytes, ATTEMPTS, get).await.or_else(remains)?;
        let current = AccessHead::decode(&object).map_err(JoinError::UnreadableAccess)?;
        if current == head {
            let later = AccessBody::decode(&object).map_err(JoinError::UnreadableAccess)?;
            return Ok(revocations::apply(&*member.stores, meta, &rows, later).await.map_err(lost)?);
        }
        if !lacks(meta, current).await? {
            return Ok(());
        }
        head = current;
    }
    Err(keeps_changing())
}

/// Whether the database lacks the commit of this head.
async fn lacks(meta: &dyn Meta, head: AccessHead) -> Result<bool, Lost> {
    Ok(meta.commits(head.incarnation).await? < head.commit)
}

/// Reads the beginning of the object. `None` until the cluster has had users or ACLs.
async fn read(bucket: &Bucket) -> Result<Option<Revision>, ObjectError> {
    let seen = bucket.call(BucketCall::Get, 0, ATTEMPTS, || bucket.objects.revision(KEY)).await?;
    // Brokers may delete old versions only of the mark.
    Ok(seen.map(|it| Revision { version: None, ..it }))
}

fn keeps_changing() -> JoinError {
    ObjectError::Failed("other brokers keep replacing the object `access`".into()).into()
}

fn lost(error: StateStoreError) -> Lost {
    Lost(error.to_string().into())
}
