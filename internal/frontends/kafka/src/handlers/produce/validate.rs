//! Runs the engine's [`Validator`] over a batch on a worker, and turns its verdicts into Kafka's errors.

use std::ops::ControlFlow;

use bytes::Bytes;
use ottla_engine::{
    RefusedFor, holds_back_later_batches,
    schemas::{ValidationError, Validator},
};
use ottla_protocol::ErrorCode;
use ottla_records::{
    ProduceLimits,
    convert::{ConvertError, read_produced},
};

use super::{Producing, Refusal};
use crate::{context::Context, reply::RequestError};

/// The validation of a batch ends after this many invalid records.
const INVALID_MAX: usize = 100;

/// The refused records, by their index in the batch.
pub(super) type Verdicts = Vec<(u32, ValidationError)>;

/// This blocks.
pub(super) fn verdicts(
    mut validator: Validator,
    batch: &Bytes,
    limits: &ProduceLimits,
    room: usize,
) -> Result<Verdicts, ConvertError> {
    let (mut verdicts, mut index) = (Vec::new(), 0);
    read_produced(batch, limits, room, &mut |record| {
        if let Err(error) = validator.check(record) {
            let is_unavailable = matches!(error, ValidationError::Unavailable(_));
            // One invalid record decides, whatever the later ones are.
            if !is_unavailable || verdicts.is_empty() {
                verdicts.push((index, error));
            }
            if is_unavailable || verdicts.len() == INVALID_MAX {
                return ControlFlow::Break(());
            }
        }
        index += 1;
        ControlFlow::Continue(())
    })?;
    Ok(verdicts)
}

impl Producing {
    /// `None` if the batch is valid. An error closes the connection.
    pub(super) fn refuse_schemas(
        &mut self,
        context: &Context,
        partition: i32,
        batch: &[u8],
        verdicts: &Verdicts,
    ) -> Result<Option<Refusal>, RequestError> {
        let Some((index, error)) = verdicts.first() else { return Ok(None) };
        if let ValidationError::Unavailable(_) = error {
            if holds_back_later_batches(batch) {
                return Err(RequestError::Resend(error.to_string()));
            }
            return Ok(Some(Refusal::new(ErrorCode::REQUEST_TIMED_OUT, error.to_string())));
        }
        let why = format!("record {index} of a batch for partition {partition}: {error}");
        let connection = &context.session.connection;
        let client = connection.names.lock().client_id.clone().unwrap_or_default();
        // The condition leaves out the part of the reason that quotes the record.
        context.broker().notices().of_client("a record's schema", &client, connection.peer, &why);
        let records = Vec::from_iter(
            verdicts.iter().take(self.to_name).map(|(index, error)| (*index, error.to_string())),
        );
        self.to_name -= records.len();
        Ok(Some(Refusal { code: ErrorCode::INVALID_RECORD, reason: Some(RefusedFor::Schema), why, records }))
    }
}
