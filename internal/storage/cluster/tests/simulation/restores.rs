//! After a restore of the database, groups lose their members, and missing and stranded objects are found.

use std::sync::Arc;

use bytes::Bytes;
use ottla_records::{Offset, TimestampMs};
use ottla_storage::{
    GroupChange, GroupKind, GroupRow, GroupStore, MemberRow, SeededRandom, Storage, TopicStore,
    gaps::{SKIPPED_OFFSETS, StoredGaps},
    mirroring::MirrorState,
};
use ottla_storage_cluster::{Options, Stranded, StrandedError};
use ottla_storage_sim::SimHost;
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::{
    broker::{Broker, CREATED, LARGE, batch, cluster, millis, options, seconds, tiny},
    identity::code,
};

async fn find_stranded(host: &SimHost) -> Result<Stranded<'_>, StrandedError> {
    Stranded::find(host, Arc::new(host.clone()), &SeededRandom::new(0)).await
}

#[tokio::test(start_paused = true)]
async fn a_restore_ends_the_memberships_of_all_groups_but_share_groups() {
    for has_bucket in [true, false] {
        let (cluster, topic) = cluster(1).await;
        let cluster = if has_bucket { cluster } else { cluster.without_bucket() };
        let lost = Broker::start(&cluster, &topic, options(1)).await;
        let stores = cluster.stores();
        let member = |id: &str, is_static: bool| MemberRow {
            member_id: id.into(),
            instance_id: is_static.then(|| id.into()),
            client_id: String::new(),
            client_host: String::new(),
            state: Bytes::new(),
        };
        // They fill several pages. Each fifth one is empty.
        let rows = Vec::from_iter((0..250).map(|number| GroupRow {
            id: number.to_string().into(),
            kind: GroupKind::ALL[number % 4],
            epoch: 7,
            protocol_type: String::new(),
            state: Bytes::from_static(b"state"),
            empty_since: (number % 5 == 0).then_some(TimestampMs(1)),
        }));
        let members = |row: &GroupRow| match row.empty_since {
            None => vec![member("dynamic", false), member("static", true)],
            Some(_) => Vec::new(),
        };
        for row in &rows {
            let fill = GroupChange::ReplaceMembers { group: row.id.clone(), members: members(row) };
            stores.change_groups(vec![GroupChange::PutGroup(row.clone()), fill]).await.unwrap();
        }
        let backup = cluster.backup();
        lost.storage.close().await.unwrap();

        if has_bucket {
            let restarted = Broker::start(&cluster, &topic, options(1)).await;
            assert_eq!(stores.load_group("1").await.unwrap().unwrap().members.len(), 2);
            restarted.storage.close().await.unwrap();
        }

        cluster.restore(backup);
        let _restored = Broker::start(&cluster, &topic, options(1)).await;
        for row in rows {
            let group = stores.load_group(&row.id).await.unwrap().unwrap();
            if row.kind == GroupKind::Share {
                assert_eq!((group.members, group.row), (members(&row), row));
            } else {
                assert!(group.members.is_empty() && group.row.empty_since >= Some(CREATED), "{group:?}");
                assert_eq!(GroupRow { empty_since: row.empty_since, ..group.row }, row);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_objects_that_a_restore_has_stranded_are_freed_while_a_broker_runs() {
    let (cluster, topic) = cluster(1).await;
    let first = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    first.write(log, batch(0, LARGE)).await.unwrap();
    let backup = cluster.backup();
    let named = cluster.keys();
    // The backup knows the first incarnation, but not the second.
    first.write(log, batch(1, LARGE)).await.unwrap();
    first.storage.close().await.unwrap();
    let second = Broker::start(&cluster, &topic, options(1)).await;
    for number in 2..22 {
        second.write(log, batch(number, LARGE)).await.unwrap();
    }
    second.storage.close().await.unwrap();
    let expected = Vec::from_iter(cluster.keys().into_iter().filter(|key| !named.contains(key)));
    assert!(expected.len() > 20);
    cluster.replace_object("o/notes.txt", Some(Bytes::new()));

    cluster.restore(backup);
    let host = cluster.host();
    assert!(matches!(find_stranded(&host).await, Err(StrandedError::Copy)));
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    sleep(seconds(30)).await;
    broker.cluster().set_takeover_code(code(&broker).as_deref());
    sleep(seconds(30)).await;
    // This upload is in the bucket, and has no row yet.
    let keys = cluster.keys().len();
    let uploaded = cluster.rows().uploaded;
    cluster.set_has_standby(false);
    let pending = broker.append(log, batch(22, LARGE));
    sleep(millis(500)).await;
    assert_eq!((cluster.keys().len(), cluster.rows().uploaded), (keys + 1, uploaded));

    let stranded = find_stranded(&host).await.unwrap();
    assert_eq!(Vec::from_iter(stranded.objects().iter().map(|it| it.key())), expected);
    stranded.free().await.unwrap();
    cluster.set_has_standby(true);
    pending.await.unwrap();
    assert!(find_stranded(&host).await.unwrap().objects().is_empty());
    let left = || expected.iter().filter(|key| cluster.keys().contains(key)).count();
    sleep(options(1).deletion_delay / 2).await;
    assert_eq!(left(), expected.len());
    sleep(seconds(30)).await;
    assert_eq!((left(), broker.numbers(log).await), (0, vec![0, 22]));
    assert!(cluster.keys().contains(&"o/notes.txt".into()));
    assert!(cluster.check().await.unwrap().problems.is_empty());
}

#[tokio::test(start_paused = true)]
async fn no_offset_is_used_again_after_a_restore() {
    for has_bucket in [true, false] {
        let (cluster, topic) = cluster(2).await;
        let cluster = if has_bucket { cluster } else { cluster.without_bucket() };
        let original = Broker::start(&cluster, &topic, tiny(1)).await;
        original.write(topic.logs[0], batch(0, LARGE)).await.unwrap();
        let backup = cluster.backup();
        original.storage.close().await.unwrap();

        cluster.restore(backup);
        let broker = Broker::start(&cluster, &topic, tiny(1)).await;
        let listed = StoredGaps::load(broker.storage.settings()).await.unwrap();
        for (partition, start) in [(0, 1), (1, 0)] {
            let appended = broker.write(topic.logs[partition], batch(1, LARGE)).await.unwrap();
            assert_eq!(appended.base_offset, Offset(start + SKIPPED_OFFSETS));
            assert_eq!(listed.get(topic.id, partition).records(0..appended.base_offset.0), start);
        }
        // The gaps survive their way into segments.
        sleep(seconds(60)).await;
        assert_eq!(broker.numbers(topic.logs[0]).await, [0, 1]);
        assert!(cluster.check().await.unwrap().problems.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_stores_the_gap_of_a_mirrors_target_for_later() {
    let (cluster, topic) = cluster(1).await;
    let mut settings = topic.settings.clone();
    MirrorState::Target.store_in(&mut settings);
    assert!(cluster.stores().set_settings(topic.id, settings, u64::MAX).await.unwrap());
    let original = Broker::start(&cluster, &topic, tiny(1)).await;
    original.write(topic.logs[0], batch(0, LARGE)).await.unwrap();
    let backup = cluster.backup();
    original.storage.close().await.unwrap();

    cluster.restore(backup);
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let rows = broker.storage.topics().load().await.unwrap();
    assert_eq!(MirrorState::of_stored(&rows[0].settings), MirrorState::Restored { gap: SKIPPED_OFFSETS });
    assert_eq!(broker.write(topic.logs[0], batch(1, LARGE)).await.unwrap().base_offset, Offset(1));
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_the_database_frees_nothing() {
    let (cluster, topic) = cluster(1).await;
    let original = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let copy = cluster.with_database(cluster.backup());
    let host = copy.host();
    // At first, the copy still has the mark.
    for age in [0, 60] {
        sleep(seconds(age)).await;
        assert!(matches!(find_stranded(&host).await, Err(StrandedError::Copy)), "after {age} s");
        original.write(log, batch(0, LARGE)).await.unwrap();
    }

    // The database is replaced while the command asks its question.
    let backup = cluster.backup();
    let host = cluster.host();
    let stranded = find_stranded(&host).await.unwrap();
    original.storage.close().await.unwrap();
    cluster.restore(backup);
    assert!(matches!(stranded.free().await, Err(StrandedError::Copy)));
}

#[tokio::test(start_paused = true)]
async fn a_dump_frees_nothing_until_its_takeover_is_confirmed() {
    let (cluster, topic) = cluster(1).await;
    let original = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let dump = cluster.dump();
    original.write(log, batch(0, LARGE)).await.unwrap();
    original.storage.close().await.unwrap();
    cluster.restore(dump);
    let unconfirmed = Broker::start(&cluster, &topic, options(1)).await;
    let host = cluster.host();
    sleep(seconds(30)).await;
    assert!(matches!(find_stranded(&host).await, Err(StrandedError::Copy)));

    let takeover_code = code(&unconfirmed);
    let _confirmed = Broker::start(&cluster, &topic, Options { takeover_code, ..options(2) }).await;
    assert_eq!(find_stranded(&host).await.unwrap().objects().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_start_after_a_restore_reports_the_first_missing_offset_unasked() {
    for has_segments in [false, true] {
        let (cluster, topic) = cluster(1).await;
        let options = if has_segments { tiny(1) } else { options(1) };
        let original = Broker::start(&cluster, &topic, options.clone()).await;
        let log = topic.logs[0];
        let mut objects = Vec::new();
        for number in 0..20 {
            let before = cluster.keys();
            original.write(log, batch(number, LARGE)).await.unwrap();
            sleep(seconds(if has_segments { 5 } else { 0 })).await;
            objects.push(Vec::from_iter(cluster.keys().into_iter().filter(|key| !before.contains(key))));
        }
        let backup = cluster.backup();
        let rows = cluster.rows();
        assert_eq!((rows.segments, rows.uploaded), if has_segments { (20, 0) } else { (0, 20) });
        original.storage.close().await.unwrap();
        objects[17..19].iter().flatten().for_each(|key| drop(cluster.replace_object(key, None)));

        cluster.restore(backup);
        let broker = Broker::start(&cluster, &topic, options).await;
        let cases = || broker.storage.conditions().unwrap().cases("objects-damaged");
        assert!(within(seconds(5), async || !cases().is_empty()).await, "{has_segments}");
        assert!(cases()[0].detail.contains("at offset 17,"), "{:?}", cases());
        broker.storage.delete_records(&broker.logs[&log], Offset(19)).await.unwrap();
        broker.await_conditions("database-restored takeover-unconfirmed").await;
    }
}
