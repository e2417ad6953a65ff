//! A bucket that loses the object `cluster`, and brokers with different keys for it.

use ottla_storage::Storage;
use ottla_storage_cluster::{JoinError, Options};
use ottla_storage_sim::SimCluster;
use tokio::time::sleep;

use super::{
    broker::{Broker, LARGE, batch, cluster, options, seconds},
    copies::permission,
};

const LOST: &str = "bucket-token-lost";

#[tokio::test(start_paused = true)]
async fn an_idle_broker_rewrites_its_long_lived_objects() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    sleep(seconds(10)).await;
    let keys = ["cluster", "mark", "owner"];
    let old = keys.map(|key| cluster.object(key).unwrap());
    sleep(seconds(310)).await;
    for (key, old) in keys.into_iter().zip(old) {
        // The token keeps its content, but each upload has a buffer of its own.
        assert_ne!(cluster.object(key).unwrap().as_ptr(), old.as_ptr(), "{key}");
    }
    assert_eq!(broker.conditions(), "");
}

#[tokio::test(start_paused = true)]
async fn a_running_broker_replaces_a_lost_token_but_not_a_foreign_one() {
    for replacement in [None, Some("foreign".into())] {
        let (cluster, topic) = cluster(1).await;
        let broker = Broker::start(&cluster, &topic, options(1)).await;
        sleep(seconds(10)).await;
        let token = cluster.replace_object("cluster", replacement.clone());
        sleep(seconds(310)).await;
        assert_eq!((cluster.object("cluster"), &*broker.conditions()), (replacement.or(token), LOST));
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_replaces_the_token_if_the_mark_is_its_own() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    broker.write(log, batch(1, LARGE)).await.unwrap();
    broker.storage.close().await.unwrap();
    let token = cluster.replace_object("cluster", None);

    let [used, new] = [1, 2].map(SimCluster::new);
    used.open(options(1).node).await.unwrap().close().await.unwrap();
    for other in [used, new] {
        let refused = other.with_bucket_of(&cluster).open(options(1).node).await;
        assert!(matches!(refused, Err(JoinError::NoToken { .. })), "{refused:?}");
    }
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    assert_eq!((cluster.object("cluster"), &*broker.conditions()), (token, LOST));
    assert_eq!(broker.numbers(log).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn an_empty_bucket_needs_a_code_that_works_once() {
    let (cluster, topic) = cluster(1).await;
    Broker::start(&cluster, &topic, options(1)).await.storage.close().await.unwrap();
    let [emptied, mistyped] = [1, 2].map(|seed| cluster.with_bucket_of(&SimCluster::new(seed)));
    let permitted = permission(&emptied, options(1)).await;
    assert_eq!(emptied.bucket_bytes(), 0);
    let broker = Broker::start(&emptied, &topic, permitted.clone()).await;
    assert_eq!(broker.conditions(), LOST);
    broker.storage.close().await.unwrap();
    permission(&mistyped, permitted).await;
}

/// Each letter is the id of a key.
fn with_keys(node: i32, letters: &str) -> Options {
    Options { key_ids: letters.chars().map(String::from).collect(), ..options(node) }
}

#[tokio::test(start_paused = true)]
async fn a_broker_starts_only_if_it_and_the_running_ones_have_each_others_first_key() {
    for (running, starting, fits) in
        [("a", "ba", false), ("ba", "a", false), ("a", "ab", true), ("ab", "ba", true), ("ba", "ab", true)]
    {
        let (cluster, topic) = cluster(1).await;
        let broker = Broker::start(&cluster, &topic, with_keys(1, running)).await;
        match cluster.host().open(with_keys(2, starting)).await {
            Ok(_) => assert!(fits, "{running} {starting}"),
            Err(error) => {
                assert!(!fits && matches!(error, JoinError::Key(_)), "{running} {starting}: {error}");
                broker.write(topic.logs[0], batch(1, LARGE)).await.unwrap();
                broker.storage.close().await.unwrap();
                cluster.host().open(with_keys(2, starting)).await.unwrap();
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn brokers_with_different_keys_cannot_start_together() {
    let (cluster, topic) = cluster(1).await;
    Broker::start(&cluster, &topic, options(1)).await.storage.close().await.unwrap();
    let hosts = [cluster.host(), cluster.host()];
    let both = tokio::join!(hosts[0].open(with_keys(1, "a")), hosts[1].open(with_keys(2, "ba")));
    assert!(matches!(both, (Err(JoinError::Key(_)), _) | (_, Err(JoinError::Key(_)))));
}
