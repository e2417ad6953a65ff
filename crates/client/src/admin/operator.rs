//! The calls of Ottla's command line that Kafka has no request for. They are no part of the client's API, and may change in
//! any version.

use bytes::Bytes;
use ottla_protocol::{OPERATOR_CALL, messages::describe_cluster::DescribeClusterRequest};

use super::{Admin, check};
use crate::{error::Error, kafka::Whom};

#[doc(hidden)]
impl Admin {
    /// The broker that gets the requests which any broker can answer. After such a request, the client is connected to it.
    pub async fn usual_broker(&self) -> Result<i32, Error> {
        Whom::Any.find(&*self.kafka.cluster(&[], self.kafka.deadline()).await?, 0)
    }

    /// Sends a call to a broker, with one attempt. Returns its answer, or `None` if the broker knows no such calls.
    pub async fn operate(&self, broker: i32, call: Bytes) -> Result<Option<Bytes>, Error> {
        let request = |_| {
            let mut request = DescribeClusterRequest::default();
            request.unknown_tagged_fields.insert(OPERATOR_CALL, call.clone());
            request
        };
        let told = self.kafka.ask(broker, 0, request, self.kafka.deadline()).await?;
        check(told.error_code, told.error_message.as_deref(), || format!("asking broker {broker}"))?;
        Ok(told.unknown_tagged_fields.get(OPERATOR_CALL).cloned())
    }
}
