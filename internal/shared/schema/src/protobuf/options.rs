//! Converts options between text and the binary form that descriptors have.
//!
//! An option has many spellings. Encoding and printing it yields one. An option that matches no known declaration
//! is no error: text keeps it as it is, and a descriptor cannot have it.

use std::{iter, slice};

use prost_types::{UninterpretedOption, field_descriptor_proto::Type, uninterpreted_option::NamePart};

use super::{
    encode::{number, write_message},
    scalar,
    schema::{Field, Kind, Message, Named, Schema},
    wire::{Budget, Entries, Entry, Value},
};
use crate::{
    error::Invalid,
    format,
    input::{Input, deeper},
    json::Json,
};

/// Limits the parts of an option's name, and the nesting of its value.
const DEPTH_MAX: usize = 32;
/// Limits the printed options of one declaration. A few bytes of a descriptor can stand for a long name.
const ITEM_STEPS_PER_BYTE: usize = 4;

/// The uninterpreted options of any declaration.
macro_rules! written {
    ($declaration:expr) => {
        $declaration.options.as_ref().map_or(&[][..], |it| &it.uninterpreted_option[..])
    };
}
pub(super) use written;

/// The kinds of declarations. `google.protobuf` has a message of options for each, such as `FileOptions`.
#[derive(Clone, Copy, Debug)]
pub(super) enum OptionTarget {
    File,
    Message,
    Field,
    Oneof,
    ExtensionRange,
    Enum,
    EnumValue,
    Service,
    Method,
}

pub(super) struct Options<'a> {
    pub schema: &'a Schema,
    pub scope: &'a str,
    /// Leaves out the features that only `protoc` reads. Generated code lacks them, and must still find its schema.
    pub omits_source_features: bool,
}

impl<'a> Options<'a> {
    pub fn new(schema: &'a Schema, scope: &'a str) -> Self {
        Self { schema, scope, omits_source_features: false }
    }
}

impl Options<'_> {
    pub fn encode(&self, option_target: OptionTarget, option: &UninterpretedOption) -> Option<Vec<u8>> {
        if option.name.is_empty() {
            return option.string_value.clone();
        }
        self.encode_path(self.declaration(option_target)?, &option.name, &mut Tokens(&literal(option)), 0)
    }

    /// Returns `name = value` for each option.
    pub fn print(
        &self,
        option_target: OptionTarget,
        options: &[UninterpretedOption],
    ) -> Result<Vec<String>, Invalid> {
        let mut bytes = Vec::new();
        let mut printed = Vec::new();
        for option in options {
            if let Some(encoded) = self.encode(option_target, option) {
                bytes.extend(encoded);
                continue;
            }
            let part = |it: &NamePart| {
                if it.is_extension { format!("({})", it.name_part) } else { it.name_part.clone() }
            };
            printed.push(format!(
                "{} = {}",
                option.name.iter().map(part).collect::<Vec<_>>().join("."),
                literal(option)
            ));
        }
        if !bytes.is_empty()
            && let Some(message) = self.declaration(option_target)
        {
            printed.extend(self.print_fields(
                message,
                &[Entry::of(Value::Bytes(&bytes))],
                &mut Budget::new(),
                0,
            )?);
        }
        Ok(printed)
    }

    fn declaration(&self, option_target: OptionTarget) -> Option<&Message> {
        self.schema.message(&format!("google.protobuf.{option_target:?}Options"))
    }

    fn field<'a>(&'a self, message: &'a Message, name: &str, is_extension: bool) -> Option<&'a Field> {
        if name.len() > format::NAME_BYTES_MAX {
            return None;
        }
        if is_extension {
            self.schema.extension_named(message, self.scope, name)
        } else {
            message.named(name)
        }
    }

    fn encode_path(
        &self,
        message: &Message,
        path: &[NamePart],
        tokens: &mut Tokens<'_>,
        depth: usize,
    ) -> Option<Vec<u8>> {
        let (first, rest) = path.split_first().filter(|_| depth < DEPTH_MAX)?;
        let field = self.field(message, &first.name_part, first.is_extension)?;
        let mut out = Vec::new();
        if rest.is_empty() {
            self.encode_value(field, tokens, &mut out, depth)?;
        } else {
            let Named::Message(inner) = self.schema.type_of(field)? else { return None };
            write_message(field, &self.encode_path(inner, rest, tokens, depth + 1)?, &mut out);
        }
        Some(out)
    }

    fn encode_value(
        &self,
        field: &Field,
        tokens: &mut Tokens<'_>,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Option<()> {
        match (&field.kind, self.schema.type_of(field)) {
            (Kind::Scalar(Type::String | Type::Bytes), _) => {
                Value::Bytes(&tokens.string()?).write(field.number, out)
            }
            (Kind::Scalar(of), _) => number(*of, &tokens.signed()?)?.write(field.number, out),
            (_, Some(Named::Enum(symbols))) => {
                let word = tokens.signed()?;
                let value = symbols.numbers.get(&word).copied().or_else(|| word.parse().ok())?;
                Value::Varint(value as u64).write(field.number, out);
            }
            (_, Some(Named::Message(message))) if depth < DEPTH_MAX => {
                write_message(field, &self.encode_message(message, tokens, depth + 1)?, out)
            }
            _ => return None,
        }
        Some(())
    }

    fn encode_message(&self, message: &Message, tokens: &mut Tokens<'_>, depth: usize) -> Option<Vec<u8>> {
        let end = match tokens.word()? {
            "{" => '}',
            "<" => '>',
            _ => return None,
        };
        let mut out = Vec::new();
        while !tokens.skip(end) {
            let field = match tokens.word()? {
                "[" => {
                    let name: String = iter::from_fn(|| tokens.word().filter(|it| *it != "]")).collect();
                    self.field(message, &name, true)?
                }
                // A group goes by the name of its type.
                name => message
                    .named(name)
                    .or_else(|| message.named(&name.to_ascii_lowercase()).filter(|it| it.is_group))?,
            };
            tokens.skip(':');
            if tokens.skip('[') {
                while !tokens.skip(']') {
                    self.encode_value(field, tokens, &mut out, depth)?;
                    tokens.skip(',');
                }
            } else {
                self.encode_value(field, tokens, &mut out, depth)?;
            }
            tokens.skip(',');
            tokens.skip(';');
        }
        Some(out)
    }

    /// Depth 0 has the syntax of options, and deeper levels have Protobuf's text format.
    fn print_fields(
        &self,
        message: &Message,
        parts: &[Entry<'_>],
        budget: &mut Budget,
        depth: usize,
    ) -> Result<Vec<String>, Invalid> {
        let mut printed = Vec::new();
        for found in Entries::read(parts, budget)?.by_field() {
            let own = message.numbered(found[0].number);
            let Some(field) = own.or_else(|| self.schema.extension_numbered(message, found[0].number)) else {
                continue;
            };
            let is_implicit = !(field.is_optional || field.is_repeated || message.is_map_entry)
                && self.schema.zero(field).is_some();
            if is_implicit && found.last().is_some_and(|it| it.value.is_zero()) {
                continue;
            }
            let is_shadowed =
                || self.scope.split('.').skip(1).any(|it| field.name.split('.').next() == Some(it));
            let group_name = || field.type_name().rsplit('.').take(1).collect::<String>();
            let name = match (own, depth) {
                (Some(_), _) if field.is_group && group_name().to_ascii_lowercase() == field.name => {
                    group_name()
                }
                (Some(_), _) => field.name.clone(),
                (None, 0) => format!("({}{})", if is_shadowed() { "." } else { "" }, field.name),
                (None, _) => format!("[{}]", field.name),
            };
            let values = self.print_values(field, found, budget, deeper(depth)?)?;
            let is_for_source = match name.as_str() {
                "enforce_naming_style" | "default_symbol_visibility" => {
                    message.name == "google.protobuf.FeatureSet"
                }
                "features" => depth == 0 && values == ["{  }"],
                _ => false,
            };
            match (depth, field.is_repeated) {
                _ if is_for_source && self.omits_source_features => {}
                (0, _) => printed.extend(values.iter().map(|it| format!("{name} = {it}"))),
                (_, true) => printed.push(format!("{name}: [{}]", values.join(", "))),
                (_, false) => printed.push(format!("{name}: {}", values.concat())),
            }
        }
        Ok(printed)
    }

    fn print_values(
        &self,
        field: &Field,
        found: &[Entry<'_>],
        budget: &mut Budget,
        depth: usize,
    ) -> Result<Vec<String>, Invalid> {
        if !field.is_repeated {
            return Ok(vec![self.print_value(field, found, budget, depth)?]);
        }
        let mut values = Vec::new();
        for entry in found {
            if let (Some(zero), Value::Bytes(packed)) = (self.schema.packable(field), entry.value) {
                let mut input = Input(packed);
                while !input.0.is_empty() {
                    values.push(self.print_value(
                        field,
                        &[Entry::of(zero.read_same(&mut input)?)],
                        budget,
                        depth,
                    )?);
                }
            } else {
                values.push(self.print_value(field, slice::from_ref(entry), budget, depth)?);
            }
        }
        if self.schema.map(field).is_some() {
            values.sort();
        }
        Ok(values)
    }

    fn print_value(
        &self,
        field: &Field,
        found: &[Entry<'_>],
        budget: &mut Budget,
        depth: usize,
    ) -> Result<String, Invalid> {
        let text = match (&field.kind, self.schema.type_of(field), found.last().map(|it| it.value)) {
            (Kind::Scalar(Type::String | Type::Bytes), _, Some(Value::Bytes(bytes))) => quote(bytes),
            (Kind::Scalar(of), ..) => {
                let mut json = Json::for_payload(&[], usize::MAX);
                scalar(*of, found, &mut json)?;
                json.finish().trim_matches('"').replace("Infinity", "inf").to_ascii_lowercase()
            }
            (_, Some(Named::Enum(symbols)), Some(Value::Varint(it))) => {
                symbols.names.get(&(it as i32)).cloned().unwrap_or_else(|| (it as i32).to_string())
            }
            (_, Some(Named::Message(message)), _) => {
                format!("{{ {} }}", self.print_fields(message, found, budget, depth)?.join(", "))
            }
            _ => return Err(format!("the option {} has a value of the wrong type", field.name).into()),
        };
        budget.spend(ITEM_STEPS_PER_BYTE * (field.name.len() + text.len()))?;
        Ok(text)
    }
}

/// The value of a standard boolean option in a file that was parsed from text.
pub(super) fn flag(options: &[UninterpretedOption], name: &str) -> Option<bool> {
    let option = options
        .iter()
        .find(|it| matches!(&it.name[..], [part] if part.name_part == name && !part.is_extension))?;
    option.identifier_value().parse().ok()
}

/// A string literal. Other alphabets stay unescaped, so that documentation is readable.
pub(super) fn quote(bytes: &[u8]) -> String {
    let octal = |byte: &u8| format!("\\{byte:03o}");
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            match char {
                '"' | '\\' | '\n' | '\r' | '\t' => text.extend(char.escape_default()),
                _ if char.is_control() => text.extend(char.to_string().as_bytes().iter().map(octal)),
                _ => text.push(char),
            }
        }
        text.extend(chunk.invalid().iter().map(octal));
    }
    text + "\""
}

fn literal(option: &UninterpretedOption) -> String {
    (option.identifier_value.clone())
        .or_else(|| option.positive_int_value.map(|it| it.to_string()))
        .or_else(|| option.negative_int_value.map(|it| it.to_string()))
        .or_else(|| option.double_value.map(|it| format!("{it:?}")))
        .or_else(|| option.string_value.as_deref().map(quote))
        .unwrap_or_else(|| format!("{{ {} }}", option.aggregate_value()))
}

/// The rest of an option's value. The parser has put spaces between the tokens, and has unified numbers and escapes.
struct Tokens<'a>(&'a str);

impl<'a> Tokens<'a> {
    fn skip(&mut self, sign: char) -> bool {
        self.0.trim_start().strip_prefix(sign).map(|rest| self.0 = rest).is_some()
    }

    fn word(&mut self) -> Option<&'a str> {
        let text = self.0.trim_start();
        let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
        self.0 = rest;
        Some(word).filter(|it| !it.is_empty())
    }

    fn signed(&mut self) -> Option<String> {
        Some([if self.skip('-') { "-" } else { "" }, self.word()?].concat())
    }

    /// Joins adjacent literals.
    fn string(&mut self) -> Option<Vec<u8>> {
        let mut joined: Option<Vec<u8>> = None;
        while self.skip('"') {
            let out = joined.get_or_insert_default();
            let mut bytes = self.0.bytes();
            loop {
                out.push(match bytes.next()? {
                    b'"' => break,
                    b'\\' => match bytes.next()? {
                        b'n' => b'\n',
                        b'r' => b'\r',
                        b't' => b'\t',
                        b'x' => u8::from_str_radix(str::from_utf8(&[bytes.next()?, bytes.next()?]).ok()?, 16)
                            .ok()?,
                        first @ b'0'..=b'3' => {
                            (first & 7) << 6 | (bytes.next()? & 7) << 3 | bytes.next()? & 7
                        }
                        other => other,
                    },
                    other => other,
                });
            }
            self.0 = &self.0[self.0.len() - bytes.len()..];
        }
        joined
    }
}
