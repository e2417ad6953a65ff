//! Adds checksums to the databases of older versions.

use ottla_storage::SchemaStore;
use rustix::process::{Resource, Rlimit, setrlimit};

use super::*;

/// A database of version 6 with two topics and a megabyte of other rows.
fn older() -> Fixture {
    let fixture = Fixture::new();
    fixture.shell(include_str!("../fixture-v1.sql"));
    fixture.edit("CREATE TABLE large AS SELECT zeroblob(1 << 20)");
    fixture
}

/// The version and the number of topics of an intact database.
fn summary(path: &Path) -> (usize, usize) {
    assert_eq!(StateDb::check(path).unwrap(), []);
    let contents = ReadOnlyStateDb::open(path).unwrap().contents().unwrap();
    (contents.version, contents.topics.len())
}

fn names(fixture: &Fixture) -> String {
    let names = fs::read_dir(&fixture.dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    Vec::from_iter(BTreeSet::from_iter(names)).join(" ")
}

#[test]
fn an_interrupted_migration_begins_again() {
    let fixture = older();
    fixture.shell("PRAGMA journal_mode = DELETE; PRAGMA page_size = 1024; PRAGMA auto_vacuum = FULL; VACUUM");
    fs::set_permissions(fixture.path(), Permissions::from_mode(0o600)).unwrap();
    let before = fs::read(fixture.path()).unwrap();
    for name in ["state.db.migrating", "state.db.migrating-journal"] {
        fs::write(fixture.file(name), &before[..5000]).unwrap();
    }
    drop(fixture.open());
    assert_eq!((summary(&fixture.path()), &*names(&fixture)), ((8, 2), "state.db state.mark"));
    assert_eq!(fs::metadata(fixture.path()).unwrap().permissions().mode() & 0o777, 0o600);
    fs::write(fixture.path(), before).unwrap();
    assert!(fixture.refusal().contains("only 0 of 1 commits"));
}

#[test]
fn without_space_for_a_copy_a_later_start_migrates() {
    if let Some(dir) = in_child() {
        // SAFETY: ignoring a signal has no preconditions.
        unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
        setrlimit(Resource::Fsize, Rlimit { current: Some(500_000), maximum: Some(500_000) }).unwrap();
        let db = StateDb::open(&dir.join("state.db"), Arc::new(|fault: &str| panic!("{fault}"))).unwrap();
        run(db.create(numbered(3, 1))).unwrap();
        return;
    }
    let fixture = older();
    let output =
        again("migration::without_space_for_a_copy_a_later_start_migrates", &fixture.dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!((summary(&fixture.path()), &*names(&fixture)), ((6, 3), "state.db"));
    drop(fixture.open());
    assert_eq!(summary(&fixture.path()), (8, 3));
}

#[test]
fn a_file_that_a_shell_has_open_is_not_replaced() {
    let changes: [fn(&StateDb) -> bool; 2] = [
        |db| run(db.create_ordered(numbered(3, 2), numbered(4, 1))).is_ok(),
        |db| run(db.change_schemas(0, vec![conformance::schema(1)])).unwrap(),
    ];
    for (change, topics) in changes.into_iter().zip([4, 2]) {
        let fixture = older();
        let shell = Connection::open(fixture.path()).unwrap();
        assert!(schema::has_queues(&shell).unwrap());
        assert!(change(&fixture.open()));
        drop(shell);
        assert_eq!(summary(&fixture.path()), (6, topics));
        drop(fixture.open());
        assert_eq!(summary(&fixture.path()), (8, topics));
    }
}

#[test]
fn a_damaged_structure_gets_no_checksums() {
    let fixture = older();
    let mut bytes = fs::read(fixture.path()).unwrap();
    // The index of names then differs from the table.
    let at = bytes.windows(10).position(|it| it == b"orderslive").unwrap();
    bytes[at] ^= 1;
    fs::write(fixture.path(), &bytes).unwrap();
    let refused = fixture.try_open().unwrap_err();
    assert!(
        matches!(&refused, StateError::Damaged { what, .. } if what.contains("live_topic_names")),
        "{refused}"
    );
    assert!(fs::read(fixture.path()).unwrap() == bytes);
    assert_eq!(names(&fixture), "state.db");
}

#[test]
fn a_backup_keeps_its_version() {
    let fixture = older();
    ReadOnlyStateDb::open(&fixture.path()).unwrap().copy_to(&fixture.file("copy")).unwrap();
    assert_eq!(summary(&fixture.file("copy")), (6, 2));
}

#[test]
fn a_start_shrinks_a_file_that_is_mostly_free() {
    let fixture = Fixture::new();
    run(fixture.open().create(numbered(1, 1))).unwrap();
    fixture.edit("CREATE TABLE large AS SELECT zeroblob(17 << 20)");
    fixture.edit("DROP TABLE large");
    let size = || fs::metadata(fixture.path()).unwrap().len();
    let before = fs::read(fixture.path()).unwrap();
    assert!(size() > 17 << 20);
    run(fixture.open().create(numbered(2, 1))).unwrap();
    assert!(size() < 1 << 20);
    assert_eq!((summary(&fixture.path()).1, &*names(&fixture)), (2, "state.db state.mark"));
    fs::write(fixture.path(), before).unwrap();
    assert!(fixture.refusal().contains("commits that state.mark records"));
}
