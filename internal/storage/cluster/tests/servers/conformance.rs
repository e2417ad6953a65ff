//! The conformance suite.

use ottla_conformance as conformance;
use ottla_storage::Storage;
use ottla_storage_cluster::{Postgres, check};

use super::site::{Site, in_time, options, tiny};

async fn assert_sound(site: &Site) {
    let report = check(&Postgres::read_only(&site.url, None).unwrap(), &site.s3(), true).await.unwrap();
    assert_eq!(report.problems, [].into());
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn topics_settings_security_and_transactions_conform() {
    let store = Site::new().open(options(1)).await;
    in_time(conformance::topics(store.topics())).await;
    in_time(conformance::settings(store.settings())).await;
    in_time(conformance::security(store.security())).await;
    in_time(conformance::access_mark(store.security())).await;
    in_time(conformance::transactions(store.groups())).await;
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn queues_conform() {
    in_time(conformance::queues(Site::new().open(options(1)).await.groups())).await;
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn groups_conform() {
    let store = Site::new().open(options(1)).await;
    in_time(conformance::groups(store.groups())).await;
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn logs_conform() {
    for options in [options(1), tiny(1)] {
        let site = Site::new();
        let store = site.open(options).await;
        in_time(conformance::logs(&store)).await;
        store.close().await.unwrap();
        assert_sound(&site).await;
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn searches_by_time_conform() {
    for options in [options(1), tiny(1)] {
        let site = Site::new();
        let store = site.open(options).await;
        in_time(conformance::times(&store)).await;
        store.close().await.unwrap();
        assert_sound(&site).await;
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn reopening_conforms() {
    let site = Site::new();
    in_time(conformance::reopening(async || site.open(options(1)).await)).await;
    assert_sound(&site).await;
}
