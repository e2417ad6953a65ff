//! Limits how many searches run at a time.
//!
//! Followers, downloads and analyses can run for hours. They get only a part of the places, so that short searches and lookups can
//! wait for one of the others.

use std::{sync::Arc, time::Duration};

use hyper::StatusCode;
use ottla_storage::Budget;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::reply::Error;

/// There is a place for this much of the memory for responses, within these bounds.
const BYTES_PER_PLACE: usize = 1 << 20;
const PLACES: (usize, usize) = (64, 1024);
/// How long a search waits for a place. A client that does not read loses its place sooner.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(super) struct Places {
    all: Arc<Semaphore>,
    long: Arc<Semaphore>,
}

/// A search holds it until it ends.
pub(super) struct Place {
    _among_all: OwnedSemaphorePermit,
    _among_long: Option<OwnedSemaphorePermit>,
}

impl Places {
    pub(super) fn new(memory: &Budget) -> Self {
        let count = (memory.total() / BYTES_PER_PLACE).clamp(PLACES.0, PLACES.1);
        Self { all: Arc::new(Semaphore::new(count)), long: Arc::new(Semaphore::new(count / 4 * 3)) }
    }

    pub(super) async fn take(&self, is_long: bool) -> Result<Place, Error> {
        let refusal = |what: &str| {
            Error::new(
                StatusCode::TOO_MANY_REQUESTS,
                format!("too many {what} are running; stop one, or try again later"),
            )
        };
        let among_long = is_long.then(|| self.long.clone().try_acquire_owned()).transpose();
        let among_long = among_long.map_err(|_| refusal("followers, downloads and analyses"))?;
        let among_all = timeout(PATIENCE, self.all.clone().acquire_owned()).await.ok().and_then(Result::ok);
        Ok(Place { _among_all: among_all.ok_or_else(|| refusal("searches"))?, _among_long: among_long })
    }

    /// Whether a further search could not start now.
    pub(super) fn are_taken(&self) -> bool {
        self.all.available_permits() == 0 || self.long.available_permits() == 0
    }
}
