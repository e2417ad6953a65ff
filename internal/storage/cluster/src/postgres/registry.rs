//! The store of the schema registry. A change locks the counter `schemas`, so revisions become visible in their order.

use std::collections::BTreeMap;

use async_trait::async_trait;
use ottla_storage::{SchemaChange, SchemaKey, SchemaRow, SchemaStore, StateStoreError};
use tokio_postgres::Row;

use super::{
    Postgres,
    connection::{Columns, bytea, column, sql},
    groups::limit,
};

#[async_trait]
impl SchemaStore for Postgres {
    async fn schema_rows(&self, after: u64, max: usize) -> Result<Vec<SchemaRow>, StateStoreError> {
        let query = sql!(
            "SELECT revision, kind, subject, number, head FROM registry WHERE revision > $1 ORDER BY revision LIMIT $2",
            i64::try_from(after).unwrap_or(i64::MAX),
            limit(max),
        );
        self.read(query).await?.iter().map(schema_row).collect()
    }

    async fn schema_body(&self, id: i32) -> Result<Option<String>, StateStoreError> {
        let query =
            sql!("SELECT body FROM registry WHERE kind = 'schema' AND subject = '' AND number = $1", id);
        Ok(self.read(query).await?.first().and_then(|row| optional_text(row, 0)))
    }

    async fn change_schemas(&self, seen: u64, changes: Vec<SchemaChange>) -> Result<bool, StateStoreError> {
        // One statement cannot write a row twice.
        let mut last = BTreeMap::new();
        last.extend(changes.iter().zip(1_i64..).map(|(change, position)| (&change.key, (position, change))));
        let last = Vec::from_iter(last.into_values());
        let change = sql!(
            "WITH raised AS (UPDATE counter SET value = value + $2 WHERE name = 'schemas' AND value = $1 RETURNING value),
             written AS (
                 INSERT INTO registry SELECT $1 + place, kind, subject, number, head, body FROM raised,
                     unnest($3::bigint[], $4::text[], $5::bytea[], $6::int[], $7::bytea[], $8::bytea[])
                     new(place, kind, subject, number, head, body)
                 ON CONFLICT (kind, subject, number) DO UPDATE
                 SET revision = excluded.revision, head = excluded.head, body = excluded.body)
             SELECT pg_notify(current_schema(), '')::text FROM raised",
            seen.cast_signed(),
            changes.len() as i64,
            column(&last, |(position, _)| *position),
            column(&last, |(_, it)| it.key.columns().0),
            column(&last, |(_, it)| bytea(it.key.columns().1)),
            column(&last, |(_, it)| it.key.columns().2),
            column(&last, |(_, it)| it.head.as_deref().map(bytea)),
            column(&last, |(_, it)| it.body.as_deref().map(bytea)),
        );
        drop(changes);
        Ok(!self.write(vec![change]).await?.is_empty())
    }
}

fn schema_row(row: &Row) -> Result<SchemaRow, StateStoreError> {
    let key = SchemaKey::from_columns(row.get(1), row.text(2), row.get(3));
    Ok(SchemaRow {
        key: key.ok_or_else(|| StateStoreError::Failed("table registry has an invalid key".into()))?,
        revision: row.get::<_, i64>(0).cast_unsigned(),
        head: optional_text(row, 4),
    })
}

fn optional_text(row: &Row, column: usize) -> Option<String> {
    row.get::<_, Option<&[u8]>>(column).map(|text| String::from_utf8_lossy(text).into())
}
