//! Counts the requests of a network thread. The counters are thread-local, because responses are encoded without a context.

use std::{
    cell::OnceCell,
    sync::{Arc, Weak},
    time::Duration,
};

use ottla_engine::{
    Broker,
    diagnostics::metrics::{ApiCounts, ClientNames, Connection, RequestCounts, TopicFailures},
};
use ottla_protocol::{ApiKey, ErrorCode, RequestHeader, Uuid};
use ottla_records::TopicId;
use ottla_storage::Counter;
use parking_lot::Mutex;

/// These errors only send a client to another leader or position, so they are no failures of a topic.
const REDIRECTIONS: [ErrorCode; 6] = [
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::FENCED_LEADER_EPOCH,
    ErrorCode::UNKNOWN_LEADER_EPOCH,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::UNKNOWN_TOPIC_ID,
    ErrorCode::OFFSET_OUT_OF_RANGE,
];

thread_local! {
    static COUNTS: OnceCell<Arc<Mutex<RequestCounts>>> = const { OnceCell::new() };
    static BROKER: OnceCell<Weak<Broker>> = const { OnceCell::new() };
}

/// Makes the calling thread count for a broker.
pub(crate) fn attach(broker: &Arc<Broker>) {
    COUNTS.with(|counts| _ = counts.set(broker.metrics().add_thread()));
    BROKER.with(|it| _ = it.set(Arc::downgrade(broker)));
}

/// The broker for which the calling thread counts.
pub(crate) fn broker() -> Option<Arc<Broker>> {
    BROKER.with(|it| it.get()?.upgrade())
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

/// Counts the error of a partition for its topic, which the request has identified by its name or by its id.
#[cold]
pub(crate) fn topic_error(name: &str, id: Uuid, error: ErrorCode, counter: fn(&TopicFailures) -> &Counter) {
    if !REDIRECTIONS.contains(&error)
        && let Some(topics) = broker().map(|it| it.topics())
        && let Some(topic) = topics.named(name).or_else(|| topics.with_id(TopicId(id.into())))
    {
        counter(&topic.failures).add(1);
    }
}

fn count(api: ApiKey, change: impl FnOnce(&mut ApiCounts)) {
    COUNTS.with(|counts| {
        if let Some(counts) = counts.get() {
            change(counts.lock().of(api.name().unwrap_or("unknown")));
        }
    });
}
