//! Prints the normalised, the canonical and the resolved form of a valid schema whose names are full names.
//!
//! All forms have the standard keys in a fixed order, and then the sorted properties. Registries store the hash of
//! the canonical form, so its bytes must never change. For that reason no library writes this JSON.

use std::{collections::BTreeMap, mem, ops::Range};

use super::schema::split_name;
use crate::json::node::Node;

/// These keys are never properties. Java's parser drops one that the kind of type does not use.
const TYPE_KEYS: [&str; 10] =
    ["type", "name", "namespace", "doc", "fields", "symbols", "items", "values", "size", "aliases"];
const FIELD_KEYS: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

pub(super) fn normalized(schema: &Node) -> String {
    let mut printer = Printer::default();
    printer.schema(schema, "");
    printer.text
}

/// The root, and then one line for each named type, sorted by name. So the place of a definition does not count.
pub(super) fn canonical(schema: &Node) -> String {
    inlined(schema, &[])
}

/// The canonical form that the schema would have if it defined the types that it uses from its imports.
pub(super) fn inlined(schema: &Node, imports: &[Node]) -> String {
    let mut printer = Printer { is_canonical: true, separate_within: Some(""), ..Printer::default() };
    printer.documents(schema, imports);
    let mut used = BTreeMap::new();
    while let Some((name, _)) = printer.uses.pop() {
        if let Some((line, uses)) = printer.definitions.remove(name) {
            used.insert(name, line);
            printer.uses.extend(uses);
        }
    }
    used.values().fold(printer.text, |text, it| text + "\n" + it)
}

/// A schema that needs no imports: it defines each type at its first use. A long chain of types needs no stack.
pub(super) fn resolved(schema: &Node, imports: &[Node], has_namespaces: bool) -> String {
    // A type without a namespace must say so if it can end up within a namespace.
    let outer = if has_namespaces { "any" } else { "" };
    let mut printer = Printer { separate_within: Some(outer), ..Printer::default() };
    printer.documents(schema, imports);
    let mut resolved = String::new();
    let mut open = vec![(printer.text, printer.uses.into_iter(), 0)];
    while let Some((text, uses, copied)) = open.last_mut() {
        if let Some((inner, place)) =
            uses.find_map(|(name, place)| Some((printer.definitions.remove(name)?, place)))
        {
            resolved += &text[*copied..place.start];
            *copied = place.end;
            open.push((inner.0, inner.1.into_iter(), 0));
        } else {
            resolved += &text[*copied..];
            open.pop();
        }
    }
    resolved
}

/// The names of the types in a text, and their places.
type Uses<'a> = Vec<(&'a str, Range<usize>)>;

#[derive(Default)]
struct Printer<'a> {
    is_canonical: bool,
    /// If set, named types go to `definitions`, and are printed as if this namespace enclosed them.
    separate_within: Option<&'a str>,
    text: String,
    uses: Uses<'a>,
    /// The text and the uses of each named type.
    definitions: BTreeMap<&'a str, (String, Uses<'a>)>,
}

impl<'a> Printer<'a> {
    /// Prints the root, and collects the definitions of all documents.
    fn documents(&mut self, root: &'a Node, imports: &'a [Node]) {
        for document in imports.iter().chain([root]) {
            self.text.clear();
            self.uses.clear();
            self.schema(document, "");
        }
    }

    fn schema(&mut self, schema: &'a Node, namespace: &str) {
        match (schema, schema["type"].as_str()) {
            (Node::Array(branches), _) => self.list(branches, &|this, it| this.schema(it, namespace)),
            (_, Some("record" | "error" | "enum" | "fixed")) if self.separate_within.is_some() => {
                let outer = (mem::take(&mut self.text), mem::take(&mut self.uses));
                self.named(schema, self.separate_within.unwrap_or_default());
                let definition =
                    (mem::replace(&mut self.text, outer.0), mem::replace(&mut self.uses, outer.1));
                self.definitions.entry(schema["name"].as_str().unwrap_or_default()).or_insert(definition);
                self.schema(&schema["name"], "");
            }
            (_, Some("record" | "error" | "enum" | "fixed")) => self.named(schema, namespace),
            (_, Some(kind @ ("array" | "map"))) => {
                let key = if kind == "array" { "items" } else { "values" };
                self.open(schema, "type");
                self.key(key);
                self.schema(&schema[key], namespace);
                self.close(schema, &TYPE_KEYS);
            }
            (_, Some(kind)) if schema.members().iter().all(|it| TYPE_KEYS.contains(&&*it.0)) => {
                self.string(kind)
            }
            (_, Some(_)) => {
                self.open(schema, "type");
                self.close(schema, &TYPE_KEYS);
            }
            (name, None) => {
                let start = self.text.len();
                self.value(name);
                self.uses.extend(name.as_str().map(|it| (it, start..self.text.len())));
            }
        }
    }

    fn named(&mut self, schema: &'a Node, outer: &str) {
        let (namespace, name) = split_name(schema["name"].as_str().unwrap_or_default());
        self.open(schema, "type");
        self.key("name");
        self.string(name);
        if !namespace.is_empty() || !outer.is_empty() {
            self.key("namespace");
            self.string(namespace);
        }
        self.member(schema, "doc", is_string);
        let mut standard = TYPE_KEYS.to_vec();
        match schema["type"].as_str() {
            Some("fixed") => self.member(schema, "size", |_| true),
            Some("enum") => {
                self.member(schema, "symbols", |_| true);
                self.member(schema, "default", is_string);
                standard.push("default");
            }
            _ => {
                self.key("fields");
                self.list(schema["fields"].as_array().unwrap_or_default(), &|this, it| {
                    this.field(it, namespace)
                });
            }
        }
        self.member(schema, "aliases", has_items);
        self.close(schema, &standard);
    }

    fn field(&mut self, field: &'a Node, namespace: &str) {
        self.open(field, "name");
        self.key("type");
        self.schema(&field["type"], namespace);
        self.member(field, "doc", is_string);
        self.member(field, "default", |_| true);
        self.member(field, "order", |it| it.as_str() != Some("ascending"));
        self.member(field, "aliases", has_items);
        self.close(field, &FIELD_KEYS);
    }

    fn open(&mut self, object: &'a Node, first_key: &str) {
        self.text.push('{');
        self.member(object, first_key, |_| true);
    }

    fn member(&mut self, object: &'a Node, key: &str, matters: fn(&Node) -> bool) {
        if let Some(value) = object.get(key).filter(|it| matters(it)) {
            self.key(key);
            self.value(value);
        }
    }

    /// Ends an object with all members but the standard ones.
    fn close(&mut self, object: &'a Node, standard: &[&str]) {
        let mut sorted = BTreeMap::new();
        sorted
            .extend(object.members().iter().map(|it| (&*it.0, &it.1)).filter(|it| !standard.contains(&it.0)));
        for (key, value) in sorted {
            self.key(key);
            self.value(value);
        }
        self.text.push('}');
    }

    fn value(&mut self, value: &'a Node) {
        match value {
            Node::Null => self.text += "null",
            Node::Boolean(value) => self.text += &value.to_string(),
            Node::Number(text) if self.is_canonical => self.text += &canonical_number(text),
            Node::Number(text) => self.text += text,
            Node::String(text) => self.string(text),
            Node::Array(items) => self.list(items, &Self::value),
            Node::Object(_) => {
                self.text.push('{');
                self.close(value, &[]);
            }
        }
    }

    fn list(&mut self, items: &'a [Node], print: &dyn Fn(&mut Self, &'a Node)) {
        self.text.push('[');
        for item in items {
            self.comma();
            print(self, item);
        }
        self.text.push(']');
    }

    fn key(&mut self, key: &str) {
        self.comma();
        self.string(key);
        self.text.push(':');
    }

    fn comma(&mut self) {
        if !self.text.ends_with(['[', '{']) {
            self.text.push(',');
        }
    }

    fn string(&mut self, text: &str) {
        self.text.push('"');
        for char in text.chars() {
            match char {
                '"' | '\\' | '\n' | '\r' | '\t' => self.text.extend(char.escape_default()),
                ..' ' => self.text += &format!("\\u{:04x}", u32::from(char)),
                _ => self.text.push(char),
            }
        }
        self.text.push('"');
    }
}

/// Clients print the same number as `100`, `100.0` or `1e2`. A fraction becomes the bits of its double.
fn canonical_number(text: &str) -> String {
    match text.parse::<f64>().ok().filter(|_| text.contains(['.', 'e', 'E'])) {
        Some(number) if number.fract() == 0.0 && number.abs() < 1e21 => (number as i128).to_string(),
        Some(number) => format!("{:#x}", number.to_bits()),
        None => text.into(),
    }
}

fn is_string(node: &Node) -> bool {
    node.as_str().is_some()
}

fn has_items(node: &Node) -> bool {
    node.as_array().is_some_and(|it| !it.is_empty())
}
