//! Chooses the schema of a cluster's tables, and keeps the clusters of one database apart.
//!
//! Advisory locks and channels belong to the whole database. So each lock's key includes the session's setting `ottla.locks`, and the
//! common channel has the schema's name. For the schema `ottla`, both are those of earlier versions.
//!
//! Old clusters are in that schema whatever the search path is. Their tables lack the fact `search_path`.

use std::{fmt, sync::Once};

use super::{
    connection::{Connection, sql},
    search_path::{DEFAULT_SCHEMA, SearchPath},
};
use crate::meta::Lost;

/// A name that needs no escapes between quotes.
#[derive(Clone)]
pub(super) struct Schema(String);

impl Schema {
    /// The first schema of the path that has a cluster, or else the first one. An old cluster stays where it is.
    pub(super) async fn choose(connection: &Connection, path: &SearchPath) -> Result<Self, Lost> {
        if path.schemas == [DEFAULT_SCHEMA] {
            return Self::new(DEFAULT_SCHEMA);
        }
        let occupied = sql!(
            "SELECT nspname::text, count(*) FILTER (WHERE relname IN ('fact', 'counter', 'life', 'pending_offset')) = 4,
                    has_schema_privilege(n.oid, 'USAGE')
             FROM pg_namespace n JOIN pg_class ON relnamespace = n.oid
             WHERE (nspname = ANY($1::text[]) OR nspname = 'ottla') AND relkind IN ('r', 'p') GROUP BY n.oid, nspname",
            path.schemas.clone()
        );
        let occupied = connection.query(&occupied).await?;
        let find = |name: &str| occupied.iter().find(|row| row.get::<_, &str>(0) == name);
        let with_cluster = path.schemas.iter().find(|name| find(name).is_some_and(|row| row.get(1)));
        let wanted = with_cluster.unwrap_or(&path.schemas[0]);
        let has_default = find(DEFAULT_SCHEMA).is_some_and(|row| row.get(1) && row.get(2));
        let is_newer = sql!("SELECT FROM ottla.fact WHERE name = 'search_path'");
        if path.was_ignored
            && has_default
            && with_cluster.is_none()
            && connection.query(&is_newer).await?.is_empty()
        {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| {
                // No condition: the cluster works as before.
                tracing::warn!(
                    "not using the schema {wanted}, because the schema ottla has a cluster from a version that ignored search_path in \
                     options. Add the parameter search_path=ottla to the URL for that cluster, or search_path={wanted} for a separate one"
                );
            });
            return Self::new(DEFAULT_SCHEMA);
        }
        if with_cluster.is_none() && find(wanted).is_some() {
            return Err(Lost(
                format!("Ottla needs a schema of its own, but {wanted} has other tables. Add search_path=ottla or another name to the URL").into(),
            ));
        }
        Self::new(wanted)
    }

    fn new(name: &str) -> Result<Self, Lost> {
        if name.len() > 63 || !name.chars().all(|it| it.is_ascii_alphanumeric() || "_-".contains(it)) {
            return Err(Lost(
                "Ottla needs a schema name of at most 63 letters, digits, _ and - in search_path".into(),
            ));
        }
        Ok(Self(name.into()))
    }

    /// The statements that put a session into this schema.
    pub(super) fn enter(&self) -> String {
        let locks = if self.0 == DEFAULT_SCHEMA {
            "0".into()
        } else {
            format!("hashtext('{self}') & 2147483647 | 1")
        };
        format!("SET search_path = \"{self}\"; SELECT set_config('ottla.locks', ({locks})::text, false)")
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Warns if the session's schema has no cluster yet, but another one has. `PGOPTIONS` may differ between two starts by accident.
pub(super) async fn warn_of_other_cluster(connection: &Connection, schema: &Schema) -> Result<(), Lost> {
    let other = sql!(
        "SELECT schemaname::text FROM pg_tables
         WHERE tablename = 'pending_offset' AND to_regclass('counter') IS NULL AND schemaname <> $1::text ORDER BY 1",
        schema.to_string()
    );
    if let Some(other) = connection.query(&other).await?.first().map(|row| row.get::<_, &str>(0)) {
        // No condition: the operator may want two clusters.
        tracing::warn!(
            "creating a separate cluster in the schema {schema}, although the schema {other} has one. To join that one, add the \
             parameter search_path={other} to the URL"
        );
    }
    Ok(())
}
