//! The JSON in the rows of the store. `docs/internals/formats/state.md` describes it.

use ottla_schema::Format;
pub use ottla_schema::Reference;
use ottla_storage::{SchemaChange, SchemaKey};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Digest;

pub(crate) const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];

/// The body of a [`SchemaKey::Schema`]. The names are those of the REST API.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Schema {
    pub schema_type: Format,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
    pub schema: String,
}

/// The head of a [`SchemaKey::Schema`].
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SchemaHead {
    #[serde(flatten)]
    pub identity: Identity,
    /// The subject and the version of each reference.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<(String, i32)>,
}

/// The values by which a schema is found.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Identity {
    pub format: Format,
    pub guid: Digest,
    /// The hash of its canonical form, references, metadata and rules.
    pub fingerprint: Digest,
    /// The same after normalisation.
    pub normalized: Digest,
}

/// The head of a [`SchemaKey::Version`].
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct VersionHead {
    pub id: i32,
    /// Whether it is soft-deleted.
    pub deleted: bool,
}

/// The head of a [`SchemaKey::Settings`].
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct SettingsHead {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// As `GET /config` returns it, with `compatibilityLevel`.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub config: Map<String, Value>,
}

/// The changes that a subject or the registry takes.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// As the registry's mode, it also counts for subjects that have their own.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// Schemas come with their ids and versions, and are not checked.
    Import,
}

impl Schema {
    pub(crate) fn row(&self, id: i32, identity: Identity) -> SchemaChange {
        let references = self.references.iter().map(|it| (it.subject.clone(), it.version)).collect();
        let head = Some(to_json(&SchemaHead { identity, references }));
        SchemaChange { key: SchemaKey::Schema(id), head, body: Some(to_json(self)) }
    }
}

impl VersionHead {
    pub(crate) fn row(self, subject: &str, version: i32) -> SchemaChange {
        SchemaChange {
            key: SchemaKey::Version(subject.into(), version),
            head: Some(to_json(&self)),
            body: None,
        }
    }
}

impl SettingsHead {
    pub(crate) fn row(&self, subject: &str) -> SchemaChange {
        let head = (*self != Self::default()).then(|| to_json(self));
        SchemaChange { key: SchemaKey::Settings(subject.into()), head, body: None }
    }
}

pub(crate) fn removal(key: SchemaKey) -> SchemaChange {
    SchemaChange { key, head: None, body: None }
}

pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the keys of all maps are strings")
}
