//! The routes of one subject.

use serde_json::json;

use super::{Action, Answer, Request, request::version_number};
use crate::{
    Error, deletion,
    error::Code,
    index::{Index, LATEST, Version},
    parsing::invalid,
    registration::Lookup,
};

impl Request<'_> {
    /// The subject and the version that a path names.
    pub(super) fn version(&self, name: &str, number: &str) -> Result<(String, Version), Error> {
        let subject = self.subject(Action::Read, name)?;
        let version =
            self.registry.index().version(&subject, version_number(number)?, self.flag("deleted"))?;
        Ok((subject, version))
    }

    pub(super) async fn register(&self, name: &str) -> Answer {
        let submission = self.submission(Action::Register, name).await?;
        let (version, is_new) = self.registry.register(&submission).await?;
        if is_new {
            self.caller
                .audit("registered a schema", &format!("{} version {}", submission.subject, version.number));
        }
        let warning = submission
            .changes_tags
            .then(|| "Ottla does not change tags; write them into the schema or its metadata".to_owned());
        self.describe(version.id, Some((&submission.subject, version)), Vec::from_iter(warning)).await
    }

    pub(super) async fn look_up(&self, name: &str) -> Answer {
        let (subject, _) = self.version(name, "latest")?;
        match self.registry.look_up(&self.submission(Action::Read, name).await?, self.flag("deleted")).await?
        {
            Lookup::Found(version) => self.version_json(&subject, version).await,
            Lookup::New(_) => Err(Code::NoSchema.because("Schema not found")),
        }
    }

    /// Any schema may be the first of a subject.
    pub(super) async fn test(&self, name: &str, number: Option<&str>) -> Answer {
        let registry = self.registry;
        let submission = self.submission(Action::Read, name).await?;
        let subject = &submission.subject;
        let only = match number.map(version_number).transpose()? {
            None => None,
            Some(LATEST) => registry.index().version(subject, LATEST, false).ok(),
            Some(number) => Some(
                registry.index().version(subject, number, false).map_err(|_| Error::no_version(number))?,
            ),
        };
        let candidate =
            registry.candidate(&registry.inherited(&submission).await?, submission.normalize).await?;
        let candidate = candidate.map_err(|why| invalid(&why))?;
        // The subject may have the schema without the metadata that it would now inherit.
        if candidate.flaw.is_some()
            && let Lookup::New(new) = registry.look_up(&submission, false).await?
        {
            new.check_new(&registry.index(), subject)?;
        }
        let schema = candidate.schema;
        let _changing = registry.changing.lock().await;
        let reasons = registry.incompatibilities(subject, &schema, only).await?;
        let mut answer = json!({ "is_compatible": reasons.is_empty() });
        if self.flag("verbose") {
            answer["messages"] = reasons.into();
        }
        if self.flag("warnings") {
            answer["warnings"] = registry.warnings_of_new(subject, &schema, only).await?.into();
        }
        Ok(answer.to_string())
    }

    pub(super) async fn delete(&self, name: &str, number: Option<&str>) -> Answer {
        let subject = self.subject(Action::Delete, name)?;
        let is_permanent = self.flag("permanent");
        let number = number.map(version_number).transpose()?;
        let plan = |index: &Index| match number {
            Some(number) => deletion::of_version(index, &subject, number, is_permanent),
            None => deletion::of_subject(index, &subject, is_permanent),
        };
        let answer = self.registry.change(&plan).await?;
        let change = if is_permanent { "deleted schemas permanently" } else { "soft-deleted schemas" };
        self.caller
            .audit(change, &if number.is_some() { format!("{subject} version {answer}") } else { subject });
        Ok(answer)
    }

    /// The newest version whose metadata has each `key` with its `value`.
    pub(super) async fn latest_with_metadata(&self, name: &str) -> Answer {
        let (subject, _) = self.version(name, "latest")?;
        let wanted = Vec::from_iter(self.parameters("key").zip(self.parameters("value")));
        let versions = Vec::from_iter(self.registry.index().versions(&subject, self.flag("deleted")).rev());
        for version in versions {
            let schema = self.registry.schema(version.id).await?;
            if wanted.iter().all(|(key, value)| schema.property(key) == Some(value)) {
                return self.version_json(&subject, version).await;
            }
        }
        Err(Error::no_schema("with this metadata"))
    }

    pub(super) fn referrers(&self, name: &str, number: &str) -> Answer {
        let (subject, version) = self.version(name, number)?;
        let with_deleted = self.flag("deleted");
        let index = self.registry.index();
        let referrers = index.referrers(&subject).filter(|it| it.1 == version.number).map(|it| it.0);
        let mut ids = Vec::from_iter(
            referrers.filter(|id| index.uses(*id, "").any(|(_, it)| with_deleted || !it.is_deleted)),
        );
        ids.dedup();
        self.list(&mut ids.iter().map(i32::to_string))
    }
}
