//! The migration of older tables, with several roles, publications, old dumps and old brokers.

use ottla_storage_cluster::{
    Postgres,
    meta::Database,
    objects::{IncarnationId, Objects},
};

use super::site::{Member, Observer, POSTGRES, Site};

const ADDED: &str = "SELECT count(*) FROM pg_tables WHERE tablename ~ '^(commit|chunk)_'";

const FORMAT: &str = "SELECT value FROM counter WHERE name = 'format'";

/// The tables of 0.3.0 without a bucket, after a superuser has run `setup`.
async fn old_site(setup: &str) -> (Site, Observer) {
    let site = Site::new();
    let member = site.join(1).await;
    let observer = site.observer().await;
    member.stores.blobs().put("o/1", vec!["old".into()]).await.unwrap();
    member.meta.close();
    let undo = "INSERT INTO chunk SELECT * FROM chunk_1; ALTER TABLE blob DROP chunk_table;
                DO $$ BEGIN FOR number IN 1..128 LOOP EXECUTE 'DROP TABLE chunk_' || number; END LOOP; END $$;
                DROP TABLE chunk_table, commit_right, commit_count, offset_repeat, offset_stamp, security_change, arrival;
                DROP FUNCTION stamp_offsets, refuse_old_release CASCADE; ALTER TABLE group_offset DROP repeat_id;
                DELETE FROM fact WHERE name LIKE '%table%'; UPDATE counter SET value = 1 WHERE name = 'format'";
    observer.sql(undo).await;
    POSTGRES.sql(&site.database, &format!("SET search_path = ottla; {setup}"));
    (site, observer)
}

fn url_of(site: &Site, role: &str) -> String {
    let password = site.url.split([':', '@']).nth(2).unwrap();
    if role != "ottla" {
        POSTGRES.sql("postgres", &format!("ALTER ROLE {role} LOGIN PASSWORD '{password}'"));
    }
    format!("{}?user={role}", site.url)
}

/// Why a broker with this role does not start.
async fn refusal(site: &Site, role: &str) -> String {
    let postgres = Postgres::new(&url_of(site, role), None, 9).unwrap();
    postgres.connect(IncarnationId(9)).await.unwrap_err().to_string()
}

/// Runs the SQL that a refusal has printed.
fn follow(site: &Site, refusal: &str) {
    let (advice, _) = refusal.rsplit_once("; see").unwrap();
    POSTGRES.sql(&site.database, advice.rsplit_once("un: ").unwrap().1);
}

/// Joins with a role, and uses the added tables.
async fn work(site: &Site, role: &str, node: i32) -> Member {
    let member = Member::join(&url_of(site, role), node).await;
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
async fn an_older_broker_keeps_this_release_out_and_cannot_join_after_it() {
    let site = Site::new();
    let old = site.join(1).await;
    let observer = site.observer().await;
    assert_eq!(observer.sql(FORMAT).await, "3");
    observer
        .sql("DELETE FROM counter WHERE name = 'lends:1'; UPDATE counter SET value = 2 WHERE name = 'format'")
        .await;
    let refused = refusal(&site, "ottla").await;
    assert!(refused.starts_with("broker 1 runs a release before 0.6.0"), "{refused}");
    assert_eq!(observer.sql(FORMAT).await, "2");

    // Its row stays, as after a crash.
    old.meta.close();
    observer.until("SELECT pg_try_advisory_xact_lock(life) FROM broker", "t").await;
    site.join(2).await;
    assert_eq!(observer.sql(FORMAT).await, "3");
    let old_join = "DO $$ BEGIN INSERT INTO peer VALUES (7, 7, 0, '');
                    EXCEPTION WHEN raise_exception THEN PERFORM set_config('test.refusal', SQLERRM, false); END $$;
                    SELECT current_setting('test.refusal')";
    assert!(observer.sql(old_join).await.ends_with("only brokers of 0.6.0 or later may join"));
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_command_refuses_old_tables_and_a_backup_delays_their_migration() {
    let (site, observer) = old_site("").await;
    let command = Postgres::read_only(&site.url, None).unwrap();
    let refused = command.connect(IncarnationId(0)).await.unwrap_err().to_string();
    assert!(refused.contains("Start a broker of this release"), "{refused}");
    assert_eq!([observer.sql(ADDED).await, observer.sql(FORMAT).await], ["0", "1"]);

    observer.sql("BEGIN; LOCK TABLE blob, reserve IN ACCESS SHARE MODE").await;
    let refused = refusal(&site, "ottla").await;
    assert!(refused.contains("such as a backup"), "{refused}");
    observer.sql("COMMIT").await;
    work(&site, "ottla", 2).await;
    command.connect(IncarnationId(0)).await.unwrap();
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
async fn a_role_with_only_grants_is_told_how_to_own_the_tables() {
    let setup = "CREATE ROLE app; GRANT USAGE ON SCHEMA ottla TO app;
                 GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA ottla TO app";
    let (site, observer) = old_site(setup).await;
    assert!(refusal(&site, "ottla").await.contains("other brokers may use a role that does not own them"));
    let refused = refusal(&site, "app").await;
    assert!(refused.contains("GRANT ottla TO app"), "{refused}");
    assert_eq!([observer.sql(ADDED).await, observer.sql(FORMAT).await], ["0", "1"]);
    follow(&site, &refused);
    work(&site, "app", 2).await;
    assert_eq!(observer.sql(ADDED).await, "131");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_role_with_only_grants_joins_tables_that_need_no_migration() {
    let site = Site::new();
    let _owner = site.join(1).await;
    let setup = "DROP FUNCTION ottla.refuse_old_release CASCADE; CREATE ROLE tenant; GRANT USAGE ON SCHEMA ottla TO tenant;
                 GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA ottla TO tenant";
    POSTGRES.sql(&site.database, setup);
    let member = Member::join(&url_of(&site, "tenant"), 2).await;
    member.meta.commit(&[member.object(1)]).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_publication_stops_the_start_until_the_operator_allows_the_new_tables() {
    for tables in ["ALL TABLES", "TABLE blob, chunk"] {
        let (site, observer) = old_site(&format!("CREATE PUBLICATION copy FOR {tables}")).await;
        for fact in ["allow_new_tables", "allow_change_tables", "allow_arrival_table"] {
            let refused = refusal(&site, "ottla").await;
            assert!(refused.contains("publication") && refused.contains(fact), "{refused}");
            assert_eq!([observer.sql(ADDED).await, observer.sql(FORMAT).await], ["0", "1"]);
            follow(&site, &refused);
        }
        work(&site, "ottla", 3).await;
        assert_eq!(observer.sql(ADDED).await, "131");
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_broker_refuses_added_tables_beside_those_of_an_older_dump() {
    for table in ["commit_count", "chunk_table"] {
        let (site, _) = old_site(&format!("CREATE TABLE {table} ()")).await;
        let refused = refusal(&site, "ottla").await;
        assert!(refused.contains("into an empty database"), "{refused}");
    }
}
