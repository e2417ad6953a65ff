//! Finds the few records of a wide union that can take a JSON value, so that the encoder need not try them all.
//!
//! A record is left out only if it lacks a key of the object, or if an early enum field lacks the object's symbol. Its error
//! would name one field, and could not replace that of the first record that the encoder tries. So that record always stays.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use super::schema::{Field, Names, Schema, Type, split_name};
use crate::{format::heap, json::node::Node};

const RECORDS_MIN: usize = 4;
/// A larger enum is unlikely to tell records apart.
const SYMBOLS_MAX: usize = 8;
/// Unions can share records. Together they index each field of the schema this often, on average.
const USES_PER_FIELD: usize = 4;
/// A longer text counts by its end.
const HASHED_BYTES_MAX: usize = 128;

/// The wide unions of a schema, by the address of their branches.
#[derive(Default)]
pub(super) struct WideUnions(BTreeMap<usize, WideUnion>);

struct WideUnion {
    /// The hash of a [`Key`], and the index of a record that has the key. Sorted.
    records: Box<[(u64, usize)]>,
    /// The branches that are no records, and the first two records: one attempt alone would get other errors.
    always: Box<[usize]>,
}

#[derive(Hash)]
enum Key<'a> {
    Field(&'a [u8]),
    /// An enum field, and one of its symbols. Such a field has no [`Key::Field`].
    Symbol(&'a [u8], &'a [u8]),
    ShortName(&'a [u8]),
    FieldCount(usize),
}

impl WideUnions {
    pub fn of(schema: &Schema) -> Self {
        let records = schema.named.iter().filter_map(|it| record(&it.of));
        let mut pending = Vec::from_iter(records.flat_map(|(_, fields)| fields).map(|it| &it.of));
        let mut fields_left = USES_PER_FIELD * pending.len();
        pending.push(&schema.root);
        let mut unions = BTreeMap::new();
        while let Some(of) = pending.pop() {
            match of {
                Type::Array(inner) | Type::Map(inner) => pending.push(inner),
                Type::Union(branches) => {
                    pending.extend(branches.iter());
                    let records = branches.iter().filter_map(|it| record(schema.resolve(it)));
                    let fields: usize = records.clone().map(|(_, fields)| fields.len()).sum();
                    if records.count() >= RECORDS_MIN && fields <= fields_left {
                        fields_left -= fields;
                        unions.insert(branches.as_ptr().addr(), WideUnion::new(schema, branches));
                    }
                }
                _ => {}
            }
        }
        Self(unions)
    }

    /// The indexes of the branches that decide the result for this value, in order. `None` stands for all.
    pub fn select(&self, branches: &[Type], value: &Node) -> Option<Vec<usize>> {
        let union = self.0.get(&branches.as_ptr().addr())?;
        let members = value.members();
        let mut rarest: Option<[&[(u64, usize)]; 2]> = None;
        for (name, member) in members {
            let symbol = member.as_str().map(|it| union.with(&Key::Symbol(end(name), end(it))));
            let found = [union.with(&Key::Field(end(name))), symbol.unwrap_or_default()];
            let count = found[0].len() + found[1].len();
            if rarest.is_none_or(|[fields, symbols]| count < fields.len() + symbols.len()) {
                rarest = Some(found);
            }
            if count <= 1 {
                break;
            }
        }
        if rarest.is_none() && matches!(value, Node::Object(_)) {
            return None;
        }
        let tagged = match members {
            [(tag, _)] => union.with(&Key::ShortName(end(split_name(tag).1))),
            _ => &[],
        };
        // The encoder begins with the records that have as many fields as the object.
        let first = union.with(&Key::FieldCount(members.len())).first();
        let records = rarest.into_iter().flatten().flatten().chain(tagged).chain(first);
        let mut indexes = Vec::from_iter(records.map(|it| it.1).chain(union.always.iter().copied()));
        indexes.sort_unstable();
        indexes.dedup();
        Some(indexes)
    }

    pub fn memory(&self) -> usize {
        self.0.values().map(|it| 128 + heap(&it.records) + heap(&it.always)).sum()
    }
}

impl WideUnion {
    fn new(schema: &Schema, branches: &[Type]) -> Self {
        let mut records = Vec::new();
        let mut always = Vec::new();
        let mut record_count = 0;
        for (index, branch) in branches.iter().enumerate() {
            let Some((names, fields)) = record(schema.resolve(branch)) else {
                always.push(index);
                continue;
            };
            record_count += 1;
            always.extend((record_count <= 2).then_some(index));
            let mut add = |key: Key<'_>| records.push((hash(&key), index));
            add(Key::ShortName(end(split_name(schema.tag(branch)).1)));
            add(Key::FieldCount(fields.len()));
            // After a field that can fail with a longer path or as ambiguous, a wrong symbol no longer decides the error.
            let mut is_early = true;
            for (name, field) in names.list.iter().zip(fields) {
                match schema.resolve(&field.of) {
                    Type::Enum { symbols, .. } if is_early && symbols.list.len() <= SYMBOLS_MAX => {
                        symbols.list.iter().for_each(|it| add(Key::Symbol(end(name), end(it))));
                    }
                    other => {
                        is_early &= fails_plainly(other);
                        add(Key::Field(end(name)));
                    }
                }
            }
        }
        records.sort_unstable();
        Self { records: records.into(), always: always.into() }
    }

    fn with(&self, key: &Key<'_>) -> &[(u64, usize)] {
        let hash = hash(key);
        let rest = &self.records[self.records.partition_point(|it| it.0 < hash)..];
        &rest[..rest.partition_point(|it| it.0 == hash)]
    }
}

fn record(of: &Type) -> Option<(&Names, &[Field])> {
    if let Type::Record(names, fields) = of { Some((names, fields)) } else { None }
}

fn fails_plainly(of: &Type) -> bool {
    matches!(
        of,
        Type::Null
            | Type::Boolean
            | Type::Int(_)
            | Type::Long(_)
            | Type::Float
            | Type::Double
            | Type::String
            | Type::Enum { .. }
    )
}

fn end(text: &str) -> &[u8] {
    &text.as_bytes()[text.len().saturating_sub(HASHED_BYTES_MAX)..]
}

/// A collision only adds a branch to the selected ones.
fn hash(key: &Key<'_>) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(key)
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;
    use serde_json::{Value, json};

    use super::*;
    use crate::avro::encode::encode;

    fn parse(branches: &[Value]) -> Schema {
        Schema::parse(&json!(branches).to_string(), &[]).unwrap()
    }

    #[test]
    fn a_key_a_symbol_or_a_name_selects_one_of_many_records() {
        let branches = Vec::from_iter((0..200).map(|n| {
            let kind = json!({"type": "enum", "name": format!("K{n}"), "symbols": [format!("k{n}")]});
            json!({"type": "record", "name": format!("shop.R{n}"), "fields": [
                {"name": "id", "type": "long"},
                {"name": "kind", "type": kind},
                {"name": format!("f{n}"), "type": "long"},
            ]})
        }));
        let schema = parse(&branches);
        for json in [r#"{"id":1,"f77":1}"#, r#"{"id":1,"kind":"k77"}"#, r#"{"R77":{}}"#, r#"{"shop.R77":{}}"#]
        {
            let selected =
                WideUnions::of(&schema).select(schema.root.branches(), &Node::parse(json).unwrap());
            assert_eq!(selected, Some(vec![0, 1, 77]), "{json}");
        }
    }

    fn any_record(rng: &mut Rng, n: usize) -> Value {
        let mut names = ["a", "b", "c", "R1"];
        rng.shuffle(&mut names);
        let fields = Vec::from_iter(names[..rng.usize(..4)].iter().map(|name| {
            let symbol = ["x", "y"][rng.usize(..2)];
            let choices = [
                json!({"name": name, "type": "long"}),
                json!({"name": name, "type": "string", "default": ""}),
                json!({"name": name, "type": "bytes"}),
                json!({"name": name, "type": {"type": "array", "items": "long"}}),
                json!({"name": name, "type": {"type": "enum", "name": format!("E{n}{name}"), "symbols": [symbol]}}),
            ];
            choices[rng.usize(..choices.len())].clone()
        }));
        json!({"type": "record", "name": format!("n{}.R{}", n % 2, n / 2), "fields": fields})
    }

    fn any_json(rng: &mut Rng, depth: usize) -> String {
        if depth == 2 || rng.u8(..8) < [1, 7][depth] {
            return ["1", "1", r#""1""#, r#""x""#, r#""y""#, r#""AAAA""#, "[1]", "[true]", "null"]
                [rng.usize(..9)]
            .into();
        }
        let members = Vec::from_iter((0..rng.usize(..4)).map(|_| {
            let name = ["a", "b", "c", "R1", "n1.R2", "string"][rng.usize(..6)];
            format!("\"{name}\":{}", any_json(rng, depth + 1))
        }));
        format!("{{{}}}", members.join(","))
    }

    #[test]
    fn the_selection_changes_no_bytes_and_no_error() {
        let rng = &mut Rng::with_seed(1);
        let mut encoded = 0;
        for _ in 0..200 {
            let mut branches = Vec::from_iter((0..rng.usize(4..12)).map(|n| any_record(rng, n)));
            let others = [json!("null"), json!("string"), json!({"type": "map", "values": "long"})];
            branches.extend(others.into_iter().filter(|_| rng.u8(..3) == 0));
            rng.shuffle(&mut branches);
            let schema = parse(&branches);
            let [fast, plain] = [WideUnions::of(&schema), WideUnions::default()];
            assert_eq!(fast.0.len(), 1);
            for _ in 0..40 {
                let json = any_json(rng, 0);
                let [found, expected] = [&fast, &plain]
                    .map(|it| encode(&schema, it, &json, usize::MAX).map_err(|why| why.to_string()));
                assert_eq!(found, expected, "{json} in {branches:?}");
                encoded += usize::from(found.is_ok());
            }
        }
        assert!(encoded > 200, "{encoded}");
    }
}
