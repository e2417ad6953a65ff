//! The tables by expiry of a cluster without a bucket: their space comes back, and dumps stay whole.

use std::{cell::Cell, ops::Range, sync::Arc, thread, time::Duration};

use bytes::Bytes;
use ottla_storage_cluster::{
    Blobs, Postgres,
    meta::Database,
    objects::{IncarnationId, Objects},
};
use ottla_testing_internal::{PATIENCE, servers::PostgresServer, within};

use super::site::{Member, Observer, Site};

const HOUR: Duration = Duration::from_secs(3600);
const MEBIBYTES: &str =
    "SELECT sum(pg_relation_size(oid))::bigint >> 20 FROM pg_class WHERE relname ~ '^chunk(_[0-9]+)?$'";
const EXPORT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot()";

/// A broker on a server of its own. The transactions of other tests would delay truncations.
struct Store {
    blobs: Blobs,
    member: Member,
    observer: Observer,
    site: Site,
    server: PostgresServer,
}

/// A little more than 1 MiB in Postgres.
fn content(number: u32) -> Bytes {
    format!("{number:07}").repeat(146_500).into()
}

fn key(number: u32) -> String {
    format!("o/{number}")
}

impl Store {
    async fn new() -> Self {
        let server = PostgresServer::start();
        let site = Site::on(&server);
        let member = site.join(1).await;
        let observer = site.observer().await;
        // Its ANALYZE holds snapshots.
        server.set("autovacuum", "off");
        Self { blobs: member.stores.blobs(), member, observer, site, server }
    }

    async fn put(&self, numbers: Range<u32>, lifetime: Duration) {
        for number in numbers {
            self.blobs.put_expiring(&key(number), vec![content(number)], lifetime).await.unwrap();
        }
    }

    async fn delete(&self, numbers: Range<u32>) {
        self.blobs.delete(numbers.map(key).collect()).await.unwrap();
    }

    /// Runs enough rounds to copy, mark and truncate, and then the query.
    async fn reclaim(&self, query: &str) -> String {
        for _ in 0..3 {
            self.blobs.reclaim().await.unwrap();
        }
        self.observer.sql(query).await
    }

    async fn reclaim_until(&self, query: &str, expected: &str) {
        let is_reached = within(PATIENCE, async || self.reclaim(query).await == expected).await;
        assert!(is_reached, "{query}: {}", self.observer.sql(query).await);
    }

    async fn make_overdue(&self) {
        self.observer.sql("UPDATE chunk_table SET expires_at = now() - interval '1 day' WHERE state IN ('open', 'closed')").await;
    }

    /// Checks all objects of a database, and returns their number.
    async fn count_whole(&self, database: &str) -> usize {
        let postgres = Postgres::read_only(&self.server.url(database), None).unwrap();
        let _session = postgres.connect(IncarnationId(0)).await.unwrap();
        let blobs = postgres.blobs();
        let keys = blobs.list("o", None).await.unwrap();
        for key in &keys {
            assert!(blobs.get(key, 0..2 << 20).await.unwrap() == content(key[2..].parse().unwrap()), "{key}");
        }
        keys.len()
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn space_comes_back_with_almost_no_log_and_survivors_move() {
    let store = Store::new().await;
    store.server.sql(&store.site.database, "CREATE PUBLICATION everything FOR ALL TABLES");
    store.put(0..2, Duration::MAX).await;
    store.put(2..22, HOUR).await;
    let before = store.server.sql("postgres", "CHECKPOINT; SELECT pg_current_wal_insert_lsn()");
    store.delete(2..22).await;
    store.reclaim_until(MEBIBYTES, "2").await;
    assert_eq!(
        store.observer.sql(&format!("SELECT pg_current_wal_insert_lsn() - '{before}' < 1e6")).await,
        "t"
    );

    // These objects go long before their expiry.
    store.put(2..40, Duration::MAX).await;
    store.delete(3..40).await;
    store.reclaim_until(MEBIBYTES, "3").await;

    let table = store.observer.sql("SELECT DISTINCT chunk_table FROM blob").await;
    // Each case deletes an object, and has the hours since the last erasure and until the expiry.
    for (object, erased, left, kept) in
        [(2, 15, 99, "o/0 o/1 o/2"), (2, 14, 0, "o/0 o/1 o/2"), (2, 17, 0, "o/0 o/1"), (1, 2, 14, "o/0")]
    {
        store.delete(object..object + 1).await;
        let times =
            format!("erased_at = now() - interval '{erased}h', expires_at = now() + interval '{left}h'");
        store.observer.sql(&format!("UPDATE chunk_table SET {times}")).await;
        store.blobs.tidy().await.unwrap();
        assert_eq!(
            store.observer.sql(&format!("SELECT DISTINCT key FROM chunk_{table} ORDER BY 1")).await,
            kept
        );
    }
    assert_eq!(store.count_whole(&store.site.database).await, 1);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn one_broker_at_a_time_creates_the_tables() {
    let store = Store::new().await;
    let others = [store.site.join(2).await, store.site.join(3).await];
    let [second, third] = others.each_ref().map(|it| it.stores.blobs());
    tokio::try_join!(store.blobs.list("o", None), second.list("o", None), third.list("o", None)).unwrap();
    assert_eq!(store.observer.sql("SELECT count(*) FROM chunk_table").await, "129");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn an_upload_chooses_again_if_its_table_is_marked_as_empty() {
    let store = Store::new().await;
    store.put(0..1, HOUR).await;
    store.delete(0..1).await;
    let locker = store.site.observer().await;
    locker.sql("BEGIN; LOCK TABLE chunk_1 IN SHARE MODE").await;
    let mark = async {
        store.observer.until_blocked(1).await;
        locker.sql("UPDATE chunk_table SET state = 'empty' WHERE number = 1; COMMIT").await;
    };
    tokio::join!(store.put(1..2, HOUR), mark);
    assert_eq!(store.observer.sql("SELECT chunk_table FROM blob").await, "2");
    assert_eq!(store.count_whole(&store.site.database).await, 1);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_locked_table_is_skipped_and_uploads_need_no_free_table() {
    let store = Store::new().await;
    let locker = store.site.observer().await;
    store.put(0..1, HOUR).await;
    store.put(1..3, HOUR * 9).await;
    store.delete(0..3).await;
    locker.sql("BEGIN; LOCK TABLE chunk_1 IN ACCESS SHARE MODE").await;
    store.reclaim_until(MEBIBYTES, "1").await;
    store.observer.sql("UPDATE chunk_table SET state = 'closed' WHERE state = 'free'").await;
    store.put(0..1, HOUR).await;
    store.put(1..2, HOUR * 9).await;
    locker.sql("COMMIT").await;
    store.reclaim_until("SELECT number FROM chunk_table WHERE state <> 'free'", "1").await;
    assert_eq!(store.count_whole(&store.site.database).await, 2);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_dump_is_whole_if_objects_go_between_its_snapshot_and_its_locks() {
    let store = Store::new().await;
    let dumper = store.site.observer().await;
    let database = &store.site.database;
    store.put(0..3, HOUR).await;
    let snapshot = dumper.sql(EXPORT).await;
    store.delete(0..2).await;
    store.make_overdue().await;
    assert_eq!(store.reclaim("SELECT state FROM chunk_table WHERE number = 1").await, "empty");
    let copy = store.server.restore_dump_of(&store.server, database, &["--jobs=2", "--snapshot", &snapshot]);
    assert_eq!(store.count_whole(&copy).await, 3);
    dumper.sql("COMMIT").await;
    store.reclaim_until(MEBIBYTES, "1").await;
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_standby_does_not_replay_a_truncation_under_the_snapshot_of_a_dump() {
    let store = Store::new().await;
    store.put(0..3, HOUR).await;
    store.server.set("max_standby_streaming_delay", "-1");
    let standby = store.server.start_standby();
    let database = &store.site.database;
    let dumper = Observer::connect(&standby.url(database)).await;
    let snapshot = dumper.sql(EXPORT).await;
    store.delete(0..3).await;
    // The primary knows nothing of that snapshot.
    store.reclaim_until(MEBIBYTES, "0").await;
    let replay = "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'";
    assert!(within(PATIENCE, async || standby.sql("postgres", replay) == "RecoveryConflictSnapshot").await);
    let copy = store.server.restore_dump_of(&standby, database, &["--jobs=2", "--snapshot", &snapshot]);
    assert_eq!(store.count_whole(&copy).await, 3);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn dumps_and_reads_are_whole_while_objects_come_move_and_go() {
    let store = Arc::new(Store::new().await);
    store.put(0..2, HOUR).await;
    let newest = Cell::new(1);
    let mut copies = Vec::new();
    let write = async {
        for number in 2..u32::MAX {
            store.put(number..number + 1, HOUR).await;
            store.delete(number - 1..number).await;
            store.make_overdue().await;
            newest.set(number);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let reclaim_and_read = async {
        loop {
            let key = key(0);
            let (reclaimed, read) = tokio::join!(store.blobs.reclaim(), store.blobs.get(&key, 0..2 << 20));
            reclaimed.unwrap();
            assert!(read.unwrap() == content(0));
        }
    };
    let dump = async {
        for jobs in ["--jobs=1", "--jobs=3"] {
            let goal = newest.get() + 5;
            let own = store.clone();
            assert!(within(PATIENCE, async || newest.get() >= goal).await);
            let (done, copy) = tokio::sync::oneshot::channel();
            thread::spawn(move || {
                done.send(own.server.restore_dump_of(&own.server, &own.site.database, &[jobs]))
            });
            copies.push(copy.await.unwrap());
        }
    };
    tokio::select! {
        () = write => {}
        () = reclaim_and_read => {}
        () = dump => {}
    }
    for copy in copies {
        assert!(store.count_whole(&copy).await >= 2);
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn the_old_table_shrinks() {
    let store = Store::new().await;
    store.put(0..70, Duration::MAX).await;
    let to_old_table =
        "INSERT INTO chunk SELECT * FROM chunk_1; TRUNCATE chunk_1; UPDATE blob SET chunk_table = 0;
                        UPDATE chunk_table SET state = 'free' WHERE number = 1";
    store.observer.sql(to_old_table).await;

    store.delete(0..36).await;
    store.blobs.tidy().await.unwrap();
    assert!(store.reclaim(MEBIBYTES).await.parse::<u32>().unwrap() <= 37);
    assert_eq!(store.count_whole(&store.site.database).await, 34);
    store.delete(36..69).await;
    store.make_overdue().await;
    store.reclaim_until("SELECT pg_relation_size('chunk')", "0").await;
    assert_eq!(store.count_whole(&store.site.database).await, 1);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_full_disk_gets_space_back_without_copies() {
    let store = Store::new().await;
    store.put(0..4, HOUR).await;
    store.put(4..16, HOUR * 9).await;
    store.delete(0..14).await;
    store.make_overdue().await;
    store.observer.sql("DROP TABLE reserve").await;
    let is_full = async || store.member.meta.roster().await.map(|_| store.member.stores.is_full()).unwrap();
    assert!(is_full().await);
    store.reclaim_until(MEBIBYTES, "12").await;
    store.member.stores.keep_reserve().await.unwrap();
    assert!(!is_full().await && store.observer.sql(MEBIBYTES).await.parse::<u32>().unwrap() <= 4);
    assert_eq!(store.count_whole(&store.site.database).await, 2);
}
