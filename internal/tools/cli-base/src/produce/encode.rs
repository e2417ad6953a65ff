//! `--schema` and `--key-schema`: turns JSON into Avro, Protobuf or checked JSON, with the schema's id in front.

use bytes::Bytes;
use ottla_client::{Admin, Record};
use ottla_schema::{Definition, Format, Http, Part, with_id};
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    registry::{self, BrokerRegistry, Versions, version_path},
    terminal::quoted,
    text::{self, Fallback},
};

/// The flags that choose schemas.
#[derive(Debug, clap::Args)]
#[group(skip)]
#[command(group = clap::ArgGroup::new("schemas").multiple(true))]
pub struct Flags {
    /// Each value is JSON. Encode it with the schema of this subject [default: TOPIC-value]
    #[arg(long, value_name = "SUBJECT", require_equals = true, group = "schemas")]
    schema: Option<Option<String>>,
    /// The version of that subject [default: the latest]
    #[arg(long, value_name = "N", requires = "schema")]
    schema_version: Option<u32>,
    /// The Protobuf message of the values [default: the first]
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// Encode each key in the same way [default: TOPIC-key]
    #[arg(long, value_name = "SUBJECT", require_equals = true, group = "schemas")]
    key_schema: Option<Option<String>>,
    /// The version of that subject [default: the latest]
    #[arg(long, value_name = "N", requires = "key_schema")]
    key_schema_version: Option<u32>,
    /// The Protobuf message of the keys [default: the first]
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    /// Take the schemas from here [default: the property schema.registry.url, or the broker's registry]
    #[arg(long, value_name = "URL", requires = "schemas")]
    schema_registry: Option<String>,
}

/// Encodes the keys or the values.
pub struct Encoder {
    pub part: Part,
    subject: String,
    version: i32,
    id: i32,
    definition: Definition,
    message: Option<String>,
}

impl Flags {
    /// Fetches the chosen schemas.
    pub fn encoders(&self, topic: &str, admin: &Admin, context: &Context) -> Result<Vec<Encoder>> {
        let mut encoders = Vec::new();
        for (part, subject, number, message) in [
            (Part::Key, &self.key_schema, self.key_schema_version, &self.key_message),
            (Part::Value, &self.schema, self.schema_version, &self.message),
        ] {
            let Some(subject) = subject.clone() else { continue };
            let subject = subject.unwrap_or_else(|| part.subject(topic));
            let registry: Box<dyn Versions> = match registry::url(self.schema_registry.as_deref(), context) {
                Some(url) => Box::new(Http::new(url, registry::options(context)).map_err(Failure::usage)?),
                None => Box::new(BrokerRegistry::new(admin.clone())),
            };
            let path = version_path(&subject, number.map_or("latest".into(), |it| it.to_string()));
            let found = registry.version(&path)?.ok_or_else(|| {
                let missing = number.map_or("schema".into(), |it| format!("version {it}"));
                Failure::new(Exit::NotFound, format!("the subject {subject} has no {missing}"))
                    .hint("`ottla schema list` lists the broker's subjects, and `ottla schema add` adds one.")
            })?;
            if message.is_some() && found.schema.format != Format::Protobuf {
                return Err(Failure::usage(format!(
                    "the subject {subject} is not Protobuf, so it has no messages"
                )));
            }
            let definition = registry::definition(&*registry, &found.schema)?
                .map_err(|why| Failure::other(format!("cannot use schema {}: {why}", found.id)))?;
            let (version, id, message) = (found.number, found.id, message.clone());
            encoders.push(Encoder { part, subject, version, id, definition, message });
        }
        Ok(encoders)
    }
}

impl Encoder {
    /// Replaces its part of a record. Null stays null.
    pub fn encode(&self, record: &mut Record) -> Result {
        let Some(bytes) = (if self.part == Part::Key { &mut record.key } else { &mut record.value }) else {
            return Ok(());
        };
        let payload = self.payload(bytes).map_err(|why| {
            let Self { part, subject, version, .. } = self;
            Failure::usage(format!("the {} does not fit version {version} of {subject}: {why}", part.name()))
                .hint(format!("`ottla schema show {} {version}` prints the schema.", quoted(subject)))
        })?;
        *bytes = with_id(self.id, &payload).into();
        // Readers would prefer the schema that a copied header names.
        record.headers.retain(|it| *it.name != *self.part.header());
        Ok(())
    }

    fn payload(&self, bytes: &Bytes) -> Result<Vec<u8>, String> {
        let json = text::decode(bytes.to_vec(), Fallback::Refuse).map_err(|error| error.to_string())?;
        let encode = |json: &str| self.definition.encode(json, self.message.as_deref());
        encode(&json).or_else(|why| match serde_json::from_str::<String>(&json) {
            // `consume -o json` prints plain JSON as a string.
            Ok(inner) if serde_json::from_str::<IgnoredAny>(&inner).is_ok() => encode(&inner),
            // People write a key without quotes.
            Err(_) if self.part == Part::Key && !json.trim_start().starts_with(['{', '[', '"']) => {
                encode(&Value::from(&*json).to_string()).map_err(|_| why)
            }
            _ => Err(why),
        })
    }
}
