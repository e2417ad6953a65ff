//! `--schema` and `--key-schema`: turns JSON into Avro, Protobuf or checked JSON, with the schema's id in front.

use ottla_client::{Admin, Record};
use ottla_schema::{Http, Part, Writer, check_not_encrypted};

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
    pub writer: Writer,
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
            check_not_encrypted(&subject, found.schema.rule_set.as_ref()).map_err(Failure::other)?;
            let definition = registry::definition(&*registry, &found.schema)?
                .map_err(|why| Failure::other(format!("cannot use schema {}: {why}", found.id)))?;
            let version = found.number;
            let id = found.id;
            let definition = definition.into();
            let writer = Writer { part, subject, version, id, definition, bytes_max: usize::MAX };
            writer.check_message(message.as_deref()).map_err(Failure::usage)?;
            encoders.push(Encoder { writer, message: message.clone() });
        }
        Ok(encoders)
    }
}

impl Encoder {
    /// Replaces its part of a record. Null stays null.
    pub fn encode(&self, record: &mut Record) -> Result {
        let Writer { part, subject, version, .. } = &self.writer;
        let Some(bytes) = (if *part == Part::Key { &mut record.key } else { &mut record.value }) else {
            return Ok(());
        };
        let json = text::decode(bytes.to_vec(), Fallback::Refuse)
            .map_err(|why| Failure::usage(format!("the {} is not JSON: {why}", part.name())))?;
        let written = self.writer.write(&json, self.message.as_deref()).map_err(|why| {
            Failure::usage(why)
                .hint(format!("`ottla schema show {} {version}` prints the schema.", quoted(subject)))
        })?;
        *bytes = written.into();
        record.headers.retain(|it| *it.name != *part.header());
        Ok(())
    }
}
