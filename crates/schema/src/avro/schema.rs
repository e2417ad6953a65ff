//! Parses the parts of an Avro schema that decoding needs. The registry has validated the rest.
//!
//! The recursion follows the JSON, which `serde_json` limits to 128 levels.

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;

use super::logical::Logical;
use crate::{error::Invalid, full_name};

pub(crate) struct Schema {
    pub(super) root: Type,
    pub(super) named: Vec<Type>,
}

pub(super) enum Type {
    Null,
    Boolean,
    Int(Logical),
    Long(Logical),
    Float,
    Double,
    Bytes(Logical),
    String,
    Fixed(u64, Logical),
    Enum(Vec<String>),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    Record(Vec<(String, Type)>),
    /// An index into [`Schema::named`].
    Named(usize),
}

impl Schema {
    pub fn parse(root: &str, references: &[String]) -> Result<Self, Invalid> {
        let mut parser = Parser::default();
        let root = parser.document(root)?;
        for reference in references {
            parser.document(reference)?;
        }
        Ok(Self { root, named: parser.finish()? })
    }
}

/// A name gets its index when it is first seen, so the order of the references does not matter.
#[derive(Default)]
struct Parser {
    indexes: BTreeMap<String, usize>,
    definitions: HashMap<usize, Type>,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<Type, Invalid> {
        let value =
            serde_json::from_str(text).map_err(|error| format!("its JSON cannot be read: {error}"))?;
        self.parse(&value, "")
    }

    fn parse(&mut self, schema: &Value, namespace: &str) -> Result<Type, Invalid> {
        if let Value::Array(branches) = schema {
            return branches
                .iter()
                .map(|it| self.parse(it, namespace))
                .collect::<Result<_, _>>()
                .map(Type::Union);
        }
        Ok(match schema.as_str().or(schema["type"].as_str()).ok_or("a type is missing")? {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" => Type::Int(Logical::of(schema)),
            "long" => Type::Long(Logical::of(schema)),
            "float" => Type::Float,
            "double" => Type::Double,
            "bytes" => Type::Bytes(Logical::of(schema)),
            "string" => Type::String,
            "array" if schema.is_object() => Type::Array(self.parse(&schema["items"], namespace)?.into()),
            "map" if schema.is_object() => Type::Map(self.parse(&schema["values"], namespace)?.into()),
            kind @ ("record" | "error" | "enum" | "fixed") if schema.is_object() => {
                self.define(kind, schema, namespace)?
            }
            name => Type::Named(self.index(qualify(namespace, name)?)),
        })
    }

    fn define(&mut self, kind: &str, schema: &Value, namespace: &str) -> Result<Type, Invalid> {
        let full = qualify(schema["namespace"].as_str().unwrap_or(namespace), &name(&schema["name"])?)?;
        let namespace = full.rsplit_once('.').map_or("", |it| it.0);
        let list = |key: &str| schema[key].as_array().ok_or_else(|| format!("{full} has no {key}"));
        let definition = match kind {
            "fixed" => {
                Type::Fixed(schema["size"].as_u64().ok_or("a fixed has no size")?, Logical::of(schema))
            }
            "enum" => Type::Enum(list("symbols")?.iter().map(name).collect::<Result<_, _>>()?),
            _ => {
                let field = |it: &Value| Ok((name(&it["name"])?, self.parse(&it["type"], namespace)?));
                Type::Record(list("fields")?.iter().map(field).collect::<Result<_, Invalid>>()?)
            }
        };
        let index = self.index(full);
        self.definitions.entry(index).or_insert(definition);
        Ok(Type::Named(index))
    }

    fn index(&mut self, name: String) -> usize {
        let next = self.indexes.len();
        *self.indexes.entry(name).or_insert(next)
    }

    fn finish(mut self) -> Result<Vec<Type>, Invalid> {
        for (name, &index) in &self.indexes {
            if !self.definitions.contains_key(&index) {
                // Like Java's parser, fall back on a type without a namespace.
                let bare = name.rsplit_once('.').and_then(|it| self.indexes.get(it.1));
                let bare = bare.ok_or_else(|| format!("the type {name} is not defined"))?;
                self.definitions.insert(index, Type::Named(*bare));
            }
        }
        Ok((0..self.indexes.len()).filter_map(|index| self.definitions.remove(&index)).collect())
    }
}

fn name(value: &Value) -> Result<String, Invalid> {
    Ok(value.as_str().ok_or("a name is missing")?.into())
}

fn qualify(namespace: &str, name: &str) -> Result<String, Invalid> {
    full_name(if name.contains('.') { "" } else { namespace }, name.trim_start_matches('.'))
}
