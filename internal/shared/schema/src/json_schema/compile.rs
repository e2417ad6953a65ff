//! Checks the keywords of a schema and builds its graph. Definitions that nothing refers to are not read.

use std::{
    cmp::Ordering,
    collections::{BTreeSet, HashMap},
    ptr, slice,
};

use serde_json::{Map, Value};

use super::{
    draft::Draft,
    formats::StringFormat,
    instance::Instance,
    node::{ALL, ANYTHING, Bound, Choice, Count, Graph, Id, NOTHING, Node, TYPE_NAMES, identity, type_of},
    pattern::Pattern,
    resources::{Located, META_SCHEMA, Resources},
    warnings::Warnings,
};

const NODES_MAX: usize = 50_000;
const BYTES_MAX: usize = 32 << 20;
/// Patterns that need backtracking have their own limit, so that they cannot push a stored schema over [`BYTES_MAX`].
const BACKTRACKING_BYTES_MAX: usize = 4 << 20;

pub(super) fn compile(documents: &[(&str, Value)], infers_drafts: bool) -> Result<Graph, String> {
    let resources = &Resources::index(documents, infers_drafts)?;
    let graph =
        Graph { nodes: vec![Node { types: ALL, ..Node::default() }, Node::default()], ..Graph::default() };
    let mut compiler = Compiler {
        resources,
        graph,
        ids: HashMap::new(),
        patterns: HashMap::new(),
        pending: Vec::new(),
        resource: 0,
        bytes: 0,
        backtracking_bytes_left: BACKTRACKING_BYTES_MAX,
        warnings: Warnings::default(),
    };
    compiler.graph.root = compiler.child(&documents[0].1)?;
    for &(name, at) in &resources.dynamic_anchors {
        let id = compiler.id(at)?;
        compiler.graph.dynamic_anchors.entry(name.into()).or_default().insert(at.1, id);
    }
    while let Some((id, (schema, resource))) = compiler.pending.pop() {
        compiler.resource = resource;
        let node = compiler.node(id, schema)?;
        compiler.spend(node.memory())?;
        compiler.graph.has_unevaluated |= node.unevaluated_items.or(node.unevaluated_properties).is_some();
        compiler.graph.nodes[id] = node;
    }
    compiler.graph.nodes.shrink_to_fit();
    compiler.graph.warnings = compiler.warnings.lines(documents);
    Ok(compiler.graph)
}

struct Compiler<'a> {
    resources: &'a Resources<'a>,
    graph: Graph,
    ids: HashMap<*const Value, Id>,
    patterns: HashMap<&'a str, usize>,
    /// A list instead of recursion, because a chain of `$ref`s can be long.
    pending: Vec<(Id, Located<'a>)>,
    /// The resource of the current node.
    resource: usize,
    bytes: usize,
    backtracking_bytes_left: usize,
    warnings: Warnings<'a>,
}

impl<'a> Compiler<'a> {
    fn node(&mut self, id: Id, schema: &'a Value) -> Result<Node, String> {
        let draft = self.resources.draft(self.resource);
        let mut node = Node {
            resource: self.resource,
            types: ALL,
            has_default: schema.get("default").is_some(),
            ..Node::default()
        };
        let is_only_reference = draft < Draft::V2019 && schema.get("$ref").is_some();
        for (keyword, value) in object(schema)? {
            if Draft::first_with(keyword) > draft
                || (is_only_reference && !matches!(&**keyword, "$ref" | "$schema"))
            {
                self.warnings.skipped(schema, keyword, draft);
                continue;
            }
            self.warnings.read(schema, keyword, draft);
            if keyword == "format"
                && let Some(format) = value.as_str().and_then(StringFormat::named)
            {
                self.graph.formats.insert(id, format);
            }
            self.keyword(&mut node, schema, keyword, value)
                .map_err(|why| format!("\"{keyword}\": {:.100}: {why}", value.to_string()))?;
        }
        Ok(node)
    }

    /// The keywords arrive in alphabetical order.
    fn keyword(
        &mut self,
        node: &mut Node,
        schema: &'a Value,
        keyword: &str,
        value: &'a Value,
    ) -> Result<(), String> {
        match keyword {
            "$ref" | "$dynamicRef" | "$recursiveRef" => {
                let reference = string(value)?;
                let target = self
                    .resources
                    .resolve(self.resource, reference)
                    .ok_or("it is neither in the schema nor among its references")?;
                if ptr::eq(target.0, &META_SCHEMA) {
                    self.warnings.add(schema, "a $ref to a meta-schema is never checked".into());
                }
                let id = self.id(target)?;
                let anchor = reference.split_once('#').unwrap_or_default().1;
                if keyword != "$ref"
                    && (target.0["$dynamicAnchor"] == anchor || target.0["$recursiveAnchor"] == true)
                {
                    node.dynamic = Some((anchor.into(), id));
                } else {
                    node.all.push(id);
                }
            }
            "type" => {
                let names = value.as_array().map_or(slice::from_ref(value), Vec::as_slice);
                let types = names
                    .iter()
                    .try_fold(0, |all, name| Some(all | TYPE_NAMES.iter().find(|it| name == it.0)?.1));
                node.types &=
                    types.ok_or("expected boolean, integer, number, string, array, object or null")?;
            }
            "const" | "enum" => {
                let values = if keyword == "enum" { array(value)? } else { slice::from_ref(value) };
                node.types &= values.iter().fold(0, |all, it| all | type_of(&Instance::of(it)));
                let earlier = node.values.take();
                node.values = Some(
                    values
                        .iter()
                        .map(|it| identity(&Instance::of(it)))
                        .filter(|it| earlier.as_ref().is_none_or(|all| all.contains(it)))
                        .collect(),
                );
            }
            // In draft 4 these are flags of `minimum` and `maximum`.
            "exclusiveMinimum" | "exclusiveMaximum" if value.is_boolean() => {}
            "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" => {
                let (side, exclusive) = if keyword.ends_with("inimum") {
                    (Ordering::Greater, "exclusiveMinimum")
                } else {
                    (Ordering::Less, "exclusiveMaximum")
                };
                let limit = value.as_number().ok_or("expected a number")?.clone();
                node.bounds.push(Bound {
                    limit,
                    side,
                    is_exclusive: keyword == exclusive || schema[exclusive] == true,
                });
            }
            "multipleOf" if value.as_f64() > Some(0.0) => node.multiple_of = value.as_number().cloned(),
            "multipleOf" => return Err("expected a positive number".into()),
            "minLength" => node.length.min = count(value)?,
            "maxLength" => node.length.max = Some(count(value)?),
            "pattern" => node.pattern = Some(self.pattern(schema, string(value)?)?),
            "allOf" => node.all.extend(self.children(value)?),
            "anyOf" | "oneOf" => node
                .choices
                .push(Choice { branches: self.children(value)?, is_exclusive: keyword == "oneOf" }),
            "not" => node.not = Some(self.child(value)?),
            "if" => {
                let mut part = |name| schema.get(name).map_or(Ok(ANYTHING), |it| self.child(it));
                node.condition = Some([part("if")?, part("then")?, part("else")?]);
            }
            _ => {
                self.array_keyword(node, schema, keyword, value)?;
                self.object_keyword(node, schema, keyword, value)?;
            }
        }
        Ok(())
    }

    fn array_keyword(
        &mut self,
        node: &mut Node,
        schema: &Value,
        keyword: &str,
        value: &'a Value,
    ) -> Result<(), String> {
        match (keyword, &mut node.contains) {
            ("minItems", _) => node.item_count.min = count(value)?,
            ("maxItems", _) => node.item_count.max = Some(count(value)?),
            ("uniqueItems", _) => node.has_unique_items = value.as_bool().ok_or("expected true or false")?,
            ("items", _) if !value.is_array() => node.other_items = Some(self.child(value)?),
            ("items" | "prefixItems", _) => node.prefix_items = self.children(value)?,
            ("additionalItems", _) if schema["items"].is_array() => {
                node.other_items = Some(self.child(value)?)
            }
            ("unevaluatedItems", _) => node.unevaluated_items = Some(self.child(value)?),
            ("contains", contains) => {
                *contains = Some((self.child(value)?, Count { min: 1, max: None }));
                node.contains_evaluates = self.resources.draft(self.resource) == Draft::V2020;
            }
            ("minContains", Some((_, matches))) => matches.min = count(value)?,
            ("maxContains", Some((_, matches))) => matches.max = Some(count(value)?),
            _ => {}
        }
        Ok(())
    }

    fn object_keyword(
        &mut self,
        node: &mut Node,
        schema: &'a Value,
        keyword: &str,
        value: &'a Value,
    ) -> Result<(), String> {
        match keyword {
            "minProperties" => node.property_count.min = count(value)?,
            "maxProperties" => node.property_count.max = Some(count(value)?),
            "required" => node.required = names(value)?,
            "properties" => {
                for (name, it) in object(value)? {
                    node.properties.insert(name.clone(), self.child(it)?);
                }
            }
            "patternProperties" => {
                for (pattern, it) in object(value)? {
                    node.pattern_properties.push((self.pattern(schema, pattern)?, self.child(it)?));
                }
            }
            "additionalProperties" => node.other_properties = Some(self.child(value)?),
            "unevaluatedProperties" => node.unevaluated_properties = Some(self.child(value)?),
            "propertyNames" => node.property_names = self.child(value)?,
            "dependencies" | "dependentRequired" | "dependentSchemas" => {
                for (name, it) in object(value)? {
                    let id = if it.is_array() {
                        self.add(Node { types: ALL, required: names(it)?, ..Node::default() })?
                    } else {
                        self.child(it)?
                    };
                    node.dependencies.push((name.clone(), id));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn children(&mut self, value: &'a Value) -> Result<Vec<Id>, String> {
        array(value)?.iter().map(|it| self.child(it)).collect()
    }

    fn child(&mut self, value: &'a Value) -> Result<Id, String> {
        self.id(self.resources.locate(value, self.resource))
    }

    fn id(&mut self, at: Located<'a>) -> Result<Id, String> {
        match (at.0, self.ids.get(&ptr::from_ref(at.0))) {
            (_, Some(&id)) => Ok(id),
            (Value::Bool(true), _) => Ok(ANYTHING),
            (Value::Bool(false), _) => Ok(NOTHING),
            (Value::Object(_), _) => {
                let id = self.add(Node::default())?;
                self.ids.insert(at.0, id);
                self.pending.push((id, at));
                Ok(id)
            }
            _ => Err("a schema must be an object, true or false".into()),
        }
    }

    fn add(&mut self, node: Node) -> Result<Id, String> {
        if self.graph.nodes.len() == NODES_MAX {
            return Err(format!("the schema has more than {NODES_MAX} parts"));
        }
        self.graph.nodes.push(node);
        Ok(self.graph.nodes.len() - 1)
    }

    fn pattern(&mut self, schema: &'a Value, source: &'a str) -> Result<usize, String> {
        if !self.patterns.contains_key(source) {
            let pattern =
                Pattern::new(source, self.bytes < BYTES_MAX / 2, &mut self.backtracking_bytes_left)?;
            self.spend(pattern.effort)?;
            self.patterns.insert(source, self.graph.patterns.len());
            self.graph.patterns.push(pattern);
        }
        let index = self.patterns[source];
        if let Some(reason) = self.graph.patterns[index].why_unchecked() {
            self.warnings.add(schema, format!("the pattern {source:.100} is not checked, because {reason}"));
        }
        Ok(index)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.bytes += bytes;
        if self.bytes > BYTES_MAX {
            Err(format!("the compiled schema has more than {BYTES_MAX} bytes"))
        } else {
            Ok(())
        }
    }
}

fn object(value: &Value) -> Result<&Map<String, Value>, &'static str> {
    value.as_object().ok_or("expected an object")
}

fn array(value: &Value) -> Result<&[Value], &'static str> {
    value.as_array().map(Vec::as_slice).ok_or("expected an array")
}

fn string(value: &Value) -> Result<&str, &'static str> {
    value.as_str().ok_or("expected a string")
}

fn names(value: &Value) -> Result<BTreeSet<String>, &'static str> {
    array(value)?.iter().map(|it| string(it).map(String::from)).collect()
}

fn count(value: &Value) -> Result<u64, &'static str> {
    value
        .as_f64()
        .filter(|it| *it >= 0.0 && it.fract() == 0.0)
        .map(|it| it as u64)
        .ok_or("expected a whole number, 0 or more")
}
