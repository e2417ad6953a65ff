//! Avro. The rules are those of Avro's Java library, which Confluent's registry calls.
//!
//! The crate `apache-avro` gives other verdicts: it ignores the aliases of types, and does not follow references to
//! named types. `compat/suites/registry/AvroPairs.java` compares our verdicts with Java's.

mod compare;
mod decode;
mod defaults;
mod encode;
mod logical;
mod parse;
mod print;
mod schema;
mod union;
mod wide_union;

pub(crate) use decode::decode;
pub(crate) use schema::Schema;

use self::{compare::Search, parse::Flaws, wide_union::WideUnions};
use crate::{
    Difference, Direction, Import, Steps, TooCostly,
    error::printable,
    format::heap,
    json::{Json, compact, node},
};

pub(crate) struct Definition {
    schema: Schema,
    wide_unions: WideUnions,
    text: String,
    canonical: Box<str>,
    /// `None` without imports.
    inlined: Option<Box<str>>,
    /// `None` without imports.
    resolved: Option<Box<str>>,
    normalized: Box<str>,
    flaws: Flaws,
}

impl Definition {
    pub fn parse(text: &str, imports: &[Import]) -> Result<Self, String> {
        let (schema, qualified, imported, flaws) =
            Schema::parse_strictly(text, imports).map_err(|it| printable(&it))?;
        let has_namespaces = schema.named.iter().any(|it| it.name.contains('.'));
        Ok(Self {
            wide_unions: WideUnions::of(&schema),
            schema,
            text: compact(&node::without_comments(text)),
            canonical: print::canonical(&qualified).into(),
            inlined: (!imported.is_empty()).then(|| print::inlined(&qualified, &imported).into()),
            resolved: (!imported.is_empty())
                .then(|| print::resolved(&qualified, &imported, has_namespaces).into()),
            normalized: print::normalized(&qualified).into(),
            flaws,
        })
    }

    pub fn check_new(&self) -> Result<(), String> {
        self.flaws.refusal.clone().map_or_else(|| defaults::check(&self.schema), Err)
    }

    pub fn warnings(&self) -> Vec<String> {
        [self.flaws.warnings.clone(), defaults::warnings(&self.schema)].concat()
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn canonical(&self) -> Vec<u8> {
        self.canonical.as_bytes().into()
    }

    pub fn inlined(&self) -> Vec<u8> {
        self.inlined.as_ref().unwrap_or(&self.canonical).as_bytes().into()
    }

    pub fn resolved(&self) -> String {
        self.resolved.as_deref().unwrap_or(&self.text).into()
    }

    pub fn has_record(&self, name: &str) -> bool {
        self.schema.root.branches().iter().any(|it| self.schema.tag(it) == name)
    }

    pub fn normalized(&self) -> String {
        self.normalized.to_string()
    }

    pub fn differences(
        &self,
        old: &Self,
        direction: Direction,
        steps: &mut Steps,
    ) -> Result<Vec<Difference>, TooCostly> {
        compare::differences(&self.schema, &old.schema, Search::Incompatible(direction), steps)
    }

    pub fn wrong_values(&self, old: &Self, steps: &mut Steps) -> Result<Vec<Difference>, TooCostly> {
        compare::differences(&self.schema, &old.schema, Search::WrongValues, steps)
    }

    pub fn risks(&self, old: &Self, steps: &mut Steps) -> Result<Vec<Difference>, TooCostly> {
        compare::differences(&self.schema, &old.schema, Search::LogicalTypes, steps)
    }

    pub fn validate(&self, payload: &[u8]) -> Result<(), String> {
        decode::validate(&self.schema, payload).map_err(|it| printable(&it.to_string()))
    }

    pub fn decode(&self, payload: &[u8], bytes_max: usize) -> Result<String, String> {
        let mut json = Json::for_payload(payload, bytes_max);
        decode(&self.schema, payload, &mut json)?;
        Ok(json.finish())
    }

    pub fn encode(&self, json: &str, _message: Option<&str>) -> Result<Vec<u8>, String> {
        self.encode_within(json, usize::MAX)
    }

    pub fn encode_within(&self, json: &str, bytes_max: usize) -> Result<Vec<u8>, String> {
        encode::encode(&self.schema, &self.wide_unions, json, bytes_max)
            .map_err(|it| printable(&it.to_string()))
    }

    pub fn memory(&self) -> usize {
        size_of::<Self>()
            + self.schema.memory()
            + self.wide_unions.memory()
            + self.text.len()
            + self.canonical.len()
            + self.inlined.as_deref().map_or(0, str::len)
            + self.resolved.as_deref().map_or(0, str::len)
            + self.normalized.len()
            + schema::strings_memory(self.flaws.refusal.as_slice())
            + schema::strings_memory(&self.flaws.warnings)
    }
}

fn put_long(output: &mut Vec<u8>, value: i64) {
    prost::encoding::encode_varint(((value << 1) ^ (value >> 63)) as u64, output);
}

fn put_bytes(output: &mut Vec<u8>, bytes: &[u8]) {
    put_long(output, bytes.len() as i64);
    output.extend(bytes);
}
