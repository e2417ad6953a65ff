//! Schemas and versions as the REST API describes them, and the parsing of a schema with its references.

use std::{collections::HashSet, fmt::Display};

use ottla_schema::{Definition, Format, Http, IMPORTS_BYTES_MAX, IMPORTS_MAX, Import, path_segment};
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

/// Another schema, which a schema uses under `name`.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    pub version: i32,
}

impl Reference {
    /// As a version, it means the subject's latest one.
    pub const LATEST: i32 = -1;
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
pub(crate) trait Versions {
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
pub(crate) fn definition(registry: &dyn Versions, schema: &Schema) -> Result<Result<Definition, String>> {
    let (mut imports, mut seen, mut bytes) = (Vec::new(), HashSet::new(), 0);
    let mut path = vec![(None, schema.references.clone().into_iter())];
    while let Some((_, unvisited)) = path.last_mut() {
        let Some(reference) = unvisited.next() else {
            imports.extend(path.pop().and_then(|(import, _)| import));
            continue;
        };
        // As in the registry, the schema decides which version a name means.
        let reference = schema.references.iter().find(|it| it.name == reference.name).unwrap_or(&reference);
        if !seen.insert(reference.clone()) {
            continue;
        }
        let Reference { name, subject, version } = reference.clone();
        let Some(found) = registry.version(&(version_path(&subject, version) + "?deleted=true"))? else {
            return Ok(Err(format!("version {version} of the subject {subject} is missing")));
        };
        bytes += found.schema.text.len() + found.schema.references.len() * size_of::<Reference>();
        if seen.len() > IMPORTS_MAX || bytes > 2 * IMPORTS_BYTES_MAX {
            return Ok(Err("its references are too many or too large".into()));
        }
        path.push((Some(Import { name, text: found.schema.text }), found.schema.references.into_iter()));
    }
    Ok(Definition::parse(schema.format, &schema.text, &imports))
}

/// Some registries write null for a missing value.
fn or_default<'a, D: Deserializer<'a>, T: Default + Deserialize<'a>>(field: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(field)?.unwrap_or_default())
}
