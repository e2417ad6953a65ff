//! A schema that was fetched from a registry, and decodes payloads.

use crate::{
    avro,
    error::{Error, Invalid},
    framing::SchemaName,
    http::Http,
    json::Json,
    protobuf,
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

    pub(crate) fn format(&self) -> &'static str {
        match self {
            Self::Avro(_) => "AVRO",
            Self::Protobuf(_) => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    pub(crate) fn decode(&self, id: SchemaName, payload: &[u8], bytes_max: usize) -> Result<String, Error> {
        let mut json = Json::for_payload(payload, bytes_max);
        let decoded = match self {
            Self::Avro(schema) => avro::decode(schema, payload, &mut json),
            Self::Protobuf(schema) => protobuf::decode(schema, payload, &mut json),
            Self::Json => json.document(payload),
        };
        decoded.map(|()| json.finish()).map_err(|why| {
            Error::record(format!(
                "cannot decode the record with schema {id}: {why}; check that its producer uses this registry"
            ))
        })
    }
}
