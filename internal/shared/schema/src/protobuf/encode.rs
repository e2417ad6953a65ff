//! Turns JSON into a Protobuf message. It accepts the decoder's output and Protobuf's JSON mapping.

use std::collections::{BTreeMap, HashMap};

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use num_bigint::BigInt;
use prost::Message as _;
use prost_types::{Duration, Timestamp, field_descriptor_proto::Type};

use super::{
    schema::{Field, Kind, Message, Named, Schema},
    well_known::{Form, form, snake_case},
    wire::{Value, write_group},
};
use crate::{
    input::deeper,
    json::node::Node,
    mismatch::Mismatch,
    number::{float, integer},
    readable,
};

pub(super) struct Encoder<'a>(pub &'a Schema);

impl Encoder<'_> {
    pub fn message(&self, message: &Message, json: &Node, depth: usize) -> Result<Vec<u8>, Mismatch> {
        let mut out = Vec::new();
        let depth = deeper(depth)?;
        match (form(message), json) {
            (Some(Form::Timestamp), Node::String(text)) => {
                let is_in_range = |it: &Timestamp| readable::timestamp(it.seconds, it.nanos.into()).is_some();
                let time = text.parse().ok().filter(is_in_range);
                out = time.ok_or("expected a time such as 2030-01-31T12:00:00Z")?.encode_to_vec()
            }
            (Some(Form::Duration), Node::String(text)) => {
                let is_in_range = |it: &Duration| readable::duration(it.seconds, it.nanos.into()).is_some();
                let duration = text.parse().ok().filter(is_in_range);
                out = duration.ok_or("expected a duration such as 1.5s")?.encode_to_vec()
            }
            (Some(Form::Decimal), Node::String(_) | Node::Number(_)) => {
                out = decimal(word(json).trim_ascii()).ok_or("expected a decimal such as 12.30")?
            }
            (Some(Form::FieldMask), Node::String(text)) => {
                for path in snake_case(text).split(',').filter(|it| !it.is_empty()) {
                    Value::Bytes(path.as_bytes()).write(1, &mut out);
                }
            }
            (Some(Form::Any), _) if json["@type"].as_str().is_some() => self.any(json, &mut out, depth)?,
            (Some(Form::Value), Node::Number(text)) if !float(text).is_some_and(f64::is_finite) => {
                return Err("google.protobuf.Value holds only finite numbers".into());
            }
            (Some(form @ (Form::Wrapper | Form::Value)), _) => {
                let number = match (form, json) {
                    (Form::Wrapper, _) | (_, Node::Null) => 1,
                    (_, Node::Number(_)) => 2,
                    (_, Node::String(_)) => 3,
                    (_, Node::Boolean(_)) => 4,
                    (_, Node::Object(_)) => 5,
                    (_, Node::Array(_)) => 6,
                };
                self.field(
                    message.numbered(number).ok_or("the schema redefines a standard type")?,
                    json,
                    &mut out,
                    depth,
                )?;
            }
            _ => out = self.fields(message, json, None, depth)?,
        }
        Ok(out)
    }

    fn fields(
        &self,
        message: &Message,
        json: &Node,
        ignored: Option<&str>,
        depth: usize,
    ) -> Result<Vec<u8>, Mismatch> {
        let mut given = BTreeMap::new();
        let mut oneofs = HashMap::new();
        let mut out = Vec::new();
        for (name, json) in members(json)?.iter().filter(|it| Some(it.0.as_str()) != ignored) {
            let refuse = |why: String| Err(Mismatch::from(why).within(name));
            let Some(field) =
                message.named(name).or_else(|| message.fields.iter().find(|it| it.json_name == *name))
            else {
                return refuse(format!("{} has no such field", message.name));
            };
            if *json == Node::Null && (field.is_repeated || !holds_null(field)) {
                continue;
            }
            if given.insert(field.number, (field, json)).is_some() {
                return refuse("it is given twice".into());
            }
            if let Some(other) = message.oneof(field).and_then(|it| oneofs.insert(it, name.as_str())) {
                return refuse(format!("it is in a oneof with {other}; give only one of them"));
            }
        }
        if let Some(field) =
            message.fields.iter().find(|it| it.is_required && !given.contains_key(&it.number))
        {
            return Err(Mismatch::from("it is required, but missing").within(&field.name));
        }
        for (field, json) in given.into_values() {
            self.field(field, json, &mut out, depth).map_err(|it| it.within(&field.name))?;
        }
        Ok(out)
    }

    fn field(&self, field: &Field, json: &Node, out: &mut Vec<u8>, depth: usize) -> Result<(), Mismatch> {
        if !field.is_repeated {
            return self.single(field, json, field.is_optional, out, depth);
        }
        if let Some((key, value)) = self.0.map(field) {
            for (name, json) in members(json)? {
                let mut entry = Vec::new();
                for (field, json) in [(key, &Node::String(name.clone())), (value, json)] {
                    self.single(field, json, true, &mut entry, depth).map_err(|it| it.within(name))?;
                }
                write_message(field, &entry, out);
            }
            return Ok(());
        }
        let is_packed = field.is_packed && self.0.packable(field).is_some();
        let mut packed = Vec::new();
        for (index, item) in json.as_array().ok_or("expected an array")?.iter().enumerate() {
            let written = if is_packed {
                self.numeric(field, item).map(|it| it.write_untagged(&mut packed))
            } else {
                self.single(field, item, true, out, depth)
            };
            written.map_err(|it| it.at(index))?;
        }
        if !packed.is_empty() {
            Value::Bytes(&packed).write(field.number, out);
        }
        Ok(())
    }

    fn single(
        &self,
        field: &Field,
        json: &Node,
        writes_zero: bool,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        if let Some(Named::Message(message)) = self.0.type_of(field) {
            write_message(field, &self.message(message, json, depth)?, out);
            return Ok(());
        }
        let decoded;
        let value = match field.kind {
            Kind::Scalar(Type::String) => Value::Bytes(json.as_str().ok_or("expected a string")?.as_bytes()),
            Kind::Scalar(Type::Bytes) => {
                decoded = bytes(json)?;
                Value::Bytes(&decoded)
            }
            _ => self.numeric(field, json)?,
        };
        if writes_zero || !value.is_zero() {
            value.write(field.number, out);
        }
        Ok(())
    }

    fn numeric(&self, field: &Field, json: &Node) -> Result<Value<'static>, Mismatch> {
        let word = word(json);
        let value = match (&field.kind, self.0.type_of(field)) {
            (Kind::Scalar(of), _) => scalar(*of, word),
            _ if *json == Node::Null && holds_null(field) => Some(Value::Varint(0)),
            (_, Some(Named::Enum(symbols))) => symbols
                .numbers
                .get(word)
                .map(|&it| Value::Varint(it as u64))
                .or_else(|| scalar(Type::Int32, word)),
            _ => None,
        };
        value.ok_or_else(|| format!("{word:.40} is not a value of {}", field.type_name()).into())
    }

    fn any(&self, json: &Node, out: &mut Vec<u8>, depth: usize) -> Result<(), Mismatch> {
        let url = word(&json["@type"]);
        let is_wrapped = json.members().len() == 2 && json.get("value").is_some();
        let content = match url.rsplit('/').next().and_then(|it| self.0.message(it)) {
            // `Empty` may come with or without `"value": {}`.
            Some(message)
                if form(message).is_none() && !(is_wrapped && message.name == "google.protobuf.Empty") =>
            {
                self.fields(message, json, Some("@type"), depth)?
            }
            Some(message) if is_wrapped => self.message(message, &json["value"], depth)?,
            None if is_wrapped => bytes(&json["value"])?,
            Some(_) => return Err("expected only the fields @type and value".into()),
            None => return Err(format!("the schema does not define {url:.200}").into()),
        };
        Value::Bytes(url.as_bytes()).write(1, out);
        Value::Bytes(&content).write(2, out);
        Ok(())
    }
}

pub(super) fn write_message(field: &Field, content: &[u8], out: &mut Vec<u8>) {
    if field.is_group {
        write_group(field.number, content, out)
    } else {
        Value::Bytes(content).write(field.number, out)
    }
}

/// Parses the value of an option. Its rounding is part of a schema's identity, and `1e999` means infinity.
pub(super) fn number(of: Type, text: &str) -> Option<Value<'static>> {
    let float = text.parse::<f64>().ok();
    // Larger floats may have been rounded.
    let whole = float.filter(|it| it.fract() == 0.0 && it.abs() < 2f64.powi(53));
    match of {
        Type::Bool => Some(Value::Varint(text.parse::<bool>().ok()?.into())),
        Type::Float if (float? as f32).is_finite() == float?.is_finite() => {
            Some(Value::Fixed32((float? as f32).to_bits()))
        }
        Type::Double => Some(Value::Fixed64(float?.to_bits())),
        _ => integer_value(of, text.parse().ok().or(whole.map(|it| it as i128))?),
    }
}

/// Parses a number or a boolean of a record. `None` if the type cannot hold it.
fn scalar(of: Type, text: &str) -> Option<Value<'static>> {
    match of {
        // Spreadsheets write `TRUE`.
        Type::Bool => number(of, &text.to_ascii_lowercase()),
        Type::Float => float(text).map(f32::to_bits).map(Value::Fixed32),
        Type::Double => float(text).map(f64::to_bits).map(Value::Fixed64),
        _ => integer_value(of, integer(text)?),
    }
}

fn integer_value(of: Type, integer: i128) -> Option<Value<'static>> {
    let zigzag = |it: i64| Value::Varint((it << 1 ^ it >> 63) as u64);
    Some(match of {
        Type::Int32 => Value::Varint(i32::try_from(integer).ok()? as u64),
        Type::Int64 => Value::Varint(i64::try_from(integer).ok()? as u64),
        Type::Uint32 => Value::Varint(u32::try_from(integer).ok()?.into()),
        Type::Uint64 => Value::Varint(integer.try_into().ok()?),
        Type::Sint32 => zigzag(i32::try_from(integer).ok()?.into()),
        Type::Sint64 => zigzag(integer.try_into().ok()?),
        Type::Fixed32 => Value::Fixed32(integer.try_into().ok()?),
        Type::Fixed64 => Value::Fixed64(integer.try_into().ok()?),
        Type::Sfixed32 => Value::Fixed32(i32::try_from(integer).ok()? as u32),
        Type::Sfixed64 => Value::Fixed64(i64::try_from(integer).ok()? as u64),
        _ => return None,
    })
}

/// For other types, `null` means that the field is not set.
fn holds_null(field: &Field) -> bool {
    matches!(&*field.type_name(), "google.protobuf.Value" | "google.protobuf.NullValue")
}

/// Numbers may come with or without quotes.
fn word(json: &Node) -> &str {
    match json {
        Node::String(text) | Node::Number(text) => text,
        Node::Boolean(true) => "true",
        Node::Boolean(false) => "false",
        Node::Null => "null",
        Node::Array(_) => "an array",
        Node::Object(_) => "an object",
    }
}

fn members(json: &Node) -> Result<&[(String, Node)], &'static str> {
    if let Node::Object(members) = json { Ok(members) } else { Err("expected an object") }
}

/// Accepts both alphabets of Base64, with or without padding.
fn bytes(json: &Node) -> Result<Vec<u8>, &'static str> {
    let text = json.as_str().map(|it| it.trim_end_matches('=').replace('-', "+").replace('_', "/"));
    text.and_then(|it| STANDARD_NO_PAD.decode(it).ok()).ok_or("expected bytes in Base64")
}

/// Encodes a `confluent.type.Decimal`. The length is limited because the conversion takes quadratic time.
fn decimal(text: &str) -> Option<Vec<u8>> {
    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if text.len() > 2000 || !fraction.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    let unscaled: BigInt = [whole, fraction].concat().parse().ok()?;
    let mut out = Vec::new();
    Value::Bytes(&unscaled.to_signed_bytes_be()).write(1, &mut out);
    Value::Varint(unscaled.magnitude().to_string().len() as u64).write(2, &mut out);
    Value::Varint((fraction.len() as i32).checked_sub(exponent.parse().ok()?)? as u64).write(3, &mut out);
    Some(out)
}
