//! The blocking [`Producer`].

use std::{ops::Deref, time::Duration};

use crate::{
    error::Error,
    producer::{CloseReport, Delivery, Record, RecordMetadata, Rejected, SendError},
    runtime::block_on,
};

/// Sends records from synchronous code. Create it with [`into_blocking`](crate::Producer::into_blocking).
#[derive(Clone, Debug)]
pub struct Producer(crate::Producer);

impl crate::Producer {
    /// Makes the calls block the thread instead of returning futures.
    pub fn into_blocking(self) -> Producer {
        Producer(self)
    }
}

impl Producer {
    /// Sends a record and waits for its outcome.
    ///
    /// # Errors
    /// See the asynchronous [`send`](crate::Producer::send).
    pub fn send(&self, record: Record) -> Result<RecordMetadata, SendError> {
        block_on(self.0.send(record))
    }

    /// Waits only for space in the memory budget. [`Delivery::wait`] returns the outcome.
    ///
    /// # Errors
    /// See the asynchronous [`enqueue`](crate::Producer::enqueue).
    pub fn enqueue(&self, record: Record) -> Result<Delivery, Rejected> {
        block_on(self.0.enqueue(record))
    }

    /// Sends all accepted records at once, and waits for their outcomes.
    ///
    /// # Errors
    /// See the asynchronous [`flush`](crate::Producer::flush).
    pub fn flush(&self, within: Duration) -> Result<(), Error> {
        block_on(self.0.flush(within))
    }

    /// Accepts no more records, and waits for the outcomes of the pending ones.
    /// See the asynchronous [`close`](crate::Producer::close).
    pub fn close(&self, within: Duration) -> CloseReport {
        block_on(self.0.close(within))
    }

    /// Makes the calls return futures again.
    pub fn into_async(self) -> crate::Producer {
        self.0
    }
}

impl Deref for Producer {
    type Target = crate::Producer;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
