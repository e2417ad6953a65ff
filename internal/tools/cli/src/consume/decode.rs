//! Makes binary keys and values readable, by a type that the user names or through a schema registry.

use std::sync::Arc;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use ottla_client::{Admin, consumer::Record};
use ottla_schema::{Framed, Part, ProtobufChoice, Registry};
use ottla_search::{Encoding, Key, export::Decoded};

use super::{
    Flags,
    schemas::{BrokerSchemas, Trust},
    template::Template,
};
use crate::{
    context::Context,
    failure::{Failure, Result},
    registry,
    table::Format,
    terminal,
};

/// How many undecodable keys and values are reported, and how many kinds of ambiguous ones.
const REPORTS_MAX: u64 = 10;

/// Decodes the parts of records that are printed or searched.
pub struct Decoder<'a> {
    context: &'a Context,
    /// The registry that the user has named. It replaces the broker's.
    registry: Option<Registry>,
    of_broker: Option<BrokerSchemas>,
    /// Whether the broker's registry is used only for the type `schema`.
    keeps_bytes: bool,
    viewed: Option<Arc<str>>,
    /// `None` leaves the choice to the registry.
    key: Option<Encoding>,
    value: Option<Encoding>,
    protobuf_as: ProtobufChoice,
    /// The warnings that were printed.
    ambiguities: Vec<String>,
    faults: u64,
}

impl<'a> Decoder<'a> {
    /// Checks the registry's settings, without connecting.
    pub fn new(flags: &Flags, template: Option<&Template>, context: &'a Context) -> Result<Self> {
        let url = registry::url(flags.schema_registry.as_deref(), context);
        let options = registry::options(context);
        Ok(Self {
            context,
            registry: url.map(|url| Registry::new(url, options)).transpose().map_err(Failure::usage)?,
            of_broker: None,
            keeps_bytes: flags.format.as_ref().is_some_and(Template::is_binary),
            viewed: flags.viewed.as_deref().map(Into::into),
            key: if template.is_none_or(Template::has_key) { flags.key_as } else { Some(Encoding::Raw) },
            value: if template.is_none_or(Template::has_value) {
                flags.value_as
            } else {
                Some(Encoding::Raw)
            },
            protobuf_as: flags.protobuf_as.clone().unwrap_or_default(),
            ambiguities: Vec::new(),
            faults: 0,
        })
    }

    /// Lets it ask the broker's registry, once a record seems to have a schema.
    pub fn connect(&mut self, admin: &Admin) {
        self.of_broker = Some(BrokerSchemas::new(admin.clone()));
    }

    /// Fails if the registry does. Undecodable bytes are reported, and stay as they are.
    pub fn decode(&mut self, record: &Record) -> Result<Decoded> {
        Ok(Decoded {
            key: self.part(record, Part::Key, record.key(), self.key)?,
            value: self.part(record, Part::Value, record.value(), self.value)?,
        })
    }

    /// Reads a key of this topic as the user sees it.
    pub fn parse_key(&mut self, text: &str, topic: &str) -> Result<Key> {
        let encoding = match self.key {
            Some(encoding) => encoding,
            None => {
                let topic = self.viewed.as_deref().unwrap_or(topic);
                let schemas = self.of_broker.as_mut().filter(|_| self.registry.is_none());
                Key::usual_encoding(text, schemas.map(|it| it.has_subject(topic, Part::Key)).transpose()?)
            }
        };
        Key::parse(text, encoding).map_err(Failure::usage)
    }

    /// Fails if the registry does. It does not report other keys that cannot be decoded.
    pub fn has_key(&mut self, record: &Record, key: &Key) -> Result<bool> {
        let Some(bytes) = record.key() else { return Ok(false) };
        if key.is(bytes) || !key.has_schema() {
            return Ok(key.is(bytes));
        }
        let Some(framed) = framed(record, Part::Key, bytes) else { return Ok(false) };
        let decoded = self.with_schema(record, Part::Key, framed, self.key.is_some())?;
        Ok(decoded.ok().flatten().is_some_and(|it| key.is_decoded(&it.json)))
    }

    #[inline]
    fn part(
        &mut self,
        record: &Record,
        part: Part,
        bytes: Option<&[u8]>,
        encoding: Option<Encoding>,
    ) -> Result<Option<String>> {
        let Some(bytes) = bytes else { return Ok(None) };
        let framed = || framed(record, part, bytes);
        let decoded =
            match (encoding, matches!(encoding, None | Some(Encoding::Schema)).then(framed).flatten()) {
                (_, Some(framed)) => {
                    let decoded = self.with_schema(record, part, framed, encoding.is_some())?;
                    decoded.map(|it| Some(self.json_with_warning(record, part, it?)))
                }
                (None | Some(Encoding::Raw), _) => return Ok(None),
                (Some(encoding), _) => encoding.show(bytes).map(|(text, is_json)| {
                    Some(if is_json || self.context.format != Format::Json {
                        text
                    } else {
                        format!("\"{text}\"")
                    })
                }),
            };
        Ok(decoded.inspect_err(|fault| self.report(record, part.name(), fault)).unwrap_or_default())
    }

    /// The inner error is about this record.
    fn with_schema(
        &mut self,
        record: &Record,
        part: Part,
        framed: Framed<'_>,
        is_demanded: bool,
    ) -> Result<Result<Option<ottla_schema::Decoded>, String>> {
        if let Some(registry) = &mut self.registry {
            return match registry.decode_framed(framed, &self.protobuf_as) {
                Err(error) if error.is_about_record() => Ok(Err(error.to_string())),
                decoded => decoded.map(Ok).map_err(Failure::other),
            };
        }
        let Some(schemas) = &mut self.of_broker else { return Ok(Ok(None)) };
        let topic = self.viewed.as_ref().unwrap_or(record.topic());
        let trust = match (is_demanded, self.keeps_bytes) {
            (true, _) => Some(Trust::Certain),
            (false, true) => None,
            (false, false) => schemas.trust(topic, part, framed.name),
        };
        let trust = trust.filter(|it| *it == Trust::Certain || !framed.may_be_integer());
        let Some(trust) = trust else { return Ok(Ok(None)) };
        let hint = |failure: Failure| {
            failure.hint(format!("--{}-as raw reads the records without their schema.", part.name()))
        };
        let decoded = schemas.decode(framed, &self.protobuf_as).map_err(hint)?;
        Ok(if trust == Trust::Guess { Ok(decoded.ok()) } else { decoded.map(Some) })
    }

    /// Warns once of each kind of ambiguity.
    fn json_with_warning(&mut self, record: &Record, part: Part, decoded: ottla_schema::Decoded) -> String {
        if let Some(why) = decoded.ambiguity.filter(|it| !self.ambiguities.contains(it))
            && self.ambiguities.len() < REPORTS_MAX as usize
        {
            terminal::note(&format!(
                "Warning: the {} in {} is ambiguous: {why}.",
                part.name(),
                place(record)
            ));
            terminal::note("  More records of this kind are not reported.");
            self.ambiguities.push(why);
        }
        decoded.json
    }

    fn report(&mut self, record: &Record, name: &str, fault: &str) {
        self.faults += 1;
        if self.faults <= REPORTS_MAX {
            let failure = Failure::other(format!("the {name} in {}: {fault}", place(record)));
            self.context
                .fail(failure.hint(format!("It is printed as it is. --{name}-as hex shows its bytes.")));
        } else if self.faults == REPORTS_MAX + 1 {
            terminal::note("More records cannot be decoded. They are not reported.");
        }
    }
}

/// Reads the types of `--key-as` and `--value-as`, and lists them in the help.
pub fn encodings() -> impl TypedValueParser<Value = Encoding> {
    PossibleValuesParser::new(Encoding::ALL.map(|it| it.0)).try_map(|word| word.parse())
}

#[inline]
fn framed<'a>(record: &'a Record, part: Part, bytes: &'a [u8]) -> Option<Framed<'a>> {
    Framed::of(bytes, record.headers().filter(|it| it.name == part.header()).last().and_then(|it| it.value))
}

fn place(record: &Record) -> String {
    format!("{}-{} at offset {}", record.topic(), record.partition(), record.offset())
}
