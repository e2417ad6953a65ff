//! The records of a transaction: which partitions may be written, and whether a record has failed.
//!
//! Invariant: after the first failure, no record is accepted or sent until the next transaction begins.

use std::collections::BTreeSet;

use super::*;

/// The state of the current transaction.
#[derive(Default)]
pub(super) struct Writes {
    /// Whether the coordinator must know a partition before it gets a batch.
    adds_partitions: bool,
    /// Slots that the coordinator knows.
    added: BTreeSet<usize>,
    /// Slots that wait for that.
    wanted: BTreeSet<usize>,
    /// Whether a broker may have heard of the transaction.
    has_begun: bool,
    failure: Option<Error>,
}

impl Writes {
    /// Whether a slot may send now.
    pub(super) fn admit(&mut self, slot: usize) -> bool {
        if self.failure.is_some() {
            return false;
        }
        self.has_begun = true;
        let must_wait = self.adds_partitions && !self.added.contains(&slot);
        self.wanted.extend(must_wait.then_some(slot));
        !must_wait
    }

    /// Keeps the first failure. Its kind becomes `Abortable` if another transaction may succeed.
    pub(super) fn fail(&mut self, cause: &Error) {
        let kind = match cause.kind() {
            ErrorKind::Retriable | ErrorKind::Timeout | ErrorKind::Backpressure => ErrorKind::Abortable,
            kind => kind,
        };
        self.wanted.clear();
        self.failure.get_or_insert_with(|| Error::because(kind, "the transaction has failed", cause.clone()));
    }
}

impl Accumulator {
    /// Starts a transaction. No record may be pending.
    pub(crate) fn begin_transaction(&mut self, identity: Identity, adds_partitions: bool, now: Duration) {
        self.transaction = Some(Writes { adds_partitions, ..Writes::default() });
        self.set_identity(identity, now);
    }

    /// Whether a broker may have heard of the transaction's records.
    pub(crate) fn has_transaction_begun(&self) -> bool {
        self.transaction.as_ref().is_some_and(|writes| writes.has_begun)
    }

    /// Why the transaction cannot commit.
    pub(crate) fn transaction_failure(&self) -> Option<&Error> {
        self.transaction.as_ref()?.failure.as_ref()
    }

    /// Makes a commit impossible, and fails all pending records. Returns the first failure.
    pub(crate) fn fail_transaction(&mut self, cause: &Error, now: Duration) -> Error {
        if let Some(writes) = &mut self.transaction {
            writes.fail(cause);
        }
        let failure = self.transaction_failure().unwrap_or(cause).clone();
        if self.unsettled > 0 {
            self.fail_all(&failure, now);
        }
        failure
    }

    /// The slots that wait until the coordinator knows them, and their partitions.
    pub(crate) fn partitions_to_add(&self) -> (Vec<usize>, Vec<(Arc<str>, i32)>) {
        let partition = |slot: &Slot| (self.topics[slot.topic].name.clone(), slot.index);
        let wanted = self.transaction.iter().flat_map(|writes| &writes.wanted);
        wanted.map(|at| (*at, partition(&self.slots[*at]))).unzip()
    }

    /// The coordinator has added these slots to the transaction.
    pub(crate) fn partitions_added(&mut self, slots: &[usize], now: Duration) {
        if let Some(Writes { added, wanted, .. }) = &mut self.transaction {
            added.extend(slots);
            wanted.retain(|slot| !added.contains(slot));
        }
        self.unpark(now);
    }
}
