//! Fetches the text of a schema and of all schemas that it refers to.

use std::{collections::HashSet, time::Duration};

use serde::Deserialize;

use crate::{Error, Http, SchemaName, http::now, path_segment};

/// Counts indirect references too, so it also limits their depth.
const REFERENCES_MAX: usize = 256;
const BYTES_MAX: usize = 4 << 20;
/// No further request starts after this time.
const TIME_MAX: Duration = Duration::from_secs(20);

pub(crate) struct Sources {
    /// The registry's `schemaType`.
    pub format: String,
    pub root: String,
    /// Direct references come before indirect ones.
    pub references: Vec<String>,
    pub bytes: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Clone, Deserialize, PartialEq, Eq, Hash)]
struct Reference {
    subject: String,
    version: i32,
}

impl Sources {
    pub fn fetch(http: &Http, id: SchemaName) -> Result<Self, Error> {
        let deadline = now() + TIME_MAX;
        let root: Response = http.get(&id.path())?.ok_or_else(|| {
            Error::unknown_schema(format!(
                "the schema registry at {} has no schema {id}; check that the record's producer uses this registry",
                http.url
            ))
        })?;
        let format = root.schema_type.unwrap_or_else(|| "AVRO".into());
        // JSON is readable without its schema.
        let mut found = root.references.filter(|_| format != "JSON").unwrap_or_default();
        let mut sources =
            Self { format, bytes: root.schema.len(), root: root.schema, references: Vec::new() };
        let mut seen = HashSet::new();
        let mut queue = Vec::new();
        loop {
            found.retain(|it| seen.insert(it.clone()));
            sources.bytes += found.iter().map(|it| it.subject.len()).sum::<usize>();
            queue.append(&mut found);
            if queue.len() > REFERENCES_MAX {
                return Err(Error::schema(id, format!("it has more than {REFERENCES_MAX} references")));
            }
            if sources.bytes > BYTES_MAX {
                return Err(Error::schema(
                    id,
                    format!("with its references it has more than {BYTES_MAX} bytes"),
                ));
            }
            let Some(reference) = queue.get(sources.references.len()) else { return Ok(sources) };
            if now() > deadline {
                return Err(
                    http.error(&format!("sends the references of schema {id} too slowly; try again later"))
                );
            }
            let response = reference.fetch(http, id)?;
            sources.bytes += response.schema.len();
            sources.references.push(response.schema);
            found = response.references.unwrap_or_default();
        }
    }
}

impl Reference {
    fn fetch(&self, http: &Http, id: SchemaName) -> Result<Response, Error> {
        let Self { subject, version } = self;
        if matches!(subject.as_str(), "" | "." | "..") || subject.len() > 2000 {
            return Err(Error::schema(id, "the subject of a reference cannot be part of a URL"));
        }
        // Old records may refer to a version that has been soft-deleted since.
        let path = format!("/subjects/{}/versions/{version}?deleted=true", path_segment(subject));
        http.get(&path)?.ok_or_else(|| {
            Error::schema(id, format!("version {version} of the subject {subject} is missing"))
        })
    }
}
