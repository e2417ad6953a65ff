//! Tests the state database with real files.

mod damage;
mod erasure;
mod groups;
mod migration;
mod model;
mod registry;
mod repeats;

use std::{
    collections::{BTreeSet, HashSet},
    env,
    fs::{self, Permissions},
    future::Future,
    io::{BufRead, BufReader},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use ottla_records::{LogId, ProducerId, TopicId};
use ottla_storage::{
    CreateTopicError, ManualClock, NewTopic, TopicState, TopicStore, conditions::Conditions,
};
use rusqlite::types::ToSql;
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::*;

use ottla_conformance as conformance;

/// A database in its own directory, with the faults that it reported.
struct Fixture {
    dir: TempDir,
    faults: Arc<Mutex<Vec<String>>>,
}

impl Fixture {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), faults: Arc::default() }
    }

    fn path(&self) -> PathBuf {
        self.file("state.db")
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn try_open(&self) -> Result<Arc<StateDb>, StateError> {
        let heard = self.faults.clone();
        StateDb::open(&self.path(), Arc::new(move |fault: &str| heard.lock().push(fault.to_owned())))
            .map(Arc::new)
    }

    fn open(&self) -> Arc<StateDb> {
        self.try_open().unwrap()
    }

    fn faults(&self) -> Vec<String> {
        self.faults.lock().clone()
    }

    /// Changes the closed database, and keeps its checksums right.
    fn edit(&self, sql: &str) {
        edit(&self.path(), sql).unwrap();
    }

    /// Runs statements with plain SQLite.
    fn shell(&self, sql: &str) {
        Connection::open(self.path()).unwrap().execute_batch(sql).unwrap();
    }

    /// Returns the error of opening the file. Checks that the error names the file and that the files are
    /// unchanged.
    fn refusal(&self) -> String {
        let read = || ["state.db", "state.db-wal", "state.mark"].map(|name| fs::read(self.file(name)).ok());
        let before = read();
        let refused = self.try_open().unwrap_err().to_string();
        assert!(read() == before, "a file that was refused was changed");
        assert!(refused.contains(self.path().to_str().unwrap()), "{refused}");
        let checked = StateDb::check(&self.path()).unwrap_err().to_string();
        assert_eq!(checked, refused);
        refused
    }
}

fn run<T>(test: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test)
}

/// A topic with this number as its id and name.
fn numbered(number: u32, partitions: u32) -> NewTopic {
    let mut id = [0; 16];
    id[12..].copy_from_slice(&number.to_be_bytes());
    NewTopic {
        id: TopicId(id),
        name: format!("topic-{number}"),
        partitions,
        settings: [].into(),
        replicas: None,
    }
}

fn set(db: &Connection, pragma: &str, value: impl ToSql) -> Result<(), RequestError> {
    Ok(db.pragma_update_and_check(None, pragma, value, |_| Ok(()))?)
}

/// Sends the requests while the writer is busy, so that it processes them together.
async fn together<F: Future<Output = T> + Send + 'static, T: Send + Sync + 'static>(
    db: &Arc<StateDb>,
    requests: impl IntoIterator<Item = F>,
) -> Vec<T> {
    let (go, wait) = mpsc::channel::<()>();
    let wait = Mutex::new(wait);
    let busy = db.request(move |_| {
        // Ends when the sender is dropped. If the batch is repeated, it ends at once.
        let _ = wait.lock().recv();
        Ok(())
    });
    let tasks: Vec<_> = requests.into_iter().map(tokio::spawn).collect();
    tokio::task::yield_now().await;
    drop(go);
    busy.await.unwrap();
    let mut answers = Vec::new();
    for task in tasks {
        answers.push(task.await.unwrap());
    }
    answers
}

#[test]
fn it_conforms() {
    let fixture = Fixture::new();
    let db = fixture.open();
    run(conformance::topics(&*db));
    run(conformance::settings(&*db));
    run(conformance::security(&*db));
    run(conformance::queues(&*db));
    run(conformance::transactions(&*db));
    db.close();
    // The pending records that the tests leave are only words.
    let problems = Vec::from_iter(StateDb::check(&fixture.path()).unwrap().into_iter().map(|it| it.what));
    assert_eq!(problems, ["table forwards has 2 damaged batches"]);
    assert_eq!(fixture.faults(), [""; 0]);
}

#[test]
fn a_restart_keeps_everything() {
    let fixture = Fixture::new();
    let db = fixture.open();
    let before = run(async {
        db.create(numbered(1, 3)).await.unwrap();
        db.create(numbered(2, 1)).await.unwrap();
        db.mark_deleting(numbered(2, 1).id).await.unwrap();
        db.cluster_id("the one").await.unwrap();
        db.load().await.unwrap()
    });
    assert_eq!(StateDb::read_topics(&fixture.path()).unwrap(), before);
    db.close();
    assert!(matches!(run(db.load()), Err(StateStoreError::Failed(_))), "a closed database answered");
    assert_eq!(StateDb::read_topics(&fixture.path()).unwrap(), before);
    let db = fixture.open();
    assert_eq!(run(db.load()).unwrap(), before);
    assert_eq!(run(db.cluster_id("another")).unwrap(), "the one");
    assert_eq!(run(db.create(numbered(3, 1))).unwrap().logs, [LogId(5)]);
    db.close();
}

/// The database has keys that follow from passwords.
#[test]
fn other_users_cannot_read_it() {
    let fixture = Fixture::new();
    let check = |files: &[&str]| {
        for file in files {
            let mode = fs::metadata(fixture.dir.path().join(file)).unwrap().permissions().mode();
            assert_eq!(mode & 0o007, 0, "{file}: {mode:o}");
        }
    };
    let db = fixture.open();
    check(&["state.db", "state.db-wal", "state.db-shm"]);
    ReadOnlyStateDb::open(&fixture.path()).unwrap().copy_to(&fixture.dir.path().join("copy")).unwrap();
    check(&["copy"]);
    drop(db);
    // As earlier versions created it.
    fs::set_permissions(fixture.path(), Permissions::from_mode(0o644)).unwrap();
    drop(fixture.open());
    check(&["state.db"]);
    assert_eq!(fixture.faults(), [""; 0]);
}

#[test]
fn format_1_is_read() {
    let fixture = Fixture::new();
    fixture.shell(include_str!("../fixture-v1.sql"));
    let db = fixture.open();
    let rows = run(db.load()).unwrap();
    assert_eq!(rows.len(), 2);
    assert_eq!((rows[0].name.as_str(), rows[0].state), ("orders", TopicState::Live));
    assert_eq!(rows[0].logs, [LogId(7), LogId(8)]);
    assert_eq!(rows[0].settings["retention.ms"], "-1");
    assert_eq!((rows[1].name.as_str(), rows[1].state), ("orders", TopicState::Deleting));
    assert_eq!(run(db.create(numbered(3, 1))).unwrap().logs, [LogId(9)]);
    assert_eq!(run(db.reserve_producer_ids(1, ProducerId(0))).unwrap().first.0, 3000);
    assert_eq!(run(db.cluster_id("another")).unwrap(), "T3R0bGEtZml4dHVyZS0wMQ");
    db.close();
}

/// `retention.ms` had no effect before version 3, so an upgrade must not make it delete anything.
#[test]
fn topics_from_before_version_3_keep_their_records() {
    let fixture = Fixture::new();
    let db = fixture.open();
    let hour = [("retention.ms".to_owned(), "3600000".to_owned())];
    run(async {
        db.create(numbered(1, 1)).await.unwrap();
        db.create(NewTopic { settings: hour.clone().into(), ..numbered(2, 1) }).await.unwrap();
    });
    db.close();
    fixture.edit(
        "PRAGMA user_version = 2; DROP TABLE settings; DROP TABLE users; DROP TABLE acls; DROP TABLE quotas;
         DROP TABLE transactions; DROP TABLE transaction_partitions; DROP TABLE pending_offsets",
    );
    let db = fixture.open();
    run(db.create(numbered(3, 1))).unwrap();
    db.close();
    let db = fixture.open();
    let settings: Vec<_> = run(db.load()).unwrap().into_iter().map(|row| row.settings).collect();
    let kept = [("retention.ms".to_owned(), "-1".to_owned())];
    assert_eq!(settings, [kept.into(), hour.into(), [].into()]);
    db.close();
}

#[test]
fn a_newer_format_is_refused() {
    let fixture = Fixture::new();
    fixture.open().close();
    fixture.edit("PRAGMA user_version = 99");
    let refused = fixture.refusal();
    assert!(refused.contains("format 99; this version supports up to 8"), "{refused}");
    assert!(refused.contains("start that version again"), "{refused}");
}

#[test]
fn other_files_are_refused() {
    let fixture = Fixture::new();
    fixture.shell("CREATE TABLE recipes (name TEXT)");
    assert!(fixture.refusal().contains("is not a state database of ottla"));

    let fixture = Fixture::new();
    fs::write(fixture.path(), "this is no database, but a text of some length".repeat(100)).unwrap();
    assert!(fixture.refusal().contains("is damaged"));

    let fixture = Fixture::new();
    let missing = StateDb::check(&fixture.path()).unwrap_err();
    assert!(matches!(missing, StateError::Database { .. }), "{missing}");
    assert!(!fixture.path().exists(), "the check created a file");
}

#[test]
fn damage_stops_it_for_good() {
    for (sql, what) in [
        ("DELETE FROM meta WHERE key = 'next_log_id'", "next_log_id is missing"),
        ("UPDATE meta SET value = -5 WHERE key = 'next_log_id'", "below zero"),
        ("UPDATE meta SET value = 'many' WHERE key = 'next_log_id'", "value"),
    ] {
        let fixture = Fixture::new();
        fixture.open().close();
        fixture.edit(sql);
        let db = fixture.open();
        let refused = run(db.create(numbered(1, 1)));
        assert!(matches!(refused, Err(CreateTopicError::Store(StateStoreError::Failed(_)))), "{refused:?}");
        assert!(matches!(run(db.load()), Err(StateStoreError::Failed(_))), "it answered after damage");
        db.close();
        let faults = fixture.faults();
        assert!(matches!(&faults[..], [fault] if fault.contains(what)), "{faults:?}");
        let problems = StateDb::check(&fixture.path()).unwrap();
        assert!(problems.iter().any(|problem| problem.what.contains(what)), "{problems:?}");
    }
}

#[test]
fn a_fault_met_elsewhere_stops_the_writer_too() {
    let fixture = Fixture::new();
    let db = fixture.open();
    run(db.create(numbered(1, 1))).unwrap();
    db.faults.report("a checkpoint failed");
    let refused = run(db.create(numbered(2, 1)));
    assert!(
        matches!(&refused, Err(CreateTopicError::Store(StateStoreError::Failed(why))) if &**why == "a checkpoint failed"),
        "{refused:?}"
    );
    db.close();
    assert_eq!(StateDb::read_topics(&fixture.path()).unwrap().len(), 1, "it was written after the fault");
}

#[test]
fn a_deleted_topic_goes_with_its_last_log() {
    let fixture = Fixture::new();
    let db = fixture.open();
    let logs = run(db.create(numbered(1, 3))).unwrap().logs;
    db.log_is_gone(logs[0]);
    assert_eq!(run(db.load()).unwrap()[0].logs, logs, "a live topic keeps its logs");
    run(db.mark_deleting(numbered(1, 3).id)).unwrap();
    db.log_is_gone(LogId(99));
    for gone in [1, 0] {
        db.log_is_gone(logs[gone]);
        let left = run(db.load()).unwrap().remove(0).logs;
        assert!(!left.contains(&logs[gone]) && left.contains(&logs[2]), "{left:?}");
        assert_eq!(StateDb::check(&fixture.path()).unwrap(), []);
    }
    db.log_is_gone(logs[2]);
    assert_eq!(run(db.load()).unwrap(), []);
    db.close();
    assert_eq!(fixture.faults(), [""; 0]);
}

#[test]
fn a_check_finds_what_no_constraint_forbids() {
    for (sql, what) in [
        ("UPDATE meta SET value = 2 WHERE key = 'next_log_id'", "would be assigned again"),
        ("DELETE FROM partitions WHERE partition_index = 0", "partition 0 of topic topic-1 is missing"),
        ("DELETE FROM partitions", "has no partitions"),
        ("DELETE FROM topics", "missing row of table topics"),
        ("DELETE FROM meta WHERE key = 'next_producer_id'", "next_producer_id is missing"),
    ] {
        let fixture = Fixture::new();
        let db = fixture.open();
        run(db.create(numbered(1, 3))).unwrap();
        db.close();
        assert_eq!(StateDb::check(&fixture.path()).unwrap(), []);
        fixture.edit(sql);
        let problems = StateDb::check(&fixture.path()).unwrap();
        assert!(problems.iter().any(|problem| problem.what.contains(what)), "{sql}: {problems:?}");
    }
}

#[test]
fn a_refused_request_does_not_spoil_its_neighbours() {
    let fixture = Fixture::new();
    let db = fixture.open();
    let answers = run(async {
        let same_id = NewTopic { name: "another".into(), ..numbered(1, 1) };
        let requests = [numbered(1, 1), same_id, numbered(2, 1), numbered(2, 1), numbered(3, 1)];
        let create = |topic| {
            let db = db.clone();
            async move { db.create(topic).await }
        };
        together(&db, requests.map(create)).await
    });
    let [Ok(one), Err(refused), Ok(two), Err(CreateTopicError::Exists(_)), Ok(three)] = &answers[..] else {
        panic!("{answers:?}")
    };
    assert!(matches!(refused, CreateTopicError::Store(StateStoreError::Refused(_))), "{refused}");
    let logs: Vec<_> = [one, two, three].iter().flat_map(|row| row.logs.clone()).collect();
    assert_eq!(logs, [1, 2, 3].map(LogId), "a refused request has taken log ids");
    assert_eq!(run(db.load()).unwrap(), [one.clone(), two.clone(), three.clone()]);
    db.close();
    assert_eq!(fixture.faults(), [""; 0]);
    assert_eq!(StateDb::check(&fixture.path()).unwrap(), []);
}

#[test]
fn a_full_disk_changes_nothing_and_passes() {
    let fixture = Fixture::new();
    let db = fixture.open();
    run(db.create(numbered(0, 1))).unwrap();
    let answers = run(async {
        let pages =
            db.request(|db| Ok(db.pragma_query_value(None, "page_count", |row| row.get::<_, i64>(0))?));
        let pages = pages.await.unwrap();
        db.request(move |db| set(db, "max_page_count", pages + 4)).await.unwrap();
        let create = |number| {
            let db = db.clone();
            // There is no space for every other topic.
            async move { db.create(numbered(number, if number % 2 == 0 { 5 } else { 5000 })).await }
        };
        together(&db, (1..=6).map(create)).await
    });
    let passed: Vec<bool> = answers.iter().map(Result::is_ok).collect();
    assert_eq!(passed, [false, true, false, true, false, true], "{answers:?}");
    let full = |error: &CreateTopicError| matches!(error, CreateTopicError::Store(StateStoreError::DiskFull));
    assert!(answers.iter().flat_map(|answer| answer.as_ref().err()).all(full), "{answers:?}");
    let names: Vec<_> = run(db.load()).unwrap().into_iter().map(|row| row.name).collect();
    assert_eq!(names, ["topic-0", "topic-2", "topic-4", "topic-6"]);
    run(db.request(|db| set(db, "max_page_count", 1 << 30))).unwrap();
    run(db.create(numbered(1, 5000))).expect("there is room again");
    db.close();
    assert_eq!(fixture.faults(), [""; 0]);
    assert_eq!(StateDb::check(&fixture.path()).unwrap(), []);
}

#[test]
fn on_a_full_disk_there_is_space_for_what_deletes() {
    let fixture = Fixture::new();
    // The file may grow by one page each time that space is freed.
    let pages = Arc::new(AtomicI64::new(0));
    let make_space = {
        let pages = pages.clone();
        move |purpose| purpose == Purpose::Deletion && pages.fetch_add(1, Ordering::SeqCst) > 0
    };
    let faults = Arc::new(|fault: &str| panic!("{fault}"));
    let (db, _) = StateDb::open_with(&fixture.path(), faults, Arc::new(make_space)).unwrap();
    let count = |db: &Connection| Ok(db.pragma_query_value(None, "page_count", |row| row.get::<_, i64>(0))?);
    pages.store(run(db.request(count)).unwrap(), Ordering::SeqCst);
    let grow = |number| {
        let pages = pages.clone();
        let topic = numbered(number, 500);
        move |db: &Connection| {
            set(db, "max_page_count", pages.load(Ordering::SeqCst))?;
            topics::create(db, &topic)
        }
    };
    assert!(matches!(run(db.add(grow(1))), Err(StateStoreError::DiskFull)));
    assert!(matches!(run(db.request(grow(2))), Err(StateStoreError::DiskFull)));
    assert!(run(db.delete(grow(3))).unwrap().is_some());
    let names: Vec<_> = run(db.load()).unwrap().into_iter().map(|row| row.name).collect();
    assert_eq!(names, ["topic-3"]);
    db.close();
}

#[test]
fn a_commit_hangs_after_ten_seconds() {
    let fixture = Fixture::new();
    let clock = Arc::new(ManualClock::at(0));
    let db = fixture.open();
    let pending = Arc::new(PendingWrites::new(clock.clone()));
    db.count_writes_in(pending.clone());
    let cases_after = move |seconds| {
        let conditions = Conditions::new(clock.clone());
        clock.advance(std::time::Duration::from_secs(seconds));
        pending.measure(&conditions);
        conditions.cases("disk-hangs").len()
    };
    let during = cases_after.clone();
    assert_eq!(run(db.request(move |_| Ok([9, 1].map(&during)))).unwrap(), [0, 1]);
    assert_eq!(cases_after(10), 0);
    db.close();
}

#[test]
fn a_lock_of_another_program_is_waited_out() {
    let fixture = Fixture::new();
    let db = fixture.open();
    let shell = Connection::open(fixture.path()).unwrap();
    shell.execute_batch("BEGIN IMMEDIATE").unwrap();
    let waiting = run(async {
        let waiting = tokio::spawn({
            let db = db.clone();
            async move { db.create(numbered(1, 1)).await }
        });
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        assert!(!waiting.is_finished());
        shell.execute_batch("COMMIT").unwrap();
        waiting.await.unwrap()
    });
    waiting.unwrap();

    run(db.request(|db| Ok(db.busy_timeout(std::time::Duration::ZERO)?))).unwrap();
    shell.execute_batch("BEGIN IMMEDIATE").unwrap();
    let refused = run(db.create(numbered(2, 1)));
    assert!(matches!(refused, Err(CreateTopicError::Store(StateStoreError::Refused(_)))), "{refused:?}");
    shell.execute_batch("COMMIT").unwrap();
    run(db.create(numbered(2, 1))).unwrap();
    db.close();
    assert_eq!(fixture.faults(), [""; 0]);
}

#[test]
fn a_start_says_that_another_program_holds_a_lock() {
    let fixture = Fixture::new();
    fixture.open().close();
    let shell = Connection::open(fixture.path()).unwrap();
    shell.execute_batch("BEGIN IMMEDIATE").unwrap();
    let refused = fixture.try_open().unwrap_err();
    assert!(matches!(refused, StateError::Locked { .. }), "{refused}");
    assert!(refused.to_string().contains("another program holds a lock on"), "{refused}");
    shell.execute_batch("COMMIT").unwrap();
    fixture.open().close();
}

/// A start must not make the frames of a failed deletion durable. Otherwise a power cut brings the deletion
/// back.
#[test]
fn a_failed_deletion_does_not_come_back_after_a_power_cut() {
    let fixture = Fixture::new();
    let elsewhere = Fixture::new();
    let after_cut = Fixture::new();
    let wal = |of: &Fixture| of.path().with_extension("db-wal");
    let copy = |to: &Fixture| {
        fs::copy(fixture.path(), to.path()).unwrap();
        fs::copy(wal(&fixture), wal(to)).unwrap();
    };
    let db = fixture.open();
    let row = run(db.create(numbered(1, 1))).unwrap();
    // Another program keeps SQLite's index of the -wal file alive.
    let shell = Connection::open(fixture.path()).unwrap();
    shell.query_row("SELECT count(*) FROM topics", [], |row| row.get::<_, i64>(0)).unwrap();
    db.close();

    // Commit the deletion in a copy. Its frames match the original, whose index does not include them.
    copy(&elsewhere);
    let deleting = elsewhere.open();
    run(deleting.mark_deleting(row.id)).unwrap();
    let frames = fs::read(wal(&elsewhere)).unwrap();
    assert!(frames.starts_with(&fs::read(wal(&fixture)).unwrap()));
    fs::write(wal(&fixture), frames).unwrap();
    copy(&after_cut);
    assert_eq!(StateDb::read_topics(&after_cut.path()).unwrap()[0].state, TopicState::Deleting);

    let db = fixture.open();
    copy(&after_cut);
    assert_eq!(StateDb::read_topics(&after_cut.path()).unwrap(), [row]);
    db.close();
}

#[test]
fn the_wal_file_is_written_again_from_its_beginning() {
    let fixture = Fixture::new();
    let db = fixture.open();
    let wal = fixture.path().with_extension("db-wal");
    let mut longest = 0;
    run(async {
        for number in 0..250 {
            let id = db.create(numbered(number, 2000)).await.unwrap().id;
            db.mark_deleting(id).await.unwrap();
            db.drop_deleted(id).await.unwrap();
            let len = fs::metadata(&wal).unwrap().len();
            assert!(len >= longest, "the file was cut");
            longest = len;
        }
    });
    assert!(longest < 20 << 20, "the file has grown to {longest} bytes");
    assert!(longest >= 4 << 20, "the file has only {longest} bytes, too few to see whether it is cut");
    // The header counts how often the file was restarted.
    let header = fs::read(&wal).unwrap();
    let begun = u32::from_be_bytes(header[12..16].try_into().unwrap());
    assert!(begun >= 2, "the file was restarted {begun} times");
    db.close();
    assert!(!wal.exists(), "the last connection removes the file");
    assert_eq!(StateDb::check(&fixture.path()).unwrap(), []);
}

/// Runs the test `test` again in a child process. The child finds `dir` in its environment.
fn again(test: &str, dir: &TempDir) -> Command {
    let mut child = Command::new(env::current_exe().unwrap());
    child.args([&format!("database::tests::{test}"), "--exact", "--nocapture"]).env(CHILD_DIR, dir.path());
    child
}

const CHILD_DIR: &str = "OTTLA_STATE_TEST_DIR";

/// In a child process started by [`again`]: the directory.
fn in_child() -> Option<PathBuf> {
    env::var_os(CHILD_DIR).map(PathBuf::from)
}

#[test]
fn acknowledged_topics_survive_a_kill() {
    if let Some(dir) = in_child() {
        return create_until_killed(dir);
    }
    let fixture = Fixture::new();
    let mut acknowledged = HashSet::new();
    for incarnation in 0..5 {
        let mut child =
            again("acknowledged_topics_survive_a_kill", &fixture.dir).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut fresh = 0;
        for line in lines.by_ref() {
            fresh += usize::from(note(&line.unwrap(), &mut acknowledged));
            if fresh == 100 + 37 * incarnation {
                break;
            }
        }
        assert!(fresh >= 100, "the child ended after {fresh} topics");
        child.kill().unwrap();
        child.wait().unwrap();
        // Lines printed before the kill count too. The last one may be cut off.
        for line in lines.map_while(Result::ok) {
            note(&line, &mut acknowledged);
        }
        assert_eq!(StateDb::check(&fixture.path()).unwrap(), []);
        let db = fixture.open();
        let there: HashSet<String> = run(db.load()).unwrap().into_iter().map(|row| row.name).collect();
        let lost: Vec<_> = acknowledged.difference(&there).collect();
        assert_eq!(lost, [""; 0], "incarnation {incarnation}");
        db.close();
    }
    assert_eq!(fixture.faults(), [""; 0]);
}

/// Records a topic that a line of the child acknowledges.
fn note(line: &str, acknowledged: &mut HashSet<String>) -> bool {
    let name = line.strip_prefix("created ").and_then(|rest| rest.strip_suffix('.'));
    name.is_some_and(|name| acknowledged.insert(name.to_owned()))
}

fn create_until_killed(dir: PathBuf) {
    let db =
        Arc::new(StateDb::open(&dir.join("state.db"), Arc::new(|fault: &str| panic!("{fault}"))).unwrap());
    run(async {
        let first = u32::try_from(db.load().await.unwrap().len()).unwrap();
        let mut tasks = JoinSet::new();
        // The loop is bounded, in case nothing kills the process.
        for number in first..first + 20_000 {
            let db = db.clone();
            tasks.spawn(async move { db.create(numbered(number, 3)).await.unwrap().name });
            if tasks.len() >= 16 {
                println!("created {}.", tasks.join_next().await.unwrap().unwrap());
            }
        }
    });
}

#[test]
fn a_failed_write_stops_it_for_good() {
    if let Some(dir) = in_child() {
        return write_until_it_fails(dir);
    }
    let fixture = Fixture::new();
    let output = again("a_failed_write_stops_it_for_good", &fixture.dir).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let said = String::from_utf8(output.stdout).unwrap();
    let created: BTreeSet<String> =
        said.lines().filter_map(|line| Some(line.strip_prefix("created ")?.to_owned())).collect();
    assert_eq!(created.len(), 20, "{said}");
    assert_eq!(StateDb::check(&fixture.path()).unwrap(), []);
    let db = fixture.open();
    let there: BTreeSet<String> = run(db.load()).unwrap().into_iter().map(|row| row.name).collect();
    assert_eq!(there, created);
    db.close();
}

/// Limits the file size of this process, and checks how the database reacts.
fn write_until_it_fails(dir: PathBuf) {
    let fixture = Fixture { dir: tempfile::tempdir().unwrap(), faults: Arc::default() };
    let heard = fixture.faults.clone();
    let handler = Arc::new(move |fault: &str| heard.lock().push(fault.to_owned()));
    let db = StateDb::open(&dir.join("state.db"), handler).unwrap();
    run(async {
        for number in 0..20 {
            println!("created {}", db.create(numbered(number, 1)).await.unwrap().name);
        }
        let wal = fs::metadata(dir.join("state.db-wal")).unwrap().len();
        // SAFETY: ignoring a signal has no preconditions.
        unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
        let limit = rustix::process::Rlimit { current: Some(wal), maximum: Some(wal) };
        rustix::process::setrlimit(rustix::process::Resource::Fsize, limit).unwrap();
        for number in 20..25 {
            let refused = db.create(numbered(number, 1)).await;
            assert!(
                matches!(refused, Err(CreateTopicError::Store(StateStoreError::Failed(_)))),
                "{refused:?}"
            );
        }
        assert!(matches!(db.load().await, Err(StateStoreError::Failed(_))));
    });
    db.close();
    let faults = fixture.faults();
    assert!(matches!(&faults[..], [fault] if fault.contains("disk I/O error")), "{faults:?}");
}

/// If a thread of the database panics, the broker must stop. Otherwise it would continue without its
/// database.
#[test]
fn a_panic_of_a_thread_is_a_fault() {
    for is_reader in [false, true] {
        let fixture = Fixture::new();
        let db = fixture.open();
        // Like a panic, but without a message on stderr.
        let work =
            |_: &Connection| -> Result<(), RequestError> { std::panic::resume_unwind(Box::new("injected")) };
        let answer = if is_reader { run(db.read(work)) } else { run(db.request(work)) };
        assert!(matches!(answer, Err(StateStoreError::Failed(_))), "{answer:?}");
        db.close();
        let thread = if is_reader { "state-reader" } else { "state" };
        assert_eq!(*fixture.faults.lock(), [format!("the thread {thread} has panicked: injected")]);
    }
}

/// SQLite reads the last commit of a killed broker without syncing it. Unless the start syncs it, a power cut
/// can remove topics that have records.
#[test]
#[ignore = "needs cachestat: run .ci/check-ignored"]
fn what_a_killed_broker_has_committed_is_synced_at_the_start() {
    let killed = Fixture::new();
    let fixture = Fixture::new();
    let db = killed.open();
    run(db.create(numbered(1, 1))).unwrap();
    for name in ["state.db", "state.db-wal"] {
        fs::copy(killed.dir.path().join(name), fixture.dir.path().join(name)).unwrap();
    }
    db.close();
    let wal = fs::File::open(fixture.dir.path().join("state.db-wal")).unwrap();
    // Some systems lack this call, and some directories have no page cache.
    assert!(dirty_pages(&wal).is_some_and(|pages| pages > 0), "cachestat shows no dirty pages");
    let db = fixture.open();
    assert_eq!(dirty_pages(&wal), Some(0));
    db.close();
}

/// An old disk error of the -wal file must not prevent the start, because the start writes that file again.
#[test]
fn an_old_error_of_the_wal_file_does_not_refuse_the_start() {
    let fixture = Fixture::new();
    fixture.open().close();
    let failing = |name: &'static str| {
        move |path: &Path| if path.ends_with(name) { Err(std::io::Error::other("old")) } else { Ok(()) }
    };
    open::sync_found(&fixture.path(), failing("state.db-wal")).unwrap();
    open::sync_found(&fixture.path(), failing("state.db")).unwrap_err();
}

/// After a failed sync, the last commit may exist in memory only, and a later sync does not write it.
#[test]
fn a_start_writes_again_what_a_killed_broker_has_committed() {
    let killed = Fixture::new();
    let fixture = Fixture::new();
    let db = killed.open();
    run(db.create(numbered(1, 1))).unwrap();
    for name in ["state.db", "state.db-wal"] {
        fs::copy(killed.dir.path().join(name), fixture.dir.path().join(name)).unwrap();
    }
    db.close();
    let path = fixture.dir.path().join("state.db-wal");
    let before = fs::read(&path).unwrap();
    let wal = fs::File::options().write(true).open(&path).unwrap();
    wal.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
    let db = fixture.open();
    assert_ne!(wal.metadata().unwrap().modified().unwrap(), std::time::SystemTime::UNIX_EPOCH);
    assert!(fs::read(&path).unwrap() == before);
    db.close();
}

/// How many pages of a file are not on the disk yet. `None` if the system has no `cachestat` (Linux 6.5).
#[cfg(target_os = "linux")]
fn dirty_pages(file: &fs::File) -> Option<u64> {
    use std::os::fd::AsRawFd;
    const CACHESTAT: libc::c_long = 451;
    let range = [0_u64; 2];
    let mut stat = [0_u64; 5];
    // SAFETY: both arrays have the layout that the call expects, and outlive it.
    let result =
        unsafe { libc::syscall(CACHESTAT, file.as_raw_fd(), range.as_ptr(), stat.as_mut_ptr(), 0_u32) };
    (result == 0).then_some(stat[1] + stat[2])
}

#[cfg(not(target_os = "linux"))]
fn dirty_pages(_: &fs::File) -> Option<u64> {
    None
}
