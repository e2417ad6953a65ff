//! Verifies which broker answers at an address, for doctor and for the check of a move. No question needs a login.
//!
//! A load balancer can choose another broker for each connection, so one right answer proves little.

use std::{net::SocketAddr, time::Duration};

use ottla_client::{
    Error,
    link::{Links, look_up},
};
use tokio::time::timeout;

use crate::{
    context::Context,
    failure::{self, Failure, Result},
    own_broker::OwnBroker,
};

/// How often an address is asked. A balancer that picks one of two brokers at random passes 1 of 256 checks.
const CONNECTIONS: usize = 8;

/// The broker at an address. The variants are ordered by how much they tell.
#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Identity {
    /// A question has failed, for this reason.
    Unanswered(String),
    /// The broker is too old to tell.
    Untold,
    /// Every connection has reached the expected broker.
    Expected,
    /// At least one connection has reached another broker.
    Other,
}

impl Identity {
    /// Whether `address` leads to the process of a single broker on this machine.
    pub async fn of_own_broker(own: OwnBroker, address: &str, time_limit: Duration) -> Self {
        let compared = Self::compare_processes(own, address, time_limit).await;
        compared.unwrap_or_else(|failure| Self::Unanswered(failure.message))
    }

    /// Asks on several connections, one after the other. `is_expected` returns `None` if the broker does not tell.
    pub(super) async fn ask<F>(time_limit: Duration, is_expected: impl Fn() -> F) -> Self
    where
        F: Future<Output = Result<Option<bool>, Error>>,
    {
        for _ in 0..CONNECTIONS {
            match timeout(time_limit, is_expected()).await {
                Ok(Ok(Some(true))) => {}
                Ok(Ok(Some(false))) => return Self::Other,
                Ok(Ok(None)) => return Self::Untold,
                Ok(Err(error)) => return Self::Unanswered(failure::in_words(&error)),
                Err(_) => return Self::Unanswered(format!("it did not answer within {time_limit:?}")),
            }
        }
        Self::Expected
    }

    async fn compare_processes(own: OwnBroker, address: &str, time_limit: Duration) -> Result<Self> {
        let seed = own.seed.clone();
        let inside = own.address;
        let links = &Links::new(&Context::of_own_broker(own).config(&[], &[])?)?;
        let late = |what: &str| Failure::other(format!("{what} did not answer within {time_limit:?}"));
        let expected = timeout(time_limit, links.process(&seed, inside)).await.map_err(|_| late(&seed))?;
        let expected = &expected.map_err(|error| Failure::other(failure::in_words(&error)))?;
        let ips = timeout(time_limit, look_up(address)).await.map_err(|_| late("the name server"))?;
        let ips: Vec<SocketAddr> = ips.map_err(Failure::other)?;
        let mut found = Vec::new();
        for ip in ips {
            let is_expected = || async move {
                let process = links.process(address, ip).await?;
                Ok::<_, Error>((process.is_some() || expected.is_some()).then_some(process == *expected))
            };
            found.push(Self::ask(time_limit, is_expected).await);
        }
        found.into_iter().max().ok_or_else(|| Failure::other("the name has no IP address"))
    }
}
