//! Devices work while random faults hit a simulated cluster. `docs/internals/history-checker.md` has the rules for their history.

mod check;
mod clients;
mod faults;

use std::{
    net::SocketAddr,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use ottla_simulator::{run_seed, simulate};
use ottla_storage::{Random, SeededRandom};
use ottla_storage_sim::{Faults, Flaw, SimCluster};

use self::check::History;
use crate::{
    site::{Kind, Site, pause},
    support::add_partitions,
};

const BROKERS: usize = 3;
const FAULTS: usize = 4;

/// The state that the threads of a run share.
struct Run {
    random: SeededRandom,
    addresses: Mutex<Vec<SocketAddr>>,
    is_ending: AtomicBool,
}

impl Run {
    fn below(&self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    fn goes_on(&self) -> bool {
        !self.is_ending.load(Ordering::Relaxed)
    }

    fn announce(&self, site: &Site) {
        *self.addresses.lock().unwrap() = site.members.iter().map(|it| it.broker.mqtt_address()).collect();
    }
}

/// Dropping it ends the clients, also after a panic.
struct Ending<'a>(&'a Run);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.is_ending.store(true, Ordering::Relaxed);
    }
}

fn play(seed: u64, flaw: Option<Flaw>) -> History {
    let run = &Run { random: SeededRandom::new(seed), addresses: Mutex::default(), is_ending: false.into() };
    let mut site = Site::start(&[]);
    let mut history = History::default();
    site.cluster = if seed % 5 == 3 { SimCluster::new(seed).without_bucket() } else { SimCluster::new(seed) };
    site.config.checkpoint_interval = Duration::from_millis(run.pick(&[200, 2000, 60_000]));
    (0..BROKERS).for_each(|_| site.join(Kind::Mqtt));
    add_partitions(site.active(), 3);
    run.announce(&site);
    let devices = clients::subscribe(site.active());
    site.cluster.set_flaw(flaw);
    let of_calls = Faults {
        latency: Duration::from_millis(run.pick(&[1, 5, 30])),
        lateness: Duration::from_secs(3),
        database: run.pick(&[0.0, 0.0, 0.002]),
        bucket: run.pick(&[0.0, 0.02, 0.1]),
        damage: run.pick(&[0.0, 0.05]),
    };
    let devices = thread::scope(|scope| {
        let ending = Ending(run);
        let devices = devices.map(|device| scope.spawn(move || clients::work(run, device)));
        let visitor = scope.spawn(|| clients::visit(run));
        for round in 0..FAULTS {
            site.cluster.set_faults(of_calls);
            faults::inject(run, &mut site, round, &mut history);
        }
        site.cluster.set_faults(Faults::default());
        drop(ending);
        history.visited = visitor.join().unwrap();
        devices.map(|device| device.join().unwrap())
    });
    // A call that the last outage has swallowed ends its incarnation only at its time-out of 20 s.
    pause(24_000);
    clients::finish(site.active(), devices, &mut history);
    history
}

#[test]
fn random_faults_cause_no_anomalies() {
    simulate(1, |seed| {
        let history = play(seed, None);
        println!("{} records, {} probes of a replaced broker", history.stored.len(), history.probes.len());
        assert_eq!(history.anomalies(), [].into());
        check::notices_planted_anomalies(&history);
    });
}

#[test]
fn the_checker_catches_a_database_that_answers_before_it_commits() {
    let body = |seed| println!("{:?}", play(seed, Some(Flaw::EarlyAnswer)).anomalies());
    assert!((0..30).any(|seed| {
        let output = run_seed(seed, &body).output;
        println!("seed {seed}: {output}");
        output.contains("Lost:")
    }));
}
