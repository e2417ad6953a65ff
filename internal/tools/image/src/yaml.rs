//! Reads Redpanda's YAML files.

use saphyr_parser::{Event, Parser, ScalarStyle};

/// The most lists and mappings inside each other.
const DEPTH_MAX: usize = 32;
const ONE_MAPPING: &str = "write one document, with lines of the form NAME: VALUE";

#[derive(Debug)]
pub struct Property {
    pub line: usize,
    pub name: String,
    pub value: Value,
}

#[derive(Debug)]
pub enum Value {
    Null,
    Text(String),
    List(Vec<Value>),
    Mapping(Vec<Property>),
}

/// The properties in the file's order. No error repeats the file's text, which can have secrets.
pub fn parse(path: &str, text: &str) -> Result<Vec<Property>, String> {
    let mut all = None;
    // The open lists and mappings, each with a key that still lacks its value.
    let mut open: Vec<(Value, Option<(usize, String)>)> = Vec::new();
    for event in Parser::new_from_str(text) {
        let (event, span) =
            event.map_err(|it| format!("{path}:{}: this is not valid YAML", it.marker().line()))?;
        let line = span.start.line();
        let fault = |advice: &str| Err(format!("{path}:{line}: {advice}"));
        let value = match event {
            Event::Alias(_) => return fault("Ottla reads no aliases: write the value itself"),
            Event::SequenceStart(..) | Event::MappingStart(..) if open.len() == DEPTH_MAX => {
                return fault("the values are nested too deeply");
            }
            Event::SequenceStart(..) => {
                open.push((Value::List(Vec::new()), None));
                continue;
            }
            Event::MappingStart(..) => {
                open.push((Value::Mapping(Vec::new()), None));
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => open.pop().map_or(Value::Null, |(value, _)| value),
            Event::Scalar(text, ..) if let Some((Value::Mapping(_), key @ None)) = open.last_mut() => {
                *key = Some((line, text.to_string()));
                continue;
            }
            Event::Scalar(text, ScalarStyle::Plain, ..) if is_null(&text) => Value::Null,
            Event::Scalar(text, ..) => Value::Text(text.into_owned()),
            _ => continue,
        };
        match (open.last_mut(), value) {
            (Some((Value::List(elements), _)), value) => elements.push(value),
            (Some((Value::Mapping(properties), key)), value) => match key.take() {
                Some((line, name)) => properties.push(Property { line, name, value }),
                None => return fault(ONE_MAPPING),
            },
            (None, Value::Null) => {}
            (None, Value::Mapping(properties)) if all.is_none() => all = Some(properties),
            _ => return fault(ONE_MAPPING),
        }
    }
    Ok(all.unwrap_or_default())
}

impl Value {
    /// Whether this is a mapping, or a list that has more than scalars.
    pub fn is_nested(&self) -> bool {
        match self {
            Self::Null | Self::Text(_) => false,
            Self::List(all) => all.iter().any(|it| matches!(it, Self::List(_) | Self::Mapping(_))),
            Self::Mapping(_) => true,
        }
    }

    /// All scalars, with the keys.
    pub fn words(&self) -> Vec<&str> {
        match self {
            Self::Null => Vec::new(),
            Self::Text(text) => vec![text],
            Self::List(all) => all.iter().flat_map(Self::words).collect(),
            Self::Mapping(all) => {
                all.iter().flat_map(|it| [it.name.as_str()].into_iter().chain(it.value.words())).collect()
            }
        }
    }
}

fn is_null(text: &str) -> bool {
    ["", "~", "null", "Null", "NULL"].contains(&text)
}
