//! The start of a payload, which says where its message is in the schema: a count, then indexes. Count 0 means `[0]`.
//!
//! Serializers disagree about nested messages. Python's and Go's count the entry types of maps, and Java's and
//! JavaScript's do not. We write the second form. KafkaJS writes no indexes. A record does not say which form it has.

use std::str::FromStr;

use prost::encoding::encode_varint;

use super::{
    schema::{Message, Schema},
    validate::{Fit, fit},
    wire::Budget,
};
use crate::{
    error::{Invalid, printable},
    input::Input,
};

const MISSING: &str = "its message indexes are missing, as in records of KafkaJS";

/// The user's choice for Protobuf records that do not identify their message.
#[derive(Clone, Debug, Default)]
pub struct ProtobufChoice {
    counts_map_entries: Option<bool>,
    /// For records without indexes. Keys and values may need one each.
    messages: Vec<String>,
}

impl FromStr for ProtobufChoice {
    type Err = String;

    /// Reads `java` or `python` and up to two names of messages, with commas between them.
    fn from_str(text: &str) -> Result<Self, String> {
        let is_name = |word: &str| word.bytes().all(|it| it.is_ascii_alphanumeric() || b"._".contains(&it));
        let mut choice = Self::default();
        for word in text.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            let is_valid = if matches!(word, "java" | "python") {
                choice.counts_map_entries.replace(word == "python").is_none()
            } else {
                choice.messages.push(word.trim_start_matches('.').into());
                is_name(word) && choice.messages.len() <= 2
            };
            if !is_valid {
                return Err("expected either java or python, or the names of up to two messages".into());
            }
        }
        Ok(choice)
    }
}

/// The message of a payload, and its bytes.
pub(super) struct Reading<'a> {
    pub message: &'a Message,
    pub bytes: &'a [u8],
    /// A warning, if the payload may be another message.
    pub ambiguity: Option<String>,
}

/// Reads a payload with or without indexes.
pub(super) fn read<'a>(
    schema: &'a Schema,
    payload: &'a [u8],
    choice: &ProtobufChoice,
) -> Result<Reading<'a>, Invalid> {
    match by_indexes(schema, payload, choice.counts_map_entries) {
        Err(_) if may_lack_indexes(payload) => {
            Ok(Reading { message: by_content(schema, payload, choice)?, bytes: payload, ambiguity: None })
        }
        reading => reading,
    }
}

/// For validation. Confluent's deserializers cannot read a payload without indexes.
pub(super) fn require<'a>(schema: &'a Schema, payload: &'a [u8]) -> Result<Reading<'a>, Invalid> {
    by_indexes(schema, payload, None)
        .map_err(|why| if may_lack_indexes(payload) { MISSING.into() } else { why })
}

pub(super) fn write(schema: &Schema, message: &Message) -> Vec<u8> {
    let contains = |outer: &String| {
        message.name.strip_prefix(outer).is_some_and(|it| it.is_empty() || it.starts_with('.'))
    };
    let mut path = Vec::new();
    let mut choices = &schema.messages[..];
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

/// The tag of a field is at least 8. As a count, it is negative or means at least four levels of nested messages.
fn may_lack_indexes(payload: &[u8]) -> bool {
    payload.first().is_none_or(|&it| it >= 8)
}

fn by_indexes<'a>(
    schema: &'a Schema,
    payload: &'a [u8],
    counts_map_entries: Option<bool>,
) -> Result<Reading<'a>, Invalid> {
    let java = follow(schema, payload, |it| &it.nested);
    // Top-level messages have the same index in both forms.
    if matches!(payload, [0 | 2, ..]) {
        return java;
    }
    let python = follow(schema, payload, |it| &it.nested_with_entries).ok();
    let (java, python) = match (java, python.filter(|it| !it.message.is_map_entry)) {
        (Ok(java), Some(python)) if java.message.name != python.message.name => (java, python),
        (Err(_), Some(python)) => return Ok(python),
        (java, _) => return java,
    };
    let [as_java, as_python] =
        [&java, &python].map(|it| fit(schema, it.message, it.bytes, &mut Budget::new()));
    let do_both_fit = as_java.min(as_python) > Fit::Not;
    let is_python = counts_map_entries.filter(|_| do_both_fit).unwrap_or(as_python > as_java);
    let ambiguity = (do_both_fit && counts_map_entries.is_none()).then(|| {
        printable(&format!(
            "it is {:.200} if Java, JavaScript or Ottla wrote it, but {:.200} if Python or Go did. \
             It is shown as the {}; set the option protobuf-as to java or python",
            java.message.name,
            python.message.name,
            if is_python { "second" } else { "first" }
        ))
    });
    Ok(Reading { ambiguity, ..if is_python { python } else { java } })
}

/// Finds the message that the user has named, or the only one that has all fields of the record.
fn by_content<'a>(schema: &'a Schema, bytes: &[u8], choice: &ProtobufChoice) -> Result<&'a Message, Invalid> {
    let package = schema.messages.first().and_then(|it| it.rsplit_once('.')).map_or("", |it| it.0);
    let find = |name: &String| schema.message(&format!("{package}.{name}")).or_else(|| schema.message(name));
    let named: Vec<_> = choice.messages.iter().filter_map(find).collect();
    let candidates = match named[..] {
        [] => schema.own_messages(),
        [message] => return Ok(message),
        _ => named,
    };
    let undecided = |why: &str| -> Invalid {
        format!("{MISSING}, and {why}; set the option protobuf-as to the name of its message").into()
    };
    let mut found = None;
    let mut budget = Budget::new();
    for message in candidates {
        if fit(schema, message, bytes, &mut budget) == Fit::Exactly
            && let Some(other) = found.replace(message)
        {
            return Err(undecided(&format!("it fits both {:.200} and {:.200}", other.name, message.name)));
        }
        // This also fails if the check above has spent the budget, and so had no result.
        budget.spend(1 + bytes.len() / 4).map_err(|_| undecided("it is too large to try all messages"))?;
    }
    found.ok_or_else(|| undecided("no message has all its fields"))
}

fn follow<'a>(
    schema: &'a Schema,
    payload: &'a [u8],
    nested: fn(&Message) -> &[String],
) -> Result<Reading<'a>, Invalid> {
    let mut input = Input(payload);
    let count = u8::try_from(input.signed()?).map_err(|_| "its message indexes are invalid")?;
    let mut name = schema.messages.first();
    let mut choices = &schema.messages[..];
    for _ in 0..count {
        let chosen = input.choose(choices, "message")?;
        name = Some(chosen);
        choices = schema.message(chosen).map_or(&[][..], nested);
    }
    let message = name.and_then(|it| schema.message(it)).ok_or("the schema has no message")?;
    Ok(Reading { message, bytes: input.0, ambiguity: None })
}
