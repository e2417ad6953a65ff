//! Counts the requests of a network thread. The counters are thread-local, because responses are encoded without a context.

use std::{cell::OnceCell, sync::Arc, time::Duration};

use ottla_engine::metrics::{ApiCounts, ClientNames, Connection, Metrics, RequestCounts};
use ottla_protocol::{ApiKey, ErrorCode, RequestHeader};
use parking_lot::Mutex;

thread_local! {
    static COUNTS: OnceCell<Arc<Mutex<RequestCounts>>> = const { OnceCell::new() };
}

/// Makes the calling thread count for a broker.
pub(crate) fn attach(metrics: &Metrics) {
    COUNTS.with(|counts| _ = counts.set(metrics.add_thread()));
}

/// Counts a request that has arrived.
pub(crate) fn request(connection: &Connection, header: &RequestHeader) {
    if connection.usage.requests.get() == 0 {
        connection.names.lock().client_id = header.client_id.as_deref().and_then(ClientNames::cut);
    }
    connection.usage.requests.add(1);
    count(header.api_key, |counts| counts.requests += 1);
}

/// Counts a response that was ready after this time.
pub(crate) fn response(api: ApiKey, time: Duration) {
    count(api, |counts| counts.times.record(time));
}

/// Counts the errors of a response.
pub(crate) fn errors(api: ApiKey, errors: &[(ErrorCode, u64)]) {
    for (code, times) in errors {
        count(api, |counts| *counts.errors.entry(code.name().unwrap_or("unknown")).or_default() += times);
    }
}

fn count(api: ApiKey, change: impl FnOnce(&mut ApiCounts)) {
    COUNTS.with(|counts| {
        if let Some(counts) = counts.get() {
            change(counts.lock().of(api.name().unwrap_or("unknown")));
        }
    });
}
