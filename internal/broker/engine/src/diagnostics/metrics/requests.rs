//! Requests and errors by API. All names are constants, so clients cannot make the tables grow.

use std::collections::BTreeMap;

use ottla_storage::{Counter, Histogram};

/// The failed requests for a topic. A request counts once for each partition.
#[derive(Debug, Default)]
pub struct TopicFailures {
    pub produces: Counter,
    pub fetches: Counter,
}

#[derive(Clone, Debug, Default)]
pub struct ApiCounts {
    /// How many requests have arrived.
    pub requests: u64,
    /// How long it took until their responses were ready.
    pub times: Histogram,
    /// How often the responses carried each error.
    pub errors: BTreeMap<&'static str, u64>,
}

/// The counts of the APIs that were used, by name.
#[derive(Clone, Debug, Default)]
pub struct RequestCounts(pub BTreeMap<&'static str, ApiCounts>);

impl RequestCounts {
    pub fn of(&mut self, api: &'static str) -> &mut ApiCounts {
        self.0.entry(api).or_default()
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (api, more) in &other.0 {
            let counts = self.of(api);
            counts.requests += more.requests;
            counts.times.merge(&more.times);
            for (error, count) in &more.errors {
                *counts.errors.entry(error).or_default() += count;
            }
        }
    }
}
