//! The mark: a small object that tells which copy of the database the bucket belongs to.
//!
//! A copy has the same token as its original, and so has a former primary. But they lack later commits. So one broker makes a
//! commit every few seconds, and then writes its incarnation and the number of that commit into the bucket. A database *has* the mark if
//! it has that commit.
//!
//! Invariant: a broker deletes objects only after it has read a mark that its database has. Any other mark ends its incarnation.
//! A cluster without a bucket needs no mark, because each copy of its database has its own objects. Each of its brokers
//! makes such commits, and remembers the last one instead.

use std::{convert::Infallible, time::Duration};

use ottla_storage::BucketCall;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    bucket::Bucket,
    incarnation::Incarnation,
    meta::{Database, Lost, Meta, Roster},
    objects::{IncarnationId, ObjectError, Revision},
};

const KEY: &str = "mark";
/// How often each broker reads the mark, and one renews it.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
/// How often a broker reads the mark while it waits for a change.
pub(crate) const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// The mark as it was read. An old bucket may have none.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Mark(Option<Revision>);

/// The result of comparing a database with the mark.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Standing {
    /// It has the mark, or there is none.
    Current,
    /// It has earlier commits of the mark's incarnation.
    Behind,
    /// It has nothing of that incarnation.
    Unaware,
}

pub(crate) fn to_text(incarnation: IncarnationId, number: i64) -> String {
    format!("{:016x} {number}\n", incarnation.0)
}

pub(crate) fn parse(bytes: &[u8]) -> Option<(IncarnationId, i64)> {
    let (incarnation, number) = str::from_utf8(bytes).ok()?.trim_end().split_once(' ')?;
    Some((IncarnationId(i64::from_str_radix(incarnation, 16).ok()?), number.parse().ok()?))
}

impl Mark {
    pub(crate) async fn read(bucket: &Bucket, attempts: usize) -> Result<Self, ObjectError> {
        bucket.call(BucketCall::Get, 0, attempts, || bucket.objects.revision(KEY)).await.map(Self)
    }

    /// The incarnation and the number of its commit. Unreadable bytes count as the commit of an unknown incarnation.
    pub(crate) fn commit(&self) -> Option<(IncarnationId, i64)> {
        self.0.as_ref().map(|revision| parse(&revision.bytes).unwrap_or((IncarnationId(-1), i64::MAX)))
    }

    /// The code with which the operator permits a takeover. The takeover changes the mark, so a forgotten code permits no other.
    pub(crate) fn takeover_code(&self) -> String {
        self.commit()
            .map_or("none".into(), |(incarnation, number)| format!("{:016x}-{number}", incarnation.0))
    }

    /// Whether a broker has written it.
    pub(crate) fn exists(&self) -> bool {
        self.0.is_some()
    }

    pub(crate) async fn standing(&self, meta: &dyn Meta) -> Result<Standing, Lost> {
        let Some((incarnation, number)) = self.commit() else { return Ok(Standing::Current) };
        Ok(match meta.commits(incarnation).await? {
            commits if commits >= number => Standing::Current,
            0 => Standing::Unaware,
            _ => Standing::Behind,
        })
    }

    /// Whether a living member of this roster has written it.
    pub(crate) fn is_kept_by(&self, roster: &Roster) -> bool {
        self.commit().is_some_and(|(incarnation, _)| {
            roster.brokers.iter().any(|row| row.incarnation == incarnation && row.is_connected)
        })
    }

    /// Waits for this long. Returns at once when the bucket has another mark.
    pub(crate) async fn await_change(
        &self,
        bucket: &Bucket,
        time: Duration,
    ) -> Result<Option<Self>, ObjectError> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            sleep(WATCH_INTERVAL).await;
            let now = Self::read(bucket, 5).await?;
            if now.commit() != self.commit() {
                return Ok(Some(now));
            }
        }
        Ok(None)
    }

    /// Replaces it with a new commit of this incarnation, unless it has changed. The inner result tells whether it was replaced.
    pub(crate) async fn renew(
        &self,
        bucket: &Bucket,
        incarnation: &Incarnation,
    ) -> Result<Result<bool, ObjectError>, Lost> {
        let (number, _) = incarnation.commit(&[]).await?;
        let text = to_text(incarnation.id, number);
        let replace = || bucket.objects.replace(KEY, text.clone().into(), self.0.as_ref());
        Ok(bucket.call(BucketCall::Mark, 0, 2, replace).await)
    }
}

/// Reads the mark, and ends the incarnation if its database lacks it, or if the broker lacks a key. `None` if no bucket answers.
pub(crate) async fn read_own(bucket: &Bucket, incarnation: &Incarnation) -> Result<Option<Mark>, Lost> {
    if bucket.is_database() {
        return Ok(None);
    }
    let mark = match Mark::read(bucket, 1).await {
        Ok(mark) => mark,
        Err(ObjectError::Key(why)) => return Err(Lost(why)),
        Err(_) => return Ok(None),
    };
    match mark.standing(&*incarnation.meta).await? {
        Standing::Current => Ok(Some(mark)),
        _ => Err(Lost("the bucket has the mark of another copy of its database".into())),
    }
}

/// Operators make a database read-only before they switch to a copy. An empty commit would make that copy look outdated.
pub(crate) fn may_commit(database: &dyn Database) -> bool {
    !database.is_read_only()
}

/// Whether the bucket confirms that it belongs to this incarnation's database.
pub(crate) async fn is_confirmed(bucket: &Bucket, incarnation: &Incarnation) -> Result<bool, Lost> {
    Ok(bucket.is_database() || read_own(bucket, incarnation).await?.is_some_and(|mark| mark.exists()))
}

/// Renews the mark for the last time. A later start then recognises each copy that was made while this broker ran.
pub(crate) async fn leave(
    bucket: &Bucket,
    database: &dyn Database,
    incarnation: &Incarnation,
) -> Result<(), Lost> {
    match read_own(bucket, incarnation).await?.filter(|_| may_commit(database)) {
        Some(mark) => mark.renew(bucket, incarnation).await.map(drop),
        None => Ok(()),
    }
}

/// Watches the mark. Renews it if this incarnation wrote it last, or if nobody else does.
pub(crate) async fn keep(
    bucket: &Bucket,
    database: &dyn Database,
    incarnation: &Incarnation,
) -> Result<Infallible, Lost> {
    let mut last = None;
    let mut unchanged = 0;
    let mut due = Instant::now() + INTERVAL;
    loop {
        sleep_until(due).await;
        due = Instant::now() + INTERVAL;
        if bucket.is_database() && may_commit(database) {
            incarnation.commit(&[]).await?;
        }
        let Some(mark) = read_own(bucket, incarnation).await?.filter(|_| may_commit(database)) else {
            continue;
        };
        unchanged = if mark.commit() == last { unchanged + 1 } else { 0 };
        last = mark.commit();
        let is_own = last.is_some_and(|(writer, _)| writer == incarnation.id);
        if is_own || unchanged >= 2 || !mark.is_kept_by(&incarnation.roster.borrow()) {
            let _tried_again_soon = mark.renew(bucket, incarnation).await?;
        }
    }
}
