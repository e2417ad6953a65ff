//! Brokers are killed, frozen and cut off repeatedly while a program logs. Only the counters may change.

use std::{collections::HashMap, env, io::Write, time::Duration};

use ottla_testing::{Action, ApiKey, Cluster, Filter, Proxy};
use ottla_testing_internal::eventually;
use ottla_tracing::Fallback;
use tracing::Level;

use crate::support::{self, LONG, TOPIC, lines, pause, sink};

/// The number of faults in a run.
const FAULTS: usize = 40;
const EVENTS_BETWEEN: usize = 100;
/// This seed causes every kind of fault. `OTTLA_CHAOS_SEED` chooses another one.
const DEFAULT_SEED: u64 = 3;

#[test]
fn each_event_has_one_outcome_during_random_faults() {
    let seed = env::var("OTTLA_CHAOS_SEED").map_or(DEFAULT_SEED, |seed| seed.parse().unwrap());
    assert_ne!(seed, 0, "with this seed, the generator returns only zeros");
    println!("OTTLA_CHAOS_SEED={seed}");
    let mut random = Random(seed);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("fallback.log");
    let cluster = Cluster::builder().nodes(3).auto_create_topics(false).topic(TOPIC, 1).start();
    let proxies: HashMap<i32, Proxy> = (1..=3).map(|node| (node, Proxy::to(cluster.address(node)))).collect();
    for (node, proxy) in &proxies {
        cluster.advertise(*node, proxy.address());
    }
    let builder = sink(&cluster)
        .property("request.timeout.ms", "200")
        .property("delivery.timeout.ms", "400")
        .property("max.block.ms", "200")
        .fallback(Fallback::file(&path));
    let (sink, guard) = builder.build().unwrap();
    let mut writer = sink.writer(Level::INFO);
    let mut logged = 0;
    for _ in 0..FAULTS {
        let node = 1 + random.below(3) as i32;
        let proxy = &proxies[&node];
        match random.below(8) {
            0 => cluster.kill(node),
            1 => cluster.freeze(node),
            2 => proxy.cut(),
            3 => proxy.swallow(true),
            4 => proxy.refuse(),
            5 => cluster.move_leader(TOPIC, 0, node),
            _ => mend(&cluster, &proxies),
        }
        for _ in 0..EVENTS_BETWEEN {
            writeln!(writer, "{logged}").unwrap();
            logged += 1;
        }
        pause(Duration::from_millis(random.below(150)));
    }
    mend(&cluster, &proxies);
    sink.flush(LONG).unwrap();
    let counters = guard.close(LONG);
    let in_kafka = numbers(&lines(&cluster.records(TOPIC, 0)));
    let text = support::text(&path);
    let in_fallback = numbers(&text.lines().map(str::to_owned).collect::<Vec<_>>());

    assert_eq!(counters.accepted.info, logged);
    assert_eq!(
        (counters.dropped.total(), counters.lost.total(), counters.waiting),
        (0, 0, 0),
        "{counters:?}"
    );
    assert!(in_kafka.is_sorted_by(|one, next| one < next), "duplicates, or out of order: {in_kafka:?}");
    assert_eq!(counters.fallback.info, in_fallback.len() as u64);
    // An event that may have been written is in the fallback as well.
    let missing =
        (0..logged).find(|number| in_kafka.binary_search(number).is_err() && !in_fallback.contains(number));
    assert_eq!(missing, None);
    assert!(counters.delivered <= in_kafka.len() as u64);
}

/// The first event of a sink is a probe.
#[test]
fn a_probe_without_an_answer_is_not_written_twice() {
    let cluster = support::cluster();
    let directory = tempfile::tempdir().unwrap();
    let _hook = cluster.on_request(Filter::api(ApiKey::PRODUCE), Action::LoseAnswer);
    let path = directory.path().join("fallback.log");
    let builder =
        sink(&cluster).property("request.timeout.ms", "1000").property("delivery.timeout.ms", "2000");
    let (sink, _guard) = builder.fallback(Fallback::file(&path)).build().unwrap();
    writeln!(sink.writer(Level::INFO), "7").unwrap();
    let in_kafka = || numbers(&lines(&cluster.records(TOPIC, 0)));
    assert!(eventually(|| in_kafka().len() + sink.counters().fallback.info as usize >= 2));
    assert_eq!(in_kafka(), [7]);
}

fn mend(cluster: &Cluster, proxies: &HashMap<i32, Proxy>) {
    for (node, proxy) in proxies {
        cluster.revive(*node);
        cluster.thaw(*node);
        proxy.swallow(false);
        proxy.accept();
    }
}

/// The numbers in the lines. Lines of the sink itself contain none.
fn numbers(lines: &[String]) -> Vec<u64> {
    lines.iter().filter_map(|line| line.parse().ok()).collect()
}

/// Pseudo-random numbers (Marsaglia's 64-bit xorshift).
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % end
    }
}
