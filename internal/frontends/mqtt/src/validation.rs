//! Validates a message against its schema on a worker, before it joins the messages of other clients in a batch.

use std::error::Error;

use ottla_engine::schemas::{ValidationError, Validator};
use ottla_lean::task::spawn_blocking;
use ottla_mqtt_protocol::Publish;
use ottla_records::{BatchBuilder, RecordBatch};

use crate::{
    memory::Use,
    outbox::Unfit,
    record::{Origin, with_record},
    server::Server,
};

/// How many messages are validated at a time.
pub(crate) const WORKERS: usize = 2;

pub(crate) type Verdict = Result<(), Unfit>;

impl Server {
    /// The future has a copy of the message.
    pub(crate) fn validate(
        &self,
        mut validator: Validator,
        key: &str,
        message: &Publish<'_>,
    ) -> impl Future<Output = Verdict> + use<> {
        let (mut copy, now) = (BatchBuilder::new(), self.broker().clock().wall());
        let copied = with_record(message, key, Origin::default(), now, |record| copy.push(record));
        let (charge, workers) = (self.memory.charge(Use::Messages, copy.size()), self.validating.clone());
        async move {
            let (_charge, permit) = (charge, workers.acquire_owned().await);
            let work = spawn_blocking(move || -> Result<_, Box<dyn Error + Send + Sync>> {
                let _permit = permit?;
                let batch = RecordBatch::parse(copied.and_then(|()| copy.build())?)?;
                Ok(batch.records()?.flatten().try_for_each(|record| validator.check(&record)))
            });
            let verdict = work.await.unwrap_or_else(|error| Err(error.into()));
            verdict
                .unwrap_or_else(|error| Err(ValidationError::Unavailable(error.to_string())))
                .map_err(Unfit::Schema)
        }
    }
}
