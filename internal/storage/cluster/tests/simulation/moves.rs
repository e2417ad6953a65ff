//! Producers with old metadata while shards move.

use std::cell::Cell;

use futures_util::future::join_all;
use ottla_records::{LogId, ProducerInstance};
use ottla_storage::{AppendError, Produced, Relaying, SHARDS, Shard, Storage, Ticket};
use ottla_storage_cluster::Options;
use ottla_sweep::sample_or_full;
use ottla_testing_internal::within;
use tokio::time::{Instant, sleep};

use super::broker::{Broker, LARGE, batch, build, builder, cluster, millis, options, seconds};

fn send(broker: &Broker, log: LogId, batch: Produced, relaying: Relaying) -> Ticket {
    broker.appender.append_across_moves(broker.logs[&log].clone(), batch, relaying)
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_never_retries_keeps_its_order_through_all_planned_moves() {
    for (is_idempotent, delay) in [(false, 3), (true, 11), (false, 40), (true, 60), (false, 12)]
        .into_iter()
        .step_by(sample_or_full(3, 1))
    {
        let (cluster, topic) = cluster(8).await;
        let start = async |id| {
            let host = cluster.host();
            host.set_answer_delay(millis(delay));
            host.set_object_delay(millis(delay * 2));
            let broker = Broker::on(host, &topic, options(id)).await.unwrap();
            sleep(seconds(1)).await;
            broker
        };
        let first = start(1).await;
        let is_done = Cell::new(false);
        let mut tickets = Vec::new();
        let produce = async {
            for number in (0..).take_while(|_| !is_done.get()) {
                let len = if number % 40 == 9 { LARGE } else { 8 };
                let batch = match is_idempotent {
                    true => build(builder(ProducerInstance::new(7, 0), number as i32), number, len, 1),
                    false => batch(number, len),
                };
                tickets.extend(
                    topic.logs.iter().map(|log| send(&first, *log, batch.clone(), Relaying::AfterMove)),
                );
                sleep(millis(25)).await;
            }
        };
        let operate = async {
            let second = start(2).await;
            let third = start(3).await;
            second.storage.close().await.unwrap();
            sleep(seconds(1)).await;
            first.cluster().leave().await;
            is_done.set(true);
            first.storage.close().await.unwrap();
            third
        };
        let ((), last) = tokio::join!(produce, operate);
        let count = tickets.len() / topic.logs.len();
        assert_eq!(join_all(tickets).await.into_iter().find_map(Result::err), None, "{delay} ms");
        for log in &topic.logs {
            assert_eq!(last.numbers(*log).await, Vec::from_iter(0..count));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn relaying_ends_when_all_clients_have_new_metadata() {
    let (cluster, topic) = cluster(8).await;
    let former = Broker::start(&cluster, &topic, Options { balances: false, ..options(1) }).await;
    let owner = Broker::start(&cluster, &topic, options(2)).await;
    let send = |relaying| send(&former, owner.own_log(), batch(0, 8), relaying);
    sleep(seconds(600)).await;
    send(Relaying::AfterMove).await.unwrap();
    assert_eq!(send(Relaying::Never).now(), Some(Err(AppendError::NotLeader)));
    sleep(seconds(61)).await;
    assert_eq!(send(Relaying::AfterMove).now(), Some(Err(AppendError::NotLeader)));
    send(Relaying::Always).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_relay_repeats_only_the_batches_that_must_be_stored_after_an_unknown_outcome() {
    for is_frozen in [false, true] {
        let (cluster, topic) = cluster(8).await;
        let relay = Broker::start(&cluster, &topic, Options { balances: false, ..options(1) }).await;
        let owner = Broker::start(&cluster, &topic, options(2)).await;
        sleep(seconds(10)).await;
        let log = owner.own_log();
        let insist = |number: usize| {
            let batch = build(builder(ProducerInstance::new(7, 0), number as i32), number, 8, 1);
            send(&relay, log, batch, Relaying::UntilStored)
        };
        insist(0).await.unwrap();
        owner.host.set_frozen(true);
        let tickets = [insist(1), send(&relay, log, batch(9, 8), Relaying::Always), insist(2)];
        sleep(millis(100)).await;
        if !is_frozen {
            owner.host.kill();
        }
        let offsets = join_all(tickets).await.into_iter().map(|result| result.map(|it| it.base_offset.0));
        assert_eq!(Vec::from_iter(offsets), [Ok(1), Err(AppendError::Moved), Ok(2)]);
        assert_eq!(relay.numbers(log).await, [0, 1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shard_without_an_owner_delays_its_producers_only_once() {
    let (cluster, topic) = cluster(8).await;
    let leaving = Broker::start(&cluster, &topic, options(1)).await;
    let heir = Broker::start(&cluster, &topic, options(2)).await;
    let log = leaving.own_log();
    let memory = leaving.storage.metrics().memory.records;
    // The handover waits for this tenure.
    let tenure = leaving.cluster().tenure(Shard::of_log(log));
    let send = |number| send(&leaving, log, batch(number, LARGE), Relaying::AfterMove);
    tokio::join!(leaving.cluster().leave(), async {
        sleep(millis(100)).await;
        let began = Instant::now();
        let waiting = send(0);
        assert!(leaving.storage.metrics().memory.records > memory + LARGE);
        assert_eq!((waiting.await, began.elapsed().as_secs()), (Err(AppendError::NotLeader), 5));
        assert_eq!(send(1).now(), Some(Err(AppendError::NotLeader)));
        assert_eq!(leaving.storage.metrics().memory.records, memory);
        drop(tenure);
    });
    send(2).await.unwrap();
    assert_eq!(heir.numbers(log).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_broker_leads_only_while_no_other_can() {
    let (cluster, topic) = cluster(8).await;
    let old = Broker::start(&cluster, &topic, options(2)).await;
    let epochs = |broker: &Broker| Vec::from_iter(topic.logs.iter().map(|log| broker.epoch(*log)));
    let before = epochs(&old);
    let new = Broker::start(&cluster, &topic, Options { is_unreachable: true, ..options(1) }).await;
    let incarnation = new.cluster().view().versions.incarnation;
    sleep(seconds(70)).await;
    assert_eq!(epochs(&old), before);
    old.await_conditions("broker-withdrawn").await;
    assert!(!old.cluster().takes_readers(1).await);
    old.storage.close().await.unwrap();
    assert!(within(seconds(1), async || new.shards() == SHARDS).await);
    let old = Broker::start(&cluster, &topic, options(2)).await;
    assert!(within(seconds(2), async || old.shards() == SHARDS).await);
    new.cluster().set_unreachable(false);
    assert!(within(seconds(2), async || [old.shards(), new.shards()] == [SHARDS / 2; 2]).await);
    assert_eq!(new.cluster().view().versions.incarnation, incarnation);
    old.await_conditions("").await;
}
