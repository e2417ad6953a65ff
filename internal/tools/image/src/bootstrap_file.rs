//! Reads Redpanda's `.bootstrap.yaml`.

use saphyr_parser::{Event, Parser, ScalarStyle};

pub const PATH: &str = "/etc/redpanda/.bootstrap.yaml";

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
    List(Vec<String>),
    /// A mapping, or a list that has more than scalars. These are all its scalars, with the keys.
    Nested(Vec<String>),
}

/// The properties in the file's order. No error repeats the file's text, which can have secrets.
pub fn parse(text: &str) -> Result<Vec<Property>, String> {
    let mut all = Vec::new();
    let mut key = None;
    // The number of open lists and mappings, with the mapping of the properties.
    let mut depth = 0_usize;
    let mut has_begun = false;
    for event in Parser::new_from_str(text) {
        let (event, span) =
            event.map_err(|it| format!("{PATH}:{}: this is not valid YAML", it.marker().line()))?;
        let line = span.start.line();
        let fault = |advice: &str| Err(format!("{PATH}:{line}: {advice}"));
        let opened = match event {
            Event::Alias(_) => return fault("Ottla reads no aliases: write the value itself"),
            Event::Scalar(text, ScalarStyle::Plain, ..)
                if depth == 0 && (text.is_empty() || is_null(&text)) =>
            {
                continue;
            }
            Event::MappingStart(..) if depth == 0 && !has_begun => {
                (depth, has_begun) = (1, true);
                continue;
            }
            Event::Scalar(text, ..) if depth == 1 && key.is_none() => {
                key = Some((line, text.into_owned()));
                continue;
            }
            Event::Scalar(text, ScalarStyle::Plain, ..) if is_null(&text) => Value::Null,
            Event::Scalar(text, ..) => Value::Text(text.into_owned()),
            Event::SequenceStart(..) => Value::List(Vec::new()),
            Event::MappingStart(..) => Value::Nested(Vec::new()),
            Event::SequenceEnd | Event::MappingEnd => {
                depth = depth.saturating_sub(1);
                continue;
            }
            _ => continue,
        };
        let is_open = matches!(opened, Value::List(_) | Value::Nested(_));
        match (key.take(), all.last_mut()) {
            (Some((line, name)), _) => all.push(Property { line, name, value: opened }),
            (None, Some(last)) if depth > 1 => last.value.add(opened),
            _ => return fault("write one document, with lines of the form NAME: VALUE"),
        }
        depth += usize::from(is_open);
    }
    Ok(all)
}

impl Value {
    fn add(&mut self, inner: Self) {
        match (&mut *self, inner) {
            (Self::List(all) | Self::Nested(all), Self::Text(text)) => all.push(text),
            (Self::List(all), Self::List(_) | Self::Nested(_)) => *self = Self::Nested(std::mem::take(all)),
            _ => {}
        }
    }
}

fn is_null(text: &str) -> bool {
    ["~", "null", "Null", "NULL"].contains(&text)
}
