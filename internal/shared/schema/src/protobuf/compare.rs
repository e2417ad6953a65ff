//! Finds the reasons why one Protobuf schema, the reader, cannot read the records of another, the writer.
//!
//! Messages are matched by name, and fields by number. Imported messages count if a field leads to them,
//! and may change their package.

use std::collections::{HashMap, HashSet};

use prost_types::field_descriptor_proto::Type;

use super::{
    Definition,
    schema::{Field, Kind, Message, Named, Schema},
};
use crate::{Difference, Direction, Steps, TooCostly, format::DIFFERENCES_MAX};

impl Definition {
    pub fn differences(
        &self,
        old: &Self,
        direction: Direction,
        steps: &mut Steps,
    ) -> Result<Vec<Difference>, TooCostly> {
        if self.package != old.package {
            let reason = format!(
                "it is {:?} in the new schema and {:?} in the old one; keep the package",
                self.package, old.package
            );
            return Ok(vec![Difference { path: "package".into(), reason }]);
        }
        Ok(self.compare(old, direction, steps)?.found)
    }

    pub fn risks(&self, old: &Self, steps: &mut Steps) -> Result<Vec<Difference>, TooCostly> {
        let Comparison { wrong_values, renamed, .. } = self.compare(old, Direction::Backward, steps)?;
        Ok(wrong_values.into_iter().chain(renamed).take(DIFFERENCES_MAX).collect())
    }

    pub fn wrong_values(
        &self,
        old: &Self,
        direction: Direction,
        steps: &mut Steps,
    ) -> Result<Vec<Difference>, TooCostly> {
        Ok(self.compare(old, direction, steps)?.wrong_values)
    }

    fn compare<'a>(
        &'a self,
        old: &'a Self,
        direction: Direction,
        steps: &mut Steps,
    ) -> Result<Comparison<'a>, TooCostly> {
        let (reader, writer, ages) = match direction {
            Direction::Backward => (&self.schema, &old.schema, ("new", "old")),
            Direction::Forward => (&old.schema, &self.schema, ("old", "new")),
        };
        let mut comparison = Comparison {
            reader,
            writer,
            ages,
            pending: Vec::new(),
            found: Vec::new(),
            wrong_values: Vec::new(),
            renamed: Vec::new(),
        };
        for written in writer.own_messages() {
            steps.take(1)?;
            match reader.message(&written.name).filter(|it| reader.file_of(&it.name) == Some(0)) {
                Some(read) => comparison.pending.push((read, written)),
                None => comparison.found.push(Difference {
                    path: written.name.clone(),
                    reason: match direction {
                        Direction::Backward => "the new schema lacks this message; keep it".into(),
                        Direction::Forward => {
                            "the old schema lacks this message; define it in a referenced file".into()
                        }
                    },
                }),
            }
        }
        comparison.pending.reverse();
        let mut seen = HashSet::new();
        while comparison.found.len() < DIFFERENCES_MAX
            && let Some((read, written)) = comparison.pending.pop()
        {
            if seen.insert((&read.name, &written.name)) {
                steps.take((1 + read.fields.len() + written.fields.len()) as u64)?;
                comparison.fields(read, written);
                comparison.oneofs(read, written);
            }
        }
        comparison.found.truncate(DIFFERENCES_MAX);
        Ok(comparison)
    }
}

struct Comparison<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    /// "new" or "old", for the reader and the writer.
    ages: (&'static str, &'static str),
    pending: Vec<(&'a Message, &'a Message)>,
    found: Vec<Difference>,
    /// The fields in which the reader can get another value than the writer has written.
    wrong_values: Vec<Difference>,
    /// The fields with another name in a message that has changed its package.
    renamed: Vec<Difference>,
}

impl Comparison<'_> {
    fn fields(&mut self, read: &Message, written: &Message) {
        let (reader, writer) = self.ages;
        for field in &read.fields {
            let other = written.numbered(field.number);
            if field.is_required && !other.is_some_and(|it| it.is_required) {
                self.report(
                    read,
                    field,
                    format!("only the {reader} schema requires this field; {KEEP_REQUIRED}"),
                );
            }
            let Some(other) = other else { continue };
            if !self.types_match(field, other) {
                let [ours, theirs] =
                    [field, other].map(|it| it.type_name() + if it.is_group { " as a group" } else { "" });
                let change = format!("it is {ours} in the {reader} schema and {theirs} in the {writer} one");
                self.report(read, field, format!("{change}; keep the type, or use a new field number"));
            } else if !field.is_repeated && other.is_packed && self.writer.packable(other).is_some() {
                self.report(
                    read,
                    field,
                    format!("only the {writer} schema repeats this number; use a new field number"),
                );
            } else if let Some(loss) = lost_values(field, other, writer) {
                note(&mut self.wrong_values, read, field, format!("{loss}; {NEW_NUMBER}"));
            } else if read.name != written.name && field.name != other.name {
                let risk = format!("it gets the values of {} from a message of another package", other.name);
                note(&mut self.renamed, read, field, format!("{risk}; {NEW_NUMBER}"));
            }
        }
        for field in written.fields.iter().filter(|it| it.is_required && read.numbered(it.number).is_none()) {
            self.report(
                written,
                field,
                format!("the {reader} schema lacks this required field; {KEEP_REQUIRED}"),
            );
        }
    }

    fn types_match(&mut self, read: &Field, written: &Field) -> bool {
        match (self.reader.type_of(read), self.writer.type_of(written)) {
            (Some(Named::Message(ours)), Some(Named::Message(theirs))) => {
                // Built-in types of one name, such as the two `Decimal`s, have different meanings.
                let may_move =
                    self.reader.file_of(&ours.name).or(self.writer.file_of(&theirs.name)).is_some();
                // Renaming a map renames its entry type.
                let is_same = ours.name == theirs.name
                    || (may_move && ours.name_in_package() == theirs.name_in_package())
                    || (ours.is_map_entry && theirs.is_map_entry);
                if is_same {
                    self.pending.push((ours, theirs));
                }
                is_same && read.is_group == written.is_group
            }
            (Some(Named::Message(_)), _) | (_, Some(Named::Message(_))) => false,
            _ => encoding(read) == encoding(written),
        }
    }

    fn oneofs(&mut self, read: &Message, written: &Message) {
        let (reader, writer) = self.ages;
        // A oneof may be removed as a whole: with its name and all its members.
        let survivors = written.fields.iter().filter(|it| read.numbered(it.number).is_some());
        let kept: HashSet<_> = survivors
            .filter_map(|it| written.oneof(it))
            .chain(read.oneofs.iter().map(String::as_str))
            .collect();
        // For each oneof of the reader: the first of its members that the writer has.
        let mut firsts = HashMap::new();
        for field in &written.fields {
            let Some(ours) = read.numbered(field.number) else {
                if let Some(name) = written.oneof(field).filter(|it| kept.contains(it)) {
                    let reason = format!("only the {writer} schema has it in the oneof {name}; {KEEP_ONEOF}");
                    self.report(written, field, reason);
                }
                continue;
            };
            let Some(name) = read.oneof(ours) else { continue };
            let first = *firsts.entry(name).or_insert(field);
            if first.number != field.number && (field.oneof.is_none() || field.oneof != first.oneof) {
                let change =
                    format!("it shares the oneof {name} with {} only in the {reader} schema", first.name);
                self.report(written, field, format!("{change}; {KEEP_ONEOF}"));
            }
        }
    }

    fn report(&mut self, message: &Message, field: &Field, reason: String) {
        note(&mut self.found, message, field, reason);
    }
}

fn note(list: &mut Vec<Difference>, message: &Message, field: &Field, reason: String) {
    if list.len() < DIFFERENCES_MAX {
        list.push(Difference { path: format!("{}.{}", message.name, field.name), reason });
    }
}

const KEEP_REQUIRED: &str = "keep the required fields, and make new fields optional";
const KEEP_ONEOF: &str = "leave the members of a oneof as they were";
const NEW_NUMBER: &str = "a new field number avoids that";

/// Takes fields with the same encoding. `writer` is "old" or "new".
fn lost_values(read: &Field, written: &Field, writer: &str) -> Option<String> {
    // An enum has the values of an `int32`. Two messages count as equal here.
    let [from, to] = [written, read].map(|it| if let Kind::Scalar(of) = it.kind { of } else { Type::Int32 });
    let is_wider = matches!(
        (from, to),
        (Type::Bool, _)
            | (Type::Int32 | Type::Uint32, Type::Int64)
            | (Type::Uint32, Type::Uint64)
            | (Type::Sint32, Type::Sint64)
            | (Type::String, Type::Bytes)
    );
    if from != to && !is_wider {
        let [ours, theirs] = [read, written].map(Field::type_name);
        Some(format!("{ours} cannot hold every value of the {writer} type {theirs}"))
    } else if written.is_repeated && !read.is_repeated {
        Some(format!("it is a list only in the {writer} schema, so readers get one value for all items"))
    } else {
        None
    }
}

/// One type for each set of scalars and enums that can read each other's values.
fn encoding(field: &Field) -> Type {
    match field.kind {
        Kind::Named(_) | Kind::Scalar(Type::Int32 | Type::Uint32 | Type::Uint64 | Type::Bool) => Type::Int64,
        Kind::Scalar(Type::Sint32) => Type::Sint64,
        Kind::Scalar(Type::Sfixed32) => Type::Fixed32,
        Kind::Scalar(Type::Sfixed64) => Type::Fixed64,
        Kind::Scalar(Type::String) => Type::Bytes,
        Kind::Scalar(other) => other,
    }
}
