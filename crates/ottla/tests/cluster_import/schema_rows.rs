//! An import carries the rows of the schema registry.

use std::sync::Arc;

use ottla_client::block_on;
use ottla_conformance::schema;
use ottla_storage::{SchemaChange, SchemaStore};
use ottla_storage_local::{STATE_FILE, StateDb};

use super::site::Site;
use crate::serve::process::dir;

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn an_import_carries_all_rows_and_replaces_only_those_of_an_interrupted_one() {
    let site = Site::new();
    let data = dir();
    let db = StateDb::open(&data.path().join(STATE_FILE), Arc::new(|fault: &str| panic!("{fault}"))).unwrap();
    let changes = (1..=1500).chain([1]).map(schema).chain(SchemaChange::skipping_ids(1500, None));
    assert!(block_on(db.change_schemas(0, changes.collect())).unwrap());
    db.close();
    let import = ["cluster", "import", data.path().to_str().unwrap()];
    for _ in 0..2 {
        assert!(site.run(&import, 0).contains("schema registry: 1500 schemas"));
        assert_eq!(
            site.sql("SELECT count(head) FROM registry WHERE convert_from(body, 'UTF8')::int = number"),
            "1500"
        );
        assert_eq!(
            site.sql("SELECT number FROM registry JOIN counter ON name = 'schemas' AND value = revision"),
            "11500"
        );
        site.await_no_connections();
        // The rows now look like another broker's.
        site.sql("DELETE FROM fact WHERE name = 'source_of_import'");
        assert!(site.run(&import, 4).contains("it has a schema registry"));
        site.sql("INSERT INTO fact VALUES ('import', '')");
    }
}
