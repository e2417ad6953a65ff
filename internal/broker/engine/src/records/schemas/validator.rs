//! Decides whether a record has the schemas that its topic demands, and a plausible due time if the topic has a schedule.

use std::{collections::BTreeSet, fmt::Display, sync::Arc, time::Duration};

use ottla_budget::{JobError, RecordWorkers};
use ottla_records::{Record, RecordBatch};
use ottla_registry::{Definition, Digest, Format, Framed, Part, Registry, SchemaName};
use thiserror::Error;
use tokio::{runtime::Handle, time::timeout};

use super::{
    due_time,
    reference::{RecordParts, Unnamed, reference},
};
use crate::{Env, RefusedFor, Topic, settings::SubjectStrategy, topics::refused_records::MISFIT};

/// How many accepted schemas a rule remembers. A batch with more goes to a worker.
const KNOWN_MAX: usize = 32;
/// How many parsed schemas a rule holds.
const PARSED_MAX: usize = 8;
/// How long a worker waits for a schema.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// How long the payloads of one batch may take.
const TIME_MAX: Duration = Duration::from_secs(30);
/// About how many times larger JSON is after parsing.
const JSON_GROWTH: usize = 16;
/// A reason may quote the record, so it is cut after this many characters.
const REASON_CHARS_MAX: usize = 400;

/// Why a record is refused.
#[derive(Clone, Debug, Error)]
pub enum ValidationError {
    /// The text names the topic and the reason. The protocol adds which record it is.
    #[error("{0}")]
    Invalid(String),
    /// The producer should send the record again.
    #[error("the broker cannot validate schemas now: {0}")]
    Unavailable(String),
}

impl ValidationError {
    pub fn refused_for(&self) -> RefusedFor {
        match self {
            Self::Invalid(_) => RefusedFor::Schema,
            Self::Unavailable(_) => RefusedFor::Storage,
        }
    }
}

impl JobError for ValidationError {
    fn needs_memory(&self) -> bool {
        false
    }
}

/// Checks the records of one batch or request. It remembers schemas, so it must not live longer.
pub struct Validator {
    env: Arc<Env>,
    registry: Arc<Registry>,
    rules: Vec<Rule>,
    /// The name of the topic, if it has a schedule.
    scheduled: Option<Arc<str>>,
    /// Whether there is a rule for keys, and one for values.
    checks: [bool; 2],
    /// The bytes of the ids in the last record that has passed.
    last_ids: Option<(u32, u32)>,
    has_caught_up: bool,
    /// Set at the first payload.
    deadline: Option<Duration>,
}

/// The demands of one topic for keys or for values.
struct Rule {
    topic: Arc<str>,
    part: Part,
    strategy: SubjectStrategy,
    reads_payloads: bool,
    checks_formats: bool,
    /// Accepted schemas with their ids.
    known: Vec<(SchemaName, i32)>,
    /// The ids that are in the subject with the name of their record.
    named: BTreeSet<i32>,
    /// The schemas of the last payloads. Large ones could push each other out of the registry's cache.
    parsed: Vec<(i32, Arc<Definition>)>,
}

impl Validator {
    /// A scheduled record must also suit its target, because nobody could be told of a refusal when it is due.
    pub(crate) fn new(
        env: &Arc<Env>,
        registry: &Arc<Registry>,
        topic: &Topic,
        target: Option<&Topic>,
    ) -> Option<Self> {
        let rules = Vec::from_iter([topic].into_iter().chain(target).flat_map(Rule::all));
        let scheduled = topic.settings.schedule_target.as_ref().map(|_| topic.name.clone());
        (!rules.is_empty() || scheduled.is_some()).then(|| Self {
            env: env.clone(),
            registry: registry.clone(),
            checks: Part::ALL.map(|part| rules.iter().any(|it| it.part == part)),
            last_ids: None,
            rules,
            scheduled,
            has_caught_up: false,
            deadline: None,
        })
    }

    /// Whether [`check`](Self::check) checks more than [`check_ids`](Self::check_ids).
    pub fn reads_schemas(&self) -> bool {
        self.rules.iter().any(|rule| rule.reads_payloads || rule.needs_names())
    }

    pub(crate) fn reads_payloads(&self) -> bool {
        self.rules.iter().any(|rule| rule.reads_payloads)
    }

    /// About the most memory that [`check`](Self::check) takes for a record of this size.
    pub fn memory_for(&self, bytes: usize) -> usize {
        if self.reads_payloads() { bytes.saturating_mul(JSON_GROWTH) } else { 0 }
    }

    /// Checks the records of an uncompressed batch completely, on a worker.
    pub async fn check_batch(
        mut self,
        batch: RecordBatch,
        workers: &RecordWorkers,
    ) -> Result<(), ValidationError> {
        let bytes = self.memory_for(batch.bytes().len());
        workers
            .run(bytes, move |_| {
                batch.records().map_err(unavailable)?.flatten().try_for_each(|it| self.check(&it))
            })
            .await
    }

    /// Checks a record completely. This blocks, so it must run on a worker.
    pub fn check(&mut self, record: &impl RecordParts) -> Result<(), ValidationError> {
        self.check_due_time(record)?;
        let Self { env, registry, rules, has_caught_up, deadline, .. } = self;
        for rule in rules {
            let Some(reference) = rule.reference(record)? else { continue };
            let mut id = rule.named_id(registry, reference.name)?;
            if id.is_none() && !*has_caught_up && env.ownership.may_lag() {
                let shared = registry.clone();
                wait(async move { shared.catch_up().await })?.map_err(unavailable)?;
                (*has_caught_up, id) = (true, rule.named_id(registry, reference.name)?);
            }
            let id = id.ok_or_else(|| rule.unknown(reference.name))?;
            if rule.reads_payloads {
                let now = env.clock.monotonic();
                if now > *deadline.get_or_insert(now + TIME_MAX) {
                    return Err(rule.refuse(&"its batch takes too long to validate; send smaller batches"));
                }
                rule.check_payload(registry, id, &reference)?;
            }
        }
        Ok(())
    }

    /// Checks the ids and the due time of a record without waiting. Only a single broker is sure to know them all.
    pub fn check_ids(&mut self, record: &impl RecordParts) -> Result<(), ValidationError> {
        self.check_due_time(record)?;
        for rule in &mut self.rules {
            if let Some(Framed { name: schema, .. }) = rule.reference(record)? {
                rule.id(&self.registry, schema).ok_or_else(|| rule.unknown(schema))?;
            }
        }
        Ok(())
    }

    /// Whether the ids and the due time of a record are sure to pass. Otherwise, [`check`](Self::check) decides.
    #[inline(always)]
    pub(crate) fn knows_ids(&mut self, record: Record<'_>) -> bool {
        // Most records have no headers, and begin like the record before them.
        let prefix = |is_checked: bool, bytes: Option<&[u8]>| match bytes {
            _ if !is_checked => Some(0),
            Some(&[0, a, b, c, d, ..]) => Some(u32::from_ne_bytes([a, b, c, d])),
            _ => None,
        };
        let [keys, values] = self.checks;
        let ids =
            prefix(keys, record.key).zip(prefix(values, record.value)).filter(|_| record.headers.len() == 0);
        if ids.is_some() && ids == self.last_ids {
            return true;
        }
        let are_known = self.looks_up_ids(&record.clone());
        self.last_ids = ids.filter(|_| are_known);
        are_known
    }

    #[inline(never)]
    fn looks_up_ids(&mut self, record: &Record<'_>) -> bool {
        for rule in &mut self.rules {
            match reference(record, rule.part) {
                Ok(None) => {}
                Ok(Some(it)) if rule.knows(&self.registry, it.name) => {}
                _ => return false,
            }
        }
        self.check_due_time(record).is_ok()
    }

    /// The record would otherwise be delivered at once, and its producer would not know.
    fn check_due_time(&self, record: &impl RecordParts) -> Result<(), ValidationError> {
        let Some(topic) = &self.scheduled else { return Ok(()) };
        let refuse = |why| ValidationError::Invalid(format!("the topic {topic} refuses the record: {why}"));
        due_time::check(record, &*self.env.clock).map_err(refuse)
    }
}

impl Rule {
    fn all(topic: &Topic) -> impl Iterator<Item = Self> {
        let validation = topic.settings.validation;
        let parts = validation.into_iter().flat_map(|it| [(Part::Key, it.keys), (Part::Value, it.values)]);
        parts.filter_map(move |(part, strategy)| {
            let strategy = strategy?;
            let reads_payloads = validation?.reads_payloads;
            Some(Self {
                topic: topic.name.clone(),
                part,
                strategy,
                reads_payloads,
                checks_formats: validation?.checks_formats,
                known: Vec::new(),
                named: BTreeSet::new(),
                parsed: Vec::new(),
            })
        })
    }

    fn reference<'a>(&self, record: &'a impl RecordParts) -> Result<Option<Framed<'a>>, ValidationError> {
        reference(record, self.part).map_err(|fault| match fault {
            Unnamed::NoPrefix => {
                self.refuse(&"it has no schema id; write it with a serializer for the schema registry")
            }
            Unnamed::InvalidHeader => {
                self.refuse(&format!("the header {} has neither a schema id nor a GUID", self.part.header()))
            }
        })
    }

    fn needs_names(&self) -> bool {
        !matches!(self.strategy, SubjectStrategy::Topic)
    }

    /// Whether the topic is sure to take this schema. This does not wait.
    #[inline(always)]
    fn knows(&mut self, registry: &Registry, schema: SchemaName) -> bool {
        self.known.len() < KNOWN_MAX
            && self.id(registry, schema).is_some_and(|id| {
                self.is_named(id)
                    || registry.cached_definition(id).is_some_and(|it| self.compare_name(registry, id, &it))
            })
    }

    /// `None` if the topic does not take this schema. This may block.
    fn named_id(
        &mut self,
        registry: &Arc<Registry>,
        schema: SchemaName,
    ) -> Result<Option<i32>, ValidationError> {
        match self.id(registry, schema) {
            Some(id) if !self.is_named(id) => {
                let definition = self.load(registry, id)?;
                Ok(self.compare_name(registry, id, &definition).then_some(id))
            }
            id => Ok(id),
        }
    }

    fn is_named(&self, id: i32) -> bool {
        !self.needs_names() || self.named.contains(&id)
    }

    fn compare_name(&mut self, registry: &Registry, id: i32, definition: &Definition) -> bool {
        let fits = registry.is_in_subject_of_record(id, &self.subject(), definition);
        self.named.extend(fits.then_some(id));
        fits
    }

    /// `None` if the topic does not take this schema, whatever the name of its record is.
    #[inline(always)]
    fn id(&mut self, registry: &Registry, schema: SchemaName) -> Option<i32> {
        match self.known.iter().find(|(known, _)| *known == schema) {
            Some((_, id)) => Some(*id),
            None => self.look_up(registry, schema),
        }
    }

    #[cold]
    fn look_up(&mut self, registry: &Registry, schema: SchemaName) -> Option<i32> {
        let subject = self.subject();
        let is_allowed = |id: &i32| match self.strategy {
            SubjectStrategy::Topic => registry.is_in_subject(*id, &subject),
            _ => registry.is_in_subject_with_prefix(*id, &subject),
        };
        let id = match schema {
            SchemaName::Id(id) => Some(id).filter(is_allowed),
            SchemaName::Guid(guid) => registry.ids_of(Digest(guid)).into_iter().find(is_allowed),
        }?;
        self.known.truncate(KNOWN_MAX - 1);
        self.known.push((schema, id));
        Some(id)
    }

    /// The subject, or its part before the name of the record.
    fn subject(&self) -> String {
        match self.strategy {
            SubjectStrategy::Topic => [&self.topic, "-", self.part.name()].concat(),
            SubjectStrategy::TopicAndRecord => [&self.topic, "-"].concat(),
            SubjectStrategy::Record => String::new(),
        }
    }

    fn check_payload(
        &mut self,
        registry: &Arc<Registry>,
        id: i32,
        reference: &Framed<'_>,
    ) -> Result<(), ValidationError> {
        let definition = match self.parsed.iter().position(|it| it.0 == id) {
            Some(at) => self.parsed.swap_remove(at).1,
            None => self.load(registry, id)?,
        };
        let verdict = match (definition.format(), reference.indexes) {
            (Format::Protobuf, Some([])) => {
                Err(format!("the header {} lacks the message indexes", self.part.header()))
            }
            (Format::Protobuf, Some(_)) => definition.validate(&reference.payload()),
            _ if self.checks_formats => definition.validate_with_formats(reference.data),
            _ => definition.validate(reference.data),
        };
        self.parsed.truncate(PARSED_MAX - 1);
        self.parsed.push((id, definition));
        verdict.map_err(|why| self.refuse(&format!("{MISFIT} {id}: {why}")))
    }

    fn load(&self, registry: &Arc<Registry>, id: i32) -> Result<Arc<Definition>, ValidationError> {
        if let Some(definition) = registry.cached_definition(id) {
            return Ok(definition);
        }
        wait(registry.definition(id))?
            .map_err(|error| if error.is_temporary() { unavailable(error) } else { self.refuse(&error) })
    }

    /// The text does not tell whether the schema is in other subjects, which the producer may have no right to see.
    fn unknown(&self, schema: SchemaName) -> ValidationError {
        let subject = self.subject();
        self.refuse(&match self.strategy {
            SubjectStrategy::Topic => {
                format!("schema {schema} is not in the subject {subject} of the broker's registry")
            }
            SubjectStrategy::TopicAndRecord | SubjectStrategy::Record => format!(
                "schema {schema} is not in the subject {subject}NAME of the broker's registry, where NAME is the full name of its record"
            ),
        })
    }

    fn refuse(&self, why: &dyn Display) -> ValidationError {
        let why = why.to_string();
        let why = String::from_iter(why.chars().filter(|it| !it.is_control()).take(REASON_CHARS_MAX));
        ValidationError::Invalid(format!("the topic {} refuses the {}: {why}", self.topic, self.part.name()))
    }
}

/// Blocks a worker. The future runs as a task, so that the wait ends if the runtime stops.
fn wait<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> Result<T, ValidationError> {
    let outcome = Handle::current().block_on(tokio::spawn(async move { timeout(WAIT_MAX, future).await }));
    outcome.map_err(unavailable)?.map_err(|_| unavailable("it has waited too long for the registry"))
}

fn unavailable(why: impl Display) -> ValidationError {
    ValidationError::Unavailable(why.to_string())
}

impl std::fmt::Debug for Validator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Validator").finish_non_exhaustive()
    }
}
