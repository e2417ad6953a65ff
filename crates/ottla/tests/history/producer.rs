//! A producer that takes the steps of its plan, and records them.
//!
//! It saves its state in the history before each step. So it can continue from any prefix of the history, with a
//! retry of the request that was pending then.

use super::{
    connection::{Connection, Delivery, Failure, Outcome},
    consumer::fetch_offset,
    events::{Event, History},
    plan::{LONG_TIMEOUT_MS, Planner, Step},
    requests::{Identity, Protocol},
    run::Dice,
};

#[derive(Clone, Debug)]
pub struct Producer {
    pub planner: Planner,
    /// Whether this instance has a short time-out, or the broker may have lost its batches.
    pub may_be_refused: bool,
    identity: Identity,
    /// The identity of the previous transaction or instance, for late requests.
    former: Identity,
}

impl Producer {
    pub fn new(number: u32, protocol: Protocol) -> Self {
        let identity = Identity::new(number, protocol);
        Self {
            planner: Planner::new(number, protocol),
            may_be_refused: false,
            former: identity.clone(),
            identity,
        }
    }

    pub fn save(&self, history: &History) {
        history.record(Event::Saved(Box::new(self.clone())));
    }

    /// Takes all planned steps. The broker must stay alive.
    pub fn finish(&mut self, connection: &mut Connection<'_>, history: &History) {
        while !self.planner.steps.is_empty() {
            self.step(connection, history).unwrap();
        }
        self.save(history);
    }

    /// Takes one step of an endless plan, over a network that loses responses.
    pub fn random_step(
        &mut self,
        connection: &mut Connection<'_>,
        history: &History,
        dice: &Dice,
    ) -> Outcome {
        if self.planner.steps.is_empty() {
            self.planner.random(dice);
        }
        // The protocol protects only these requests against a delay.
        let may_race = match self.planner.steps[0] {
            Step::Send(_) => true,
            Step::SendOffset(_) | Step::Commit(_) | Step::Abort(_) => self.identity.protocol == Protocol::V2,
            _ => false,
        };
        connection.delivery = match dice.below(10) {
            0 => Delivery::Repeated,
            1 if may_race => Delivery::Racing,
            _ => Delivery::Once,
        };
        self.step(connection, history)
    }

    fn step(&mut self, connection: &mut Connection<'_>, history: &History) -> Outcome {
        self.save(history);
        let step = self.planner.steps.pop_front().expect("a step is planned");
        let is_late = matches!(step, Step::LateBatch(_) | Step::LateOffset(_) | Step::LateCommit);
        match self.request(&step, connection, history) {
            Ok(()) if is_late => {
                history.record(Event::WrongAnswer(format!("accepted {step:?} of {:?}", self.former)))
            }
            Err(Failure::Refused(_)) if is_late => history.record(Event::Refused),
            Err(Failure::Refused(code)) => {
                let what = format!("{code:?} for {step:?} of {:?}", self.identity);
                assert!(!matches!(step, Step::Init { .. }), "{what}");
                history.record(if self.may_be_refused { Event::Refused } else { Event::WrongAnswer(what) });
                self.planner.start_over();
            }
            outcome => return outcome,
        }
        Ok(())
    }

    fn request(&mut self, step: &Step, connection: &mut Connection<'_>, history: &History) -> Outcome {
        match step {
            Step::Init { timeout_ms } => {
                self.continue_as(connection.init(&self.identity, *timeout_ms)?);
                self.may_be_refused = *timeout_ms < LONG_TIMEOUT_MS;
            }
            Step::AddPartition(partition) => connection.add_partition(&self.identity, *partition)?,
            Step::Send(batch) => {
                history.record(Event::Sending(batch.clone()));
                let offset = connection.produce(&mut self.identity, batch)?;
                history.record(Event::Written { batch: batch.clone(), offset });
            }
            Step::AddGroup => connection.add_group(&self.identity)?,
            Step::SendOffset(txn) => {
                connection.send_offset(&self.identity, *txn)?;
                history.record(Event::OffsetsAdded(*txn));
            }
            Step::Commit(txn) => {
                history.record(Event::Committing(*txn));
                self.continue_as(connection.end(&self.identity, true)?);
                history.record(Event::Committed(*txn));
            }
            Step::Abort(txn) => {
                self.continue_as(connection.end(&self.identity, false)?);
                history.record(Event::Aborted(*txn));
            }
            Step::AwaitTimeout => {
                if !connection.wait_until(|connection| connection.is_idle(&self.identity))? {
                    history.record(Event::StillOpen(format!("no time-out for {:?}", self.identity)));
                }
                self.former = self.identity.clone();
            }
            Step::FetchOffset => _ = fetch_offset(connection, history, self.planner.producer, true)?,
            Step::LateBatch(batch) => {
                history.record(Event::Sending(batch.clone()));
                connection.produce(&mut self.former, batch)?;
            }
            Step::LateOffset(txn) => connection.send_offset(&self.former, *txn)?,
            Step::LateCommit => _ = connection.end(&self.former, true)?,
        }
        Ok(())
    }

    fn continue_as(&mut self, next: Identity) {
        self.former = std::mem::replace(&mut self.identity, next);
    }
}
