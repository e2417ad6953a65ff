//! The routes that name a schema by its id or its GUID, and the JSON of a schema.

use std::{collections::BTreeSet, sync::Arc};

use ottla_schema::Format;
use ottla_storage::SchemaKey;
use serde::Serialize;

use super::{Action, Answer, Request};
use crate::{
    Digest, Error,
    error::Code,
    index::{GLOBAL, Index, Version},
    registry::Planned,
    rows::{Mode, Schema, removal, to_json},
};

#[derive(Serialize)]
struct Described<'a> {
    #[serde(flatten)]
    subject_version: Option<SubjectVersion<'a>>,
    id: i32,
    guid: Digest,
    #[serde(flatten)]
    schema: &'a Schema,
    #[serde(rename = "maxId", skip_serializing_if = "Option::is_none")]
    highest_id: Option<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct SubjectVersion<'a> {
    subject: &'a str,
    version: i32,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
}

impl Request<'_> {
    /// The id in a path, if the caller may read its schema.
    pub(super) fn id(&self, text: &str) -> Result<i32, Error> {
        self.first_readable(&Vec::from_iter(text.parse()), text)
    }

    pub(super) fn id_of_guid(&self, text: &str) -> Result<i32, Error> {
        self.first_readable(&text.parse().map(|guid| self.registry.ids_of(guid)).unwrap_or_default(), text)
    }

    pub(super) async fn schema_json(&self, id: i32) -> Answer {
        self.describe(id, None, Vec::new()).await
    }

    pub(super) async fn version_json(&self, subject: &str, version: Version) -> Answer {
        self.describe(version.id, Some((subject, version)), Vec::new()).await
    }

    /// `warnings=true` is Ottla's own parameter. Serializers do not set it, so they do not wait for the parser.
    pub(super) async fn describe(
        &self,
        id: i32,
        place: Option<(&str, Version)>,
        mut warnings: Vec<String>,
    ) -> Answer {
        let schema = &*self.formatted(id).await?;
        let guid = self.registry.index().identity(id)?.guid;
        let highest_id = self.flag("fetchMaxId").then(|| self.registry.index().highest_id);
        warnings.extend(self.ignored_parameters());
        if self.flag("warnings") {
            warnings.extend(Box::pin(self.registry.warnings_of_stored(id, place)).await?);
        }
        let subject_version =
            place.map(|(subject, it)| SubjectVersion { subject, version: it.number, deleted: it.is_deleted });
        Ok(to_json(&Described { subject_version, id, guid, schema, highest_id, warnings }))
    }

    pub(super) async fn schema_text(&self, id: i32) -> Answer {
        Ok(self.formatted(id).await?.schema.clone())
    }

    pub(super) fn subjects_of(&self, id: i32) -> Answer {
        let mut uses = self.visible_uses(id);
        uses.dedup_by(|a, b| a.0 == b.0);
        self.list(&mut uses.iter().map(|(subject, _)| to_json(subject)))
    }

    pub(super) fn versions_of(&self, id: i32) -> Answer {
        let subject_version = |(subject, version): (Arc<str>, i32)| {
            to_json(&SubjectVersion { subject: &subject, version, deleted: false })
        };
        self.list(&mut self.visible_uses(id).into_iter().map(subject_version))
    }

    /// Ottla's own route: new ids will be higher than this one, which another registry has given out and deleted.
    pub(super) async fn reserve(&self, text: &str) -> Answer {
        self.check(Action::Configure, GLOBAL)?;
        let id: i32 = text.parse().map_err(|_| Error::no_schema(text))?;
        let plan = |index: &Index| {
            if index.mode(GLOBAL) != Mode::Import {
                return Err(Code::NotPermitted.because("the registry is not in import mode"));
            }
            let row = (id > index.highest_id).then(|| removal(SchemaKey::Schema(id)));
            Ok(Planned { rows: Vec::from_iter(row), answer: "{}".into() })
        };
        self.registry.change(&plan).await.inspect(|_| self.caller.audit("reserved schema ids", text))
    }

    fn visible_uses(&self, id: i32) -> Vec<(Arc<str>, i32)> {
        let with_deleted = self.flag("deleted");
        let index = self.registry.index();
        let uses = index.uses(id, "").filter(|(_, it)| with_deleted || !it.is_deleted);
        let mut uses = Vec::from_iter(uses.map(|(subject, it)| (subject.clone(), it.number)));
        drop(index);
        uses.retain(|(subject, _)| self.caller.may(Action::Read, subject));
        uses
    }

    fn first_readable(&self, ids: &[i32], name: &str) -> Result<i32, Error> {
        if let Some(id) = ids.iter().find(|id| self.registry.may_read(self.caller, **id)) {
            return Ok(*id);
        }
        let index = self.registry.index();
        let (subject, _) =
            ids.iter().find_map(|id| index.uses(*id, "").next()).ok_or_else(|| Error::no_schema(name))?;
        // Only the audit log may name the subject.
        self.caller.refuse(Action::Read, subject);
        Err(Code::Denied.because(format!(
            "reading schema {name} needs the permission Describe on the topic of one of its subjects"
        )))
    }

    /// With `format=serialized`, a Protobuf schema is its descriptor. With `format=resolved`, an Avro schema contains its references.
    async fn formatted(&self, id: i32) -> Result<Arc<Schema>, Error> {
        let schema = self.registry.schema(id).await?;
        let format = self.parameter("format").to_ascii_lowercase();
        let text = match (schema.schema_type, &*format) {
            (Format::Protobuf, "serialized") => self.registry.definition(id).await?.serialized(),
            (Format::Avro, "resolved") if !schema.references.is_empty() => {
                Box::pin(self.resolved(id)).await?
            }
            _ => return Ok(schema),
        };
        Ok(Arc::new(Schema { schema: text.unwrap_or_default(), ..Schema::clone(&schema) }))
    }

    /// The caller must be allowed to read each direct and indirect reference. The parser has limited their number.
    async fn resolved(&self, id: i32) -> Result<Option<String>, Error> {
        let definition = self.registry.definition(id).await?;
        let mut pending = vec![id];
        let mut seen = BTreeSet::new();
        while let Some(id) = pending.pop() {
            for reference in &self.registry.schema(id).await?.references {
                let id = self.registry.referenced_id(reference)?;
                if seen.insert(id) {
                    pending.push(self.first_readable(&[id], &id.to_string())?);
                }
            }
        }
        self.registry.turn().await?.run(Box::new(move || definition.resolved())).await
    }
}
