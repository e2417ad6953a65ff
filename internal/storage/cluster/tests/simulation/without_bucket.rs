//! A cluster whose database keeps the objects.

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_conformance::schema;
use ottla_records::{Offset, Outcome, ProducerInstance};
use ottla_storage::{
    GroupChange, GroupKind, GroupRow, GroupStore, MemberRow, SCHEMA_IDS_SKIPPED, SHARDS, SchemaKey, Storage,
    TopicRow, TransactionStore, gaps::SKIPPED_OFFSETS,
};
use ottla_storage_cluster::{JoinError, Options};
use ottla_storage_sim::{Faults, SimCluster};
use ottla_testing_internal::within;
use tokio::time::{Instant, sleep};

use super::{
    broker::{Broker, Step, batch, cluster, coordinate, millis, options, seconds, tiny},
    upkeep::{assert_becomes_empty, fill},
    warnings,
};

#[tokio::test(start_paused = true)]
async fn the_first_broker_decides_whether_there_is_a_bucket() {
    let (with, topic) = cluster(1).await;
    let _first = Broker::start(&with, &topic, options(1)).await;
    assert!(matches!(with.without_bucket().host().open(options(2)).await, Err(JoinError::NeedsBucket)));

    let (with, topic) = cluster(1).await;
    let _first = Broker::start(&with.without_bucket(), &topic, options(1)).await;
    assert!(matches!(with.host().open(options(2)).await, Err(JoinError::HasNoBucket)));
    assert_eq!(with.replace_object("cluster", None), None);
}

#[tokio::test(start_paused = true)]
async fn neither_a_start_after_a_crash_nor_deletion_waits_for_a_mark() {
    let (cluster, topic) = cluster(1).await;
    let cluster = cluster.without_bucket();
    let log = topic.logs[0];
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    fill(&broker, log).await;
    broker.host.kill();
    let began = Instant::now();
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    assert!(began.elapsed() < seconds(3), "{:?}", began.elapsed());
    assert_eq!(broker.numbers(log).await, Vec::from_iter(0..40));
    let log = &broker.logs[&log];
    broker.storage.delete_records(log, log.bounds().high_watermark).await.unwrap();
    assert_becomes_empty(&cluster).await;
    assert_eq!(cluster.replace_object("mark", None), None);
}

#[tokio::test(start_paused = true)]
async fn a_running_broker_skips_a_former_primary_and_stops_on_a_restored_one() {
    let (cluster, topic) = cluster(1).await;
    let cluster = cluster.without_bucket();
    let log = topic.logs[0];
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let former = cluster.with_database(cluster.backup());
    let backup = cluster.backup();
    broker.write(log, batch(0, 10)).await.unwrap();
    broker.host.set_other_server(Some(former));
    for _ in 0..2 {
        cluster.fail_over();
        sleep(seconds(5)).await;
        assert_eq!(broker.numbers(log).await, [0]);
    }
    cluster.restore(backup);
    assert!(within(seconds(20), async || broker.host.stop_reason().is_some()).await);
    assert_eq!(broker.host.stop_reason(), Some(JoinError::Rollback.to_string()));
}

#[tokio::test(start_paused = true)]
async fn a_busy_log_is_rewritten_once() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster.without_bucket(), &topic, options(1)).await;
    let log = topic.logs[0];
    for number in 0..300 {
        broker.write(log, batch(number, 50_000)).await.unwrap();
        sleep(millis(20)).await;
    }
    sleep(seconds(5)).await;
    let metrics = broker.storage.metrics().bucket.unwrap();
    assert_eq!(metrics.merged_bytes + metrics.inline_backlog, metrics.inline_bytes);
    assert!(metrics.inline_backlog < 1 << 20 && cluster.rows().merged == 0, "{:?}", cluster.rows());
    assert_eq!(broker.numbers(log).await, Vec::from_iter(0..300));
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_has_lost_records_fences_clients_and_raises_epochs_before_it_stops() {
    // With failovers, the backup knows neither the last incarnation nor its epoch.
    for failovers in [0, 3] {
        let (cluster, topic) = cluster(2).await;
        let cluster = cluster.without_bucket();
        let log = topic.logs[0];
        let broker = Broker::start(&cluster, &topic, options(1)).await;
        coordinate(&cluster, &topic, ProducerInstance::new(7, 0), Step::Add(topic.logs[1])).await;
        broker.write(log, batch(0, 10)).await.unwrap();
        let backup = cluster.backup();
        broker.write(log, batch(1, 10)).await.unwrap();
        for _ in 0..failovers {
            cluster.fail_over();
            sleep(seconds(3)).await;
        }
        let seen = broker.epoch(log).unwrap();
        cluster.restore(backup);
        assert!(
            within(seconds(10), async || broker.host.stop_reason() == Some(JoinError::Rollback.to_string()))
                .await
        );

        let next = Broker::start(&cluster, &topic, options(1)).await;
        next.write(log, batch(2, 10)).await.unwrap();
        assert!(next.epoch(log).unwrap() > seen);
        assert_eq!(next.conditions(), "database-restored");
        assert_eq!(next.logs[&log].end_of_epoch(seen).unwrap().end_offset, Offset(1 + SKIPPED_OFFSETS));
        let row = cluster.stores().load_transactions("", 1).await.unwrap().remove(0);
        assert!(row.is_previous_fenced && row.outcome == Some(Outcome::Abort), "{row:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn brokers_without_lost_records_notice_a_restore_and_go_on() {
    let (cluster, topic) = cluster(1).await;
    let cluster = cluster.without_bucket();
    let brokers = [
        Broker::start(&cluster, &topic, options(1)).await,
        Broker::start(&cluster, &topic, options(2)).await,
    ];
    let store = brokers[0].storage.schemas();
    assert!(store.change_schemas(0, vec![schema(1)]).await.unwrap());
    let backup = cluster.backup();
    sleep(seconds(3)).await;
    cluster.restore(backup);
    sleep(seconds(15)).await;
    assert!(brokers.iter().all(|it| it.shards() == SHARDS / 2 && it.host.stop_reason().is_none()));
    assert_eq!(store.schema_rows(1, 1).await.unwrap()[0].key, SchemaKey::Schema(1 + SCHEMA_IDS_SKIPPED));
}

/// A broker with an open transaction.
async fn with_transaction() -> (SimCluster, TopicRow, Broker) {
    let (cluster, topic) = cluster(1).await;
    let cluster = cluster.without_bucket();
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    coordinate(&cluster, &topic, ProducerInstance::new(7, 0), Step::Add(topic.logs[0])).await;
    (cluster, topic, broker)
}

async fn is_aborted(cluster: &SimCluster) -> bool {
    let row = cluster.stores().load_transactions("", 1).await.unwrap().remove(0);
    row.is_previous_fenced && row.outcome == Some(Outcome::Abort)
}

#[tokio::test(start_paused = true)]
async fn brokers_that_all_start_after_a_restore_fence_the_clients() {
    for count in [1, 8] {
        let (cluster, topic, lost) = with_transaction().await;
        let backup = cluster.backup();
        lost.storage.close().await.unwrap();
        cluster.restore(backup);
        // The takeovers of several brokers then overlap.
        cluster.set_faults(Faults { latency: millis(100), ..Faults::default() });
        let brokers = join_all((1..=count).map(|id| Broker::start(&cluster, &topic, options(id)))).await;
        assert!(is_aborted(&cluster).await);
        assert!(
            within(seconds(30), async || brokers.iter().all(|it| it.shards() == SHARDS / brokers.len()))
                .await
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_an_orderly_move_and_a_failover_with_a_witness_abort_nothing() {
    warnings::collect();
    let (cluster, topic, crashed) = with_transaction().await;
    crashed.host.kill();
    let stopped = Broker::start(&cluster, &topic, options(1)).await;
    assert_eq!(warnings::count("did not stop in order. If you have restored"), 1);

    stopped.storage.close().await.unwrap();
    cluster.restore(cluster.backup());
    let witness = Broker::start(&cluster, &topic, options(1)).await;
    assert_eq!(warnings::count("has moved since the brokers stopped. If you have restored"), 1);

    witness.host.set_frozen(true);
    cluster.restore(cluster.backup());
    let thaw = async {
        sleep(seconds(2)).await;
        witness.host.set_frozen(false);
    };
    let (_new, ()) = tokio::join!(Broker::start(&cluster, &topic, options(2)), thaw);
    assert!(!is_aborted(&cluster).await);
    assert_eq!(warnings::count("If you have restored"), 2);
}

#[tokio::test(start_paused = true)]
async fn the_last_commit_on_the_machine_tells_a_snapshot_from_a_crash() {
    for is_killed in [false, true] {
        let (cluster, topic, first) = with_transaction().await;
        first.storage.close().await.unwrap();
        let machines = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let start_on = async |machine: usize| {
            let commit_directory = Some(machines[machine].path().into());
            Broker::start(&cluster, &topic, Options { commit_directory, ..options(1 + machine as i32) }).await
        };
        let stop = async |broker: Broker| {
            if is_killed {
                sleep(seconds(5)).await;
                broker.host.kill();
            } else {
                broker.storage.close().await.unwrap();
            }
        };
        stop(start_on(0).await).await;
        cluster.restore(cluster.snapshot());
        let brokers = [start_on(0).await, start_on(1).await];
        assert!(!is_aborted(&cluster).await);

        let snapshot = cluster.snapshot();
        for broker in brokers {
            stop(broker).await;
        }
        cluster.restore(snapshot);
        let restored = start_on(0).await;
        assert!(is_aborted(&cluster).await);

        // The file of the other machine causes no second takeover.
        coordinate(&cluster, &topic, ProducerInstance::new(7, 0), Step::Add(topic.logs[0])).await;
        stop(restored).await;
        let _other = start_on(1).await;
        assert!(!is_aborted(&cluster).await);
    }
}

#[tokio::test(start_paused = true)]
async fn groups_rejoin_only_if_all_brokers_were_down() {
    let (cluster, topic) = cluster(1).await;
    let stores = cluster.stores();
    let cluster = cluster.without_bucket();
    let row = GroupRow {
        id: "billing".into(),
        kind: GroupKind::Classic,
        epoch: 7,
        protocol_type: String::new(),
        state: Bytes::new(),
        empty_since: None,
    };
    let member = MemberRow {
        member_id: "first".into(),
        instance_id: None,
        client_id: String::new(),
        client_host: String::new(),
        state: Bytes::new(),
    };
    let join = vec![GroupChange::PutGroup(row.clone()), GroupChange::PutMember { group: row.id, member }];
    let members = async || stores.load_group("billing").await.unwrap().unwrap().members.len();
    stores.change_groups(join.clone()).await.unwrap();
    // The first start follows an import.
    let first = Broker::start(&cluster, &topic, options(1)).await;
    let mut last = Broker::start(&cluster, &topic, options(2)).await;
    first.storage.close().await.unwrap();
    cluster.fail_over();
    sleep(seconds(5)).await;
    assert_eq!(members().await, 1);

    for is_killed in [false, true] {
        stores.change_groups(join.clone()).await.unwrap();
        if is_killed {
            last.host.kill();
        } else {
            last.storage.close().await.unwrap();
        }
        last = Broker::start(&cluster, &topic, options(3 + i32::from(is_killed))).await;
        assert_eq!(members().await, 0);
    }
}
