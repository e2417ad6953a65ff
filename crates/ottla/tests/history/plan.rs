//! Plans the steps of a producer. There is no I/O here.

use std::collections::VecDeque;

use super::{
    events::{Batch, Partition, RecordId, TxnId},
    requests::Protocol,
    run::Dice,
    workload::PARTITIONS,
};

/// No test runs long enough to reach this transaction time-out.
pub const LONG_TIMEOUT_MS: i32 = 600_000;
/// A batch of this size bypasses the write-ahead log.
pub const LARGE: usize = 256 << 10;

/// One request. A producer can repeat its last step, as it must after a crash.
#[derive(Clone, Debug)]
pub enum Step {
    Init {
        timeout_ms: i32,
    },
    AddPartition(Partition),
    Send(Batch),
    AddGroup,
    SendOffset(TxnId),
    Commit(TxnId),
    Abort(TxnId),
    AwaitTimeout,
    FetchOffset,
    /// This and the next two are requests of a transaction that has ended. The broker must refuse them.
    LateBatch(Batch),
    LateOffset(TxnId),
    LateCommit,
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Commit,
    Abort,
    /// A new instance of the producer starts, and the old one goes on as a zombie.
    Fence,
    /// The producer is silent until the broker has aborted, and then goes on as a zombie.
    Timeout,
}

#[derive(Clone, Debug)]
pub struct Planner {
    pub producer: u32,
    pub protocol: Protocol,
    /// The last number of a record or transaction.
    number: u32,
    pub steps: VecDeque<Step>,
}

impl Planner {
    pub fn new(producer: u32, protocol: Protocol) -> Self {
        let mut planner = Self { producer, protocol, number: 0, steps: VecDeque::new() };
        planner.start_over();
        planner
    }

    /// Gives up the plan, and starts a new instance.
    pub fn start_over(&mut self) {
        self.steps.clear();
        self.init(LONG_TIMEOUT_MS);
    }

    pub fn init(&mut self, timeout_ms: i32) {
        self.steps.push_back(Step::Init { timeout_ms });
    }

    /// Plans one transaction, or one batch of an idempotent producer.
    pub fn random(&mut self, dice: &Dice) {
        let write =
            || (dice.pick(&PARTITIONS), if dice.one_in(50) { LARGE } else { dice.pick(&[0, 100, 3000]) });
        if self.protocol == Protocol::Idempotent {
            return self.send(None, write());
        }
        let ending = match dice.below(20) {
            0 => Ending::Timeout,
            1..3 => Ending::Fence,
            3..9 => Ending::Abort,
            _ => Ending::Commit,
        };
        // The time-out can also strike in the middle of any request.
        let is_hurried = ending == Ending::Timeout || dice.one_in(12);
        if is_hurried {
            self.init(1 + dice.below(40) as i32);
        }
        let writes: Vec<_> = (0..dice.below(5)).map(|_| write()).collect();
        let txn = self.begin(&writes, writes.is_empty() || dice.one_in(2));
        // In the first protocol, no broker can tell these from requests of the open transaction.
        if self.protocol == Protocol::V2 && dice.one_in(5) {
            self.zombie(dice.pick(&PARTITIONS));
        }
        let partition = writes.first().map_or(PARTITIONS[0], |(partition, _)| *partition);
        self.end(txn, ending, partition);
        if dice.one_in(5) {
            self.late_writes(partition);
        }
        if is_hurried {
            self.init(LONG_TIMEOUT_MS);
        }
    }

    /// Opens a transaction with a batch of about the given size for each partition.
    pub fn begin(&mut self, writes: &[(Partition, usize)], has_offsets: bool) -> TxnId {
        let txn = self.next_txn();
        let is_explicit = self.protocol == Protocol::V1;
        for (at, &(partition, bytes)) in writes.iter().enumerate() {
            if is_explicit && writes[..at].iter().all(|(earlier, _)| *earlier != partition) {
                self.steps.push_back(Step::AddPartition(partition));
            }
            self.send(Some(txn), (partition, bytes));
        }
        if has_offsets {
            self.steps.extend(is_explicit.then_some(Step::AddGroup));
            self.steps.push_back(Step::SendOffset(txn));
        }
        txn
    }

    /// Ends a transaction. If that leaves a zombie, it writes to `partition`.
    pub fn end(&mut self, txn: TxnId, ending: Ending, partition: Partition) {
        self.steps.push_back(match ending {
            Ending::Commit => Step::Commit(txn),
            Ending::Abort => Step::Abort(txn),
            Ending::Fence => Step::Init { timeout_ms: LONG_TIMEOUT_MS },
            Ending::Timeout => Step::AwaitTimeout,
        });
        if matches!(ending, Ending::Fence | Ending::Timeout) {
            self.zombie(partition);
        }
        self.steps.push_back(Step::FetchOffset);
    }

    pub fn send(&mut self, txn: Option<TxnId>, write: (Partition, usize)) {
        let batch = self.batch(txn, write);
        self.steps.push_back(Step::Send(batch));
    }

    /// For the checker, late writes are a transaction of their own that nobody commits.
    pub fn late_writes(&mut self, partition: Partition) {
        let txn = self.next_txn();
        let batch = self.batch(Some(txn), (partition, if txn.number.is_multiple_of(16) { LARGE } else { 0 }));
        self.steps.extend([Step::LateBatch(batch), Step::LateOffset(txn)]);
    }

    fn zombie(&mut self, partition: Partition) {
        self.late_writes(partition);
        self.steps.push_back(Step::LateCommit);
    }

    fn batch(&mut self, txn: Option<TxnId>, (partition, bytes): (Partition, usize)) -> Batch {
        let count = [1, 2, 4, 1, 3][self.number as usize % 5];
        let records = (0..count).map(|_| RecordId { producer: self.producer, number: self.next_number() });
        Batch { partition, txn, records: records.collect(), padding: bytes / count }
    }

    fn next_txn(&mut self) -> TxnId {
        TxnId { producer: self.producer, number: self.next_number() }
    }

    fn next_number(&mut self) -> u32 {
        self.number += 1;
        self.number
    }
}
