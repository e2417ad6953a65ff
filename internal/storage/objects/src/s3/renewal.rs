//! Keeps credentials in use while their renewal fails or hangs.
//!
//! `object_store` renews credentials a few minutes before they expire, and fails all requests until that succeeds. It does not
//! reveal when they expire. So the last ones stay in use, and the store decides whether they are still valid.

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use object_store::CredentialProvider;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::errors::failed;

/// The pause between two questions to the source. It answers most of them from its cache.
const PAUSE: Duration = Duration::from_millis(500);
const RENEWAL_MAX: Duration = Duration::from_secs(10);
/// How long the request that starts a renewal waits for it. After a long time without requests, the last credentials have expired.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// Fewer failures in a row are ordinary in a network.
const REPORTED_FAILURES: usize = 3;

type Provider<C> = Arc<dyn CredentialProvider<Credential = C>>;

/// The renewals of one store's credentials. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Renewals(Arc<Mutex<Attempts>>);

#[derive(Default)]
struct Attempts {
    next_at: Option<Instant>,
    /// How many have failed in a row, and the last error.
    failures: usize,
    error: String,
}

/// A provider that gives out the last credentials of its source.
struct Keeping<C> {
    source: Provider<C>,
    last: Arc<Mutex<Option<Arc<C>>>>,
    renewals: Renewals,
}

impl Renewals {
    /// Wraps the provider that `object_store` has chosen.
    pub(super) fn keep<C: Send + Sync + 'static>(&self, source: &Provider<C>) -> Provider<C> {
        Arc::new(Keeping { source: source.clone(), last: Arc::default(), renewals: self.clone() })
    }

    /// The last error, if renewals keep failing.
    pub(super) fn failure(&self) -> Option<String> {
        let attempts = self.0.lock();
        (attempts.failures >= REPORTED_FAILURES).then(|| attempts.error.clone())
    }

    /// Begins an attempt if one is due. Returns how long the caller should wait for it.
    fn begin(&self) -> Option<Duration> {
        let now = Instant::now();
        let mut attempts = self.0.lock();
        attempts.next_at.is_none_or(|at| at <= now).then(|| {
            attempts.next_at = Some(now + RENEWAL_MAX + PAUSE);
            if attempts.failures == 0 { WAIT_MAX } else { Duration::ZERO }
        })
    }

    fn end(&self, error: Option<String>) {
        let mut attempts = self.0.lock();
        let failures = if error.is_some() { attempts.failures + 1 } else { 0 };
        *attempts =
            Attempts { next_at: Some(Instant::now() + PAUSE), failures, error: error.unwrap_or_default() };
    }
}

#[async_trait]
impl<C: Send + Sync + 'static> CredentialProvider for Keeping<C> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        let known = self.last.lock().clone();
        let Some(known) = known else {
            let first = self.source.get_credential().await?;
            return Ok(self.last.lock().insert(first).clone());
        };
        let Some(wait) = self.renewals.begin() else { return Ok(known) };
        let source = self.source.clone();
        let last = self.last.clone();
        let renewals = self.renewals.clone();
        let renewal = tokio::spawn(async move {
            let renewed = match timeout(RENEWAL_MAX, source.get_credential()).await {
                Ok(result) => result.map_err(|error| failed(error).to_string()),
                Err(_) => Err(format!("no answer within {RENEWAL_MAX:?}")),
            };
            renewals.end(renewed.map(|new| *last.lock() = Some(new)).err());
        });
        let _ = timeout(wait, renewal).await;
        Ok(self.last.lock().clone().unwrap_or(known))
    }
}

impl<C> fmt::Debug for Keeping<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keeping").finish_non_exhaustive()
    }
}
