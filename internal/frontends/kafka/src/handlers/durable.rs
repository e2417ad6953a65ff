//! Lets the answer to a change wait for the bucket, in the APIs that have a message for each result.

use ottla_protocol::{ErrorCode, Str};

use crate::context::Context;

/// These tell a client that its request, or an earlier attempt, has succeeded.
const CONFIRMATIONS: [ErrorCode; 5] = [
    ErrorCode::NONE,
    ErrorCode::TOPIC_ALREADY_EXISTS,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::UNKNOWN_TOPIC_ID,
    ErrorCode::RESOURCE_NOT_FOUND,
];

/// [Waits for the bucket](ottla_engine::Env::wait_until_durable). After a failure, no result confirms a change.
pub(super) async fn confirm(
    context: &Context,
    results: impl Iterator<Item = (&mut ErrorCode, &mut Option<Str>)>,
) {
    if let Err(error) = context.broker().env().wait_until_durable().await {
        for (code, message) in results.filter(|(code, _)| CONFIRMATIONS.contains(code)) {
            *code = ErrorCode::KAFKA_STORAGE_ERROR;
            *message = Some(error.for_client().into());
        }
    }
}
