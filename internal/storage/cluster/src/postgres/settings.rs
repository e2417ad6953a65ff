//! The store of the settings of brokers and groups, and statements that other stores share.

use std::collections::BTreeMap;

use async_trait::async_trait;
use ottla_storage::{
    SettingStore, SettingsOwner, StateStoreError, StoredSettings, settings_from_text, settings_to_text,
};

use super::{
    Postgres,
    brokers::hint,
    connection::{Columns, Sql, bytea, sql},
    turns::has_turn,
};

/// Raises one of the versions that the brokers watch.
pub(super) fn raise_version(name: &'static str) -> Sql {
    sql!("UPDATE counter SET value = value + 1 WHERE name = $1", name)
}

/// Returns a fact that never changes. The first call stores `proposed`.
pub(super) fn stored_fact(name: &'static str, proposed: Vec<u8>) -> Sql {
    sql!(
        "INSERT INTO fact VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET value = fact.value RETURNING value",
        name,
        proposed
    )
}

/// The names and the values of settings.
pub(super) fn to_arrays(settings: &StoredSettings) -> (Vec<Vec<u8>>, Vec<Vec<u8>>) {
    settings.iter().map(|(name, value)| (bytea(name), bytea(value))).unzip()
}

#[async_trait]
impl SettingStore for Postgres {
    async fn load_configured(&self) -> Result<Option<StoredSettings>, StateStoreError> {
        let rows = self.read(sql!("SELECT value FROM fact WHERE name = 'configured'")).await?;
        Ok(rows.first().map(|row| settings_from_text(&row.text(0))))
    }

    async fn store_configured(&self, settings: StoredSettings) -> Result<(), StateStoreError> {
        let put = sql!(
            "INSERT INTO fact VALUES ('configured', $1) ON CONFLICT (name) DO UPDATE SET value = $1",
            bytea(&settings_to_text(&settings))
        );
        self.write(vec![put]).await.map(drop)
    }

    async fn load_settings(&self) -> Result<BTreeMap<SettingsOwner, StoredSettings>, StateStoreError> {
        let rows = self.read(sql!("SELECT owner_kind, owner, names, texts FROM setting")).await?;
        let settings = rows.iter().filter_map(|row| {
            let owner = match (row.get(0), row.text(1)) {
                ("brokers", _) => SettingsOwner::AllBrokers,
                ("broker", node) if node == self.0.node_id.to_string() => SettingsOwner::ThisBroker,
                ("group", id) => SettingsOwner::Group(id),
                ("client-metrics", name) => SettingsOwner::ClientMetrics(name),
                ("configuration", node) => SettingsOwner::Configuration(node.parse().ok()?),
                _ => return None,
            };
            Some((owner, row.texts(2).into_iter().zip(row.texts(3)).collect()))
        });
        Ok(settings.collect())
    }

    async fn replace_settings(
        &self,
        owner: SettingsOwner,
        settings: StoredSettings,
        seen: u64,
    ) -> Result<bool, StateStoreError> {
        let (kind, owner) = match owner {
            SettingsOwner::AllBrokers => ("brokers", String::new()),
            SettingsOwner::ThisBroker => ("broker", self.0.node_id.to_string()),
            SettingsOwner::Group(id) => ("group", id),
            SettingsOwner::ClientMetrics(name) => ("client-metrics", name),
            SettingsOwner::Configuration(node) => ("configuration", node.to_string()),
        };
        let (names, texts) = to_arrays(&settings);
        // A refused change keeps the version. Otherwise two brokers could make each other fail for ever.
        let replace = sql!(
            concat!("WITH raised AS (UPDATE counter SET value = value + 1 WHERE name = 'settings' AND value <= $5 AND ", has_turn!(), " RETURNING value),
             removed AS (DELETE FROM setting USING raised WHERE owner_kind = $1 AND owner = $2 AND cardinality($3::bytea[]) = 0),
             stored AS (
                 INSERT INTO setting SELECT $1, $2, $3, $4 FROM raised WHERE cardinality($3) > 0
                 ON CONFLICT (owner_kind, owner) DO UPDATE SET names = excluded.names, texts = excluded.texts)
             SELECT value FROM raised"),
            kind,
            bytea(&owner),
            names,
            texts,
            i64::try_from(seen).unwrap_or(i64::MAX),
        );
        self.change_in_turn(vec![hint(), replace]).await
    }
}
