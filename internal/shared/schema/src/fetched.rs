//! A schema that was fetched from a registry, and decodes payloads.

use crate::{
    avro,
    error::{Error, Invalid},
    format::{Decoded, Format},
    framing::{Framed, SchemaName},
    http::Http,
    json::Json,
    protobuf::{self, ProtobufChoice},
    sources::Sources,
};

pub(crate) enum Schema {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    Json,
}

impl Schema {
    pub(crate) fn parse(sources: &Sources) -> Result<Self, Invalid> {
        match sources.format.as_str() {
            "AVRO" => avro::Schema::parse(&sources.root, &sources.references).map(Self::Avro),
            "PROTOBUF" => protobuf::Schema::parse(&sources.root, &sources.references).map(Self::Protobuf),
            "JSON" => Ok(Self::Json),
            other => Err(format!("its type is {other}, not AVRO, PROTOBUF or JSON").into()),
        }
    }

    /// Also returns the size of the schema's text.
    pub(crate) fn fetch(http: &Http, id: SchemaName) -> Result<(Self, usize), Error> {
        let sources = Sources::fetch(http, id)?;
        Ok((Self::parse(&sources).map_err(|why| Error::schema(id, why))?, sources.bytes))
    }

    pub(crate) fn decode(
        &self,
        framed: Framed<'_>,
        choice: &ProtobufChoice,
        bytes_max: usize,
    ) -> Result<Decoded, Error> {
        let id = framed.name;
        let payload = framed.payload();
        let mut json = Json::for_payload(&payload, bytes_max);
        let (format, decoded) = match self {
            Self::Avro(schema) => (Format::Avro, avro::decode(schema, &payload, &mut json).map(|()| None)),
            Self::Protobuf(schema) => {
                (Format::Protobuf, protobuf::decode(schema, &payload, choice, &mut json))
            }
            Self::Json => (Format::Json, json.document(&payload).map(|()| None)),
        };
        decoded.map(|ambiguity| Decoded { format, json: json.finish(), ambiguity }).map_err(|why| {
            Error::record(format!(
                "cannot decode the record with schema {id}: {why}; check that its producer uses this registry"
            ))
        })
    }
}
