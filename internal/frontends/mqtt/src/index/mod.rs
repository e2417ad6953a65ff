//! A temporary database with the state that must not cost memory: retained messages, parked sessions, and the records that
//! match the filters of those sessions.
//!
//! The index is never the truth. Its file has no name and is never synced, and each start builds it again from the journal.
//!
//! | module | contents |
//! |---|---|
//! | `database` | the file, and its transactions |
//! | `state` | retained messages and matches, and which of them the journal has yet to save |
//! | `scan` | finds the retained messages for a filter |
//! | `sessions` | parked sessions |

mod database;
mod scan;
mod sessions;
mod state;

use std::{cell::Cell, io, sync::Arc};

use ottla_engine::Broker;
use thiserror::Error;
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    task::spawn_blocking,
};

pub(crate) use self::{
    database::{Database, Summary},
    scan::{ALL_TOPICS, ScanLimits, ScanPage},
    sessions::ParkedSession,
    state::Row,
};

/// The reasons why the index cannot be used.
#[derive(Debug, Error)]
pub(crate) enum IndexError {
    #[error("its temporary index cannot be used: {0}")]
    Database(#[from] rusqlite::Error),
    #[error("its temporary index cannot be used: {0}")]
    System(#[from] io::Error),
}

/// The network thread's handle on the database.
#[derive(Default)]
pub(crate) struct Index {
    database: Arc<Mutex<Option<Database>>>,
    summary: Cell<Summary>,
}

/// Exclusive use of the index. Its holder can move state between hub and index without anybody seeing it in neither.
pub(crate) struct IndexGuard<'a> {
    index: &'a Index,
    /// A blocking thread has it while it works, even if the holder is dropped.
    database: Option<OwnedMutexGuard<Option<Database>>>,
}

impl Index {
    /// Checks that a database can be created. This blocks.
    pub(crate) fn check_directory(broker: &Arc<Broker>) -> Result<(), IndexError> {
        creator(broker)().map(drop)
    }

    pub(crate) async fn lock(&self) -> IndexGuard<'_> {
        IndexGuard { index: self, database: Some(self.database.clone().lock_owned().await) }
    }

    /// Its figures after the last work.
    pub(crate) fn summary(&self) -> Summary {
        self.summary.get()
    }
}

impl IndexGuard<'_> {
    /// Begins an empty database.
    pub(crate) async fn create(&mut self, broker: &Arc<Broker>) -> Result<(), IndexError> {
        let create = creator(broker);
        self.on_thread(move |database| {
            *database = None;
            *database = Some(create()?);
            Ok(())
        })
        .await
    }

    /// Does some work with the database, on another thread.
    pub(crate) async fn run<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Database) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, IndexError> {
        let (outcome, summary) = self
            .on_thread(move |database| {
                let database = database.as_mut().ok_or(io::Error::from(io::ErrorKind::NotFound))?;
                let outcome = database.delete_unparked().and_then(|()| work(database));
                Ok((outcome, database.summary()))
            })
            .await?;
        summary.into_iter().for_each(|summary| self.index.summary.set(summary));
        Ok(outcome?)
    }

    /// Notes that a session has returned to the hub. The next work deletes its rows first.
    pub(crate) fn note_unparked(&mut self, key: &str) {
        if let Some(Some(database)) = self.database.as_deref_mut() {
            database.unparked.push(key.into());
        }
    }

    async fn on_thread<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Option<Database>) -> Result<T, IndexError> + Send + 'static,
    ) -> Result<T, IndexError> {
        let mut database = self.database.take().ok_or(io::Error::from(io::ErrorKind::Interrupted))?;
        let done = spawn_blocking(move || (work(&mut database), database)).await.map_err(io::Error::from)?;
        self.database = Some(done.1);
        done.0
    }
}

/// A function that creates a database in the data directory, or else in the temporary one.
fn creator(broker: &Arc<Broker>) -> impl FnOnce() -> Result<Database, IndexError> + use<> {
    let dirs = broker.env().temporary_dirs();
    // Several brokers of one process can have the same seed.
    let process = std::process::id();
    let now = broker.clock().wall().0;
    let name = format!("ottla-mqtt-index-{process}-{:x}-{now:x}", Arc::as_ptr(broker).addr());
    move || {
        let none = Err(io::Error::from(io::ErrorKind::NotFound).into());
        dirs.iter().fold(none, |created, dir| created.or_else(|_| Database::create(&dir.join(&name))))
    }
}
