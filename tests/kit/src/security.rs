//! A [`TestBroker`] with TLS or SASL, for tests of clients.

use std::{sync::Arc, time::Duration};

use ottla_kafka::{ListenerSecurity, SaslMechanism, TokenCheck, TokenUser};
use ottla_network::Tls;
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use rustls::ServerConfig;

use crate::{Setup, TestBroker};

/// The security of a broker. The default is none.
#[derive(Debug, Default)]
pub struct Security<'a> {
    /// TLS, from an [`Authority`](crate::Authority).
    pub tls: Option<Arc<ServerConfig>>,
    /// The names of the SASL mechanisms. OAUTHBEARER accepts tokens of the form `valid.USER`.
    pub mechanisms: &'a [&'a str],
    /// Users with their passwords.
    pub users: &'a [(&'a str, &'a str)],
    /// How long a session lasts.
    pub session: Option<Duration>,
    /// Other settings, each as `name=value`.
    pub settings: &'a [&'a str],
}

impl Security<'_> {
    /// Starts a broker that keeps all data in memory.
    pub fn start(self) -> TestBroker {
        let Self { tls, mechanisms, users, session, settings } = self;
        let mechanisms =
            mechanisms.iter().map(|name| SaslMechanism::named(name).expect("a mechanism")).collect();
        let security =
            ListenerSecurity { mechanisms, session, tokens: Some(Arc::new(Tokens)), ..Default::default() };
        let tls = tls.map(|config| Arc::new(Tls::new(config, Default::default())));
        let setup = Setup { security, tls, users, settings, ..Setup::default() };
        TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup)
    }
}

#[derive(Debug)]
struct Tokens;

impl TokenCheck for Tokens {
    fn check(&self, token: &str) -> Result<TokenUser, String> {
        let name = token.strip_prefix("valid.").ok_or("it is invalid")?.into();
        Ok(TokenUser { name, expires_in: Duration::from_secs(3600) })
    }

    fn shares_names(&self) -> bool {
        true
    }
}
