//! Decodes keys and values through `schema.registry.url`.

use std::{sync::Arc, time::Duration};

use ottla_engine::settings::BrokerSettings;
use ottla_schema::{Decoded, Error, Options, SharedRegistry};

/// How long a search waits for schemas in total.
const PATIENCE: Duration = Duration::from_secs(2);
/// The JSON of a key or value may take this part of the memory for responses: 4 MiB by default.
const JSON_SHARE: usize = 16;

/// The registry, as one search uses it.
#[derive(Clone)]
pub(super) struct Decoder {
    registry: Option<Arc<SharedRegistry>>,
    json_bytes_max: usize,
    patience: Duration,
    /// Why the search may have missed records.
    pub(super) failure: Option<Error>,
}

impl Decoder {
    pub(super) fn new(settings: &BrokerSettings) -> Self {
        let registry = settings
            .given("schema.registry.url")
            .map(|url| SharedRegistry::new(&url.to_string(), Options::default()));
        let registry =
            registry.transpose().inspect_err(|error| tracing::warn!("schema.registry.url: {error}"));
        Self {
            failure: registry.as_ref().err().cloned(),
            registry: registry.unwrap_or_default(),
            json_bytes_max: settings.memory_shares().responses / JSON_SHARE,
            patience: PATIENCE,
        }
    }

    /// The most memory that decoding takes.
    pub(super) fn memory(&self) -> usize {
        if self.registry.is_some() { self.json_bytes_max } else { 0 }
    }

    /// Lets a search that follows wait for new schemas again.
    pub(super) fn renew_patience(&mut self) {
        self.patience = PATIENCE;
    }

    /// `None` without a registry, or for bytes that name no schema.
    pub(super) fn decode(&mut self, bytes: &[u8]) -> Option<Result<Decoded, Error>> {
        self.registry.as_ref()?.decode(bytes, self.json_bytes_max, &mut self.patience).transpose()
    }

    /// The JSON for a filter. Remembers a failure of the registry.
    pub(super) fn searchable(&mut self, bytes: &[u8]) -> Option<String> {
        match self.decode(bytes)? {
            Ok(decoded) => return Some(decoded.json),
            Err(error) if error.is_about_record() => {}
            Err(error) => self.failure = Some(error),
        }
        None
    }
}
