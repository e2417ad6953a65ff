//! Tests the topic list, and the repair of a damaged, outdated or missing state database.

use std::{collections::BTreeMap, fs, io::IoSlice, path::Path};

use ottla_records::{
    LeaderEpoch, LogId, Offset, Outcome, PartitionIndex, ProducerId, ProducerInstance, TimestampMs, TopicId,
};
use ottla_storage::{
    Access, AclRow, Disk, FileKind, NewTopic, ORDER_TOPIC, ORDER_VIEW, OffsetKey, OffsetRow, SchemaChange,
    SchemaKey, SecurityChange, SecurityRows, Storage, TopicRow, TopicState, UserRow, gaps::SKIPPED_OFFSETS,
};
use ottla_storage_files::{
    repair_swap,
    watermark::{STATE_MARK, Watermark},
};
use ottla_storage_local::{LocalStorage, RealDisk, StateError};
use ottla_storage_state::{FoundLogs, GroupPart, ReadOnlyStateDb, Salvage, edit};
use ottla_storage_tools::{inspect, repair::Repair};
use ottla_testing_internal::{NOTHING, PowerCut, SimDisk, scratch_dir};
use tempfile::TempDir;

use crate::fixture::{
    Writer, contents, copy, copy_running, open, plain, read, settings, transactions, try_open,
};

const PAGE: usize = 4096;
const GROUPS: usize = 40;
const SCHEMA_ID: i32 = 2_000_000_000;

/// The rows that the tests compare.
#[derive(Debug, PartialEq)]
struct Rows {
    topics: Vec<TopicRow>,
    cluster_id: Option<String>,
    offsets: BTreeMap<String, Offset>,
    security: SecurityRows,
    schema: Option<String>,
}

impl Rows {
    fn in_dir(dir: &Path) -> Self {
        Self::of(&ReadOnlyStateDb::open(&dir.join("state.db")).unwrap())
    }

    fn of(db: &ReadOnlyStateDb) -> Self {
        assert_eq!(db.problems(), []);
        let contents = db.contents().unwrap();
        let mut group = String::new();
        let mut offsets = BTreeMap::new();
        db.groups::<StateError>(|part| {
            match part {
                GroupPart::Group(id, _) => group = id.into(),
                GroupPart::Offset(row) => drop(offsets.insert(group.clone(), row.offset)),
                GroupPart::Member(_) => {}
            }
            Ok(())
        })
        .unwrap();
        Self {
            topics: contents.topics.into_iter().filter(|it| it.state == TopicState::Live).collect(),
            cluster_id: contents.cluster_id,
            offsets,
            security: db.security().unwrap(),
            schema: db.schema_body(&SchemaKey::Schema(SCHEMA_ID)).unwrap_or_default(),
        }
    }

    /// The topics with only the settings that the list has.
    fn listed(&self) -> Vec<TopicRow> {
        let mut topics = self.topics.clone();
        topics.iter_mut().for_each(|it| it.settings.retain(|name, _| name.starts_with("order.")));
        topics
    }

    fn keeps_all_records(&self) -> bool {
        self.topics.iter().all(|it| it.settings.get("cleanup.policy").is_some_and(String::is_empty))
    }

    fn denies_all(&self) -> bool {
        self.security.acls.contains(&acl("*", "DENY"))
    }
}

fn topic(number: u8, name: &str, partitions: u32, (setting, value): (&str, &str)) -> NewTopic {
    let settings = BTreeMap::from([(setting.into(), value.into())]);
    NewTopic { id: TopicId([number; 16]), name: name.into(), partitions, settings, replicas: None }
}

async fn create(store: &LocalStorage, number: u8, name: &str, partitions: u32) -> TopicRow {
    store.topics().create(topic(number, name, partitions, ("retention.ms", "-1"))).await.unwrap()
}

fn acl(user: &str, permission: &str) -> AclRow {
    AclRow {
        resource_type: "TOPIC".into(),
        pattern_type: "LITERAL".into(),
        resource_name: "*".into(),
        principal: format!("User:{user}"),
        host: "*".into(),
        operation: "ALL".into(),
        permission: permission.into(),
    }
}

/// Stores topics of each kind, one record in each of the logs 1 and 2, several pages of offsets, and a schema of several pages.
async fn fill(store: &LocalStorage) {
    store.topics().cluster_id("a-cluster").await.unwrap();
    let orders = create(store, 1, "orders", 2).await;
    let deleted = create(store, 2, "deleted", 1).await;
    store.topics().add_partitions(orders.id, 4).await.unwrap();
    let (ordered, view) =
        (topic(3, "ordered", 2, (ORDER_VIEW, "view")), topic(4, "view", 1, (ORDER_TOPIC, "ordered")));
    store.topics().create_ordered(ordered, view).await.unwrap();
    for log in 1..=3 {
        Writer::new(store).write(&store.open_log(LogId(log), settings()), plain(0)).await;
    }
    store.topics().mark_deleting(deleted.id).await.unwrap();
    for number in 0..GROUPS {
        let row = OffsetRow {
            key: OffsetKey { topic: orders.id, partition: PartitionIndex(0) },
            topic_name: "orders".into(),
            offset: Offset((1 << number) - 2),
            leader_epoch: LeaderEpoch::NONE,
            metadata: "m".repeat(500),
            committed_at: TimestampMs(1),
            expires_at: None,
        };
        store.groups().commit_offsets(&format!("group-{number}"), vec![row]).await.unwrap();
    }
    let body = Some(format!("{:?}", Vec::from_iter(0..2000)));
    let schema = SchemaChange { key: SchemaKey::Schema(SCHEMA_ID), head: Some("{}".into()), body };
    assert!(store.schemas().change_schemas(0, vec![schema]).await.unwrap());
}

async fn secure(store: &LocalStorage) {
    let name = "eve".into();
    let mechanism = "SCRAM-SHA-256".into();
    let user = UserRow {
        name,
        mechanism,
        salt: vec![1],
        iterations: 4096,
        stored_key: vec![2],
        server_key: vec![3],
    };
    let changes = vec![SecurityChange::SetUser(user), SecurityChange::AddAcl(acl("eve", "ALLOW"))];
    store.security().change_security(changes).await.unwrap();
}

async fn stopped(is_secure: bool) -> (TempDir, Rows) {
    let dir = scratch_dir();
    let store = open(dir.path());
    fill(&store).await;
    if is_secure {
        secure(&store).await;
    }
    store.close().await.unwrap();
    let rows = Rows::in_dir(dir.path());
    (dir, rows)
}

/// Repairs a directory that a start refuses. Returns the report and the new rows.
fn repair(dir: &Path) -> (String, Rows) {
    let refusal = try_open(dir).unwrap_err().to_string();
    assert!(refusal.contains("ottla storage repair"), "{refusal}");
    let before = contents(dir);
    let repair = Repair::plan(dir).unwrap();
    assert!(contents(dir) == before, "the plan has changed a file");
    let report = repair.to_string();
    let kept = repair.apply().unwrap().unwrap();
    assert_eq!(fs::read_to_string(kept.join("report.txt")).unwrap().trim_end(), report);
    for name in ["state.db", "state.db-wal", "state.db-shm", "state.mark", "topics.list"] {
        assert!(fs::read(kept.join(name)).ok().as_ref() == before.get(&dir.join(name)), "{name}");
    }
    inspect::check(dir, &mut |problem| panic!("{problem}")).unwrap();
    assert!(!Repair::plan(dir).unwrap().is_needed());
    (report, Rows::in_dir(dir))
}

/// Zeroes each page in turn. Returns the report and the rows of each salvage.
fn without_each_page(dir: &Path) -> Vec<(String, Rows)> {
    let whole = fs::read(dir.join("state.db")).unwrap();
    let salvage = |at| {
        let mut bytes = whole.clone();
        bytes[at..at + PAGE].fill(0);
        fs::write(dir.join("state.db"), bytes).unwrap();
        let salvage = Salvage::read(dir, &FoundLogs::new(), TimestampMs(1)).unwrap();
        (format!("page {}: {salvage}", at / PAGE + 1), Rows::of(salvage.state()))
    };
    (0..whole.len()).step_by(PAGE).map(salvage).collect()
}

#[tokio::test]
async fn a_bad_page_loses_only_its_own_rows() {
    let (dir, before) = stopped(true).await;
    let salvaged = without_each_page(dir.path());
    assert_eq!(salvaged[0].1, before, "the first page has no rows");
    assert!(salvaged.iter().any(|(_, after)| after.offsets != before.offsets));
    for (report, after) in salvaged {
        assert_eq!((after.listed(), &after.cluster_id), (before.listed(), &before.cluster_id), "{report}");
        assert!(after.topics == before.topics || after.keeps_all_records(), "{report}");
        assert!(after.security.acls == before.security.acls || after.denies_all(), "{report}");
        assert!(
            after.security.users == before.security.users || report.contains("users may be lost"),
            "{report}"
        );
        assert!(
            after.schema == before.schema || after.schema.is_none() && report.contains("schemas"),
            "{report}"
        );
        for (group, offset) in &before.offsets {
            let is_named = report.contains(&format!("{group:?}"));
            assert!(after.offsets.get(group).map_or(is_named, |kept| kept == offset), "{group}: {report}");
        }
        if after.offsets != before.offsets {
            assert!(after.offsets.len() >= GROUPS - PAGE / 500, "{report}");
            assert_eq!(Rows { offsets: before.offsets.clone(), ..after }, before, "{report}");
        }
    }
}

#[test]
fn a_database_without_checksums_and_list_keeps_its_topics() {
    let dir = scratch_dir();
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v4"), dir.path());
    let before = Rows::in_dir(dir.path());
    for (report, after) in without_each_page(dir.path()) {
        assert_eq!(after.listed(), before.listed(), "{report}");
        assert!(after.topics == before.topics || after.keeps_all_records(), "{report}");
        assert!(after.offsets == before.offsets || report.contains("committed offsets"), "{report}");
    }
}

#[tokio::test]
async fn topics_and_records_come_back_without_the_database() {
    for (is_secure, len) in [(false, None), (true, None), (true, Some(0)), (false, Some(5000))] {
        let (dir, before) = stopped(is_secure).await;
        let path = dir.path().join("state.db");
        len.map_or_else(|| fs::remove_file(&path), |len| fs::write(&path, &fs::read(&path)?[..len])).unwrap();
        let (report, after) = repair(dir.path());
        assert_eq!((after.listed(), &after.cluster_id), (before.listed(), &before.cluster_id));
        assert!(after.keeps_all_records() && report.contains("ottla topic alter"), "{report}");
        assert_eq!(
            [after.denies_all(), report.contains("ottla acl remove"), report.contains("ottla user add")],
            [true, true, is_secure]
        );
        let mark = fs::read_to_string(dir.path().join("access.state")).ok();
        assert_eq!(mark.as_deref(), (!is_secure).then_some("open\n"));
        let store = open(dir.path());
        assert_eq!(read(&store.open_log(LogId(2), settings()), 0, 1 << 20).await.unwrap(), [0]);
        assert_eq!(create(&store, 9, "new", 1).await.logs, [LogId(9)]);
        assert!(store.schemas().schema_rows(0, 1).await.unwrap()[0].key > SchemaKey::Schema(SCHEMA_ID));
        store.close().await.unwrap();
    }
}

#[tokio::test]
async fn logs_without_a_name_get_one() {
    let (dir, _) = stopped(false).await;
    for name in ["state.db", "topics.list"] {
        fs::remove_file(dir.path().join(name)).unwrap();
    }
    let (report, after) = repair(dir.path());
    assert_eq!((&*after.topics[1].name, &*after.topics[1].logs), ("recovered-2", &[LogId(2)][..]));
    assert!(after.keeps_all_records() && after.denies_all() && report.contains("recovered-2"), "{report}");
    let store = open(dir.path());
    assert_eq!(read(&store.open_log(LogId(2), settings()), 0, 1 << 20).await.unwrap(), [0]);
    assert!(create(&store, 9, "new", 1).await.logs[0] > LogId(8));
    store.close().await.unwrap();
}

/// The partition gets a new log, and its group must not skip the first records there.
#[tokio::test]
async fn a_partition_without_its_log_begins_after_the_committed_offsets() {
    let (dir, _) = stopped(false).await;
    edit(&dir.path().join("state.db"), "DELETE FROM partitions WHERE log_id = 1").unwrap();
    fs::remove_file(dir.path().join("topics.list")).unwrap();
    Watermark::store(&RealDisk::new(false), &dir.path().join(STATE_MARK), 1 << 20).unwrap();
    let (report, after) = repair(dir.path());
    let log = after.topics.iter().find(|topic| topic.name == "orders").unwrap().logs[0];
    assert!(log != LogId(1) && report.contains("recovered-1"), "{report}");
    let store = open(dir.path());
    let offset = Writer::new(&store).write(&store.open_log(log, settings()), plain(0)).await;
    assert_eq!(offset.0, (1 << (GROUPS - 1)) - 2 + SKIPPED_OFFSETS, "{report}");
    store.close().await.unwrap();
}

/// The watermark is put back too, so only the list shows the loss.
#[tokio::test]
async fn an_outdated_database_grants_nothing_and_follows_the_list() {
    let (dir, before) = stopped(true).await;
    let old = contents(dir.path());
    let store = open(dir.path());
    store.topics().mark_all_deleting(vec![TopicId([3; 16]), TopicId([4; 16])]).await.unwrap();
    create(&store, 5, "ordered", 3).await;
    store.close().await.unwrap();
    let latest = Rows::in_dir(dir.path());
    for path in ["state.db", "state.mark"].map(|name| dir.path().join(name)) {
        fs::write(&path, &old[&path]).unwrap();
    }
    let (report, after) = repair(dir.path());
    assert_eq!((after.listed(), &after.offsets), (latest.listed(), &before.offsets));
    assert!(after.keeps_all_records() && after.denies_all() && after.security.users.is_empty(), "{report}");
}

#[tokio::test]
async fn the_commits_after_a_damaged_frame_are_kept() {
    let running = scratch_dir();
    let killed = scratch_dir();
    let store = open(running.path());
    fill(&store).await;
    secure(&store).await;
    copy_running(running.path(), killed.path());
    store.close().await.unwrap();
    let path = killed.path().join("state.db-wal");
    let mut journal = fs::read(&path).unwrap();
    // Later frames replace the page in the first one.
    journal[1000] ^= 1;
    fs::write(path, journal).unwrap();
    assert_eq!(repair(killed.path()).1, Rows::in_dir(running.path()));
}

#[tokio::test]
async fn open_transactions_without_an_id_end_as_they_were_decided() {
    let running = scratch_dir();
    let killed = scratch_dir();
    let store = open(running.path());
    create(&store, 1, "orders", 2).await;
    let [first, second] = [1, 2].map(|id| store.open_log(LogId(id), settings()));
    let mut writer = Writer::new(&store);
    // The first two have a marker in one of their partitions. The marker of the third is of its previous transaction.
    for (id, marker_epoch, is_decided) in [(1, 0, true), (2, 1, true), (1 << 60, 0, false)] {
        let batch = transactions::batch(ProducerInstance::new(id, 0), 0);
        writer.write(&first, batch.clone()).await;
        if is_decided {
            writer.write(&second, batch.clone()).await;
        }
        transactions::mark(&store, &first, ProducerInstance::new(id, marker_epoch), Outcome::Commit).await;
        if !is_decided {
            writer.write(&second, batch).await;
        }
    }
    copy_running(running.path(), killed.path());
    store.close().await.unwrap();
    for name in ["state.db", "state.db-wal"] {
        fs::remove_file(killed.path().join(name)).unwrap();
    }
    repair(killed.path());
    let store = open(killed.path());
    let rows = store.groups().load_transactions("", 9).await.unwrap();
    let decided = Vec::from_iter(rows.iter().map(|row| (row.previous.unwrap().id.0, row.outcome.unwrap())));
    assert_eq!(decided, [(1, Outcome::Commit), (1 << 60, Outcome::Abort), (2, Outcome::Commit)]);
    assert!(store.topics().reserve_producer_ids(1, ProducerId(0)).await.unwrap().first.0 > 1 << 60);
    store.close().await.unwrap();
}

#[test]
fn a_power_cut_never_leaves_the_old_journal_beside_the_new_database() {
    let root = Path::new("/data");
    let disk = SimDisk::recording(root);
    let new = repair_swap::begin(&disk, root).unwrap();
    let names = ["state.db", "state.mark", "state.db-wal"];
    for (dir, names, content) in [(root, &names[..], &b"old"[..]), (&new, &names[..2], b"newer")] {
        for name in names {
            let file = disk.open(&dir.join(name), Access::CreateNew, FileKind::Cached).unwrap();
            file.write_all_at(&[IoSlice::new(content)], 0).unwrap();
        }
    }
    repair_swap::decide(&disk, root).unwrap();
    let disk = SimDisk::recording_on(disk.image());
    let kept = repair_swap::finish(&disk, root).unwrap().unwrap();
    let record = disk.record();
    for (at, seed) in (0..record.ops().len()).flat_map(|at| (0..8).map(move |seed| (at, seed))) {
        let disk = SimDisk::from_image(PowerCut::new(&record, at, NOTHING).image(root, seed));
        repair_swap::finish(&disk, root).unwrap();
        let lengths = [root, &kept].map(|dir| names.map(|name| disk.file_len(&dir.join(name)).ok()));
        assert_eq!(lengths, [[Some(5), Some(5), None], [Some(3); 3]], "operation {at}, seed {seed}");
    }
}

#[tokio::test]
async fn a_start_writes_the_list_only_if_it_is_wrong() {
    let (dir, before) = stopped(true).await;
    let path = dir.path().join("topics.list");
    let whole = fs::read_to_string(&path).unwrap();
    open(dir.path()).close().await.unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), whole);
    for wrong in
        [String::new(), whole.replace("orders", "orderz"), whole.split_inclusive('\n').take(4).collect()]
    {
        fs::write(&path, wrong).unwrap();
        open(dir.path()).close().await.unwrap();
        let alone = scratch_dir();
        fs::copy(&path, alone.path().join("topics.list")).unwrap();
        let salvage = Salvage::read(alone.path(), &FoundLogs::new(), TimestampMs(1)).unwrap();
        assert_eq!(Rows::of(salvage.state()).listed(), before.listed());
    }
}

#[tokio::test]
async fn deleted_topics_do_not_make_the_list_grow() {
    let dir = scratch_dir();
    let store = open(dir.path());
    for number in 0..40 {
        let row = create(&store, number, "passing", 500).await;
        store.topics().mark_deleting(row.id).await.unwrap();
        store.topics().drop_deleted(row.id).await.unwrap();
        assert!(fs::metadata(dir.path().join("topics.list")).unwrap().len() < 80 << 10);
    }
    store.close().await.unwrap();
}

#[tokio::test]
async fn an_outdated_list_does_not_hide_lost_acls() {
    let (dir, _) = stopped(true).await;
    let path = dir.path().join("topics.list");
    let list = fs::read_to_string(&path).unwrap();
    let older: String = list.split_inclusive('\n').filter(|line| !line.contains(" has ")).collect();
    assert_ne!(older, list);
    fs::write(path, older).unwrap();
    fs::remove_file(dir.path().join("state.db")).unwrap();
    assert!(repair(dir.path()).1.denies_all());
}

/// A large database starts with a damaged page.
#[tokio::test]
async fn the_list_takes_additions_beside_a_bad_page() {
    let (dir, _) = stopped(false).await;
    let path = dir.path().join("state.db");
    edit(&path, "INSERT INTO meta VALUES ('filler', zeroblob(17 << 20))").unwrap();
    let select = "SELECT rootpage FROM sqlite_schema WHERE name = 'sqlite_autoindex_registry_1'";
    let page: u32 =
        rusqlite::Connection::open(&path).unwrap().query_row(select, [], |row| row.get(0)).unwrap();
    let mut bytes = fs::read(&path).unwrap();
    bytes[page as usize * PAGE - 100] ^= 1;
    fs::write(&path, bytes).unwrap();
    let store = open(dir.path());
    secure(&store).await;
    assert_eq!(store.damage().unwrap().damage[0].file, "state.db");
    store.close().await.unwrap();
    assert!(fs::read_to_string(dir.path().join("topics.list")).unwrap().contains("has acls"));
}

#[tokio::test]
async fn the_database_of_another_broker_is_refused() {
    let (dir, rows) = stopped(false).await;
    let other =
        "UPDATE meta SET value = 'other' WHERE key = 'cluster_id'; UPDATE topics SET name = 'x' || name";
    edit(&dir.path().join("state.db"), other).unwrap();
    assert!(inspect::check(dir.path(), &mut |_| {}).unwrap().refuses_start);
    assert_eq!(repair(dir.path()).1.listed(), rows.listed());
}
