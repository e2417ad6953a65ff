//! Checks the defaults of fields. A reader needs a default for each record that was written without the field.

use super::{
    encode::{Encoder, Notation},
    schema::{Schema, Type, split_name},
};
use crate::{SCHEMA_BYTES_MAX, format::DIFFERENCES_MAX, json::node::Node};

/// The encoder's work for all defaults of a schema together.
const WORK_MAX: usize = 8 * SCHEMA_BYTES_MAX;

pub(super) fn check(schema: &Schema) -> Result<(), String> {
    let mut encoder = Encoder::new(schema, Notation::JavaDefault, WORK_MAX);
    for (record, field, of, default) in defaults(schema) {
        encoder.check(of, default).map_err(|why| {
            let remedy = match default {
                Node::Null => r#"change the default, or make the type a union that begins with "null""#,
                _ => "change or remove the default",
            };
            format!("{record}.{field}: its default is unusable: {why}; {remedy}")
        })?;
    }
    Ok(())
}

/// The defaults that pass [`check`], but that only some clients can use.
pub(super) fn warnings(schema: &Schema) -> Vec<String> {
    let mut java = Encoder::new(schema, Notation::JavaDefault, WORK_MAX);
    let mut exact = Encoder::new(schema, Notation::Default, 2 * WORK_MAX);
    let warnings = defaults(schema).filter_map(|(record, field, of, default)| {
        java.check(of, default).ok()?;
        exact.check(of.branches().first()?, default).err()?;
        Some(match exact.check(of, default) {
            Ok(()) => format!(
                "{record}.{field}: its default does not fit the first branch of the union, which some clients require; reorder the branches"
            ),
            Err(why) => format!("{record}.{field}: clients disagree about its default: {why}; change the default"),
        })
    });
    warnings.take(DIFFERENCES_MAX).collect()
}

/// Each default with the names of its record and field, and its type.
fn defaults(schema: &Schema) -> impl Iterator<Item = (&str, &str, &Type, &Node)> {
    let records = schema.named.iter().filter_map(|named| {
        let Type::Record(names, fields) = &named.of else { return None };
        Some(names.list.iter().zip(fields).filter_map(move |(name, field)| {
            Some((split_name(&named.name).1, name.as_str(), &field.of, field.default.as_ref()?))
        }))
    });
    records.flatten()
}
