//! JSON Schema, drafts 4 to 2020-12. A schema that names no known draft is read as draft 7.
//!
//! A schema compiles to one graph, which serves validation and comparison. We validate without a library because
//! every step must count against a limit: a few `$ref`s can describe exponential work.
//!
//! `format`, `default` and the `content` keywords are annotations. `pattern` says which patterns are not checked.

mod compare;
mod compile;
mod node;
mod pattern;
mod resources;
mod validate;

use std::collections::BTreeMap;

use serde_json::{Value, value::RawValue};

use crate::{
    Difference, Direction, Import, Steps, TooCostly,
    json::{Json, compact},
};

/// Limits the parsed form of a record, or of a schema with its references.
const TREE_BYTES_MAX: usize = 64 << 20;

pub(crate) struct Definition {
    text: String,
    graph: node::Graph,
}

impl Definition {
    pub fn parse(text: &str, imports: &[Import]) -> Result<Self, String> {
        let mut memory = 0;
        let mut documents = vec![("", tree(text.as_bytes(), &mut memory)?)];
        // Direct references come last, and their names take precedence.
        for Import { name, text } in imports.iter().rev() {
            documents.push((
                name,
                tree(text.as_bytes(), &mut memory).map_err(|why| format!("the reference {name}: {why}"))?,
            ));
        }
        Ok(Self { graph: compile::compile(&documents)?, text: compact(text) })
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// Clients parse and print a schema before they send it, which may reorder keys and turn `1.0` into `1`.
    pub fn canonical(&self) -> Vec<u8> {
        let literal = |text: &str| match text.parse::<f64>() {
            Ok(number) if text.parse::<i128>().is_err() => number.to_string(),
            _ => text.into(),
        };
        sorted(&self.text, literal).unwrap_or_else(|_| self.text.clone()).into()
    }

    pub fn normalized(&self) -> String {
        sorted(&self.text, str::to_owned).unwrap_or_else(|_| self.text.clone())
    }

    pub fn differences(
        &self,
        old: &Self,
        direction: Direction,
        steps: &mut Steps,
    ) -> Result<Vec<Difference>, TooCostly> {
        compare::differences(&self.graph, &old.graph, direction, steps)
    }

    pub fn validate(&self, payload: &[u8]) -> Result<(), String> {
        validate::record(&self.graph, &tree(payload, &mut 0)?, payload.len())
    }

    pub fn decode(&self, payload: &[u8], bytes_max: usize) -> Result<String, String> {
        let mut json = Json::for_payload(payload, bytes_max);
        json.document(payload)?;
        Ok(json.finish())
    }

    pub fn encode(&self, json: &str, _message: Option<&str>) -> Result<Vec<u8>, String> {
        self.validate(json.as_bytes()).map(|()| compact(json).into())
    }

    pub fn memory(&self) -> usize {
        self.text.len() + self.graph.memory()
    }
}

/// Parses JSON, and adds an estimate of its tree to `memory`. The parser limits the nesting to 128.
fn tree(bytes: &[u8], memory: &mut usize) -> Result<Value, String> {
    let (mut in_string, mut is_escaped) = (false, false);
    for &byte in bytes {
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        *memory += match byte {
            _ if in_string => 1,
            b'{' => 640,
            b'[' => 128,
            b',' | b':' => 48,
            _ => 0,
        };
    }
    if *memory > TREE_BYTES_MAX {
        return Err("it has too many values".into());
    }
    serde_json::from_slice(bytes).map_err(|error| format!("it is not JSON: {error}"))
}

/// Sorts the keys of compact JSON, and unifies its escapes. `literal` spells the numbers.
fn sorted(text: &str, literal: fn(&str) -> String) -> serde_json::Result<String> {
    let mut parts = Vec::new();
    Ok(match text.bytes().next() {
        Some(b'{') => {
            for (key, value) in serde_json::from_str::<BTreeMap<String, &RawValue>>(text)? {
                parts.push(format!("{}:{}", Value::from(key), sorted(value.get(), literal)?));
            }
            format!("{{{}}}", parts.join(","))
        }
        Some(b'[') => {
            for item in serde_json::from_str::<Vec<&RawValue>>(text)? {
                parts.push(sorted(item.get(), literal)?);
            }
            format!("[{}]", parts.join(","))
        }
        Some(b'"') => serde_json::from_str::<Value>(text)?.to_string(),
        _ => literal(text),
    })
}
