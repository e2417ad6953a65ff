//! Brokers write and read only the offsets that have changed.

use std::{ops::Range, time::Duration};

use futures_util::FutureExt;
use ottla_records::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};
use ottla_storage::{Expirable, Expiry, GroupStore, OffsetKey, OffsetRow, OffsetStore};
use ottla_storage_cluster::OffsetLimits;

use super::{
    counting::CountingServer,
    site::{Member, OFFSET_LIMITS, POSTGRES, Site, in_time},
};

const HOUR: i64 = 3_600_000;
const WRITTEN: &str = "SELECT committed_at FROM group_offset ORDER BY topic, partition";

/// The partitions are numbered through topics of 100.
fn rows(partitions: Range<i32>, offset: i64, time: i64) -> Vec<OffsetRow> {
    let row = |number: i32| OffsetRow {
        key: OffsetKey {
            topic: TopicId([(number / 100) as u8; 16]),
            partition: PartitionIndex(number % 100),
        },
        topic_name: format!("topic-{}", number / 100).into(),
        offset: Offset(offset),
        leader_epoch: LeaderEpoch::NONE,
        metadata: String::new(),
        committed_at: TimestampMs(time),
        expires_at: None,
    };
    partitions.map(row).collect()
}

async fn commit(member: &Member, partitions: Range<i32>, offset: i64, time: i64) {
    member.stores.commit_offsets("g", rows(partitions, offset, time)).await.unwrap();
}

async fn all(member: &Member, group: &str, page: usize) -> Vec<OffsetRow> {
    let mut rows = Vec::new();
    let mut from = None;
    loop {
        let page = member.stores.read_offset_page(group, from, page).await.unwrap();
        rows.extend(page.rows);
        from = page.next;
        if from.is_none() {
            return rows;
        }
    }
}

/// The times of the commits, by both ways to read them.
async fn times(member: &Member) -> Vec<i64> {
    let rows = all(member, "g", 3).await;
    let keys = rows.iter().map(|it| it.key).collect();
    assert_eq!(member.stores.read_offsets("g", keys).await.unwrap(), rows);
    rows.iter().map(|it| it.committed_at.0).collect()
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn idle_groups_write_less_than_a_gigabyte_a_day() {
    let server = CountingServer::start();
    let member = Member::join(&server.url, 1).await;
    let round = async |time| {
        for group in 0..20 {
            member.stores.commit_offsets(&format!("group-{group}"), rows(0..2000, 7, time)).await.unwrap();
        }
    };
    round(0).await;
    round(5000).await;
    let repeat = server.count(round(10_000)).await.log_bytes;
    // After a checkpoint, the log gets each changed page in full. Postgres makes one every five minutes.
    server.sql("CHECKPOINT");
    let after_checkpoint = server.count(round(15_000)).await.log_bytes;
    let rewrite = server.count(round(24 * HOUR)).await.log_bytes;
    let day = repeat * 17_280 + after_checkpoint * 288 + rewrite * 24;
    println!(
        "a round: {repeat} bytes, after a checkpoint: {after_checkpoint}, a rewrite: {rewrite}, a day: {day}"
    );
    assert!(day < 1_000_000_000);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_review_of_idle_groups_reads_only_the_changed_rows() {
    const GROUPS: u64 = 200;
    let server = CountingServer::start();
    let writer = Member::join(&server.url, 1).await;
    let reader = Member::join(&server.url, 2).await;
    for group in 0..GROUPS {
        writer.stores.commit_offsets(&format!("group-{group}"), rows(0..2000, 7, 0)).await.unwrap();
    }
    server.sql("ANALYZE");
    let review = async |expected: i64| {
        let mut last = None::<String>;
        let mut sum = 0;
        loop {
            let page = reader.stores.list_groups(last.as_deref(), 32).await.unwrap();
            let Some(end) = page.last() else { break };
            last = Some(end.id.to_string());
            for group in page {
                sum += all(&reader, &group.id, 1000).await.iter().map(|it| it.offset.0).sum::<i64>();
            }
        }
        assert_eq!(sum, 7 * 2000 * GROUPS as i64 + expected);
    };
    review(0).await;
    writer.stores.commit_offsets("group-0", rows(0..2000, 7, 5000)).await.unwrap();
    let idle = server.count(review(0)).await;
    writer.stores.commit_offsets("group-1", rows(995..1005, 8, 5000)).await.unwrap();
    let changed = server.count(review(10)).await;
    println!("idle: {idle:?}, after 10 changes: {changed:?}");
    // Each group has a row in the list, and one with its stamps for each page.
    assert_eq!((idle.rows, changed.rows), (3 * GROUPS, 3 * GROUPS + 10));
    assert!(idle.pages < 40 * GROUPS);

    // An operator's session does not have the brokers' search path.
    server.sql("DELETE FROM ottla.group_offset WHERE group_id = 'group-1'");
    assert_eq!(all(&reader, "group-1", 1000).await, []);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn all_brokers_know_the_time_of_a_repeat_in_each_partition() {
    let site = Site::new();
    let writer = site.join(1).await;
    let reader = site.join(2).await;
    let observer = site.observer().await;
    let uncached = Member::with_limits(&site.url, 3, OffsetLimits { cache_bytes: 0, ..OFFSET_LIMITS }).await;
    let check = async |expected: [i64; 4], written: &str| {
        assert_eq!((times(&reader).await, times(&uncached).await), (expected.into(), expected.into()));
        assert_eq!(observer.sql(WRITTEN).await, written);
    };
    commit(&writer, 0..2, 7, 1).await;
    commit(&writer, 2..4, 7, 1).await;
    check([1, 1, 1, 1], "1 1 1 1").await;
    commit(&writer, 0..2, 7, 2).await;
    check([2, 2, 1, 1], "1 1 1 1").await;
    writer.stores.commit_offsets("g", [rows(0..1, 7, 3), rows(1..2, 8, 3)].concat()).await.unwrap();
    check([3, 3, 1, 1], "1 3 1 1").await;
    // A rebalance leaves the first partition without a consumer.
    commit(&writer, 1..4, 7, 4).await;
    commit(&writer, 1..4, 7, 5).await;
    check([3, 5, 5, 5], "1 4 4 4").await;
    writer.stores.tidy_offsets(TimestampMs(600_004)).await.unwrap();
    check([3, 5, 5, 5], "3 4 4 4").await;
    commit(&writer, 1..4, 7, HOUR + 5).await;
    check([3, HOUR + 5, HOUR + 5, HOUR + 5], "3 3600005 3600005 3600005").await;
    assert_eq!(observer.sql("SELECT count(*) FROM offset_repeat").await, "0");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_repeat_delays_the_expiry_on_another_broker() {
    let site = Site::new();
    let first = site.join(1).await;
    let next = site.join(2).await;
    let observer = site.observer().await;
    for which in [Expirable::OfMemberless, Expirable::OfTopics(vec![TopicId([0; 16])])] {
        commit(&first, 0..2, 7, 0).await;
        commit(&first, 0..2, 7, 5000).await;
        for (now, expected) in [(5999, 0), (6000, 2)] {
            let expiry = Expiry { now: TimestampMs(now), retention_ms: 1000 };
            let expired = next.stores.expire_offsets("g", which.clone(), expiry, 10).await.unwrap();
            assert_eq!(expired.deleted.len(), expected);
        }
    }
    next.stores.tidy_offsets(TimestampMs(HOUR)).await.unwrap();
    assert_eq!(observer.sql("SELECT id FROM offset_repeat UNION SELECT created FROM offset_stamp").await, "");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn the_time_that_an_older_broker_reads_is_behind_by_at_most_a_tenth_of_the_retention() {
    let site = Site::new();
    let limits = OffsetLimits { retention: Duration::from_secs(600), ..OFFSET_LIMITS };
    let member = Member::with_limits(&site.url, 1, limits).await;
    let observer = site.observer().await;
    for (time, written) in [(0, "0"), (60_000, "0"), (60_001, "60001"), (65_000, "60001")] {
        commit(&member, 0..1, 7, time).await;
        assert_eq!((times(&member).await, observer.sql(WRITTEN).await), (vec![time], written.into()));
    }
}

/// The observer takes the locks of a commit: first a row, and then its set.
#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn tidying_waits_for_no_commit_and_loses_no_time() {
    let site = Site::new();
    let member = site.join(1).await;
    let slow = site.observer().await;
    for time in [1, 2] {
        commit(&member, 0..2, 7, time).await;
        commit(&member, 2..3, 7, time).await;
    }
    member.stores.commit_offsets("gone", rows(0..1, 7, 1)).await.unwrap();
    member.stores.delete_offsets_of_group("gone").await.unwrap();
    let left = "SELECT count(*) FROM offset_repeat UNION ALL SELECT count(*) FROM offset_stamp WHERE group_id = 'gone'";
    slow.sql("BEGIN; SELECT FROM group_offset WHERE partition = 0 FOR UPDATE").await;
    slow.sql("SELECT FROM offset_stamp WHERE group_id = 'gone' FOR UPDATE").await;
    in_time(member.stores.tidy_offsets(TimestampMs(HOUR))).await.unwrap();
    slow.sql("SELECT FROM offset_repeat FOR UPDATE NOWAIT; COMMIT").await;
    assert_eq!((slow.sql(WRITTEN).await, slow.sql(left).await), ("1 2 2".into(), "1 1".into()));
    assert_eq!(times(&member).await, [2, 2, 2]);
    member.stores.tidy_offsets(TimestampMs(HOUR)).await.unwrap();
    assert_eq!((slow.sql(WRITTEN).await, slow.sql(left).await), ("2 2 2".into(), "0 0".into()));
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_commit_that_waits_holds_no_lock_of_tidying() {
    let site = Site::new();
    let member = site.join(1).await;
    let slow = site.observer().await;
    let observer = site.observer().await;
    for time in [1, 2] {
        commit(&member, 0..1, 7, time).await;
    }
    member.stores.commit_offsets("other", rows(0..1, 7, 1)).await.unwrap();
    slow.sql("BEGIN; SELECT FROM group_offset WHERE group_id = 'other' FOR UPDATE").await;
    // Both changes are queued before the writer runs, so they share a transaction.
    let mut tidying = member.stores.tidy_offsets(TimestampMs(HOUR));
    assert!((&mut tidying).now_or_never().is_none());
    let committing = member.stores.commit_offsets("other", rows(0..1, 8, HOUR));
    observer.until_blocked(1).await;
    slow.sql("SELECT FROM group_offset WHERE group_id = 'g' FOR UPDATE NOWAIT; COMMIT").await;
    in_time(committing).await.unwrap();
    in_time(tidying).await.unwrap();
    assert_eq!(times(&member).await, [2]);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_fenced_broker_confirms_no_repeat() {
    let site = Site::new();
    let fenced = site.join(1).await;
    let other = site.join(2).await;
    commit(&fenced, 0..1, 7, 1).await;
    site.observer().await.sql("DELETE FROM broker WHERE node = 1").await;
    assert!(fenced.stores.commit_offsets("g", rows(0..1, 7, 2)).await.is_err());
    assert_eq!(times(&other).await, [1]);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn commits_write_all_rows_while_a_broker_of_0_6_reads_no_repeats() {
    let site = Site::new();
    let observer = site.observer().await;
    let new = site.join(1).await;
    let _old = site.join(2).await;
    observer.sql("DELETE FROM counter WHERE name = 'repeats:2'").await;
    for time in [3, 4] {
        commit(&new, 0..2, 8, time).await;
        assert_eq!(observer.sql(WRITTEN).await, format!("{time} {time}"));
    }
    observer.sql("DELETE FROM broker WHERE node = 2").await;
    commit(&new, 0..2, 8, 5).await;
    assert_eq!((times(&new).await, observer.sql(WRITTEN).await), (vec![5, 5], "4 4".into()));
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_slow_writer_blocks_no_commit_and_is_not_missed() {
    let site = Site::new();
    let member = site.join(1).await;
    let slow = site.observer().await;
    commit(&member, 0..2, 7, 1).await;
    slow.sql("BEGIN; UPDATE group_offset SET committed_at = 2 WHERE partition = 0").await;
    in_time(commit(&member, 1..2, 8, 3)).await;
    assert_eq!(times(&member).await, [1, 3]);
    slow.sql("COMMIT").await;
    assert_eq!(times(&member).await, [2, 3]);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_group_that_outgrows_the_cache_is_read_from_the_table() {
    let site = Site::new();
    let member =
        Member::with_limits(&site.url, 1, OffsetLimits { cache_bytes: 100_000, ..OFFSET_LIMITS }).await;
    for (count, metadata) in [(10, "x"), (1500, ""), (2500, "x")] {
        let mut rows = rows(0..count, 7, 1);
        rows.iter_mut().for_each(|it| it.metadata = metadata.into());
        member.stores.commit_offsets("g", rows.clone()).await.unwrap();
        assert_eq!(all(&member, "g", 250).await, rows);
    }
    // A change without a stamp shows that no copy is left.
    let unstamped = "SET session_replication_role = replica; UPDATE group_offset SET position = 8";
    POSTGRES.sql(&site.database, unstamped);
    assert!(all(&member, "g", 250).await.iter().all(|it| it.offset == Offset(8)));
}
