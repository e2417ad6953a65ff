//! Parses schemas with their references, on a worker.

use std::sync::Arc;

use ottla_schema::{Definition, Import, ReferenceWalk};
use ottla_storage::BoxFuture;
use tokio::{sync::OwnedSemaphorePermit, task::spawn_blocking};

use crate::{
    Error, Registry,
    error::Code,
    rows::{Identity, Reference, Schema},
};

/// A client's schema in the form in which it would be stored.
pub(crate) struct Candidate {
    pub(crate) schema: Schema,
    pub(crate) identity: Identity,
    pub(crate) is_normalized: bool,
    /// Why clients could not use it. A schema that the registry has already is not checked.
    pub(crate) flaw: Option<String>,
}

/// The right to use the worker.
pub(crate) struct Turn(Arc<OwnedSemaphorePermit>);

impl Turn {
    /// The turn lasts until the work is done, even if the caller leaves.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: Box<dyn FnOnce() -> T + Send>,
    ) -> Result<T, Error> {
        let permit = self.0.clone();
        Ok(spawn_blocking(move || (work(), permit).0).await?)
    }
}

impl Registry {
    /// The parsed schema, if it is in memory.
    pub fn cached_definition(&self, id: i32) -> Option<Arc<Definition>> {
        let guid = self.index().identity(id).ok()?.guid;
        self.definitions.get((id, guid))
    }

    /// The parsed schema. It fails with status 404 if this broker does not know the id, and with 422 if an imported schema is invalid.
    pub fn definition(self: &Arc<Self>, id: i32) -> BoxFuture<Result<Arc<Definition>, Error>> {
        let registry = self.clone();
        Box::pin(async move {
            let key = (id, registry.index().identity(id)?.guid);
            if let Some(definition) = registry.definitions.get(key) {
                return Ok(definition);
            }
            let turn = registry.turn().await?;
            if let Some(definition) = registry.definitions.get(key) {
                return Ok(definition);
            }
            let parsed = registry.parse(&turn, &*registry.schema(id).await?).await?;
            let definition = parsed.map_err(|why| {
                Code::InvalidSchema.because(format!("the stored schema {id} is invalid: {why}"))
            })?;
            let bytes = definition.memory();
            Ok(registry.definitions.insert(key, definition, bytes))
        })
    }

    pub(crate) async fn turn(&self) -> Result<Turn, Error> {
        let permit =
            self.worker.clone().acquire_owned().await.map_err(|error| Code::Unavailable.because(error))?;
        Ok(Turn(Arc::new(permit)))
    }

    /// The inner error says why the text is invalid.
    pub(crate) async fn parse(
        &self,
        turn: &Turn,
        schema: &Schema,
    ) -> Result<Result<Definition, String>, Error> {
        let format = schema.schema_type;
        let text = schema.schema.clone();
        let imports = self.imports(schema).await?;
        turn.run(Box::new(move || Definition::parse(format, &text, &imports))).await
    }

    /// The inner error says why the text is invalid. The parsed form is large, so it does not outlast the turn.
    pub(crate) async fn candidate(
        self: &Arc<Self>,
        given: &Schema,
        normalize: bool,
    ) -> Result<Result<Candidate, String>, Error> {
        self.check_weight(&given.schema).map_err(|why| invalid(&why))?;
        let turn = self.turn().await?;
        let mut schema = given.clone();
        let imports = self.imports(given).await?;
        let registry = self.clone();
        let work = move || {
            let parsed = Definition::parse(schema.schema_type, &schema.schema, &imports)?;
            let text = parsed.text().to_owned();
            let canonical = parsed.canonical();
            let normal_text = parsed.normalized();
            let fingerprint = schema.fingerprint(&canonical);
            let is_known = registry.index().ids(fingerprint, |it| it.fingerprint).next().is_some();
            let flaw = if is_known { None } else { parsed.check_new().err() };
            drop(parsed);
            // Qualified names can make the text longer than a schema may be. It then stays as it is.
            let (normal_text, normal) = match Definition::parse(schema.schema_type, &normal_text, &imports) {
                Ok(parsed) => (normal_text, parsed.canonical()),
                Err(_) => (text.clone(), canonical.clone()),
            };
            schema.schema = if normalize { normal_text } else { text };
            let identity = schema.identity(if normalize { &normal } else { &canonical }, &normal);
            Ok(Candidate { schema, identity, is_normalized: normalize, flaw })
        };
        turn.run(Box::new(work)).await
    }

    /// The id of a referenced schema. Old records may need a version that is soft-deleted.
    pub(crate) fn referenced_id(
        &self,
        Reference { name, subject, version }: &Reference,
    ) -> Result<i32, Error> {
        self.index().version(subject, *version, true).map(|it| it.id).map_err(|_| {
            invalid(&format!("the reference '{name}' needs version {version} of the subject '{subject}', which does not exist"))
        })
    }

    /// The texts of all references, each after its own references.
    async fn imports(&self, schema: &Schema) -> Result<Vec<Import>, Error> {
        let mut walk = ReferenceWalk::new(&schema.references);
        while let Some(reference) = walk.next_missing() {
            let id = self.referenced_id(&reference)?;
            let referenced = self.schema(id).await?;
            if referenced.schema_type != schema.schema_type {
                let format = referenced.schema_type.name();
                return Err(invalid(&format!(
                    "the reference '{}' has another type, {format}",
                    reference.name
                )));
            }
            let import = Import { name: reference.name, text: referenced.schema.clone() };
            walk.enter(id, import, referenced.references.clone()).map_err(|why| invalid(&why))?;
        }
        Ok(walk.finish())
    }
}

pub(crate) fn invalid(why: &str) -> Error {
    Code::InvalidSchema.because(format!("Invalid schema: {why}"))
}
