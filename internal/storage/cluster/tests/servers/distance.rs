//! The round trips to a distant Postgres.

use std::time::Duration;

use ottla_records::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};
use ottla_storage::{OffsetKey, OffsetRow, OffsetStore};
use ottla_storage_cluster::{
    meta::Database,
    objects::{IncarnationId, Objects},
};
use ottla_testing::{Direction, Proxy};
use ottla_testing_internal::servers::PostgresServer;
use tokio::time::{Instant, sleep};

use super::site::{Member, POSTGRES, Site};

const ROUND_TRIP: Duration = Duration::from_millis(300);

/// A call cannot be quicker than its round trips, but a busy machine can slow it down. So the quickest of three counts.
async fn round_trips<T, E: std::fmt::Debug>(call: impl AsyncFn() -> Result<T, E>) -> u32 {
    let mut quickest = Duration::MAX;
    for _ in 0..3 {
        let began = Instant::now();
        call().await.unwrap();
        quickest = quickest.min(began.elapsed());
    }
    quickest.div_duration_f64(ROUND_TRIP) as u32
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn frequent_calls_keep_their_round_trips_and_their_connection() {
    let site = Site::new();
    let proxy = Proxy::to(POSTGRES.address());
    let member = Member::join(&PostgresServer::url_at(&[proxy.address()], &site.database), 1).await;
    let blobs = member.stores.blobs();
    blobs.reclaim().await.unwrap();
    let opened = proxy.counts().connections_opened;
    // A spare connection would close meanwhile.
    sleep(Duration::from_millis(4500)).await;
    proxy.delay(Direction::ToClient, ROUND_TRIP);
    let offset = OffsetRow {
        key: OffsetKey { topic: TopicId([1; 16]), partition: PartitionIndex(0) },
        topic_name: "a".into(),
        offset: Offset(7),
        leader_epoch: LeaderEpoch(0),
        metadata: String::new(),
        committed_at: TimestampMs(7),
        expires_at: None,
    };
    assert_eq!(round_trips(async || member.meta.commit(&[]).await).await, 1);
    assert_eq!(round_trips(async || member.stores.commit_offsets("g", vec![offset.clone()]).await).await, 1);
    assert_eq!(round_trips(async || blobs.put("a", vec![vec![7; 300_000].into()]).await).await, 1);
    assert_eq!(round_trips(async || blobs.get("a", 0..9).await).await, 2);
    assert_eq!(proxy.counts().connections_opened, opened);

    // The next incarnation must log in within its time limits.
    member.stores.connect(IncarnationId(2)).await.unwrap();
}
