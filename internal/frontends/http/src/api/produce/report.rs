//! Reports refused records to the engine, which counts them and raises their conditions.

use std::{fmt::Display, net::IpAddr, sync::Arc};

use hyper::StatusCode;
use ottla_engine::{Broker, Refused, RefusedFor};
use ottla_health::catalogue::MEMORY_WAITS;
use ottla_storage::conditions::Case;

use crate::{reply::Error, request::Request};

/// Reports the refusals of one request, on any thread.
pub(crate) struct Reporter {
    broker: Arc<Broker>,
    topic: String,
    client: IpAddr,
}

impl Reporter {
    pub(crate) fn of(request: &Request) -> Self {
        Self {
            broker: request.broker().clone(),
            topic: request.names[0].clone(),
            client: request.caller.peer.ip(),
        }
    }

    pub(super) fn records(&self, reason: RefusedFor, count: usize, why: &dyn Display) {
        let why = format_args!("the HTTP client at {}: {why}", self.client);
        let mut refused = Refused::new(&self.topic, reason, count as u64);
        // Many programs create their topic after this answer.
        refused.is_retried |= reason == RefusedFor::Topic;
        self.broker.refused().report_refused(refused, &why);
    }

    /// Reports one record, and returns its error.
    pub(super) fn record(&self, reason: RefusedFor, error: Error) -> Error {
        self.records(reason, 1, &error.message);
        error
    }

    /// Reports a request that has failed as a whole. It counts as one record.
    pub(crate) fn request(&self, error: &Error) {
        if error.is_short_of_memory {
            // The advice of `refused-storage` is about the space on the disk.
            self.broker.refused().count_refused(Refused::new(&self.topic, RefusedFor::Storage, 1));
            let detail = format_args!("the HTTP client at {}: {}", self.client, error.message);
            return self.broker.conditions().raise(&MEMORY_WAITS, Case::new("memory for HTTP", &detail));
        }
        let (reason, why) = match error.status {
            StatusCode::FORBIDDEN => (RefusedFor::Permission, &*error.message),
            StatusCode::NOT_FOUND | StatusCode::CONFLICT => (RefusedFor::Topic, "there is no such topic"),
            StatusCode::PAYLOAD_TOO_LARGE => (RefusedFor::Size, &*error.message),
            status if status.is_server_error() => (RefusedFor::Storage, &*error.message),
            // The message of a parser can quote the records.
            _ => (RefusedFor::Invalid, "the request is malformed; its answer has the reason"),
        };
        self.records(reason, 1, &why);
    }
}
