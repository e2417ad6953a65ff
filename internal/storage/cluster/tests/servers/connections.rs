//! Poolers, hosts that hang, and credentials that rotate.

use std::{net::TcpListener, time::Duration};

use ottla_conformance::topic;
use ottla_storage::{SettingStore, SettingsOwner, TopicStore};
use ottla_storage_cluster::{Postgres, meta::Database, objects::IncarnationId};
use ottla_testing::{Direction, Proxy};
use ottla_testing_internal::servers::PostgresServer;

use super::site::{AUTHORITY, Member, POSTGRES, Site, in_time};

async fn connect(url: &str) -> Result<(), String> {
    Postgres::new(url, None, 1)
        .unwrap()
        .connect(IncarnationId(1))
        .await
        .map(drop)
        .map_err(|lost| lost.to_string())
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_pooler_works_only_in_session_mode() {
    let site = Site::new();
    for settings in
        ["pool_mode = transaction", "pool_mode = transaction\nserver_round_robin = 1\nmin_pool_size = 4"]
    {
        let pooler = POSTGRES.start_pooler(settings);
        assert!(
            connect(&pooler.url(&site.database)).await.unwrap_err().contains("pooler in transaction mode")
        );
    }
    let pooler = POSTGRES.start_pooler("pool_mode = session");
    let member = Member::join(&pooler.url(&site.database), 1).await;
    member.meta.commit(&[member.object(1)]).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn no_setting_of_a_session_makes_a_change_less_durable() {
    let site = Site::new();
    let member = Member::join(&format!("{}?options=-csynchronous_commit%3Doff", site.url), 1).await;
    let observer = site.observer().await;
    let watch = "CREATE TABLE seen (mode text);
                 CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
                 $$ BEGIN INSERT INTO seen VALUES (current_setting('synchronous_commit')); RETURN NULL; END $$;
                 CREATE CONSTRAINT TRIGGER a AFTER INSERT ON object INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note();
                 CREATE CONSTRAINT TRIGGER b AFTER INSERT ON topic INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note()";
    observer.sql(watch).await;
    member.meta.commit(&[member.object(1)]).await.unwrap();
    member.stores.create(topic(1, 1)).await.unwrap();
    assert_eq!(observer.sql("SELECT mode FROM seen").await, "on on");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_host_that_accepts_and_hangs_is_passed_over() {
    let site = Site::new();
    let hanging = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = PostgresServer::url_at(&[hanging.local_addr().unwrap(), POSTGRES.address()], &site.database);
    assert_eq!(in_time(connect(&format!("{url}?connect_timeout=3600"))).await, Ok(()));
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn each_incarnation_reads_the_password_and_the_certificate_again() {
    let site = Site::new();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("secret");
    POSTGRES.sql("postgres", "CREATE USER certified IN ROLE ottla");
    for (user, parameter, wrong, right) in [
        (
            "ottla",
            "passfile",
            "expired".into(),
            format!("\u{feff}*:*:*:ottla:{}\r\n", PostgresServer::PASSWORD),
        ),
        ("certified", "sslcert", AUTHORITY.sign("other"), AUTHORITY.pem() + &AUTHORITY.sign("certified")),
    ] {
        std::fs::write(&file, wrong).unwrap();
        let url = format!(
            "postgres://{user}@{}/{}?{parameter}={}",
            POSTGRES.address(),
            site.database,
            file.display()
        );
        let database = Postgres::new(&url, None, 1).unwrap();
        assert!(
            database.connect(IncarnationId(1)).await.unwrap_err().0.contains("authentication failed"),
            "{parameter}"
        );
        std::fs::write(&file, right).unwrap();
        database.connect(IncarnationId(1)).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_stream_of_changes_lets_a_distant_broker_have_its_turn() {
    let site = Site::new();
    let proxy = Proxy::to(POSTGRES.address());
    let near = site.join(1).await;
    let far = Member::join(&PostgresServer::url_at(&[proxy.address()], &site.database), 2).await;
    let change = async |member: &Member| {
        let seen = member.meta.versions().await.unwrap().settings;
        member
            .stores
            .replace_settings(SettingsOwner::AllBrokers, [("a".into(), "b".into())].into(), seen)
            .await
            .unwrap()
    };
    assert!(change(&far).await && change(&near).await);
    proxy.delay(Direction::ToClient, Duration::from_millis(100));
    tokio::select! {
        () = async { loop { change(&near).await; } } => {}
        is_made = async { change(&far).await || change(&far).await } => assert!(is_made),
    }
}
