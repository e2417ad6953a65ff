//! Real copies of the database, and a real former primary. `simulation::copies` has the rarer cases.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_conformance::topic;
use ottla_storage::{LogSettings, Storage};
use ottla_storage_cluster::{
    JoinError, Options, Postgres,
    meta::{Database, Fact},
    objects::{IncarnationId, ObjectId},
};
use ottla_testing::Proxy;
use ottla_testing_internal::{PATIENCE, servers::PostgresServer, within};

use super::site::{Member, Site, append, served, tiny, values};

fn with_url(site: &Site, url: String) -> Site {
    Site { database: site.database.clone(), url, bucket: site.bucket.clone() }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_copy_takes_over_only_from_a_stopped_original_and_on_request() {
    let server = PostgresServer::start();
    let site = Site::on(&server);
    let original = site.open(tiny(1)).await;
    let id = original.topics().create(topic(1, 1)).await.unwrap().logs[0];
    let log = original.open_log(id, LogSettings::default());
    append(&original, &log, "before").await.unwrap();
    let dumped = with_url(&site, server.url(&server.dump_and_restore(&site.database)));
    let others = [server.start_copy(), server.start_recovered_copy()];
    let [snapshot, recovered] = others.each_ref().map(|other| with_url(&site, other.url(&site.database)));
    append(&original, &log, "after").await.unwrap();
    for refused in join_all([&dumped, &snapshot, &recovered].map(|copy| copy.try_open(tiny(1)))).await {
        assert!(matches!(refused, Err(JoinError::OtherCopy)), "{refused:?}");
    }
    assert_eq!(values(&log).await, ["before", "after"]);

    original.close().await.unwrap();
    // Another address of the same server needs no permission.
    let proxy = Proxy::to(server.address());
    let proxied = with_url(&site, PostgresServer::url_at(&[proxy.address()], &site.database));
    proxied.open(tiny(1)).await.close().await.unwrap();
    let mut takeover_code = None;
    for refused in join_all([&dumped, &snapshot, &recovered].map(|copy| copy.try_open(tiny(1)))).await {
        let Err(JoinError::NeedsPermission { code, .. }) = refused else { panic!("{refused:?}") };
        takeover_code = Some(code);
    }
    let permitted = |id| Options { takeover_code: takeover_code.clone(), ..tiny(id) };
    let mut started = join_all([1, 2, 3].map(|id| dumped.open(permitted(id)))).await;
    let restored = started.remove(0);
    for other in started {
        other.close().await.unwrap();
    }
    assert!(within(PATIENCE, async || served(&restored) == 1024).await, "the last broker has all shards");
    assert_eq!(values(&restored.open_log(id, LogSettings::default())).await, ["before"]);
    assert_eq!(
        dumped
            .observer()
            .await
            .sql("SELECT is_swept FROM life WHERE ended_at IS NOT NULL ORDER BY ended_at LIMIT 1")
            .await,
        "t"
    );
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_former_primary_that_returns_gets_no_broker() {
    let mut former = PostgresServer::start();
    let site = Site::on(&former);
    let standby = former.start_standby();
    let site =
        with_url(&site, PostgresServer::url_at(&[former.address(), standby.address()], &site.database));
    let first = site.open(tiny(1)).await;
    former.kill();
    standby.promote();
    assert!(within(PATIENCE, async || served(&first) == 0).await, "the broker has left");
    assert!(within(PATIENCE, async || served(&first) == 1024).await, "the broker has failed over");
    former.start_again();
    former.set("synchronous_standby_names", "");

    let second = site.open(tiny(2)).await;
    assert!(
        within(PATIENCE, async || (served(&first), served(&second)) == (512, 512)).await,
        "both share the shards"
    );
    assert_eq!(
        [&former, &standby]
            .map(|server| server.sql(&site.database, "SELECT count(*) FROM broker WHERE node = 2")),
        ["0", "1"]
    );
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_standby_keeps_the_identity_but_a_dump_does_not() {
    let mut server = PostgresServer::start();
    let database = server.create_database();
    let identity = async |url: String| {
        let meta = Postgres::read_only(&url, None).unwrap().connect(IncarnationId(0)).await.unwrap();
        Vec::from_iter(meta.identity().await.unwrap().split(' ').map(String::from))
    };
    let _member = Member::join(&server.url(&database), 1).await;
    let original = identity(server.url(&database)).await;
    assert!(original.len() == 4 && !original.contains(&"?".into()), "{original:?}");
    let dumped = identity(server.url(&server.dump_and_restore(&database))).await;
    assert!([0, 1, 3].iter().all(|part| dumped[*part] != original[*part]), "{dumped:?}");

    for upkeep in ["VACUUM FREEZE", "VACUUM FULL", "REINDEX TABLE fact", "GRANT SELECT ON fact TO PUBLIC"] {
        server.sql(&database, upkeep);
    }
    let standby = server.start_standby();
    server.kill();
    standby.promote();
    assert_eq!(identity(standby.url(&database)).await, original);
    standby.set("synchronous_standby_names", "");
    standby.sql(&database, "ALTER FUNCTION pg_control_system() RENAME TO hidden");
    assert_eq!(identity(standby.url(&database)).await, [&original[0], &original[1], "?", &original[3]]);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_dump_and_a_recovery_move_the_tables_but_a_crash_does_not() {
    let mut server = PostgresServer::start();
    let database = server.create_database();
    let has_moved = async |url: String| {
        let meta = Postgres::read_only(&url, None).unwrap().connect(IncarnationId(0)).await.unwrap();
        meta.has_moved().await.unwrap()
    };
    let member = Member::join(&server.url(&database), 1).await;
    assert!(!member.meta.has_moved().await.unwrap());
    member.meta.note_location().await.unwrap();
    let hour = Duration::from_secs(3600);
    assert_eq!(member.meta.recent_loss(hour).await.unwrap(), None);
    for detail in ["first", "second"] {
        member.meta.note_loss(detail).await.unwrap();
        assert!(member.meta.recent_loss(hour).await.unwrap().unwrap().ends_with(&format!(" UTC: {detail}")));
    }
    assert!(has_moved(server.url(&server.dump_and_restore(&database))).await);
    let recovered = server.start_recovered_copy();
    assert!(has_moved(recovered.url(&database)).await);
    server.kill();
    server.start_again();
    assert!(!has_moved(server.url(&database)).await);

    // A server that refuses to tell a part hides no move, and is none itself.
    let refuse = "ALTER FUNCTION pg_control_system() RENAME TO hidden";
    recovered.sql(&database, refuse);
    assert!(has_moved(recovered.url(&database)).await);
    server.sql(&database, refuse);
    assert!(!has_moved(server.url(&database)).await);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_recovery_shows_although_the_server_hides_its_timeline() {
    let mut server = PostgresServer::start();
    let database = server.create_database();
    let member = Member::join(&server.url(&database), 1).await;
    let connect = async |server: &PostgresServer| {
        Postgres::read_only(&server.url(&database), None).unwrap().connect(IncarnationId(0)).await.unwrap()
    };
    server.sql(&database, "REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn() FROM PUBLIC");
    member.meta.note_location().await.unwrap();
    let recovered = server.start_recovered_copy();
    assert!(connect(&recovered).await.has_moved().await.unwrap());
    // The checkpoint that follows the recovery is no further move.
    let joined = Member::join(&recovered.url(&database), 2).await;
    joined.meta.note_location().await.unwrap();
    recovered.sql(&database, "CHECKPOINT");
    assert!(!joined.meta.has_moved().await.unwrap());
    for end in [PostgresServer::stop, PostgresServer::kill] {
        end(&mut server);
        server.start_again();
        assert!(!connect(&server).await.has_moved().await.unwrap());
    }

    // These statements stand in for Neon and for Aurora.
    let neon = format!("ALTER DATABASE {database} SET neon.timeline_id = '{{}}'");
    let aurora =
        "CREATE OR REPLACE FUNCTION aurora_volume_logical_start_lsn() RETURNS pg_lsn RETURN '0/{}'::pg_lsn";
    for (node, statement) in [(2, &*neon), (3, aurora)] {
        server.sql(&database, &statement.replace("{}", "1"));
        Member::join(&server.url(&database), node).await.meta.note_location().await.unwrap();
        assert!(!connect(&server).await.has_moved().await.unwrap());
        server.sql(&database, &statement.replace("{}", "2"));
        assert!(connect(&server).await.has_moved().await.unwrap(), "{statement}");
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_hold_spares_the_objects_of_earlier_and_unknown_incarnations() {
    let site = Site::new();
    let earlier = site.join(1).await;
    let member = site.join(2).await;
    let observer = site.observer().await;
    let meta = &member.meta;
    let unknown = ObjectId { incarnation: IncarnationId(5), seq: 3 };
    meta.mark_dead(vec![earlier.id(1), member.id(2), unknown]).await.unwrap();
    observer.sql("UPDATE dead SET since = now() - interval '13 days'").await;
    let check = async |has_hold, expected: &[i64]| {
        let mut due =
            Vec::from_iter(meta.dead_objects(Duration::ZERO, 0).await.unwrap().iter().map(|it| it.seq));
        due.sort_unstable();
        assert_eq!((meta.has_hold().await.unwrap(), &due[..]), (has_hold, expected));
    };
    check(false, &[1, 2, 3]).await;
    meta.forget_other_incarnations().await.unwrap();
    meta.begin_hold().await.unwrap();
    check(true, &[2]).await;
    observer.sql("UPDATE dead SET since = now() WHERE seq = 2").await;
    assert!(member.stores.facts().await.unwrap().oldest_dead_object < Duration::from_hours(1));
    observer.sql("UPDATE dead SET since = now() - interval '15 days' WHERE seq = 3").await;
    check(true, &[2]).await;
    let long_ago = observer.sql("SELECT extract(epoch FROM now() - interval '100 days')").await;
    meta.store_fact(Fact::Hold, &long_ago).await.unwrap();
    assert!(meta.has_hold().await.unwrap());
    meta.store_fact(Fact::Hold, "").await.unwrap();
    check(false, &[1, 2, 3]).await;
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn several_hosts_need_a_synchronous_standby_once() {
    let mut primary = PostgresServer::start();
    let site = Site::on(&primary);
    let standby = primary.start_standby();
    let site =
        with_url(&site, PostgresServer::url_at(&[primary.address(), standby.address()], &site.database));
    let name_standby = async |names: &str| {
        primary.set("synchronous_standby_names", names);
        assert!(
            within(PATIENCE, async || primary.sql("postgres", "SHOW synchronous_standby_names") == names)
                .await
        );
    };
    name_standby("").await;
    let accepting = Options { accepts_unclean_failover: true, ..tiny(1) };
    site.open(accepting).await.close().await.unwrap();
    assert!(matches!(site.try_open(tiny(1)).await, Err(JoinError::NoStandby)));
    name_standby("*").await;
    let is_synchronous =
        async || primary.sql("postgres", "SELECT sync_state FROM pg_stat_replication") == "sync";
    assert!(within(PATIENCE, is_synchronous).await);
    site.open(tiny(1)).await.close().await.unwrap();

    primary.kill();
    standby.promote();
    site.open(tiny(1)).await.close().await.unwrap();
}
