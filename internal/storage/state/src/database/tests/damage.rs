//! Damages the database, its journal and its mark.

use std::os::unix::fs::FileExt;

use ottla_storage::{Random, SchemaStore, SeededRandom};
use ottla_sweep::sample_or_full;

use super::*;
use crate::database::pages::{self, PAGE, TRAILER};

const FILES: [&str; 4] = ["state.db", "state.db-wal", "state.db-shm", "state.mark"];
const FRAME: usize = PAGE + 24;

impl Fixture {
    /// The files that a kill would leave now.
    fn killed(&self) -> Self {
        let copy = Self::new();
        for name in FILES.into_iter().filter(|name| self.file(name).exists()) {
            fs::copy(self.file(name), copy.file(name)).unwrap();
        }
        copy
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.file(name)).unwrap()
    }

    fn write(&self, name: &str, at: usize, bytes: &[u8]) {
        fs::File::options()
            .write(true)
            .open(self.file(name))
            .unwrap()
            .write_all_at(bytes, at as u64)
            .unwrap();
    }

    fn flip(&self, name: &str, at: usize, bit: usize) {
        self.write(name, at, &[self.read(name)[at] ^ (1 << bit)]);
    }

    /// The position of the first page of a table.
    fn root_of(&self, table: &str) -> usize {
        let select = "SELECT rootpage - 1 FROM sqlite_schema WHERE name = ?1";
        let index: u32 =
            Connection::open(self.path()).unwrap().query_row(select, [table], |row| row.get(0)).unwrap();
        index as usize * PAGE
    }

    #[track_caller]
    fn check_damaged(&self, what: &str) {
        let refused = self.refusal();
        assert!(
            ["is damaged (", what, "ottla storage repair"].iter().all(|it| refused.contains(it)),
            "{refused}"
        );
    }

    /// Creates the topics in one run.
    fn create(&self, numbers: std::ops::Range<u32>) -> Arc<StateDb> {
        let db = self.open();
        for number in numbers {
            run(db.create(numbered(number, 1))).unwrap();
        }
        db
    }
}

fn scrubbed(db: &StateDb) -> Vec<String> {
    db.scrub(&|_| Ok(())).unwrap();
    db.damage().iter().map(|it| format!("{}: {}", it.file, it.what)).collect()
}

fn execute(db: &StateDb, sql: String) -> impl Future<Output = Result<(), StateStoreError>> + use<> {
    db.request(move |db| Ok(db.execute_batch(&sql)?))
}

#[test]
fn no_flipped_bit_of_the_header_or_a_trailer_passes() {
    let fixture = Fixture::new();
    drop(fixture.create(0..1));
    fs::remove_file(fixture.file("state.mark")).unwrap();
    for at in (0..100).chain(PAGE - TRAILER..PAGE) {
        for bit in 0..8 {
            fixture.flip("state.db", at, bit);
            let checked = StateDb::check(&fixture.path());
            assert!(matches!(checked, Err(StateError::Damaged { .. })), "{at}.{bit}: {checked:?}");
            if [16, 20, 63, 68].contains(&at) {
                fixture.check_damaged("wrong checksum");
            }
            fixture.flip("state.db", at, bit);
        }
    }
}

#[test]
fn a_flipped_zeroed_misplaced_or_older_page_refuses_the_start() {
    let fixture = Fixture::new();
    drop(fixture.create(0..1));
    let older = fixture.read("state.db");
    drop(fixture.create(1..2));
    let whole = fixture.read("state.db");
    for (index, page) in whole.chunks(PAGE).enumerate() {
        let at = index * PAGE;
        let mut flipped = page.to_vec();
        flipped[1000 + index] ^= 1;
        let others =
            [&flipped[..], &[0; PAGE], &whole[(at + PAGE) % whole.len()..][..PAGE], &older[at..][..PAGE]];
        for other in others.into_iter().filter(|other| *other != page) {
            fixture.write("state.db", at, other);
            fixture.check_damaged("");
        }
        fixture.write("state.db", at, page);
    }
    for len in [0, 1, 50, PAGE, whole.len() - PAGE, whole.len() - 1] {
        fs::write(fixture.path(), &whole[..len]).unwrap();
        fixture.check_damaged("");
        assert!(!ReadOnlyStateDb::is_unused(&fixture.path()));
    }
    fs::write(fixture.path(), older).unwrap();
    fixture.check_damaged("only 3 of 4 commits");
}

#[test]
fn lost_commits_of_the_journal_refuse_the_start() {
    let fixture = Fixture::new();
    let _db = fixture.create(0..3);
    let whole = fixture.read("state.db-wal");
    let check = |damage: &dyn Fn(&Fixture)| {
        let killed = fixture.killed();
        damage(&killed);
        assert!(!ReadOnlyStateDb::is_unused(&killed.path()));
        killed.check_damaged("of 5 commits");
    };
    for at in (0..60).chain((60..whole.len()).step_by(9973)).chain([whole.len() - 1]) {
        check(&|killed| killed.flip("state.db-wal", at, at % 8));
    }
    for len in [0, 32, 100, whole.len() - FRAME, whole.len() - 1] {
        check(&|killed| fs::write(killed.file("state.db-wal"), &whole[..len]).unwrap());
    }
    check(&|killed| fs::remove_file(killed.file("state.db-wal")).unwrap());
}

#[test]
fn a_journal_of_another_time_is_refused_even_without_the_mark() {
    let fixture = Fixture::new();
    drop(fixture.open());
    let [first, _, third] = [0, 1, 2].map(|number| {
        let _db = fixture.create(number..number + 1);
        fixture.killed()
    });
    for (name, bytes, what) in [
        ("state.db", first.read("state.db"), "does not match its journal"),
        ("state.db-wal", first.read("state.db-wal"), "does not match its journal"),
        ("state.db", Vec::new(), "it is empty"),
    ] {
        let mixed = third.killed();
        fs::remove_file(mixed.file("state.mark")).unwrap();
        fs::write(mixed.file(name), bytes).unwrap();
        mixed.check_damaged(what);
    }
}

#[test]
fn torn_writes_and_damaged_hints_are_harmless() {
    let fixture = Fixture::new();
    drop(fixture.open());
    let db = fixture.create(0..1);
    let mark = fixture.read("state.mark");
    let committed = fixture.read("state.db-wal").len();
    run(db.create(numbered(1, 1))).unwrap();
    let check = |topics: usize, damage: &dyn Fn(&Fixture)| {
        let killed = fixture.killed();
        damage(&killed);
        assert_eq!(StateDb::check(&killed.path()).unwrap(), []);
        let db = killed.create(9..10);
        assert_eq!((run(db.load()).unwrap().len(), scrubbed(&db)), (topics + 1, vec![]));
        assert_eq!(StateDb::read_topics(&killed.killed().path()).unwrap().len(), topics + 1);
    };
    for name in ["state.db-shm", "state.mark"] {
        check(2, &|killed| killed.flip(name, 16, 1));
        check(2, &|killed| fs::write(killed.file(name), []).unwrap());
        check(2, &|killed| fs::remove_file(killed.file(name)).unwrap());
    }
    // A power cut during a checkpoint.
    for at in [0, 2048, fixture.root_of("topics")] {
        check(2, &|killed| killed.write("state.db", at, &[7; 512]));
    }
    // A power cut during the last commit.
    for at in (committed..fixture.read("state.db-wal").len()).step_by(FRAME) {
        check(1, &|killed| {
            killed.write("state.mark", 0, &mark);
            killed.write("state.db-wal", at + 512, &[7; 512]);
        });
    }
}

#[test]
fn a_damaged_last_commit_is_noticed() {
    let fixture = Fixture::new();
    let _db = fixture.create(0..2);
    let whole = fixture.read("state.db-wal");
    let is_torn = |bytes: &[u8], last| {
        let read = |buf: &mut [u8], at| std::io::Read::read(&mut &bytes[at as usize..], buf);
        pages::Journal::read(&read, last).unwrap().has_torn_end
    };
    assert!(!is_torn(&whole, 4));
    for back in [100, FRAME - 10, FRAME + 100] {
        let mut bytes = whole.clone();
        bytes[whole.len() - back] ^= 1;
        assert!(is_torn(&bytes, 3), "{back}");
    }
}

/// The start makes two commits before it shrinks the file: one over the remains in the journal, and one for a missing table.
#[test]
fn a_start_after_a_kill_shrinks_the_file_and_keeps_count_of_its_commits() {
    let running = Fixture::new();
    let db = running.create(0..2);
    run(execute(&db, "CREATE TABLE large AS SELECT zeroblob(17 << 20)".into())).unwrap();
    run(execute(&db, "DROP TABLE large".into())).unwrap();
    drop(db);
    // A shell keeps the journal, and no thread of a broker changes the files while they are copied.
    let shell = Connection::open(running.path()).unwrap();
    assert!(schema::has_queues(&shell).unwrap());
    drop(running.create(2..3));
    assert!(running.read("state.db").len() > 17 << 20, "a file in use was replaced");
    running.edit("DROP TABLE registry");
    let fixture = running.killed();
    fixture.write("state.db-wal", fixture.read("state.db-wal").len(), &[0; FRAME]);
    fs::write(fixture.file("state.db.migrating"), "an interrupted copy").unwrap();

    let db = fixture.create(3..4);
    assert!(fixture.read("state.db").len() < 1 << 20);
    assert_eq!((scrubbed(&db), StateDb::read_topics(&fixture.path()).unwrap().len()), (vec![], 4));
}

#[test]
fn a_file_with_a_damaged_page_is_not_shrunk() {
    let fixture = Fixture::new();
    fixture.edit("CREATE TABLE large AS SELECT zeroblob(17 << 20)");
    fixture.edit("DROP TABLE large");
    fixture.flip("state.db", 2000 * PAGE + 100, 0);
    assert_eq!(fixture.open().damage()[0].what, "page 2001 has a wrong checksum");
    assert!(fixture.read("state.db").len() > 17 << 20);
}

#[test]
fn a_bad_page_fails_only_the_requests_that_need_it() {
    let fixture = Fixture::new();
    drop(fixture.open());
    let at = fixture.root_of("registry");
    let older = fixture.read("state.db")[at..][..PAGE].to_vec();
    run(fixture.open().change_schemas(0, vec![conformance::schema(1)])).unwrap();
    let whole = fixture.read("state.db")[at..][..PAGE].to_vec();
    for bad in [older, vec![0; PAGE]] {
        let fixture = fixture.killed();
        let db = fixture.open();
        fixture.write("state.db", at, &bad);
        let refused = run(db.schema_rows(0, 10)).unwrap_err();
        assert!(
            matches!(&refused, StateStoreError::Refused(why) if why.contains("ottla storage repair")),
            "{refused}"
        );
        assert_eq!(db.damage().len(), 1);
        let request = |number| {
            let db = db.clone();
            async move {
                match number {
                    1 | 4 => db.change_schemas(1, vec![conformance::schema(2)]).await.is_ok(),
                    _ => db.create(numbered(number, 1)).await.is_ok(),
                }
            }
        };
        assert_eq!(run(together(&db, (0..6).map(request))), [true, false, true, true, false, true]);
        assert_eq!(scrubbed(&db), [format!("state.db: page {} has a wrong checksum", at / PAGE + 1)]);
        fixture.write("state.db", at, &whole);
        assert_eq!((scrubbed(&db), run(db.schema_rows(0, 10)).unwrap().len()), (vec![], 1));
        db.close();
        assert_eq!((fixture.faults(), StateDb::read_topics(&fixture.path()).unwrap().len()), (vec![], 4));
    }
}

#[test]
fn reads_and_the_scrubber_verify_the_journal() {
    let fixture = Fixture::new();
    drop(fixture.open());
    let db = fixture.open();
    run(db.change_schemas(0, vec![conformance::schema(1)])).unwrap();
    let flip = || (0..2).for_each(|frame| fixture.flip("state.db-wal", frame * FRAME + 1000, 0));
    let expected = ["state.db-wal: some of its commits are damaged or missing"];
    flip();
    assert_eq!(scrubbed(&db), expected);
    assert!(matches!(run(db.schema_rows(0, 10)), Err(StateStoreError::Refused(_))));
    assert!(matches!(StateDb::check(&fixture.path()), Err(StateError::Damaged { .. })));
    flip();
    assert_eq!(scrubbed(&db), [""; 0]);
    fs::remove_file(fixture.file("state.db-wal")).unwrap();
    assert_eq!(scrubbed(&db), expected);
    fs::remove_file(fixture.path()).unwrap();
    assert_eq!(scrubbed(&db), ["state.db: it was removed or replaced", expected[0]]);
}

#[test]
fn an_outdated_page_of_a_large_file_refuses_the_start() {
    let fixture = Fixture::new();
    fixture.edit("CREATE TABLE large AS SELECT zeroblob(17 << 20)");
    let at = fixture.root_of("topics");
    let older = fixture.read("state.db");
    assert_eq!(scrubbed(&fixture.create(0..1)), [""; 0]);
    assert_eq!(StateDb::check(&fixture.path()).unwrap(), []);
    fixture.write("state.db", at, &older[at..][..PAGE]);
    let what = "some pages are older than its last commit";
    let refused = fixture.try_open().unwrap_err().to_string();
    assert!(refused.contains(what) && refused.contains("ottla storage repair"), "{refused}");
    assert_eq!(StateDb::check(&fixture.path()).unwrap()[0].what, what);
    let copied = ReadOnlyStateDb::open(&fixture.path()).unwrap().copy_to(&fixture.file("copy"));
    assert!(matches!(copied, Err(StateError::Damaged { path, .. }) if path == fixture.path()));
}

/// With a small cache, SQLite writes frames before the commit, overwrites them, and discards them at a rollback.
#[test]
fn spills_rollbacks_and_checkpoints_raise_no_alarm() {
    let fixture = Fixture::new();
    let db = fixture.open();
    let random = SeededRandom::new(1);
    run(execute(&db, "CREATE TABLE t (key INTEGER PRIMARY KEY, bytes); PRAGMA cache_size = 10".into()))
        .unwrap();
    let statement = || {
        let key = random.next_u64() % 30;
        let len = random.next_u64() % 200_000;
        let put = format!("REPLACE INTO t VALUES ({key}, zeroblob({len}))");
        match random.next_u64() % 4 {
            0 => (format!("{put}; INSERT INTO t VALUES ({key}, 0)"), false),
            1 => (format!("{put}; DELETE FROM t WHERE key = {key}"), true),
            _ => (put, true),
        }
    };
    let rounds = sample_or_full(25, 100);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for _ in 0..rounds {
                let requests = [(); 5].map(|()| statement()).map(|(sql, is_ok)| (execute(&db, sql), is_ok));
                requests.into_iter().for_each(|(answer, is_ok)| assert_eq!(run(answer).is_ok(), is_ok));
            }
        });
        while !writer.is_finished() {
            assert_eq!(scrubbed(&db), [""; 0]);
            ReadOnlyStateDb::open(&fixture.path()).unwrap();
            run(db.read(|db| Ok(db.query_row("PRAGMA quick_check", [], |_| Ok(()))?))).unwrap();
        }
    });
    assert_eq!((scrubbed(&db), StateDb::check(&fixture.killed().path()).unwrap()), (vec![], vec![]));
    ReadOnlyStateDb::open(&fixture.path()).unwrap().copy_to(&fixture.file("copy")).unwrap();
    assert_eq!(StateDb::check(&fixture.file("copy")).unwrap(), []);
}

#[test]
fn a_shell_can_read_and_make_checkpoints_but_not_write() {
    let fixture = Fixture::new();
    let db = fixture.create(0..3);
    let killed = fixture.killed();
    let count =
        Connection::open(killed.path())
            .unwrap()
            .query_row("SELECT count(*) FROM topics", [], |row| row.get(0));
    assert_eq!((count, StateDb::check(&killed.path()).unwrap()), (Ok(3), vec![]));
    killed.shell("UPDATE topics SET name = name || '!'");
    killed.check_damaged("wrong checksum");

    fixture.shell("PRAGMA wal_checkpoint(TRUNCATE)");
    assert_eq!(scrubbed(&db), [""; 0]);
    run(db.create(numbered(3, 1))).unwrap();
    assert_eq!((scrubbed(&db), StateDb::check(&fixture.path()).unwrap()), (vec![], vec![]));
}
