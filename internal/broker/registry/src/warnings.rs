//! Says what stays unchecked or is risky in a schema, in a change, and in a configuration.

use std::sync::Arc;

use ottla_schema::{Definition, Steps};

use crate::{Error, Registry, config, index::Version, parsing::invalid, rows::Schema};

impl Registry {
    /// `place` is a subject that has the schema, with its version.
    pub(crate) async fn warnings_of_stored(
        self: &Arc<Self>,
        id: i32,
        place: Option<(&str, Version)>,
    ) -> Result<Vec<String>, Error> {
        let definition = match self.definition(id).await {
            Err(error) if !error.is_temporary() => return Ok(vec![error.to_string()]),
            definition => definition?,
        };
        let previous = place.and_then(|(subject, version)| {
            self.index().versions(subject, false).rfind(|it| it.number < version.number)
        });
        self.warnings(definition, place.map(|it| it.0), previous).await
    }

    /// Compares with the version `only`, or else with the latest. The caller must hold [`changing`](Self::changing).
    pub(crate) async fn warnings_of_new(
        self: &Arc<Self>,
        subject: &str,
        schema: &Schema,
        only: Option<Version>,
    ) -> Result<Vec<String>, Error> {
        let definition = self.parse(&self.turn().await?, schema).await?.map_err(|why| invalid(&why))?;
        let previous = only.or_else(|| self.index().versions(subject, false).next_back());
        self.warnings(Arc::new(definition), Some(subject), previous).await
    }

    async fn warnings(
        self: &Arc<Self>,
        new: Arc<Definition>,
        subject: Option<&str>,
        previous: Option<Version>,
    ) -> Result<Vec<String>, Error> {
        let old = match previous {
            Some(Version { number, id, .. }) => match self.definition(id).await {
                Err(error) if error.is_temporary() => return Err(error),
                old => Some((number, old)),
            },
            None => None,
        };
        let work = move || {
            let mut warnings = Vec::from_iter(new.check_new().err());
            warnings.extend(new.warnings());
            if let Some((number, old)) = old {
                warnings.extend(risks(&new, old, number).unwrap_or_else(|why| {
                    vec![format!("the search for risky changes since version {number} has failed: {why}")]
                }));
            }
            warnings
        };
        let mut warnings = self.turn().await?.run(Box::new(work)).await?;
        if let Some(subject) = subject {
            warnings.extend(config::warnings(&config::effective(&self.index(), subject)));
        }
        Ok(warnings)
    }
}

fn risks(new: &Definition, old: Result<Arc<Definition>, Error>, number: i32) -> Result<Vec<String>, String> {
    let old = old.map_err(|it| it.to_string())?;
    let risks = new.risks(&old, &mut Steps::default()).map_err(|it| it.to_string())?;
    Ok(risks.iter().map(|it| format!("{it} (version {number})")).collect())
}
