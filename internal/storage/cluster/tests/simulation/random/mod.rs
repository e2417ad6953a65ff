//! Random runs from a seed: three brokers, their clients, and every kind of fault.
//!
//! | module | contents |
//! |---|---|
//! | `clients` | producers, readers, and an administrator who deletes records |
//! | `faults` | what happens to the brokers |
//! | `history` | what the clients saw, and the rules for it |
//! | `neighbours` | servers that half work |
//! | `latency` | runs of another kind: a steady producer, and one disturbance |
//!
//! `OTTLA_CLUSTER_SEEDS` sets the number of seeds, and `OTTLA_CLUSTER_SEED` the first one.

mod clients;
mod faults;
mod history;
mod latency;
mod neighbours;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_conformance::topic;
use ottla_storage::{Random, SeededRandom, Storage, TopicRow, TopicStore};
use ottla_storage_cluster::Options;
use ottla_storage_sim::{Faults, Flaw, RowCounts, SimCluster};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::within;
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use self::history::{Anomaly, History};
use super::broker::{Broker, millis, seconds, tiny};

/// `.ci/long` tries 2000.
const DEFAULT_SEEDS: u64 = 4;
const BROKERS: usize = 3;
const LOGS: u32 = 4;
/// How long clients work while faults happen.
const LOAD_TIME: Duration = seconds(6);
/// How long anything may take after the last fault.
const RECOVERY_MAX: Duration = seconds(60);

/// The state that the tasks of a run share.
struct Run {
    cluster: SimCluster,
    topic: TopicRow,
    options: Options,
    random: SeededRandom,
    /// The database before the first broker has joined. Once that has, it may return as another host of the URL.
    former_primary: Mutex<(SimCluster, bool)>,
    brokers: Mutex<[Option<Arc<Broker>>; BROKERS]>,
    history: Mutex<History>,
    is_ending: AtomicBool,
}

impl Run {
    fn below(&self, limit: usize) -> usize {
        (self.random.next_u64() % limit as u64) as usize
    }

    fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    async fn pause(&self, most_ms: usize) {
        sleep(millis(1 + self.below(most_ms) as u64)).await;
    }

    fn goes_on(&self) -> bool {
        !self.is_ending.load(Ordering::Relaxed)
    }

    fn report(&self, anomaly: Anomaly, detail: String) {
        self.history.lock().report(anomaly, detail);
    }
}

fn simulate<T>(run: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(run)
}

/// The first seed, and the number of seeds.
fn seeds() -> (u64, u64) {
    let variable = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let first = variable("OTTLA_CLUSTER_SEED");
    let count = variable("OTTLA_CLUSTER_SEEDS").unwrap_or(if first.is_some() { 1 } else { DEFAULT_SEEDS });
    (first.unwrap_or(0), count)
}

fn run(seed: u64, flaw: Option<Flaw>) -> History {
    simulate(async {
        let cluster = SimCluster::new(seed);
        let random = SeededRandom::new(!seed);
        let cluster = if seed % 5 == 3 && flaw.is_none() { cluster.without_bucket() } else { cluster };
        let pick = |choices: [usize; 3]| choices[random.next_u64() as usize % 3];
        let options = Options {
            // With less, the logs would forget producers.
            memory_bytes: pick([64 << 10, 64 << 10, 1 << 20]),
            upload_interval: millis(pick([5, 30, 250]) as u64),
            inline_bytes_per_second: pick([0, 1000, 1 << 20]),
            segment_bytes: pick([500, 1500, 5000]),
            merge_objects: pick([1, 2, 4]),
            balance_interval: if seed.is_multiple_of(2) && flaw.is_none() {
                millis(700)
            } else {
                seconds(60)
            },
            // A broken database can have runs that overlap. The checks of release builds must bear that, but a recount need not.
            recounts: flaw.is_none(),
            ..tiny(0)
        };
        let faults = Faults {
            latency: millis(pick([1, 5, 30]) as u64),
            lateness: seconds(3),
            database: pick([0, 2, 15]) as f64 / 1000.0,
            bucket: pick([0, 20, 150]) as f64 / 1000.0,
            damage: pick([0, 0, 100]) as f64 / 1000.0,
        };
        let topic = cluster.stores().create(topic(1, LOGS)).await.unwrap();
        cluster.set_flaw(flaw);
        let (brokers, history, is_ending) = Default::default();
        let former_primary = Mutex::new((cluster.with_database(cluster.backup()), false));
        let run =
            Arc::new(Run { former_primary, cluster, topic, options, random, brokers, history, is_ending });
        if flaw == Some(Flaw::NoFence) {
            faults::wake_former_leader(&run).await;
        }
        if timeout(
            LOAD_TIME + RECOVERY_MAX * 2,
            play(&run, faults, flaw.is_none() && !seed.is_multiple_of(3)),
        )
        .await
        .is_err()
        {
            run.report(Anomaly::Stall, "the run did not end".into());
        }
        let mut history = std::mem::take(&mut *run.history.lock());
        history.faults += run.cluster.faulty_calls();
        history
    })
}

/// An uneven run also has bursts, and neighbours that half work.
async fn play(run: &Arc<Run>, faults: Faults, is_uneven: bool) {
    let mut tasks = JoinSet::new();
    for place in 0..BROKERS {
        tasks.spawn(faults::afflict_broker(run.clone(), place));
    }
    tasks.spawn(faults::afflict_all(run.clone()));
    tasks.spawn(faults::try_copy(run.clone()));
    for producer in 0..2 {
        tasks.spawn(clients::produce(run.clone(), producer));
        tasks.spawn(clients::transact(run.clone(), 2 + producer));
        tasks.spawn(clients::consume(run.clone(), producer == 0));
    }
    if run.below(3) == 0 {
        tasks.spawn(clients::delete_records(run.clone()));
    }
    if is_uneven {
        tasks.spawn(faults::afflict_neighbours(run.clone()));
        tasks.spawn(clients::produce_bursts(run.clone(), run.pick(&[4, 5])));
    }
    run.cluster.set_faults(faults);
    sleep(LOAD_TIME).await;
    run.is_ending.store(true, Ordering::Relaxed);
    run.cluster.set_faults(Faults::default());
    tasks.join_all().await;
    if is_uneven {
        clients::check_latency(run, run.pick(&[6, 7])).await;
    }
    _ = within(RECOVERY_MAX, async || run.cluster.rows().markers == 0).await;

    // A new process reads everything, so that only the rows and the bucket count.
    (0..BROKERS).for_each(|place| faults::kill(run, place));
    let broker = faults::start(run, 0).await;
    _ = within(RECOVERY_MAX, async || broker.shards() == ottla_storage::SHARDS).await;
    for log in &run.topic.logs {
        clients::read_to_the_end(run, &broker, *log).await;
    }
    for (log, problem) in run.cluster.check().await.unwrap().problems {
        run.report(Anomaly::Damage, format!("log {log}: {problem}"));
    }
    for log in broker.logs.values() {
        let _ = broker.storage.delete_records(log, log.bounds().high_watermark).await;
    }
    let is_empty = async || run.cluster.keys().is_empty() && run.cluster.rows() == RowCounts::default();
    if !within(RECOVERY_MAX / 2, is_empty).await {
        run.report(Anomaly::Leftover, format!("{:?}, {:?}", run.cluster.rows(), run.cluster.keys()));
    }
    faults::kill(run, 0);
}

#[test]
fn latency_returns_to_normal() {
    let (first, count) = seeds();
    // Such a run moves far more bytes than the others.
    let failed = (first..first + count.div_ceil(10))
        .filter_map(|seed| Some((seed, simulate(latency::run(seed)).err()?)));
    assert_eq!(Vec::from_iter(failed), []);
}

#[test]
fn random_runs_have_no_anomalies() {
    let (first, count) = seeds();
    let mut batches = 0;
    let mut operations = 0;
    let mut faults = 0;
    let mut failed = Vec::new();
    for seed in first..first + count {
        let history = std::panic::catch_unwind(|| run(seed, None)).unwrap_or_else(|_| panic!("seed {seed}"));
        batches += history.acknowledged();
        operations += history.operations;
        faults += history.faults;
        if !history.anomalies.is_empty() {
            println!("OTTLA_CLUSTER_SEED={seed}: {:?}", history.anomalies);
            failed.push(seed);
        }
    }
    println!("{count} seeds, {operations} operations, {batches} acknowledged batches, {faults} faults");
    assert!(failed.is_empty(), "these seeds have anomalies: {failed:?}");
    assert!(count < DEFAULT_SEEDS || batches > count as usize * 20, "the producers hardly got through");
}

#[test]
fn a_seed_repeats_its_run() {
    let histories = [0, 1].map(|seed| run(seed, None));
    for (seed, history) in (0..sample_or_full(1, 2)).zip(&histories) {
        assert_eq!(run(seed, None), *history);
    }
    assert_ne!(histories[0], histories[1]);
}

#[test]
fn the_checker_catches_a_broken_database() {
    use Anomaly::{
        AbortedRead, Damage, Disagreement, FalseOutOfRange, Hanging, LostWrite, OpenRead, Unwritten,
    };
    // The search begins at a seed that is known to show the flaw soon. If a change moves it, the test only takes longer.
    let expected: [(_, u64, &[_]); _] = [
        (Flaw::NoFence, 0, &[LostWrite]),
        (Flaw::EarlyAnswer, 34, &[LostWrite, Disagreement, Unwritten, FalseOutOfRange]),
        (Flaw::EarlyDeletion, 0, &[Damage]),
        (Flaw::MarkerTwice, 1, &[AbortedRead, OpenRead]),
        (Flaw::MarkerLate, 0, &[AbortedRead]),
        (Flaw::MarkerLost, 0, &[Hanging]),
        (Flaw::NoChecksum, 1, &[Damage]),
    ];
    for (flaw, first, anomalies) in expected.into_iter().step_by(sample_or_full(3, 1)) {
        let mut found = BTreeSet::new();
        let is_caught = (first..first + 300).any(|seed| {
            found.extend(run(seed, Some(flaw)).anomalies.into_keys());
            println!("{flaw:?} up to seed {seed}: {found:?}");
            anomalies.iter().all(|anomaly| found.contains(anomaly))
        });
        assert!(is_caught, "{flaw:?} showed only {found:?}");
    }
}
