//! Reads Avro's binary encoding in one pass, to check it or to turn it into JSON.
//!
//! No declared length or count is allocated. Values such as null have no size, so a tiny payload can hold any number
//! of them. The limit of the JSON ends those, and a check counts them.

use super::{
    encode::{Encoder, Notation, WORK_MAX},
    schema::{Schema, Type},
    union::may_need_tag,
};
use crate::{
    error::Invalid,
    input::{Input, deeper, utf8},
    json::Json,
    mismatch::Mismatch,
};

/// A larger object gets its tag without a trial, because its parsed JSON would take much memory.
const TRIAL_BYTES_MAX: usize = 64 << 10;

pub(crate) fn decode(schema: &Schema, payload: &[u8], json: &mut Json) -> Result<(), Invalid> {
    Decoder { schema, input: Input(payload), json: Some(json), values_left: usize::MAX, trial_work: 0 }
        .root()
        .map_err(|it| it.reason)
}

pub(super) fn validate(schema: &Schema, payload: &[u8]) -> Result<(), Mismatch> {
    let values_left = payload.len().saturating_mul(64).max(1024);
    Decoder { schema, input: Input(payload), json: None, values_left, trial_work: 0 }.root()
}

struct Decoder<'a> {
    schema: &'a Schema,
    input: Input<'a>,
    json: Option<&'a mut Json>,
    values_left: usize,
    /// The work that was spent to find out which values need a tag.
    trial_work: usize,
}

impl<'a> Decoder<'a> {
    fn root(mut self) -> Result<(), Mismatch> {
        // Confluent's serializers leave out the length if the whole schema is "bytes".
        if let Type::Bytes(logical) = self.schema.root {
            let payload = self.input.0;
            return self.write(|json| logical.bytes(payload, json));
        }
        self.value(&self.schema.root, 0)?;
        if self.input.0.is_empty() { Ok(()) } else { Err("it has bytes after its end".into()) }
    }

    fn value(&mut self, mut of: &'a Type, depth: usize) -> Result<(), Mismatch> {
        self.values_left = self.values_left.checked_sub(1).ok_or("it has too many values for its size")?;
        loop {
            of = match of {
                Type::Union(branches) => {
                    let branch = self.input.choose(branches, "union branch")?;
                    if self.json.is_some() && may_need_tag(self.schema, branches, branch) {
                        return self.branch(of, branch, depth);
                    }
                    branch
                }
                Type::Named(index) => &self.schema.named[*index].of,
                Type::Array(items) => return self.blocks(items, false, deeper(depth)?).map(drop),
                Type::Map(values) => return self.blocks(values, true, deeper(depth)?).map(drop),
                Type::Record(names, fields) => {
                    let depth = deeper(depth)?;
                    self.write(|json| json.raw("{"))?;
                    for (name, field) in names.list.iter().zip(fields) {
                        self.write(|json| json.key(name))?;
                        self.value(&field.of, depth).map_err(|it| it.within(name))?;
                    }
                    return self.write(|json| json.raw("}"));
                }
                _ => return self.scalar(of),
            };
        }
    }

    /// Writes a value of a union, with a tag unless the plain value is known to get the same branch again.
    fn branch(&mut self, union: &Type, branch: &'a Type, depth: usize) -> Result<(), Mismatch> {
        let schema = self.schema;
        let start = self.text().len();
        let keys = match schema.resolve(branch) {
            Type::Map(values) => Some(self.blocks(values, true, deeper(depth)?)?),
            record @ Type::Record(names, _) => {
                self.value(record, depth)?;
                Some(Keys { count: names.list.len(), last: names.list.last().map(String::as_str) })
            }
            scalar => self.scalar(scalar).map(|()| None)?,
        };
        let branches = union.branches();
        let json = &self.text()[start..];
        let allowance =
            (self.text().len() + 4096).saturating_mul(64).min(WORK_MAX).saturating_sub(self.trial_work);
        let mut encoder = Encoder::new(schema, Notation::Strict, allowance.saturating_sub(branches.len()));
        let is_own = |it: &Type| std::ptr::eq(it, branch);
        let is_plain = encoder.work_left > 0
            && match keys {
                Some(keys) if !branches.iter().any(|it| keys.may_select(schema, branch, it)) => true,
                Some(_) if json.len() > TRIAL_BYTES_MAX => false,
                _ => encoder.branch_for(union, json, depth).is_some_and(|it| is_own(&branches[it])),
            };
        self.trial_work += allowance - encoder.work_left;
        if is_plain { Ok(()) } else { self.write(|json| json.wrap(start, schema.tag(branch))) }
    }

    fn scalar(&mut self, of: &Type) -> Result<(), Mismatch> {
        match of {
            Type::Boolean => match self.input.array()? {
                [byte @ (0 | 1)] => self.write(|json| json.literal(byte == 1)),
                _ => Err("a boolean is neither 0 nor 1".into()),
            },
            Type::Int(logical) | Type::Long(logical) => {
                let value = self.input.signed()?;
                if matches!(of, Type::Int(_)) && i32::try_from(value).is_err() {
                    return Err("an int has more than 32 bits".into());
                }
                self.write(|json| logical.integer(value, json))
            }
            Type::Float => {
                let value = f32::from_le_bytes(self.input.array()?);
                self.write(|json| json.float(value))
            }
            Type::Double => {
                let value = f64::from_le_bytes(self.input.array()?);
                self.write(|json| json.float(value))
            }
            Type::Bytes(logical) => {
                let bytes = self.bytes()?;
                self.write(|json| logical.bytes(bytes, json))
            }
            Type::Fixed(size, logical) => {
                let bytes = self.input.take(*size)?;
                self.write(|json| logical.bytes(bytes, json))
            }
            Type::String => {
                let text = utf8(self.bytes()?)?;
                self.write(|json| json.string(text))
            }
            Type::Enum { symbols, .. } => {
                let symbol = self.input.choose(&symbols.list, "enum symbol")?;
                self.write(|json| json.string(symbol))
            }
            _ => self.write(|json| json.raw("null")),
        }
    }

    fn blocks(&mut self, of: &'a Type, is_map: bool, depth: usize) -> Result<Keys<'a>, Mismatch> {
        self.write(|json| json.raw(if is_map { "{" } else { "[" }))?;
        let mut keys = Keys { count: 0, last: None };
        loop {
            let count = self.input.signed()?;
            if count == 0 {
                return self.write(|json| json.raw(if is_map { "}" } else { "]" })).map(|()| keys);
            }
            if count < 0 {
                let _block_bytes = self.input.signed()?;
            }
            for _ in 0..count.unsigned_abs() {
                if is_map {
                    let key = utf8(self.bytes()?)?;
                    self.write(|json| json.key(key))?;
                    keys.last = Some(key);
                } else {
                    self.write(Json::item)?;
                }
                // The broker logs the error, so it has the position of a map's entry instead of the key.
                self.value(of, depth).map_err(|it| it.at(keys.count))?;
                keys.count += 1;
            }
        }
    }

    fn bytes(&mut self) -> Result<&'a [u8], Invalid> {
        let length = self.input.signed()?;
        self.input.take(length)
    }

    fn text(&self) -> &str {
        self.json.as_deref().map_or("", Json::as_str)
    }

    fn write(&mut self, write: impl FnOnce(&mut Json) -> Result<(), Invalid>) -> Result<(), Mismatch> {
        Ok(self.json.as_deref_mut().map_or(Ok(()), write)?)
    }
}

/// A summary of the keys of a decoded record or map. It spares most objects a trial with the encoder.
struct Keys<'a> {
    count: usize,
    last: Option<&'a str>,
}

impl Keys<'_> {
    /// Whether an object of the branch `own` may look like the tag of `other`, or have exactly its fields.
    fn may_select(&self, schema: &Schema, own: &Type, other: &Type) -> bool {
        if self.count == 1 && self.last == Some(schema.tag(other)) {
            return true;
        }
        let Type::Record(names, _) = schema.resolve(other) else { return false };
        !std::ptr::eq(own, other)
            && names.list.len() == self.count
            && match schema.resolve(own) {
                Type::Record(own, _) => own.set_hash == names.set_hash,
                _ => self.last.is_none_or(|it| names.position(it).is_some()),
            }
    }
}
