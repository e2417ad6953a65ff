//! A share group with dead letters and a schedule, while its members and brokers die.

mod check;
mod clients;

use std::{thread, time::Duration};

use ottla_simulator::seeds;
use ottla_storage_local::{Options, Sorting};
use ottla_testing_internal::{MachineImage, NOTHING, Setup, SimMachine};
use rustix::process::Signal;

use self::clients::World;
use super::{
    machine::{Durability, Machine, check_sealing},
    run::Dice,
};
use crate::{cluster::deployment::Deployment, kill::process::Broker};

const CRASHES: usize = 4;

fn each_seed(test: impl Fn(&Dice)) {
    for seed in seeds(1) {
        println!("seed {seed}");
        test(&Dice::new(seed));
    }
}

#[test]
fn kills() {
    each_seed(|dice| {
        let data = tempfile::tempdir().unwrap();
        let first = Broker::start(data.path());
        let (address, mut broker) = (first.address, Some(first));
        World::run(&[address], dice, |world| {
            for _ in 0..CRASHES {
                world.await_progress(dice);
                world.set_brokers(&[]);
                broker.take().unwrap().kill();
                world.set_brokers(&[broker.insert(Broker::start(data.path())).address]);
            }
        });
    });
}

#[test]
fn power_cuts() {
    cut_power(&Machine::new(Durability::Fsync).options);
}

#[test]
fn power_cuts_with_unsorted_records() {
    cut_power(&Machine::with_sorting(Sorting::Never).options);
}

fn cut_power(options: &Options) {
    each_seed(|dice| {
        let mut has_sealed = false;
        let start = |image| SimMachine::start(image, options, &Setup::default());
        let first = start(MachineImage::default());
        let (address, mut machine) = (first.address(), Some(first));
        World::run(&[address], dice, |world| {
            for _ in 0..CRASHES {
                world.await_progress(dice);
                world.set_brokers(&[]);
                // The history has nothing that is later than this step. The mark makes the disk record the commits so far.
                let old = machine.take().unwrap();
                old.disk().mark(0);
                let first_step = old.disk().record().ops().len();
                thread::park_timeout(Duration::from_millis(dice.pick(&[0, 2])));
                let recording = old.stop();
                has_sealed |= recording.has_sealed();
                let steps = recording.steps().into_iter().filter(|step| *step >= first_step);
                let image = recording.cut(dice.pick(&Vec::from_iter(steps.take(3))), dice.seed(), NOTHING);
                world.set_brokers(&[machine.insert(start(image)).address()]);
            }
        });
        check_sealing(options, has_sealed || machine.unwrap().stop().has_sealed());
    });
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn brokers_of_a_cluster_fail() {
    each_seed(|dice| {
        let mut cluster = Deployment::start(3);
        World::run(&cluster.addresses(), dice, |world| {
            for _ in 0..CRASHES {
                world.await_progress(dice);
                let broker = &mut cluster.brokers[dice.below(3)];
                match dice.below(4) {
                    0 => _ = broker.end(Signal::TERM),
                    1 => broker.to_postgres.cut(),
                    _ => _ = broker.end(Signal::KILL),
                }
                world.await_progress(dice);
                cluster.start_missing();
            }
        });
        cluster.check_storage();
    });
}
