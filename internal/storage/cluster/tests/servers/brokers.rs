//! Whole storages: several over one database, a database that fails, and objects that leave the bucket.

use std::sync::Arc;

use ottla_conformance::topic;
use ottla_records::{LeaderEpoch, Offset};
use ottla_storage::{Log, LogSettings, Shard, Storage};
use ottla_storage_cluster::{ClusterStorage, JoinError, Postgres, check, objects::Objects};
use ottla_testing_internal::{PATIENCE, servers::PostgresServer, within};

use super::site::{Site, append, options, served, tiny, values};

async fn new_log(store: &ClusterStorage, number: u8) -> Arc<dyn Log> {
    store.open_log(store.topics().create(topic(number, 1)).await.unwrap().logs[0], LogSettings::default())
}

/// Runs a fault, and waits until the broker serves the log in a new epoch.
async fn survive(store: &ClusterStorage, log: &Arc<dyn Log>, fault: impl AsyncFnOnce()) {
    let current = || store.cluster().unwrap().epoch(Shard::of_log(log.id()));
    let before = current().expect("the broker serves the log");
    fault().await;
    assert!(
        within(PATIENCE, async || current().is_some_and(|current| current > before)).await,
        "a new epoch"
    );
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn three_first_starts_at_once_share_the_shards() {
    let site = Site::new();
    let stores = <[ClusterStorage; 3]>::from(tokio::join!(
        site.open(options(1)),
        site.open(options(2)),
        site.open(options(3))
    ));
    assert!(
        within(PATIENCE, async || stores.each_ref().map(served) == [342, 341, 341]).await,
        "equal shares"
    );
    assert!(matches!(site.try_open(options(2)).await, Err(JoinError::NodeId(2))));
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn records_survive_a_handover_and_a_takeover() {
    let site = Site::new();
    let first = site.open(options(1)).await;
    let log = new_log(&first, 1).await;
    append(&first, &log, "in a row").await.unwrap();
    let second = site.open(tiny(2)).await;
    first.close().await.unwrap();
    assert!(within(PATIENCE, async || served(&second) == 1024).await, "the handover");
    let log = second.open_log(log.id(), LogSettings::default());
    assert_eq!(append(&second, &log, "in the bucket").await, Ok(1));

    // A member that holds all shards loses its connections.
    second.close().await.unwrap();
    let dead = site.join(3).await;
    assert_eq!(dead.meta.claim(super::site::all(), LeaderEpoch(0)).await.unwrap().len(), 1024);
    dead.meta.close();
    let third = site.open(options(4)).await;
    assert!(within(PATIENCE, async || served(&third) == 1024).await, "the takeover");
    let log = third.open_log(log.id(), LogSettings::default());
    assert_eq!(values(&log).await, ["in a row", "in the bucket"]);

    // Backends of the earlier members may still be ending, so this picks the newest one.
    let cut = "SELECT pg_terminate_backend((SELECT pid FROM pg_stat_activity
               WHERE datname = current_database() AND application_name = 'ottla' ORDER BY backend_start DESC LIMIT 1))";
    survive(&third, &log, async || drop(site.observer().await.sql(cut).await)).await;
    assert_eq!(append(&third, &log, "in a new life").await, Ok(2));
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn records_survive_a_crash_and_a_failover_of_the_database() {
    let mut primary = PostgresServer::start();
    let mut site = Site::on(&primary);
    let standby = primary.start_standby();
    site.url = PostgresServer::url_at(&[standby.address(), primary.address()], &site.database);
    let store = site.open(options(1)).await;
    let log = new_log(&store, 1).await;
    append(&store, &log, "a").await.unwrap();
    let crash = async || {
        primary.kill();
        primary.start_again();
    };
    survive(&store, &log, crash).await;
    append(&store, &log, "b").await.unwrap();
    let failover = async || {
        primary.kill();
        standby.promote();
    };
    survive(&store, &log, failover).await;
    append(&store, &log, "c").await.unwrap();
    assert_eq!(values(&log).await, ["a", "b", "c"]);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn merged_expired_deleted_and_orphaned_objects_leave_the_bucket() {
    let site = Site::new();
    let store = site.open(tiny(1)).await;
    let s3 = site.s3();
    let observer = site.observer().await;
    let kept = new_log(&store, 1).await;
    let doomed = new_log(&store, 2).await;
    let written = Vec::from_iter((0..12).map(|number| format!("{number:6000}")));
    for value in &written {
        tokio::try_join!(append(&store, &kept, value), append(&store, &doomed, value)).unwrap();
    }
    observer.until("SELECT count(*) FROM log WHERE cut >= 10", "2").await;
    assert_eq!(values(&kept).await, written);
    let reader = Postgres::read_only(&site.url, None).unwrap();
    let report = check(&reader, &s3, true).await.unwrap();
    assert!(report.logs == 2 && report.segments >= 10 && report.problems.is_empty(), "{report:?}");

    let named = "SELECT 'o/' || lpad(to_hex(life), 16, '0') || '/' || lpad(to_hex(seq), 12, '0')";
    let lost =
        observer.sql(&format!("{named} FROM segment WHERE log = {} AND base = 0", doomed.id().0)).await;
    s3.delete(vec![lost.clone()]).await.unwrap();
    let problems = check(&reader, &s3, false).await.unwrap().problems;
    assert_eq!(problems, [(doomed.id(), format!("object {lost} is missing"))].into());

    let ended = site.join(2).await;
    s3.put(&ended.id(1).key(), vec!["an orphan".into()]).await.unwrap();
    ended.meta.fence(ended.incarnation, 0).await.unwrap();
    assert!(within(PATIENCE, async || served(&store) == 1024).await, "all shards");
    store.topics().mark_deleting(topic(2, 1).id).await.unwrap();
    store.delete_log(&doomed).await.unwrap();
    kept.set_settings(LogSettings { retention_bytes: Some(0), ..LogSettings::default() });
    assert!(within(PATIENCE, async || s3.list("o", None).await.unwrap().is_empty()).await, "an empty bucket");
    assert_eq!(kept.bounds().log_start, Offset(12));
    observer
        .until(
            "SELECT count(*) FROM object UNION SELECT count(*) FROM segment UNION SELECT count(*) FROM dead",
            "0",
        )
        .await;
}
