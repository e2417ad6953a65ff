//! Decides the order and the sequence numbers of a partition's batches, and tracks their outcomes. It is a
//! pure state machine for the idempotent producer (KIP-98, KIP-360).
//!
//! - A batch gets its sequence numbers when it is first sent, and keeps them for every retry.
//! - At most five batches are in flight, whichever leader they were sent to. After a retriable failure, they
//!   are sent one at a time, oldest first, until the outcomes of all that were in flight are known.
//! - The first batch under a new identity is sent alone. A broker that does not know the producer accepts any
//!   sequence number as its first. So a later batch could be written before an earlier one that was refused.
//! - The sequence numbers of a batch that may have been written are never reused. Brokers would treat the new
//!   records as duplicates and drop them. If such a batch is given up, or the sequence numbers have another
//!   gap, no new batch is sent until the outcomes of all numbered batches are known. Then the numbers start
//!   at 0 under a new epoch.
//! - If every attempt to send a batch was refused, it is in no log, and is sent again under the new epoch. If
//!   any attempt got no response, the batch is given up when its sequence numbers become void. That attempt
//!   may still be in the buffers of a frozen broker, and with other numbers, brokers could not detect the
//!   duplicate.
//!
//! Without idempotence, there are no sequence numbers. Only one batch is in flight at a time, and a retry may
//! write a duplicate.
//!
//! ```text
//!  fresh ──send──> out ──written──> settled
//!    ^             │ ^
//!    │     refused │ │ sent again: the oldest, alone
//!    │     unknown v │
//!    └─ void ───── waiting ──given up──> settled (not written, or maybe)
//! ```

use std::collections::VecDeque;

use ottla_records::{ProducerEpoch, ProducerId};

use crate::error::Written;

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;

/// The maximum number of batches in flight. Brokers remember this many batches to detect duplicates.
const UNDER_WAY_MAX: usize = 5;

/// The identity of a producer in the protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Identity {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
}

impl Identity {
    /// The identity of producers that are not idempotent.
    pub(crate) const NONE: Self = Self { id: ProducerId::NONE, epoch: ProducerEpoch::NONE };
}

/// Identifies a batch within its partition.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct BatchNumber(pub(crate) u64);

/// The next step for a partition.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Next {
    /// Send this batch.
    Send {
        batch: BatchNumber,
        identity: Identity,
        /// The sequence number of the first record.
        base_sequence: i32,
    },
    /// Get a new epoch or producer id. There is something to send, but the current sequence numbers have a
    /// gap.
    AnotherIdentity,
    /// Wait for new batches or responses.
    Nothing,
}

/// The result of an attempt to send a batch.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Attempt {
    /// The batch is in the log, from this attempt or an earlier one.
    Written,
    /// This attempt did not write the batch. A retry may.
    Refused,
    /// It is unknown whether this attempt wrote the batch.
    Unknown,
    /// The broker expects another sequence number.
    OutOfOrder,
    /// The broker knows a later epoch of this producer, or does not know the producer. This attempt did not
    /// write the batch.
    Fenced,
    /// This attempt did not write the batch, and retrying cannot help.
    Failed,
}

/// The next step for a batch after an attempt to send it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum AfterAttempt {
    /// It was delivered.
    Delivered,
    /// It has failed.
    Failed(Written),
    /// It will be sent again.
    Again,
    /// It was already given up, so this attempt changes nothing.
    Forgotten,
}

/// The pending batches of a partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sequencer {
    identity: Option<Identity>,
    next_sequence: i32,
    /// The sequence numbers have a gap or are used up. No new batch is sent under this identity.
    is_spent: bool,
    /// The numbered batches get new numbers as soon as none of them can be in a log.
    is_retired: bool,
    /// Several batches may be in flight: one was written under this identity, and the outcomes of all failed
    /// ones since are known.
    flows: bool,
    /// Batches with sequence numbers, in order.
    sequenced: VecDeque<Sequenced>,
    /// Batches without sequence numbers, in order.
    fresh: VecDeque<Fresh>,
    /// How many of the `fresh` batches had sequence numbers that became void.
    returned: usize,
}

#[derive(Clone, Copy, Debug)]
struct Sequenced {
    batch: BatchNumber,
    records: i32,
    base_sequence: i32,
    /// The batch was sent, and the attempt has not ended.
    is_out: bool,
    may_be_written: bool,
}

#[derive(Clone, Copy, Debug)]
struct Fresh {
    batch: BatchNumber,
    records: i32,
}

impl Sequencer {
    /// Adds a batch after all others.
    pub(crate) fn push(&mut self, batch: BatchNumber, records: i32) {
        self.fresh.push_back(Fresh { batch, records });
    }

    /// Whether the outcomes of all batches are known.
    #[cfg(test)]
    pub(crate) fn is_idle(&self) -> bool {
        self.sequenced.is_empty() && self.fresh.is_empty()
    }

    /// The next step. `current` is the producer's newest identity. A returned batch counts as sent.
    pub(crate) fn next(&mut self, current: Identity) -> Next {
        if self.is_retired && self.sequenced.iter().all(|it| !it.is_out && !it.may_be_written) {
            self.is_retired = false;
            while !self.sequenced.is_empty() {
                self.give_back();
            }
        }
        if let Some(oldest) = self.sequenced.iter().position(|sequenced| !sequenced.is_out) {
            return if self.sequenced.iter().any(|sequenced| sequenced.is_out) {
                Next::Nothing
            } else {
                self.send(oldest)
            };
        }
        let Some(fresh) = self.fresh.front().copied() else { return Next::Nothing };
        if self.sequenced.len() >= self.under_way_max() {
            return Next::Nothing;
        }
        if self.identity != Some(current) {
            if !self.sequenced.is_empty() {
                return Next::Nothing;
            }
            self.begin(current);
        }
        let is_idempotent = current != Identity::NONE;
        // Kafka's sequence numbers wrap around after the maximum. We start a new epoch instead, which is
        // simpler.
        let after = self.next_sequence.checked_add(fresh.records).filter(|_| !self.is_spent);
        let base_sequence = match after {
            _ if !is_idempotent => -1,
            Some(after) => std::mem::replace(&mut self.next_sequence, after),
            None => {
                self.is_spent = true;
                return self.spent();
            }
        };
        self.fresh.pop_front();
        self.returned = self.returned.saturating_sub(1);
        let Fresh { batch, records } = fresh;
        self.sequenced.push_back(Sequenced {
            batch,
            records,
            base_sequence,
            is_out: false,
            may_be_written: false,
        });
        self.send(self.sequenced.len() - 1)
    }

    /// Whether there is something to send now. `may_come` says whether the caller could add a batch.
    pub(crate) fn is_ready(&self, may_come: bool) -> bool {
        let is_out = |sequenced: &Sequenced| sequenced.is_out;
        if self.sequenced.iter().all(is_out) {
            (may_come || !self.fresh.is_empty()) && self.sequenced.len() < self.under_way_max()
        } else {
            !self.sequenced.iter().any(is_out)
        }
    }

    /// Whether a batch that is added now would be sent next.
    pub(crate) fn is_short_of_batches(&self) -> bool {
        self.fresh.is_empty()
            && self.is_ready(true)
            && self.sequenced.iter().all(|sequenced| sequenced.is_out)
    }

    fn under_way_max(&self) -> usize {
        if self.flows && self.identity != Some(Identity::NONE) { UNDER_WAY_MAX } else { 1 }
    }

    /// Processes the end of an attempt to send a batch.
    pub(crate) fn ended(&mut self, batch: BatchNumber, attempt: Attempt) -> AfterAttempt {
        let Some(at) = self.position(batch) else { return AfterAttempt::Forgotten };
        self.sequenced[at].is_out = false;
        match attempt {
            Attempt::Written => {
                self.sequenced.remove(at);
                self.flows |= self.sequenced.is_empty();
                AfterAttempt::Delivered
            }
            Attempt::Refused => self.again(),
            Attempt::Unknown => {
                self.sequenced[at].may_be_written = true;
                self.again()
            }
            // An earlier batch may have been lost. This batch is next after that one.
            Attempt::OutOfOrder | Attempt::Fenced if at > 0 => self.again(),
            Attempt::OutOfOrder | Attempt::Fenced if !self.sequenced[at].may_be_written => self.give_back(),
            Attempt::OutOfOrder | Attempt::Fenced | Attempt::Failed => AfterAttempt::Failed(self.give_up(at)),
        }
    }

    /// Gives up a batch because its deadline has passed. Returns whether it may be in the log, or `None` if
    /// its outcome was already known.
    pub(crate) fn abandon(&mut self, batch: BatchNumber) -> Option<Written> {
        if let Some(at) = self.position(batch) {
            let sequenced = &mut self.sequenced[at];
            sequenced.may_be_written |= sequenced.is_out;
            return Some(self.give_up(at));
        }
        let at = self.fresh.iter().position(|fresh| fresh.batch == batch)?;
        self.fresh.remove(at);
        if at < self.returned {
            self.returned -= 1;
        }
        Some(Written::No)
    }

    /// Sends no new batch until the outcomes of all numbered ones are known.
    pub(crate) fn await_responses(&mut self) {
        self.flows = false;
    }

    /// Stops using the present sequence numbers for batches that are in no log. The producer must get a new identity.
    pub(crate) fn retire_identity(&mut self) {
        self.is_retired = true;
    }

    /// The batches that a broker may have written.
    pub(crate) fn in_doubt(&self) -> Vec<BatchNumber> {
        self.sequenced.iter().filter(|it| it.is_out || it.may_be_written).map(|it| it.batch).collect()
    }

    /// Replaces a batch that is too large by its parts, which keep its sequence numbers. Returns `false` and
    /// does nothing if the batch is in flight or may have been written.
    pub(crate) fn split(&mut self, batch: BatchNumber, parts: &[(BatchNumber, i32)]) -> bool {
        let Some(at) = self.position(batch) else { return false };
        let Sequenced { records, mut base_sequence, is_out, may_be_written, .. } = self.sequenced[at];
        if is_out || may_be_written || parts.iter().map(|(_, records)| records).sum::<i32>() != records {
            return false;
        }
        self.sequenced.remove(at);
        for (place, (batch, records)) in (at..).zip(parts.iter().copied()) {
            let part = Sequenced { batch, records, base_sequence, is_out: false, may_be_written: false };
            self.sequenced.insert(place, part);
            if base_sequence >= 0 {
                base_sequence += records;
            }
        }
        true
    }

    fn position(&self, batch: BatchNumber) -> Option<usize> {
        self.sequenced.iter().position(|sequenced| sequenced.batch == batch)
    }

    fn begin(&mut self, identity: Identity) {
        self.identity = Some(identity);
        self.next_sequence = 0;
        self.is_spent = false;
        self.flows = false;
        self.returned = 0;
    }

    fn again(&mut self) -> AfterAttempt {
        self.flows = false;
        AfterAttempt::Again
    }

    /// No new batch is sent under this identity. After all numbered batches have outcomes, a new identity is
    /// needed.
    fn spent(&self) -> Next {
        if self.sequenced.is_empty() { Next::AnotherIdentity } else { Next::Nothing }
    }

    fn send(&mut self, at: usize) -> Next {
        let Some(identity) = self.identity else { return Next::Nothing };
        let sequenced = &mut self.sequenced[at];
        sequenced.is_out = true;
        Next::Send { batch: sequenced.batch, identity, base_sequence: sequenced.base_sequence }
    }

    /// Returns the oldest batch to the queue, because it is not in the log. It will be sent under a new
    /// identity: before all new batches, but after those that were returned earlier.
    fn give_back(&mut self) -> AfterAttempt {
        if let Some(Sequenced { batch, records, .. }) = self.sequenced.pop_front() {
            self.fresh.insert(self.returned, Fresh { batch, records });
            self.returned += 1;
        }
        self.is_spent = true;
        AfterAttempt::Again
    }

    /// Ends the attempts to send a batch.
    fn give_up(&mut self, at: usize) -> Written {
        let is_last = at + 1 == self.sequenced.len();
        let Some(Sequenced { base_sequence, may_be_written, .. }) = self.sequenced.remove(at) else {
            return Written::Maybe;
        };
        if may_be_written {
            self.is_spent = true;
            return Written::Maybe;
        }
        if is_last && !self.is_spent {
            // No broker has seen these sequence numbers, so they can be reused.
            self.next_sequence = base_sequence;
        } else {
            self.is_spent = true;
        }
        Written::No
    }
}
