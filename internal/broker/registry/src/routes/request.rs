//! Reads the parts of a request: names, parameters and the body.

use std::{borrow::Cow, fmt::Display, sync::Arc};

use ottla_schema::{Format, IMPORTS_MAX, SCHEMA_BYTES_MAX};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Map, Value, value::RawValue};

use super::{Action, Caller};
use crate::{
    Error, Registry,
    contracts::{CONTRACT_BYTES_MAX, remove_empty_fields},
    error::Code,
    index::LATEST,
    parsing::invalid,
    registration::Submission,
    rows::{Reference, Schema},
};

/// The longest name of a subject or a reference.
const NAME_BYTES_MAX: usize = 1000;
/// Subjects in the default context may have this prefix.
pub(super) const DEFAULT_CONTEXT: &str = ":.:";
/// The parameters of Confluent's registry that would add something to a schema's JSON.
const WITHOUT_EFFECT: [&str; 5] = ["aliases", "associationType", "findTags", "lifecycle", "resourceType"];

pub(super) struct Request<'a> {
    pub(super) registry: &'a Arc<Registry>,
    pub(super) caller: &'a dyn Caller,
    pub(super) query: &'a str,
    pub(super) body: &'a [u8],
}

/// For a missing value, clients send nothing, null, an empty text, 0 or -1.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaBody<'a> {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    #[serde(borrow)]
    metadata: Option<&'a RawValue>,
    rule_set: Option<&'a RawValue>,
    version: Option<i32>,
    id: Option<i32>,
    guid: Option<String>,
    deleted: Option<bool>,
    schema_tags_to_add: Option<Vec<IgnoredAny>>,
    schema_tags_to_remove: Option<Vec<IgnoredAny>>,
    propagate_schema_tags: Option<bool>,
}

impl Request<'_> {
    pub(super) fn parameters(&self, name: &str) -> impl Iterator<Item = Cow<'_, str>> {
        form_urlencoded::parse(self.query.as_bytes()).filter(move |it| it.0 == name).map(|it| it.1)
    }

    /// Empty if it is missing.
    pub(super) fn parameter(&self, name: &str) -> Cow<'_, str> {
        self.parameters(name).next().unwrap_or_default()
    }

    /// Python's client writes `True`.
    pub(super) fn flag(&self, name: &str) -> bool {
        self.parameter(name).eq_ignore_ascii_case("true")
    }

    /// A warning for each parameter that has no effect on a schema's JSON.
    pub(super) fn ignored_parameters(&self) -> Vec<String> {
        let is_among =
            |name, values: &[&str]| values.iter().any(|it| self.parameter(name).eq_ignore_ascii_case(it));
        let ignored = WITHOUT_EFFECT.into_iter().filter(|name| !is_among(*name, &["", "false"]));
        let mut warnings =
            Vec::from_iter(ignored.map(|it| format!("the parameter {it} has no effect in Ottla")));
        if !is_among("format", &["", "default", "resolved", "serialized"]) {
            warnings.push("this format has no effect: Ottla has only resolved and serialized".into());
        }
        warnings
    }

    pub(super) fn check(&self, action: Action, subject: &str) -> Result<(), Error> {
        match self.caller.may(action, subject) {
            true => Ok(()),
            false => Err(Code::Denied.because(self.caller.refuse(action, subject))),
        }
    }

    /// The subject that a name stands for, if the caller may do this with it.
    pub(super) fn subject(&self, action: Action, name: &str) -> Result<String, Error> {
        let name = subject_name(name)?;
        self.check(action, name)?;
        let index = self.registry.index();
        let alias = index.settings(name).and_then(|it| subject_name(it.config.get("alias")?.as_str()?).ok());
        alias.map_or(Ok(()), |alias| self.check(action, alias))?;
        Ok(alias.unwrap_or(name).into())
    }

    pub(super) async fn submission(&self, action: Action, name: &str) -> Result<Submission, Error> {
        let subject = self.subject(action, name)?;
        let body: SchemaBody<'_> = parse(self.body)?;
        let contract = |json: Option<&RawValue>| {
            json.map(|it| small_object(it.get().as_bytes()).map(Value::from)).transpose()
        };
        let metadata = contract(body.metadata)?;
        let rule_set = contract(body.rule_set)?;
        let schema = match body.schema.filter(|text| !text.is_empty()) {
            Some(text) if text.len() > SCHEMA_BYTES_MAX => {
                return Err(invalid(&format!("it has more than {SCHEMA_BYTES_MAX} bytes")));
            }
            Some(text) => Schema {
                schema_type: format(&body.schema_type.unwrap_or_default())?,
                references: self.references(body.references.unwrap_or_default())?,
                metadata,
                rule_set,
                schema: text,
            },
            // The client gives the latest schema other metadata or rules.
            None => {
                let latest = self.registry.index().version(&subject, LATEST, false).ok();
                let latest = latest.filter(|_| metadata.is_some() || rule_set.is_some());
                let id = latest
                    .ok_or_else(|| invalid("the body needs a field \"schema\" with the schema as a string"))?
                    .id;
                Schema { metadata, rule_set, ..Schema::clone(&*self.registry.schema(id).await?) }
            }
        };
        Ok(Submission {
            normalize: self.flag("normalize")
                || self.registry.index().config(&subject, "normalize") == Some(&true.into()),
            // This grants no new right, because such a caller could set the level NONE.
            is_forced: self.flag("force") && self.caller.may(Action::Configure, &subject),
            changes_tags: body.propagate_schema_tags == Some(true)
                || [body.schema_tags_to_add, body.schema_tags_to_remove]
                    .iter()
                    .flatten()
                    .any(|it| !it.is_empty()),
            subject,
            schema,
            version: body.version.filter(|it| action == Action::Register && (*it > 0 || *it == LATEST)),
            id: body.id.filter(|it| *it > 0),
            guid: body.guid.filter(|it| !it.is_empty()).map(|it| it.parse()).transpose().map_err(invalid)?,
            is_deleted: body.deleted.unwrap_or(false),
        })
    }

    /// A reference to the latest version is stored with that version's number.
    fn references(&self, mut references: Vec<Reference>) -> Result<Vec<Reference>, Error> {
        if references.len() > IMPORTS_MAX || references.iter().any(|it| it.name.len() > NAME_BYTES_MAX) {
            return Err(invalid(&format!(
                "it may have {IMPORTS_MAX} references, with names of up to {NAME_BYTES_MAX} bytes"
            )));
        }
        for reference in &mut references {
            reference.subject = self.subject(Action::Read, &reference.subject)?;
            if reference.version == LATEST {
                let latest = self.registry.index().version(&reference.subject, LATEST, false);
                reference.version = latest.map_err(|error| invalid(&error.to_string()))?.number;
            }
        }
        Ok(references)
    }
}

pub(super) fn subject_name(name: &str) -> Result<&str, Error> {
    let name = name.strip_prefix(DEFAULT_CONTEXT).unwrap_or(name);
    if name.starts_with(":.") {
        return Err(Code::InvalidSubject
            .because(format!("the subject '{name}' names a context, but Ottla has only the default one")));
    }
    if matches!(name, "" | "." | "..") || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(Code::InvalidSubject.because(format!(
            "a subject has 1 to {NAME_BYTES_MAX} bytes without control characters, and is neither '.' nor '..'"
        )));
    }
    Ok(name)
}

pub(super) fn version_number(text: &str) -> Result<i32, Error> {
    match text.parse() {
        Ok(number @ (LATEST | 1..)) => Ok(number),
        _ if text.eq_ignore_ascii_case("latest") => Ok(LATEST),
        _ => Err(invalid_version(text)),
    }
}

pub(super) fn invalid_version(given: impl Display) -> Error {
    Code::InvalidVersion.because(format!("'{given}' is no version; write a number from 1, or latest"))
}

/// Metadata, rules or a configuration.
pub(super) fn small_object(json: &[u8]) -> Result<Map<String, Value>, Error> {
    if json.len() > CONTRACT_BYTES_MAX {
        return Err(too_large_contract());
    }
    let mut value = parse(json)?;
    remove_empty_fields(&mut value);
    match value {
        Value::Object(fields) => Ok(fields),
        _ => Err(Code::BadRequest.because("metadata, rules and a configuration must be JSON objects")),
    }
}

pub(super) fn too_large_contract() -> Error {
    Code::TooLarge
        .because(format!("metadata, rules and a configuration may each have {CONTRACT_BYTES_MAX} bytes"))
}

fn format(name: &str) -> Result<Format, Error> {
    let format = if name.is_empty() { Some(Format::Avro) } else { Format::named(&name.to_ascii_uppercase()) };
    format.ok_or_else(|| invalid("schemaType must be AVRO, PROTOBUF or JSON"))
}

fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body)).map_err(|error| {
        Code::BadRequest.because(format!("the body is not the expected JSON in UTF-8: {error}"))
    })
}
