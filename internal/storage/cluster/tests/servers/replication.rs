//! Postgres's standbys and publications.

use ottla_testing_internal::servers::PostgresServer;

use super::site::Site;

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_commit_fails_if_its_wait_for_the_standby_is_cancelled() {
    let server = PostgresServer::start();
    let site = Site::on(&server);
    let observer = site.observer().await;
    observer.sql(&format!("ALTER DATABASE {} SET client_min_messages = error", site.database)).await;
    let member = site.join(1).await;
    server.set("synchronous_standby_names", "absent");
    // The setting takes effect a moment later.
    let commits = async {
        loop {
            if let Err(lost) = member.meta.commit(&[]).await {
                return lost;
            }
        }
    };
    let cancel = observer
        .until("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'", "t");
    let (lost, ()) = tokio::join!(commits, cancel);
    assert_eq!(lost.to_string(), "a commit's wait for the synchronous standby was cancelled");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn each_table_that_a_publication_can_include_has_a_replica_identity() {
    let site = Site::new();
    site.join(1).await;
    let lacking = "SELECT relname FROM pg_class WHERE relnamespace = 'ottla'::regnamespace AND relkind = 'r' AND relpersistence = 'p'
                   AND relreplident <> 'f' AND oid NOT IN (SELECT indrelid FROM pg_index WHERE indisprimary)";
    assert_eq!(site.observer().await.sql(lacking).await, "");
}
