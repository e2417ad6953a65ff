//! A proxy refuses large uploads, while small ones work.

use futures_util::future::{join_all, try_join_all};
use ottla_storage::{AppendError, SHARDS, Storage};
use ottla_storage_cluster::Options;
use ottla_testing_internal::within;
use tokio::time::{sleep, timeout};

use super::broker::{Broker, LARGE, batch, cluster, options, seconds};

const MIB: usize = 1 << 20;

#[tokio::test(start_paused = true)]
async fn only_batches_above_the_limit_keep_failing() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    broker.host.set_upload_max(Some(MIB));
    let send = || (0..10).map(|number| broker.append(log, batch(number, 300_000)));
    let answers = timeout(seconds(15), join_all(send())).await.unwrap();
    assert_eq!(answers, vec![Err(AppendError::Moved); 10]);

    broker.await_conditions("bucket-fails").await;
    let cases = broker.storage.conditions().unwrap().cases("bucket-fails");
    assert!(["over 1024 KiB", "413"].iter().all(|it| cases[0].detail.contains(it)), "{cases:?}");
    timeout(seconds(1), try_join_all(send())).await.unwrap().unwrap();
    assert_eq!(broker.write(log, batch(10, 2 * MIB)).await, Err(AppendError::Unavailable));
    broker.write(log, batch(10, 10)).await.unwrap();

    broker.host.set_upload_max(None);
    broker.await_conditions("").await;
    broker.write(log, batch(11, 2 * MIB)).await.unwrap();
    assert_eq!(broker.numbers(log).await, Vec::from_iter(0..12));
}

#[tokio::test(start_paused = true)]
async fn smaller_batches_soon_pass_a_proxy_that_refuses_or_hangs() {
    for (hangs, fitting_bytes) in [(false, 900_000), (true, 400_000)] {
        let (cluster, topic) = cluster(1).await;
        let broker = Broker::start(&cluster, &topic, options(1)).await;
        let log = topic.logs[0];
        broker.host.set_upload_max(Some(1_000_000));
        broker.host.set_hangs_above_upload_max(hangs);
        let too_large = timeout(seconds(30), broker.write(log, batch(0, 2 * MIB))).await;
        assert_eq!(too_large, Ok(Err(AppendError::Moved)), "hangs: {hangs}");
        let passes = async || broker.write(log, batch(0, fitting_bytes)).await.is_ok();
        assert!(within(seconds(5), passes).await, "hangs: {hangs}");
        assert!(broker.conditions().contains("bucket-fails"));
    }
}

#[tokio::test(start_paused = true)]
async fn refused_merges_get_smaller_and_disturb_no_producer() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, Options { segment_bytes: 2 * MIB, ..options(1) }).await;
    let log = topic.logs[0];
    let epoch = broker.epoch(topic.logs[0]);
    broker.host.set_upload_max(Some(MIB));
    for number in 0..30 {
        broker.write(log, batch(number, 200_000)).await.unwrap();
        sleep(seconds(1)).await;
    }
    assert!(cluster.rows().segments >= 10, "{:?}", cluster.rows());
    assert_eq!((broker.epoch(log), &*broker.conditions()), (epoch, "bucket-fails"));
    assert_eq!(broker.numbers(log).await, Vec::from_iter(0..30));
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_never_gets_an_answer_fails_within_a_minute() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    broker.host.set_stalled_keys(Some("o/"));
    assert_eq!(timeout(seconds(60), broker.write(log, batch(0, LARGE))).await, Ok(Err(AppendError::Moved)));
    assert!(within(seconds(2), async || broker.write(log, batch(0, 10)).await.is_ok()).await);
    assert_eq!(broker.write(log, batch(1, LARGE)).await, Err(AppendError::Unavailable));
    broker.host.set_stalled_keys(None);
    broker.await_conditions("").await;
    broker.write(log, batch(1, LARGE)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_handover_does_not_wait_for_a_stuck_upload() {
    let (cluster, topic) = cluster(16).await;
    let old = Broker::start(&cluster, &topic, options(1)).await;
    old.host.set_stalled_keys(Some("o/"));
    let stuck = join_all(topic.logs.iter().map(|log| old.append(*log, batch(0, LARGE))));
    let new = Broker::start(&cluster, &topic, options(2)).await;
    assert!(within(seconds(17), async || [old.shards(), new.shards()] == [SHARDS / 2; 2]).await);
    assert_eq!(stuck.await, vec![Err(AppendError::Moved); 16]);
    assert!(old.conditions().contains("left-cluster"));
    new.write(new.own_log(), batch(0, LARGE)).await.unwrap();
}
