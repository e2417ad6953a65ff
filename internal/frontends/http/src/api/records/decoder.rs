//! Decodes keys and values, by a type that the client names or with their schemas. `schema.registry.url` replaces the broker's
//! own registry.

use std::time::Duration;

use ottla_budget::{Budget, Reservation};
use ottla_records::Record;
use ottla_schema::{Framed, Part, ProtobufChoice, SchemaName};
use ottla_search::{Encoding, Host, Scope};

use super::own_schemas::{OwnId, OwnSchemas};
use crate::{
    memory::{reserve, try_reserve},
    reply::Error,
    searches::Schemas,
};

/// How long a search waits for schemas in total.
const PATIENCE: Duration = Duration::from_secs(2);
const LACKS_MEMORY: &str = "this needs a larger memory.budget";

/// A key or a value as the user sees it.
pub(super) struct Decoded {
    pub(super) text: String,
    pub(super) is_json: bool,
    pub(super) schema: Option<UsedSchema>,
}

pub(super) struct UsedSchema {
    pub(super) name: SchemaName,
    pub(super) format: &'static str,
    /// Whether it is from the broker's registry.
    pub(super) is_own: bool,
    pub(super) ambiguity: Option<String>,
}

/// The decoding of one search, and the memory for its work on one record.
pub(super) struct Decoder {
    schemas: Schemas,
    own: OwnSchemas,
    /// The headers of the current record that name the schemas of its key and its value.
    headers: [Option<Vec<u8>>; 2],
    /// `None` leaves the choice to the registry.
    pub(super) key_as: Option<Encoding>,
    value_as: Option<Encoding>,
    protobuf_as: ProtobufChoice,
    patience: Duration,
    memory: Budget,
    for_decoding: WorkMemory,
    for_matching: WorkMemory,
    /// Why the search may have missed records.
    pub(super) failure: Option<String>,
    /// The warning about the first record that may be another Protobuf message.
    pub(super) ambiguity: Option<String>,
    /// Whether a record has needed too much memory, could not be parsed, or lacks its schema. The caller resets them.
    pub(super) lacks_memory: bool,
    pub(super) is_unparsed: bool,
    pub(super) is_undecoded: bool,
}

/// The memory that grows during one step.
#[derive(Default)]
struct WorkMemory {
    held: Option<Reservation>,
    /// Whether it has waited in vain. A wait for each record would stop all other searches for minutes.
    has_waited: bool,
}

impl Decoder {
    pub(super) fn new(
        schemas: Schemas,
        own: OwnSchemas,
        [key_as, value_as]: [Option<Encoding>; 2],
        protobuf_as: ProtobufChoice,
        memory: Budget,
    ) -> Self {
        let failure = schemas.registry.as_ref().err().map(without_schema);
        Self {
            schemas,
            own,
            headers: [None, None],
            key_as,
            value_as,
            protobuf_as,
            patience: PATIENCE,
            memory,
            for_decoding: WorkMemory::default(),
            for_matching: WorkMemory::default(),
            failure,
            ambiguity: None,
            lacks_memory: false,
            is_unparsed: false,
            is_undecoded: false,
        }
    }

    /// Takes the memory that the registry needs during a step.
    pub(super) fn reserve(&self) -> Result<Reservation, Error> {
        let has_registry = matches!(self.schemas.registry, Ok(Some(_)));
        reserve(&self.memory, if has_registry { self.schemas.json_bytes_max } else { 0 })
    }

    /// Whether users see every key and value as it is stored, unless its record [has a schema](Self::has_own_schema).
    pub(super) fn decodes_only_own_schemas(&self) -> bool {
        self.key_as.is_none() && self.value_as.is_none() && !matches!(self.schemas.registry, Ok(Some(_)))
    }

    pub(super) fn has_own_schema(&mut self, record: &Record<'_>) -> bool {
        let [of_key, of_value] = schema_headers(record);
        let mut has = |part, bytes: Option<&[u8]>, header: Option<&[u8]>| {
            bytes
                .and_then(|it| Framed::of(it, header))
                .is_some_and(|it| self.own.id(part, it.name, false).is_some())
        };
        has(Part::Key, record.key, of_key) || has(Part::Value, record.value, of_value)
    }

    /// Call it before the key or the value of a record is decoded.
    pub(super) fn begin(&mut self, record: &Record<'_>) {
        let [of_key, of_value] = schema_headers(record);
        self.headers = [of_key.map(Vec::from), of_value.map(Vec::from)];
    }

    /// Gives back the memory that has grown during a step.
    pub(super) fn release(&mut self) {
        (self.for_decoding, self.for_matching) = Default::default();
        self.headers = [None, None];
        self.own.end_step();
    }

    /// Lets a search that follows wait for new schemas again.
    pub(super) fn renew_patience(&mut self) {
        self.patience = PATIENCE;
    }

    /// `None` if nothing says how to decode the bytes.
    pub(super) fn shown(&mut self, scope: Scope, bytes: &[u8]) -> Option<Result<Decoded, String>> {
        let (part, encoding) =
            if scope == Scope::Key { (Part::Key, self.key_as) } else { (Part::Value, self.value_as) };
        let header = self.headers[part as usize].clone();
        if let (None | Some(Encoding::Schema), Some(framed)) =
            (encoding, Framed::of(bytes, header.as_deref()))
        {
            return match self.schemas.registry {
                Ok(None) => self.with_own_schema(part, framed, encoding.is_some()),
                _ => self.with_other_registry(framed),
            };
        }
        Some(match encoding {
            None | Some(Encoding::Raw) => return None,
            Some(it)
                if !self.for_decoding.grow(it.memory(bytes), self.schemas.work_bytes_max, &self.memory) =>
            {
                self.lacks_memory = true;
                Err(LACKS_MEMORY.into())
            }
            Some(it) => it.show(bytes).map(|(text, is_json)| Decoded { text, is_json, schema: None }),
        })
    }

    fn with_own_schema(
        &mut self,
        part: Part,
        framed: Framed<'_>,
        is_demanded: bool,
    ) -> Option<Result<Decoded, String>> {
        let Some(OwnId { id, is_guess }) = self.own.id(part, framed.name, is_demanded) else {
            return is_demanded
                .then(|| Err(format!("the registry has no schema {} that this user may read", framed.name)));
        };
        if is_guess && framed.may_be_integer() {
            return None;
        }
        if !self.for_decoding.grow(self.schemas.json_bytes_max, self.schemas.work_bytes_max, &self.memory) {
            self.lacks_memory = true;
            return Some(Err(LACKS_MEMORY.into()));
        }
        let definition = self.own.definition(part, id).map_err(|error| {
            if error.is_temporary() {
                self.failure = Some(without_schema(&error));
            }
            error.to_string()
        });
        let decoded = definition.and_then(|it| {
            let decoded = it.decode_as(&framed.payload(), &self.protobuf_as, self.schemas.json_bytes_max);
            let decoded =
                decoded.map_err(|why| format!("cannot decode the record with schema {id}: {why}"))?;
            Ok(self.accept(decoded, SchemaName::Id(id), true))
        });
        Some(decoded).filter(|it| it.is_ok() || !is_guess)
    }

    fn with_other_registry(&mut self, framed: Framed<'_>) -> Option<Result<Decoded, String>> {
        let registry = self.schemas.registry.as_ref().ok()?.as_ref()?;
        let decoded =
            registry.decode(framed, &self.protobuf_as, self.schemas.json_bytes_max, &mut self.patience);
        Some(match decoded.transpose()? {
            Ok(it) => Ok(self.accept(it, framed.name, false)),
            Err(error) => {
                if !error.is_about_record() {
                    self.failure = Some(without_schema(&error));
                }
                Err(error.to_string())
            }
        })
    }

    fn accept(&mut self, decoded: ottla_schema::Decoded, name: SchemaName, is_own: bool) -> Decoded {
        let ottla_schema::Decoded { format, json, ambiguity } = decoded;
        if let Some(why) = &ambiguity {
            self.ambiguity.get_or_insert_with(|| format!("{}: {why}", ottla_search::export::AMBIGUOUS));
        }
        let schema = UsedSchema { name, format: format.name(), is_own, ambiguity };
        Decoded { text: json, is_json: true, schema: Some(schema) }
    }
}

impl Host for Decoder {
    fn decode(&mut self, scope: Scope, bytes: &[u8]) -> Option<String> {
        Some(self.shown(scope, bytes)?.ok()?.text)
    }

    fn has_space(&mut self, bytes: usize) -> bool {
        let has_space = self.for_matching.grow(bytes, self.schemas.work_bytes_max, &self.memory);
        self.lacks_memory |= !has_space;
        has_space
    }

    fn cannot_parse(&mut self) {
        self.is_unparsed = true;
    }

    fn lacks_schema(&mut self) {
        self.is_undecoded = true;
    }
}

/// The values of the headers that name the schemas of the key and of the value.
fn schema_headers<'a>(record: &Record<'a>) -> [Option<&'a [u8]>; 2] {
    let mut values = [None; 2];
    for header in record.headers.clone() {
        if let Some(at) = Part::ALL.iter().position(|it| it.header().as_bytes() == header.key) {
            values[at] = header.value;
        }
    }
    values
}

fn without_schema(error: &impl std::error::Error) -> String {
    format!("some records were searched without their schema: {error}")
}

impl WorkMemory {
    /// Makes a reservation at least this large, if it can.
    fn grow(&mut self, bytes: usize, bytes_max: usize, memory: &Budget) -> bool {
        if self.held.as_ref().is_some_and(|it| it.bytes() >= bytes) {
            return true;
        }
        self.held = None;
        if bytes <= bytes_max {
            self.held =
                if self.has_waited { try_reserve(memory, bytes) } else { reserve(memory, bytes) }.ok();
            self.has_waited |= self.held.is_none();
        }
        self.held.is_some()
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::spawn_blocking;

    use super::*;

    #[tokio::test]
    async fn a_step_waits_for_memory_only_once() {
        let memory = Budget::new(1 << 20).with_headroom(1 << 18);
        let taken = memory.try_reserve(700_000);
        let shared = memory.clone();
        let first = spawn_blocking(move || {
            let mut work = WorkMemory::default();
            assert!(!work.grow(200_000, 300_000, &shared));
            work
        });
        let mut work = first.await.unwrap();
        // On the thread of the runtime, a wait would panic.
        assert!(!work.grow(200_000, 300_000, &memory));
        drop(taken);
        assert!(work.grow(200_000, 300_000, &memory));
    }
}
