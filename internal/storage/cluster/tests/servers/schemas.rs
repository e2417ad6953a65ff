//! Several clusters in one database, and clusters from versions that ignored `search_path`.

use ottla_conformance::topic;
use ottla_storage::TopicStore;
use ottla_storage_cluster::{Postgres, meta::Database, objects::IncarnationId};

use super::site::{Member, Site};

async fn topics(site: &Site, query: &str, node: i32) -> usize {
    Member::join(&format!("{}?{query}", site.url), node).await.stores.load().await.unwrap().len()
}

async fn refusal(site: &Site, query: &str) -> String {
    let database = Postgres::new(&format!("{}?{query}", site.url), None, 9).unwrap();
    database.connect(IncarnationId(9)).await.unwrap_err().to_string()
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn clusters_in_one_database_do_not_meet() {
    let site = Site::new();
    let production = site.join(1).await;
    let observer = site.observer().await;
    production.stores.create(topic(1, 1)).await.unwrap();
    observer.sql("SELECT pg_advisory_lock(0, key) FROM generate_series(0, 2) key").await;

    // The two brokers have the same incarnation, as after a copy of the schema.
    let url = format!("{}?options=-csearch_path%3D%22Staging-1%22", site.url);
    let staging = Member::join(&url, 1).await;
    let second = Member::join(&url, 2).await;
    assert!(staging.stores.load().await.unwrap().is_empty());
    let listeners = r#"SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND query ~ 'LISTEN\s"Staging-1"'"#;
    assert_eq!(observer.sql(listeners).await, "2");
    assert!(second.meta.fence(staging.incarnation, 0).await.unwrap());
    production.meta.commit(&[production.object(1)]).await.unwrap();

    assert_eq!(topics(&site, "search_path=public,ottla", 2).await, 1);
    observer.sql("CREATE TABLE public.counter ()").await;
    assert!(refusal(&site, "search_path=public").await.contains("has other tables"));
    assert!(refusal(&site, "search_path=it's").await.contains("letters, digits"));
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_cluster_whose_search_path_was_ignored_keeps_its_tables() {
    let site = Site::new();
    site.join(1).await.stores.create(topic(1, 1)).await.unwrap();
    site.observer().await.sql("DELETE FROM fact WHERE name = 'search_path'").await;
    let staging = "options=-csearch_path%3Dstaging";
    for (node, query) in [(2, ""), (3, staging), (5, "options=-csearch_path%3Dpublic")] {
        assert_eq!(topics(&site, query, node).await, 1);
    }
    assert_eq!(topics(&site, &format!("{staging}&search_path=ottla"), 4).await, 1);
    assert_eq!(topics(&site, "search_path=staging", 1).await, 0);
    assert_eq!(topics(&site, staging, 2).await, 0);
}
