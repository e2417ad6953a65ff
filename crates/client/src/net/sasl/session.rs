//! A SASL session with an end, and its renewal (KIP-368).
//!
//! A broker checks the session only when it reads a request, and accepts a renewal even after the end. So a
//! connection renews before its next request. It does nothing while it is idle or waits for a response.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};

use super::Authenticator;
use crate::{
    error::{Error, ErrorKind},
    net::{connection::ConnectionSettings, versions::Versions, wire::Wire},
};

/// Kafka refuses a renewal that follows another sooner than this.
const RENEWALS_APART: Duration = Duration::from_secs(1);

/// A session with an end.
pub(in crate::net) struct Session {
    /// From this time on, requests wait for a renewal.
    pub(in crate::net) renew_at: Instant,
    ends_at: Instant,
    /// The earliest time at which the broker accepts a renewal.
    not_before: Instant,
}

impl Session {
    pub(in crate::net) fn until(ends_at: Instant, settings: &ConnectionSettings) -> Self {
        let now = Instant::now();
        let left = ends_at.saturating_duration_since(now);
        // The broker may read a request only after it has answered the earlier ones.
        let margin = (left / 5).max(settings.request_timeout).min(left / 2);
        Self { renew_at: ends_at - margin, ends_at, not_before: now }
    }

    /// Renews the session on a connection without pending requests. `None` if the new one has no end.
    pub(in crate::net) async fn renew(
        self,
        sasl: &Authenticator,
        wire: &mut Wire,
        versions: &Versions,
        settings: &ConnectionSettings,
    ) -> Result<Option<Self>, Error> {
        let late = |who| Error::new(ErrorKind::Retriable, format!("{who} did not answer in time"));
        sleep_until(self.not_before).await;
        let credentials = timeout(settings.connect_timeout, sasl.credentials()).await;
        let credentials = match credentials.unwrap_or_else(|_| Err(late("the callback for credentials"))) {
            Ok(credentials) => credentials,
            // The old session bridges a short outage of the identity provider.
            Err(error) if Instant::now() + RENEWALS_APART < self.ends_at => {
                tracing::debug!(%error, "the session will be renewed later");
                return Ok(Some(Self::until(self.ends_at, settings)));
            }
            Err(error) => return Err(error),
        };
        let renewed = timeout(settings.request_timeout, sasl.authenticate(wire, versions, credentials)).await;
        let ends_at = renewed.map_err(|_| late("the broker"))??;
        let not_before = Instant::now() + RENEWALS_APART;
        Ok(ends_at.map(|ends_at| Self { not_before, ..Self::until(ends_at, settings) }))
    }
}
