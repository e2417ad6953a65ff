//! [`TransactionalProducer`] and [`Transaction`] (KIP-98, KIP-447, KIP-890).
//!
//! `session` has the phases, `requests` talks to the coordinators, and `commit` has the outcomes of a commit. Records
//! take the same path as those of any producer.

mod commit;
pub(super) mod requests;
pub(super) mod session;

use std::{fmt, sync::Arc, time::Duration};

pub use self::commit::{CommitError, UnknownCommit};
use self::session::Session;
use super::{Delivery, Producer, Record, RecordMetadata, Rejected, SendError};
use crate::{
    consumer::GroupMetadata,
    error::{Error, ErrorKind},
};

/// Writes records and offsets in transactions, one transaction at a time. Create it with
/// [`build_transactional`](super::ProducerBuilder::build_transactional). [The guide](crate::guide::transactions) has
/// examples.
pub struct TransactionalProducer {
    producer: Producer,
    session: Arc<Session>,
}

/// Records and offsets that take effect together or not at all.
///
/// After the first failure, all its pending records and later calls fail too, and it cannot commit. Dropping it aborts
/// it in the background.
#[derive(Debug)]
#[must_use = "a transaction is aborted unless it is committed"]
pub struct Transaction<'a> {
    owner: &'a TransactionalProducer,
}

impl TransactionalProducer {
    pub(super) fn new(producer: Producer, session: Arc<Session>) -> Self {
        Self { producer, session }
    }

    /// Begins a transaction. This waits only if the last one still needs the coordinator, as after a drop. The
    /// [timeout](super::ProducerBuilder::transaction_timeout) starts with the first record or offset.
    ///
    /// # Errors
    /// - `Timeout`: the last transaction could not be ended. You can call this again.
    /// - `Fenced`: the producer cannot be used any more.
    /// - `Closed`: the outcome of the last commit is [unknown](UnknownCommit).
    pub async fn begin(&mut self) -> Result<Transaction<'_>, Error> {
        self.session.begin().await?;
        Ok(Transaction { owner: self })
    }

    /// Waits until a dropped transaction is aborted. Call it before the process ends. Otherwise, readers may have to
    /// wait for the timeout of that transaction.
    ///
    /// # Errors
    /// The same as [`begin`](Self::begin).
    pub async fn close(self) -> Result<(), Error> {
        let aborted = self.session.abort().await;
        self.producer.close(Duration::ZERO).await;
        aborted
    }
}

impl Transaction<'_> {
    /// Adds a record if the memory budget has space for it. Never waits.
    ///
    /// # Errors
    /// See [`Producer::try_send`]. After `Backpressure`, you can send the record again. Any other error fails the
    /// transaction.
    pub fn try_send(&self, record: Record) -> Result<Delivery, Rejected> {
        self.owner.producer.try_send(record).map_err(|rejected| match rejected.kind() {
            ErrorKind::Backpressure => rejected,
            _ => self.fail(rejected),
        })
    }

    /// Adds a record as soon as the memory budget has space for it. You can drop the [`Delivery`], because
    /// [`commit`](Self::commit) checks all records.
    ///
    /// # Errors
    /// See [`Producer::enqueue`]. The transaction has then failed.
    pub async fn enqueue(&self, record: Record) -> Result<Delivery, Rejected> {
        self.owner.producer.enqueue(record).await.map_err(|rejected| self.fail(rejected))
    }

    /// Adds a record, and waits until it is in the log. It is not committed yet.
    ///
    /// # Errors
    /// See [`Producer::send`]. The transaction has then failed.
    pub async fn send(&self, record: Record) -> Result<RecordMetadata, SendError> {
        self.enqueue(record).await?.await
    }

    /// Sends all accepted records at once, and waits for their outcomes. A commit does that by itself.
    ///
    /// # Errors
    /// See [`Producer::flush`]. The transaction stays open.
    pub async fn flush(&self, within: Duration) -> Result<(), Error> {
        self.owner.producer.flush(within).await
    }

    /// Adds offsets of a group: for each topic and partition, that of the next record to read.
    ///
    /// # Errors
    /// `Abortable` if the member has lost one of the partitions, or a coordinator does not respond in time. After any
    /// error, and if you drop the future, the transaction cannot commit.
    pub async fn send_offsets<N: Into<Arc<str>>>(
        &self,
        group: &GroupMetadata,
        offsets: impl IntoIterator<Item = (N, i32, i64)>,
    ) -> Result<(), Error> {
        let offsets =
            offsets.into_iter().map(|(topic, number, offset)| ((topic.into(), number), offset)).collect();
        self.owner.session.send_offsets(group, offsets).await
    }

    /// Waits until all records are in the log, and commits. If anything has failed, it aborts instead.
    ///
    /// If you drop the future, the transaction may be committed. The producer then begins no other one, unless it
    /// knows that the commit was not sent.
    ///
    /// # Errors
    /// See [`CommitError`].
    pub async fn commit(self) -> Result<(), CommitError> {
        let session = &self.owner.session;
        session.commit().await.map_err(|uncommitted| CommitError::new(uncommitted, session))
    }

    /// Aborts the transaction. Its pending records fail as `Abortable`.
    ///
    /// # Errors
    /// `Fenced`, or `Timeout`, after which the producer keeps trying. The transaction never commits.
    pub async fn abort(self) -> Result<(), Error> {
        self.owner.session.abort().await
    }

    fn fail(&self, rejected: Rejected) -> Rejected {
        Rejected::new(*rejected.record, self.owner.session.fail(&rejected.error))
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        self.owner.session.abort_in_background();
    }
}

impl fmt::Debug for TransactionalProducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionalProducer").field("id", &self.session.requests.id).finish_non_exhaustive()
    }
}
