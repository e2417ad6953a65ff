//! The messages that have a JSON form of their own.

use super::{
    Decoder,
    schema::{Message, camel_case},
    wire::{Entries, Entry, MISMATCH, Value},
};
use crate::{error::Invalid, input::utf8, readable};

pub(super) enum Form {
    Timestamp,
    Duration,
    Decimal,
    FieldMask,
    Any,
    /// The value of the only field.
    Wrapper,
    /// The value of the field that is set.
    Value,
}

impl Decoder<'_> {
    /// Returns `false` and writes nothing if the message is to be shown as an ordinary one.
    pub(super) fn well_known(
        &mut self,
        message: &Message,
        entries: &Entries<'_>,
        depth: usize,
    ) -> Result<bool, Invalid> {
        let text = match (form(message), &message.fields[..]) {
            (Some(Form::Timestamp), _) => readable::timestamp(entries.integer(1)?, entries.integer(2)?),
            (Some(Form::Duration), _) => readable::duration(entries.integer(1)?, entries.integer(2)?),
            (Some(Form::Decimal), _) => readable::decimal(entries.bytes(1)?, entries.integer(3)?),
            (Some(Form::FieldMask), _) => mask_text(entries.get(1))?,
            (Some(Form::Any), _) => return self.any(entries, depth).map(|()| true),
            (Some(Form::Wrapper), [field]) => {
                return self.field(field, entries.get(field.number), depth).map(|()| true);
            }
            (Some(Form::Value), fields) => {
                let set = fields.iter().filter_map(|it| Some((entries.get(it.number).last()?.position, it)));
                match set.max_by_key(|it| it.0) {
                    Some((_, field)) => self.field(field, entries.get(field.number), depth)?,
                    None => self.json.raw("null")?,
                }
                return Ok(true);
            }
            _ => None,
        };
        text.map_or(Ok(false), |text| self.json.string(&text).map(|()| true))
    }

    /// The content stays in Base64 if the schema does not define its type.
    fn any(&mut self, entries: &Entries<'_>, depth: usize) -> Result<(), Invalid> {
        let url = utf8(entries.bytes(1)?)?;
        let bytes = entries.bytes(2)?;
        if url.is_empty() && bytes.is_empty() {
            return self.json.raw("{}");
        }
        let content = [Entry::of(Value::Bytes(bytes))];
        self.json.raw("{\"@type\":")?;
        self.json.string(url)?;
        match url.rsplit('/').next().and_then(|name| self.schema.message(name)) {
            Some(message) if form(message).is_none() => {
                self.budget.spend(message.fields.len())?;
                let entries = Entries::read(&content, &mut self.budget)?;
                self.fields(message, &entries, depth)?;
            }
            Some(message) => {
                self.json.key("value")?;
                self.message(message, &content, depth)?;
            }
            None => {
                self.json.key("value")?;
                self.json.bytes(bytes)?;
            }
        }
        self.json.raw("}")
    }
}

pub(super) fn form(message: &Message) -> Option<Form> {
    if message.name == "confluent.type.Decimal" {
        return Some(Form::Decimal);
    }
    Some(match message.name.strip_prefix("google.protobuf.")? {
        "Timestamp" => Form::Timestamp,
        "Duration" => Form::Duration,
        "FieldMask" => Form::FieldMask,
        "Any" => Form::Any,
        "Value" => Form::Value,
        "Struct" | "ListValue" | "BoolValue" | "BytesValue" | "StringValue" | "FloatValue"
        | "DoubleValue" | "Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value" => Form::Wrapper,
        _ => return None,
    })
}

/// The stored form of a path that the JSON of a field mask has in lower camel case.
pub(super) fn snake_case(path: &str) -> String {
    let letters = |it: char| [it.is_ascii_uppercase().then_some('_'), Some(it.to_ascii_lowercase())];
    path.chars().flat_map(letters).flatten().collect()
}

/// `None` if the text would be read as other paths.
fn mask_text(entries: &[Entry<'_>]) -> Result<Option<String>, Invalid> {
    let paths = entries.iter().map(|it| match it.value {
        Value::Bytes(path) => utf8(path),
        _ => Err(MISMATCH.into()),
    });
    let paths = paths.collect::<Result<Vec<_>, _>>()?;
    let text = camel_case(&paths.join(","));
    let is_exact = !paths.contains(&"") && snake_case(&text).split_terminator(',').eq(paths);
    Ok(is_exact.then_some(text))
}
