//! The start of a payload, which says where its message is in the schema: a count, then indexes. Count 0 means `[0]`.
//!
//! Serializers disagree about nested messages. Python's and Go's count the entry types of maps, and Java's and
//! JavaScript's do not. We write the second form, and read the first if the record does not fit the second.

use prost::encoding::encode_varint;

use super::{
    schema::{Message, Schema},
    validate,
};
use crate::{error::Invalid, input::Input};

/// Returns the message and its bytes.
pub(super) fn read<'s, 'p>(
    schema: &'s Schema,
    payload: &'p [u8],
) -> Result<(&'s Message, &'p [u8]), Invalid> {
    let usual = follow(schema, payload, |it| &it.nested);
    if payload.first() == Some(&0) {
        return usual;
    }
    let fits = |(message, bytes)| validate::record(schema, message, bytes).is_ok();
    match (usual, follow(schema, payload, |it| &it.nested_with_entries).ok().filter(|it| !it.0.is_map_entry))
    {
        (Err(_), Some(other)) => Ok(other),
        (Ok(usual), Some(other)) if usual.0.name != other.0.name && !fits(usual) && fits(other) => Ok(other),
        (usual, _) => usual,
    }
}

pub(super) fn write(schema: &Schema, message: &Message) -> Vec<u8> {
    let contains = |outer: &String| {
        message.name.strip_prefix(outer).is_some_and(|it| it.is_empty() || it.starts_with('.'))
    };
    let (mut path, mut choices) = (Vec::new(), &schema.messages[..]);
    while let Some(index) = choices.iter().position(contains) {
        path.push(index);
        choices = schema.message(&choices[index]).map_or(&[], |it| &it.nested);
    }
    if path != [0] {
        path.insert(0, path.len());
    }
    let mut out = Vec::new();
    path.into_iter().for_each(|it| encode_varint(2 * it as u64, &mut out));
    out
}

fn follow<'s, 'p>(
    schema: &'s Schema,
    payload: &'p [u8],
    nested: fn(&Message) -> &[String],
) -> Result<(&'s Message, &'p [u8]), Invalid> {
    let mut input = Input(payload);
    let count = u8::try_from(input.signed()?).map_err(|_| "its message indexes are invalid")?;
    let (mut name, mut choices) = (schema.messages.first(), &schema.messages[..]);
    for _ in 0..count {
        let chosen = input.choose(choices, "message")?;
        (name, choices) = (Some(chosen), schema.message(chosen).map_or(&[][..], nested));
    }
    Ok((name.and_then(|it| schema.message(it)).ok_or("the schema has no message")?, input.0))
}
