//! The statements for brokers, shards, logs and objects.

use std::time::Duration;

use bytes::Bytes;
use ottla_conformance::topic;
use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{
    Clock, Endpoint, Node, SettingStore, SettingsOwner, SystemClock, TopicState, TopicStore, Versions,
};
use ottla_storage_cluster::{
    Postgres,
    meta::{BrokerRow, Change, Condition, Database, LogRow, ObjectRow, SegmentQuery, SegmentRow, ShardSet},
    objects::{IncarnationId, ObjectId},
};
use ottla_testing_internal::{PATIENCE, within};

use super::site::{Member, Site, all, in_time, shards};

const HOUR: Duration = Duration::from_secs(3600);

fn log(id: LogId, start: i64, cut: i64, state: &'static str) -> LogRow {
    let start = Offset(start);
    let cut = Offset(cut);
    LogRow { id, start, cut, segment_bytes: 0, state_end: cut, state: state.into() }
}

fn segment(log: LogId, base: i64, end: i64, object: ObjectId) -> SegmentRow {
    SegmentRow {
        log,
        base: Offset(base),
        end: Offset(end),
        object,
        size: (end - base) as u32,
        directory_len: 3,
        max_time: TimestampMs(end * 10),
        written_at: TimestampMs(4),
        has_aborted: base == 10,
        oldest_at: TimestampMs(2),
        clean_end: (base == 0).then_some(Offset(end)),
        horizon: (base == 0).then_some(TimestampMs(6)),
    }
}

async fn add(member: &Member, row: SegmentRow) -> Vec<(LogId, u64)> {
    let change = Change { logs: vec![log(row.log, 0, row.end.0, "new")], object: None, segments: vec![row] };
    member.meta.change(change).await.unwrap()
}

/// The numbers of the dead objects.
async fn dead(member: &Member) -> Vec<i64> {
    let mut dead =
        Vec::from_iter(member.meta.dead_objects(Duration::ZERO, 0).await.unwrap().iter().map(|it| it.seq));
    dead.sort();
    dead
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn the_roster_shows_brokers_shards_and_versions() {
    let site = Site::new();
    let first = site.join(1).await;
    let second = Postgres::new(&site.url, None, 2).unwrap().connect(IncarnationId(2)).await.unwrap();
    let endpoints = vec![Endpoint { listener: "A".into(), host: "h".into(), port: 65535 }];
    let node = Node { id: 2, zone: Some("z".into()), endpoints };
    assert!(!second.join(&Node { id: 1, ..node.clone() }, Condition::Normal).await.unwrap());
    assert!(second.join(&node, Condition::Proven).await.unwrap());
    second.heartbeat(Condition::Stopping).await.unwrap();
    in_time(second.hint()).await.unwrap();

    let claim = async |meta: &dyn ottla_storage_cluster::meta::Meta, wanted| {
        let claimed = meta.claim(wanted, LeaderEpoch(0)).await.unwrap();
        let mut claimed = Vec::from_iter(claimed.iter().map(|(shard, epoch)| (shard.index(), epoch.0)));
        claimed.sort();
        claimed
    };
    assert_eq!(claim(&*first.meta, shards([0, 9, 1023])).await, [(0, 0), (9, 0), (1023, 0)]);
    assert_eq!(claim(&*second, shards([1, 9])).await, [(1, 0)]);
    first.meta.release(shards([1, 9, 1023])).await.unwrap();
    assert_eq!(claim(&*second, shards([9])).await, [(9, 1)]);
    for number in 1..=2 {
        first.stores.create(topic(number, 1)).await.unwrap();
    }
    // The second change is based on an old version, so it raises none.
    for is_stored in [true, false] {
        let stored = first.stores.replace_settings(SettingsOwner::AllBrokers, [].into(), 0).await;
        assert_eq!(stored.unwrap(), is_stored);
    }

    let roster = first.meta.roster().await.unwrap();
    let row = BrokerRow {
        incarnation: IncarnationId(2),
        node,
        heartbeat: 1,
        condition: Condition::Stopping,
        is_connected: true,
        stands_in_without_zone: true,
        together: ShardSet::EMPTY,
    };
    assert_eq!(roster.brokers[1..], [row]);
    assert!(roster.brokers[0].is_connected);
    let expected = [
        (Some(first.incarnation), 0),
        (Some(IncarnationId(2)), 0),
        (None, -1),
        (Some(IncarnationId(2)), 1),
        (None, 0),
    ];
    assert_eq!(
        [0, 1, 2, 9, 1023].map(|at| roster.shards[at]),
        expected.map(|(it, epoch)| (it, LeaderEpoch(epoch)))
    );
    assert_eq!(roster.versions, Versions { incarnation: 0, topics: 2, settings: 1, security: 0, schemas: 0 });
    assert_eq!(second.versions().await.unwrap(), roster.versions);
    assert_eq!(
        Vec::from_iter(first.stores.changed_since(1).await.unwrap().iter().map(|it| it.id)),
        [topic(2, 1).id]
    );

    assert_eq!(first.meta.bucket_token("a").await.unwrap(), ("a".into(), false));
    first.meta.confirm_bucket().await.unwrap();
    assert_eq!(second.bucket_token("b").await.unwrap(), ("a".into(), true));

    second.close();
    assert!(
        within(PATIENCE, async || !first.meta.roster().await.unwrap().brokers[1].is_connected).await,
        "it is gone"
    );
    assert_eq!(first.meta.unswept_incarnation(Duration::ZERO, None).await.unwrap(), None);
    assert!(first.meta.fence(IncarnationId(2), 1).await.unwrap());
    assert_eq!(first.meta.unswept_incarnation(HOUR, None).await.unwrap(), None);
    assert_eq!(first.meta.unswept_incarnation(Duration::ZERO, None).await.unwrap(), Some(IncarnationId(2)));
    assert_eq!(first.meta.unswept_incarnation(Duration::ZERO, Some(IncarnationId(2))).await.unwrap(), None);
    first.meta.mark_swept(IncarnationId(2)).await.unwrap();
    assert_eq!(first.meta.unswept_incarnation(Duration::ZERO, None).await.unwrap(), None);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_commit_shows_that_topics_have_changed() {
    let site = Site::new();
    let first = site.join(1).await;
    let second = site.join(2).await;
    let kept = second.stores.create(topic(1, 1)).await.unwrap();
    let deleted = second.stores.create(topic(2, 2)).await.unwrap();
    assert_eq!(first.meta.commit(&[first.object(0)]).await.unwrap(), 2);
    second.stores.mark_deleting(deleted.id).await.unwrap();
    assert_eq!(first.meta.commit(&[first.object(1), first.object(2)]).await.unwrap(), 3);
    let logs = [kept.logs, deleted.logs.clone()].concat();
    assert_eq!(first.meta.missing_logs(&logs).await.unwrap(), deleted.logs);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn an_object_dies_when_all_its_shards_have_dropped_it() {
    let site = Site::new();
    let first = site.join(1).await;
    let second = site.join(2).await;
    let mut rows =
        Vec::from_iter((0..200).map(|seq| ObjectRow { shards: shards([1, 2]), ..first.object(seq) }));
    (rows[0].body, rows[0].directory) = (Some("body".into()), Some("directory".into()));
    first.meta.commit(&rows).await.unwrap();
    assert_eq!(second.meta.body(first.id(0)).await.unwrap(), Some("body".into()));
    assert_eq!(second.meta.body(first.id(1)).await.unwrap(), None);
    rows[0].body = Some(Bytes::new());
    let mut found = second.meta.objects(shards([2, 3]), ObjectId::default()).await.unwrap();
    found.extend(second.meta.objects(all(), found.last().unwrap().id).await.unwrap());
    assert_eq!(found, rows);
    assert_eq!(second.meta.objects(shards([3]), ObjectId::default()).await.unwrap(), []);

    let ids = Vec::from_iter(rows.iter().map(|row| row.id));
    first.meta.drop_objects(ids[..2].to_vec(), shards([1])).await.unwrap();
    assert_eq!(first.meta.objects(all(), ObjectId::default()).await.unwrap()[1].shards, shards([2]));
    first.meta.mark_dead(vec![ids[1], first.id(200)]).await.unwrap();
    assert_eq!(dead(&first).await, [200], "an object with a row was marked for deletion");
    for some in ids.chunks(20) {
        let backwards = some.iter().rev().copied().collect();
        let drops = (
            first.meta.drop_objects(some.to_vec(), shards([1])),
            second.meta.drop_objects(backwards, shards([2])),
        );
        tokio::try_join!(drops.0, drops.1).unwrap();
    }
    assert_eq!(first.meta.objects(all(), ObjectId::default()).await.unwrap(), []);
    assert_eq!(dead(&first).await, Vec::from_iter(1..=200), "the first one was never in the bucket");
    assert_eq!(first.meta.dead_objects(HOUR, 0).await.unwrap(), []);
    let dead_after = async |skip| first.meta.dead_objects(Duration::ZERO, skip).await.unwrap();
    assert_eq!(dead_after(1).await, dead_after(0).await[1..]);
    first.meta.forget_objects(ids).await.unwrap();
    assert_eq!(dead(&first).await, [200]);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn segments_are_added_replaced_expired_and_purged() {
    let site = Site::new();
    let member = site.join(1).await;
    let meta = &member.meta;
    let [a, b] = member.stores.create(topic(1, 2)).await.unwrap().logs[..] else { panic!() };
    let rows = [(a, 0, 10, 1), (a, 10, 20, 2), (a, 20, 25, 3), (b, 0, 7, 4), (a, 20, 30, 5)]
        .map(|(log, base, end, seq)| segment(log, base, end, member.id(seq)));
    for (row, bytes) in rows.into_iter().zip([10, 20, 25, 7, 30]) {
        assert_eq!(add(&member, row).await, [(row.log, bytes)]);
    }
    assert_eq!(dead(&member).await, [3]);
    let from = |offset| SegmentQuery::after(a, Offset(offset));
    let queries = [
        SegmentQuery::after(b, Offset(0)),
        from(9),
        from(20),
        SegmentQuery { time: TimestampMs(201), ..from(0) },
        SegmentQuery { with_aborted: true, ..from(0) },
    ];
    assert_eq!(meta.segments(&queries, 2).await.unwrap(), [3, 0, 1, 4, 4, 1].map(|at| rows[at]));

    let merged = ObjectRow { level: 1, ..member.object(6) };
    let change =
        Change { logs: vec![log(a, 20, 25, "older")], object: Some(merged.clone()), segments: Vec::new() };
    assert_eq!(meta.change(change).await.unwrap(), [(a, 10)]);
    assert_eq!(dead(&member).await, [1, 2, 3]);
    assert_eq!(meta.objects(all(), ObjectId::default()).await.unwrap(), [merged]);
    let logs = [
        LogRow { segment_bytes: 10, ..log(a, 20, 30, "new") },
        LogRow { segment_bytes: 7, ..log(b, 0, 7, "new") },
    ];
    assert_eq!(meta.logs(all(), LogId(0)).await.unwrap(), logs);
    assert_eq!(meta.logs(all(), a).await.unwrap(), logs[1..]);
    assert_eq!(meta.logs(shards([a.0]), LogId(0)).await.unwrap(), logs[..1]);

    assert!(!meta.purge().await.unwrap());
    assert!(member.stores.mark_deleting(topic(1, 2).id).await.unwrap());
    assert_eq!(add(&member, segment(a, 30, 40, member.id(7))).await, []);
    assert_eq!(dead(&member).await, [1, 2, 3, 7]);
    let observer = site.observer().await;
    let many = format!(
        "INSERT INTO segment SELECT {}, n, n - 1, 5, n, 1, 1, 1, 1, false FROM generate_series(8, 2507) n",
        b.0
    );
    observer.sql(&many).await;
    assert!(meta.purge().await.unwrap());
    assert!(!meta.purge().await.unwrap());
    assert_eq!(observer.sql("SELECT count(*) FROM segment; SELECT count(*) FROM dead").await, "0 2506");
    assert_eq!(member.stores.load().await.unwrap()[0].state, TopicState::Deleting);
    observer.sql("UPDATE topic SET deleted_at = deleted_at - interval '2 days'").await;
    meta.purge().await.unwrap();
    assert_eq!(member.stores.load().await.unwrap(), []);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_change_reads_no_segments_that_stay() {
    let site = Site::new();
    let member = site.join(1).await;
    let observer = site.observer().await;
    let logs = member.stores.create(topic(1, 100)).await.unwrap().logs;
    observer.sql("INSERT INTO segment SELECT id, n, n - 1, id, n, 1, 1, 1, 1, false FROM log, generate_series(1, 200) n; ANALYZE segment, log").await;
    let logs = logs.iter().map(|id| log(*id, 1, 200, "")).collect();
    member.meta.change(Change { logs, ..Change::default() }).await.unwrap();
    // A backend reports its numbers when it ends.
    member.meta.close();
    let number = |what| format!("SELECT {what} FROM pg_stat_user_tables WHERE relname = 'segment'");
    observer.until(&number("n_tup_del"), "100").await;
    let read: u64 = observer.sql(&number("seq_tup_read + idx_tup_fetch")).await.parse().unwrap();
    assert!(read < 1000, "{read}");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn the_database_tells_its_time_and_keeps_the_last_known_one() {
    let meta = Site::new().join(1).await.meta;
    let (time, stored) = meta.time().await.unwrap().unwrap();
    assert!(stored.is_empty() && (time.0 - SystemClock::new().wall().0).abs() < 60_000);
    for state in [[1], [2]] {
        assert!(meta.store_time(state.into()).await);
        assert_eq!(meta.time().await.unwrap().unwrap().1, state);
    }
}
