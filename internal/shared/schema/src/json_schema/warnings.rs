//! Tells the author of a schema which of its keywords validation does not enforce.

use std::ptr;

use serde_json::Value;

use super::{draft::Draft, formats::StringFormat};
use crate::format::DIFFERENCES_MAX;

/// The keywords of draft 4 that constrain a value. Generators often repeat the target's `type` beside a `$ref`, so it is left out.
const CONSTRAINTS: &str = "additionalItems additionalProperties allOf anyOf dependencies enum exclusiveMaximum \
    exclusiveMinimum format items maxItems maxLength maxProperties maximum minItems minLength minProperties \
    minimum multipleOf not oneOf pattern patternProperties properties required uniqueItems";

#[derive(Default)]
pub(super) struct Warnings<'a>(Vec<Warning<'a>>);

struct Warning<'a> {
    text: String,
    /// One of the subschemas that it applies to.
    schema: &'a Value,
    other_places: usize,
}

impl<'a> Warnings<'a> {
    pub fn add(&mut self, schema: &'a Value, text: String) {
        if let Some(known) = self.0.iter_mut().find(|it| it.text == text) {
            known.other_places += 1;
        } else if self.0.len() < DIFFERENCES_MAX {
            self.0.push(Warning { text, schema, other_places: 0 });
        }
    }

    /// Notes a keyword that the draft lacks, or ignores beside `$ref`.
    pub fn skipped(&mut self, schema: &'a Value, keyword: &str, draft: Draft) {
        let first = Draft::first_with(keyword);
        let name = draft.name();
        if first > draft {
            let first = first.name();
            self.add(
                schema,
                format!("{keyword} is not checked, because {name} lacks it; name {first} in $schema"),
            );
        } else if first > Draft::V4 || CONSTRAINTS.split(' ').any(|it| it == keyword) {
            self.add(
                schema,
                format!("{keyword} is not checked beside $ref in {name}; move the $ref into allOf"),
            );
        }
    }

    /// Notes a keyword that the draft does not skip.
    pub fn read(&mut self, schema: &'a Value, keyword: &str, draft: Draft) {
        let text = match (keyword, &schema[keyword]) {
            ("format", Value::String(name)) if StringFormat::named(name).is_some() => {
                "format is checked only in topics with schema.validation.formats=true".into()
            }
            ("format", Value::String(name)) => format!("the format {name:.100} is never checked"),
            (
                "contentEncoding" | "contentMediaType" | "contentSchema" | "formatMinimum" | "formatMaximum",
                _,
            ) => {
                format!("{keyword} is never checked")
            }
            ("nullable", Value::Bool(true)) => {
                "nullable has no effect in JSON Schema; add null to the types".into()
            }
            ("$schema", _) if Draft::declared(schema).is_none() => {
                format!("$schema names no known draft, so the rules of {} apply", draft.name())
            }
            _ => return,
        };
        self.add(schema, text);
    }

    /// Each line begins with a place, as a `$ref` would name it.
    pub fn lines(&self, documents: &[(&str, Value)]) -> Vec<String> {
        let line = |Warning { text, schema, other_places }: &Warning<'_>| {
            let (name, path) = documents
                .iter()
                .find_map(|(name, root)| Some((*name, pointer(root, schema)?)))
                .unwrap_or_default();
            let others = if *other_places == 0 { String::new() } else { format!(" and {other_places} more") };
            format!("{name:.100}#{path:.200}{others}: {text}")
        };
        self.0.iter().map(line).collect()
    }
}

fn pointer(from: &Value, to: &Value) -> Option<String> {
    match from {
        _ if ptr::eq(from, to) => Some(String::new()),
        Value::Array(items) => {
            items.iter().enumerate().find_map(|(index, it)| Some(format!("/{index}{}", pointer(it, to)?)))
        }
        Value::Object(object) => {
            object.iter().find_map(|(key, it)| Some(format!("/{key:.100}{}", pointer(it, to)?)))
        }
        _ => None,
    }
}
