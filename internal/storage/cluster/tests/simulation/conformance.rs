//! The conformance suite, with the default sizes and with tiny ones.

use ottla_conformance as conformance;
use ottla_storage::Storage;
use ottla_storage_cluster::Options;
use ottla_storage_sim::SimCluster;
use tokio::time::timeout;

use super::broker::{options, seconds, tiny};

/// The last ones have so little memory that the cache is of little use, and merging never rests.
fn all_options() -> [Options; 3] {
    [options(1), tiny(1), Options { memory_bytes: 48 << 10, ..tiny(1) }]
}

async fn with_each(all: impl IntoIterator<Item = Options>, suite: impl AsyncFn(&dyn Storage)) {
    for options in all {
        let cluster = SimCluster::default();
        let storage = cluster.host().open(options).await.unwrap();
        timeout(seconds(600), suite(&storage)).await.unwrap();
        assert_eq!(cluster.check().await.unwrap().problems, [].into());
    }
}

#[tokio::test(start_paused = true)]
async fn logs() {
    with_each(all_options(), conformance::logs).await;
}

#[tokio::test(start_paused = true)]
async fn times() {
    // A search needs the memory to decompress a batch.
    with_each([options(1), tiny(1)], conformance::times).await;
}

#[tokio::test(start_paused = true)]
async fn reopening() {
    for options in all_options() {
        let cluster = SimCluster::default();
        let open = async || cluster.host().open(options.clone()).await.unwrap();
        timeout(seconds(600), conformance::reopening(open)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn schemas() {
    with_each([options(1)], async |storage| conformance::schemas(storage.schemas()).await).await;
}
