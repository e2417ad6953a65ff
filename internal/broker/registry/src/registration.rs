//! Finds the version that has a client's schema, or adds one.

use std::sync::Arc;

use ottla_schema::Format;
use ottla_storage::SchemaChange;

use crate::{
    Digest, Error, Registry,
    config::VALIDATE_FIELD,
    error::Code,
    index::{Index, LATEST, Version},
    parsing::{Candidate, invalid},
    rows::{Identity, Mode, Schema, VersionHead},
};

/// How many versions with references are compared with an Avro schema that has none.
const INLINED_VERSIONS_MAX: usize = 100;

/// A schema that a client sends for a subject.
pub(crate) struct Submission {
    pub(crate) subject: String,
    pub(crate) schema: Schema,
    pub(crate) normalize: bool,
    /// Whether the comparison with earlier versions is left out.
    pub(crate) is_forced: bool,
    /// Whether the client asks to change tags, which this registry does not support.
    pub(crate) changes_tags: bool,
    /// The version that must have the schema after a registration. It may be [`LATEST`].
    pub(crate) version: Option<i32>,
    /// Only an import has these three.
    pub(crate) id: Option<i32>,
    pub(crate) guid: Option<Digest>,
    pub(crate) is_deleted: bool,
}

impl Submission {
    /// Whether a version that has the schema fulfils the request. If none does, the schema becomes a new version, as in a rollback.
    fn accepts(&self, index: &Index, number: i32) -> bool {
        match self.version {
            Some(LATEST) => index.version(&self.subject, LATEST, false).is_ok_and(|it| it.number == number),
            asked => asked.is_none_or(|it| it == number),
        }
    }

    fn number(&self) -> Option<i32> {
        self.version.filter(|it| *it != LATEST)
    }
}

pub(crate) enum Lookup {
    Found(Version),
    New(Box<Candidate>),
}

impl Registry {
    /// Returns the version with the schema, and whether it is new.
    pub(crate) async fn register(
        self: &Arc<Self>,
        submission: &Submission,
    ) -> Result<(Version, bool), Error> {
        // Each producer registers its schema at its start. It must not wait for the changes of others.
        let mut looked_up = None;
        if submission.id.is_none() {
            let revision = self.index().revision;
            match self.look_up(submission, false).await? {
                Lookup::Found(version) => return Ok((version, false)),
                new => looked_up = Some((revision, new)),
            }
        }
        let _changing = self.changing.lock().await;
        loop {
            let seen = self.current_revision().await?;
            let (version, rows) = match (submission.id, looked_up.take()) {
                (Some(id), _) => self.plan_import(submission, id).await?,
                (None, Some((revision, lookup))) if revision == seen => self.plan(submission, lookup).await?,
                (None, _) => self.plan(submission, self.look_up(submission, false).await?).await?,
            };
            let is_new = !rows.is_empty();
            if is_new {
                self.check_space(&self.index())?;
            }
            if self.commit(seen, rows).await? {
                return Ok((version, is_new));
            }
        }
    }

    /// Looks for the schema as it was sent, and then with the metadata and rules that it would inherit.
    pub(crate) async fn look_up(
        self: &Arc<Self>,
        submission: &Submission,
        with_deleted: bool,
    ) -> Result<Lookup, Error> {
        let as_sent = self.find(submission, &submission.schema, with_deleted).await?;
        if let Lookup::New(_) = as_sent {
            let inherited = self.inherited(submission).await?;
            if inherited != submission.schema {
                return self.find(submission, &inherited, with_deleted).await;
            }
        }
        Ok(as_sent)
    }

    pub(crate) async fn inherited(
        &self,
        Submission { subject, schema, .. }: &Submission,
    ) -> Result<Schema, Error> {
        let latest = self.index().version(subject, LATEST, false);
        let latest = match latest {
            Ok(version) => Some(self.schema(version.id).await?),
            Err(_) => None,
        };
        let mut schema = schema.clone();
        schema.inherit(latest.as_deref(), &self.index(), subject);
        Ok(schema)
    }

    async fn find(
        self: &Arc<Self>,
        submission: &Submission,
        schema: &Schema,
        with_deleted: bool,
    ) -> Result<Lookup, Error> {
        let newest = |ids: Vec<i32>| {
            let index = self.index();
            let versions = ids.into_iter().flat_map(|id| index.uses_in(id, &submission.subject));
            let stated = submission.schema.stated_version().filter(|it| *it > 0);
            let versions = versions.filter(|it| stated.is_none_or(|number| number == it.number));
            let versions = versions.filter(|it| submission.accepts(&index, it.number));
            versions.filter(|it| with_deleted || !it.is_deleted).max_by_key(|it| (!it.is_deleted, it.number))
        };
        // The exact text needs no parser. So producers also find an imported schema that is invalid.
        if let Some(version) = newest(self.ids_of(schema.guid()))
            && *self.schema(version.id).await? == *schema
        {
            return Ok(Lookup::Found(version));
        }
        let candidate = self.candidate(schema, submission.normalize).await?.map_err(|why| invalid(&why))?;
        let ids = candidate.ids(&self.index());
        let found = match newest(ids) {
            None => self.find_inlined(submission, &candidate, with_deleted).await?,
            found => found,
        };
        Ok(found.map_or(Lookup::New(Box::new(candidate)), Lookup::Found))
    }

    /// Java's serializer sends an Avro schema with all its types written out, even if it was registered with references.
    async fn find_inlined(
        self: &Arc<Self>,
        submission: &Submission,
        wanted: &Candidate,
        with_deleted: bool,
    ) -> Result<Option<Version>, Error> {
        if wanted.schema.schema_type != Format::Avro || !wanted.schema.references.is_empty() {
            return Ok(None);
        }
        let versions = {
            let index = self.index();
            let newest = index.versions(&submission.subject, with_deleted).rev().take(INLINED_VERSIONS_MAX);
            Vec::from_iter(
                newest.filter(|it| index.has_references(it.id) && submission.accepts(&index, it.number)),
            )
        };
        for version in versions {
            let definition = match self.definition(version.id).await {
                Err(error) if !error.is_temporary() => continue,
                definition => definition?,
            };
            let stored = Schema { references: Vec::new(), ..Schema::clone(&*self.schema(version.id).await?) };
            let fingerprint = move || definition.inlined().map(|it| stored.identity(&it, &[]).fingerprint);
            if self.turn().await?.run(Box::new(fingerprint)).await? == Some(wanted.identity.fingerprint) {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    async fn plan(
        self: &Arc<Self>,
        submission: &Submission,
        lookup: Lookup,
    ) -> Result<(Version, Vec<SchemaChange>), Error> {
        let (subject, mut candidate) = match lookup {
            Lookup::Found(version) => return Ok((version, Vec::new())),
            Lookup::New(candidate) => (&*submission.subject, candidate),
        };
        let number = check_new_version(&self.index(), submission)?;
        candidate.check_new(&self.index(), subject)?;
        let reasons = match submission.is_forced {
            true => Vec::new(),
            false => self.incompatibilities(subject, &candidate.schema, None).await?,
        };
        if !reasons.is_empty() {
            return Err(Code::Incompatible.because(format!(
                "the schema is incompatible with an earlier schema for subject \"{subject}\": {}",
                reasons.join("; ")
            )));
        }
        candidate.schema.state_version(number);
        candidate.identity.guid = candidate.schema.guid();
        let known = self.known_id(&candidate).await?;
        let index = self.index();
        let mut rows = Vec::new();
        let id = match known {
            Some(id) => id,
            None => {
                let id = following(index.highest_id.max(index.skipped_id), "id")?;
                let mut identity = candidate.identity;
                // One text can be a schema of two formats.
                if index.ids(identity.guid, |it| it.guid).next().is_some() {
                    identity.guid = identity.fingerprint;
                }
                rows.push(candidate.schema.row(id, identity));
                id
            }
        };
        rows.push(VersionHead { id, deleted: false }.row(subject, number));
        Ok((Version { number, id, is_deleted: false }, rows))
    }

    /// The id that the schema has in another subject, or as an earlier or deleted version.
    async fn known_id(&self, candidate: &Candidate) -> Result<Option<i32>, Error> {
        let ids = candidate.ids(&self.index());
        for id in ids {
            if self.schema(id).await?.stated_version() == candidate.schema.stated_version() {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// An import keeps the exact text. It can be repeated, and never replaces a schema or a version with another.
    async fn plan_import(
        self: &Arc<Self>,
        submission: &Submission,
        id: i32,
    ) -> Result<(Version, Vec<SchemaChange>), Error> {
        let Submission { subject, schema, is_deleted, .. } = submission;
        let identity = match self.candidate(schema, false).await {
            Ok(Ok(candidate)) => candidate.identity,
            // Other registries let a deleted version lose its references.
            Err(error) if error.is_temporary() || !is_deleted => return Err(error),
            // Records name this id, even if the other registry was more lenient than our parser.
            _ => schema.identity(schema.schema.as_bytes(), schema.schema.as_bytes()),
        };
        let identity = Identity { guid: submission.guid.unwrap_or_else(|| schema.guid()), ..identity };
        let index = self.index();
        let mut rows = Vec::new();
        match index.identity(id) {
            Ok(known) if known.fingerprint == identity.fingerprint => {}
            Ok(_) => return Err(Code::NotPermitted.because(format!("the id {id} belongs to another schema"))),
            Err(_) => rows.push(schema.row(id, identity)),
        }
        let number =
            match submission.number().or_else(|| index.uses_in(id, subject).last().map(|it| it.number)) {
                Some(number) => number,
                None => next_version(&index, subject)?,
            };
        match index.version(subject, number, true) {
            Ok(known) if known.id != id => {
                let why = format!(
                    "version {number} of the subject '{subject}' has another schema, with the id {}",
                    known.id
                );
                return Err(Code::NotPermitted.because(why));
            }
            Ok(known) if known.is_deleted == *is_deleted => {}
            _ => rows.push(VersionHead { id, deleted: *is_deleted }.row(subject, number)),
        }
        if !rows.is_empty() && index.mode(subject) != Mode::Import {
            return Err(Code::NotPermitted
                .because(format!("the subject '{subject}' is not in import mode, so it takes no id")));
        }
        Ok((Version { number, id, is_deleted: *is_deleted }, rows))
    }
}

impl Candidate {
    /// A flaw stops only a schema that no subject has yet, so that running producers keep working.
    pub(crate) fn check_new(&self, index: &Index, subject: &str) -> Result<(), Error> {
        let Some(flaw) = &self.flaw else { return Ok(()) };
        if index.config(subject, VALIDATE_FIELD) == Some(&false.into()) || !self.ids(index).is_empty() {
            return Ok(());
        }
        Err(invalid(&format!(
            "{flaw} (\"{VALIDATE_FIELD}\": false in the configuration turns this check off)"
        )))
    }

    /// The ids that this schema has already.
    fn ids(&self, index: &Index) -> Vec<i32> {
        match self.is_normalized {
            true => index.ids(self.identity.normalized, |it| it.normalized).collect(),
            false => index.ids(self.identity.fingerprint, |it| it.fingerprint).collect(),
        }
    }
}

/// Returns the number of the new version.
fn check_new_version(index: &Index, submission: &Submission) -> Result<i32, Error> {
    let Submission { subject, schema, .. } = submission;
    index.check_writable(subject)?;
    if index.mode(subject) == Mode::Import {
        return Err(Code::NotPermitted.because(format!(
            "the subject '{subject}' is in import mode, so a new schema needs an id. Finish the import, or set the mode READWRITE"
        )));
    }
    if let Some(it) =
        schema.references.iter().find(|it| index.version(&it.subject, it.version, false).is_err())
    {
        return Err(invalid(&format!(
            "it refers to version {} of the subject '{}', which is deleted",
            it.version, it.subject
        )));
    }
    let next = next_version(index, subject)?;
    match submission.number().or(schema.stated_version().filter(|it| *it > 0)) {
        Some(asked) if asked != next => Err(invalid(&format!("the next version is {next}, not {asked}"))),
        _ => Ok(next),
    }
}

fn next_version(index: &Index, subject: &str) -> Result<i32, Error> {
    following(index.versions(subject, true).next_back().map_or(0, |it| it.number), "version")
}

fn following(number: i32, noun: &str) -> Result<i32, Error> {
    number
        .checked_add(1)
        .ok_or_else(|| Code::NotPermitted.because(format!("an import has taken the highest possible {noun}")))
}
