//! Checks a record in one pass. Unknown fields and enum numbers pass, because Protobuf's readers accept them.

use std::collections::BTreeSet;

use prost_types::field_descriptor_proto::Type;

use super::{
    schema::{Field, Kind, Message, Named, Schema},
    wire::{Budget, Value, next_field},
};
use crate::{
    input::{Input, deeper, utf8},
    mismatch::Mismatch,
};

/// How well a record fits a message, from worst to best.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Fit {
    Not,
    WithUnknownFields,
    Exactly,
}

pub(super) fn record(schema: &Schema, message: &Message, bytes: &[u8]) -> Result<(), Mismatch> {
    Validator { schema, budget: &mut Budget::new(), fit: Fit::Exactly }.message(message, bytes, 0)
}

pub(super) fn fit(schema: &Schema, message: &Message, bytes: &[u8], budget: &mut Budget) -> Fit {
    let mut validator = Validator { schema, budget, fit: Fit::Exactly };
    if validator.message(message, bytes, 0).is_ok() { validator.fit } else { Fit::Not }
}

struct Validator<'a> {
    schema: &'a Schema,
    budget: &'a mut Budget,
    fit: Fit,
}

impl Validator<'_> {
    fn message(&mut self, message: &Message, bytes: &[u8], depth: usize) -> Result<(), Mismatch> {
        let mut input = Input(bytes);
        let depth = deeper(depth)?;
        let mut required = BTreeSet::new();
        while let Some(tag) = input.0.first() {
            let (number, value) = next_field(&mut input, self.budget)?;
            let Some(field) = message.numbered(number) else {
                self.fit = Fit::WithUnknownFields;
                continue;
            };
            self.field(field, value, tag & 7 == 3, depth).map_err(|it| it.within(&field.name))?;
            if field.is_required {
                required.insert(number);
            }
        }
        if required.len() < message.required_count
            && let Some(field) =
                message.fields.iter().find(|it| it.is_required && !required.contains(&it.number))
        {
            return Err(Mismatch::from("it is required, but missing").within(&field.name));
        }
        Ok(())
    }

    fn field(
        &mut self,
        field: &Field,
        value: Value<'_>,
        is_group: bool,
        depth: usize,
    ) -> Result<(), Mismatch> {
        let wrong_type = || Err(format!("it is not of the type {}", field.type_name()).into());
        if is_group != field.is_group {
            return wrong_type();
        }
        if let Value::Bytes(bytes) = value {
            if let Some(Named::Message(message)) = self.schema.type_of(field) {
                return self.message(message, bytes, depth);
            }
            if let Some(zero) = self.schema.packable(field) {
                let mut input = Input(bytes);
                while !input.0.is_empty() {
                    zero.read_same(&mut input)?;
                }
                return Ok(());
            }
            if matches!(field.kind, Kind::Scalar(Type::String)) {
                utf8(bytes)?;
            }
        }
        if self.schema.zero(field).map(Value::wire_type) == Some(value.wire_type()) {
            Ok(())
        } else {
            wrong_type()
        }
    }
}
