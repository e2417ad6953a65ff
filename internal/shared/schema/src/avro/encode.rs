//! Turns JSON into Avro's binary encoding.
//!
//! A union takes a plain value, or else `{"TYPE": value}`. Trying branches and filling nested defaults can take
//! exponential time, so the work has a limit that grows with the JSON. That also limits the output.

use std::mem;

use ottla_lean::LeanSort;

use super::{
    logical::Logical,
    put_bytes, put_long,
    schema::{Field, Names, Schema, Type, split_name},
};
use crate::{SCHEMA_BYTES_MAX, input::deeper, json::node::Node, mismatch::Mismatch};

/// The work for a value, and for a branch that does not fit. The unit is one byte of text.
const VALUE_WORK: usize = 8;
const FAILURE_WORK: usize = 64;

pub(super) fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, Mismatch> {
    let value = Node::parse(json)?;
    let work_left = json.len().saturating_mul(256).min(1 << 28) + 2 * SCHEMA_BYTES_MAX;
    let mut encoder = Encoder { schema, output: Vec::new(), work_left, in_default: false };
    // Confluent's serializers leave out the length if the whole schema is "bytes".
    if let Type::Bytes(logical) = schema.root {
        return logical.parse_bytes(&value, None).ok_or_else(|| encoder.mismatch(&schema.root, &value));
    }
    encoder.value(&schema.root, &value, 0)?;
    // The broker would refuse a payload with too many values that have no size.
    super::decode::validate(schema, &encoder.output)?;
    Ok(encoder.output)
}

struct Encoder<'a> {
    schema: &'a Schema,
    output: Vec<u8>,
    work_left: usize,
    /// A default has one character for each byte, and may have unknown fields.
    in_default: bool,
}

impl Encoder<'_> {
    fn value(&mut self, of: &Type, value: &Node, depth: usize) -> Result<(), Mismatch> {
        let length = if let Node::String(text) | Node::Number(text) = value { text.len() } else { 0 };
        self.spend(VALUE_WORK + length)?;
        match (self.schema.resolve(of), value) {
            (Type::Union(_), _) => self.union(of, value, depth)?,
            (Type::Record(names, fields), Node::Object(_)) => {
                self.record(names, fields, value, deeper(depth)?)?
            }
            (Type::Array(of), Node::Array(items)) => {
                put_long(&mut self.output, items.len() as i64);
                for (index, item) in items.iter().enumerate() {
                    self.value(of, item, deeper(depth)?).map_err(|it| it.at(index))?;
                }
                self.output.extend((!items.is_empty()).then_some(0));
            }
            (Type::Map(of), Node::Object(members)) => {
                put_long(&mut self.output, members.len() as i64);
                for (key, member) in members {
                    self.spend(key.len())?;
                    put_bytes(&mut self.output, key.as_bytes());
                    self.value(of, member, deeper(depth)?).map_err(|it| it.within(key))?;
                }
                self.output.extend((!members.is_empty()).then_some(0));
            }
            (scalar, _) => {
                let start = self.output.len();
                self.scalar(scalar, value).ok_or_else(|| self.mismatch(of, value))?;
                self.spend((self.output.len() - start).saturating_sub(length))?;
            }
        }
        Ok(())
    }

    fn scalar(&mut self, of: &Type, value: &Node) -> Option<()> {
        let output = &mut self.output;
        let bytes = |logical: &Logical, size| match self.in_default {
            true => value.as_str()?.chars().map(|it| u8::try_from(it).ok()).collect(),
            false => logical.parse_bytes(value, size),
        };
        match (of, value) {
            (Type::Null, Node::Null) => {}
            (Type::Boolean, &Node::Boolean(value)) => output.push(value.into()),
            (Type::Int(logical), _) => {
                put_long(output, i32::try_from(logical.parse_integer(value)?).ok()?.into())
            }
            (Type::Long(logical), _) => put_long(output, logical.parse_integer(value)?),
            (Type::Float, _) => output.extend(float::<f32>(value, self.in_default)?.to_le_bytes()),
            (Type::Double, _) => output.extend(float::<f64>(value, self.in_default)?.to_le_bytes()),
            (Type::String, Node::String(text)) => put_bytes(output, text.as_bytes()),
            (Type::Bytes(logical), _) => put_bytes(output, &bytes(logical, None)?),
            (Type::Fixed(size, logical), _) => {
                output.extend(bytes(logical, Some(*size)).filter(|it| it.len() == *size)?)
            }
            (Type::Enum { symbols, .. }, Node::String(text)) => {
                put_long(output, symbols.position(text)? as i64)
            }
            _ => return None,
        }
        Some(())
    }

    fn record(
        &mut self,
        names: &Names,
        fields: &[Field],
        object: &Node,
        depth: usize,
    ) -> Result<(), Mismatch> {
        self.spend(fields.len())?;
        let mut values = vec![None; fields.len()];
        for (name, value) in object.members() {
            self.spend(VALUE_WORK)?;
            let reason = match names.position(name).map(|at| values[at].replace(value)) {
                None if !self.in_default => "the schema has no such field",
                Some(Some(_)) if !self.in_default => "it appears twice",
                _ => continue,
            };
            return Err(Mismatch::from(reason).within(name));
        }
        for ((name, field), value) in names.list.iter().zip(fields).zip(values) {
            match value {
                Some(value) => self.value(&field.of, value, depth),
                None => self.default(field, depth),
            }
            .map_err(|it| it.within(name))?;
        }
        Ok(())
    }

    fn default(&mut self, field: &Field, depth: usize) -> Result<(), Mismatch> {
        let default = field.default.as_ref().ok_or("it is missing, and has no default")?;
        let was_in_default = mem::replace(&mut self.in_default, true);
        let result = self.value(&field.of, default, depth);
        self.in_default = was_in_default;
        match result {
            Err(error) if !was_in_default => {
                Err(format!("it is missing, and its default is unusable: {}", error.reason).into())
            }
            result => result,
        }
    }

    fn union(&mut self, union: &Type, value: &Node, depth: usize) -> Result<(), Mismatch> {
        let branches = union.branches();
        self.spend(branches.len())?;
        let mut attempts = Vec::new();
        for (index, branch) in branches.iter().enumerate() {
            attempts.extend(rank(self.schema.resolve(branch), value).map(|rank| (rank, index, value)));
            if let [(key, inner)] = value.members()
                && !self.in_default
            {
                let tag = self.schema.tag(branch);
                let rank = if key == tag {
                    Some(Rank::Tag)
                } else {
                    (key == split_name(tag).1).then_some(Rank::ShortTag)
                };
                attempts.extend(rank.map(|rank| (rank, index, inner)));
            }
        }
        if !self.in_default {
            attempts.lean_sort_by_key(|it| (it.0, it.1));
        }
        let (start, mut best) = (self.output.len(), None::<Mismatch>);
        for &(rank, index, value) in &attempts {
            put_long(&mut self.output, index as i64);
            let Err(error) = self.value(&branches[index], value, depth) else { return Ok(()) };
            self.output.truncate(start);
            self.spend(FAILURE_WORK)?;
            // The author probably meant the branch that fits furthest.
            if attempts.len() == 1
                || rank >= Rank::Tag
                || error.path.depth() > best.as_ref().map_or(0, |it| it.path.depth())
            {
                best = Some(error);
            }
            if rank == Rank::Tag {
                break;
            }
        }
        Err(best.unwrap_or_else(|| self.mismatch(union, value)))
    }

    fn spend(&mut self, work: usize) -> Result<(), Mismatch> {
        self.work_left = self.work_left.saturating_sub(work);
        if self.work_left == 0 { Err("it is too costly to encode".into()) } else { Ok(()) }
    }

    fn mismatch(&self, of: &Type, value: &Node) -> Mismatch {
        let resolved = self.schema.resolve(of);
        let expected = match resolved {
            Type::Int(logical) | Type::Long(logical) => logical.describe(),
            Type::Bytes(logical) => logical.describe().or_else(|| Some("bytes in Base64".into())),
            Type::Fixed(size, logical) => {
                logical.describe().or_else(|| Some(format!("{size} bytes in Base64")))
            }
            Type::Enum { symbols, .. } if (1..=10).contains(&symbols.list.len()) => {
                Some(symbols.list.join(" or "))
            }
            _ => None,
        };
        let found = match value {
            Node::Null => "null".into(),
            Node::Boolean(value) => value.to_string(),
            Node::Number(text) => format!("{text:.50}"),
            Node::String(text) => format!("\"{text:.50}\""),
            Node::Array(_) => "an array".into(),
            Node::Object(_) => "an object".into(),
        };
        format!("the schema expects {}, not {found}", expected.unwrap_or_else(|| self.schema.describe(of)))
            .into()
    }
}

/// The order in which a union tries its branches. It prefers a branch that keeps the value as it is.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Rank {
    Exact,
    General,
    Converted,
    Tag,
    ShortTag,
}

fn rank(branch: &Type, value: &Node) -> Option<Rank> {
    Some(match (branch, value) {
        (Type::Null, Node::Null) => Rank::Exact,
        (Type::Null, _) | (_, Node::Null) => return None,
        (Type::Record(_, fields), _) if fields.len() != value.members().len() => Rank::Converted,
        (Type::String | Type::Map(_), _) | (Type::Double, Node::Number(_)) => Rank::General,
        (Type::Float | Type::Double | Type::Bytes(_) | Type::Fixed(..), _) => Rank::Converted,
        (Type::Int(logical) | Type::Long(logical), Node::Number(_)) if *logical != Logical::None => {
            Rank::General
        }
        _ => Rank::Exact,
    })
}

/// Java's parser allows any number in quotes as a default.
fn float<T: std::str::FromStr + Into<f64> + Copy>(value: &Node, in_default: bool) -> Option<T> {
    match value {
        Node::Number(text) => text.parse().ok().filter(|&it: &T| it.into().is_finite()),
        Node::String(text) if in_default || matches!(&**text, "NaN" | "Infinity" | "-Infinity") => {
            text.parse().ok()
        }
        _ => None,
    }
}
