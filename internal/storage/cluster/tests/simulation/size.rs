//! Counts the database's work for 100 brokers and 100,000 partitions. `bench/cluster/size.md` has the command and the results.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_conformance::topic;
use ottla_records::{LogId, Offset};
use ottla_storage::{LogSettings, Shard, Storage, TopicRow, TopicStore};
use ottla_storage_sim::{DatabaseWork, Faults, SimCluster};
use tokio::time::{Instant, sleep};

use super::broker::{Broker, batch, millis, options, seconds};

const BROKERS: i32 = 100;
const PARTITIONS: u32 = 100_000;

#[tokio::test(start_paused = true)]
#[ignore = "a measurement that takes a minute"]
async fn a_hundred_brokers() {
    let cluster = SimCluster::default();
    let no_logs = topic(1, 0).into_row(Vec::new());
    let mut brokers = join_all((1..=BROKERS).map(|id| Broker::start(&cluster, &no_logs, options(id)))).await;
    let TopicRow { logs, .. } = cluster.stores().create(topic(1, PARTITIONS)).await.unwrap();
    sleep(seconds(3)).await;
    measure(&cluster, "idle", sleep(seconds(56))).await;
    // The first plan is due.
    sleep(seconds(3)).await;

    // Real brokers open all logs. That would take a hundred times the memory here, and no call.
    let view = brokers[0].cluster().view();
    for log in logs {
        let broker = &mut brokers[view.leader(Shard::of_log(log)).node.unwrap() as usize - 1];
        broker.logs.insert(log, broker.storage.open_log(log, LogSettings::default()));
    }
    let all = join_all(brokers.iter().map(|it| produce(it, 110, 10, millis(100))));
    measure(&cluster, "each broker takes 10 requests a second", all).await;
    measure(&cluster, "one broker commits all the time", produce(&brokers[0], 4400, 1, Duration::ZERO)).await;

    cluster.set_faults(Faults { latency: millis(2), ..Faults::default() });
    let killed = brokers.remove(0);
    killed.host.kill();
    take_over(&cluster, "the busy broker is killed", &killed, &brokers).await;
    sleep(seconds(1)).await;
    let frozen = brokers.remove(50);
    frozen.host.set_frozen(true);
    take_over(&cluster, "a broker freezes", &frozen, &brokers).await;
}

/// Sends requests with a batch for each of the broker's next partitions.
async fn produce(broker: &Broker, requests: usize, batches: usize, pause: Duration) {
    let mut logs = broker.logs.keys().cycle();
    let batch = batch(0, 100);
    for _ in 0..requests {
        let answers = join_all(logs.by_ref().take(batches).map(|log| broker.append(*log, batch.clone())));
        assert!(answers.await.iter().all(Result::is_ok));
        sleep(pause).await;
    }
}

async fn take_over(cluster: &SimCluster, name: &str, lost: &Broker, others: &[Broker]) {
    let heir = |log: LogId| others.iter().find(|it| it.epoch(log).is_some());
    measure(cluster, name, async {
        for log in lost.logs.keys() {
            while heir(*log).is_none() {
                sleep(millis(5)).await;
            }
        }
    })
    .await;
    for (id, log) in &lost.logs {
        let end = heir(*id).unwrap().storage.open_log(*id, LogSettings::default()).bounds().high_watermark;
        assert!(end > Offset::ZERO && end == log.bounds().high_watermark, "log {id}");
    }
}

async fn measure(cluster: &SimCluster, name: &str, work: impl Future) {
    let (began, _) = (Instant::now(), cluster.take_work());
    tokio::time::timeout(seconds(100), work).await.unwrap();
    let DatabaseWork { calls, rosters, commits, objects, log_updates } = cluster.take_work();
    let time = began.elapsed().as_secs_f64();
    let [calls, rosters, commits, objects, log_updates] =
        [calls, rosters, commits, objects, log_updates].map(|it| it as f64 / time);
    println!("{name}: {time:.2} s");
    println!(
        "  each second: {calls:.0} calls, of which {rosters:.0} read the roster and {commits:.1} commit"
    );
    println!(
        "  each day: {:.0} rows of objects, {:.0} updates of logs",
        objects * 86_400.0,
        log_updates * 86_400.0
    );
}
