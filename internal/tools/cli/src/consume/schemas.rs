//! Finds the schemas of records in the broker's own registry.
//!
//! Binary data often looks as if it had an id, and an id may come from another registry. So an id counts only if one of the topic's
//! subjects has it. Those ids are listed once, and again when a record has another one. The id of a subject that is named for its
//! record counts too, but only if the bytes fit the schema.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use ottla_client::Admin;
use ottla_schema::{Decoded, Definition, Framed, Part, ProtobufChoice, SchemaName, path_segment};
use serde::Deserialize;

use crate::{
    failure::{Failure, Result},
    registry::{self, BrokerRegistry, Refusal, Schema},
    terminal,
};

/// How long a name counts as unknown. Its schema may be imported later.
const MISS_LIFETIME: Duration = Duration::from_secs(30);
/// The most lookups within that time that may find nothing, for the keys or the values of one topic.
const MISSES_MAX: usize = 8;
/// The cache starts again when it exceeds this size.
const CACHE_BYTES_MAX: usize = 64 << 20;
const ENTRY_BYTES: usize = 1 << 10;

/// The broker's registry, with caches.
pub struct BrokerSchemas {
    registry: BrokerRegistry,
    /// Whether the cluster has a registry. `None` before its first answer.
    exists: Option<bool>,
    /// When the registry last failed to answer.
    failed_at: Option<Instant>,
    topics: HashMap<(Arc<str>, Part), TopicIds>,
    definitions: HashMap<SchemaName, Result<Definition, String>>,
    cache_bytes: usize,
}

/// How sure it is that the schema which a record names is one of this registry.
#[derive(Clone, Copy, PartialEq)]
pub enum Trust {
    Certain,
    /// Bytes that do not fit the schema are no error.
    Guess,
}

#[derive(Default)]
struct TopicIds {
    /// The subjects as they were when their ids were listed.
    subjects: Vec<Summary>,
    known: HashMap<SchemaName, Trust>,
    misses: Vec<(SchemaName, Instant)>,
}

#[derive(Deserialize, PartialEq)]
struct Summary {
    subject: String,
    id: i32,
    versions: usize,
}

#[derive(Deserialize)]
struct Listed {
    subject: String,
    id: i32,
}

impl BrokerSchemas {
    pub fn new(admin: Admin) -> Self {
        Self {
            registry: BrokerRegistry::new(admin),
            exists: None,
            failed_at: None,
            topics: HashMap::new(),
            definitions: HashMap::new(),
            cache_bytes: 0,
        }
    }

    /// Decodes with a schema of any subject. The inner error is about this record.
    pub fn decode(&mut self, framed: Framed<'_>, choice: &ProtobufChoice) -> Result<Result<Decoded, String>> {
        let name = framed.name;
        let definition = self.definition(name)?.as_ref().map_err(Clone::clone);
        let decoded = definition.and_then(|it| it.decode_as(&framed.payload(), choice, usize::MAX));
        Ok(decoded.map_err(|why| format!("cannot decode the record with schema {name}: {why}")))
    }

    /// Whether a subject holds schemas for the keys or the values of a topic.
    pub fn has_subject(&mut self, topic: &str, part: Part) -> Result<bool> {
        let ids = self.topics.entry((topic.into(), part)).or_default();
        match ids.list(&self.registry, topic, part) {
            Ok(()) | Err(Refusal::NoRegistry | Refusal::Answered { status: ..500, .. }) => {
                Ok(!ids.subjects.is_empty())
            }
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// `None` unless the schema that a record names seems to be one of this registry.
    pub fn trust(&mut self, topic: &Arc<str>, part: Part, name: SchemaName) -> Option<Trust> {
        if self.exists == Some(false) {
            return None;
        }
        let ids = self.topics.entry((topic.clone(), part)).or_default();
        if let Some(trust) = ids.known.get(&name) {
            return Some(*trust);
        }
        let now = Instant::now();
        if !ids.may_ask(name, now) || self.failed_at.is_some_and(|at| now - at < MISS_LIFETIME) {
            return None;
        }
        let asked = match name {
            SchemaName::Id(_) => match ids.list(&self.registry, topic, part) {
                Ok(()) if !ids.known.contains_key(&name) => {
                    self.is_named_for_record(part, name).map(|it| it.then_some(Trust::Guess))
                }
                listed => listed.map(|()| None),
            },
            // A GUID means the same schema in all registries.
            SchemaName::Guid(_) => self.registry.get::<Schema>(&name.path()).map(|_| Some(Trust::Certain)),
        };
        let ids = self.topics.entry((topic.clone(), part)).or_default();
        let asked = asked.map(|trust| ids.known.extend(trust.map(|it| (name, it))));
        match asked {
            Ok(()) | Err(Refusal::Answered { status: ..500, .. }) => self.exists = Some(true),
            Err(Refusal::NoRegistry) => self.exists = Some(false),
            Err(refusal) => {
                if !ids.known.is_empty() || matches!(refusal, Refusal::Answered { .. }) {
                    let why = Failure::from(refusal).message;
                    terminal::note(&format!(
                        "Warning: records with new schemas stay undecoded for now: {why}"
                    ));
                }
                self.failed_at = Some(Instant::now());
            }
        }
        let trust = ids.known.get(&name).copied();
        ids.misses.extend(trust.is_none().then_some((name, now)));
        trust
    }

    fn is_named_for_record(&mut self, part: Part, name: SchemaName) -> Result<bool, Refusal> {
        let mut subjects: Vec<String> =
            self.registry.list(&format!("{}/subjects?deleted=true", name.path()))?;
        subjects.retain(|it| part.may_have_record_subject(it));
        if subjects.is_empty() {
            return Ok(false);
        }
        let definition = self.definition(name).map_err(Refusal::Failed)?;
        Ok(definition.as_ref().is_ok_and(|it| subjects.iter().any(|subject| it.has_record(subject))))
    }

    /// The inner error is about this schema.
    fn definition(&mut self, name: SchemaName) -> Result<&Result<Definition, String>> {
        if !self.definitions.contains_key(&name) {
            let definition = match self.registry.find::<Schema>(&name.path())? {
                Some(schema) => registry::definition(&self.registry, &schema)?,
                None => Err("the broker's registry does not have it".into()),
            };
            if self.cache_bytes > CACHE_BYTES_MAX {
                (self.definitions, self.cache_bytes) = Default::default();
            }
            self.cache_bytes += ENTRY_BYTES + definition.as_ref().map_or(0, Definition::memory);
            self.definitions.insert(name, definition);
        }
        Ok(&self.definitions[&name])
    }
}

impl TopicIds {
    fn may_ask(&mut self, name: SchemaName, now: Instant) -> bool {
        while self.misses.first().is_some_and(|(_, at)| now - *at >= MISS_LIFETIME) {
            self.misses.remove(0);
        }
        self.misses.len() < MISSES_MAX && self.misses.iter().all(|(missed, _)| *missed != name)
    }

    /// This takes one request, unless a subject has changed.
    fn list(&mut self, registry: &BrokerRegistry, topic: &str, part: Part) -> Result<(), Refusal> {
        let mut subjects: Vec<Summary> = registry
            .list(&format!("/subjects?summary=true&deleted=true&subjectPrefix={}-", path_segment(topic)))?;
        subjects.retain(|it| part.has_subject(topic, &it.subject));
        for Summary { subject, .. } in subjects.iter().filter(|it| !self.subjects.contains(it)) {
            let versions: Vec<Listed> =
                registry.list(&format!("/schemas?deleted=true&subjectPrefix={}", path_segment(subject)))?;
            self.known.extend(
                versions
                    .iter()
                    .filter(|it| it.subject == *subject)
                    .map(|it| (SchemaName::Id(it.id), Trust::Certain)),
            );
        }
        self.subjects = subjects;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn false_ids_cause_few_lookups_and_are_tried_again_later() {
        let mut ids = TopicIds::default();
        let now = Instant::now();
        for name in (2..1000).map(|it| SchemaName::Id(it / 2)) {
            if ids.may_ask(name, now) {
                ids.misses.push((name, now));
            }
        }
        assert!(ids.misses.iter().map(|it| it.0).eq((1..).map(SchemaName::Id).take(MISSES_MAX)));
        assert!(ids.may_ask(SchemaName::Id(1), now + MISS_LIFETIME));
    }
}
