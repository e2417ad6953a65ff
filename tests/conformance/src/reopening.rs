//! The requirements that involve a restart.

use ottla_records::{LogId, Offset, ProducerId};
use ottla_storage::{AppendError, EpochEnd, GroupChange, LogSettings, Storage, TopicState};

use super::{
    groups::{fill, group_snapshot},
    harness::{User, batch, batch_of, contents, topic},
    idempotence::assert_out_of_order,
    ordered::{Ordered, create_ordered},
    schemas::schema,
    topics::rows,
};

/// Checks that all acknowledged data exists after the store was closed and opened again. Each call of `open`
/// opens the same store, which is empty at first. The previous instance is closed before the next call.
///
/// # Panics
/// If the store violates a requirement.
pub async fn reopening<S: Storage>(mut open: impl AsyncFnMut() -> S) {
    let store = open().await;
    let kept = store.topics().create(topic(1, 2)).await.unwrap();
    let deleted = store.topics().create(topic(2, 1)).await.unwrap();
    let cluster_id = store.topics().cluster_id("first").await.unwrap();
    let block = store.topics().reserve_producer_ids(10, ProducerId(0)).await.unwrap();
    let mut written = Vec::new();
    let user = &mut User::new(&store);
    let log = store.open_log(kept.logs[0], LogSettings::default());
    for i in 0..10 {
        let value = format!("first life {i}");
        user.append(&log, batch(&value, 2)).await.unwrap();
        written.push((2 * i, 2, value));
    }
    let idempotent = store.open_log(kept.logs[1], LogSettings::default());
    for i in 0..3 {
        user.append(&idempotent, batch_of((1, 0), i, 1)).await.unwrap();
    }
    let doomed = store.open_log(deleted.logs[0], LogSettings::default());
    user.append(&doomed, batch("x", 1)).await.unwrap();
    assert!(store.topics().mark_deleting(deleted.id).await.unwrap());
    store.delete_log(&doomed).await.unwrap();
    let first_epoch = log.bounds().leader_epoch;
    assert!(store.schemas().change_schemas(0, vec![schema(7)]).await.unwrap());
    fill(store.groups()).await;
    let groups = group_snapshot(store.groups()).await;
    let in_flight = user.start(&log, batch("in flight", 1));
    store.close().await.unwrap();
    let last = user.finish(in_flight).await.expect("a clean shutdown makes pending appends durable");
    written.push((last.base_offset.0, 1, "in flight".into()));
    let late = user.append(&log, batch("late", 1)).await;
    assert!(matches!(late, Err(AppendError::Failed(_))), "a closed store answered {late:?}");
    drop((log, idempotent, doomed, store));

    let store = open().await;
    let live: Vec<_> =
        rows(store.topics()).await.into_iter().filter(|row| row.state == TopicState::Live).collect();
    assert_eq!(live, std::slice::from_ref(&kept));
    assert_eq!(store.topics().cluster_id("second").await.unwrap(), cluster_id);
    let next = store.topics().reserve_producer_ids(1, ProducerId(0)).await.unwrap();
    assert!(next.first.0 >= block.first.0 + i64::from(block.count), "producer ids were reused");
    assert_eq!(group_snapshot(store.groups()).await, groups);
    store.groups().delete_offsets_of_group("simple").await.unwrap();
    store.groups().change_groups(vec![GroupChange::DeleteGroup { group: "group-4".into() }]).await.unwrap();
    let groups = group_snapshot(store.groups()).await;
    assert_eq!(store.schemas().schema_body(7).await.unwrap(), schema(7).body);
    assert!(store.schemas().change_schemas(1, vec![schema(8)]).await.unwrap());
    let newer = store.topics().create(topic(3, 1)).await.unwrap();
    let used: Vec<LogId> = kept.logs.iter().chain(&deleted.logs).copied().collect();
    assert!(!used.contains(&newer.logs[0]), "a log id was reused");

    let user = &mut User::new(&store);
    let log = store.open_log(kept.logs[0], LogSettings::default());
    let end = log.bounds().high_watermark;
    assert_eq!(contents(&log, 0).await, written);
    assert_eq!(user.append(&log, batch("second life", 1)).await.unwrap().base_offset, end);
    let epoch = log.bounds().leader_epoch;
    assert!(epoch >= first_epoch, "the leader epoch went back");
    let newest = EpochEnd { epoch, end_offset: Offset(end.0 + 1) };
    assert_eq!(log.end_of_epoch(epoch), Some(newest));
    if epoch > first_epoch {
        let first = EpochEnd { epoch: first_epoch, end_offset: end };
        assert_eq!(log.end_of_epoch(first_epoch), Some(first));
    }

    let idempotent = store.open_log(kept.logs[1], LogSettings::default());
    for i in 0..3 {
        let again = user.append(&idempotent, batch_of((1, 0), i, 1)).await.unwrap();
        assert_eq!((again.base_offset, again.duplicate), (Offset(i.into()), true));
    }
    assert_out_of_order(user.append(&idempotent, batch_of((1, 0), 9, 1)).await, 3);
    user.append(&idempotent, batch_of((1, 0), 3, 1)).await.unwrap();
    let ordered = create_ordered(store.topics(), 20, 21).await.unwrap();
    Ordered::open(&store, &ordered).check_retries(&store, user, false).await;
    store.close().await.unwrap();
    drop((log, idempotent, store));

    let store = open().await;
    assert_eq!(group_snapshot(store.groups()).await, groups);
    Ordered::open(&store, &ordered).check_retries(&store, &mut User::new(&store), true).await;
    store.close().await.unwrap();
}
