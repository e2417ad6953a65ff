//! Settings for connections, metadata and memory, shared by all producers and consumers of a client.

use std::time::Duration;

use super::{
    Fault,
    security::SecurityConfig,
    table::{self, Section, Setting},
};
use crate::error::Error;

/// Settings for connections, metadata and memory, shared by all producers and consumers of a client.
#[derive(Clone, Debug)]
pub(crate) struct ClientConfig {
    /// The brokers to contact first, as `host:port`.
    pub(crate) seeds: Vec<String>,
    /// The name of the client in the logs and quotas of brokers.
    pub(crate) client_id: String,
    /// The rack of the client. Consumers read from replicas in the same rack (KIP-392).
    pub(crate) client_rack: Option<String>,
    /// Maximum bytes of records, responses and decompressed data in memory.
    pub(crate) memory_budget: usize,
    /// How long to wait for a response before the connection counts as dead.
    pub(crate) request_timeout: Duration,
    /// How long a call may take in total, with all retries.
    pub(crate) call_timeout: Duration,
    /// How long establishing a connection may take.
    pub(crate) connect_timeout: Duration,
    /// How long a connection may stay idle before it is closed.
    pub(crate) connections_max_idle: Duration,
    /// The wait before the first retry. It grows up to `retry_backoff_max`.
    pub(crate) retry_backoff: Duration,
    /// The longest wait between two attempts.
    pub(crate) retry_backoff_max: Duration,
    /// After what time the metadata of topics in use is refreshed, even without a reason.
    pub(crate) metadata_max_age: Duration,
    /// Whether brokers may create a missing topic when the client asks for it.
    pub(crate) allow_auto_create_topics: bool,
    /// Whether brokers with another cluster id than the first are refused.
    pub(crate) checks_cluster_id: bool,
    /// TLS, SASL and the dialer.
    pub(crate) security: SecurityConfig,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            seeds: Vec::new(),
            client_id: "ottla-client".to_owned(),
            client_rack: None,
            memory_budget: 64 << 20,
            request_timeout: Duration::from_secs(30),
            call_timeout: Duration::from_secs(60),
            connect_timeout: Duration::from_secs(10),
            connections_max_idle: Duration::from_secs(540),
            retry_backoff: Duration::from_millis(50),
            retry_backoff_max: Duration::from_secs(1),
            metadata_max_age: Duration::from_secs(300),
            allow_auto_create_topics: false,
            checks_cluster_id: false,
            security: SecurityConfig::default(),
        }
    }
}

impl ClientConfig {
    /// Checks each setting, and the combinations.
    ///
    /// # Errors
    /// `Config`, with all faults.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        Fault::all(self.faults())
    }

    pub(super) fn faults(&self) -> Vec<Fault> {
        let mut faults = table::out_of_range(self);
        if self.retry_backoff > self.retry_backoff_max {
            faults.push(Fault(format!(
                "retry_backoff (retry.backoff.ms), {:?}, must be at most retry_backoff_max (retry.backoff.max.ms), {:?}",
                self.retry_backoff, self.retry_backoff_max,
            )));
        }
        faults
    }
}

impl Section for ClientConfig {
    fn settings() -> &'static [Setting<Self>] {
        table::CLIENT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_invalid_settings_are_reported_together() {
        let client = ClientConfig {
            client_id: String::new(),
            memory_budget: 1 << 10,
            retry_backoff: Duration::from_secs(2),
            ..Default::default()
        };
        assert_eq!(
            client.validate().unwrap_err().to_string(),
            "3 settings are wrong: client_id is \"\": it must be a non-empty string; memory_budget is \
             \"1024\": it must be a number of bytes, at least 1048576; retry_backoff (retry.backoff.ms), 2s, \
             must be at most retry_backoff_max (retry.backoff.max.ms), 1s",
        );
        assert!(ClientConfig::default().validate().is_ok());
    }
}
