//! The packet ids of the QoS 2 messages that a client has published and not released yet.
//!
//! The record of such a message carries its session, its number and its packet id. So message and receipt are durable
//! together. After a crash, the records since the last checkpoint complete the saved receipts.

use std::collections::BTreeMap;

use crate::commit::Commit;

/// The memory of a receipt, and of the first one.
const RECEIPT_BYTES: usize = 48;
const TABLE_BYTES: usize = 256;
/// A record with a number this far ahead is not the session's own.
const NUMBER_GAP_MAX: u64 = 1 << 32;

/// The receipts of a session, by packet id.
#[derive(Debug, Default)]
pub(crate) struct Receipts {
    pub(crate) open: BTreeMap<u16, Receipt>,
    /// The number for the next message.
    pub(crate) next: u64,
}

/// A message whose packet id is taken.
#[derive(Debug)]
pub(crate) struct Receipt {
    pub(crate) number: u64,
    pub(crate) proof: Proof,
}

/// Whether the record of a receipt exists.
#[derive(Debug)]
pub(crate) enum Proof {
    Durable,
    Pending(Commit),
    /// It was pending when the session was saved, before a crash.
    Unknown,
}

impl Receipts {
    /// `None` if the id is free, `Some(None)` if its record is known to be durable, and otherwise its commit.
    pub(crate) fn find(&self, id: u16) -> Option<Option<Commit>> {
        match &self.open.get(&id)?.proof {
            Proof::Durable => Some(None),
            Proof::Pending(commit) => (commit.outcome() != Some(false)).then(|| Some(commit.clone())),
            Proof::Unknown => None,
        }
    }

    /// Takes a packet id for the message with the next number.
    pub(crate) fn add(&mut self, id: u16, commit: Commit) {
        self.open.insert(id, Receipt { number: self.next, proof: Proof::Pending(commit) });
        self.next += 1;
    }

    /// Frees a packet id. Returns whether it was taken.
    pub(crate) fn release(&mut self, id: u16) -> bool {
        let was_taken = self.open.remove(&id).is_some();
        if self.open.is_empty() {
            self.open = BTreeMap::new();
        }
        was_taken
    }

    /// Adopts the outcomes of commits. Returns whether some are still pending.
    pub(crate) fn update(&mut self) -> bool {
        self.open.retain(|_, receipt| match &receipt.proof {
            Proof::Pending(commit) if commit.outcome() == Some(true) => {
                receipt.proof = Proof::Durable;
                true
            }
            Proof::Pending(commit) => commit.outcome().is_none(),
            Proof::Durable => true,
            Proof::Unknown => false,
        });
        self.has_pending()
    }

    /// Whether the record of some receipt is not known to be durable.
    pub(crate) fn has_pending(&self) -> bool {
        self.open.values().any(|receipt| !matches!(receipt.proof, Proof::Durable))
    }

    /// After a crash, notes a record of this session. `saved_next` is the next number as it was saved. An earlier number
    /// without a receipt was released.
    pub(crate) fn recover(&mut self, number: u64, id: u16, saved_next: u64) {
        let is_later = number.checked_sub(saved_next).is_some_and(|gap| gap < NUMBER_GAP_MAX);
        if is_later || self.open.get(&id).is_some_and(|receipt| receipt.number == number) {
            self.open.insert(id, Receipt { number, proof: Proof::Durable });
            self.next = self.next.max(number + 1);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        if self.open.is_empty() { 0 } else { TABLE_BYTES + self.open.len() * RECEIPT_BYTES }
    }
}
