//! A client for a server: threads share it, and none of them waits long for the registry.

use std::{
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use crate::{
    Decoded, Error, Framed, Http, Options, ProtobufChoice, SchemaName, cache::Cache, fetched::Schema,
    http::now,
};

/// Nobody waits for a request that is older than this.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The pause after a failure of the registry.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Like [`Registry`](crate::Registry), but it fetches schemas in the background, one at a time. Known schemas stay usable
/// while the registry is down. Dropping it cancels the request and waits for its thread.
pub struct SharedRegistry(Arc<Fetcher>);

/// The part that the fetching thread shares.
struct Fetcher {
    http: Http,
    schemas: Mutex<Schemas>,
    fetched: Condvar,
}

#[derive(Default)]
struct Schemas {
    cache: Cache,
    fetching_since: Option<Instant>,
    /// The thread of the latest request.
    thread: Option<JoinHandle<()>>,
    /// Why and when the last request failed.
    failure: Option<(Error, Instant)>,
}

impl SharedRegistry {
    /// See [`Registry::new`](crate::Registry::new).
    ///
    /// # Errors
    /// The URL or an option cannot be used.
    pub fn new(url: &str, options: Options) -> Result<Arc<Self>, Error> {
        let fetcher =
            Fetcher { http: Http::new(url, options)?, schemas: Mutex::default(), fetched: Condvar::new() };
        Ok(Arc::new(Self(Arc::new(fetcher))))
    }

    /// Decodes a key or value to at most `bytes_max` of JSON. Returns `None` if the bytes seem to be an integer.
    /// Blocks for at most `patience`, and subtracts the time that it has waited.
    pub fn decode(
        &self,
        framed: Framed<'_>,
        choice: &ProtobufChoice,
        bytes_max: usize,
        patience: &mut Duration,
    ) -> Result<Option<Decoded>, Error> {
        let schema = match self.0.schema(framed.name, patience) {
            Err(error) if error.suggests_integer(framed) => return Ok(None),
            schema => schema?,
        };
        schema.decode(framed, choice, bytes_max).map(Some)
    }
}

impl Drop for SharedRegistry {
    fn drop(&mut self) {
        self.0.http.client.cancel();
        let thread = self.0.lock().thread.take();
        // A thread that panicked has already reported that.
        let _ = thread.map(JoinHandle::join);
    }
}

impl Fetcher {
    fn schema(self: &Arc<Self>, id: SchemaName, patience: &mut Duration) -> Result<Arc<Schema>, Error> {
        let mut schemas = self.lock();
        loop {
            let start = now();
            if let Some(known) = schemas.cache.known(id, start) {
                return known;
            }
            let is_paused = schemas.failure.as_ref().is_some_and(|(_, at)| start - *at < RETRY_PAUSE);
            if schemas.fetching_since.is_none() && !is_paused {
                let registry = self.clone();
                let spawned = thread::Builder::new().name("schema".into()).spawn(move || registry.fetch(id));
                schemas.thread =
                    Some(spawned.map_err(|error| self.http.error(&format!("cannot be asked: {error}")))?);
                schemas.fetching_since = Some(start);
            }
            let wait = schemas
                .fetching_since
                .map_or(Duration::ZERO, |since| since + WAIT_MAX - start)
                .min(*patience);
            if wait.is_zero() {
                let failure = schemas.failure.as_ref().map(|(error, _)| error.clone());
                return Err(failure.unwrap_or_else(|| self.http.error("has not answered yet; try again")));
            }
            schemas = self.fetched.wait_timeout(schemas, wait).unwrap_or_else(PoisonError::into_inner).0;
            *patience = patience.saturating_sub(now() - start);
        }
    }

    fn fetch(&self, id: SchemaName) {
        let fetched = Schema::fetch(&self.http, id);
        let mut schemas = self.lock();
        let error = schemas.cache.get(id, now(), || fetched).err();
        schemas.failure = error.filter(|it| !it.is_about_record()).map(|it| (it, now()));
        schemas.fetching_since = None;
        self.fetched.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, Schemas> {
        self.schemas.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
