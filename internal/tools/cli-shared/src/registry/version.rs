//! Schemas and versions as the REST API describes them, and the parsing of a schema with its references.

use std::fmt::Display;

use ottla_schema::{Definition, Format, Http, Import, Reference, ReferenceWalk, path_segment};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::BrokerRegistry;
use crate::failure::{Failure, Result};

/// Everything that an id stands for.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Schema {
    #[serde(rename = "schemaType", default, deserialize_with = "or_default")]
    pub format: Format,
    #[serde(rename = "schema")]
    pub text: String,
    #[serde(default, deserialize_with = "or_default")]
    pub references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
}

/// A version of a subject.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Version {
    pub subject: String,
    #[serde(rename = "version")]
    pub number: i32,
    pub id: i32,
    pub guid: Option<String>,
    #[serde(rename = "deleted", default, deserialize_with = "or_default")]
    pub is_deleted: bool,
    #[serde(flatten)]
    pub schema: Schema,
}

/// The path of a version, which is a number or `latest`.
pub fn version_path(subject: &str, version: impl Display) -> String {
    format!("/subjects/{}/versions/{version}", path_segment(subject))
}

/// A registry of either kind.
pub trait Versions {
    fn version(&self, target: &str) -> Result<Option<Version>>;
}

impl Versions for BrokerRegistry {
    fn version(&self, target: &str) -> Result<Option<Version>> {
        Ok(self.find(target)?)
    }
}

impl Versions for Http {
    fn version(&self, target: &str) -> Result<Option<Version>> {
        self.get(target).map_err(Failure::other)
    }
}

/// Fetches the references of a schema, and parses it. The inner error says why the schema is unusable.
pub fn definition(registry: &dyn Versions, schema: &Schema) -> Result<Result<Definition, String>> {
    let mut walk = ReferenceWalk::new(&schema.references);
    while let Some(Reference { name, subject, version }) = walk.next_missing() {
        let Some(found) = registry.version(&(version_path(&subject, version) + "?deleted=true"))? else {
            return Ok(Err(format!("version {version} of the subject {subject} is missing")));
        };
        if let Err(why) =
            walk.enter(found.id, Import { name, text: found.schema.text }, found.schema.references)
        {
            return Ok(Err(why));
        }
    }
    Ok(Definition::parse(schema.format, &schema.text, &walk.finish()))
}

/// Some registries write null for a missing value.
fn or_default<'a, D: Deserializer<'a>, T: Default + Deserialize<'a>>(field: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(field)?.unwrap_or_default())
}
