//! The state that all searches share, with the permits that limit how many run at a time.
//!
//! Followers, downloads and analyses can run for hours. They get only a part of the permits, so that short searches and lookups can
//! wait for one of the others.

use std::{sync::Arc, time::Duration};

use hyper::StatusCode;
use ottla_budget::Budget;
use ottla_engine::{Broker, settings::BrokerSettings};
use ottla_schema::{Options, SharedRegistry};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::{kept_batches::KeptBatches, reply::Error};

/// How long a search waits for a permit. A client that does not read loses its permit sooner.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) struct SearchPermits {
    all: Arc<Semaphore>,
    long: Arc<Semaphore>,
}

/// A search holds it until it ends.
pub(crate) struct SearchPermit {
    _among_all: OwnedSemaphorePermit,
    _among_long: Option<OwnedSemaphorePermit>,
}

impl SearchPermits {
    pub(crate) fn new(count: usize) -> Self {
        Self { all: Arc::new(Semaphore::new(count)), long: Arc::new(Semaphore::new(count / 4 * 3)) }
    }

    pub(crate) async fn take(&self, is_long: bool) -> Result<SearchPermit, Error> {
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
    pub(crate) fn are_taken(&self) -> bool {
        self.all.available_permits() == 0 || self.long.available_permits() == 0
    }
}

/// The registry of `schema.registry.url`, which all searches share.
#[derive(Clone)]
pub(crate) struct Schemas {
    pub(crate) registry: Result<Option<Arc<SharedRegistry>>, ottla_schema::Error>,
    pub(crate) json_bytes_max: usize,
    /// The limit for decoding one record, and for matching it.
    pub(crate) work_bytes_max: usize,
}

impl Schemas {
    pub(crate) fn new(settings: &BrokerSettings) -> Self {
        let url = settings.given("schema.registry.url");
        let registry = url.map(|url| SharedRegistry::new(&url.to_string(), Options::default())).transpose();
        Self {
            // No condition: only searches use this registry, and they show the error to their user.
            registry: registry.inspect_err(|error| tracing::warn!("schema.registry.url: {error}")),
            json_bytes_max: settings.memory.search_json,
            work_bytes_max: settings.memory.search_work,
        }
    }
}

/// The state that all searches share.
#[derive(Clone)]
pub(crate) struct Searches {
    pub(crate) permits: SearchPermits,
    /// Searches take turns, so that together they use one core and the buffers of one step.
    pub(crate) turn: Arc<Semaphore>,
    pub(crate) schemas: Schemas,
    pub(crate) large_lines: Budget,
    pub(crate) kept_batches: KeptBatches,
    pub(crate) broker: Arc<Broker>,
}

impl Searches {
    pub(crate) fn new(broker: &Arc<Broker>) -> Self {
        let settings = broker.settings();
        Self {
            permits: SearchPermits::new(settings.memory.searches),
            turn: Arc::new(Semaphore::new(1)),
            schemas: Schemas::new(&settings),
            large_lines: Budget::new(settings.memory.search_lines),
            kept_batches: KeptBatches::default(),
            broker: broker.clone(),
        }
    }

    /// Whether another search may have to wait for a permit, or for the memory of a large line.
    pub(crate) fn is_short(&self) -> bool {
        self.permits.are_taken() || self.large_lines.free() < self.broker.workers().record_bytes_max()
    }

    /// Waits until no step of a search runs.
    pub(crate) async fn idle(&self) {
        let _ = self.turn.acquire().await;
    }
}
