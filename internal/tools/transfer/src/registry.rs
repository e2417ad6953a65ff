//! The schema registry as the topic that Confluent's registry and Karapace read.

use std::collections::{BTreeMap, BTreeSet};

use ottla_engine::registry::rows::{Schema, SchemaHead, SettingsHead, VersionHead};
use ottla_storage::{SchemaKey, TopicRow};
use ottla_storage_tools::offline::{OfflineError, StoredData};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{Job, Result, TransferError, counted};

const TOPIC: &str = "_schemas";
/// Follows the name of the topic if that is taken.
const SUFFIX: &str = "-ottla";

/// A subject and the number of a version.
type Version = (String, i32);

/// The registry of a data directory, without the texts of its schemas.
#[derive(Default)]
pub(crate) struct StoredRegistry {
    /// The name of its topic in Kafka.
    pub(crate) topic: String,
    versions: BTreeMap<Version, VersionHead>,
    /// The versions that each schema refers to.
    references: BTreeMap<i32, Vec<Version>>,
    settings: BTreeMap<String, SettingsHead>,
    /// It counts the ids of permanently deleted schemas, and those that a backup has skipped.
    highest_id: i32,
}

impl StoredRegistry {
    /// `None` if it has neither versions nor settings.
    pub(crate) fn read(source: &StoredData) -> Result<Option<Self>> {
        let mut registry = Self { topic: TOPIC.into(), ..Self::default() };
        let mut heads = Vec::new();
        source.schema_rows::<OfflineError>(|row| {
            if let SchemaKey::Schema(id) = row.key {
                registry.highest_id = registry.highest_id.max(id);
            }
            heads.extend(row.head.map(|head| (row.key, head)));
            Ok(())
        })?;
        for (key, head) in heads {
            match key {
                SchemaKey::Schema(id) => {
                    registry.references.insert(id, parse::<SchemaHead>(&head)?.references);
                }
                SchemaKey::Version(subject, number) => {
                    registry.versions.insert((subject, number), parse(&head)?);
                }
                SchemaKey::Settings(subject) => {
                    registry.settings.insert(subject, parse(&head)?);
                }
            }
        }
        // The existing topic may belong to another registry, in which the same ids mean other schemas.
        while source.topics.iter().any(|topic| topic.name == registry.topic) {
            registry.topic += SUFFIX;
        }
        Ok(Some(registry).filter(|it| !it.versions.is_empty() || !it.settings.is_empty()))
    }

    /// Calls `write` with the key and the value of each record. Compaction compares the bytes of keys, so their fields have the order
    /// in which other registries write them.
    pub(crate) fn records(
        &self,
        source: &StoredData,
        write: &mut dyn FnMut(&str, Value) -> Result<()>,
    ) -> Result<()> {
        // Karapace drops a Protobuf schema if a reference is already deleted. So such deletions come last.
        let referenced = BTreeSet::from_iter(self.references.values().flatten());
        let is_deleted = |version: &Version| self.versions.get(version).is_some_and(|head| head.deleted);
        let first = self.in_order().into_iter().map(|it| (it, is_deleted(it) && !referenced.contains(it)));
        let last = referenced.iter().filter(|it| is_deleted(it)).map(|it| (*it, true));
        for (version @ (subject, number), deleted) in first.chain(last) {
            let id = self.versions[version].id;
            let subject = json!(subject);
            let body = source.schema_body(&SchemaKey::Schema(id))?;
            let body = body.ok_or_else(|| damaged(&format!("schema {id} is missing")))?;
            let key = format!(r#"{{"keytype":"SCHEMA","subject":{subject},"version":{number},"magic":1}}"#);
            let mut value = json!(parse::<Schema>(&body)?);
            value["subject"] = subject;
            value["version"] = json!(number);
            value["id"] = json!(id);
            value["deleted"] = json!(deleted);
            write(&key, value)?;
        }
        for (subject, SettingsHead { mode, config }) in &self.settings {
            let subject = json!((!subject.is_empty()).then_some(subject));
            let config = (!config.is_empty()).then(|| ("CONFIG", json!(config)));
            for (kind, mut value) in config.into_iter().chain(mode.map(|it| ("MODE", json!({"mode": it})))) {
                if !subject.is_null() {
                    value["subject"] = subject.clone();
                }
                write(&format!(r#"{{"keytype":"{kind}","subject":{subject},"magic":0}}"#), value)?;
            }
        }
        Ok(())
    }

    pub(crate) fn note_exported(&self, job: &Job<'_>) {
        let topic = &self.topic;
        let versions = counted(self.versions.len(), "version");
        job.note(&format!("{topic} has the schema registry, with {versions}. Start Confluent's registry or Karapace to serve it"));
        let exported = self.versions.values().map(|it| it.id).max().unwrap_or(0);
        if exported < self.highest_id {
            job.note(&format!(
                "the other registry may give out the ids from {} to {} again. That matters if records or clients have a schema \
                 that is permanently deleted, or newer than a backup", exported + 1, self.highest_id));
        }
        if topic != TOPIC {
            (job.print)(&format!(
                "warning: {TOPIC} is another topic, and may lack schemas. Set kafkastore.topic (Confluent) or topic_name (Karapace) to {topic}"
            ));
        }
    }

    /// All versions, each after its references and after the earlier versions of its subject.
    fn in_order(&self) -> Vec<&Version> {
        let mut order = Vec::new();
        let mut visited = BTreeSet::new();
        let mut stack = Vec::from_iter(self.versions.keys().rev().map(|version| (version, false)));
        while let Some((version, is_ready)) = stack.pop() {
            if is_ready {
                order.push(version);
            } else if let Some(head) = self.versions.get(version)
                && visited.insert(version)
            {
                let previous = self.versions.range::<Version, _>(..version).next_back().map(|(it, _)| it);
                let references = self.references.get(&head.id).into_iter().flatten();
                stack.push((version, true));
                stack.extend(references.chain(previous.filter(|it| it.0 == version.0)).map(|it| (it, false)));
            }
        }
        order
    }
}

/// Tells how to serve the schemas of the imported topics.
pub(crate) fn note_imported(job: &Job<'_>, topics: &[TopicRow]) {
    for TopicRow { name, .. } in topics.iter().filter(|topic| topic.name.trim_end_matches(SUFFIX) == TOPIC) {
        job.note(&format!(
            "{name} is the topic of a schema registry. To let Ottla serve its schemas, start the broker and run \
             `ottla schema import --topic {name}` before the clients start"
        ));
    }
}

fn parse<T: DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json).map_err(|error| damaged(&error.to_string()))
}

fn damaged(what: &str) -> TransferError {
    TransferError::Refused(format!("the schema registry is damaged ({what}): export a backup"))
}
