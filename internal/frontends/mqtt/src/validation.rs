//! Validates a message against its schema on a worker, before it joins the messages of other clients in a batch.

use std::fmt::Display;

use ottla_engine::records::schemas::{ValidationError, Validator};
use ottla_mqtt_protocol::Publish;
use ottla_records::{BatchBuilder, RecordBatch};

use crate::{
    memory::Use,
    outbox::Unfit,
    record::{Origin, with_record},
    server::Server,
};

pub(crate) type Verdict = Result<(), Unfit>;

impl Server {
    /// The future has a copy of the message.
    pub(crate) fn validate(
        &self,
        validator: Validator,
        key: &str,
        message: &Publish<'_>,
    ) -> impl Future<Output = Verdict> + use<> {
        let mut copy = BatchBuilder::new();
        let now = self.broker().clock().wall();
        let copied = with_record(message, key, Origin::default(), now, |record| copy.push(record));
        let charge = self.memory.charge(Use::Messages, copy.size());
        let workers = self.broker().workers().clone();
        async move {
            let _charge = charge;
            let batch = copied.and_then(|()| copy.build()).map_err(unavailable)?;
            validator
                .check_batch(RecordBatch::parse(batch).map_err(unavailable)?, &workers)
                .await
                .map_err(Unfit::Schema)
        }
    }
}

fn unavailable(why: impl Display) -> Unfit {
    Unfit::Schema(ValidationError::Unavailable(why.to_string()))
}
