//! Turns a Protobuf message into JSON, without building a tree of its values.

mod built_in;
mod schema;
mod well_known;
mod wire;

use std::{collections::BTreeMap, slice};

use prost_types::field_descriptor_proto::Type;
pub(crate) use schema::Schema;
use schema::{Definition, Field, Kind, Message};
use wire::{Budget, Entries, Entry, MISMATCH, Value};

use crate::{
    error::Invalid,
    input::{Input, deeper, utf8, zigzag},
    json::Json,
};

/// The payload begins with the path to its message in the schema: a count, then indexes. Count 0 stands for `[0]`.
pub(crate) fn decode(schema: &Schema, payload: &[u8], json: &mut Json) -> Result<(), Invalid> {
    let mut input = Input(payload);
    let count = u8::try_from(input.signed()?).map_err(|_| "its message indexes are invalid")?;
    let (mut name, mut choices) = (schema.messages.first(), &schema.messages[..]);
    for _ in 0..count {
        let chosen = input.choose(choices, "message")?;
        (name, choices) = (Some(chosen), schema.message(chosen).map_or(&[][..], |it| &it.nested));
    }
    let message = name.and_then(|it| schema.message(it)).ok_or("the schema has no message")?;
    Decoder { schema, json, budget: Budget::new() }.message(message, &[Entry::of(Value::Bytes(input.0))], 0)
}

struct Decoder<'a> {
    schema: &'a Schema,
    json: &'a mut Json,
    budget: Budget,
}

impl<'a> Decoder<'a> {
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
            if !found.is_empty() || field.is_repeated || (!field.is_optional && self.zero(field).is_some()) {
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
        if let Some(Definition::Message(Message { is_map_entry: true, fields, .. })) = self.definition(field)
            && let [key, value] = &fields[..]
        {
            return self.map(key, value, found, depth);
        }
        self.json.raw("[")?;
        let packable = self.zero(field).filter(|it| !matches!(it, Value::Bytes(_)));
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
            Definition::Message(message) => self.message(message, found, depth),
            Definition::Enum(_) if name == "google.protobuf.NullValue" => self.json.raw("null"),
            Definition::Enum(symbols) => match found.last().map_or(Value::Varint(0), |it| it.value) {
                Value::Varint(number) => match symbols.get(&(number as i32)) {
                    Some(symbol) => self.json.string(symbol),
                    None => self.json.literal(number as i32),
                },
                _ => Err(MISMATCH.into()),
            },
        }
    }

    fn definition(&self, field: &Field) -> Option<&'a Definition> {
        match &field.kind {
            Kind::Scalar(_) => None,
            Kind::Named(name) => self.schema.find(name),
        }
    }

    /// The default of a scalar or an enum.
    fn zero(&self, field: &Field) -> Option<Value<'static>> {
        match field.kind {
            Kind::Scalar(of) => Some(zero(of)),
            Kind::Named(_) => {
                matches!(self.definition(field)?, Definition::Enum(_)).then_some(Value::Varint(0))
            }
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
