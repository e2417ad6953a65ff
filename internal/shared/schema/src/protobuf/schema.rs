//! Collects the messages, enums and extensions of Protobuf files.
//!
//! Types are found by name in all referenced files and among the built-in types. Decoding needs no more than that.
//! The stricter rules for registering a schema are in `check`.

use std::{collections::HashMap, iter, ops::Range};

use base64::{Engine, engine::general_purpose::STANDARD};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    field_descriptor_proto::{Label, Type},
};

use super::{
    built_in, descriptor,
    editions::{Edition, as_proto2},
    features::{Features, copy_to_map_entries},
    options::{OptionTarget, flag, written},
    spellings::respell,
    wire::Value,
    zero,
};
use crate::{error::Invalid, format::full_name};

#[derive(Default)]
pub(crate) struct Schema {
    /// The top-level messages of the root file.
    pub(super) messages: Vec<String>,
    definitions: HashMap<String, Named>,
    extensions: HashMap<String, Extension>,
    /// The names of the extensions, by the extended message and the field number.
    extension_names: HashMap<(String, u32), String>,
}

pub(super) enum Named {
    Message(Message),
    Enum(Symbols),
}

pub(super) struct Symbols {
    pub names: HashMap<i32, String>,
    pub numbers: HashMap<String, i32>,
    pub is_closed: bool,
    pub starts_with_zero: bool,
    file: usize,
}

pub(super) struct Message {
    pub name: String,
    pub fields: Vec<Field>,
    pub oneofs: Vec<String>,
    pub required_count: usize,
    /// The nested messages that the schema spells out.
    pub nested: Vec<String>,
    /// Also has the entry types that `map<K, V>` stands for.
    pub nested_with_entries: Vec<String>,
    pub is_map_entry: bool,
    /// Sorted indexes into `fields`.
    by_number: Vec<usize>,
    by_name: Vec<usize>,
    /// Sorted by their starts.
    extension_ranges: Vec<Range<i32>>,
    package_len: usize,
    file: usize,
}

pub(super) struct Field {
    /// An extension has its full name here.
    pub name: String,
    pub json_name: String,
    pub number: u32,
    pub kind: Kind,
    pub is_repeated: bool,
    /// Whether a missing value differs from the default value.
    pub is_optional: bool,
    pub is_required: bool,
    pub is_group: bool,
    pub is_packed: bool,
    /// `None` also for the oneof that a descriptor adds for each optional field of proto3.
    pub oneof: Option<i32>,
}

pub(super) enum Kind {
    Scalar(Type),
    /// The full name of a message or an enum. An unknown one fails only the records that use the field.
    Named(String),
}

struct Extension {
    extended: String,
    field: Field,
}

#[derive(Clone)]
pub(super) struct File {
    pub descriptor: FileDescriptorProto,
    pub edition: Option<Edition>,
    pub features: Features,
    pub is_text: bool,
}

impl Schema {
    pub fn parse(root: &str, references: &[String]) -> Result<Self, Invalid> {
        let texts = iter::once(root).chain(references.iter().map(String::as_str));
        Self::link(texts.map(File::parse), Some(&built_in::TYPES))
    }

    /// The first file is the root, and the first definition of a name counts.
    pub(super) fn link(
        files: impl Iterator<Item = Result<File, Invalid>>,
        base: Option<&Self>,
    ) -> Result<Self, Invalid> {
        let mut schema = Self::default();
        for (index, file) in files.enumerate() {
            let file = file?;
            let top = &file.descriptor;
            let messages = schema.add(&file, index, top.package(), &top.message_type, &top.enum_type)?;
            schema.add_extensions(&file, top.package(), &top.extension)?;
            if index == 0 {
                schema.messages = messages;
            }
        }
        let may_be_group = |it: &Named| matches!(it, Named::Message(it) if !it.is_map_entry);
        let names: HashMap<_, _> =
            schema.definitions.iter().map(|it| (it.0.clone(), may_be_group(it.1))).collect();
        let look_up =
            |name: &str| names.get(name).copied().or_else(|| base?.definitions.get(name).map(may_be_group));
        let exists = |name: &str| look_up(name).is_some();
        let qualify = |scope: &str, field: &mut Field| {
            if let Kind::Named(name) = &mut field.kind {
                *name = resolve(scope, name, &exists);
                // An edition can ask for groups in a whole file, but enums and maps keep their encoding.
                field.is_group = field.is_group && look_up(name) != Some(false);
            }
        };
        for definition in schema.definitions.values_mut() {
            let Named::Message(message) = definition else { continue };
            message.fields.iter_mut().for_each(|it| qualify(&message.name, it));
        }
        for (name, Extension { extended, field }) in &mut schema.extensions {
            qualify(name, field);
            *extended = resolve(name, extended, &exists);
            // If two extensions share a number, the choice must not depend on the order of the hash map.
            let chosen = schema.extension_names.entry((extended.clone(), field.number)).or_default();
            if *name > *chosen {
                chosen.clone_from(name);
            }
        }
        Ok(schema)
    }

    pub(super) fn type_names(&self) -> impl Iterator<Item = &str> {
        self.definitions.keys().map(String::as_str)
    }

    pub(super) fn find(&self, name: &str) -> Option<&Named> {
        self.definitions.get(name).or_else(|| built_in::TYPES.definitions.get(name))
    }

    pub(super) fn message(&self, name: &str) -> Option<&Message> {
        match self.find(name)? {
            Named::Message(message) => Some(message),
            Named::Enum(_) => None,
        }
    }

    /// The index of the file that defines a type. A built-in type has none.
    pub(super) fn file_of(&self, name: &str) -> Option<usize> {
        let (Named::Message(Message { file, .. }) | Named::Enum(Symbols { file, .. })) =
            self.definitions.get(name)?;
        Some(*file)
    }

    /// The messages that the root file spells out, outer ones first.
    pub(super) fn own_messages(&self) -> Vec<&Message> {
        let mut all: Vec<_> = self.messages.iter().filter_map(|it| self.message(it)).collect();
        let mut next = 0;
        while let Some(&message) = all.get(next) {
            all.extend(message.nested.iter().filter_map(|it| self.message(it)).filter(|it| !it.is_map_entry));
            next += 1;
        }
        all
    }

    pub(super) fn type_of(&self, field: &Field) -> Option<&Named> {
        match &field.kind {
            Kind::Scalar(_) => None,
            Kind::Named(name) => self.find(name),
        }
    }

    /// The key and the value, if the field is a map.
    pub(super) fn map(&self, field: &Field) -> Option<(&Field, &Field)> {
        match self.type_of(field)? {
            Named::Message(entry) if entry.is_map_entry => entry.numbered(1).zip(entry.numbered(2)),
            _ => None,
        }
    }

    /// The default of a scalar or an enum.
    pub(super) fn zero(&self, field: &Field) -> Option<Value<'static>> {
        match field.kind {
            Kind::Scalar(of) => Some(zero(of)),
            Kind::Named(_) => matches!(self.type_of(field)?, Named::Enum(_)).then_some(Value::Varint(0)),
        }
    }

    /// The default of an item, if the field is a list that writers may pack.
    pub(super) fn packable(&self, field: &Field) -> Option<Value<'static>> {
        field.is_repeated.then(|| self.zero(field))?.filter(|it| !matches!(it, Value::Bytes(_)))
    }

    pub(super) fn extension_named(&self, of: &Message, scope: &str, name: &str) -> Option<&Field> {
        let find = |name: &str| self.extensions.get(name).or_else(|| built_in::TYPES.extensions.get(name));
        let extension = find(&resolve(scope, name, &|it| find(it).is_some()))?;
        (extension.extended == of.name).then_some(&extension.field)
    }

    pub(super) fn extension_numbered(&self, of: &Message, number: u32) -> Option<&Field> {
        let key = (of.name.clone(), number);
        [self, &built_in::TYPES]
            .into_iter()
            .find_map(|it| Some(&it.extensions.get(it.extension_names.get(&key)?)?.field))
    }

    pub(super) fn memory(&self) -> usize {
        let text = |it: &String| it.len() + 40;
        let field = |it: &Field| {
            let kind = if let Kind::Named(name) = &it.kind { text(name) } else { 0 };
            size_of::<Field>() + text(&it.name) + text(&it.json_name) + kind
        };
        let content = |named: &Named| -> usize {
            match named {
                Named::Message(it) => {
                    let parts = it.fields.iter().map(field).chain(it.oneofs.iter().map(text));
                    parts.sum::<usize>() + size_of_val(&it.extension_ranges[..])
                }
                Named::Enum(it) => it.numbers.keys().map(|it| 3 * text(it)).sum(),
            }
        };
        let types =
            self.definitions.iter().map(|(name, it)| 2 * size_of::<Named>() + 4 * text(name) + content(it));
        types.chain(self.extensions.values().map(|it| 2 * (field(&it.field) + text(&it.extended)))).sum()
    }

    /// Returns the messages that the file spells out. Both parsers limit the depth of this recursion.
    fn add(
        &mut self,
        file: &File,
        index: usize,
        scope: &str,
        messages: &[DescriptorProto],
        enums: &[EnumDescriptorProto],
    ) -> Result<Vec<String>, Invalid> {
        for enumeration in enums {
            let symbols = Symbols {
                // Of several aliases, the first is shown.
                names: enumeration.value.iter().rev().map(|it| (it.number(), it.name().into())).collect(),
                numbers: enumeration.value.iter().map(|it| (it.name().into(), it.number())).collect(),
                is_closed: file.features.with(OptionTarget::Enum, written!(enumeration))?.is_closed,
                starts_with_zero: enumeration.value.first().is_some_and(|it| it.number() == 0),
                file: index,
            };
            self.definitions.entry(full_name(scope, enumeration.name())?).or_insert(Named::Enum(symbols));
        }
        let mut counted = Vec::new();
        for message in messages {
            let name = full_name(scope, message.name())?;
            if !(file.is_text && message.options.as_ref().is_some_and(|it| it.map_entry())) {
                counted.push(name.clone());
            }
            self.add_extensions(file, &name, &message.extension)?;
            let mut fields: Vec<_> =
                message.field.iter().map(|it| file.field(it)).collect::<Result<_, _>>()?;
            if is_map_entry(message) {
                fields.iter_mut().for_each(|it| it.is_group = false);
            }
            let mut extension_ranges: Vec<_> =
                message.extension_range.iter().map(|it| it.start()..it.end()).collect();
            extension_ranges.sort_by_key(|it| it.start);
            let mut by_number: Vec<_> = (0..fields.len()).collect();
            let mut by_name = by_number.clone();
            by_number.sort_by_key(|&it| fields[it].number);
            by_name.sort_by_key(|&it| &fields[it].name);
            let all_nested = message.nested_type.iter().map(|it| full_name(&name, it.name()));
            let message = Message {
                required_count: fields.iter().filter(|it| it.is_required).count(),
                oneofs: message.oneof_decl.iter().map(|it| it.name().into()).collect(),
                nested: self.add(file, index, &name, &message.nested_type, &message.enum_type)?,
                nested_with_entries: all_nested.collect::<Result<_, _>>()?,
                is_map_entry: is_map_entry(message),
                name: name.clone(),
                file: index,
                fields,
                by_number,
                by_name,
                extension_ranges,
                package_len: file.descriptor.package().len(),
            };
            self.definitions.entry(name).or_insert(Named::Message(message));
        }
        Ok(counted)
    }

    fn add_extensions(
        &mut self,
        file: &File,
        scope: &str,
        fields: &[FieldDescriptorProto],
    ) -> Result<(), Invalid> {
        for it in fields {
            let field = Field { name: full_name(scope, it.name())?, is_optional: true, ..file.field(it)? };
            let extended = full_name("", it.extendee())?;
            self.extensions.entry(field.name.clone()).or_insert(Extension { extended, field });
        }
        Ok(())
    }
}

impl Message {
    pub fn name_in_package(&self) -> &str {
        self.name[self.package_len..].trim_start_matches('.')
    }

    pub fn takes_extension(&self, number: i32) -> bool {
        let started = self.extension_ranges.partition_point(|it| it.start <= number);
        self.extension_ranges[..started].last().is_some_and(|it| it.contains(&number))
    }

    pub fn numbered(&self, number: u32) -> Option<&Field> {
        let at = self.by_number.binary_search_by_key(&number, |&it| self.fields[it].number).ok()?;
        Some(&self.fields[self.by_number[at]])
    }

    pub fn named(&self, name: &str) -> Option<&Field> {
        let at = self.by_name.binary_search_by_key(&name, |&it| &self.fields[it].name).ok()?;
        Some(&self.fields[self.by_name[at]])
    }

    pub fn oneof(&self, field: &Field) -> Option<&str> {
        self.oneofs.get(field.oneof? as usize).map(String::as_str)
    }
}

impl Field {
    pub fn type_name(&self) -> String {
        match &self.kind {
            Kind::Scalar(of) => keyword(*of),
            Kind::Named(name) => name.clone(),
        }
    }
}

impl File {
    /// Accepts source text, or a descriptor in Base64 as some clients register it.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        let text = text.trim_start_matches('\u{feff}');
        let binary = STANDARD.decode(text.trim()).ok();
        let (mut descriptor, edition) = match &binary {
            Some(bytes) => descriptor::read(bytes)
                .map_err(|why| format!("it is neither Protobuf text nor a descriptor: {why}"))?,
            None => parse_text(text).or_else(|error| parse_text(&respell(text).ok_or(error)?))?,
        };
        descriptor.source_code_info = None;
        let features =
            Features::of_syntax(descriptor.syntax()).with(OptionTarget::File, written!(descriptor))?;
        Ok(Self { descriptor, edition, features, is_text: binary.is_none() })
    }

    fn field(&self, field: &FieldDescriptorProto) -> Result<Field, Invalid> {
        let features = self.features.with(OptionTarget::Field, written!(field));
        let features = features.map_err(|why| format!("{:.200}: {why}", field.name()))?;
        Ok(Field {
            name: field.name().into(),
            json_name: field.json_name.clone().unwrap_or_else(|| camel_case(field.name())),
            number: field.number() as u32,
            kind: match field.type_name() {
                "" => Kind::Scalar(field.r#type()),
                name => Kind::Named(full_name("", name)?),
            },
            is_repeated: field.label() == Label::Repeated,
            is_optional: !features.is_implicit || field.oneof_index.is_some() || field.proto3_optional(),
            is_required: field.label() == Label::Required || features.is_required,
            is_group: field.r#type() == Type::Group
                || (features.is_delimited && !field.type_name().is_empty()),
            is_packed: flag(written!(field), "packed").unwrap_or(!features.is_expanded),
            oneof: oneof_index(field),
        })
    }
}

fn parse_text(text: &str) -> Result<(FileDescriptorProto, Option<Edition>), Invalid> {
    let (rewritten, edition) = as_proto2(text)?.unzip();
    let text = rewritten.as_deref().unwrap_or(text);
    let mut file = protox_parse::parse("schema", text).map_err(|error| {
        let start = error.span().unwrap_or_default().start;
        let line = 1 + text.bytes().take(start).filter(|&it| it == b'\n').count();
        format!("line {line}: {:.300}", error.to_string())
    })?;
    if edition.is_some() {
        file.syntax = Some("editions".into());
        file.message_type.iter_mut().for_each(copy_to_map_entries);
    }
    Ok((file, edition))
}

pub(super) fn oneof_index(field: &FieldDescriptorProto) -> Option<i32> {
    field.oneof_index.filter(|_| !field.proto3_optional())
}

/// Confluent's registry spells out the entry type of a map if it was given a descriptor.
pub(super) fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|it| it.map_entry())
        || flag(written!(message), "map_entry") == Some(true)
}

pub(super) fn keyword(of: Type) -> String {
    of.as_str_name().trim_start_matches("TYPE_").to_ascii_lowercase()
}

/// The default JSON name of a field.
pub(super) fn camel_case(name: &str) -> String {
    let pairs = iter::once(' ').chain(name.chars()).zip(name.chars()).filter(|it| it.1 != '_');
    pairs.map(|(before, it)| if before == '_' { it.to_ascii_uppercase() } else { it }).collect()
}

/// Looks for a name from the innermost scope outwards.
pub(super) fn resolve(scope: &str, name: &str, exists: &dyn Fn(&str) -> bool) -> String {
    if let Some(absolute) = name.strip_prefix('.') {
        return absolute.into();
    }
    iter::successors(Some(scope), |it| Some(it.rsplit_once('.')?.0))
        .map(|scope| [scope, name].join("."))
        .find(|it| exists(it))
        .unwrap_or_else(|| name.into())
}
