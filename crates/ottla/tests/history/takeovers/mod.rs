//! Machines with `--failover` replace each other under load, and lose nothing. `docs/internals/simulation.md` describes the run.

mod changes;
mod node;
mod records;
mod waits;

use std::{
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    thread,
    time::Duration,
};

use ottla_simulator::{seeds, simulate};
use ottla_testing_internal::{SimBucket, eventually};

use self::{
    changes::{Admin, Committer},
    node::{Addresses, Fault, Node},
    records::{Logs, Producer, Publisher, Reader},
};
use super::{
    connection::Outcome,
    requests::Protocol,
    run::{Dice, Run},
};

const SEEDS: u64 = 3;
/// The longest pause of a client between two steps. It is longer while no broker works, which saves the test's time.
const BUSY_MS: usize = 400;
const WAITING_MS: usize = 12_000;

/// A client that outlives the brokers, and remembers what they have told it.
trait Client: Send {
    /// Makes one change, or reads. The outcome of a failed step is unknown.
    fn step(&mut self, at: Addresses, dice: &Dice) -> Outcome;

    /// Checks that this broker, whose records are `logs`, agrees with all earlier answers.
    fn check(&self, at: Addresses, logs: &Logs);

    /// Goes on with a healthy successor.
    fn resume(&mut self, at: Addresses, dice: &Dice) {
        insist(|| self.step(at, dice));
    }
}

#[test]
fn no_takeover_loses_an_acknowledged_change() {
    let takeovers = Run::sample_or_full(3, 10);
    simulate(SEEDS, |seed| {
        let dice = &Dice::new(seed);
        let store = SimBucket::new(seed);
        let mut owner = Node::first(&store, dice);
        let at = owner.addresses();
        let mut clients: Vec<Box<dyn Client>> = vec![
            Box::new(Producer::new(at, 0, Protocol::Idempotent)),
            Box::new(Producer::new(at, 1, dice.pick(&[Protocol::V1, Protocol::V2]))),
            Box::new(Publisher::http()),
            Box::new(Publisher::mqtt()),
            Box::new(Reader::default()),
            Box::new(Admin::default()),
            Box::new(Committer::default()),
        ];
        for number in 0..takeovers {
            let fault = Fault::ALL[(seed as usize + number) % Fault::ALL.len()];
            println!("takeover {number}: {fault:?}");
            owner = replace(owner, fault, &store, &mut clients, dice);
            let at = owner.addresses();
            check(at, &clients);
            clients.iter_mut().for_each(|client| client.resume(at, dice));
        }
        check(owner.addresses(), &clients);
    });
    println!("{} takeovers", takeovers * seeds(ottla_sweep::sample_or_full(1, SEEDS)).count());
}

/// Returns the successor. The clients use the old owner until after the takeover, so any late answer of it counts too.
fn replace(
    mut owner: Node,
    fault: Fault,
    store: &SimBucket,
    clients: &mut [Box<dyn Client>],
    dice: &Dice,
) -> Node {
    let at = owner.addresses();
    let claims = || Vec::from_iter(store.keys().into_iter().filter(|key| key.starts_with("claims/")));
    let earlier_claims = claims();
    let mut successor = Node::start(store, dice);
    under_load(at, clients, dice, |set_pace| {
        pause(dice, 1500);
        if dice.one_in(3) {
            set_pace(WAITING_MS);
            disturb_store([&owner.link, &successor.link], dice);
            set_pace(BUSY_MS);
            pause(dice, 1500);
        }
        owner.suffer(fault);
        pause(dice, 500);
        set_pace(WAITING_MS);
        let mut failed = None;
        if dice.one_in(3) {
            // It fails between its claim and its first restore point, or soon after that.
            wait_until(|| claims() != earlier_claims);
            pause(dice, 2000);
            let fault = dice.pick(&Fault::ALL);
            println!("its first successor: {fault:?}");
            successor.suffer(fault);
            failed = Some(std::mem::replace(&mut successor, Node::start(store, dice)));
        }
        successor.wait_for_start();
        failed.iter().chain([&owner]).for_each(Node::reconnect);
        set_pace(BUSY_MS);
        pause(dice, 2000);
    });
    drop(owner);
    successor.serve(dice);
    successor
}

/// Runs all clients during `body`, which gets a function that changes their longest pause.
fn under_load(
    at: Addresses,
    clients: &mut [Box<dyn Client>],
    dice: &Dice,
    body: impl FnOnce(&dyn Fn(usize)),
) {
    /// Ends the clients, even after a failed assertion.
    struct Stop<'a>(&'a dyn Fn(usize));

    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            (self.0)(0);
        }
    }

    let pace_ms = &AtomicUsize::new(BUSY_MS);
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for client in clients {
            threads.push(scope.spawn(move || {
                while pace_ms.load(SeqCst) > 0 {
                    // A successor must accept the repetition, so `resume` finds an error that lasts.
                    let _ = client.step(at, dice);
                    pause(dice, pace_ms.load(SeqCst));
                }
            }));
        }
        let set_pace = |most_ms: usize| {
            pace_ms.store(most_ms, SeqCst);
            threads.iter().for_each(|it| it.thread().unpark());
        };
        let _stop = Stop(&set_pace);
        body(&set_pace);
    });
}

/// Lets the store fail for all machines, for less or more than a lease.
fn disturb_store(links: [&SimBucket; 2], dice: &Dice) {
    let kind = dice.below(4);
    let set = |fails: bool| {
        for link in links {
            match kind {
                0 => link.set_down(fails),
                1 => link.stall(fails.then_some("")),
                2 => link.stall_writes(fails),
                _ => link.set_faults(if fails { 20 } else { 0 }),
            }
        }
    };
    set(true);
    pause(dice, dice.pick(&[500, 5000, 40_000]));
    set(false);
}

fn check(at: Addresses, clients: &[Box<dyn Client>]) {
    let mut logs = Logs::default();
    insist(|| logs.read_on(at));
    clients.iter().for_each(|client| client.check(at, &logs));
}

/// Repeats a request, as a client does, until it succeeds.
#[track_caller]
fn insist<T>(mut request: impl FnMut() -> Outcome<T>) -> T {
    let mut outcome = None;
    let _ = eventually(|| outcome.insert(request()).is_ok());
    outcome.unwrap().unwrap()
}

/// A takeover can need longer than [`eventually`] waits.
#[track_caller]
fn wait_until(mut holds: impl FnMut() -> bool) {
    for _ in 0..3000 {
        if holds() {
            return;
        }
        thread::park_timeout(Duration::from_millis(100));
    }
    panic!("it has not happened within five minutes");
}

fn pause(dice: &Dice, most_ms: usize) {
    thread::park_timeout(Duration::from_millis(dice.below(most_ms + 1) as u64));
}
