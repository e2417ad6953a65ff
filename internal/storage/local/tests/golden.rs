//! Tests data directories that earlier versions of the formats wrote: they open, and their data reads and
//! prints as before. `src/golden.rs` compares the formats byte by byte.
//!
//! | in `tests/golden` | what is new there |
//! |---|---|
//! | `v1` | version 1 of each format |
//! | `v2` | version 2 of the state database, with groups and committed offsets |
//! | `v3` | version 2 of the write-ahead log, with batches that have bypassed it |
//! | `v4` | version 2 of the checkpoint and 6 of the state database, with transactions in a third partition |
//! | `v5` | version 8 of the state database, the watermarks and the topic list |
//! | `v6` | version 3 of the write-ahead log |
//! | `unsorted` | version 3 of the checkpoint, with sealed files and directories; `unsorted/tools.rs` writes and tests it |
//! | `cleaned`, `sealed` | a compacted log with versions 1 and 2 of `.cleaned`; `compaction/` writes and tests them |
//!
//! A change of a format needs another directory, which this command writes:
//! `OTTLA_GOLDEN=tests/golden/v7 cargo test -p ottla-storage-local golden:: -- --ignored`

use std::{
    collections::BTreeMap,
    env, fs,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use ottla_records::{
    BatchBuilder, BatchHeader, LeaderEpoch, LogId, NewRecord, Offset, Outcome, PartitionIndex, ProducerEpoch,
    ProducerId, ProducerInstance, Sequence, TimestampMs, TopicId,
};
use ottla_storage::{
    GroupChange, GroupKind, GroupRow, LogSettings, MemberRow, NewTopic, OffsetKey, OffsetRow, Storage,
    StoredGroup, TopicState, TransactionChange,
};
use ottla_storage_local::{LocalStorage, Options};
use ottla_storage_tools::inspect;

use crate::fixture::{self, Writer, copy, read, transactions, try_open_with};

/// Number of batches in the first partition. The second one has as many, but retention has deleted the
/// oldest.
const BATCHES: i64 = 44;

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden")
}

fn open(dir: &Path) -> LocalStorage {
    let options = Options {
        arena_bytes: 4 << 20,
        wal_max: Some(96 << 10),
        bypass_bytes: Some(0),
        wal_file_bytes: 32 << 10,
        checkpoint_interval: Duration::ZERO,
        retention_interval: Duration::from_millis(1),
        ..Options::default()
    };
    try_open_with(dir, &options).unwrap()
}

fn settings(log: LogId) -> LogSettings {
    LogSettings {
        segment_bytes: 8 << 10,
        index_interval_bytes: 1024,
        retention_bytes: (log == LogId(2)).then_some(8 << 10),
        ..LogSettings::default()
    }
}

/// The batch with this number, as a producer sends it. It has two records.
fn batch(log: LogId, number: i64) -> Bytes {
    let mut builder = BatchBuilder::new();
    if log == LogId(1) {
        let sequence = Sequence(i32::try_from(number * 2).unwrap());
        builder = builder.producer(ProducerId(5), ProducerEpoch(1), sequence);
    }
    push(&mut builder, log, number);
    builder.build().unwrap()
}

/// The same batch, as it is stored.
fn stored(log: LogId, number: i64) -> Bytes {
    let mut bytes = batch(log, number).to_vec();
    bytes[..8].copy_from_slice(&(number * 2).to_be_bytes());
    bytes[12..16].copy_from_slice(&0_i32.to_be_bytes());
    bytes.into()
}

fn push(builder: &mut BatchBuilder, log: LogId, number: i64) {
    for record in 0..2 {
        let timestamp = TimestampMs(1_760_000_000_000 + number * 1000 + record);
        let value = format!("log {log}, batch {number}, record {record}: ").repeat(10);
        let key = format!("key {record}");
        let record =
            NewRecord { timestamp, key: Some(key.as_bytes()), value: Some(value.as_bytes()), headers: &[] };
        builder.push(&record).unwrap();
    }
}

const VERSIONS: [&str; 6] = ["v1", "v2", "v3", "v4", "v5", "v6"];

#[tokio::test]
async fn what_earlier_versions_have_written_is_read() {
    for version in VERSIONS {
        let dir = tempfile::tempdir().unwrap();
        copy(&golden().join(version), dir.path());
        check_logs(dir.path()).await;
        check_groups(dir.path(), version).await;
    }
}

async fn check_logs(dir: &Path) {
    let summary = inspect::check(dir, &mut |problem| panic!("{problem}")).unwrap();
    assert!(summary.replayed > 0 && summary.segments > 4, "{summary}");

    let store = open(dir);
    let topics = store.topics().load().await.unwrap();
    let [topic] = topics.as_slice() else { panic!("{topics:?}") };
    assert_eq!((topic.name.as_str(), topic.id, topic.state), ("orders", TopicId([7; 16]), TopicState::Live));
    assert_eq!(topic.logs[..2], [LogId(1), LogId(2)]);
    // Since version 3 of the state database, topics from before keep their records by this setting.
    let expected = [("retention.ms", "-1"), ("segment.bytes", "8192")];
    let expected = BTreeMap::from(expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    assert_eq!(topic.settings, expected);
    assert_eq!(store.topics().cluster_id("another").await.unwrap(), "golden-cluster");
    assert_eq!(store.topics().reserve_producer_ids(1, ProducerId(0)).await.unwrap().first, ProducerId(1000));

    let mut writer = Writer::new(&store);
    for id in [LogId(1), LogId(2)] {
        let log = store.open_log(id, settings(id));
        let bounds = log.bounds();
        assert_eq!(bounds.high_watermark, Offset(BATCHES * 2));
        assert_eq!(bounds.log_start > Offset(0), id == LogId(2), "{bounds:?}");
        for number in bounds.log_start.0 / 2..BATCHES {
            assert_eq!(read(&log, number * 2, 1).await.unwrap(), [number * 2]);
            assert_eq!(fixture::read_bytes(&log, number * 2, 1).await.unwrap(), stored(id, number));
        }
        // The producer is remembered, so its last batch is a duplicate.
        if id == LogId(1) {
            assert_eq!(writer.write(&log, batch(id, BATCHES - 1)).await, Offset((BATCHES - 1) * 2));
        }
        assert_eq!(writer.write(&log, batch(id, BATCHES)).await, Offset(BATCHES * 2));
    }
    store.close().await.unwrap();
}

/// Checks groups and offsets. Version 1 has none.
async fn check_groups(dir: &Path, version: &str) {
    let store = open(dir);
    let groups = store.groups();
    let listed = groups.list_groups(None, 10).await.unwrap();
    if version == "v1" {
        assert_eq!(listed, []);
    } else {
        let ids: Vec<_> = listed
            .iter()
            .filter(|listing| &*listing.id != "pending")
            .map(|listing| (&*listing.id, listing.kind))
            .collect();
        assert_eq!(ids, [("simple", None), ("workers", Some(GroupKind::Classic))]);
        let group = groups.load_group("workers").await.unwrap().unwrap();
        assert_eq!(group, StoredGroup { row: group_row(), members: vec![member_row()] });
        let page = groups.read_offset_page("workers", None, 10).await.unwrap();
        assert_eq!(page.rows, [offset_row(0, 40), offset_row(1, 44)]);
        let page = groups.read_offset_page("simple", None, 10).await.unwrap();
        assert_eq!(page.rows, [offset_row(1, 7)]);
    }
    groups.commit_offsets("another", vec![offset_row(0, 1)]).await.unwrap();
    assert_eq!(groups.list_groups(None, 10).await.unwrap().len(), listed.len() + 1);
    store.close().await.unwrap();
}

/// An aborted, a committed and an open transaction.
fn transaction_changes() -> [TransactionChange; 3] {
    let mut changes = [(11, Some(Outcome::Abort)), (12, Some(Outcome::Commit)), (13, None)]
        .map(|(id, outcome)| transactions::change(ProducerInstance::new(id, 0), outcome));
    changes[2].partitions = vec![offset_row(2, 0).key];
    changes[2].offsets = Some(("pending".into(), vec![offset_row(0, 9)]));
    changes
}

#[tokio::test]
async fn transactions_are_read() {
    let dir = tempfile::tempdir().unwrap();
    copy(&golden().join("v4"), dir.path());
    let store = open(dir.path());
    let groups = store.groups();
    let log = store.open_log(LogId(3), settings(LogId(3)));
    assert_eq!(groups.load_transactions("", 9).await.unwrap(), transaction_changes().map(|it| it.row));
    assert_eq!(groups.transaction_partitions("13").await.unwrap(), [offset_row(2, 0).key]);
    assert_eq!(groups.pending_offsets("pending").await.unwrap(), [offset_row(0, 9).key]);
    assert_eq!(log.bounds().last_stable, Offset(4));
    transactions::mark(&store, &log, ProducerInstance::new(13, 0), Outcome::Commit).await;
    assert_eq!(Vec::from_iter(transactions::committed(&log).await.iter().map(|it| it.base_offset.0)), [2, 4]);
    store.close().await.unwrap();
}

#[test]
fn damaged_rows_of_transactions_are_reported() {
    for (damage, expected) in [
        ("DELETE FROM transactions", "transaction_partitions has 1 rows of no open transaction"),
        ("UPDATE transactions SET is_committed = 1", "pending_offsets has 1 rows of no open transaction"),
        ("UPDATE pending_offsets SET group_number = 99", "of a missing group"),
        ("UPDATE pending_offsets SET topic_number = 99", "of a missing topic"),
        ("DELETE FROM pending_offsets", "has neither a kind nor offsets"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        copy(&golden().join("v4"), dir.path());
        rusqlite::Connection::open(dir.path().join("state.db")).unwrap().execute(damage, []).unwrap();
        let mut problems = String::new();
        inspect::check(dir.path(), &mut |problem| problems += &problem.what).unwrap();
        assert!(problems.contains(expected), "{damage}: {problems}");
    }
}

#[test]
fn a_command_for_users_does_not_rebuild_the_database() {
    let dir = tempfile::tempdir().unwrap();
    copy(&golden().join("v4"), dir.path());
    drop(ottla_storage_tools::IdleState::open(dir.path()).unwrap());
    let db = rusqlite::Connection::open(dir.path().join("state.db")).unwrap();
    assert_eq!(db.pragma_query_value(None, "user_version", |row| row.get(0)), Ok(6));
}

/// Each read gets a new start, because the first read lets the broker rebuild the index.
#[tokio::test]
async fn an_index_that_ends_with_zeros_hides_no_compacted_batch() {
    let name = "logs/1/00000000000000000000.index";
    let intact = fs::read(golden().join("sealed").join(name)).unwrap();
    let wanted = i64::from(u32::from_be_bytes(intact[..4].try_into().unwrap()));
    for kept in 2..8 {
        let dir = tempfile::tempdir().unwrap();
        let mut index = intact.clone();
        copy(&golden().join("sealed"), dir.path());
        index[kept * 8..].fill(0);
        fs::write(dir.path().join(name), index).unwrap();
        let store = open(dir.path());
        let log = store.open_log(LogId(1), LogSettings::default());
        let bytes = fixture::read_bytes(&log, wanted, 1).await.unwrap();
        assert_eq!(BatchHeader::parse(&bytes).unwrap().last_offset(), Offset(wanted), "{kept} entries");
        store.close().await.unwrap();
    }
}

fn group_row() -> GroupRow {
    GroupRow {
        id: "workers".into(),
        kind: GroupKind::Classic,
        epoch: 12,
        protocol_type: "consumer".into(),
        state: Bytes::from_static(b"the state of a group"),
        empty_since: Some(TimestampMs(1_760_000_000_000)),
    }
}

fn member_row() -> MemberRow {
    MemberRow {
        member_id: "worker-1-8d7f".into(),
        instance_id: Some("worker-1".into()),
        client_id: "worker".into(),
        client_host: "/127.0.0.1".into(),
        state: Bytes::from_static(b"the state of a member"),
    }
}

fn offset_row(partition: i32, offset: i64) -> OffsetRow {
    OffsetRow {
        key: OffsetKey { topic: TopicId([7; 16]), partition: PartitionIndex(partition) },
        topic_name: "orders".into(),
        offset: Offset(offset),
        leader_epoch: if partition == 0 { LeaderEpoch::NONE } else { LeaderEpoch(0) },
        metadata: if partition == 0 { String::new() } else { "a remark".into() },
        committed_at: TimestampMs(1_760_000_000_000 + offset),
        expires_at: (partition == 1).then_some(TimestampMs(1_770_000_000_000)),
    }
}

#[test]
fn it_is_shown_as_it_was() {
    for version in VERSIONS {
        let mut shown = Vec::new();
        inspect::dump(&golden().join(version), &mut shown).unwrap();
        let shown = String::from_utf8(shown).unwrap().replace(golden().to_str().unwrap(), "");
        let expected = fs::read_to_string(golden().join(format!("{version}.txt"))).unwrap();
        assert!(shown == expected, "{version} is shown in another way:\n{shown}");
    }
}

#[tokio::test]
#[ignore = "writes a new directory"]
async fn write_another() {
    let dir =
        PathBuf::from(env::var("OTTLA_GOLDEN").expect("OTTLA_GOLDEN names a directory that is not there"));
    fs::create_dir(&dir).unwrap();
    let store = open(&dir);
    let topic = NewTopic {
        id: TopicId([7; 16]),
        name: "orders".into(),
        partitions: 3,
        settings: BTreeMap::from([
            ("retention.ms".into(), "-1".into()),
            ("segment.bytes".into(), "8192".into()),
        ]),
        replicas: None,
    };
    store.topics().create(topic).await.unwrap();
    store.topics().cluster_id("golden-cluster").await.unwrap();
    store.topics().reserve_producer_ids(1000, ProducerId(0)).await.unwrap();
    let member = GroupChange::PutMember { group: "workers".into(), member: member_row() };
    store.groups().change_groups(vec![GroupChange::PutGroup(group_row()), member]).await.unwrap();
    store.groups().commit_offsets("workers", vec![offset_row(0, 40), offset_row(1, 44)]).await.unwrap();
    store.groups().commit_offsets("simple", vec![offset_row(1, 7)]).await.unwrap();
    let logs = [LogId(1), LogId(2)].map(|id| store.open_log(id, settings(id)));
    let mut writer = Writer::new(&store);
    let third = store.open_log(LogId(3), settings(LogId(3)));
    for change in transaction_changes() {
        let producer = change.row.producer;
        let outcome = change.row.outcome;
        writer.write(&third, transactions::batch(producer, 0)).await;
        store.groups().change_transaction(change).await.unwrap();
        if let Some(outcome) = outcome {
            transactions::mark(&store, &third, producer, outcome).await;
        }
    }
    for number in 0..BATCHES {
        // Wait until the log start has moved, so that the write-ahead log keeps an entry for it.
        while number == BATCHES - 2 && logs[1].bounds().log_start == Offset(0) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        for log in &logs {
            assert_eq!(writer.write(log, batch(log.id(), number)).await, Offset(number * 2));
        }
    }
    // This marker stays in the write-ahead log.
    writer.write(&third, transactions::batch(ProducerInstance::new(11, 0), 1)).await;
    transactions::mark(&store, &third, ProducerInstance::new(11, 0), Outcome::Abort).await;
    store.close().await.unwrap();
    fs::write(dir.join("state.db-reserve"), []).unwrap();
    let mut shown = Vec::new();
    inspect::dump(&dir, &mut shown).unwrap();
    let parent = dir.canonicalize().unwrap().parent().unwrap().to_path_buf();
    let shown = String::from_utf8(shown)
        .unwrap()
        .replace(&format!("{}/", dir.display()), &format!("/{}/", dir.file_name().unwrap().display()));
    let shown =
        shown.replace(&format!("{}:", dir.display()), &format!("/{}:", dir.file_name().unwrap().display()));
    fs::write(parent.join(format!("{}.txt", dir.file_name().unwrap().display())), shown).unwrap();
}
