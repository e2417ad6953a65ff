//! Tells a record that is too large for the budget from one that has to wait for memory.

use hyper::StatusCode;
use ottla_engine::Topic;
use ottla_storage::{Budget, Reservation};

use crate::{
    api::{reserve, try_reserve},
    reply::Error,
};

/// The state of the work on one batch.
#[derive(Clone, Copy)]
pub(crate) struct Room {
    /// The bytes that it holds already: for the batch, for the codecs, and for copies.
    held: usize,
    /// Whether the caller tries again later if memory is short.
    retries: bool,
}

impl Room {
    pub(super) fn new(retries: bool) -> Self {
        Self { held: 0, retries }
    }

    /// The room that is left beside this many more bytes.
    pub(crate) fn beside(self, bytes: usize) -> Self {
        Self { held: self.held + bytes, ..self }
    }

    /// `None` if the bytes are too many for this budget. This blocks.
    pub(crate) fn reserve(self, memory: &Budget, bytes: usize) -> Result<Option<Reservation>, Error> {
        let needed = self.held + bytes;
        if needed <= memory.total() / 2 {
            reserve(memory, bytes).map(Some)
        } else if needed > memory.total() / 4 * 3 {
            Ok(None)
        } else if self.retries {
            // A wait would delay the searches that need less.
            try_reserve(memory, bytes).map(Some)
        } else {
            // Groups can hold the missing part for ever.
            Ok(reserve(memory, bytes).ok())
        }
    }
}

/// The error for a record that must not be skipped.
pub(crate) fn too_large(topic: &Topic, partition: usize, offset: i64) -> Error {
    let place = format!("offset {offset} of partition {partition} of the topic {}", topic.name);
    Error::new(StatusCode::CONFLICT, format!("the record at {place} needs a larger memory.budget"))
}
