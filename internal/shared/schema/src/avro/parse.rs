//! Parses an Avro schema. The recursion follows the JSON, whose depth is limited.
//!
//! The strict rules are those of Java's parser 1.12 without its check of defaults. They differ in three ways,
//! for schemas from other parsers: `{"type": NAME}` is a reference, a namespace may have characters such as `-`, and a
//! record counts as defined within its own fields when a short name is looked up.

use std::{
    collections::{BTreeMap, HashSet},
    mem,
};

use super::{
    logical::Logical,
    schema::{Field, Named, Names, Schema, Type, split_name},
};
use crate::{
    Import,
    error::Invalid,
    format::{DIFFERENCES_MAX, NAME_BYTES_MAX, full_name},
    json::node::{Node, without_comments},
    mismatch::Mismatch,
};

/// The limit for all uses of full names together. Each use repeats the namespace.
const FULL_NAMES_BYTES_MAX: usize = 8 << 20;

/// The parts of a valid schema that clients may be unable to load. Its imports do not count.
#[derive(Default)]
pub(super) struct Flaws {
    /// The first reason to refuse the schema if it is new.
    pub refusal: Option<String>,
    pub warnings: Vec<String>,
}

impl Schema {
    /// Checks only the parts that decoding needs, since another registry has accepted the schema. The order of the
    /// references does not matter.
    pub fn parse(root: &str, references: &[String]) -> Result<Self, Invalid> {
        let mut parser = Parser::default();
        let (root, _) = parser.document(root).map_err(|it| it.reason)?;
        for reference in references {
            parser.document(reference).map_err(|it| it.reason)?;
        }
        parser.finish(root)
    }

    /// Also returns the JSON of the root and of the imports, with full names in all definitions, aliases and references.
    pub(super) fn parse_strictly(
        root: &str,
        imports: &[Import],
    ) -> Result<(Self, Node, Vec<Node>, Flaws), Invalid> {
        let mut parser = Parser { is_strict: true, ..Parser::default() };
        let mut imported = Vec::new();
        for Import { name, text } in imports {
            imported
                .push(parser.document(text).map_err(|why| format!("in the reference {name:.200}: {why}"))?.1);
        }
        parser.flaws = Flaws::default();
        parser.imported = parser.declared.clone();
        let (root, qualified) = parser.document(root).map_err(|it| it.to_string())?;
        let flaws = mem::take(&mut parser.flaws);
        Ok((parser.finish(root)?, qualified, imported, flaws))
    }
}

/// A name gets its index when it is first seen, so a reference may precede the definition.
#[derive(Default)]
struct Parser {
    is_strict: bool,
    indexes: BTreeMap<String, usize>,
    definitions: Vec<Option<Named>>,
    /// The types whose definitions have begun.
    declared: HashSet<usize>,
    /// The types that only the imports have defined so far.
    imported: HashSet<usize>,
    full_names_bytes: usize,
    /// The current field, as `Record.field`.
    place: Option<String>,
    flaws: Flaws,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<(Type, Node), Mismatch> {
        let mut node = Node::parse(&without_comments(text))?;
        Ok((self.parse(&mut node, "")?, node))
    }

    fn parse(&mut self, schema: &mut Node, namespace: &str) -> Result<Type, Mismatch> {
        if let Node::Array(branches) = schema {
            return self.union(branches, namespace);
        }
        let name = schema.as_str().or(schema["type"].as_str());
        let name = name
            .ok_or(r#"a type is missing: write a name, a union, or an object with a name as its "type""#)?;
        if let Some(mistake) = Logical::mistake(schema) {
            self.warn(mistake);
        }
        if let Some(primitive) = primitive(name, Logical::of(schema)) {
            return Ok(primitive);
        }
        match schema["type"].as_str() {
            Some("array") => Ok(Type::Array(self.member(schema, "items", namespace)?.into())),
            Some("map") => Ok(Type::Map(self.member(schema, "values", namespace)?.into())),
            Some("record" | "error" | "enum" | "fixed") => self.define(schema, namespace),
            _ => {
                let full = self.refer(namespace, name)?;
                let index = self.index(&full);
                if self.is_strict {
                    self.check_use(schema, &full, index, namespace);
                    *schema = Node::String(full);
                }
                Ok(Type::Named(index))
            }
        }
    }

    fn member(&mut self, schema: &mut Node, key: &str, namespace: &str) -> Result<Type, Mismatch> {
        self.parse(schema.get_mut(key).ok_or_else(|| format!("\"{key}\" is missing"))?, namespace)
    }

    fn union(&mut self, nodes: &mut [Node], namespace: &str) -> Result<Type, Mismatch> {
        let mut branches = Vec::new();
        let mut tags = HashSet::new();
        for node in nodes {
            let branch = self.parse(node, namespace)?;
            let tag = match branch {
                Type::Union(_) if self.is_strict => return Err("a union contains another union".into()),
                Type::Named(_) => node.as_str().or(node["name"].as_str()).unwrap_or_default(),
                _ => branch.kind(),
            };
            if self.is_strict && !tags.insert(tag) {
                return Err(format!("a union contains {tag} twice").into());
            }
            branches.push(branch);
        }
        Ok(Type::Union(branches.into()))
    }

    fn define(&mut self, schema: &mut Node, outer: &str) -> Result<Type, Mismatch> {
        let name = self.qualify(schema["namespace"].as_str().unwrap_or(outer), name_in(&schema["name"])?)?;
        let namespace = split_name(&name).0;
        let index = self.index(&name);
        if self.imported.remove(&index) {
            self.warn(&format!(
                "a reference also defines {name}, which some clients refuse; write only its name here"
            ));
        } else if !self.declared.insert(index) {
            self.refuse(&format!("the type {name} is defined twice; write only its name the second time"));
        }
        let aliases = self.aliases(schema, Some(namespace))?;
        if self.is_strict {
            check_full_name(&name)?;
            name.split('.').for_each(|it| self.check_portable(it));
            aliases.iter().try_for_each(|it| check_length(it).and(check_name(split_name(it).1)))?;
            if primitive(&name, Logical::None).is_some() {
                return Err(format!("{name} is a primitive type; choose another name").into());
            }
            schema.replace("name", Node::String(name.clone()));
        }
        let of = match schema["type"].as_str() {
            Some("fixed") => {
                let size = schema["size"].as_i64().filter(|it| (0..=i32::MAX.into()).contains(it));
                Type::Fixed(
                    size.ok_or_else(|| format!("{name} has no valid size"))? as usize,
                    Logical::of(schema),
                )
            }
            Some("enum") => self.enumeration(schema, &name)?,
            _ => self.record(schema, &name)?,
        };
        match &mut self.definitions[index] {
            Some(first) if self.is_strict && !is_repetition(&first.of, &of) => {
                return Err(format!("the type {name} has two different definitions").into());
            }
            Some(_) => {}
            empty => *empty = Some(Named { name, aliases, of }),
        }
        Ok(Type::Named(index))
    }

    fn enumeration(&mut self, schema: &Node, name: &str) -> Result<Type, Invalid> {
        let symbols = schema["symbols"].as_array().ok_or_else(|| format!("{name} has no symbols"))?;
        let symbols = self.names(symbols.iter().collect(), name)?;
        if schema.get("default").is_some_and(|it| it.as_str().is_none()) {
            self.warn(&format!("clients refuse or ignore the default of {name}; use one of its symbols"));
        }
        match schema["default"].as_str() {
            Some(default) if self.is_strict && symbols.position(default).is_none() => {
                Err(format!("the default {default:.100} is not a symbol of {name}").into())
            }
            default => Ok(Type::Enum { symbols, has_default: default.is_some() }),
        }
    }

    fn record(&mut self, schema: &mut Node, name: &str) -> Result<Type, Mismatch> {
        let Some(Node::Array(nodes)) = schema.get_mut("fields") else {
            return Err(format!("{name} has no fields").into());
        };
        let names = self.names(nodes.iter().map(|it| &it["name"]).collect(), name)?;
        let mut fields = Vec::with_capacity(nodes.len());
        let outer = self.place.take();
        for (node, field) in nodes.iter_mut().zip(&names.list) {
            self.place = Some(format!("{}.{field}", split_name(name).1));
            fields.push(self.field(node, split_name(name).0).map_err(|it| it.within(field))?);
        }
        self.place = outer;
        Ok(Type::Record(names, fields.into()))
    }

    fn field(&mut self, field: &mut Node, namespace: &str) -> Result<Field, Mismatch> {
        if self.is_strict
            && let Some(order) = field.get_mut("order")
        {
            *order = Node::String(order.as_str().unwrap_or_default().to_ascii_lowercase());
            if !matches!(order.as_str(), Some("ascending" | "descending" | "ignore")) {
                return Err("its order is not ascending, descending or ignore".into());
            }
        }
        if field.get("logicalType").is_some() && field["type"].get("logicalType").is_none() {
            self.warn(
                r#"a logicalType has no effect on a field; write "type": {"type": ..., "logicalType": ...}"#,
            );
        }
        Ok(Field {
            of: self.member(field, "type", namespace)?,
            aliases: self.aliases(field, None)?,
            default: field.get("default").cloned(),
        })
    }

    fn names(&mut self, nodes: Vec<&Node>, owner: &str) -> Result<Box<Names>, Invalid> {
        let names =
            Names::new(nodes.into_iter().map(|it| name_in(it).map(String::from)).collect::<Result<_, _>>()?);
        if self.is_strict {
            names.list.iter().try_for_each(|it| check_name(it))?;
            names.list.iter().for_each(|it| self.check_portable(it));
            if let Some(name) = names.duplicate() {
                return Err(format!("{owner} has {name} twice").into());
            }
        }
        Ok(names.into())
    }

    /// Sorts the aliases of a type, which has a namespace, or of a field.
    fn aliases(&mut self, owner: &mut Node, namespace: Option<&str>) -> Result<Vec<String>, Invalid> {
        const NO_LIST: &str = "the aliases are not a list of strings";
        let Some(list) = owner.get_mut("aliases").filter(|_| self.is_strict) else { return Ok(Vec::new()) };
        let mut aliases = Vec::new();
        for alias in list.as_array().ok_or(NO_LIST)? {
            let alias = alias.as_str().ok_or(NO_LIST)?;
            aliases.push(match namespace {
                // Within a namespace, ".Name" keeps its dot and matches no type, as in Java.
                Some("") if split_name(alias).0.is_empty() => split_name(alias).1.into(),
                Some(namespace) if !alias.contains('.') => self.qualify(namespace, alias)?,
                _ => alias.into(),
            });
        }
        aliases.sort();
        aliases.dedup();
        aliases.shrink_to_fit();
        *list = Node::Array(aliases.iter().cloned().map(Node::String).collect());
        Ok(aliases)
    }

    /// The full name of a reference. Like Java's parser, it falls back on an earlier type without a namespace.
    fn refer(&mut self, namespace: &str, name: &str) -> Result<String, Invalid> {
        let full = self.qualify(namespace, name)?;
        let is_declared = |name: &str| self.indexes.get(name).is_some_and(|it| self.declared.contains(it));
        let is_literal = name.contains('.') || (!is_declared(&full) && is_declared(name));
        Ok(if self.is_strict && is_literal { name.into() } else { full })
    }

    fn qualify(&mut self, namespace: &str, name: &str) -> Result<String, Invalid> {
        let full = full_name(if name.contains('.') { "" } else { namespace }, name.trim_start_matches('.'))?;
        self.full_names_bytes += full.len();
        if self.is_strict && self.full_names_bytes > FULL_NAMES_BYTES_MAX {
            return Err(format!("its full names have more than {FULL_NAMES_BYTES_MAX} bytes together").into());
        }
        Ok(full)
    }

    fn index(&mut self, name: &str) -> usize {
        *self.indexes.entry(name.into()).or_insert_with(|| {
            self.definitions.push(None);
            self.definitions.len() - 1
        })
    }

    fn check_use(&mut self, node: &Node, name: &str, index: usize, namespace: &str) {
        if !self.declared.contains(&index) {
            self.refuse(&format!(
                "the type {name} is used before its definition; define it at its first use"
            ));
        } else if node.as_str().is_none() {
            self.warn(&format!(r#"some clients refuse {{"type": "{name}"}} as a type; write only "{name}""#));
        } else if !namespace.is_empty() && !name.contains('.') {
            self.warn(&format!(
                "some clients look for {name} only in {namespace}; give the type a namespace"
            ));
        }
    }

    fn check_portable(&mut self, name: &str) {
        if !name.is_ascii() || check_name(name).is_err() {
            self.warn(&format!("some clients refuse the name {name}; use ASCII letters, digits and _, and do not begin with a digit"));
        }
    }

    fn refuse(&mut self, reason: &str) {
        if self.flaws.refusal.is_none() {
            self.flaws.refusal = Some(self.with_place(reason));
        }
    }

    fn warn(&mut self, reason: &str) {
        if self.is_strict && self.flaws.warnings.len() < DIFFERENCES_MAX {
            self.flaws.warnings.push(self.with_place(reason));
        }
    }

    fn with_place(&self, reason: &str) -> String {
        format!("{}: {reason}", self.place.as_deref().unwrap_or("schema"))
    }

    fn finish(mut self, root: Type) -> Result<Schema, Invalid> {
        for (name, &index) in self.indexes.iter().filter(|it| !self.declared.contains(it.1)) {
            // Without an order of the references, the fallback of `refer` has to wait for all definitions.
            let bare = self
                .indexes
                .get(split_name(name).1)
                .filter(|it| !self.is_strict && self.declared.contains(it));
            let of = Type::Named(*bare.ok_or_else(|| format!("the type {name} is not defined"))?);
            self.definitions[index] = Some(Named { name: name.clone(), aliases: Vec::new(), of });
        }
        let mut named: Vec<_> = self.definitions.into_iter().flatten().collect();
        named.shrink_to_fit();
        Ok(Schema { root, named })
    }
}

fn primitive(name: &str, logical: Logical) -> Option<Type> {
    Some(match name {
        "null" => Type::Null,
        "boolean" => Type::Boolean,
        "int" => Type::Int(logical),
        "long" => Type::Long(logical),
        "float" => Type::Float,
        "double" => Type::Double,
        "bytes" => Type::Bytes(logical),
        "string" => Type::String,
        _ => return None,
    })
}

/// Java's parser ignores the default of an enum here.
fn is_repetition(first: &Type, second: &Type) -> bool {
    match (first, second) {
        (Type::Enum { symbols: first, .. }, Type::Enum { symbols: second, .. }) => first == second,
        _ => first == second,
    }
}

fn name_in(node: &Node) -> Result<&str, Invalid> {
    Ok(node.as_str().ok_or("a name is missing")?)
}

fn check_full_name(full: &str) -> Result<(), Invalid> {
    check_length(full)?;
    check_name(split_name(full).1)?;
    if full.split('.').any(str::is_empty) || full.contains(char::is_control) {
        return Err(format!("the namespace of {full} is invalid").into());
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), Invalid> {
    check_length(name)?;
    if name.starts_with(|it: char| !it.is_numeric())
        && name.chars().all(|it| it.is_alphanumeric() || it == '_')
    {
        return Ok(());
    }
    Err(format!("the name {name:?} is invalid; use letters, digits and _, and do not begin with a digit")
        .into())
}

fn check_length(name: &str) -> Result<(), Invalid> {
    if name.len() > NAME_BYTES_MAX {
        return Err(format!("the name {name:.40}... has more than {NAME_BYTES_MAX} bytes").into());
    }
    Ok(())
}
