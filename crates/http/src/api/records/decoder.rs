//! Decodes keys and values, by a type that the client names or through `schema.registry.url`.

use std::{sync::Arc, time::Duration};

use ottla_engine::settings::BrokerSettings;
use ottla_schema::{Options, SharedRegistry};
use ottla_search::{Encoding, Host, Place};
use ottla_storage::{Budget, Reservation};

use crate::{api::reserve, reply::Error};

/// How long a search waits for schemas in total.
const PATIENCE: Duration = Duration::from_secs(2);
/// The JSON of a key or value may take this part of the memory for responses: 4 MiB by default.
const JSON_SHARE: usize = 16;
/// The work on one record may take this part of it.
const WORK_SHARE: usize = 3;

/// The registry, which all searches share.
#[derive(Clone)]
pub(super) struct Schemas {
    registry: Result<Option<Arc<SharedRegistry>>, ottla_schema::Error>,
    json_bytes_max: usize,
}

impl Schemas {
    pub(super) fn new(settings: &BrokerSettings) -> Self {
        let url = settings.given("schema.registry.url");
        let registry = url.map(|url| SharedRegistry::new(&url.to_string(), Options::default())).transpose();
        Self {
            registry: registry.inspect_err(|error| tracing::warn!("schema.registry.url: {error}")),
            json_bytes_max: settings.memory_shares().responses / JSON_SHARE,
        }
    }
}

/// A key or a value as the user sees it.
pub(super) struct Decoded {
    pub(super) text: String,
    pub(super) is_json: bool,
    /// The id and the format.
    pub(super) schema: Option<(String, String)>,
}

/// The decoding of one search, and the memory for its work on one record.
pub(super) struct Decoder {
    schemas: Schemas,
    /// `None` leaves the choice to the registry.
    pub(super) key_as: Option<Encoding>,
    value_as: Option<Encoding>,
    patience: Duration,
    memory: Budget,
    for_decoding: Option<Reservation>,
    for_matching: Option<Reservation>,
    /// Why the search may have missed records.
    pub(super) failure: Option<String>,
    /// Whether a record has needed too much memory, or could not be parsed. The caller resets them.
    pub(super) lacks_room: bool,
    pub(super) is_unparsed: bool,
}

impl Decoder {
    pub(super) fn new(schemas: Schemas, [key_as, value_as]: [Option<Encoding>; 2], memory: Budget) -> Self {
        let failure = schemas.registry.as_ref().err().map(without_schema);
        Self {
            schemas,
            key_as,
            value_as,
            patience: PATIENCE,
            memory,
            for_decoding: None,
            for_matching: None,
            failure,
            lacks_room: false,
            is_unparsed: false,
        }
    }

    /// Takes the memory that the registry needs during a step.
    pub(super) fn reserve(&self) -> Result<Reservation, Error> {
        let has_registry = matches!(self.schemas.registry, Ok(Some(_)));
        reserve(&self.memory, if has_registry { self.schemas.json_bytes_max } else { 0 })
    }

    /// Whether users see every key and value as it is stored.
    pub(super) fn decodes_nothing(&self) -> bool {
        self.key_as.is_none() && self.value_as.is_none() && !matches!(self.schemas.registry, Ok(Some(_)))
    }

    /// Gives back the memory that has grown during a step.
    pub(super) fn release(&mut self) {
        (self.for_decoding, self.for_matching) = (None, None);
    }

    /// Lets a search that follows wait for new schemas again.
    pub(super) fn renew_patience(&mut self) {
        self.patience = PATIENCE;
    }

    /// `None` if nothing says how to decode the bytes.
    pub(super) fn shown(&mut self, place: Place, bytes: &[u8]) -> Option<Result<Decoded, String>> {
        let encoding = if place == Place::Key { self.key_as } else { self.value_as };
        Some(match encoding {
            Some(Encoding::Raw) => return None,
            Some(it) if !grow(&mut self.for_decoding, it.memory(bytes), &self.memory) => {
                self.lacks_room = true;
                Err("this needs a larger memory.budget".into())
            }
            Some(it) => it.show(bytes).map(|(text, is_json)| Decoded { text, is_json, schema: None }),
            None => {
                let registry = self.schemas.registry.as_ref().ok()?.as_ref()?;
                match registry.decode(bytes, self.schemas.json_bytes_max, &mut self.patience).transpose()? {
                    Ok(it) => {
                        let schema = Some((it.id.to_string(), it.format.to_string()));
                        Ok(Decoded { text: it.json, is_json: true, schema })
                    }
                    Err(error) => {
                        if !error.is_about_record() {
                            self.failure = Some(without_schema(&error));
                        }
                        Err(error.to_string())
                    }
                }
            }
        })
    }
}

impl Host for Decoder {
    fn decode(&mut self, place: Place, bytes: &[u8]) -> Option<String> {
        Some(self.shown(place, bytes)?.ok()?.text)
    }

    fn has_room(&mut self, bytes: usize) -> bool {
        let has_room = grow(&mut self.for_matching, bytes, &self.memory);
        self.lacks_room |= !has_room;
        has_room
    }

    fn cannot_parse(&mut self) {
        self.is_unparsed = true;
    }
}

fn without_schema(error: &ottla_schema::Error) -> String {
    format!("some records were searched without their schema: {error}")
}

/// Makes a reservation at least this large, if it can.
fn grow(held: &mut Option<Reservation>, bytes: usize, memory: &Budget) -> bool {
    if held.as_ref().is_some_and(|it| it.bytes() >= bytes) {
        return true;
    }
    *held = None;
    *held = (bytes <= memory.total() / WORK_SHARE).then(|| reserve(memory, bytes).ok()).flatten();
    held.is_some()
}
