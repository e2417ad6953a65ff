//! The log. Its volume does not depend on what peers do.

use std::{
    collections::BTreeSet,
    mem::{Discriminant, discriminant},
    net::IpAddr,
    time::Duration,
};

use ottla_protocol::RequestHeader;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::{Error, shortened};

/// The minimum time between two warnings of one kind.
const INTERVAL: Duration = Duration::from_secs(30);
/// The log names this many old clients.
const OLD_CLIENTS_MAX: usize = 1000;

/// Remembers what the log has said.
#[derive(Default)]
pub(crate) struct Notices {
    /// For each kind of error: the time of the last warning, and how many were omitted since.
    warned: Mutex<Vec<(Discriminant<Error>, Instant, u64)>>,
    old_clients: Mutex<BTreeSet<String>>,
}

impl Notices {
    /// Logs an error, unless one of its kind was logged recently.
    pub(crate) fn warn(&self, client: Option<IpAddr>, error: &Error) {
        let client = client.map(tracing::field::display);
        match self.admit(error, Instant::now()) {
            Some(omitted) => tracing::warn!(client, omitted = (omitted > 0).then_some(omitted), "{error}"),
            None => tracing::debug!(client, "{error}"),
        }
    }

    /// Names a client that has sent a version which Kafka 4 refuses, once.
    pub(crate) fn old_client(&self, address: IpAddr, header: &RequestHeader) {
        let name = format!("{:?} at {address}", shortened(header.client_id.as_deref().unwrap_or_default()));
        let mut named = self.old_clients.lock();
        if named.len() < OLD_CLIENTS_MAX && named.insert(name.clone()) {
            let last = if named.len() == OLD_CLIENTS_MAX { "; the log names no further clients" } else { "" };
            drop(named);
            tracing::info!("old client {name} sends {} version {}{last}", header.api_key, header.api_version);
        }
    }

    /// If a warning is due, returns how many of its kind were omitted before it.
    fn admit(&self, error: &Error, now: Instant) -> Option<u64> {
        let mut warned = self.warned.lock();
        match warned.iter_mut().find(|(kind, ..)| *kind == discriminant(error)) {
            _ if matches!(error, Error::Ended) => None,
            Some((_, last, omitted)) if now < *last + INTERVAL => {
                *omitted += 1;
                None
            }
            Some((_, last, omitted)) => {
                *last = now;
                Some(std::mem::take(omitted))
            }
            None => {
                warned.push((discriminant(error), now, 0));
                Some(0)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_one_warning_per_interval() {
        let notices = Notices::default();
        let now = Instant::now();
        let errors = [Error::NoPort(1), Error::NoPort(2), Error::Slow, Error::NoPort(3), Error::Ended];
        assert_eq!(errors.map(|it| notices.admit(&it, now)), [Some(0), None, Some(0), None, None]);
        assert_eq!(notices.admit(&Error::NoPort(4), now + INTERVAL), Some(2));
    }
}
