//! Objects in Postgres, and their move to a bucket.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::try_join_all;
use ottla_storage::SystemRandom;
use ottla_storage_cluster::{
    JoinError, Move, Postgres,
    meta::{Condition, Database},
    objects::{ObjectError, Objects},
};
use ottla_testing_internal::servers::PostgresServer;

use super::site::{Member, POSTGRES, Site};

const LOCKS: &str = "SELECT count(*) FROM pg_locks JOIN pg_database ON oid = database
                     WHERE locktype = 'advisory' AND datname = current_database()";

fn content(len: usize) -> Bytes {
    (0..len).map(|at| (at % 251) as u8).collect()
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn every_range_has_the_bytes_of_the_last_upload() {
    let site = Site::new();
    let member = site.join(1).await;
    let observer = site.observer().await;
    let blobs = member.stores.blobs();
    for len in [300_001, 16_000, 7999, 0] {
        let whole = content(len);
        let put = |_| blobs.put("o/1/a", vec![whole.slice(..len / 3), Bytes::new(), whole.slice(len / 3..)]);
        try_join_all((0..3).map(put)).await.unwrap();
        for (start, end) in
            [(0, 400_000), (7999, 8001), (8000, 16_000), (5, 5), (300_000, 300_001), (16_000, 16_001)]
        {
            let part = blobs.get("o/1/a", start as u64..end as u64).await.unwrap();
            assert!(part == whole.slice(start.min(len)..end.min(len)), "{start}..{end} of {len}");
        }
    }
    for key in ["o/1/b", "o/10/a"] {
        blobs.put(key, vec![content(24_000)]).await.unwrap();
    }
    assert_eq!(blobs.list("o/1", None).await.unwrap(), ["o/1/a", "o/1/b"]);
    assert_eq!(blobs.list("o/1", Some("o/1/a")).await.unwrap(), ["o/1/b"]);
    let table = observer.sql("SELECT chunk_table FROM blob WHERE key = 'o/1/b'").await;
    observer.sql(&format!("DELETE FROM chunk_{table} WHERE number = 1")).await;
    assert!(blobs.get("o/1/b", 0..24_000).await.unwrap() == content(8000));

    // Each now needs a transaction of its own.
    observer.sql("UPDATE blob SET size = 1e9").await;
    blobs.delete(["o/1/a", "o/1/b", "o/10/a", "never"].map(Into::into).into()).await.unwrap();
    assert!(matches!(blobs.get("o/1/b", 0..1).await, Err(ObjectError::Missing(_))));
    assert_eq!(observer.sql("SELECT count(*) FROM blob").await, "0");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn uploads_are_durable_and_fenced_and_a_full_disk_fails_only_them() {
    let site = Site::new();
    let observer = site.observer().await;
    observer.sql(&format!("ALTER DATABASE {} SET synchronous_commit = off", site.database)).await;
    let fenced = site.join(1).await;
    let full = site.join(2).await;
    let blobs = fenced.stores.blobs();
    blobs.put_expiring("a", vec![content(9)], Duration::MAX).await.unwrap();
    observer.sql("ALTER TABLE blob ADD CHECK (current_setting('synchronous_commit') = 'on') NOT VALID").await;
    blobs.put("b", vec![content(9)]).await.unwrap();
    let limit = |count: i32| format!("ALTER DATABASE {} CONNECTION LIMIT {count}", site.database);
    observer.sql(&limit(1)).await;
    // The idle connection of the uploads closes when another broker may need its place.
    full.meta.heartbeat(Condition::Failing).await.unwrap();
    fenced.meta.roster().await.unwrap();
    observer.until(LOCKS, "10").await;
    assert!(blobs.get("a", 0..9).await.is_err());
    assert!(blobs.test("test/1").await.unwrap_err().to_string().contains("too many connections"));
    observer.sql(&limit(-1)).await;
    blobs.test("test/1").await.unwrap();
    observer.sql("DELETE FROM broker WHERE node = 1").await;
    assert!(blobs.put("c", vec![content(9)]).await.is_err() && blobs.delete(vec!["a".into()]).await.is_err());
    assert_eq!(blobs.get("a", 0..9).await.unwrap(), content(9));
    fenced.meta.close();

    let refuse = "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
                  CREATE TRIGGER refuse BEFORE INSERT ON chunk_1 FOR EACH ROW WHEN (NEW.number = 1) EXECUTE FUNCTION refuse()";
    observer.sql(refuse).await;
    let blobs = full.stores.blobs();
    for result in
        [blobs.put_expiring("d", vec![content(9000)], Duration::MAX).await, blobs.test("test/2").await]
    {
        assert_eq!(result.unwrap_err().to_string(), "the disk of the database is full");
    }
    assert_eq!(blobs.get("a", 0..9).await.unwrap(), content(9));
    full.meta.close();
    observer.until(LOCKS, "0").await;
    assert_eq!(observer.sql("SELECT key FROM blob ORDER BY key").await, "a b");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn objects_go_only_to_the_primary_of_their_incarnation() {
    let first = PostgresServer::start();
    let database = first.create_database();
    let second = first.start_copy();
    let url =
        |hosts: [&PostgresServer; 2]| PostgresServer::url_at(&hosts.map(PostgresServer::address), &database);
    let member = Member::join(&url([&second, &first]), 1).await;
    for key in 0..4 {
        member.stores.blobs().put(&key.to_string(), vec![content(9)]).await.unwrap();
    }
    // The broker joins the other server if the first host is slow.
    let has_broker = |it: &&PostgresServer| {
        it.sql(&database, "SELECT count(*) FROM pg_tables WHERE tablename = 'broker'") == "1"
            && it.sql(&database, "SELECT count(*) FROM broker") == "1"
    };
    let joined = [&first, &second].into_iter().find(has_broker).unwrap();
    assert_eq!(joined.sql(&database, "SELECT count(*) FROM blob"), "4");
    assert!(matches!(member.stores.expect_one_primary().await, Err(JoinError::SeveralPrimaries)));
    Postgres::read_only(&url([&first, &first]), None).unwrap().expect_one_primary().await.unwrap();
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_move_resumes_and_finishes_only_when_the_bucket_has_everything() {
    let site = Site::new();
    let random = SystemRandom::open().unwrap();
    let member = site.join(1).await;
    let observer = site.observer().await;
    let s3 = site.s3();
    member.meta.bucket_token("none").await.unwrap();
    let blobs = member.stores.blobs();
    let keys = [0, 1, 2, 3].map(|seq| member.id(seq).key());
    let begin = async |to: &Site| {
        Move::begin(&Postgres::read_only(&site.url, None).unwrap(), Arc::new(to.s3()), &random).await
    };
    let copy = async |begun: &Move| {
        let mut copied = 0;
        begun.copy(&mut |_| copied += 1).await.unwrap();
        copied
    };
    let await_its_end = async || observer.until(&format!("{LOCKS} AND objsubid = 2"), "0").await;
    for key in &keys[..3] {
        blobs.put(key, vec![content(20_000)]).await.unwrap();
    }
    // The copies in an abandoned bucket do not count for the next one.
    let abandoned = Site::new();
    for to in [&abandoned, &site] {
        let begun = begin(to).await.unwrap().unwrap();
        assert_eq!((copy(&begun).await, begun.finish().await.unwrap()), (3, false));
        assert!(matches!(begin(to).await, Err(JoinError::OtherMove)));
        drop(begun);
        await_its_end().await;
    }
    assert!(matches!(begin(&abandoned).await, Err(JoinError::OtherDatabase)));
    blobs.delete(vec![keys[0].clone()]).await.unwrap();
    blobs.put(&keys[3], vec![content(20_000)]).await.unwrap();
    member.meta.close();
    observer.until(LOCKS, "0").await;

    let backup =
        Postgres::read_only(&POSTGRES.url(&POSTGRES.dump_and_restore(&site.database)), None).unwrap();
    let rehearsal = Move::begin(&backup, Arc::new(site.s3()), &random).await.unwrap().unwrap();
    let begun = begin(&site).await.unwrap().unwrap();
    assert_eq!((begun.finish().await.unwrap(), copy(&begun).await), (false, 1));
    s3.delete(vec![keys[1].clone()]).await.unwrap();
    assert_eq!((begun.finish().await.unwrap(), copy(&begun).await), (false, 1));
    observer.sql("BEGIN; LOCK TABLE chunk IN ACCESS SHARE MODE").await;
    assert!(begun.finish().await.unwrap_err().to_string().contains("such as a backup"));
    assert_eq!(observer.sql("COMMIT; SELECT count(*) FROM blob").await, "3");
    drop(begun);
    await_its_end().await;
    let begun = begin(&site).await.unwrap().unwrap();
    assert!(begun.finish().await.unwrap());
    assert!(matches!(rehearsal.finish().await, Err(JoinError::OtherDatabase)));
    for key in &keys[1..] {
        assert!(s3.get(key, 0..30_000).await.unwrap() == content(20_000));
    }
    assert_eq!(
        observer.sql("SELECT seq FROM dead; SELECT count(*) FROM pg_tables WHERE tablename ~ '^chunk'").await,
        "0 0"
    );
    drop(begun);
    await_its_end().await;
    assert!(begin(&site).await.unwrap().is_none());
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_full_disk_drops_the_reserve_and_gets_the_space_of_deleted_objects_back() {
    // The transactions of other tests could keep vacuum from freeing rows.
    let server = PostgresServer::start();
    let site = Site::on(&server);
    let keeper = site.join(1).await;
    let observer = site.observer().await;
    let blobs = keeper.stores.blobs();
    let keys = Vec::from_iter((0..12).map(|it| it.to_string()));
    let bytes = content(1_000_100);
    for key in &keys {
        blobs.put_expiring(key, vec![bytes.clone()], Duration::MAX).await.unwrap();
    }
    blobs.delete(keys[..9].into()).await.unwrap();
    let is_full = async || keeper.meta.roster().await.map(|_| keeper.stores.is_full()).unwrap();
    let mebibytes =
        async |table: &str| observer.sql(&format!("SELECT pg_relation_size('{table}') >> 20")).await;
    keeper.stores.keep_reserve().await.unwrap();
    assert_eq!([mebibytes("chunk_1").await, mebibytes("reserve").await], ["11", "4"]);
    observer
        .sql("CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END'")
        .await;
    for (node, table) in (2..).zip(["chunk_1", "object", "dead"]) {
        let other = site.join(node).await;
        observer
            .sql(&format!("CREATE TRIGGER refuse BEFORE INSERT ON {table} EXECUTE FUNCTION refuse()"))
            .await;
        let error = match table {
            "chunk_1" => other
                .stores
                .blobs()
                .put_expiring("new", vec![content(9)], Duration::MAX)
                .await
                .unwrap_err()
                .to_string(),
            "object" => other.meta.commit(&[other.object(1)]).await.unwrap_err().to_string(),
            _ => other.meta.mark_dead(vec![other.id(1)]).await.unwrap_err().to_string(),
        };
        observer.sql(&format!("DROP TRIGGER refuse ON {table}")).await;
        assert_eq!(error, "the disk of the database is full");
        assert!(is_full().await && blobs.put("new", vec![content(9)]).await.is_err(), "{table}");
        keeper.stores.keep_reserve().await.unwrap();
        assert!(!is_full().await && mebibytes("reserve").await == "4");
    }
    assert!(mebibytes("chunk_1").await.parse::<u32>().unwrap() <= 5);
    for key in &keys[9..] {
        assert!(blobs.get(key, 0..2_000_000).await.unwrap() == bytes);
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn an_upload_that_outlasts_its_incarnation_does_not_block_the_thread() {
    let site = Site::new();
    let member = site.join(1).await;
    let locker = site.observer().await;
    let observer = site.observer().await;
    let blobs = member.stores.blobs();
    blobs.put("a", vec![content(9)]).await.unwrap();
    locker.sql("BEGIN; LOCK TABLE blob").await;
    tokio::select! {
        result = blobs.put("b", vec![content(9)]) => panic!("{result:?}"),
        () = observer.until_blocked(1) => {}
    }
    member.meta.close();
    drop(member);
    locker.sql("COMMIT").await;
    observer.until(LOCKS, "0").await;
}
