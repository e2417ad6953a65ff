//! A primary that is read-only, lacks its standby, or has a session with an old snapshot.

use ottla_conformance::topic;
use ottla_storage::{AppendError, LogSettings, Storage};
use ottla_storage_cluster::{
    Postgres,
    meta::{Condition, Database, Lost},
    objects::IncarnationId,
};
use ottla_testing_internal::{PATIENCE, servers::PostgresServer, within};

use super::site::{Member, POSTGRES, Site, append, in_time, options, values};

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_read_only_database_refuses_only_records() {
    let server = PostgresServer::start();
    for is_server in [true, false] {
        let site = Site::on(&server);
        let owner = if is_server { "SYSTEM".into() } else { format!("DATABASE {}", site.database) };
        let alter = |change: &str| {
            server.sql("postgres", &format!("ALTER {owner} {change}"));
            server.sql("postgres", "SELECT pg_reload_conf()");
        };
        let store = site.open(options(1)).await;
        let kept = store.topics().create(topic(1, 1)).await.unwrap().logs[0];
        let bulk = store.topics().create(topic(2, 1)).await.unwrap();
        append(&store, &store.open_log(kept, LogSettings::default()), "before").await.unwrap();

        alter("SET default_transaction_read_only = on");
        let log = store.open_log(bulk.logs[0], LogSettings::default());
        assert!(
            within(PATIENCE, async || append(&store, &log, "x").await == Err(AppendError::ReadOnly)).await
        );
        store.close().await.unwrap();
        let store = site.open(options(1)).await;
        let log = store.open_log(kept, LogSettings::default());
        assert_eq!(append(&store, &log, "refused").await, Err(AppendError::ReadOnly));
        assert_eq!(values(&log).await, ["before"]);
        assert!(store.topics().mark_all_deleting(vec![bulk.id]).await.unwrap());

        alter("RESET default_transaction_read_only");
        assert!(within(PATIENCE, async || append(&store, &log, "after").await.is_ok()).await, "{owner}");
        assert_eq!(values(&log).await, ["before", "after"]);
        store.close().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_read_only_host_is_used_only_if_no_other_can_take_writes() {
    let old = PostgresServer::start();
    let database = old.create_database();
    let mut new = old.start_standby();
    let member = Member::join(&PostgresServer::url_at(&[old.address(), new.address()], &database), 1).await;
    let is_used = async || member.stores.connect_to(0, IncarnationId(2)).await.unwrap().is_some();
    old.set("default_transaction_read_only", "on");
    let switch = async {
        assert!(within(PATIENCE, async || member.stores.is_read_only()).await && is_used().await);
        new.promote();
    };
    let (Err(lost), ()) = tokio::join!(in_time(member.meta.watch_server()), switch);
    assert!(lost.0.contains("a new connection takes writes"), "{lost}");
    assert!(!is_used().await);
    new.stop();
    assert!(!is_used().await);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn without_the_standby_nothing_is_acknowledged_and_nobody_joins() {
    let server = PostgresServer::start();
    let site = Site::on(&server);
    let mut standby = server.start_standby();
    let member = site.join(1).await;
    let observer = site.observer().await;
    standby.stop();
    let objects = [member.object(1)];
    let absent = Lost::absent_standby("*");
    tokio::select! {
        result = member.meta.commit(&objects) => panic!("{result:?}"),
        result = member.meta.watch_server() => panic!("{result:?}"),
        is_named = within(PATIENCE, async || member.stores.absent_standby().is_some()) => assert!(is_named),
    }
    member.meta.close();
    for number in 2..6 {
        assert_eq!(member.stores.connect(IncarnationId(number)).await.unwrap_err(), absent);
    }
    let others = "SELECT count(*) FROM pg_stat_activity WHERE usename = user AND pid <> pg_backend_pid()";
    observer.until(others, "1").await;
    assert_eq!(observer.sql("SELECT count(*) FROM object").await, "0");
    let doctor = Postgres::read_only(&site.url, None).unwrap();
    let connected = doctor.connect(IncarnationId(0)).await.unwrap();
    assert_eq!(doctor.activity().await.unwrap().absent_standby, Some(absent));
    drop(connected);

    standby.start_again();
    observer.until(others, "0").await;
    site.join(2).await.meta.commit(&[]).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn an_old_snapshot_does_not_make_commits_read_more() {
    let mut server = PostgresServer::start();
    server.set("shared_preload_libraries", "pg_stat_statements");
    server.stop();
    server.start_again();
    let site = Site::on(&server);
    let member = site.join(1).await;
    let holder = site.observer().await;
    let sql = |sql| server.sql(&site.database, sql);
    sql("CREATE EXTENSION pg_stat_statements; ANALYZE");
    let pages = async |numbers: std::ops::Range<i64>| {
        sql("SELECT pg_stat_statements_reset()");
        for number in numbers {
            member.meta.heartbeat(Condition::Normal).await.unwrap();
            member.meta.commit(&[member.object(number)]).await.unwrap();
        }
        let pages = "SELECT (shared_blks_hit + shared_blks_read) / calls FROM pg_stat_statements WHERE query LIKE 'WITH me%'";
        sql(pages).parse::<u32>().unwrap()
    };
    pages(0..400).await;
    let before = pages(400..500).await;
    holder.sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    pages(500..1700).await;
    let after = pages(1700..1800).await;
    assert!(after <= before + 2, "{before} pages, then {after}");
    assert_eq!(member.meta.commits(member.incarnation).await, Ok(1800));

    let snapshot = member.stores.activity().await.unwrap().oldest_snapshot.unwrap();
    let name = format!("session {} of the role ottla", holder.sql("SELECT pg_backend_pid()").await);
    assert!(
        snapshot.holder == name && snapshot.transactions >= 2600 && snapshot.age.is_some(),
        "{snapshot:?}"
    );
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn commits_from_before_their_tables_count_and_marks_stay_in_life() {
    let site = Site::new();
    let old = site.join(1).await;
    let observer = site.observer().await;
    observer.sql("DROP TABLE commit_right, commit_count; UPDATE life SET commits = 7").await;
    let new = site.join(2).await;
    assert_eq!(new.meta.commits(old.incarnation).await, Ok(7));
    new.meta.commit(&[new.object(1)]).await.unwrap();
    new.meta.commit(&[]).await.unwrap();
    assert_eq!(observer.sql("SELECT commits FROM life ORDER BY life").await, "7 2");
    observer.sql("DELETE FROM broker").await;
    assert_eq!(new.meta.commit(&[new.object(2)]).await, Err(Lost::fenced()));
    assert_eq!(observer.sql("SELECT count(*) FROM object").await, "1");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn the_tightest_limit_decides_how_many_connections_are_spare() {
    let site = Site::new();
    POSTGRES.sql("postgres", &format!("ALTER DATABASE {} CONNECTION LIMIT 12", site.database));
    let _member = site.join(1).await;
    let doctor = Postgres::read_only(&site.url, None).unwrap();
    let _connected = doctor.connect(IncarnationId(0)).await.unwrap();
    let found = doctor.activity().await.unwrap().connections;
    assert_eq!(
        (found.spare, &*found.limit, found.brokers, found.of_brokers),
        (7, "the connection limit of the database", 1, 5)
    );
}
