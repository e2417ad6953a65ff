//! Turns a Protobuf message into JSON, without building a tree of its values.

mod built_in;
mod check;
mod compare;
mod definition;
mod descriptor;
mod editions;
mod encode;
mod features;
mod indexes;
mod options;
mod print;
mod review;
mod schema;
mod spellings;
mod validate;
mod well_known;
mod wire;

use std::{collections::BTreeMap, slice};

pub(crate) use definition::Definition;
pub use indexes::ProtobufChoice;
use indexes::Reading;
use prost_types::field_descriptor_proto::Type;
pub(crate) use schema::Schema;
use schema::{Field, Kind, Message, Named};
use wire::{Budget, Entries, Entry, MISMATCH, Value};

use crate::{
    error::Invalid,
    input::{Input, deeper, utf8, zigzag},
    json::Json,
};

/// Returns a warning if the payload may be another message.
pub(crate) fn decode(
    schema: &Schema,
    payload: &[u8],
    choice: &ProtobufChoice,
    json: &mut Json,
) -> Result<Option<String>, Invalid> {
    let Reading { message, bytes, ambiguity } = indexes::read(schema, payload, choice)?;
    Decoder { schema, json, budget: Budget::new() }.message(message, &[Entry::of(Value::Bytes(bytes))], 0)?;
    Ok(ambiguity)
}

struct Decoder<'a> {
    schema: &'a Schema,
    json: &'a mut Json,
    budget: Budget,
}

impl Decoder<'_> {
    fn message(&mut self, message: &Message, parts: &[Entry<'_>], depth: usize) -> Result<(), Invalid> {
        let depth = deeper(depth)?;
        self.budget.spend(message.fields.len())?;
        let entries = Entries::read(parts, &mut self.budget)?;
        if self.well_known(message, &entries, depth)? {
            return Ok(());
        }
        self.json.raw("{")?;
        self.fields(message, &entries, depth)?;
        self.json.raw("}")
    }

    fn fields(&mut self, message: &Message, entries: &Entries<'_>, depth: usize) -> Result<(), Invalid> {
        for field in &message.fields {
            let mut found = entries.get(field.number);
            if field.oneof.is_some() && !found.is_empty() {
                // A member of a oneof clears the members before it.
                self.budget.spend(message.fields.len())?;
                let others =
                    message.fields.iter().filter(|it| it.oneof == field.oneof && it.number != field.number);
                let cleared = others.filter_map(|it| Some(entries.get(it.number).last()?.position)).max();
                found = &found[found.partition_point(|it| Some(it.position) < cleared)..];
            }
            if !found.is_empty()
                || field.is_repeated
                || (!field.is_optional && self.schema.zero(field).is_some())
            {
                self.json.key(&field.name)?;
                self.field(field, found, depth)?;
            }
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, found: &[Entry<'_>], depth: usize) -> Result<(), Invalid> {
        if !field.is_repeated {
            return self.single(field, found, depth);
        }
        if let Some((key, value)) = self.schema.map(field) {
            return self.map(key, value, found, depth);
        }
        self.json.raw("[")?;
        let packable = self.schema.packable(field);
        for entry in found {
            if let (Some(zero), Value::Bytes(packed)) = (packable, entry.value) {
                let mut input = Input(packed);
                while !input.0.is_empty() {
                    self.json.item()?;
                    self.single(field, &[Entry::of(zero.read_same(&mut input)?)], depth)?;
                }
            } else {
                self.json.item()?;
                self.single(field, slice::from_ref(entry), depth)?;
            }
        }
        self.json.raw("]")
    }

    /// Sorts by the text of the keys, since writers use any order. Of equal keys, the last counts.
    fn map(&mut self, key: &Field, value: &Field, found: &[Entry<'_>], depth: usize) -> Result<(), Invalid> {
        let Kind::Scalar(key_type) = key.kind else { return Err("the key of a map is not a scalar".into()) };
        let mut pairs = BTreeMap::new();
        for pair in found.chunks(1) {
            let entries = Entries::read(pair, &mut self.budget)?;
            let text = if key_type == Type::String {
                utf8(entries.bytes(key.number)?)?.to_owned()
            } else {
                let mut json = Json::for_payload(&[], usize::MAX);
                scalar(key_type, entries.get(key.number), &mut json)?;
                json.finish().replace('"', "")
            };
            pairs.insert(text, pair);
        }
        self.json.raw("{")?;
        for (key, pair) in pairs {
            self.json.key(&key)?;
            let entries = Entries::read(pair, &mut self.budget)?;
            self.single(value, entries.get(value.number), depth)?;
        }
        self.json.raw("}")
    }

    /// Writes one value: the last occurrence, all occurrences of a message merged, or else the default.
    fn single(&mut self, field: &Field, found: &[Entry<'_>], depth: usize) -> Result<(), Invalid> {
        let name = match &field.kind {
            Kind::Scalar(of) => return scalar(*of, found, self.json),
            Kind::Named(name) => name,
        };
        match self.schema.find(name).ok_or_else(|| format!("the type {name:.200} is not defined"))? {
            Named::Message(message) => self.message(message, found, depth),
            Named::Enum(_) if name == "google.protobuf.NullValue" => self.json.raw("null"),
            Named::Enum(symbols) => match found.last().map_or(Value::Varint(0), |it| it.value) {
                Value::Varint(number) => match symbols.names.get(&(number as i32)) {
                    Some(symbol) => self.json.string(symbol),
                    None => self.json.literal(number as i32),
                },
                _ => Err(MISMATCH.into()),
            },
        }
    }
}

fn zero(of: Type) -> Value<'static> {
    match of {
        Type::Float | Type::Fixed32 | Type::Sfixed32 => Value::Fixed32(0),
        Type::Double | Type::Fixed64 | Type::Sfixed64 => Value::Fixed64(0),
        Type::String | Type::Bytes => Value::Bytes(&[]),
        _ => Value::Varint(0),
    }
}

fn scalar(of: Type, found: &[Entry<'_>], json: &mut Json) -> Result<(), Invalid> {
    match (of, found.last().map_or(zero(of), |it| it.value)) {
        (Type::Bool, Value::Varint(it)) => json.literal(it != 0),
        (Type::Int32, Value::Varint(it)) => json.literal(it as i32),
        (Type::Uint32, Value::Varint(it)) => json.literal(it as u32),
        (Type::Sint32, Value::Varint(it)) => json.literal(zigzag(u64::from(it as u32))),
        (Type::Fixed32, Value::Fixed32(it)) => json.literal(it),
        (Type::Sfixed32, Value::Fixed32(it)) => json.literal(it as i32),
        (Type::Int64, Value::Varint(it)) | (Type::Sfixed64, Value::Fixed64(it)) => json.quoted(it as i64),
        (Type::Uint64, Value::Varint(it)) | (Type::Fixed64, Value::Fixed64(it)) => json.quoted(it),
        (Type::Sint64, Value::Varint(it)) => json.quoted(zigzag(it)),
        (Type::Float, Value::Fixed32(it)) => json.float(f32::from_bits(it)),
        (Type::Double, Value::Fixed64(it)) => json.float(f64::from_bits(it)),
        (Type::String, Value::Bytes(it)) => json.string(utf8(it)?),
        (Type::Bytes, Value::Bytes(it)) => json.bytes(it),
        _ => Err(MISMATCH.into()),
    }
}
