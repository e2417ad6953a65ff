//! Collects the messages and enums of Protobuf files.
//!
//! Types are found by name in all referenced files and among the built-in types. Imports and custom options are not
//! checked. So a file that only declares options, such as `confluent/meta.proto`, is never needed.

use std::{collections::HashMap, iter};

use base64::{Engine, engine::general_purpose::STANDARD};
use prost::Message as _;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    field_descriptor_proto::{Label, Type},
};

use super::built_in;
use crate::{error::Invalid, full_name};

#[derive(Default)]
pub(crate) struct Schema {
    /// The top-level messages of the root file.
    pub(super) messages: Vec<String>,
    definitions: HashMap<String, Definition>,
}

pub(super) enum Definition {
    Message(Message),
    Enum(HashMap<i32, String>),
}

pub(super) struct Message {
    pub name: String,
    pub fields: Vec<Field>,
    /// The nested messages that message indexes count.
    pub nested: Vec<String>,
    pub is_map_entry: bool,
}

pub(super) struct Field {
    pub name: String,
    pub number: u32,
    pub kind: Kind,
    pub is_repeated: bool,
    /// Whether a missing value differs from the default value.
    pub is_optional: bool,
    pub oneof: Option<i32>,
}

pub(super) enum Kind {
    Scalar(Type),
    /// The full name of a message or an enum. An unknown one fails only the records that use the field.
    Named(String),
}

impl Schema {
    pub fn parse(root: &str, references: &[String]) -> Result<Self, Invalid> {
        Self::link(iter::once(root).chain(references.iter().map(String::as_str)), Some(&built_in::TYPES))
    }

    /// The first file is the root, and the first definition of a name counts.
    pub(super) fn link<'a>(
        files: impl Iterator<Item = &'a str>,
        base: Option<&Self>,
    ) -> Result<Self, Invalid> {
        let mut schema = Self::default();
        for (index, text) in files.enumerate() {
            let file = File::parse(text)?;
            let top = &file.descriptor;
            let messages = schema.add(&file, top.package(), &top.message_type, &top.enum_type)?;
            if index == 0 {
                schema.messages = messages;
            }
        }
        let mut names: Vec<_> =
            iter::once(&schema).chain(base).flat_map(|it| it.definitions.keys().cloned()).collect();
        names.sort_unstable();
        for definition in schema.definitions.values_mut() {
            let Definition::Message(message) = definition else { continue };
            for field in &mut message.fields {
                if let Kind::Named(name) = &mut field.kind {
                    *name = resolve(&message.name, name, &names);
                }
            }
        }
        Ok(schema)
    }

    pub(super) fn find(&self, name: &str) -> Option<&Definition> {
        self.definitions.get(name).or_else(|| built_in::TYPES.definitions.get(name))
    }

    pub(super) fn message(&self, name: &str) -> Option<&Message> {
        match self.find(name)? {
            Definition::Message(message) => Some(message),
            Definition::Enum(_) => None,
        }
    }

    /// Returns the messages that message indexes count. Both parsers limit the depth of this recursion.
    fn add(
        &mut self,
        file: &File,
        scope: &str,
        messages: &[DescriptorProto],
        enums: &[EnumDescriptorProto],
    ) -> Result<Vec<String>, Invalid> {
        for enumeration in enums {
            // Of several aliases, the first is shown.
            let symbols = enumeration.value.iter().rev().map(|it| (it.number(), it.name().into())).collect();
            self.definitions
                .entry(full_name(scope, enumeration.name())?)
                .or_insert(Definition::Enum(symbols));
        }
        let mut counted = Vec::new();
        for message in messages {
            let name = full_name(scope, message.name())?;
            let is_generated_entry = message.options.as_ref().is_some_and(|it| it.map_entry());
            // Confluent's registry spells out the entry type of a map if it was given a descriptor.
            let is_written_entry = message.options.iter().flat_map(|it| &it.uninterpreted_option).any(|it| {
                matches!(&it.name[..], [part] if part.name_part == "map_entry")
                    && it.identifier_value() == "true"
            });
            // Java's serializer counts only the messages that appear in the text.
            if !(file.is_text && is_generated_entry) {
                counted.push(name.clone());
            }
            let message = Message {
                fields: message.field.iter().map(|it| file.field(it)).collect::<Result<_, _>>()?,
                nested: self.add(file, &name, &message.nested_type, &message.enum_type)?,
                is_map_entry: is_generated_entry || is_written_entry,
                name: name.clone(),
            };
            self.definitions.entry(name).or_insert(Definition::Message(message));
        }
        Ok(counted)
    }
}

struct File {
    descriptor: FileDescriptorProto,
    is_text: bool,
}

impl File {
    /// Accepts source text, or a descriptor in Base64 as some clients register it.
    fn parse(text: &str) -> Result<Self, Invalid> {
        let binary = STANDARD.decode(text).ok();
        let descriptor = match &binary {
            Some(bytes) => FileDescriptorProto::decode(&bytes[..]).map_err(|error| error.to_string())?,
            None => protox_parse::parse("schema", text).map_err(|error| error.to_string())?,
        };
        Ok(Self { descriptor, is_text: binary.is_none() })
    }

    fn field(&self, field: &FieldDescriptorProto) -> Result<Field, Invalid> {
        Ok(Field {
            name: field.name().into(),
            number: field.number() as u32,
            kind: match field.type_name() {
                "" => Kind::Scalar(field.r#type()),
                name => Kind::Named(full_name("", name)?),
            },
            is_repeated: field.label() == Label::Repeated,
            is_optional: self.descriptor.syntax() != "proto3"
                || field.oneof_index.is_some()
                || field.proto3_optional(),
            oneof: field.oneof_index,
        })
    }
}

/// Looks for a name from the innermost scope outwards. `names` is sorted.
fn resolve(scope: &str, name: &str, names: &[String]) -> String {
    if let Some(absolute) = name.strip_prefix('.') {
        return absolute.into();
    }
    iter::successors(Some(scope), |it| Some(it.rsplit_once('.')?.0))
        .map(|scope| format!("{scope}.{name}"))
        .find(|it| names.binary_search(it).is_ok())
        .unwrap_or_else(|| name.into())
}
