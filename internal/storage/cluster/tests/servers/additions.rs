//! The tables that an upgrade adds, with several roles, publications and old dumps.

use ottla_storage_cluster::{
    Postgres,
    meta::{Database, Lost},
    objects::{IncarnationId, Objects},
};

use super::site::{Member, Observer, POSTGRES, Site};

const ADDED: &str = "SELECT count(*) FROM pg_tables WHERE tablename ~ '^(commit|chunk)_'";

/// The tables of 0.3.0 without a bucket, after a superuser has run `setup`.
async fn old_site(setup: &str) -> (Site, Observer) {
    let site = Site::new();
    let member = site.join(1).await;
    let observer = site.observer().await;
    member.stores.blobs().put("o/1", vec!["old".into()]).await.unwrap();
    observer.sql("DROP TABLE commit_right, commit_count; DELETE FROM fact WHERE name LIKE '%tables'").await;
    POSTGRES.sql(&site.database, &format!("SET search_path = ottla; {setup}"));
    (site, observer)
}

/// Joins with a role, tries to add all tables, and uses what there is.
async fn work(site: &Site, role: &str, node: i32) -> Member {
    let password = site.url.split([':', '@']).nth(2).unwrap();
    if role != "ottla" {
        POSTGRES.sql("postgres", &format!("ALTER ROLE {role} LOGIN PASSWORD '{password}'"));
    }
    let member = Member::join(&format!("{}?user={role}", site.url), node).await;
    let blobs = member.stores.blobs();
    member.stores.keep_reserve().await.unwrap();
    blobs.reclaim().await.unwrap();
    blobs.put("o/2", vec!["new".into()]).await.unwrap();
    assert_eq!(blobs.get("o/1", 0..3).await.unwrap(), "old");
    member.meta.commit(&[member.object(1)]).await.unwrap();
    assert_eq!(member.meta.commits(member.incarnation).await, Ok(1));
    member.meta.purge().await.unwrap();
    member
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn added_tables_have_the_owner_and_the_grants_of_the_others() {
    let setup = "CREATE ROLE blue IN ROLE ottla; CREATE ROLE green IN ROLE ottla; CREATE ROLE backup; CREATE ROLE watcher;
                 GRANT SELECT ON ALL TABLES IN SCHEMA ottla TO backup; GRANT SELECT ON ALL SEQUENCES IN SCHEMA ottla TO backup;
                 GRANT SELECT ON broker TO watcher; DROP TABLE reserve, share, lane, forward, former_topic";
    let (site, observer) = old_site(setup).await;
    work(&site, "blue", 2).await;
    assert_eq!(observer.sql(ADDED).await, "131");
    work(&site, "green", 3).await;
    let tables =
        "SELECT relname FROM pg_class WHERE relnamespace = 'ottla'::regnamespace AND relkind IN ('r', 'S')";
    assert_eq!(
        observer.sql(&format!("{tables} AND NOT has_table_privilege('backup', oid, 'SELECT')")).await,
        ""
    );
    assert_eq!(
        observer.sql(&format!("{tables} AND has_table_privilege('watcher', oid, 'SELECT')")).await,
        "broker"
    );
    assert_eq!(observer.sql("SELECT count(*) FROM pg_shdepend WHERE refobjid = 'blue'::regrole").await, "0");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_role_with_only_grants_works_with_the_old_tables() {
    let setup = "CREATE ROLE app; GRANT USAGE ON SCHEMA ottla TO app;
                 GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA ottla TO app";
    let (site, observer) = old_site(setup).await;
    let app = work(&site, "app", 2).await;
    assert_eq!(observer.sql(ADDED).await, "0");
    work(&site, "ottla", 3).await;
    assert_eq!(observer.sql(ADDED).await, "2");
    app.meta.commit(&[app.object(2)]).await.unwrap();
    assert_eq!(work(&site, "app", 4).await.meta.commits(app.incarnation).await, Ok(2));
    observer.sql("DELETE FROM broker").await;
    assert_eq!(app.meta.commit(&[app.object(3)]).await, Err(Lost::fenced()));
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_publication_delays_new_tables_until_the_operator_allows_them() {
    for tables in ["ALL TABLES", "TABLE blob, chunk"] {
        let (site, observer) = old_site(&format!("CREATE PUBLICATION copy FOR {tables}")).await;
        work(&site, "ottla", 2).await;
        assert_eq!(observer.sql(ADDED).await, "0");
        observer.sql("INSERT INTO fact VALUES ('allow_new_tables', '')").await;
        work(&site, "ottla", 3).await;
        assert_eq!(observer.sql(ADDED).await, "131");
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_broker_refuses_added_tables_beside_those_of_an_older_dump() {
    for table in ["commit_count", "chunk_table"] {
        let (site, _) = old_site(&format!("CREATE TABLE {table} ()")).await;
        let refusal = Postgres::new(&site.url, None, 2).unwrap().connect(IncarnationId(2)).await.unwrap_err();
        assert!(refusal.to_string().contains("into an empty database"), "{refusal}");
    }
}
