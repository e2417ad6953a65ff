//! Markers, admissions, and pending offsets between two brokers.

use ottla_conformance::{create_ordered, topic};
use ottla_records::{
    LeaderEpoch, Marker, Offset, Outcome, PartitionIndex, ProducerEpoch, ProducerInstance, TimestampMs,
    TopicId,
};
use ottla_storage::{
    Admission, OffsetKey, OffsetRow, OffsetStore, PendingOffsets, Shard, TopicStore, TransactionChange,
    TransactionRow, TransactionStore,
};

use super::site::{Member, Site, all, shards};

fn key(partition: i32) -> OffsetKey {
    OffsetKey { topic: TopicId([1; 16]), partition: PartitionIndex(partition) }
}

pub fn offset(partition: i32, offset: i64) -> OffsetRow {
    OffsetRow {
        key: key(partition),
        topic_name: "topic-1".into(),
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(0),
        metadata: "\0".into(),
        committed_at: TimestampMs(1),
        expires_at: None,
    }
}

/// A change of a transaction of producer 7 in epoch 1.
pub fn change(id: &str, outcome: Option<Outcome>, partitions: &[i32]) -> TransactionChange {
    let row = TransactionRow {
        id: id.into(),
        producer: ProducerInstance::new(7, 1),
        previous: None,
        is_previous_fenced: false,
        timeout_ms: 5,
        started_at: Some(TimestampMs(6)),
        outcome,
        updated_at: TimestampMs(9),
    };
    TransactionChange { row, partitions: partitions.iter().copied().map(key).collect(), offsets: None }
}

async fn send(member: &Member, id: &str, sender: (i64, i16), position: i64) -> Admission {
    let sender = ProducerInstance::new(sender.0, sender.1);
    let rows = vec![offset(0, position)];
    let offsets =
        PendingOffsets { transaction: id.into(), sender, requires: key(9), group: "g".into(), rows };
    member.meta.add_pending_offsets(offsets).await.unwrap()
}

async fn committed(member: &Member) -> Vec<i64> {
    member.stores.read_offsets("g", vec![key(0)]).await.unwrap().iter().map(|row| row.offset.0).collect()
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_decision_leaves_markers_that_keep_the_next_transaction_out() {
    let site = Site::new();
    let coordinator = site.join(1).await;
    let leader = site.join(2).await;
    let store = &coordinator.stores;
    let meta = &leader.meta;
    let logs = store.create(topic(1, 3)).await.unwrap().logs;
    store.change_transaction(change("t", None, &[0, 1, 9])).await.unwrap();
    let writers = [(0, 7, 1), (2, 7, 1), (0, 7, 0), (0, 8, 1)]
        .map(|(log, id, epoch)| (logs[log], ProducerInstance::new(id, epoch)));
    let expected = [
        Admission::Admitted,
        Admission::NotAdded,
        Admission::Fenced(ProducerEpoch(1)),
        Admission::UnknownProducer,
    ];
    assert_eq!(meta.admissions(&writers).await.unwrap(), expected);
    assert!(!meta.has_pending_markers("t").await.unwrap());

    store.change_transaction(change("t", Some(Outcome::Commit), &[])).await.unwrap();
    assert_eq!(meta.markers(all()).await.unwrap().len(), 2);
    let [row] = meta.markers(shards([logs[0].0])).await.unwrap()[..] else { panic!() };
    assert_eq!((row.log, row.marker), (logs[0], Marker { producer: writers[0].1, outcome: Outcome::Commit }));
    store.change_transaction(change("t", None, &[0])).await.unwrap();
    assert_eq!(meta.admissions(&writers[..1]).await.unwrap(), [Admission::NotAdded]);
    meta.markers_written(vec![row.number]).await.unwrap();
    assert_eq!(meta.admissions(&writers[..1]).await.unwrap(), [Admission::Admitted]);

    assert!(meta.has_pending_markers("t").await.unwrap());
    store.mark_deleting(topic(1, 3).id).await.unwrap();
    assert!(!meta.has_pending_markers("t").await.unwrap());
    assert_eq!(meta.markers(all()).await.unwrap(), []);
    meta.purge().await.unwrap();
    assert_eq!(site.observer().await.sql("SELECT count(*) FROM marker").await, "0");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn pending_offsets_come_wholly_before_or_after_a_decision() {
    let site = Site::new();
    let coordinator = site.join(1).await;
    let other = site.join(2).await;
    let blocker = site.observer().await;
    let observer = site.observer().await;
    let begin = async || coordinator.stores.change_transaction(change("t", None, &[9])).await.unwrap();
    let commit = async || {
        coordinator.stores.change_transaction(change("t", Some(Outcome::Commit), &[])).await.unwrap()
    };
    let release = async || {
        observer.until_blocked(2).await;
        blocker.sql("COMMIT").await;
    };
    begin().await;
    assert_eq!(send(&other, "t", (7, 1), 1).await, Admission::Admitted);
    assert_eq!(send(&other, "t", (7, 0), 2).await, Admission::Fenced(ProducerEpoch(1)));
    assert_eq!(send(&other, "t", (8, 1), 2).await, Admission::UnknownProducer);
    assert_eq!(send(&other, "u", (7, 1), 2).await, Admission::UnknownProducer);
    commit().await;
    assert_eq!(committed(&other).await, [1]);

    // The statements are prepared by now, so each change stops in its middle.
    begin().await;
    blocker.sql("BEGIN; LOCK pending_offset").await;
    let later = async {
        observer.until_blocked(1).await;
        tokio::join!(commit(), release())
    };
    assert_eq!(tokio::join!(send(&other, "t", (7, 1), 3), later).0, Admission::Admitted);
    assert_eq!(committed(&other).await, [3]);

    begin().await;
    blocker.sql("BEGIN; LOCK pending_offset").await;
    let later = async {
        observer.until_blocked(1).await;
        tokio::join!(send(&other, "t", (7, 1), 4), release()).0
    };
    assert_eq!(tokio::join!(commit(), later).1, Admission::NotAdded);
    assert_eq!(committed(&other).await, [3]);
    assert_eq!(other.stores.pending_offsets("g").await.unwrap(), []);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_deadlock_is_tried_again() {
    let site = Site::new();
    let member = site.join(1).await;
    let observer = site.observer().await;
    member.stores.commit_offsets("g", vec![offset(0, 1), offset(1, 1)]).await.unwrap();
    // Postgres ends the transaction whose time-out comes first.
    super::site::POSTGRES
        .sql(&site.database, &format!("ALTER DATABASE {} SET deadlock_timeout = '1min'", site.database));
    let blocker = site.observer().await;
    blocker.sql("BEGIN; SELECT FROM group_offset WHERE partition = 1 FOR UPDATE").await;
    let cross = async {
        observer.until_blocked(1).await;
        blocker.sql("SELECT FROM group_offset WHERE partition = 0 FOR UPDATE; COMMIT").await;
    };
    tokio::join!(member.stores.commit_offsets("g", vec![offset(0, 2), offset(1, 2)]), cross).0.unwrap();
    assert_eq!(committed(&member).await, [2]);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn an_ordered_topic_has_one_shard() {
    let site = Site::new();
    let member = site.join(1).await;
    let [ordered, view] = create_ordered(&member.stores, 1, 2).await.unwrap();
    let later = site.join(3).await.stores.add_partitions(ordered.id, 5).await.unwrap().unwrap();
    let in_shards = Vec::from_iter(ordered.logs.iter().chain(&later).map(|log| Shard::of_log(*log)));
    assert_eq!(in_shards, [Shard::of_log(view.logs[0]); 5]);

    member.stores.change_transaction(change("t", None, &[0, 4])).await.unwrap();
    member.stores.change_transaction(change("t", Some(Outcome::Commit), &[])).await.unwrap();
    let markers = member.meta.markers(all()).await.unwrap();
    assert_eq!(Vec::from_iter(markers.iter().map(|row| row.order_view)), [Some(view.logs[0]); 2]);
}
