//! Several brokers in one cluster: who may join, who leads, and who may write.

use ottla_records::{Offset, ProducerInstance};
use ottla_storage::{AppendError, ReadError, ReadRequest, SHARDS, Shard, Storage};
use ottla_storage_cluster::{
    JoinError,
    meta::{Condition, Database},
    objects::IncarnationId,
};
use ottla_storage_sim::SimCluster;
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::broker::{Broker, LARGE, batch, build, builder, cluster, millis, options, seconds};

#[tokio::test(start_paused = true)]
async fn a_fenced_broker_cannot_write_and_its_successor_has_all_that_was_acknowledged() {
    let (cluster, topic) = cluster(8).await;
    let (old, new) = (
        Broker::start(&cluster, &topic, options(1)).await,
        Broker::start(&cluster, &topic, options(2)).await,
    );
    let log = old.own_log();
    let idempotent = |number| build(builder(ProducerInstance::new(1, 0), number as i32), number, 10, 1);
    old.write(log, idempotent(0)).await.unwrap();
    old.write(log, batch(7, LARGE)).await.unwrap();
    old.write(log, idempotent(1)).await.unwrap();
    let epoch = old.epoch(log);
    assert_eq!(new.write(log, batch(8, 10)).await, Err(AppendError::NotLeader));

    old.host.set_frozen(true);
    assert!(within(seconds(5), async || new.shards() == SHARDS).await);
    assert!(new.epoch(log) > epoch);
    let again = new.write(log, idempotent(1)).await.unwrap();
    assert_eq!((again.base_offset, again.duplicate), (Offset(2), true));
    new.write(log, idempotent(2)).await.unwrap();
    assert_eq!(new.logs[&log].end_of_epoch(epoch.unwrap()).unwrap().end_offset, Offset(3));

    // The old leader does not know yet. It must neither write, nor send a consumer of the new one back.
    let refused = old.append(log, batch(9, 10));
    let beyond = old.read(log, ReadRequest::new(Offset(4), 1000));
    let (refused, beyond, ()) = tokio::join!(refused, beyond, async { old.host.set_frozen(false) });
    assert_eq!(refused, Err(AppendError::Moved));
    assert!(matches!(beyond, Err(ReadError::Moved)), "{beyond:?}");
    assert!(within(seconds(1), async || old.epoch(log).is_some()).await);
    assert_eq!(old.numbers(log).await, [0, 7, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn shards_spread_and_are_handed_over_with_their_pending_batches() {
    let (cluster, topic) = cluster(8).await;
    let mut brokers = Vec::new();
    for id in 1..=3 {
        brokers.push(Broker::start(&cluster, &topic, options(id)).await);
    }
    assert!(within(seconds(1), async || brokers.iter().map(Broker::shards).eq([342, 341, 341])).await);
    let leaving = brokers.remove(0);
    let log = leaving.own_log();
    let pending = leaving.append(log, batch(5, LARGE));
    leaving.storage.close().await.unwrap();
    pending.await.unwrap();
    assert!(within(millis(200), async || brokers.iter().map(Broker::shards).eq([512, 512])).await);
    assert!(within(millis(200), async || brokers[0].cluster().view().nodes.len() == 2).await);
    assert_eq!(brokers.iter().find(|it| it.epoch(log).is_some()).unwrap().numbers(log).await, [5]);
}

#[tokio::test(start_paused = true)]
async fn a_tenure_delays_the_handover() {
    let (cluster, topic) = cluster(8).await;
    let (old, new) = (
        Broker::start(&cluster, &topic, options(1)).await,
        Broker::start(&cluster, &topic, options(2)).await,
    );
    let log = old.own_log();
    let tenure = old.cluster().tenure(Shard::of_log(log)).unwrap();
    tokio::join!(old.cluster().leave(), async {
        sleep(seconds(5)).await;
        assert!(tenure.is_over() && new.epoch(log).is_none());
        drop(tenure);
        assert!(within(millis(200), async || new.epoch(log).is_some()).await);
    });
}

#[tokio::test(start_paused = true)]
async fn a_node_id_is_refused_while_its_broker_runs() {
    let (cluster, topic) = cluster(1).await;
    let first = Broker::start(&cluster, &topic, options(1)).await;
    assert!(matches!(cluster.host().open(options(1)).await, Err(JoinError::NodeId(1))));
    first.write(topic.logs[0], batch(1, 10)).await.unwrap();
    first.host.kill();
    assert_eq!(Broker::start(&cluster, &topic, options(1)).await.numbers(topic.logs[0]).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn the_late_last_heartbeat_of_a_dead_broker_does_not_refuse_its_restart() {
    let cluster = SimCluster::default();
    let dead = cluster.host().connect(IncarnationId(7)).await.unwrap();
    dead.join(&options(1).node, Condition::Normal).await.unwrap();
    let last_heartbeat = async {
        sleep(millis(250)).await;
        dead.heartbeat(Condition::Normal).await.unwrap();
    };
    tokio::join!(cluster.open(options(1).node), last_heartbeat).0.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_wrong_bucket_is_refused() {
    let [one, other, empty] = [1, 2, 3].map(SimCluster::new);
    let _running = (one.open(options(1).node).await.unwrap(), other.open(options(1).node).await.unwrap());
    assert!(matches!(one.with_bucket_of(&other).open(options(2).node).await, Err(JoinError::OtherBucket)));
    assert!(matches!(one.with_bucket_of(&empty).open(options(2).node).await, Err(JoinError::NoToken { .. })));
    assert!(matches!(empty.with_bucket_of(&one).open(options(2).node).await, Err(JoinError::OtherDatabase)));
    empty.replace_object("cluster", Some(ottla_storage::SINGLE_BROKER_TOKEN.into()));
    assert!(matches!(empty.open(options(2).node).await, Err(JoinError::SingleBroker)));
}

#[tokio::test(start_paused = true)]
async fn a_database_that_lost_commits_stops_the_broker() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    broker.write(log, batch(1, 10)).await.unwrap();
    cluster.restore(cluster.backup());
    sleep(seconds(1)).await;
    let backup = cluster.backup();
    broker.write(log, batch(2, 10)).await.unwrap();
    assert_eq!(broker.host.stop_reason(), None);

    cluster.restore(backup);
    sleep(seconds(1)).await;
    assert_eq!(broker.host.stop_reason(), Some(JoinError::Rollback.to_string()));
    assert!(matches!(broker.write(log, batch(3, 10)).await, Err(AppendError::Failed(_))));

    // Each process of the next 25 hours reports the loss.
    for (pause, is_reported) in [(0, true), (3600, true), (25 * 3600, false)] {
        tokio::time::advance(seconds(pause)).await;
        let next = Broker::start(&cluster, &topic, options(1)).await;
        assert_eq!(next.conditions().contains("database-restored"), is_reported);
        next.storage.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_without_the_database_sends_clients_away_and_returns() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    broker.host.set_reaches_database(false);
    assert_eq!(broker.write(topic.logs[0], batch(1, 10)).await, Err(AppendError::Moved));
    assert!(within(seconds(1), async || broker.cluster().view().is_outdated).await);
    broker.host.set_reaches_database(true);
    assert!(
        within(seconds(3), async || broker.shards() == SHARDS && !broker.cluster().view().is_outdated).await
    );
}

async fn two_brokers() -> (SimCluster, Broker, Broker) {
    let (cluster, topic) = cluster(8).await;
    let first = Broker::start(&cluster, &topic, options(1)).await;
    let second = Broker::start(&cluster, &topic, options(2)).await;
    assert!(within(seconds(1), async || second.shards() == SHARDS / 2).await);
    (cluster, first, second)
}

#[tokio::test(start_paused = true)]
async fn a_broker_beside_an_isolated_primary_keeps_listing_the_others() {
    let (cluster, isolated, other) = two_brokers().await;
    cluster.set_has_standby(false);
    other.host.set_reaches_database(false);
    assert!(!within(seconds(15), async || isolated.cluster().view().nodes.len() < 2).await);
    cluster.set_has_standby(true);
    assert!(within(seconds(1), async || isolated.shards() == SHARDS).await);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_hears_nothing_loses_its_shards_and_returns() {
    let (_cluster, deaf, other) = two_brokers().await;
    deaf.host.set_loses_answers(true);
    assert!(within(seconds(5), async || other.shards() == SHARDS && deaf.cluster().view().is_outdated).await);
    deaf.host.set_loses_answers(false);
    assert!(within(seconds(3), async || deaf.shards() == SHARDS / 2).await);
}

#[tokio::test(start_paused = true)]
async fn a_silent_broker_is_fenced_at_any_distance_from_the_database() {
    // In the second case, the distance has grown since the broker joined.
    for (rejoins, limit) in [(true, 5), (false, 26)] {
        let (cluster, silent, heir) = two_brokers().await;
        heir.host.set_answer_delay(millis(400));
        if rejoins {
            cluster.fail_over();
        }
        sleep(seconds(20)).await;
        assert_eq!(heir.cluster().view().nodes.len(), 2);
        silent.host.set_frozen(true);
        assert!(within(seconds(limit), async || heir.cluster().view().nodes.len() == 1).await, "{rejoins}");
    }
}

#[tokio::test(start_paused = true)]
async fn clients_of_a_thawed_broker_can_follow_the_takeover_before_its_shards_return() {
    let (cluster, topic) = cluster(8).await;
    let thawed = Broker::start(&cluster, &topic, options(1)).await;
    let other = Broker::start(&cluster, &topic, options(2)).await;
    thawed.host.set_frozen(true);
    assert!(within(seconds(5), async || other.shards() == SHARDS).await);
    thawed.host.set_frozen(false);
    sleep(millis(450)).await;
    assert!(thawed.cluster().view().is_outdated);
    assert_eq!((other.shards(), other.cluster().view().nodes.len()), (SHARDS, 1));
    assert!(within(seconds(1), async || thawed.shards() == SHARDS / 2).await);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_alone_lacks_the_bucket_gives_up_its_shards() {
    let (cluster, topic) = cluster(8).await;
    let (old, new) = (
        Broker::start(&cluster, &topic, options(1)).await,
        Broker::start(&cluster, &topic, options(2)).await,
    );
    let log = old.own_log();
    old.host.set_reaches_bucket(false);
    let stuck = old.append(log, batch(1, LARGE));
    assert!(within(seconds(6), async || new.shards() == SHARDS).await);
    assert_eq!(stuck.await, Err(AppendError::Moved));
    new.write(log, batch(2, LARGE)).await.unwrap();
    assert!(!within(seconds(5), async || old.shards() > 0).await);
    old.host.set_reaches_bucket(true);
    assert!(within(seconds(2), async || old.shards() == SHARDS / 2).await);
    assert_eq!(old.numbers(log).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn small_batches_go_on_while_the_bucket_is_down_for_all() {
    let (cluster, topic) = cluster(16).await;
    let brokers = [
        Broker::start(&cluster, &topic, options(1)).await,
        Broker::start(&cluster, &topic, options(2)).await,
    ];
    let broker = &brokers[0];
    let own = Vec::from_iter(topic.logs.iter().copied().filter(|log| broker.epoch(*log).is_some()));
    let epoch = broker.epoch(own[0]);
    brokers.iter().for_each(|broker| broker.host.set_reaches_bucket(false));
    let stuck = broker.append(own[0], batch(1, LARGE));
    for number in 0..5 {
        sleep(seconds(4)).await;
        broker.write(own[1], batch(number, 10)).await.unwrap();
        assert_eq!(broker.write(own[1], batch(9, LARGE)).await, Err(AppendError::Unavailable));
        assert_eq!(broker.conditions(), "bucket-fails");
    }
    brokers.iter().for_each(|broker| broker.host.set_reaches_bucket(true));
    stuck.await.unwrap();
    sleep(seconds(2)).await;
    broker.write(own[1], batch(5, LARGE)).await.unwrap();
    assert_eq!(broker.numbers(own[1]).await, [0, 1, 2, 3, 4, 5]);
    assert_eq!(broker.epoch(own[0]), epoch);
    assert_eq!(broker.conditions(), "");
}
