//! Replays the topic in which the registry of Confluent, Karapace or Redpanda keeps its data. Keys and values are JSON.

use ottla_cli_shared::registry::Version;
use ottla_client::consumer::Record;
use serde::{Deserialize, de::Error};
use serde_json::{Map, Value};

use super::contents::{Contents, unqualified, up_to};
use crate::{
    consume,
    context::Context,
    failure::{Failure, Result},
    schema::counted,
    terminal,
};

#[derive(Deserialize)]
struct Key {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
    /// Only in Redpanda: the offset that the writer has expected for this record.
    seq: Option<i64>,
}

#[derive(Default)]
struct Replay {
    contents: Contents,
    partition: Option<i32>,
    last_seq: Option<i64>,
    understood: usize,
    skipped: usize,
    first_skipped: Option<i64>,
}

pub async fn read(topic: &str, context: &Context) -> Result<Contents> {
    let mut replay = Replay::default();
    consume::for_each(topic, &mut |record| replay.take(record), context).await?;
    if replay.understood == 0 {
        return Err(Failure::usage(format!("topic {topic} has no records of a schema registry")));
    }
    if let Some(offset) = replay.first_skipped {
        let records = counted(replay.skipped, "record");
        terminal::note(&format!(
            "Warning: skipped {records} of an unknown kind, the first at offset {offset}."
        ));
    }
    Ok(replay.contents.finish())
}

impl Replay {
    fn take(&mut self, record: &Record) -> Result {
        let topic = record.topic();
        let offset = record.offset();
        if *self.partition.get_or_insert(record.partition()) != record.partition() {
            return Err(Failure::usage(format!(
                "topic {topic} has records in several partitions, so their order is lost"
            )));
        }
        let value = record.value().filter(|it| !it.is_empty()).unwrap_or(b"null");
        // The registries also skip records that are not JSON.
        let is_understood =
            match (serde_json::from_slice(record.key().unwrap_or_default()), serde_json::from_slice(value)) {
                (Ok(key), Ok(value)) => self.apply(&key, value, offset).map_err(|error| {
                    Failure::other(format!("cannot read the record at offset {offset} of {topic}: {error}"))
                        .hint("Import from the registry's URL instead.")
                })?,
                _ => false,
            };
        if is_understood {
            self.understood += 1;
        } else {
            self.skipped += 1;
            self.first_skipped.get_or_insert(offset);
        }
        Ok(())
    }

    /// Returns whether the kind of record is known.
    fn apply(
        &mut self,
        key: &Key,
        value: Option<Map<String, Value>>,
        offset: i64,
    ) -> serde_json::Result<bool> {
        // Of two writers that have expected the same offset, the second has lost. A copy of the topic may have other offsets.
        if key.seq.is_some() && value.is_some() {
            if key.seq != Some(offset) && key.seq <= self.last_seq {
                return Ok(true);
            }
            self.last_seq = key.seq;
        }
        let contents = &mut self.contents;
        let subject = unqualified(key.subject.as_deref().unwrap_or_default());
        match (&*key.keytype, value) {
            ("SCHEMA", Some(value)) => replace(contents, serde_json::from_value(value.into())?, offset),
            ("SCHEMA", None) => {
                let number = key.version.ok_or_else(|| serde_json::Error::missing_field("version"))?;
                contents.versions.remove(&(subject.into(), number));
            }
            ("CONFIG", value) => contents.set_config(subject, value),
            ("MODE", value) => {
                contents.set_mode(subject, value.as_ref().and_then(|it| it.get("mode")?.as_str()))
            }
            ("DELETE_SUBJECT", Some(value)) => {
                // Redpanda always means all versions.
                let last = value
                    .get("version")
                    .filter(|_| key.seq.is_none())
                    .map_or(Ok(i32::MAX), i32::deserialize)?;
                contents.versions.range_mut(up_to(subject, last)).for_each(|(_, it)| it.is_deleted = true);
            }
            ("CLEAR_SUBJECT", Some(_)) => {
                contents
                    .versions
                    .retain(|_, it| !(it.is_deleted && (subject.is_empty() || it.subject == subject)));
            }
            ("NOOP" | "CONTEXT" | "DELETE_SUBJECT" | "CLEAR_SUBJECT", _) => {}
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Two leaders of a registry can write different schemas under one version. Confluent's registry then keeps the first text of an id.
fn replace(contents: &mut Contents, version: Version, offset: i64) {
    let subject = unqualified(&version.subject);
    let number = version.number;
    let warn = |what: String| {
        terminal::note(&format!(
            "Warning: the record at offset {offset} gives version {number} of {subject:?} {what}."
        ));
    };
    match contents.versions.get_mut(&(subject.into(), number)) {
        Some(earlier) if earlier.id != version.id => {
            warn(format!(
                "the id {}. The id {} is imported only if another version has it",
                version.id, earlier.id
            ));
        }
        Some(earlier) if earlier.schema.text != version.schema.text => {
            earlier.is_deleted = version.is_deleted;
            return warn("another text. The first text stays; compare it with the source's".into());
        }
        _ => {}
    }
    contents.add(version);
}
