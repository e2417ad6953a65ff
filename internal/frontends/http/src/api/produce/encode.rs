//! Encodes keys and values that come as JSON, with the broker's own registry and the user's permissions. All calls block.
//!
//! A worker must not wait for memory, so the schemas are fetched before the first record is encoded.

use std::{borrow::Cow, collections::HashMap, sync::Arc, time::Duration};

use ottla_budget::RAISE_BUDGET;
use ottla_engine::{
    Broker,
    records::schemas::RegistryUser,
    registry::{self, Version, find_version},
};
use ottla_schema::{Part, Writer, check_not_encrypted};
use serde_json::value::RawValue;
use tokio::runtime::Handle;

use super::{
    input::{Input, Unencoded, in_record},
    memory::{RequestMemory, too_large},
};
use crate::{reply::Error, request::parse_part};

/// How many schemas a request may use. In a cluster, each takes a query.
const SCHEMAS_MAX: usize = 256;
/// The registry's limit for the name of a subject.
const SUBJECT_BYTES_MAX: usize = 1000;
/// How long the records of a request may take.
const TIME_MAX: Duration = Duration::from_secs(30);
const OTHER_REGISTRY: &str = "the broker encodes only with its own registry, but schema.registry.url names another; \
                              use `ottla produce --schema --schema-registry URL`";

/// A part, and the subject and version as a record gives them.
type Choice = (Part, Option<String>, Option<u32>);

/// Encodes the records of one request.
pub(super) struct Encoder<'a> {
    broker: &'a Broker,
    writers: HashMap<Choice, Writer>,
    /// The most memory that one key or value takes while it is encoded.
    pub(super) work_bytes: usize,
    /// The memory of the schemas, and of records that are larger than their JSON.
    added_bytes: usize,
    pub(super) memory: RequestMemory<'a>,
    time_left: Duration,
}

impl<'a> Encoder<'a> {
    pub(super) fn new(broker: &'a Broker, memory: RequestMemory<'a>) -> Self {
        Self { broker, writers: HashMap::new(), work_bytes: 0, added_bytes: 0, memory, time_left: TIME_MAX }
    }

    /// Fetches the schemas that records need. The topic takes no record above `size_max`.
    pub(super) fn fetch(
        &mut self,
        records: &[&RawValue],
        user: &Arc<RegistryUser>,
        topic: &str,
        size_max: usize,
    ) -> Result<(), Error> {
        let bytes_max = size_max.min(self.broker.workers().record_bytes_max());
        for (index, record) in records.iter().enumerate() {
            for (part, data) in Part::ALL.into_iter().zip(Unencoded::of_record(record)) {
                let Some(data) = data else { continue };
                self.fetch_one(part, data, user, topic, bytes_max).map_err(|it| in_record(index, it))?;
            }
        }
        Ok(())
    }

    /// Sets the key and the value of a record, if they came as JSON.
    pub(super) fn encode(&mut self, input: &mut Input<'_>) -> Result<(), Error> {
        for (part, bytes) in [(Part::Key, &mut input.key), (Part::Value, &mut input.value)] {
            if let Some(data) = input.unencoded[part as usize].take() {
                *bytes = Some(self.write(part, data)?);
                input.headers.retain(|(name, _)| name != part.header());
            }
        }
        Ok(())
    }

    fn fetch_one(
        &mut self,
        part: Part,
        data: Unencoded<'_>,
        user: &Arc<RegistryUser>,
        topic: &str,
        bytes_max: usize,
    ) -> Result<(), Error> {
        let choice = (part, data.subject, data.version);
        if !self.writers.contains_key(&choice) {
            if self.writers.len() == SCHEMAS_MAX {
                return Err(too_large(&format!(
                    "a request may use {SCHEMAS_MAX} schemas; send fewer records"
                )));
            }
            let subject = choice.1.clone().unwrap_or_else(|| part.subject(topic));
            let Version { id, number: version, .. } = self.find(user, &subject, data.version)?;
            let rule_set =
                Handle::current().block_on(self.broker.registry().rule_set(id)).map_err(refusal)?;
            check_not_encrypted(&subject, rule_set.as_ref()).map_err(Error::invalid)?;
            let definition =
                Handle::current().block_on(self.broker.registry().definition(id)).map_err(refusal)?;
            let bytes = definition.memory();
            self.count(bytes)?;
            self.memory.add(bytes)?;
            self.writers.insert(choice.clone(), Writer { part, subject, version, id, definition, bytes_max });
        }
        self.work_bytes = self.work_bytes.max(self.writers[&choice].memory_for(data.json.get()));
        if self.work_bytes > self.broker.workers().limits().large {
            return Err(too_large(&format!("its JSON needs too much memory; {RAISE_BUDGET}")));
        }
        Ok(())
    }

    fn find(&self, user: &RegistryUser, subject: &str, version: Option<u32>) -> Result<Version, Error> {
        // Readers would look our id up in the other registry.
        if self.broker.settings().given("schema.registry.url").is_some() {
            return Err(Error::invalid(OTHER_REGISTRY));
        } else if !(1..=SUBJECT_BYTES_MAX).contains(&subject.len()) {
            return Err(Error::invalid(format!("a subject has 1 to {SUBJECT_BYTES_MAX} bytes")));
        }
        match Handle::current().block_on(find_version(self.broker.registry(), user, subject, version)) {
            Err(error) if error.status() == 404 => {
                let missing = version.map_or("schema".into(), |it| format!("version {it}"));
                Err(Error::invalid(format!("the subject {subject} has no {missing}")))
            }
            found => found.map_err(refusal),
        }
    }

    fn write(&mut self, part: Part, data: Unencoded<'_>) -> Result<Vec<u8>, Error> {
        let Unencoded { json, is_text, subject, version, message } = data;
        let writer = self.writers.get(&(part, subject, version));
        let writer = writer.ok_or_else(|| Error::invalid("a record with JSON must be an object"))?;
        let json: Cow<'_, str> =
            if is_text { Cow::Owned(parse_part(json.get())?) } else { json.get().into() };
        let start = self.broker.clock().monotonic();
        let bytes = writer.write(&json, message.as_deref()).map_err(Error::invalid)?;
        let left = self.time_left.checked_sub(self.broker.clock().monotonic() - start);
        self.time_left = left.ok_or_else(|| too_large("encoding takes too long; send fewer records"))?;
        let growth = bytes.len().saturating_sub(json.len());
        self.count(growth)?;
        self.memory.try_add(growth)?;
        Ok(bytes)
    }

    /// Stops a small body from taking the memory of all other requests.
    fn count(&mut self, bytes: usize) -> Result<(), Error> {
        self.added_bytes += bytes;
        if self.added_bytes > self.broker.memory().total() / 3 {
            return Err(too_large(&format!(
                "the schemas and the encoded records need too much memory; send fewer records, or {RAISE_BUDGET}"
            )));
        }
        Ok(())
    }
}

fn refusal(error: registry::Error) -> Error {
    match error.status() {
        403 => Error::forbidden(error),
        _ if error.is_temporary() => Error::unavailable(error),
        _ => Error::invalid(error),
    }
}
