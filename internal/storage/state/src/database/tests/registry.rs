//! The table of the schema registry.

use ottla_conformance::schema;
use ottla_storage::{SCHEMA_IDS_SKIPPED, SchemaKey, SchemaStore};

use super::*;
use crate::database::adoption::AdoptingDb;

#[test]
fn a_start_adds_the_table() {
    let fixture = Fixture::new();
    fixture.open().close();
    fixture.edit("DROP TABLE registry");
    assert_eq!(StateDb::check(&fixture.path()).unwrap(), []);
    assert!(run(fixture.open().change_schemas(0, Vec::new())).unwrap());
    run(conformance::schemas(&*fixture.open()));
    assert_eq!(StateDb::check(&fixture.path()).unwrap(), []);
}

#[test]
fn the_check_finds_damaged_rows() {
    for damage in ["head = '{'", "body = '{'", "body = NULL", "kind = 'other'"] {
        let fixture = Fixture::new();
        run(fixture.open().change_schemas(0, vec![schema(1)])).unwrap();
        fixture.edit(&format!("UPDATE registry SET {damage}"));
        let problems = StateDb::check(&fixture.path()).unwrap();
        assert!(matches!(&problems[..], [it] if it.what.contains("registry") && !it.is_unused), "{damage}");
    }
}

#[test]
fn a_copy_gets_the_schemas_after_its_snapshot_and_skips_ids() {
    for (later, last) in [(2, 2 + SCHEMA_IDS_SKIPPED), (i32::MAX, i32::MAX)] {
        let original = Fixture::new();
        let copy = Fixture::new();
        let db = original.open();
        let read = || ReadOnlyStateDb::open(&original.path()).unwrap();
        run(db.change_schemas(0, vec![schema(1)])).unwrap();
        read().copy_to(&copy.path()).unwrap();
        run(db.change_schemas(1, vec![schema(later)])).unwrap();
        AdoptingDb::of_copy(copy.path()).unwrap().complete_registry(read(), None).unwrap();
        let db = copy.open();
        assert_eq!(run(db.schema_body(later)).unwrap(), schema(later).body);
        assert_eq!(run(db.schema_rows(0, 10)).unwrap().pop().unwrap().key, SchemaKey::Schema(last));
    }
}

#[test]
fn a_copy_without_schemas_skips_ids_and_keeps_its_version() {
    let restores =
        [None, Some(1_800_000_000_000), Some(1_800_000_060_000)].map(|it| it.map(ottla_records::TimestampMs));
    for (restored_at, last) in restores.into_iter().zip([SCHEMA_IDS_SKIPPED, 33_600_000, 33_615_000]) {
        let original = Fixture::new();
        let copy = Fixture::new();
        original.shell(include_str!("../fixture-v1.sql"));
        original.edit("DROP TABLE registry");
        let read = || ReadOnlyStateDb::open(&original.path()).unwrap();
        read().copy_to(&copy.path()).unwrap();
        AdoptingDb::of_copy(copy.path()).unwrap().complete_registry(read(), restored_at).unwrap();
        assert_eq!(ReadOnlyStateDb::open(&copy.path()).unwrap().contents().unwrap().version, 6);
        assert_eq!(run(copy.open().schema_rows(0, 10)).unwrap().pop().unwrap().key, SchemaKey::Schema(last));
    }
}
