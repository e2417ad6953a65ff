//! The requirements of the store of the schema registry.

use ottla_storage::{SchemaChange, SchemaKey, SchemaRow, SchemaStore};

/// The row of a schema whose body is its id.
pub fn schema(id: i32) -> SchemaChange {
    SchemaChange { body: Some(id.to_string()), ..put(SchemaKey::Schema(id)) }
}

/// Checks an empty store.
///
/// # Panics
/// If the store violates a requirement.
pub async fn schemas(store: &dyn SchemaStore) {
    let rows = async |after, max| store.schema_rows(after, max).await.unwrap();
    let body = async |id| store.schema_body(id).await.unwrap();
    let change =
        async |seen, changes: &[SchemaChange]| store.change_schemas(seen, changes.into()).await.unwrap();
    assert!(change(0, &[]).await && !change(1, &[]).await);
    assert_eq!((rows(0, 10).await, body(1).await), (vec![], None));

    let first = [
        put(SchemaKey::Version("\u{e4}\0b".into(), 1)),
        put(SchemaKey::Version("\u{e4}\0a".into(), 1)),
        put(SchemaKey::Settings(String::new())),
        schema(0),
        schema(i32::MAX),
    ];
    assert!(change(0, &first).await);
    for outdated in [0, 4, 6, u64::MAX] {
        assert!(!change(outdated, &[schema(1)]).await);
    }
    assert_eq!(rows(0, usize::MAX).await, numbered(1, &first));
    assert_eq!(rows(1, 2).await, numbered(2, &first[1..3]));
    assert_eq!((rows(5, 10).await, rows(u64::MAX, 10).await), (vec![], vec![]));
    assert_eq!((body(0).await, body(1).await), (Some("0".into()), None));

    // A changed row moves to the end, and the last change of a key counts.
    let large = SchemaChange { body: Some(format!("\"{}\"", "x".repeat(3 << 20))), ..schema(i32::MAX) };
    let second = [schema(0), large, SchemaChange { head: None, body: None, ..schema(0) }];
    assert!(change(5, &second).await);
    assert_eq!(rows(0, 10).await, [numbered(1, &first[..3]), numbered(7, &second[1..])].concat());
    assert!(body(0).await.is_none() && body(i32::MAX).await == second[1].body);

    let many = Vec::from_iter((1..=2500).map(|version| put(SchemaKey::Version("many".into(), version))));
    assert!(change(8, &many).await);
    assert_eq!(
        rows(7 + many.len() as u64, 10).await,
        numbered(8 + many.len() as u64, &many[many.len() - 1..])
    );
}

fn put(key: SchemaKey) -> SchemaChange {
    SchemaChange { key, head: Some("{}".into()), body: None }
}

fn numbered(first: u64, changes: &[SchemaChange]) -> Vec<SchemaRow> {
    let changes = (first..).zip(changes.iter().cloned());
    changes.map(|(revision, SchemaChange { key, head, .. })| SchemaRow { key, revision, head }).collect()
}
