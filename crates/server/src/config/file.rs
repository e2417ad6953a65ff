//! Parses the configuration file from TOML to a [`Layer`].
//!
//! Kafka's setting names contain dots, so they are quoted keys of one flat table. Without quotes, TOML reads
//! them as nested tables. These are flattened again here. This fails only if one name is the beginning of
//! another: such names must be quoted.
//!
//! Topics are tables in the table `topics`. Their settings are flattened in the same way.

use std::{borrow::Cow, path::Path};

use ottla_text::units;
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{
    ConfigError, Place, Placed,
    layer::Layer,
    mqtt::DeclaredRoute,
    topics::{self, DeclaredTopic},
    values::separator,
};

/// Parses the text of a file.
pub fn parse(path: &Path, text: &str) -> Result<Layer, ConfigError> {
    let line_ends = text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n').map(|(at, _)| at).collect();
    let reader = Reader { path, text, line_ends };
    let table = DeTable::parse(text).map_err(|error| reader.not_toml(&error))?;
    let mut layer = Layer::default();
    for (key, value) in in_order(table.get_ref()) {
        match key.get_ref().as_ref() {
            "topics" => layer.topics = reader.topics(reader.place(key), value.get_ref())?,
            "mqtt" if let DeValue::Table(mqtt) = value.get_ref() => {
                for (key, value) in in_order(mqtt) {
                    match key.get_ref().as_ref() {
                        "route" => layer.routes = reader.routes(reader.place(key), value.get_ref())?,
                        name => reader.values(
                            &format!("mqtt.{name}"),
                            key,
                            value,
                            &mut |name, value, place| layer.give(name, value, place),
                        )?,
                    }
                }
            }
            name => {
                reader.values(name, key, value, &mut |name, value, place| layer.give(name, value, place))?
            }
        }
    }
    topics::check_names(&layer.topics)?;
    Ok(layer)
}

type Key<'a> = Spanned<Cow<'a, str>>;

/// The entries of a table in the order of the file.
fn in_order<'a, 'i>(table: &'a DeTable<'i>) -> Vec<(&'a Key<'i>, &'a Spanned<DeValue<'i>>)> {
    let mut entries: Vec<_> = table.iter().collect();
    entries.sort_by_key(|(key, _)| key.span().start);
    entries
}

struct Reader<'a> {
    path: &'a Path,
    text: &'a str,
    /// The offsets of all line ends.
    line_ends: Vec<usize>,
}

impl Reader<'_> {
    /// Passes all values under a key to `give`, with their flattened names. `name` is that of the key itself.
    fn values(
        &self,
        name: &str,
        key: &Key<'_>,
        value: &Spanned<DeValue<'_>>,
        give: &mut impl FnMut(&str, String, Place) -> Result<(), ConfigError>,
    ) -> Result<(), ConfigError> {
        let place = self.place(key);
        match value.get_ref() {
            DeValue::Table(table) => {
                for (key, value) in in_order(table) {
                    self.values(&format!("{name}.{}", key.get_ref()), key, value, give)?;
                }
                Ok(())
            }
            DeValue::Array(values) if name == "listen" || name == "listeners" => {
                if values.is_empty() {
                    let fault = format!("{name} is empty: add an address, or remove it to use the default");
                    return Err(ConfigError::new(place, fault));
                }
                for value in values {
                    let place = self.place(value);
                    give(name, single(name, value.get_ref(), &place)?, place)?;
                }
                Ok(())
            }
            DeValue::Array(values) if let Some(separator) = separator(name) => {
                let elements = values.iter().map(|value| single(name, value.get_ref(), &place));
                give(name, elements.collect::<Result<Vec<_>, _>>()?.join(separator), place)
            }
            value => give(name, single(name, value, &place)?, place),
        }
    }

    /// Reads the table `topics`, which has a table for each topic.
    fn topics(&self, place: Place, topics: &DeValue<'_>) -> Result<Vec<DeclaredTopic>, ConfigError> {
        let DeValue::Table(topics) = topics else {
            return Err(ConfigError::new(place, "topics are declared as tables: [topics.NAME]"));
        };
        let mut declared = Vec::with_capacity(topics.len());
        for (key, topic) in in_order(topics) {
            let name = key.get_ref();
            let place = self.place(key);
            let DeValue::Table(topic) = topic.get_ref() else {
                let fault = format!("a topic is declared as a table: [topics.{name}], then partitions = 6");
                return Err(ConfigError::new(place, fault));
            };
            let mut values = Vec::new();
            for (key, value) in in_order(topic) {
                if matches!(value.get_ref(), DeValue::Table(table) if table.is_empty()) {
                    let other = key.get_ref();
                    let fault = format!(
                        "the topic {name} has an empty table {other}; if the topic's name is {name}.{other}, put it in \
                         quotes: [topics.\"{name}.{other}\"]"
                    );
                    return Err(ConfigError::new(self.place(key), fault));
                }
                self.values(key.get_ref(), key, value, &mut |name, value, place| {
                    values.push((name.to_owned(), Placed { value, place }));
                    Ok(())
                })?;
            }
            declared.push(DeclaredTopic::check(name, place, values)?);
        }
        Ok(declared)
    }

    /// Reads the tables `[[mqtt.route]]`.
    fn routes(&self, place: Place, routes: &DeValue<'_>) -> Result<Vec<DeclaredRoute>, ConfigError> {
        let misplaced =
            || ConfigError::new(place.clone(), "each route is a table with two brackets: [[mqtt.route]]");
        let DeValue::Array(routes) = routes else { return Err(misplaced()) };
        let route = |route: &Spanned<DeValue<'_>>| {
            let DeValue::Table(table) = route.get_ref() else { return Err(misplaced()) };
            let mut values = Vec::new();
            for (key, value) in in_order(table) {
                let name = key.get_ref();
                let place = self.place(key);
                values.push((
                    name.to_string(),
                    Placed { value: single(name, value.get_ref(), &place)?, place },
                ));
            }
            DeclaredRoute::check(self.place(route), values)
        };
        routes.iter().map(route).collect()
    }

    fn place<T>(&self, item: &Spanned<T>) -> Place {
        self.place_at(item.span().start)
    }

    fn place_at(&self, offset: usize) -> Place {
        let line = 1 + self.line_ends.partition_point(|end| *end < offset);
        Place::File { path: self.path.into(), line }
    }

    /// The error for invalid TOML, with advice for common reasons.
    fn not_toml(&self, error: &toml::de::Error) -> ConfigError {
        let at = error.span().map_or(0, |span| span.start.min(self.text.len()));
        let line = self.line_ends.partition_point(|end| *end < at);
        let line = self.text.lines().nth(line).unwrap_or_default();
        let advice = self.advice(error.message(), line).map_or_else(String::new, |it| format!("; {it}"));
        ConfigError::new(self.place_at(at), format!("{}{advice}", error.message()))
    }

    fn advice(&self, message: &str, line: &str) -> Option<String> {
        // These come with text from web pages and word processors.
        if let Some(char) = line.chars().find(|char| "“”„‘’\u{a0}".contains(*char)) {
            return Some(match char {
                '\u{a0}' => "the line has a no-break space: type a space instead".into(),
                _ => format!("the line has {char}: type a plain quote instead"),
            });
        }
        let key = line.split('=').next().unwrap_or_default().trim();
        let is_beginning = || self.text.lines().any(|line| line.trim_start().starts_with(&format!("{key}.")));
        if message.contains("dotted key") || (message.contains("duplicate key") && is_beginning()) {
            return Some(format!("put the name in quotes: \"{key}\""));
        }
        let value =
            line.split_once('=').and_then(|(_, rest)| rest.split('#').next()).unwrap_or_default().trim();
        let setting = if key == "memory" { "memory.budget" } else { key.trim_matches(['"', '\'']) };
        if units::plain(setting, value).is_ok_and(|number| number != value) {
            return Some(format!("put a value with a unit in quotes: \"{value}\""));
        }
        let is_named_toml = self.path.extension().is_some_and(|it| it == "toml");
        (message.contains("must be quoted") && !is_named_toml)
            .then(|| "if this is a file of Apache Kafka, give it a name that ends in .properties".into())
    }
}

/// The text of a single value. `name` is for the error.
fn single(name: &str, value: &DeValue<'_>, place: &Place) -> Result<String, ConfigError> {
    text_of(value).ok_or_else(|| {
        let fault = format!("{name} must be a string, a number or a boolean, not {}", value.type_str());
        ConfigError::new(place.clone(), fault)
    })
}

/// A value as text, for the settings' parser. `None` if it is not a single value.
fn text_of(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Boolean(value) => Some(value.to_string()),
        // If the number is too large, the settings' parser reports it.
        DeValue::Integer(number) => Some(
            i64::from_str_radix(number.as_str(), number.radix())
                .map_or_else(|_| number.as_str().to_owned(), |number| number.to_string()),
        ),
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => None,
    }
}
