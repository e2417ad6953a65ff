//! The object `owner`, which keeps a copy of the database away from the bucket while the original's brokers are stopped.
//!
//! The mark cannot do that, because a copy looks like a standby after a failover. But brokers reach a standby at a known address,
//! and it lacks only recent commits. So the object lists the database's addresses, and a commit that is some minutes old.

use std::{convert::Infallible, time::Duration};

use ottla_storage::BucketCall;
use tokio::time::sleep;

use super::{error::JoinError, token};
use crate::{
    bucket::Bucket,
    identity,
    incarnation::Incarnation,
    mark::{self, INTERVAL, Mark, Standing},
    membership::Member,
    meta::{Database, Lost, Meta},
    objects::{IncarnationId, ObjectError, Revision},
};

const KEY: &str = "owner";
/// A database that is further behind may count as a backup, and one that is twice as far behind always does.
const STANDBY_LAG_MAX: Duration = Duration::from_secs(300);
/// Beyond this size, the object drops its oldest addresses.
const ADDRESS_BYTES_MAX: usize = 3000;
const ATTEMPTS: usize = 5;

#[derive(Clone, Default, PartialEq)]
struct Owner {
    /// The newest is last.
    addresses: Vec<String>,
    /// See [`Meta::instance`]. It lets a broker use a new address for the same running server.
    instance: Option<String>,
    old_commit: Option<(IncarnationId, i64)>,
}

/// The reason why a broker writes the object.
#[derive(Clone, Copy)]
pub(super) enum Note {
    Membership,
    /// The operator has given the bucket to this database, so the former one needs permission from now on.
    Takeover,
    OldCommit(IncarnationId, i64),
}

/// Whether a broker on this database would first have to take the bucket over, or waits for the confirmation of that.
pub(crate) async fn needs_takeover(
    bucket: &Bucket,
    mark: &Mark,
    database: &dyn Database,
    meta: &dyn Meta,
) -> Result<bool, JoinError> {
    Ok(mark.standing(meta).await? != Standing::Current
        || objection(bucket, database, meta, false).await?.is_some()
        || identity::is_foreign(meta).await?)
}

/// Whether tables without an [identity](crate::identity) are those that the former release has used, or their standby. Ask before
/// [`note`] replaces the evidence.
pub(super) async fn is_original(bucket: &Bucket, meta: &dyn Meta) -> Result<bool, JoinError> {
    let noted = read(bucket).await?.and_then(|it| Owner::parse(&it.bytes).instance);
    let tables = |instance: &str| instance.split_once(' ').map(|(_, tables)| tables.to_owned());
    Ok(match noted.zip(meta.instance().await?) {
        Some((noted, current)) => tables(&noted) == tables(&current),
        // An old bucket names no tables. A running broker deletes objects in any case.
        None => meta.roster().await?.brokers.iter().any(|row| row.is_connected),
    })
}

/// Why this database needs the operator's permission to use the bucket, if it does.
pub(super) async fn objection(
    bucket: &Bucket,
    database: &dyn Database,
    meta: &dyn Meta,
    is_outdated: bool,
) -> Result<Option<String>, JoinError> {
    // An old bucket has no such object.
    let Some(revision) = read(bucket).await? else {
        return Ok(is_outdated.then(|| "it lacks the cluster's latest commits".into()));
    };
    let owner = Owner::parse(&revision.bytes);
    let is_known = database.addresses().iter().any(|it| owner.addresses.contains(it))
        || (owner.instance.is_some() && owner.instance == meta.instance().await?);
    Ok(match (owner.addresses.last(), owner.old_commit) {
        (Some(address), _) if !is_known => Some(format!("the bucket belongs to {address}")),
        (_, Some((incarnation, number))) if is_outdated && meta.commits(incarnation).await? < number => {
            Some(format!("it is more than {} minutes older than the bucket", STANDBY_LAG_MAX.as_secs() / 60))
        }
        _ => None,
    })
}

/// Stores how this broker reaches its database. The caller has checked that the database may use the bucket.
pub(super) async fn note(
    member: &Member,
    meta: &dyn Meta,
    note: Note,
) -> Result<Result<(), ObjectError>, Lost> {
    let instance = meta.instance().await?;
    let write = async {
        for _ in 0..ATTEMPTS {
            // Brokers may delete old versions only of the mark.
            let seen = read(&member.bucket).await?.map(|it| Revision { version: None, ..it });
            let old = seen.as_ref().map(|it| Owner::parse(&it.bytes)).unwrap_or_default();
            let mut new = match note {
                Note::Membership => old.clone(),
                Note::Takeover => Owner::default(),
                Note::OldCommit(id, number) => Owner { old_commit: Some((id, number)), ..old.clone() },
            };
            new.add(member.database.addresses());
            new.instance.clone_from(&instance);
            let replace = || member.bucket.objects.replace(KEY, new.to_text().into(), seen.as_ref());
            if new == old || member.bucket.call(BucketCall::Mark, 0, ATTEMPTS, replace).await? {
                break;
            }
        }
        Ok(())
    };
    Ok(write.await)
}

/// Keeps the object and the token up to date. The broker that renews the mark also renews the old commit, so neither object ages.
pub(super) async fn keep(member: &Member, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    if member.bucket.is_database() {
        return std::future::pending().await;
    }
    let mut next = Note::Membership;
    loop {
        sleep(INTERVAL).await;
        let Some((writer, number)) =
            mark::read_own(&member.bucket, incarnation).await?.as_ref().and_then(Mark::commit)
        else {
            continue;
        };
        let due = if writer == incarnation.id { next } else { Note::Membership };
        let _tried_again_later = note(member, &*incarnation.meta, due).await?;
        let _tried_again_later = token::renew(member, &*incarnation.meta, writer == incarnation.id).await?;
        next = Note::OldCommit(writer, number);
        sleep(STANDBY_LAG_MAX).await;
    }
}

async fn read(bucket: &Bucket) -> Result<Option<Revision>, ObjectError> {
    bucket.call(BucketCall::Get, 0, ATTEMPTS, || bucket.objects.revision(KEY)).await
}

impl Owner {
    fn parse(bytes: &[u8]) -> Self {
        let text = String::from_utf8_lossy(bytes);
        let values = |name: &'static str| text.lines().filter_map(move |line| line.strip_prefix(name));
        Self {
            addresses: values("address ").map(String::from).collect(),
            instance: values("instance ").next().map(String::from),
            old_commit: values("commit ").find_map(|it| mark::parse(it.as_bytes())),
        }
    }

    fn to_text(&self) -> String {
        let addresses = self.addresses.iter().map(|it| format!("address {it}\n"));
        let instance = self.instance.as_ref().map(|it| format!("instance {it}\n"));
        let commit = self.old_commit.map(|(id, number)| format!("commit {}", mark::to_text(id, number)));
        addresses.chain(instance).chain(commit).collect()
    }

    fn add(&mut self, mut addresses: Vec<String>) {
        addresses.retain(|it| !self.addresses.contains(it));
        self.addresses.extend(addresses);
        while self.to_text().len() > ADDRESS_BYTES_MAX && !self.addresses.is_empty() {
            self.addresses.remove(0);
        }
    }
}
