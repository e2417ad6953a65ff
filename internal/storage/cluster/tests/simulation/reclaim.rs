//! A quiet log does not keep the dead records of a busy one.

use ottla_records::{LogId, Offset};
use ottla_storage::Storage;
use ottla_storage_cluster::Options;
use ottla_storage_sim::SimCluster;
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::broker::{Broker, batch, cluster, options, seconds};

const ROUNDS: usize = 15;

/// Writes objects that have 100 bytes of the quiet log, and 60 kB of each busy one.
async fn write_together(broker: &Broker, quiet: LogId, busy: &[LogId]) {
    for round in 0..ROUNDS {
        let tickets = Vec::from_iter(busy.iter().map(|log| broker.append(*log, batch(round, 60_000))));
        broker.append(quiet, batch(round, 30)).await.unwrap();
        for ticket in tickets {
            ticket.await.unwrap();
        }
    }
}

async fn assert_only_quiet_stays(cluster: &SimCluster, broker: &Broker, quiet: LogId) {
    let is_small = async || cluster.object_bytes() < 2000 && cluster.keys().len() == 1;
    assert!(within(seconds(60), is_small).await, "{} bytes in {:?}", cluster.object_bytes(), cluster.rows());
    assert_eq!(broker.numbers(quiet).await, Vec::from_iter(0..ROUNDS));
    assert_eq!(cluster.check().await.unwrap().problems, [].into());
}

#[tokio::test(start_paused = true)]
async fn deleted_records_and_topics_leave_shared_objects_and_rows() {
    for case in 0..8 {
        let [has_bucket, uses_rows, deletes_topic] = [1, 2, 4].map(|bit| case & bit != 0);
        let (cluster, busy) = cluster(3).await;
        let cluster = if has_bucket { cluster } else { cluster.without_bucket() };
        let options = Options { inline_bytes_per_second: usize::from(uses_rows) << 30, ..options(1) };
        let mut broker = Broker::start(&cluster, &busy, options).await;
        let quiet = broker.storage.topics().create(ottla_conformance::topic(2, 1)).await.unwrap().logs[0];
        broker.logs.insert(quiet, broker.storage.open_log(quiet, Default::default()));
        write_together(&broker, quiet, &busy.logs).await;
        assert_eq!((cluster.rows().inline > 0, cluster.object_bytes() / 100_000), (uses_rows, 27));
        if deletes_topic {
            broker.storage.topics().mark_deleting(busy.id).await.unwrap();
        }
        for log in busy.logs.iter().map(|log| &broker.logs[log]) {
            if deletes_topic {
                broker.storage.delete_log(log).await.unwrap();
            } else {
                broker.storage.delete_records(log, Offset(ROUNDS as i64)).await.unwrap();
            }
        }
        assert_only_quiet_stays(&cluster, &broker, quiet).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_records_of_another_owner_count_until_it_drops_them() {
    for (writer, other) in [(1, 2), (2, 1)] {
        let (cluster, topic) = cluster(16).await;
        let start =
            |id| Broker::start(&cluster, &topic, Options { inline_bytes_per_second: 0, ..options(id) });
        let mut brokers = [start(1).await, start(2).await];
        let quiet = brokers[0].own_log();
        let busy =
            Vec::from_iter(topic.logs.iter().copied().filter(|log| brokers[1].epoch(*log).is_some()).take(2));
        brokers[other - 1].storage.close().await.unwrap();
        sleep(seconds(2)).await;
        write_together(&brokers[writer - 1], quiet, &busy).await;
        brokers[other - 1] = start(other as i32).await;
        sleep(seconds(40)).await;
        assert_eq!(cluster.rows().merged, 0, "a handover alone causes no copies");
        for log in &busy {
            brokers[1].storage.delete_records(&brokers[1].logs[log], Offset(ROUNDS as i64)).await.unwrap();
        }
        assert_only_quiet_stays(&cluster, &brokers[0], quiet).await;
    }
}
