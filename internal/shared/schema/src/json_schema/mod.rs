//! JSON Schema, drafts 4 to 2020-12. A schema that names no known draft is read as draft 7, unless it has later keywords.
//!
//! A schema compiles to one graph, which serves validation and comparison. We validate without a library because
//! every step must count against a limit: a few `$ref`s can describe exponential work.
//!
//! `format` is checked on request. `warnings` reports the keywords that are not checked.

mod alphabet;
mod backtrack;
mod compare;
mod compile;
mod draft;
mod formats;
mod instance;
mod node;
mod pattern;
mod resources;
mod tags;
mod validate;
mod warnings;

use std::collections::BTreeMap;

use serde_json::{Value, value::RawValue};

use self::compare::Policy;
use crate::{
    Difference, Direction, Import, Steps, TooCostly,
    format::DIFFERENCES_MAX,
    json::{Json, compact, mark_strings},
};

/// Limits the parsed form of a record, or of a schema with its references.
const TREE_BYTES_MAX: usize = 64 << 20;
/// The bytes that an object, an array and a separator add to the tree of a schema, and to that of a record.
const SCHEMA_COSTS: [usize; 3] = [640, 128, 48];
const RECORD_COSTS: [usize; 3] = [40, 40, 24];

pub(crate) struct Definition {
    text: String,
    title: Option<String>,
    graph: node::Graph,
    tables: tags::Tables,
    backtracks: bool,
    /// Why the schema is invalid in the draft that its keywords imply.
    flaw: Option<String>,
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
        let title = documents[0].1["title"].as_str().map(String::from);
        let (graph, flaw) = match compile::compile(&documents, true) {
            Ok(graph) => (graph, None),
            // A registry may have stored schemas that are valid only as draft 7.
            Err(flaw) => (compile::compile(&documents, false)?, Some(flaw)),
        };
        let backtracks = graph.patterns.iter().any(pattern::Pattern::backtracks);
        let tables = tags::Tables::of(&graph);
        Ok(Self { title, graph, tables, backtracks, flaw, text: compact(text) })
    }

    pub fn check_new(&self) -> Result<(), String> {
        let Some(flaw) = &self.flaw else { return Ok(()) };
        Err(format!("{flaw}; correct that, or name draft-07 in $schema"))
    }

    pub fn warnings(&self) -> Vec<String> {
        self.graph.warnings.clone()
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

    pub fn has_record(&self, name: &str) -> bool {
        self.title.as_deref() == Some(name)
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
        compare::differences(&self.graph, &old.graph, direction, Policy::Strict, steps)
    }

    pub fn lenient_differences(
        &self,
        old: &Self,
        direction: Direction,
        steps: &mut Steps,
    ) -> Result<Vec<Difference>, TooCostly> {
        compare::differences(&self.graph, &old.graph, direction, Policy::Lenient, steps)
    }

    /// The changes that count as compatible, although a reader that validates may refuse a record.
    pub fn risks(&self, old: &Self, steps: &mut Steps) -> Result<Vec<Difference>, TooCostly> {
        let mut compare =
            |direction, policy| compare::differences(&self.graph, &old.graph, direction, policy, steps);
        let mut found = Vec::new();
        if self.graph.has_hazards() || !self.graph.formats.is_empty() {
            found = compare(Direction::Backward, Policy::WithFormats)?;
        }
        if !found.is_empty() {
            let incompatible = compare(Direction::Backward, Policy::Strict)?;
            found.retain(|it| !incompatible.contains(it));
        }
        // Under the level FORWARD, only such a change passes.
        if old.graph.has_hazards() && compare(Direction::Forward, Policy::Strict)?.is_empty() {
            found.extend(compare(Direction::Forward, Policy::Cautious)?);
        }
        found.truncate(DIFFERENCES_MAX);
        Ok(found)
    }

    pub fn validate(&self, payload: &[u8]) -> Result<(), String> {
        self.check_payload(payload, false)
    }

    pub fn validate_with_formats(&self, payload: &[u8]) -> Result<(), String> {
        self.check_payload(payload, true)
    }

    fn check_payload(&self, payload: &[u8], checks_formats: bool) -> Result<(), String> {
        count_tree(payload, RECORD_COSTS, &mut 0)?;
        let mended;
        let value = match serde_json::from_slice(payload) {
            Ok(value) => value,
            Err(_) => {
                mended = without_lone_surrogates(payload);
                serde_json::from_slice(&mended).map_err(not_json)?
            }
        };
        validate::record(&self.graph, &self.tables, &value, payload.len(), checks_formats)
    }

    pub fn decode(&self, payload: &[u8], bytes_max: usize) -> Result<String, String> {
        let mut json = Json::for_payload(payload, bytes_max);
        json.document(payload)?;
        Ok(json.finish())
    }

    pub fn encode(&self, json: &str, _message: Option<&str>) -> Result<Vec<u8>, String> {
        self.validate(json.as_bytes()).map(|()| compact(json).into())
    }

    pub fn pattern_memory(&self, payload_bytes: usize) -> usize {
        if self.backtracks { backtrack::Program::search_memory(payload_bytes) } else { 0 }
    }

    pub fn memory(&self) -> usize {
        self.title.as_ref().map_or(0, String::len)
            + self.text.len()
            + self.graph.memory()
            + self.tables.memory()
    }
}

/// Parses JSON, and adds an estimate of its tree to `memory`. The parser limits the nesting to 128.
fn tree(bytes: &[u8], memory: &mut usize) -> Result<Value, String> {
    count_tree(bytes, SCHEMA_COSTS, memory)?;
    serde_json::from_slice(bytes).map_err(not_json)
}

fn not_json(error: serde_json::Error) -> String {
    format!("it is not JSON: {error}")
}

fn count_tree(
    bytes: &[u8],
    [object, array, separator]: [usize; 3],
    memory: &mut usize,
) -> Result<(), String> {
    for (byte, in_string) in mark_strings(bytes.iter().copied()) {
        *memory += match byte {
            _ if in_string => 1,
            b'{' => object,
            b'[' => array,
            b',' | b':' => separator,
            _ => 0,
        };
    }
    if *memory > TREE_BYTES_MAX {
        return Err(format!(
            "it has too many values: their parsed form may take {} MiB",
            TREE_BYTES_MAX >> 20
        ));
    }
    Ok(())
}

/// JavaScript writes half of a surrogate pair if a program has cut an emoji. JSON allows that, but a Rust string does not.
fn without_lone_surrogates(json: &[u8]) -> Vec<u8> {
    let unit = |at: usize| {
        u16::from_str_radix(str::from_utf8(json.get(at..at + 6)?.strip_prefix(br"\u")?).ok()?, 16).ok()
    };
    let mut mended = json.to_vec();
    let mut at = 0;
    while at < json.len() {
        at += match (unit(at), unit(at + 6)) {
            (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => 12,
            (Some(0xd800..0xe000), _) => {
                mended[at..at + 6].copy_from_slice(br"\ufffd");
                6
            }
            _ => 1 + usize::from(json[at] == b'\\'),
        };
    }
    mended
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
