//! The objects of a cluster without a bucket, in tables of its database.
//!
//! | module | contents |
//! |---|---|
//! | `pool` | their connections |
//! | `chunks` | their statements |
//! | `layout` | their tables, by expiry |
//! | `usage` | how much of each table is waste |
//! | `reclaim` | copies survivors, and truncates tables |
//! | `shrink` | frees space where a copy would not fit |
//! | `reserve` | the space that a full disk gets back |
//! | `moving` | [`Move`]: copies them into a bucket, and switches the cluster to it |

mod chunks;
pub(super) mod layout;
mod moving;
mod pool;
mod reclaim;
pub(super) mod reserve;
mod shrink;
mod usage;

use std::{fmt, ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use tokio_postgres::error::SqlState;

pub use self::moving::Move;
use self::pool::Pool;
use super::{
    Postgres,
    connection::{Columns, sql},
    primary,
    session::Session,
};
use crate::{
    membership::JoinError,
    meta::{Database, Lost},
    objects::{NO_BUCKET_TOKEN, ObjectError, Objects, Revision},
};

/// Reads have their own limit, so that consumers and producers do not wait for each other.
const WRITE_CONNECTIONS: usize = 3;
const READ_CONNECTIONS: usize = 2;
/// The lifetime of staged and imported objects.
const UNKNOWN_LIFETIME: Duration = Duration::from_secs(600);

/// [`Objects`] in the database, for the incarnation that has joined last.
pub struct Blobs {
    database: Postgres,
    writes: Pool,
    reads: Pool,
}

/// The reasons why a statement fails.
#[derive(Clone, Debug, thiserror::Error)]
enum Failure {
    #[error("{}", Lost::disk_full())]
    DiskFull,
    #[error(transparent)]
    Other(#[from] Lost),
}

impl Postgres {
    /// The store for the objects of a cluster without a bucket.
    pub fn blobs(&self) -> Blobs {
        let writes = Pool::new(WRITE_CONNECTIONS);
        Blobs { database: self.clone(), reads: writes.sibling(READ_CONNECTIONS), writes }
    }

    /// Whether the cluster on the server that was connected last has a bucket. `None` before its first broker.
    ///
    /// # Errors
    /// If the server does not answer.
    pub async fn has_bucket(&self) -> Result<Option<bool>, Lost> {
        Ok(fact(&*self.open_session()?, "bucket_token").await?.map(|token| token != NO_BUCKET_TOKEN))
    }

    /// Checks that at most one host takes writes. Without a bucket, no mark tells a new process which one is the former primary.
    ///
    /// # Errors
    /// If several do.
    pub async fn expect_one_primary(&self) -> Result<(), JoinError> {
        match self.servers() > 1 && primary::count(&self.0.target).await > 1 {
            true => Err(JoinError::SeveralPrimaries),
            false => Ok(()),
        }
    }

    /// See [`Database::keep_reserve`].
    pub(super) async fn tend_reserve(&self) -> Result<(), Lost> {
        match reserve::keep(&self.open_session()?).await {
            Ok(()) | Err(Failure::DiskFull) => Ok(()),
            Err(Failure::Other(lost)) => Err(lost),
        }
    }

    fn open_session(&self) -> Result<Arc<Session>, Lost> {
        let session = self.session().ok().filter(|session| session.ending.borrow().is_none());
        session.ok_or_else(|| Lost("there is no connection to the database".into()))
    }
}

impl Blobs {
    fn session(&self) -> Result<Arc<Session>, Failure> {
        Ok(self.database.open_session()?)
    }

    async fn store(
        &self,
        session: &Arc<Session>,
        key: &str,
        pieces: Vec<Bytes>,
        lifetime: Duration,
    ) -> Result<(), Failure> {
        if self.database.is_full() {
            return Err(Failure::DiskFull);
        }
        let key = key.to_owned();
        let own = session.clone();
        let len = pieces.iter().map(|it| it.len() as u64).sum();
        let stored = self
            .writes
            .call(session, len, move |it| Box::pin(chunks::store(it, own, key, pieces, lifetime)))
            .await;
        if matches!(stored, Err(Failure::DiskFull)) {
            self.database.0.set_full(true);
        }
        stored
    }
}

#[async_trait]
impl Objects for Blobs {
    fn is_database(&self) -> bool {
        true
    }

    /// Heartbeats already show whether the database answers. So this tries only a kind of call that has failed: behind
    /// a long queue, a test would take a busy database for a broken one.
    async fn test(&self, key: &str) -> Result<(), ObjectError> {
        if self.database.is_full() {
            return Err(Failure::DiskFull.into());
        }
        let Ok(session) = self.session() else { return Ok(()) };
        if self.writes.has_failed() {
            self.store(&session, key, vec!["test".into()], Duration::MAX).await?;
        }
        if self.reads.has_failed() {
            self.list(key, None).await?;
        }
        Ok(())
    }

    async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), ObjectError> {
        self.put_expiring(key, pieces, UNKNOWN_LIFETIME).await
    }

    async fn put_expiring(
        &self,
        key: &str,
        pieces: Vec<Bytes>,
        lifetime: Duration,
    ) -> Result<(), ObjectError> {
        let session = self.session()?;
        Ok(self.store(&session, key, pieces, lifetime).await?)
    }

    async fn reclaim(&self) -> Result<Duration, ObjectError> {
        let session = self.session()?;
        let me = session.incarnation;
        let is_full = self.database.is_full();
        let bytes = reclaim::ROUND_BYTES;
        Ok(self.writes.call(&session, bytes, move |it| Box::pin(reclaim::round(it, me, is_full))).await?)
    }

    async fn tidy(&self) -> Result<(), ObjectError> {
        let session = self.session()?;
        let pool = Pool::new(1);
        let me = session.incarnation;
        Ok(pool.call(&session, shrink::CALL_BYTES, move |it| Box::pin(shrink::tidy(it, me))).await?)
    }

    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let session = self.session()?;
        let own = key.to_owned();
        let len = range.end.saturating_sub(range.start);
        let found = self.reads.call(&session, len, move |it| Box::pin(chunks::read(it, own, range))).await?;
        found.ok_or_else(|| ObjectError::Missing(key.into()))
    }

    async fn revision(&self, _: &str) -> Result<Option<Revision>, ObjectError> {
        Err(no_mark())
    }

    async fn replace(&self, _: &str, _: Bytes, _: Option<&Revision>) -> Result<bool, ObjectError> {
        Err(no_mark())
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), ObjectError> {
        let session = self.session()?;
        loop {
            let me = session.incarnation;
            let keys = keys.clone();
            let bytes = chunks::DELETED_BYTES;
            if !self
                .writes
                .call(&session, bytes, move |it| Box::pin(chunks::delete_some(it, me, keys)))
                .await?
            {
                return Ok(());
            }
        }
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<String>, ObjectError> {
        let session = self.session()?;
        let prefix = prefix.to_owned();
        let after = after.unwrap_or_default().to_owned();
        Ok(self.reads.call(&session, 0, move |it| Box::pin(chunks::list(it, prefix, after))).await?)
    }
}

impl fmt::Debug for Blobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Blobs({})", self.database)
    }
}

impl From<tokio_postgres::Error> for Failure {
    fn from(error: tokio_postgres::Error) -> Self {
        if error.code() == Some(&SqlState::DISK_FULL) { Self::DiskFull } else { Self::Other(error.into()) }
    }
}

impl From<Failure> for ObjectError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure.to_string().into())
    }
}

/// A mark in the database would be copied with it, and so could not tell its copies apart.
fn no_mark() -> ObjectError {
    ObjectError::Failed("a cluster without a bucket has no mark".into())
}

async fn fact(session: &Session, name: &'static str) -> Result<Option<String>, Lost> {
    Ok(session
        .read(sql!("SELECT value FROM fact WHERE name = $1", name))
        .await?
        .first()
        .map(|row| row.text(0)))
}
