//! A Protobuf schema as the registry keeps it.

use std::{
    collections::{HashMap, HashSet},
    iter, mem,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use prost_types::FileDescriptorProto;

use super::{
    built_in, check, descriptor, encode, indexes,
    print::{Style, print},
    review::{Namespace, Review, review},
    schema::{File, Message, Schema},
    validate,
};
use crate::{
    Import, SCHEMA_BYTES_MAX,
    error::Invalid,
    json::{Json, node::Node},
};

/// Each part is one more scope in which every type name is looked up.
const PACKAGE_PARTS_MAX: usize = 32;

pub(crate) struct Definition {
    pub(super) schema: Schema,
    pub(super) package: String,
    text: String,
    // Together, these three are smaller than the parsed descriptor.
    canonical: Box<str>,
    normalized: Box<str>,
    descriptor: Box<[u8]>,
    review: Review,
}

impl Definition {
    pub fn parse(text: &str, imports: &[Import]) -> Result<Self, String> {
        let mut text = text.to_owned();
        if text.trim().is_empty() {
            return Err("the schema is empty".into());
        }
        let mut root = File::parse(&text)?;
        if !root.is_text {
            // Only the text is stored, so everything else must follow from it.
            let (schema, file, _) = link(root, imports)?;
            text = print(&schema, &file, Style::Original)?;
            if text.len() > SCHEMA_BYTES_MAX {
                return Err(format!("as text it has more than {SCHEMA_BYTES_MAX} bytes"));
            }
            root = File::parse(&text)?;
        }
        let (schema, file, review) = link(root, imports)?;
        let canonical = print(&schema, &file, Style::Canonical)?.into();
        let normalized = print(&schema, &file, Style::Normalized)?.into();
        let File { descriptor: mut file, edition, .. } = file;
        // Clients need some name, and replace it with the name of the reference.
        file.name = Some("default".into());
        drop_missing_imports(&mut file, imports);
        let descriptor = descriptor::write(&schema, &file, edition.as_ref())?.into();
        Ok(Self { schema, package: file.package().into(), text, canonical, normalized, descriptor, review })
    }

    pub fn check_new(&self) -> Result<(), String> {
        self.review.flaw.clone().map_or(Ok(()), Err)
    }

    pub fn warnings(&self) -> Vec<String> {
        self.review.warnings.clone()
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn canonical(&self) -> Vec<u8> {
        self.canonical.as_bytes().into()
    }

    pub fn has_record(&self, name: &str) -> bool {
        self.own_message(name).is_some()
    }

    pub fn normalized(&self) -> String {
        self.normalized.to_string()
    }

    pub fn serialized(&self) -> Option<String> {
        Some(STANDARD.encode(&self.descriptor))
    }

    pub fn validate(&self, payload: &[u8]) -> Result<(), String> {
        let reading = indexes::require(&self.schema, payload)?;
        validate::record(&self.schema, reading.message, reading.bytes).map_err(|it| it.to_string())
    }

    /// Also returns a warning if the payload may be another message.
    pub fn decode(
        &self,
        payload: &[u8],
        choice: &indexes::ProtobufChoice,
        bytes_max: usize,
    ) -> Result<(String, Option<String>), String> {
        let mut json = Json::for_payload(payload, bytes_max);
        let ambiguity = super::decode(&self.schema, payload, choice, &mut json)?;
        Ok((json.finish(), ambiguity))
    }

    /// The name of the message may lack the package.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, String> {
        let first = self.schema.messages.first().ok_or("the schema has no message")?;
        let name = message.unwrap_or(first).trim_start_matches('.');
        let Some(message) =
            self.own_message(name).or_else(|| self.own_message(&format!("{}.{name}", self.package)))
        else {
            return Err(format!(
                "the schema has no message {name}; it has {:.300}",
                self.schema.messages.join(", ")
            ));
        };
        let json = Node::parse_record(json)?;
        let bytes = encode::Encoder(&self.schema).message(message, &json, 0).map_err(|it| it.to_string())?;
        Ok([indexes::write(&self.schema, message), bytes].concat())
    }

    pub fn memory(&self) -> usize {
        self.schema.memory()
            + self.text.capacity()
            + self.canonical.len()
            + self.normalized.len()
            + self.descriptor.len()
            + self.review.warnings.iter().chain(&self.review.flaw).map(String::capacity).sum::<usize>()
    }

    fn own_message(&self, name: &str) -> Option<&Message> {
        self.schema.message(name).filter(|it| !it.is_map_entry && self.schema.file_of(name) == Some(0))
    }
}

/// Returns the types of all files, and the checked root with its review.
fn link(root: File, imports: &[Import]) -> Result<(Schema, File, Review), Invalid> {
    let mut checked = root.clone();
    let file = &mut checked.descriptor;
    if file.package().split('.').count() > PACKAGE_PARTS_MAX {
        return Err(format!("the name of the package has more than {PACKAGE_PARTS_MAX} parts").into());
    }
    let mut namespace = Namespace::default();
    namespace.add("the schema", file);
    let mut exported = HashMap::<&str, Vec<String>>::new();
    // Direct references come last, and their definitions take precedence.
    let others = imports.iter().rev().map(|import| {
        let file =
            File::parse(&import.text).map_err(|why| format!("the reference {}: {why}", import.name))?;
        namespace.add(&import.name, &file.descriptor);
        let public: HashSet<_> = file.descriptor.public_dependency.iter().copied().collect();
        let names = public.iter().filter_map(|&it| file.descriptor.dependency.get(it as usize));
        exported.entry(&import.name).or_default().extend(names.cloned());
        Ok(file)
    });
    let schema = Schema::link(iter::once(Ok(root)).chain(others), Some(&built_in::TYPES))?;
    let mut visible = HashSet::new();
    let mut pending = file.dependency.clone();
    while let Some(name) = pending.pop() {
        pending.extend(exported.remove(name.as_str()).unwrap_or_default());
        visible.insert(name);
    }
    let sees_built_in = visible.iter().any(|it| built_in::has_file(it));
    check::complete(&schema, file, &|name| match schema.file_of(name) {
        None => sees_built_in,
        Some(index) => index == 0 || visible.contains(&imports[imports.len() - index].name),
    })?;
    let review = review(&schema, &checked, imports, &visible, namespace)?;
    Ok((schema, checked, review))
}

/// A file that only declares options often has no reference. Clients cannot load a descriptor that names such a file.
fn drop_missing_imports(file: &mut FileDescriptorProto, imports: &[Import]) {
    let known: HashSet<_> = imports.iter().map(|it| it.name.as_str()).collect();
    let public: HashSet<_> = file.public_dependency.drain(..).collect();
    file.weak_dependency.clear();
    for (index, name) in (0..).zip(mem::take(&mut file.dependency)) {
        if known.contains(name.as_str()) || built_in::has_file(&name) {
            if public.contains(&index) {
                file.public_dependency.push(file.dependency.len() as i32);
            }
            file.dependency.push(name);
        }
    }
}
