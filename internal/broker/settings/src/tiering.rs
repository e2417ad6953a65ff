//! The rules for the settings of tiered storage (KIP-405, KIP-950).

use std::time::Duration;

use ottla_storage::Tiering;

use crate::{
    error::SettingError,
    value::{Value, Values},
};

/// The setting that makes a topic tiered.
pub const TIERING_ENABLE: &str = "remote.storage.enable";
pub(crate) const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
pub(crate) const LOCAL_BYTES: &str = "local.retention.bytes";
pub(crate) const LOCAL_MS: &str = "local.retention.ms";

pub(crate) fn of(values: &impl Values) -> Option<Tiering> {
    // -2 stands for the topic's retention, which deletes the segment anyway.
    let limit = |name| u64::try_from(values.number::<i64>(name)).ok();
    values.boolean(TIERING_ENABLE).then(|| Tiering {
        local_bytes: limit(LOCAL_BYTES),
        local_age: limit(LOCAL_MS).map(Duration::from_millis),
        is_paused: values.boolean("remote.log.copy.disable"),
    })
}

/// The facts about a topic that decide whether tiering may be turned on or off.
pub(crate) struct TieringChange<'a> {
    pub was_tiered: bool,
    pub is_tiered: bool,
    pub is_compacted: bool,
    pub delete_on_disable: Option<&'a Value>,
}

impl TieringChange<'_> {
    /// A restored copy can have tiered topics but no bucket. Their other settings can still change.
    pub(crate) fn check(&self, has_bucket: bool) -> Result<(), SettingError> {
        let demand = match (self.was_tiered, self.is_tiered) {
            (false, true) if !has_bucket => "tiered storage needs a single broker that runs with --bucket",
            (_, true) if self.is_compacted => "a compacted topic cannot be tiered",
            (true, false) if has_bucket && self.delete_on_disable.is_none() => {
                "some records may be only in the bucket. Also set remote.log.delete.on.disable: false downloads them, \
                 and true deletes them"
            }
            _ => return Ok(()),
        };
        let value = self.is_tiered.to_string();
        Err(SettingError::Invalid { name: TIERING_ENABLE, value, demand: demand.into() })
    }
}
