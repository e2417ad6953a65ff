//! Limits how many searches run at a time.
//!
//! Followers, downloads and analyses can run for hours. They get only a part of the permits, so that short searches and lookups can
//! wait for one of the others.

use std::{sync::Arc, time::Duration};

use hyper::StatusCode;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::reply::Error;

/// How long a search waits for a permit. A client that does not read loses its permit sooner.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(super) struct SearchPermits {
    all: Arc<Semaphore>,
    long: Arc<Semaphore>,
}

/// A search holds it until it ends.
pub(super) struct SearchPermit {
    _among_all: OwnedSemaphorePermit,
    _among_long: Option<OwnedSemaphorePermit>,
}

impl SearchPermits {
    pub(super) fn new(count: usize) -> Self {
        Self { all: Arc::new(Semaphore::new(count)), long: Arc::new(Semaphore::new(count / 4 * 3)) }
    }

    pub(super) async fn take(&self, is_long: bool) -> Result<SearchPermit, Error> {
        let refusal = |what: &str| {
            Error::new(
                StatusCode::TOO_MANY_REQUESTS,
                format!("too many {what} are running; stop one, or try again later"),
            )
        };
        let among_long = is_long.then(|| self.long.clone().try_acquire_owned()).transpose();
        let among_long = among_long.map_err(|_| refusal("followers, downloads and analyses"))?;
        let among_all = timeout(PATIENCE, self.all.clone().acquire_owned()).await.ok().and_then(Result::ok);
        Ok(SearchPermit {
            _among_all: among_all.ok_or_else(|| refusal("searches"))?,
            _among_long: among_long,
        })
    }

    /// Whether a further search could not start now.
    pub(super) fn are_taken(&self) -> bool {
        self.all.available_permits() == 0 || self.long.available_permits() == 0
    }
}
