//! Tests the sequencer against a model of a Kafka broker, over a network that loses, refuses and delays
//! requests. The log must always match the reported outcomes.

use std::{
    collections::{BTreeMap, VecDeque},
    env,
};

use proptest::{prelude::*, test_runner::Config};

use super::*;

/// The number of batches whose sequence numbers a broker remembers.
const REMEMBERED: usize = 5;

/// The log of a partition, and the broker's knowledge of the producer.
#[derive(Default)]
struct Log {
    batches: Vec<BatchNumber>,
    epoch: Option<i16>,
    next_sequence: i32,
    remembered: VecDeque<i32>,
}

impl Log {
    fn append(&mut self, request: Request) -> Attempt {
        let Request { batch, identity, base_sequence, records } = request;
        let epoch = identity.epoch.0;
        match self.epoch {
            Some(known) if epoch < known => return Attempt::Fenced,
            Some(known) if epoch == known => {
                if self.remembered.contains(&base_sequence) {
                    return Attempt::Written;
                }
                if base_sequence != self.next_sequence {
                    return Attempt::OutOfOrder;
                }
            }
            Some(_) if base_sequence != 0 => return Attempt::OutOfOrder,
            Some(_) => self.remembered.clear(),
            // A broker that does not know the producer accepts any sequence number.
            None => {}
        }
        self.epoch = Some(epoch);
        self.next_sequence = base_sequence + records;
        self.remembered.push_back(base_sequence);
        if self.remembered.len() > REMEMBERED {
            self.remembered.pop_front();
        }
        self.batches.push(batch);
        Attempt::Written
    }
}

#[derive(Clone, Copy, Debug)]
struct Request {
    batch: BatchNumber,
    identity: Identity,
    base_sequence: i32,
    records: i32,
}

#[derive(Clone, Debug)]
enum Action {
    Push(i32),
    Send,
    /// The broker responds to the oldest request.
    Answer,
    /// The broker refuses the oldest request because it is not the leader.
    Refuse,
    /// The broker writes the batch, but cannot confirm that the replicas have it.
    Unsure,
    /// The broker refuses the batch for good.
    Fail,
    /// The connection breaks. The broker has received this many requests. The others may arrive late.
    Cut(usize),
    /// A request of a broken connection arrives late.
    ComesLate(usize),
    /// A batch is given up.
    Abandon(usize),
    /// Another partition needed a new identity.
    AnotherIdentity,
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        6 => (1..4).prop_map(Action::Push),
        8 => Just(Action::Send),
        6 => Just(Action::Answer),
        2 => Just(Action::Refuse),
        1 => Just(Action::Unsure),
        1 => Just(Action::Fail),
        2 => (0_usize..6).prop_map(Action::Cut),
        2 => (0_usize..8).prop_map(Action::ComesLate),
        2 => (0_usize..8).prop_map(Action::Abandon),
        1 => Just(Action::AnotherIdentity),
    ]
}

struct Simulation {
    sequencer: Sequencer,
    identity: Identity,
    log: Log,
    sent: VecDeque<Request>,
    late: Vec<Request>,
    records: BTreeMap<BatchNumber, i32>,
    outcomes: BTreeMap<BatchNumber, AfterAttempt>,
}

impl Simulation {
    fn new() -> Self {
        Self {
            sequencer: Sequencer::default(),
            identity: Identity { id: ProducerId(1), epoch: ProducerEpoch(0) },
            log: Log::default(),
            sent: VecDeque::new(),
            late: Vec::new(),
            records: BTreeMap::new(),
            outcomes: BTreeMap::new(),
        }
    }

    fn act(&mut self, action: &Action) {
        match action {
            Action::Push(records) => {
                let batch = BatchNumber(self.records.len() as u64);
                self.records.insert(batch, *records);
                self.sequencer.push(batch, *records);
            }
            Action::Send => self.send(),
            Action::Answer => self.answer(|log, request| log.append(request)),
            Action::Refuse => self.answer(|_, _| Attempt::Refused),
            Action::Fail => self.answer(|_, _| Attempt::Failed),
            Action::Unsure => self.answer(|log, request| {
                log.append(request);
                Attempt::Unknown
            }),
            Action::Cut(come) => {
                let sent = std::mem::take(&mut self.sent);
                for (place, request) in sent.into_iter().enumerate() {
                    if place < *come {
                        self.log.append(request);
                    } else {
                        self.late.push(request);
                    }
                    self.ended(request.batch, Attempt::Unknown);
                }
            }
            Action::ComesLate(which) => {
                if *which < self.late.len() {
                    let request = self.late.remove(*which);
                    self.log.append(request);
                }
            }
            Action::Abandon(which) => {
                let unsettled = self.records.keys().filter(|batch| !self.outcomes.contains_key(batch));
                if let Some(batch) = unsettled.copied().nth(*which) {
                    let written = self.sequencer.abandon(batch).expect("it is not settled");
                    self.outcomes.insert(batch, AfterAttempt::Failed(written));
                }
            }
            Action::AnotherIdentity => self.another_identity(),
        }
    }

    fn another_identity(&mut self) {
        self.identity.epoch.0 += 1;
    }

    fn send(&mut self) {
        let is_ready = self.sequencer.is_ready(false);
        let next = self.sequencer.next(self.identity);
        assert!(is_ready || next == Next::Nothing);
        match next {
            Next::Send { batch, identity, base_sequence } => {
                let records = self.records[&batch];
                self.sent.push_back(Request { batch, identity, base_sequence, records });
                assert!(self.sent.len() <= UNDER_WAY_MAX);
            }
            Next::AnotherIdentity => self.another_identity(),
            Next::Nothing => {}
        }
    }

    fn answer(&mut self, answer: impl FnOnce(&mut Log, Request) -> Attempt) {
        if let Some(request) = self.sent.pop_front() {
            let attempt = answer(&mut self.log, request);
            self.ended(request.batch, attempt);
        }
    }

    fn ended(&mut self, batch: BatchNumber, attempt: Attempt) {
        let after = self.sequencer.ended(batch, attempt);
        let is_settled = self.outcomes.contains_key(&batch);
        assert_eq!(after == AfterAttempt::Forgotten, is_settled, "{batch:?}");
        if matches!(after, AfterAttempt::Delivered | AfterAttempt::Failed(_)) {
            self.outcomes.insert(batch, after);
        }
    }

    /// Ends all failures, so that every batch must get an outcome.
    fn calm_down(&mut self) {
        for _ in 0..20 * (self.records.len() + 1) {
            self.send();
            self.answer(|log, request| log.append(request));
        }
        assert!(self.sequencer.is_idle(), "a batch waits forever");
    }

    fn check(&self) {
        for batch in self.records.keys() {
            let times = self.log.batches.iter().filter(|logged| *logged == batch).count();
            match self.outcomes.get(batch) {
                Some(AfterAttempt::Delivered) => assert_eq!(times, 1, "{batch:?} was delivered"),
                Some(AfterAttempt::Failed(Written::No)) => assert_eq!(times, 0, "{batch:?} was not written"),
                Some(AfterAttempt::Failed(Written::Maybe)) => {
                    assert!(times <= 1, "{batch:?} is there {times} times")
                }
                other => panic!("{batch:?}: {other:?}"),
            }
        }
        let delivered =
            self.log.batches.iter().filter(|batch| self.outcomes[batch] == AfterAttempt::Delivered);
        assert!(delivered.is_sorted(), "out of order: {:?}", self.log.batches);
    }
}

fn cases() -> u32 {
    env::var("OTTLA_PRODUCER_CASES").map_or(100, |cases| cases.parse().expect("a number"))
}

proptest! {
    #![proptest_config(Config { cases: cases(), failure_persistence: None, ..Config::default() })]

    #[test]
    fn the_log_matches_the_outcomes(actions in prop::collection::vec(action(), 1..120)) {
        let mut simulation = Simulation::new();
        actions.iter().for_each(|action| simulation.act(action));
        simulation.calm_down();
        while !simulation.late.is_empty() {
            simulation.act(&Action::ComesLate(0));
        }
        simulation.check();
    }
}
