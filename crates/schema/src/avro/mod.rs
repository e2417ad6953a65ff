//! Turns Avro's binary encoding into JSON in one pass.
//!
//! No declared length or count is allocated. Every value writes at least one byte, so the limit of the output also
//! ends a huge array of items without a size.

mod logical;
mod schema;

pub(crate) use schema::Schema;
use schema::Type;

use crate::{
    error::Invalid,
    input::{Input, deeper, utf8},
    json::Json,
};

pub(crate) fn decode(schema: &Schema, payload: &[u8], json: &mut Json) -> Result<(), Invalid> {
    // Confluent's serializers leave out the length if the whole schema is "bytes".
    if let Type::Bytes(logical) = schema.root {
        return logical.bytes(payload, json);
    }
    let mut decoder = Decoder { schema, input: Input(payload), json };
    decoder.value(&schema.root, 0)?;
    if decoder.input.0.is_empty() { Ok(()) } else { Err("it has bytes after its end".into()) }
}

struct Decoder<'a> {
    schema: &'a Schema,
    input: Input<'a>,
    json: &'a mut Json,
}

impl<'a> Decoder<'a> {
    fn value(&mut self, of: &Type, depth: usize) -> Result<(), Invalid> {
        let depth = deeper(depth)?;
        match of {
            Type::Null => self.json.raw("null"),
            Type::Boolean => match self.input.array()? {
                [byte @ (0 | 1)] => self.json.literal(byte == 1),
                _ => Err("a boolean is neither 0 nor 1".into()),
            },
            Type::Int(logical) => {
                let value =
                    i32::try_from(self.input.signed()?).map_err(|_| "an int has more than 32 bits")?;
                logical.integer(value.into(), self.json)
            }
            Type::Long(logical) => logical.integer(self.input.signed()?, self.json),
            Type::Float => self.json.float(f32::from_le_bytes(self.input.array()?)),
            Type::Double => self.json.float(f64::from_le_bytes(self.input.array()?)),
            Type::Bytes(logical) => logical.bytes(self.bytes()?, self.json),
            Type::Fixed(size, logical) => logical.bytes(self.input.take(*size)?, self.json),
            Type::String => self.bytes().and_then(utf8).and_then(|it| self.json.string(it)),
            Type::Enum(symbols) => self.json.string(self.input.choose(symbols, "enum symbol")?),
            Type::Union(branches) => {
                self.input.choose(branches, "union branch").and_then(|it| self.value(it, depth))
            }
            Type::Named(index) => self.value(&self.schema.named[*index], depth),
            Type::Array(items) => self.blocks(items, false, depth),
            Type::Map(values) => self.blocks(values, true, depth),
            Type::Record(fields) => {
                self.json.raw("{")?;
                for (name, of) in fields {
                    self.json.key(name)?;
                    self.value(of, depth)?;
                }
                self.json.raw("}")
            }
        }
    }

    fn blocks(&mut self, of: &Type, is_map: bool, depth: usize) -> Result<(), Invalid> {
        self.json.raw(if is_map { "{" } else { "[" })?;
        loop {
            let count = self.input.signed()?;
            if count == 0 {
                return self.json.raw(if is_map { "}" } else { "]" });
            }
            if count < 0 {
                let _block_bytes = self.input.signed()?;
            }
            for _ in 0..count.unsigned_abs() {
                if is_map {
                    let key = utf8(self.bytes()?)?;
                    self.json.key(key)?;
                } else {
                    self.json.item()?;
                }
                self.value(of, depth)?;
            }
        }
    }

    fn bytes(&mut self) -> Result<&'a [u8], Invalid> {
        let length = self.input.signed()?;
        self.input.take(length)
    }
}
