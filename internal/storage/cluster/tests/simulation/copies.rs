//! Copies of the database and former primaries, which share the bucket with the living cluster.

use futures_util::future::join_all;
use ottla_conformance::schema;
use ottla_records::{Offset, Outcome, ProducerInstance};
use ottla_storage::{
    SCHEMA_IDS_SKIPPED, SHARDS, SchemaKey, SchemaRow, Storage, TopicRow, TransactionStore,
    gaps::SKIPPED_OFFSETS,
};
use ottla_storage_cluster::{JoinError, Options};
use ottla_storage_sim::{SimCluster, SimHost};
use ottla_testing_internal::within;
use tokio::time::{sleep, timeout};

use super::{
    broker::{Broker, LARGE, Step, batch, build, builder, cluster, coordinate, options, seconds},
    warnings,
};

/// A broker on a URL that names this other server first.
async fn start_with_other(
    cluster: &SimCluster,
    other: &SimCluster,
    topic: &TopicRow,
    id: i32,
) -> Result<Broker, JoinError> {
    let host = cluster.host();
    host.set_other_server(Some(other.clone()));
    Broker::on(host, topic, options(id)).await
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_any_age_is_refused_beside_living_brokers() {
    let (cluster, topic) = cluster(1).await;
    let living = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    for (number, age) in [0, 1, 3, 60].into_iter().enumerate() {
        let copy = cluster.with_database(cluster.backup());
        living.write(log, batch(number, LARGE)).await.unwrap();
        sleep(seconds(age)).await;
        let (one, two) = tokio::join!(copy.open(options(1).node), copy.open(options(2).node));
        assert!(
            matches!((one, two), (Err(JoinError::OtherCopy), Err(JoinError::OtherCopy))),
            "after {age} s"
        );
    }
    sleep(seconds(60)).await;
    assert_eq!((living.host.stop_reason(), living.numbers(log).await), (None, vec![0, 1, 2, 3]));
    assert!(cluster.check().await.unwrap().problems.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_original_that_was_only_paused_stops_and_has_lost_nothing() {
    warnings::collect();
    let (cluster, topic) = cluster(1).await;
    let original = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let copy = cluster.with_database(cluster.backup());
    original.write(log, batch(1, LARGE)).await.unwrap();
    sleep(seconds(3)).await;
    original.host.set_frozen(true);
    let drill = Broker::start(&copy, &topic, permission(&copy, options(1)).await).await;
    sleep(seconds(60)).await;
    original.host.set_frozen(false);
    assert!(
        within(seconds(20), async || original.host.stop_reason() == Some(JoinError::OtherCopy.to_string()))
            .await
    );
    assert_eq!(drill.host.stop_reason(), None);
    assert_eq!(warnings::count("If you are only testing a backup, stop its brokers"), 1);

    drill.storage.close().await.unwrap();
    let permitted = permission(&cluster, options(1)).await;
    assert_eq!(Broker::start(&cluster, &topic, permitted).await.numbers(log).await, [1]);
}

/// Expects that a broker with these options is refused, and adds the code from its message.
pub async fn permission(cluster: &SimCluster, options: Options) -> Options {
    let refusal = cluster.host().open(options.clone()).await.unwrap_err().to_string();
    let (_, code) = refusal.split_once("--set cluster.bucket.takeover=").expect(&refusal);
    Options { takeover_code: Some(code.into()), ..options }
}

#[tokio::test(start_paused = true)]
async fn a_copy_needs_permission_for_the_bucket_of_a_stopped_original() {
    let (cluster, topic) = cluster(1).await;
    let original = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let early = cluster.with_database(cluster.backup());
    original.write(log, batch(1, LARGE)).await.unwrap();
    original.storage.close().await.unwrap();
    let complete = cluster.with_database(cluster.backup());
    permission(&complete, options(1)).await;
    let forgotten = permission(&early, options(1)).await;

    let original = Broker::start(&cluster, &topic, options(1)).await;
    assert_eq!(original.numbers(log).await, [1]);
    original.storage.close().await.unwrap();
    permission(&early, forgotten).await;

    // Version 0.3.0 leaves only the mark.
    cluster.replace_object("owner", None).unwrap();
    permission(&early, options(1)).await;
    Broker::start(&cluster, &topic, options(1)).await;
}

#[tokio::test(start_paused = true)]
async fn at_the_same_address_a_backup_needs_permission_but_a_standby_does_not() {
    for (lag, is_backup) in [(290, false), (620, true)] {
        let (cluster, topic) = cluster(1).await;
        let broker = Broker::start(&cluster, &topic, options(1)).await;
        sleep(seconds(30)).await;
        let behind = cluster.backup();
        sleep(seconds(lag)).await;
        broker.host.kill();
        cluster.restore(behind);
        let options = if is_backup { permission(&cluster, options(1)).await } else { options(1) };
        assert_eq!(Broker::start(&cluster, &topic, options).await.shards(), SHARDS);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_aborts_open_transactions_and_fences_their_producers() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let producer = ProducerInstance::new(7, 0);
    let transactional = |sequence| build(builder(producer, sequence).transactional(), 0, 10, 1);
    coordinate(&cluster, &topic, producer, Step::Add(log)).await;
    broker.write(log, transactional(0)).await.unwrap();
    let backup = cluster.backup();
    broker.write(log, transactional(1)).await.unwrap();
    broker.storage.close().await.unwrap();

    cluster.restore(backup);
    let (first, second) = tokio::join!(
        Broker::start(&cluster, &topic, options(1)),
        Broker::start(&cluster, &topic, options(2))
    );
    assert!(within(seconds(5), async || first.shards() == SHARDS / 2 && second.shards() == SHARDS / 2).await);
    let leader = if first.epoch(log).is_some() { &first } else { &second };
    // The marker of the abort follows the gap.
    let end = Offset(2 + SKIPPED_OFFSETS);
    assert!(within(seconds(5), async || leader.logs[&log].bounds().last_stable == end).await);
    assert!(leader.write(log, transactional(1)).await.is_err());
    let row = cluster.stores().load_transactions("", 1).await.unwrap().remove(0);
    assert!(
        row.producer.id != producer.id && row.is_previous_fenced && row.outcome == Some(Outcome::Abort),
        "{row:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn brokers_avoid_a_former_primary() {
    let (cluster, topic) = cluster(1).await;
    let first = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let former = cluster.with_database(cluster.backup());
    cluster.fail_over();
    sleep(seconds(2)).await;
    first.write(log, batch(1, 10)).await.unwrap();
    first.host.set_other_server(Some(former.clone()));
    let second = start_with_other(&cluster, &former, &topic, 2).await.unwrap();
    let share = async || first.shards() == SHARDS / 2 && second.shards() == SHARDS / 2;
    assert!(within(seconds(5), share).await);

    // Neither a running nor a new broker takes it for a restore while the true primary is away.
    for reaches_bucket in [true, false] {
        cluster.set_down(true);
        assert!(
            matches!(start_with_other(&cluster, &former, &topic, 3).await, Err(JoinError::Database(why)) if why.0.contains("former primary"))
        );
        [&first, &second].iter().for_each(|broker| broker.host.set_reaches_bucket(reaches_bucket));
        sleep(seconds(30)).await;
        assert_eq!(first.shards() + second.shards(), 0);
        cluster.set_down(false);
        assert!(within(seconds(10), share).await);
    }
    assert_eq!(if first.epoch(log).is_some() { &first } else { &second }.numbers(log).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn a_former_primary_from_before_the_first_broker_is_not_taken_for_another_database() {
    let (cluster, topic) = cluster(1).await;
    let former = cluster.with_database(cluster.backup());
    let _first = Broker::start(&cluster, &topic, options(1)).await;
    cluster.set_down(true);
    let refusal = start_with_other(&cluster, &former, &topic, 2).await.err().unwrap();
    assert!(matches!(&refusal, JoinError::Database(why) if why.0.contains("former primary")), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_deleted_while_the_mark_cannot_be_read() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    broker.write(log, batch(1, LARGE)).await.unwrap();
    broker.host.set_stalled_keys(Some("mark"));
    broker.storage.delete_records(&broker.logs[&log], Offset(1)).await.unwrap();
    assert!(!within(seconds(60), async || cluster.keys().is_empty()).await);
    broker.host.set_stalled_keys(None);
    assert!(within(seconds(10), async || cluster.keys().is_empty()).await);
}

#[tokio::test(start_paused = true)]
async fn a_restore_skips_schema_ids_even_if_the_backup_has_no_schema() {
    for count in [0, 600] {
        let (cluster, topic) = cluster(1).await;
        let lost = Broker::start(&cluster, &topic, options(1)).await;
        let seen = count as u64;
        let store = lost.storage.schemas();
        assert!(store.change_schemas(0, (1..=count).rev().map(schema).collect()).await.unwrap());
        let backup = cluster.backup();
        assert!(store.change_schemas(seen, vec![schema(count + 1)]).await.unwrap());
        lost.storage.close().await.unwrap();

        cluster.restore(backup);
        let broker = Broker::start(&cluster, &topic, options(1)).await;
        let skip =
            SchemaRow { key: SchemaKey::Schema(count + SCHEMA_IDS_SKIPPED), revision: seen + 1, head: None };
        assert_eq!(broker.storage.schemas().schema_rows(seen, 10).await.unwrap(), [skip]);
        assert_eq!(broker.storage.cluster().unwrap().view().versions.schemas, seen + 1);
    }
}

/// A cluster whose database was restored, with so many transactional ids that a [`slow`] broker needs 20 s to fence them.
async fn restored_with_many_ids(has_bucket: bool) -> (SimCluster, TopicRow) {
    let (cluster, topic) = cluster(1).await;
    let cluster = if has_bucket { cluster } else { cluster.without_bucket() };
    let lost = Broker::start(&cluster, &topic, options(1)).await;
    for id in 0..5000 {
        coordinate(&cluster, &topic, ProducerInstance::new(id, 0), Step::Fence).await;
    }
    let backup = cluster.backup();
    lost.storage.close().await.unwrap();
    cluster.restore(backup);
    (cluster, topic)
}

fn slow(cluster: &SimCluster) -> SimHost {
    let host = cluster.host();
    host.set_answer_delay(seconds(2));
    host
}

async fn fenced_ids(cluster: &SimCluster) -> usize {
    let rows = cluster.stores().load_transactions("", usize::MAX).await.unwrap();
    rows.iter().filter(|row| row.is_previous_fenced).count()
}

#[tokio::test(start_paused = true)]
async fn brokers_that_start_together_let_a_long_takeover_finish() {
    for has_bucket in [true, false] {
        let (cluster, topic) = restored_with_many_ids(has_bucket).await;
        let starts = join_all((1..=3).map(|id| Broker::on(slow(&cluster), &topic, options(id)))).await;
        let errors = Vec::from_iter(starts.iter().filter_map(|start| start.as_ref().err()));
        assert!(errors.is_empty(), "{has_bucket}: {errors:?}");
        assert_eq!(fenced_ids(&cluster).await, 5000);
    }
}

#[tokio::test(start_paused = true)]
async fn a_takeover_that_hangs_keeps_no_other_broker_out() {
    let (cluster, topic) = restored_with_many_ids(true).await;
    let host = slow(&cluster);
    let hanging = Broker::on(host.clone(), &topic, options(1));
    let second = async {
        while fenced_ids(&cluster).await == 0 {
            sleep(seconds(4)).await;
        }
        host.set_frozen(true);
        assert!(fenced_ids(&cluster).await < 5000);
        timeout(seconds(30), Broker::start(&cluster, &topic, options(2))).await.unwrap()
    };
    tokio::select! {
        _ = hanging => panic!("the frozen broker has started"),
        second = second => assert_eq!((second.shards(), fenced_ids(&cluster).await), (SHARDS, 5000)),
    }
}
