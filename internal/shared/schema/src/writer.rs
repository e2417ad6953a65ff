//! Turns JSON into a key or value, for the command line and the HTTP API. The caller fetches the schema.

use std::{iter, sync::Arc};

use serde::de::IgnoredAny;
use serde_json::Value;

use crate::{Definition, Format, Part, error::printable, framing::with_id, json::mark_strings};

/// Encodes keys or values with one version of a subject.
#[derive(Debug)]
pub struct Writer {
    pub part: Part,
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub definition: Arc<Definition>,
    /// Stops the defaults of a schema from growing a payload beyond this size.
    pub bytes_max: usize,
}

impl Writer {
    /// About the most memory that [`write`](Self::write) takes for this JSON, or for the JSON in this string.
    pub fn memory_for(&self, json: &str) -> usize {
        // No format has both patterns and defaults that grow a payload.
        let for_schema = self.definition.pattern_memory(json.len()).max(self.bytes_max);
        // The caller may take the JSON out of a string, and `payload` may do so again.
        4 * json.len() + tree_memory(&mut json.bytes(), 2) + for_schema
    }

    /// # Errors
    /// The user has chosen a message, but the schema is not Protobuf.
    pub fn check_message(&self, message: Option<&str>) -> Result<(), String> {
        if message.is_some() && self.definition.format() != Format::Protobuf {
            return Err(format!("the subject {} is not Protobuf, so it has no messages", self.subject));
        }
        Ok(())
    }

    /// Returns the payload with the schema's id in front. The caller must remove the record's [`Part::header`], which readers would prefer.
    ///
    /// # Errors
    /// The JSON does not fit. The error names the field.
    pub fn write(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, String> {
        let Self { part, subject, version, id, .. } = self;
        self.check_message(message)?;
        self.payload(json, message).map(|it| with_id(*id, &it)).map_err(|why| {
            format!("the {} does not fit version {version} of {subject}: {}", part.name(), printable(&why))
        })
    }

    fn payload(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, String> {
        let encode = |json: &str| self.definition.encode_within(json, message, self.bytes_max);
        let is_number = |text: &str| text.trim_start().starts_with(|it| matches!(it, '-' | '0'..='9'));
        encode(json).or_else(|why| match serde_json::from_str::<String>(json) {
            // Avro's encoder takes a number in quotes by itself, unless that is ambiguous.
            Ok(inner) if self.definition.format() == Format::Avro && is_number(&inner) => Err(why),
            // `consume -o json` prints plain JSON as a string.
            Ok(inner) if serde_json::from_str::<IgnoredAny>(&inner).is_ok() => encode(&inner),
            // People write a key without quotes.
            Err(_) if self.part == Part::Key && !json.trim_start().starts_with(['{', '[', '"']) => {
                encode(&Value::from(json).to_string()).map_err(|_| why)
            }
            _ => Err(why),
        })
    }
}

/// Call it with the `ruleSet` of a version before you write with that version.
///
/// # Errors
/// A rule encrypts a field or the payload. A [`Writer`] runs no rules, so it would store that data in clear text.
pub fn check_not_encrypted(subject: &str, rule_set: Option<&Value>) -> Result<(), String> {
    let lists = rule_set.and_then(Value::as_object).into_iter().flat_map(|it| it.values());
    let encrypts = |rule: &Value| {
        rule["type"].as_str().is_some_and(|it| it.to_uppercase().starts_with("ENCRYPT"))
            && rule["disabled"] != true
    };
    if lists.filter_map(Value::as_array).flatten().any(encrypts) {
        return Err(format!(
            "the schema of {subject} has a rule that encrypts data, and Ottla cannot run it; produce with a serializer that can"
        ));
    }
    Ok(())
}

/// The memory of the parsed objects and arrays. The JSON may be inside up to `strings_max` strings. This allocates nothing.
fn tree_memory(mut json: &mut dyn Iterator<Item = u8>, strings_max: usize) -> usize {
    let of_byte = |marked| match marked {
        (b'{' | b'[', false) => 240,
        (b',' | b':', false) => 80,
        _ => 0,
    };
    match Iterator::find(&mut json, u8::is_ascii_graphic) {
        Some(first @ (b'{' | b'[')) => mark_strings(iter::once(first).chain(json)).map(of_byte).sum(),
        Some(b'"') if strings_max > 0 => {
            tree_memory(&mut iter::from_fn(|| next_unescaped(json)), strings_max - 1)
        }
        _ => 0,
    }
}

/// Reads a byte of a string. An escaped character that cannot be JSON's punctuation may become a space.
fn next_unescaped(string: &mut dyn Iterator<Item = u8>) -> Option<u8> {
    Some(match string.next()? {
        b'\\' => match string.next()? {
            byte @ (b'"' | b'\\') => byte,
            b'u' => {
                let code = (0..4)
                    .try_fold(0, |code, _| Some(16 * code + char::from(string.next()?).to_digit(16)?))?;
                u8::try_from(code).unwrap_or(b' ')
            }
            _ => b' ',
        },
        byte => byte,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The estimate without the copies of the text.
    fn added_memory(schema: &str, json: &str) -> usize {
        let definition = Definition::parse(Format::Json, schema, &[]).unwrap().into();
        let writer =
            Writer { part: Part::Value, subject: "s".into(), version: 1, id: 1, definition, bytes_max: 0 };
        writer.memory_for(json) - 4 * json.len()
    }

    #[test]
    fn only_punctuation_that_is_parsed_counts() {
        let quoted = |json: &str| Value::from(json).to_string();
        for (json, expected) in
            [(r#"{"a,":"[{\",:\\","b":[1,2]}"#, 800), ("\u{feff}\n[1]", 240), (r#""1,[2]""#, 0)]
        {
            for json in [json.into(), quoted(json), quoted(&quoted(json))] {
                assert_eq!(added_memory("{}", &json), expected, "{json}");
            }
        }
        assert_eq!(added_memory("{}", r#""\ufeff\u005b1\u002c\u0022,,\u0022]""#), 320);
    }

    #[test]
    fn an_ambiguous_string_is_not_read_again_as_a_number() {
        let schema = r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#;
        let definition = Definition::parse(Format::Avro, schema, &[]).unwrap().into();
        let writer =
            Writer { part: Part::Value, subject: "s".into(), version: 1, id: 1, definition, bytes_max: 9 };
        for json in [r#""2""#, r#""1.5""#, r#""\t-2""#] {
            assert!(writer.payload(json, None).unwrap_err().contains("is ambiguous"), "{json}");
        }
        for json in ["2", r#""2.00""#] {
            assert_eq!(writer.payload(json, None), Ok(vec![0, 200]), "{json}");
        }
    }

    #[test]
    fn only_a_pattern_that_backtracks_adds_memory() {
        let long = format!("\"{}\"", "a".repeat(1 << 20));
        assert_eq!(added_memory(r#"{"pattern":"a"}"#, &long), 0);
        assert_eq!(added_memory(r#"{"pattern":"(?=a)"}"#, &long), 24 << 20);
        assert_eq!(added_memory(r#"{"pattern":"(?=a)"}"#, "\"a\""), 576 << 10);
    }
}
