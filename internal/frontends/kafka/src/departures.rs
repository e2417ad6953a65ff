//! Tells clients that another broker's host has vanished.
//!
//! They would wait for that host for up to two minutes before they renew their metadata. They renew it at once when a connection
//! closes. So each remaining broker closes a connection once, at a request that the client can repeat without harm.

use ottla_protocol::{ApiKey, Records, RequestFrame, messages::produce::ProduceRequest};
use ottla_records::BatchHeader;

use crate::{context::Context, reply::RequestError};

/// Fails if the connection must close instead of serving this request.
pub(crate) fn check(context: &Context, request: &RequestFrame) -> Result<(), RequestError> {
    let seen = &context.session.seen_departures;
    let departures = context.broker().ownership().silent_departures();
    if seen.get().is_some_and(|seen| seen != departures) && context.names_its_library() {
        match request.header.api_key {
            ApiKey::METADATA => {}
            ApiKey::FETCH => return Err(RequestError::Departure),
            ApiKey::PRODUCE if is_idempotent(&request.request()?) => return Err(RequestError::Departure),
            ApiKey::PRODUCE => {}
            _ => return Ok(()),
        }
    }
    seen.set(Some(departures));
    Ok(())
}

/// Other producers may have no retries, or may reorder their records.
fn is_idempotent(request: &ProduceRequest) -> bool {
    let first = request.topic_data.iter().flat_map(|topic| &topic.partition_data).next();
    first.is_some_and(|partition| match &partition.records {
        Records::Bytes(bytes) => BatchHeader::parse(bytes).is_ok_and(|it| it.has_producer_id()),
        _ => false,
    })
}
