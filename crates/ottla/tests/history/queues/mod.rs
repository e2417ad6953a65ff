//! A share group with dead letters and a schedule, while its members and brokers die.

mod check;
mod clients;
mod http;

use std::{thread, time::Duration};

use ottla_simulator::{seeds, simulate};
use ottla_storage::SHARDS;
use ottla_storage_local::{Options, Sorting};
use ottla_storage_sim::Faults;
use ottla_testing_internal::{MachineImage, NOTHING, Setup, SimMachine};
use rustix::process::Signal;

use self::clients::World;
use super::{
    bucket,
    machine::{Durability, Machine, check_sealing},
    run::{Dice, Run},
};
use crate::{
    cluster::deployment::Deployment,
    kill::process::Broker,
    serve::process::http_address,
    simulated_cluster::site::{Member, Site, until},
};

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
        let (first, http) = Broker::start_with_http(data.path());
        let address = first.address;
        let mut broker = Some(first);
        World::run(&[address], &[http], dice, |world| {
            for _ in 0..Run::sample_or_full(1, CRASHES) {
                world.await_progress(dice);
                world.set_brokers(&[]);
                broker.take().unwrap().kill();
                let (next, http) = Broker::start_with_http(data.path());
                world.set_brokers(&[broker.insert(next).address]);
                world.set_http(&[http]);
            }
        });
    });
}

#[test]
fn power_cuts() {
    cut_power(&Machine::new(Durability::Fsync).options, Run::sample_or_full(1, CRASHES));
}

#[test]
fn power_cuts_with_unsorted_records() {
    // A shorter run might seal no records.
    cut_power(&Machine::with_sorting(Sorting::Never).options, CRASHES);
}

fn cut_power(options: &Options, crashes: usize) {
    each_seed(|dice| {
        let mut has_sealed = false;
        let setup = Setup { settings: &["http.listen=127.0.0.1:0"], ..Setup::default() };
        let start = |image| SimMachine::start(image, options, &setup);
        let first = start(MachineImage::default());
        let address = first.address();
        let http = first.broker().http_address();
        let mut machine = Some(first);
        World::run(&[address], &[http], dice, |world| {
            for _ in 0..crashes {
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
                let next = machine.insert(start(image));
                world.set_brokers(&[next.address()]);
                world.set_http(&[next.broker().http_address()]);
            }
        });
        check_sealing(options, has_sealed || machine.unwrap().stop().has_sealed());
    });
}

#[test]
fn restores_of_each_cut() {
    simulate(1, |seed| {
        let dice = &Dice::new(seed);
        let mut moments = Vec::new();
        let setup = Setup { settings: &["http.listen=127.0.0.1:0"], ..Setup::default() };
        let site = bucket::Site { options: Machine::new(Durability::Fsync).options, setup, dice };
        let host = site.start();
        let world = World::run(&[host.broker.address()], &[host.broker.http_address()], dice, |world| {
            world.set_pause_ms(20);
            world.await_progress(dice);
            moments = host.cut_at_random(dice, &|| world.history_len());
        });
        for moment in moments.into_iter().step_by(Run::sample_or_full(5, 1)) {
            println!("{moment:?}");
            world.finish_from(moment, site.restore(&host.store, moment.cut).broker.address(), dice);
        }
    });
}

#[test]
fn restores_of_the_parts_of_a_backlog() {
    simulate(1, |seed| {
        let dice = &Dice::new(seed);
        let mut moments = Vec::new();
        let setup = Setup { settings: &["http.listen=127.0.0.1:0"], ..Setup::default() };
        let site = bucket::Site { options: Machine::new(Durability::Fsync).options, setup, dice };
        let copy = ottla_storage_bucket::CopyOptions { backlog_bytes: 16 << 10, ..Default::default() };
        let host = site.start_with(&copy);
        let world = World::run(&[host.broker.address()], &[host.broker.http_address()], dice, |world| {
            world.set_pause_ms(100);
            world.await_progress(dice);
            moments = host.cut_after_outage(&|| world.history_len());
        });
        assert!(moments.len() >= 2, "{moments:?}");
        for moment in moments.into_iter().step_by(Run::sample_or_full(5, 1)) {
            println!("{moment:?}");
            world.finish_from(moment, site.restore(&host.store, moment.cut).broker.address(), dice);
        }
    });
}

#[test]
fn brokers_of_a_simulated_cluster_fail() {
    simulate(1, |seed| {
        let dice = &Dice::new(seed);
        let site = Site::new();
        let members: [Member; 2] = site.start();
        let brokers = members.each_ref().map(|it| it.kafka.address());
        let http = members.each_ref().map(|it| it.kafka.http_address());
        // Whether the broker is between the steps of a delivery.
        let has_outgoing_batch = |member: &Member| {
            let broker = member.kafka.broker();
            let routes = site.runtime.block_on(broker.storage().groups().routes()).unwrap_or_default();
            routes.iter().map(|it| it.route.to_row()).any(|row| {
                let topic =
                    broker.topics().named(&row.topic).filter(|_| row.source.starts_with('>')).cloned();
                topic.is_some_and(|it| broker.ownership().leads(&it.partitions[row.partition as usize]))
            })
        };
        World::run(&brokers, &http, dice, |world| {
            site.cluster.set_faults(Faults { latency: Duration::from_millis(10), ..Faults::default() });
            for fault in Run::sample_or_full(1..2, 0..3) {
                world.set_pause_ms(20);
                world.await_progress(dice);
                let mut victim = 0;
                until(|| {
                    victim = 1 - victim;
                    has_outgoing_batch(&members[victim]) && members[victim].shards() < SHARDS
                });
                world.set_pause_ms(200);
                let host = &members[victim].host;
                match fault {
                    0 => site.cluster.fail_over(),
                    1 => host.set_frozen(true),
                    _ => host.set_reaches_database(false),
                }
                until(|| fault == 0 || members[1 - victim].shards() == SHARDS);
                host.set_frozen(false);
                host.set_reaches_database(true);
            }
            site.cluster.set_faults(Faults::default());
        });
    });
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn brokers_of_a_cluster_fail() {
    each_seed(|dice| {
        let mut cluster = Deployment::prepare(3, "64MiB");
        cluster.http_listen = "127.0.0.1:0";
        cluster.start_missing();
        let http = |cluster: &Deployment| {
            Vec::from_iter(cluster.brokers.iter().map(|it| http_address(&it.output()).unwrap()))
        };
        World::run(&cluster.addresses(), &http(&cluster), dice, |world| {
            for _ in 0..CRASHES {
                world.await_progress(dice);
                let failing = dice.below(3);
                let mut others = http(&cluster);
                others.remove(failing);
                world.set_http(&others);
                let broker = &mut cluster.brokers[failing];
                match dice.below(4) {
                    0 => _ = broker.end(Signal::TERM),
                    1 => broker.to_postgres.cut(),
                    _ => _ = broker.end(Signal::KILL),
                }
                world.await_progress(dice);
                cluster.start_missing();
                world.set_http(&http(&cluster));
            }
        });
        cluster.check_storage();
    });
}
