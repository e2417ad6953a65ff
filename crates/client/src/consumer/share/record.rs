//! [`ShareRecord`]: a record that a member of a share group has acquired.

use std::{fmt, sync::Arc};

use tokio::{sync::OwnedSemaphorePermit, time::Instant};

use super::ledger::{Origin, Outcome, SharedLedger, Span};
use crate::consumer::{Headers, Record};

/// A record that is locked for this member. Finish it with [`accept`](Self::accept), [`release`](Self::release) or
/// [`reject`](Self::reject), from any thread. Dropping it releases it.
///
/// These calls return at once. The consumer sends their outcomes in the background, and
/// [`commit`](super::ShareConsumer::commit) reports whether the broker has stored them.
///
/// Like a [`Record`], it keeps the broker's response in memory.
#[must_use = "a record that is dropped is released, and delivered again"]
pub struct ShareRecord {
    pub(super) record: Record,
    pub(super) delivery_count: u16,
    pub(super) origin: Arc<Origin>,
    pub(super) shared: Arc<SharedLedger>,
    /// The broker's lock has certainly expired at this time.
    pub(super) expires_at: Instant,
    /// The outcome that `drop` sends.
    pub(super) outcome: Outcome,
    /// Goes to the broker with that outcome.
    pub(super) note: Box<[u8]>,
    pub(super) _slot: Option<OwnedSemaphorePermit>,
}

impl ShareRecord {
    /// The work is done: the group does not get the record again.
    pub fn accept(mut self) {
        self.outcome = Outcome::Accept;
    }

    /// The attempt has failed: the group gets the record again, until it has reached its delivery limit.
    pub fn release(mut self) {
        self.outcome = Outcome::Release;
    }

    /// No attempt can succeed: the record goes to the group's topic for dead letters, or is skipped if there is none.
    pub fn reject(mut self) {
        self.outcome = Outcome::Reject;
    }

    /// Starts the lock again, for work that takes longer than the group's `share.record.lock.duration.ms`. Call it well
    /// before the lock expires.
    pub fn renew(&mut self) {
        self.send(Outcome::Renew);
        let now = Instant::now();
        if now < self.expires_at {
            self.expires_at = now + self.origin.renewal;
        }
    }

    /// For `ottla queue work`: sends an entry of `FAILURE_NOTES` with the outcome.
    #[doc(hidden)]
    pub fn explain(&mut self, note: Vec<u8>) {
        self.note = note.into();
    }

    /// For `ottla queue work`: sends no outcome, because the member has got the record again.
    #[doc(hidden)]
    pub fn abandon(mut self) {
        // Nobody releases a record whose lock has expired.
        self.expires_at = Instant::now();
    }

    /// How often the group has got the record, from 1.
    pub fn delivery_count(&self) -> u16 {
        self.delivery_count
    }

    /// The topic.
    pub fn topic(&self) -> &Arc<str> {
        self.record.topic()
    }

    /// The partition.
    pub fn partition(&self) -> i32 {
        self.record.partition()
    }

    /// The offset in the partition.
    pub fn offset(&self) -> i64 {
        self.record.offset()
    }

    /// The same as [`Record::timestamp`].
    pub fn timestamp(&self) -> i64 {
        self.record.timestamp()
    }

    /// The key.
    pub fn key(&self) -> Option<&[u8]> {
        self.record.key()
    }

    /// The value.
    pub fn value(&self) -> Option<&[u8]> {
        self.record.value()
    }

    /// The headers, in order.
    pub fn headers(&self) -> Headers<'_> {
        self.record.headers()
    }

    /// The contents, for code that takes a [`Record`]. Its [`ack`](Record::ack) has no effect.
    pub fn as_record(&self) -> &Record {
        &self.record
    }

    fn send(&self, outcome: Outcome) {
        let span = Span { first: self.offset(), last: self.offset(), outcome };
        self.shared.acknowledge(&self.origin, span, self.expires_at, &self.note);
    }
}

impl Drop for ShareRecord {
    fn drop(&mut self) {
        self.send(self.outcome);
    }
}

impl fmt::Debug for ShareRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShareRecord")
            .field("record", &self.record)
            .field("delivery_count", &self.delivery_count)
            .finish_non_exhaustive()
    }
}
