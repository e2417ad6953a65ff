//! Appends a request in parts while it arrives, and answers for all of them together.

use ottla_engine::Topic;
use ottla_protocol::{ErrorCode, messages::produce::ProduceRequest};

use super::{
    NAMED_RECORDS_MAX, Producing, Refusal, Started, copy, has_unknown, reply, start_rest, transaction,
};
use crate::{
    context::{Call, Context},
    reply::{Reply, RequestError},
};

/// The parts of a request that were appended so far. Each part begins with the last topic of the part before.
pub(crate) struct Parts {
    call: Call,
    started: Vec<Started>,
    to_name: usize,
}

impl Parts {
    pub(crate) fn new(call: Call) -> Self {
        Self { call, started: Vec::new(), to_name: NAMED_RECORDS_MAX }
    }

    /// Starts to append the next part. With `skipped`, it has only the header of one batch, which had this many bytes.
    pub(crate) async fn append(
        &mut self,
        context: &Context,
        part: ProduceRequest,
        skipped: Option<usize>,
    ) -> Result<(), RequestError> {
        let Self { call, to_name, .. } = *self;
        context.broker().controller().look_for_topics(|topics| has_unknown(topics, call, &part)).await;
        let lock = match transaction::first_sender(&part) {
            Some(sender) => transaction::lock(context, call, &part, sender).await?,
            None => Ok(None),
        };
        let mut producing = Producing { call, acks: part.acks, lock, to_name, unread: skipped };
        let mut started = Vec::new();
        start_rest(context, &mut producing, &mut started, Vec::new(), part.topic_data.into_iter()).await?;
        self.to_name = producing.to_name;
        let mut started = started.into_iter();
        if let Some(last) = self.started.last_mut() {
            last.outcomes.extend(started.next().into_iter().flat_map(|same| same.outcomes));
        }
        self.started.extend(started);
        Ok(())
    }

    pub(crate) fn reply(self, context: &Context, acks: i16) -> Result<Reply, RequestError> {
        reply(context, self.call, acks, self.started)
    }

    /// Handles the only part of a request whose batches keep their offsets.
    pub(crate) fn copy(self, context: &Context, part: &ProduceRequest) -> Result<Reply, RequestError> {
        if self.started.is_empty() {
            copy::handle(context, self.call, part)
        } else {
            Err(RequestError::WideCopy)
        }
    }
}

pub(super) fn too_large(context: &Context, topic: &Topic, bytes: usize) -> Refusal {
    let why = format!(
        "the batch has {bytes} bytes, but memory.budget limits batches to {} bytes; the topic's max.message.bytes must allow it too",
        context.broker().writer().batch_bytes_max(topic)
    );
    Refusal::new(ErrorCode::MESSAGE_TOO_LARGE, why)
}
