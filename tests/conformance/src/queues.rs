//! The requirements for a store of queues.

use ottla_records::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};
use ottla_storage::{
    Destination, GroupChange, GroupKind, GroupRow, GroupStore, OffsetKey, OffsetRow, PendingRecord,
    QueueChange, Route, RouteSummary, ShareKey, ShareRow, StateStoreError,
};

fn row(group: &str, topic: u8, version: i64) -> ShareRow {
    let partition = OffsetKey { topic: TopicId([topic; 16]), partition: PartitionIndex(3) };
    let key = ShareKey { group: group.into(), partition };
    let log = (Offset(1), Offset(9));
    ShareRow { key, version, start: Offset(version), finished: 2, log, state: vec![0, 255].into() }
}

/// Checks an empty store.
///
/// # Panics
/// If the store violates a requirement.
pub async fn queues(store: &dyn GroupStore) {
    shares(store).await;
    routes(store).await;
    commits(store).await;
}

async fn shares(store: &dyn GroupStore) {
    let claim =
        async |new: ShareRow, version| store.claim_share(new.key.clone(), version, Some(new)).await.unwrap();
    assert_eq!(claim(row("q", 1, 5), 5).await, None, "only a share group gets rows");
    assert_eq!(claim(row("", 2, 5), 5).await, Some(row("", 2, 5)));
    let kind = GroupKind::Share;
    let state = "{}".into();
    let group =
        GroupRow { id: "q".into(), kind, epoch: 1, protocol_type: "share".into(), state, empty_since: None };
    drop(store.change_groups(vec![GroupChange::PutGroup(group.clone())]));
    assert_eq!(store.claim_share(row("q", 1, 5).key, 5, None).await.unwrap(), None);
    assert_eq!(claim(row("q", 1, 5), 5).await, Some(row("q", 1, 5)));
    assert_eq!(store.load_group("q").await.unwrap().map(|it| it.row), Some(group));
    assert_eq!(store.list_groups(None, 9).await.unwrap()[0].kind, Some(kind));

    drop(store.change_queues(vec![QueueChange::Advance(row("q", 1, 6))]));
    assert_eq!(claim(row("q", 1, 0), 20).await, Some(ShareRow { version: 20, ..row("q", 1, 6) }));
    let fenced = vec![QueueChange::Reset(row("q", 3, 1)), QueueChange::Advance(row("q", 1, 7))];
    assert!(matches!(store.change_queues(fenced).await, Err(StateStoreError::Refused(_))));
    let noted = row("q", 2, 1);
    let log = (Offset(4), Offset(12));
    let changes = [
        QueueChange::Advance(row("q", 1, 21)),
        QueueChange::Reset(noted.clone()),
        QueueChange::NoteLog(noted.key.partition, log),
    ];
    store.change_queues(changes.into()).await.unwrap();
    let noted = ShareRow { log, ..noted };
    assert_eq!(store.shares("q", None).await.unwrap(), [row("q", 1, 21), noted.clone()]);
    assert_eq!(store.shares("q", Some(noted.key.partition)).await.unwrap(), [noted]);

    let [one, two] = [1, 2].map(|it| TopicId([it; 16]));
    for (group, topic, left) in
        [(Some("q"), Some(two), &[one, two][..]), (Some("q"), None, &[two]), (None, Some(two), &[])]
    {
        store.change_queues(vec![QueueChange::Forget { group: group.map(Into::into), topic }]).await.unwrap();
        assert_eq!(store.shared_topics().await.unwrap(), left);
    }
}

async fn routes(store: &dyn GroupStore) {
    let [late, dead] = [
        Destination::Unpartitioned { topic: "t".into() },
        Destination::DeadLetters { topic: "t".into(), partition: 0 },
    ]
    .map(|destination| Route { source: "s".into(), destination });
    let record =
        |(due, batch): (i64, &'static str)| PendingRecord { due: TimestampMs(due), batch: batch.into() };
    let records = [(30, "last"), (10, "one"), (10, "two"), (20, "three")].map(record);
    let added = [(&late, &records[..]), (&dead, &records[..1])]
        .map(|(route, it)| QueueChange::Add(route.to_row(), it.into()));
    store.change_queues(added.into()).await.unwrap();
    let summary = |route: &Route, records, bytes, due| RouteSummary {
        route: route.clone(),
        records,
        bytes,
        first_due: TimestampMs(due),
    };
    assert_eq!(store.routes().await.unwrap(), [summary(&late, 4, 15, 10), summary(&dead, 1, 4, 30)]);

    let due = async |route, time, bytes| -> (Vec<_>, Vec<_>) {
        store.pending_records(route, TimestampMs(time), bytes).await.unwrap().into_iter().unzip()
    };
    assert_eq!(due(&late, 30, 5).await.1, records[1..3]);
    let (numbers, found) = due(&late, 29, 100).await;
    assert_eq!(found, records[1..]);
    for (time, number, bytes, expected) in [
        (i64::MIN, 0, 100, &["one", "two", "three", "last"][..]),
        (10, numbers[0], 5, &["two", "three"]),
        (20, numbers[2], 0, &["last"]),
        (30, i64::MAX, 100, &[]),
    ] {
        let found = store.pending_records_after(&late, (TimestampMs(time), number), bytes).await.unwrap();
        assert_eq!(Vec::from_iter(found.into_iter().map(|it| it.1.batch)), expected);
    }
    let letters = QueueChange::Remove(dead.to_row(), due(&dead, 30, 0).await.0);
    let twice = QueueChange::Remove(late.to_row(), numbers);
    store.change_queues(vec![twice.clone(), twice, letters.clone(), letters]).await.unwrap();
    assert_eq!(store.routes().await.unwrap(), [summary(&late, 1, 4, 30)]);

    let [other, renamed] = ["x\0", "y"].map(|it| Route { source: it.into(), ..late.clone() });
    let numbers = due(&late, 30, 0).await.0;
    let add = QueueChange::Add(other.to_row(), records[1..2].into());
    let changes = vec![
        add.clone(),
        QueueChange::Rename(late.to_row(), renamed.to_row()),
        QueueChange::Remove(other.to_row(), numbers.clone()),
    ];
    store.change_queues(changes).await.unwrap();
    let move_from = |route: &Route| {
        store.change_queues(vec![QueueChange::Take(route.to_row(), numbers.clone()), add.clone()])
    };
    assert!(matches!(move_from(&late).await, Err(StateStoreError::Refused(_))));
    assert_eq!(store.routes().await.unwrap(), [summary(&other, 1, 3, 10), summary(&renamed, 1, 4, 30)]);
    move_from(&renamed).await.unwrap();
    assert_eq!(store.routes().await.unwrap(), [summary(&other, 2, 6, 10)]);
}

async fn commits(store: &dyn GroupStore) {
    let key = row("g", 77, 0).key.partition;
    let time = TimestampMs(5);
    let route = Route { source: "marked".into(), destination: Destination::Cancelled };
    let commit = |expected: Option<(i64, &str)>, offset| {
        let row = OffsetRow {
            key,
            topic_name: "t".into(),
            offset: Offset(offset),
            leader_epoch: LeaderEpoch::NONE,
            metadata: "m".into(),
            committed_at: time,
            expires_at: None,
        };
        store.change_queues(vec![
            QueueChange::Expect("marks".into(), key, expected.map(|(at, text)| (Offset(at), text.into()))),
            QueueChange::Commit("marks".into(), row),
            QueueChange::Add(route.to_row(), vec![PendingRecord { due: time, batch: "job".into() }]),
        ])
    };
    assert!(matches!(commit(Some((0, "")), 9).await, Err(StateStoreError::Refused(_))));
    commit(None, 1).await.unwrap();
    for outdated in [None, Some((0, "m")), Some((1, ""))] {
        assert!(matches!(commit(outdated, 9).await, Err(StateStoreError::Refused(_))), "{outdated:?}");
    }
    commit(Some((1, "m")), 2).await.unwrap();
    assert_eq!(store.read_offsets("marks", vec![key]).await.unwrap()[0].offset, Offset(2));
    let added = Vec::from_iter(store.pending_records(&route, time, 100).await.unwrap().iter().map(|it| it.0));
    assert_eq!(added.len(), 2);
    store.change_queues(vec![QueueChange::Remove(route.to_row(), added)]).await.unwrap();
    store.delete_offsets_of_topic(key.topic).await.unwrap();
}
