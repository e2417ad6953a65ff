//! The phases of a transactional producer.
//!
//! ```text
//!            ┌──────────────────────────────┬───────────┐
//!            v                              │           │
//!  init ─> Ready ─begin─> Open ─commit─> Committing ─> Renewing       any ─> Fenced
//!            ^             │                │ refused   ^
//!            │             │                v           │
//!            │             └─abort, drop─> Aborting ────┤
//!            └──────────────────────────────────────────┘
//! ```
//!
//! - A commit is sent only after all records and offsets are confirmed.
//! - Once a commit may have reached the coordinator, no abort is sent and no transaction begins until it answers.
//! - After an abort, or if a request to a coordinator was repeated, the next transaction has a new epoch. So a late request
//!   cannot join or end it.
//! - A session belongs to one cluster. If that cluster is replaced, the producer is fenced.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_protocol::ErrorCode;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::requests::{Protocol, Requests, fenced_by_new_cluster};
use crate::{
    consumer::GroupMetadata,
    coordinator::{ByPartition, Coordinator},
    error::{Error, ErrorKind},
    kafka::Kafka,
    producer::{sequencer::Identity, shared_producer::SharedProducer},
};

/// The state that a transactional producer shares with its transactions and its background work.
pub(crate) struct Session {
    pub(crate) requests: Requests,
    shared: Arc<SharedProducer>,
    state: Mutex<SessionState>,
    /// Held while an abort or a renewal is under way.
    settling: tokio::sync::Mutex<()>,
    /// Has a receiver for each request of the background work that is in flight.
    in_flight: watch::Sender<()>,
    /// Whether an earlier attempt may have committed the transaction.
    may_be_committed: AtomicBool,
    /// Whether adding partitions or sending offsets took several attempts. An earlier one may still arrive.
    has_repeated: AtomicBool,
}

struct SessionState {
    phase: Phase,
    identity: Identity,
    /// The number of calls that have sent offsets in this transaction.
    offset_calls: usize,
    /// The offsets of the calls that have succeeded.
    offsets: Vec<(GroupMetadata, ByPartition<i64>)>,
    /// The coordinator of the last group, which saves a search in each transaction.
    group: Option<Arc<Coordinator>>,
}

#[derive(Clone)]
enum Phase {
    Ready,
    Open,
    Committing,
    Aborting,
    /// The next transaction needs a new epoch.
    Renewing,
    Fenced(Error),
}

/// Why a commit was not confirmed.
pub(super) enum Uncommitted {
    /// The transaction will never commit.
    Failed(Error),
    Unknown(Error),
}

impl Session {
    /// Takes over a transactional id.
    pub(crate) async fn start(
        kafka: &Kafka,
        id: &str,
        timeout: Duration,
        shared: Arc<SharedProducer>,
    ) -> Result<Self, Error> {
        let (requests, identity) = loop {
            let bound = kafka.bound_to(kafka.incarnation());
            let started = async {
                let requests = Requests::connect(&bound, id, timeout).await?;
                let identity =
                    requests.coordinator.retry(kafka.deadline(), || requests.init(Identity::NONE)).await?;
                Ok::<_, Error>((requests, identity))
            };
            match started.await {
                // These requests were the first to find a new cluster.
                Err(_) if bound.incarnation() != kafka.incarnation() => {}
                started => break started?,
            }
        };
        let state =
            SessionState { phase: Phase::Ready, identity, offset_calls: 0, offsets: Vec::new(), group: None };
        Ok(Self {
            requests,
            shared,
            state: Mutex::new(state),
            settling: tokio::sync::Mutex::default(),
            in_flight: watch::Sender::new(()),
            may_be_committed: AtomicBool::new(false),
            has_repeated: AtomicBool::new(false),
        })
    }

    /// Delays an abort until the result is dropped. A batch that arrived after the abort would leave a hanging
    /// transaction in older brokers. Call this before taking work from the accumulator.
    pub(crate) fn delay_abort(&self) -> watch::Receiver<()> {
        self.in_flight.subscribe()
    }

    /// Adds partitions to the transaction, and then lets their slots send.
    pub(crate) async fn add_partitions(&self, slots: &[usize], partitions: &[(Arc<str>, i32)]) {
        let attempt = || async {
            self.check()?;
            self.requests.add_partitions(self.identity(), partitions).await
        };
        match self.retry(self.noting_repeats(attempt)).await {
            Ok(()) => {
                self.shared.change(|state| state.accumulator.partitions_added(slots, self.shared.now()))
            }
            Err(error) => drop(self.fail(&error)),
        }
    }

    pub(super) async fn begin(&self) -> Result<(), Error> {
        self.abort().await?;
        if self.requests.kafka.running()?.pool.incarnation() != self.requests.incarnation() {
            return Err(fenced_by_new_cluster());
        }
        let identity = self.identity();
        let adds_partitions = self.requests.protocol == Protocol::V1;
        self.shared.change(|state| {
            state.accumulator.begin_transaction(identity, adds_partitions, self.shared.now())
        });
        self.may_be_committed.store(false, Ordering::Relaxed);
        self.has_repeated.store(false, Ordering::Relaxed);
        let mut state = self.state.lock();
        state.phase = Phase::Open;
        state.offset_calls = 0;
        state.offsets = Vec::new();
        Ok(())
    }

    /// Makes a commit impossible. Returns the first failure of the transaction.
    pub(crate) fn fail(&self, cause: &Error) -> Error {
        self.shared.change(|state| state.accumulator.fail_transaction(cause, self.shared.now()))
    }

    pub(super) async fn send_offsets(
        &self,
        group: &GroupMetadata,
        offsets: ByPartition<i64>,
    ) -> Result<(), Error> {
        self.check()?;
        if offsets.is_empty() {
            return Ok(());
        }
        self.state.lock().offset_calls += 1;
        let commits: ByPartition<_> = offsets
            .iter()
            .map(|(key, &offset)| (key.clone(), (offset, group.epoch_at(key, offset))))
            .collect();
        let identity = self.identity();
        let coordinator = self.coordinator_of(group.group_id());
        let attempt = || async {
            if self.requests.protocol == Protocol::V1 {
                self.requests.add_group(identity, &coordinator).await?;
            }
            let send =
                self.requests.send_offsets(identity, &coordinator, group.owner_of(&offsets)?, &commits);
            group.send_checked(&coordinator, &offsets, send).await
        };
        coordinator
            .retry(self.requests.kafka.deadline(), self.noting_repeats(attempt))
            .await
            .map_err(|error| self.fail(&error))?;
        self.state.lock().offsets.push((group.clone(), offsets));
        Ok(())
    }

    /// Commits the open transaction, or the one whose outcome is unknown.
    pub(super) async fn commit(&self) -> Result<(), Uncommitted> {
        if let Phase::Open = self.phase() {
            if let Err(error) = self.flush().await {
                return Err(self.give_up(&error).await);
            }
            self.state.lock().phase = Phase::Committing;
        }
        let ended = if self.has_begun() { self.retry(|| self.try_commit()).await } else { Ok((None, false)) };
        match ended {
            Ok((next, was_repeated)) => {
                self.ended(next, was_repeated || self.has_repeated.load(Ordering::Relaxed));
                let offsets = mem::take(&mut self.state.lock().offsets);
                offsets.iter().for_each(|(group, offsets)| group.set_committed(offsets));
                Ok(())
            }
            Err(error) if self.may_be_committed.load(Ordering::Relaxed) => {
                self.note_fencing(&error);
                Err(Uncommitted::Unknown(error))
            }
            Err(error) => {
                self.state.lock().phase = Phase::Open;
                Err(self.give_up(&error).await)
            }
        }
    }

    /// Aborts the open transaction, if there is one, and prepares for the next.
    pub(super) async fn abort(&self) -> Result<(), Error> {
        self.discard();
        self.settle().await
    }

    /// Like [`abort`](Self::abort), without waiting. If it fails, the next `begin` tries again.
    pub(super) fn abort_in_background(self: &Arc<Self>) {
        self.discard();
        if let (Phase::Aborting, Ok(running)) = (self.phase(), self.requests.kafka.running()) {
            let session = self.clone();
            // Without a runtime, the coordinator aborts the transaction at its timeout.
            let _ = running.drivers.add(async move { drop(session.settle().await) });
        }
    }

    /// Waits until all records are delivered, and checks that all offsets are confirmed.
    async fn flush(&self) -> Result<(), Error> {
        // An error means that the producer has ended, and then all outcomes are known.
        let _ = self.shared.flush().await;
        self.check()?;
        let state = self.state.lock();
        if state.offsets.len() < state.offset_calls {
            return Err(Error::new(ErrorKind::Abortable, "a call of send_offsets was cancelled"));
        }
        Ok(())
    }

    /// Returns the next identity, and whether an earlier attempt may still be under way.
    async fn try_commit(&self) -> Result<(Option<Identity>, bool), Error> {
        // Set first, because the deadline can cancel this attempt.
        let before = self.may_be_committed.swap(true, Ordering::Relaxed);
        let ended = self.requests.end(self.identity(), true).await;
        let is_refusal = |error: &Error| {
            error.code() == Some(ErrorCode::CONCURRENT_TRANSACTIONS)
                || error.code() == Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
                || matches!(error.kind(), ErrorKind::Fenced | ErrorKind::Abortable)
        };
        if ended.as_ref().is_err_and(is_refusal) {
            self.may_be_committed.store(before, Ordering::Relaxed);
        }
        ended.map(|next| (next, before))
    }

    /// Aborts instead of committing.
    async fn give_up(&self, cause: &Error) -> Uncommitted {
        let failure = self.fail(cause);
        let fenced = self.abort().await.err().filter(|error| error.kind() == ErrorKind::Fenced);
        Uncommitted::Failed(fenced.unwrap_or(failure))
    }

    /// Stops sending the records of the open transaction.
    fn discard(&self) {
        if let Phase::Open = self.phase() {
            let failure = self.fail(&Error::new(ErrorKind::Abortable, "the program has aborted it"));
            let phase = match failure.kind() {
                ErrorKind::Fenced => Phase::Fenced(failure),
                _ if self.has_begun() => Phase::Aborting,
                _ => Phase::Ready,
            };
            self.state.lock().phase = phase;
        }
    }

    /// Does the steps that remain of the last transaction. Each can be repeated if the future is dropped.
    async fn settle(&self) -> Result<(), Error> {
        let _turn = self.settling.lock().await;
        loop {
            let next = match self.phase() {
                Phase::Ready | Phase::Open => return Ok(()),
                Phase::Fenced(error) => return Err(error),
                Phase::Committing => {
                    let what =
                        "the outcome of the last commit is unknown: commit it again, or build a new producer";
                    return Err(Error::new(ErrorKind::Closed, what));
                }
                Phase::Aborting => {
                    self.in_flight.closed().await;
                    self.retry(|| self.requests.end(self.identity(), false)).await
                }
                Phase::Renewing => self.retry(|| self.requests.init(self.identity())).await.map(Some),
            };
            self.ended(next.inspect_err(|error| self.note_fencing(error))?, true);
        }
    }

    fn ended(&self, next: Option<Identity>, needs_epoch: bool) {
        let mut state = self.state.lock();
        state.identity = next.unwrap_or(state.identity);
        state.phase = if needs_epoch && next.is_none() { Phase::Renewing } else { Phase::Ready };
    }

    fn note_fencing(&self, error: &Error) {
        if error.kind() == ErrorKind::Fenced {
            self.state.lock().phase = Phase::Fenced(error.clone());
        }
    }

    fn check(&self) -> Result<(), Error> {
        self.shared.change(|state| state.accumulator.transaction_failure().cloned()).map_or(Ok(()), Err)
    }

    /// Whether the coordinator may have heard of the transaction.
    fn has_begun(&self) -> bool {
        self.shared.change(|state| state.accumulator.has_transaction_begun())
            || self.state.lock().offset_calls > 0
    }

    fn coordinator_of(&self, group: &str) -> Arc<Coordinator> {
        let last = &mut self.state.lock().group;
        last.take_if(|last| *last.group() != *group);
        last.get_or_insert_with(|| Arc::new(Coordinator::new(&self.requests.kafka, group))).clone()
    }

    fn phase(&self) -> Phase {
        self.state.lock().phase.clone()
    }

    fn identity(&self) -> Identity {
        self.state.lock().identity
    }

    /// Wraps an attempt, so that a second call sets `has_repeated`.
    fn noting_repeats<F>(&self, attempt: impl Fn() -> F) -> impl Fn() -> F {
        let has_tried = AtomicBool::new(false);
        move || {
            self.has_repeated.fetch_or(has_tried.swap(true, Ordering::Relaxed), Ordering::Relaxed);
            attempt()
        }
    }

    async fn retry<T: Send + Sync + 'static, F: Future<Output = Result<T, Error>> + Send + Sync>(
        &self,
        attempt: impl Fn() -> F + Sync,
    ) -> Result<T, Error> {
        self.requests.coordinator.retry(self.requests.kafka.deadline(), attempt).await
    }
}
