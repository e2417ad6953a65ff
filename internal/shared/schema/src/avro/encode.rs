//! Turns JSON into Avro's binary encoding.
//!
//! A union takes a plain value, or else `{"TYPE": value}`. Trying branches and filling nested defaults can take
//! exponential time, so the work has a limit that grows with the JSON. That also limits the output.
//!
//! The JSON encoding of Avro's specification looks almost the same, but has one character for each byte, also in a decimal.
//! It is never read that way, because any mistyped decimal would then be valid. A string that fits both notations is refused,
//! unless the decoder writes exactly that string, and the record has no tag that the decoder would never write.

use std::mem;

use super::{
    logical::Logical,
    put_bytes, put_long,
    schema::{Field, Names, Schema, Type},
    union::{self, Attempt, Rank},
    wide_union::WideUnions,
};
use crate::{SCHEMA_BYTES_MAX, input::deeper, json::node::Node, mismatch::Mismatch, number};

/// The work for a value, and for a branch that does not fit. The unit is one byte of text.
const VALUE_WORK: usize = 8;
const FAILURE_WORK: usize = 64;
/// The allowance of one record stops growing here.
pub(super) const WORK_MAX: usize = 1 << 28;

pub(super) fn encode(
    schema: &Schema,
    wide_unions: &WideUnions,
    json: &str,
    bytes_max: usize,
) -> Result<Vec<u8>, Mismatch> {
    let value = Node::parse_record(json)?;
    let work = json.len().saturating_mul(256).min(WORK_MAX) + 2 * SCHEMA_BYTES_MAX;
    let mut encoder =
        Encoder { bytes_max, wide_unions: Some(wide_unions), ..Encoder::new(schema, Notation::Loose, work) };
    let mut result = encoder.root(&value);
    if result.is_ok() && encoder.has_spare_tag {
        // The tag may follow the strings on which it casts doubt.
        encoder.output.clear();
        encoder.suspects_avro_json = true;
        result = encoder.root(&value);
    }
    encoder.check_size().and(result)?;
    // The broker would refuse a payload with too many values that have no size.
    super::decode::validate(schema, &encoder.output)?;
    Ok(encoder.output)
}

/// The rules for the JSON of a value.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Notation {
    /// A number has no quotes, and an integer has only digits.
    Strict,
    /// Also takes `"42"` and `42.0` as numbers. A union first tries all its branches strictly.
    Loose,
    /// A default has one character for each byte, has no tags, and may have unknown fields.
    Default,
    /// A default as Java checks it: any string counts as bytes, and a time must be a number. The output is unusable.
    JavaDefault,
}

pub(super) struct Encoder<'a> {
    schema: &'a Schema,
    /// Without it, a union tries all its branches.
    wide_unions: Option<&'a WideUnions>,
    notation: Notation,
    output: Vec<u8>,
    bytes_max: usize,
    pub work_left: usize,
    /// A value has two readings. The enclosing unions then try no further branch.
    is_ambiguous: bool,
    /// A union has a tag that the decoder would not write. Avro's own JSON encoding has one on every value but null.
    has_spare_tag: bool,
    /// An earlier pass has found such a tag.
    suspects_avro_json: bool,
}

impl<'a> Encoder<'a> {
    pub fn new(schema: &'a Schema, notation: Notation, work_left: usize) -> Self {
        Self {
            schema,
            wide_unions: None,
            notation,
            output: Vec::new(),
            bytes_max: usize::MAX,
            work_left,
            is_ambiguous: false,
            has_spare_tag: false,
            suspects_avro_json: false,
        }
    }

    /// Succeeds if the value fits the type.
    pub fn check(&mut self, of: &Type, value: &Node) -> Result<(), Mismatch> {
        self.output.clear();
        self.value(of, value, 0)
    }

    /// The index of the branch that takes this JSON as a plain value.
    pub fn branch_for(&mut self, union: &Type, json: &str, depth: usize) -> Option<usize> {
        self.spend(json.len()).ok()?;
        self.union(union, &Node::parse(json).ok()?, depth).ok()?
    }

    fn root(&mut self, value: &Node) -> Result<(), Mismatch> {
        let root = &self.schema.root;
        let Type::Bytes(logical) = root else { return self.value(root, value, 0) };
        // Confluent's serializers leave out the length if the whole schema is "bytes".
        self.output = logical.parse_bytes(value, None).ok_or_else(|| self.mismatch(root, value))?;
        self.refuse_two_notations(root, value)
    }

    fn value(&mut self, of: &Type, value: &Node, depth: usize) -> Result<(), Mismatch> {
        let length = if let Node::String(text) | Node::Number(text) = value { text.len() } else { 0 };
        self.spend(VALUE_WORK + length)?;
        match (self.schema.resolve(of), value) {
            (Type::Union(_), _) => _ = self.union(of, value, depth)?,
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
                self.refuse_two_notations(scalar, value)?;
                self.spend((self.output.len() - start).saturating_sub(length))?;
            }
        }
        Ok(())
    }

    fn scalar(&mut self, of: &Type, value: &Node) -> Option<()> {
        let notation = self.notation;
        let in_default = self.in_default();
        let output = &mut self.output;
        let bytes = |logical: &Logical, size| match in_default {
            true => value.as_str()?.chars().map(|it| u8::try_from(it).ok()).collect(),
            false => logical.parse_bytes(value, size),
        };
        match (of, value) {
            (Type::Null, Node::Null) => {}
            (Type::Boolean, &Node::Boolean(value)) => output.push(value.into()),
            (Type::Int(logical), _) => {
                put_long(output, i32::try_from(integer(value, *logical, notation)?).ok()?.into())
            }
            (Type::Long(logical), _) => put_long(output, integer(value, *logical, notation)?),
            (Type::Float, _) => output.extend(float::<f32>(value, notation)?.to_le_bytes()),
            (Type::Double, _) => output.extend(float::<f64>(value, notation)?.to_le_bytes()),
            (Type::String, Node::String(text)) => put_bytes(output, text.as_bytes()),
            (Type::Bytes(_) | Type::Fixed(..), Node::String(_)) if notation == Notation::JavaDefault => {}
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

    /// Fails if the author of a valid scalar may have meant its value in Avro's own JSON encoding.
    fn refuse_two_notations(&mut self, of: &Type, value: &Node) -> Result<(), Mismatch> {
        let doubt = match (of, value) {
            _ if self.in_default() => None,
            (Type::Bytes(logical), _) => logical.doubt(value, self.suspects_avro_json),
            (Type::Fixed(size, logical), Node::String(text)) if *size == text.len() => {
                logical.doubt(value, self.suspects_avro_json)
            }
            _ => None,
        };
        self.is_ambiguous |= doubt.is_some();
        doubt.map_or(Ok(()), |it| Err(it.into()))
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
                None if !self.in_default() => "the schema has no such field",
                Some(Some(_)) if !self.in_default() => "it appears twice",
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
        if self.in_default() {
            return self.value(&field.of, default, depth);
        }
        let outer = mem::replace(&mut self.notation, Notation::Default);
        let result = self.value(&field.of, default, depth);
        self.notation = outer;
        result.map_err(|it| format!("it is missing, and its default is unusable: {}", it.reason).into())
    }

    /// Returns the index of the branch, unless a tag has chosen it.
    fn union(&mut self, union: &Type, value: &Node, depth: usize) -> Result<Option<usize>, Mismatch> {
        let branches = union.branches();
        // A default may have unknown fields, so its keys rule out no record.
        let wide_unions = self.wide_unions.filter(|_| !self.in_default());
        let mut attempts = match wide_unions.and_then(|it| it.select(branches, value)) {
            Some(selected) => {
                self.spend(selected.len() + value.members().len())?;
                union::attempts(self.schema, branches, selected.iter().copied(), value)
            }
            None => {
                self.spend(branches.len())?;
                match self.in_default() {
                    true => union::plain_attempts(self.schema, branches, 0..branches.len(), value),
                    false => union::attempts(self.schema, branches, 0..branches.len(), value),
                }
            }
        };
        if self.notation == Notation::Loose && attempts.len() > 1 {
            self.notation = Notation::Strict;
            let result = self.first_fit(union, value, &attempts, depth);
            self.notation = Notation::Loose;
            if result.is_ok() || self.is_ambiguous {
                return result;
            }
            // A float would round a quoted number that a double keeps.
            attempts.sort_by_key(|it| (it.rank, branches[it.index] == Type::Float, it.index));
        }
        self.first_fit(union, value, &attempts, depth)
    }

    fn first_fit(
        &mut self,
        union: &Type,
        value: &Node,
        attempts: &[Attempt<'_>],
        depth: usize,
    ) -> Result<Option<usize>, Mismatch> {
        let branches = union.branches();
        let start = self.output.len();
        let mut best = None;
        let mut best_score = (false, 0);
        for (at, attempt) in attempts.iter().enumerate() {
            let Some(error) = self.attempt(branches, attempt, depth)? else {
                if !self.in_default() {
                    self.refuse_tie(branches, attempt, &attempts[at + 1..], start, depth)?;
                }
                self.has_spare_tag |= attempt.rank == Rank::Tag;
                return Ok((!attempt.has_tag()).then_some(attempt.index));
            };
            // The author probably meant the branch of the tag, or else the branch that fits furthest.
            let score = (attempt.has_tag(), error.path.depth());
            if attempts.len() == 1 || score > best_score {
                best = Some(error);
                best_score = score;
            }
        }
        Err(best.unwrap_or_else(|| self.mismatch(union, value)))
    }

    /// Writes the branch, or returns the reason why it does not fit. An error ends the whole encoding.
    fn attempt(
        &mut self,
        branches: &[Type],
        attempt: &Attempt<'_>,
        depth: usize,
    ) -> Result<Option<Mismatch>, Mismatch> {
        let start = self.output.len();
        let had_spare_tag = self.has_spare_tag;
        put_long(&mut self.output, attempt.index as i64);
        match self.value(&branches[attempt.index], attempt.value, depth) {
            Err(error) if !self.is_ambiguous => {
                self.spend(FAILURE_WORK)?;
                self.output.truncate(start);
                self.has_spare_tag = had_spare_tag;
                Ok(Some(error))
            }
            result => result.map(|()| None),
        }
    }

    /// Fails if another branch fits as well as the chosen one, whose output begins at `start`.
    fn refuse_tie(
        &mut self,
        branches: &[Type],
        chosen: &Attempt<'_>,
        others: &[Attempt<'_>],
        start: usize,
        depth: usize,
    ) -> Result<(), Mismatch> {
        let schema = self.schema;
        let mut written = None;
        for other in others.iter().filter(|it| chosen.ties_with(it, schema, branches)) {
            written.get_or_insert_with(|| self.output.split_off(start));
            if self.attempt(branches, other, depth)?.is_none() {
                self.is_ambiguous = true;
                let [first, second] = [chosen.index, other.index].map(|it| schema.tag(&branches[it]));
                return Err(format!(
                    r#"it fits both {first} and {second}; name the branch, as in {{"{first}": VALUE}}"#
                )
                .into());
            }
        }
        self.output.extend(written.unwrap_or_default());
        Ok(())
    }

    fn in_default(&self) -> bool {
        matches!(self.notation, Notation::Default | Notation::JavaDefault)
    }

    fn spend(&mut self, work: usize) -> Result<(), Mismatch> {
        self.work_left = self.work_left.saturating_sub(work);
        if self.work_left == 0 { Err("it is too costly to encode".into()) } else { self.check_size() }
    }

    fn check_size(&self) -> Result<(), Mismatch> {
        if self.output.len() > self.bytes_max {
            return Err(format!("it takes more than {} bytes", self.bytes_max).into());
        }
        Ok(())
    }

    fn mismatch(&self, of: &Type, value: &Node) -> Mismatch {
        let resolved = self.schema.resolve(of);
        let expected = match resolved {
            Type::Int(_) | Type::Long(_) if self.in_default() => None,
            Type::Bytes(_) if self.in_default() => Some("a string of characters up to U+00FF".into()),
            Type::Fixed(size, _) if self.in_default() => {
                Some(format!("a string of {size} characters up to U+00FF"))
            }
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
            Node::String(text)
                if matches!(resolved, Type::Bytes(_) | Type::Fixed(..))
                    && !self.in_default()
                    && text.chars().take(50).any(|it| matches!(it, ..' ' | '\x7f'..='\u{ff}')) =>
            {
                "one character for each byte, as in Avro's own JSON encoding".into()
            }
            Node::String(text) => format!("\"{text:.50}\""),
            Node::Array(_) => "an array".into(),
            Node::Object(_) => "an object".into(),
        };
        format!("the schema expects {}, not {found}", expected.unwrap_or_else(|| self.schema.describe(of)))
            .into()
    }
}

fn integer(value: &Node, logical: Logical, notation: Notation) -> Option<i64> {
    match (value, notation) {
        (Node::Number(text), Notation::Loose) => number::integer(text),
        // A time takes no quoted number, because "20240131" probably does not count days.
        (Node::String(text), Notation::Loose) if logical == Logical::None => number::integer(text),
        (_, Notation::JavaDefault) => value.as_i64(),
        _ => logical.parse_integer(value),
    }
}

fn float<T: std::str::FromStr + Into<f64> + Copy>(value: &Node, notation: Notation) -> Option<T> {
    match (value, notation) {
        (Node::Number(text), _) | (Node::String(text), Notation::Loose) => number::float(text),
        (Node::String(text), Notation::Strict) if !matches!(&**text, "NaN" | "Infinity" | "-Infinity") => {
            None
        }
        // Java's parser allows any number in quotes as a default.
        _ => value.as_str()?.parse().ok(),
    }
}
