//! Finds the schemas of records in the broker's own registry, with the user's permissions. All calls block.

use std::{collections::HashMap, sync::Arc};

use ottla_engine::{
    Topic,
    records::schemas::RegistryUser,
    registry::{Definition, Digest, Error, Registry, readable_subjects},
};
use ottla_schema::{Part, SchemaName};
use tokio::runtime::Handle;

use crate::request::Request;

/// The most names and failures that a search remembers.
const ENTRIES_MAX: usize = 256;

/// A schema that a record may be decoded with.
#[derive(Clone, Copy)]
pub(super) struct OwnId {
    pub(super) id: i32,
    /// Whether its subject is only named for its record, and not for the topic. Bytes that do not fit it are then no error.
    pub(super) is_guess: bool,
}

/// The registry as one search sees it. It remembers answers only during a step, because schemas and permissions change.
pub(super) struct OwnSchemas {
    registry: Arc<Registry>,
    user: Arc<RegistryUser>,
    /// The topic that producers have written to.
    topic: String,
    ids: HashMap<(Part, SchemaName), Option<OwnId>>,
    failures: HashMap<i32, Error>,
    /// The last schema of keys and of values. The registry's cache may be too small for them.
    last: [Option<(i32, Arc<Definition>)>; 2],
    has_caught_up: bool,
    /// Whether the cluster's database has failed. The search then does not wait for it again.
    is_cut_off: bool,
}

impl OwnSchemas {
    pub(super) fn new(request: &Request, topic: &Topic) -> Self {
        Self {
            registry: request.broker().registry().clone(),
            user: request.caller.for_registry(request.broker()),
            topic: topic.given.viewed_name().unwrap_or(&topic.name).into(),
            ids: HashMap::new(),
            failures: HashMap::new(),
            last: [None, None],
            has_caught_up: false,
            is_cut_off: false,
        }
    }

    pub(super) fn has_key_subject(&self) -> bool {
        self.registry.has_subject(&self.topic, Part::Key)
    }

    pub(super) fn end_step(&mut self) {
        (self.ids, self.failures, self.last, self.has_caught_up) = Default::default();
    }

    /// The id of a schema that the user may read. Without `in_any_subject`, an id needs one of the topic's subjects, or one
    /// that is named for its record.
    pub(super) fn id(&mut self, part: Part, name: SchemaName, in_any_subject: bool) -> Option<OwnId> {
        if let Some(id) = self.ids.get(&(part, name)) {
            return *id;
        }
        let mut id = self.find(part, name, in_any_subject);
        if id.is_none() && !self.has_caught_up && !self.is_cut_off {
            self.has_caught_up = true;
            self.is_cut_off = Handle::current().block_on(self.registry.catch_up()).is_err();
            id = self.find(part, name, in_any_subject);
        }
        if self.ids.len() == ENTRIES_MAX {
            self.ids.clear();
        }
        self.ids.insert((part, name), id);
        id
    }

    pub(super) fn definition(&mut self, part: Part, id: i32) -> Result<Arc<Definition>, Error> {
        let last = &mut self.last[part as usize];
        if let Some((_, definition)) = last.as_ref().filter(|it| it.0 == id) {
            return Ok(definition.clone());
        } else if let Some(error) = self.failures.get(&id) {
            return Err(error.clone());
        }
        let loaded = Handle::current().block_on(self.registry.definition(id));
        match &loaded {
            Ok(definition) => *last = Some((id, definition.clone())),
            Err(error) => {
                self.failures.extend((self.failures.len() < ENTRIES_MAX).then(|| (id, error.clone())))
            }
        }
        loaded
    }

    fn find(&mut self, part: Part, name: SchemaName, in_any_subject: bool) -> Option<OwnId> {
        let may_read = |id: &i32| self.registry.may_read(&*self.user, *id);
        let (id, is_guess) = match name {
            SchemaName::Id(id) => {
                (Some(id).filter(may_read)?, !in_any_subject && !self.is_of_topic(part, id))
            }
            SchemaName::Guid(guid) => (self.registry.ids_of(Digest(guid)).into_iter().find(may_read)?, false),
        };
        (!is_guess || self.is_named_for_record(part, id)).then_some(OwnId { id, is_guess })
    }

    /// Also true if the schema cannot be loaded for now, so that the search reports that.
    fn is_named_for_record(&mut self, part: Part, id: i32) -> bool {
        let mut subjects = readable_subjects(&self.registry, &*self.user, id);
        subjects.retain(|it| part.may_have_record_subject(it));
        !subjects.is_empty()
            && match self.definition(part, id) {
                Ok(definition) => subjects.iter().any(|it| definition.has_record(it)),
                Err(error) => error.is_temporary(),
            }
    }

    fn is_of_topic(&self, part: Part, id: i32) -> bool {
        let subjects = || readable_subjects(&self.registry, &*self.user, id);
        self.registry.is_in_subject(id, &part.subject(&self.topic))
            || self.registry.is_in_subject_with_prefix(id, &format!("{}-", self.topic))
                && subjects().iter().any(|it| part.has_subject(&self.topic, it))
    }
}
