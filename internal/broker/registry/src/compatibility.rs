//! The levels of compatibility: which versions a new schema is compared with, and in which direction.

use std::sync::Arc;

use ottla_schema::{Definition, Difference, Direction, Steps, TooCostly};

use crate::{
    Error, Registry,
    config::{self, LEVEL_FIELD},
    error::Code,
    index::{Index, Version},
    parsing::invalid,
    rows::Schema,
};

/// The comparisons with all versions together may take this many steps.
const STEPS_MAX: u64 = 20 * Steps::MAX;

#[derive(Clone, Copy)]
pub(crate) struct Level {
    pub(crate) name: &'static str,
    directions: &'static [Direction],
}

impl Level {
    /// The first is the default.
    const ALL: [Self; 7] = [
        Self { name: "BACKWARD", directions: &[Direction::Backward] },
        Self { name: "BACKWARD_TRANSITIVE", directions: &[Direction::Backward] },
        Self { name: "FORWARD", directions: &[Direction::Forward] },
        Self { name: "FORWARD_TRANSITIVE", directions: &[Direction::Forward] },
        Self { name: "FULL", directions: &[Direction::Backward, Direction::Forward] },
        Self { name: "FULL_TRANSITIVE", directions: &[Direction::Backward, Direction::Forward] },
        Self { name: "NONE", directions: &[] },
    ];

    pub(crate) fn named(name: &str) -> Result<Self, Error> {
        Self::ALL.into_iter().find(|it| it.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
            let names = Self::ALL.map(|it| it.name).join(", ");
            Code::InvalidLevel.because(format!("Invalid compatibility level. It must be one of: {names}"))
        })
    }

    pub(crate) fn of(index: &Index, subject: &str) -> Self {
        index
            .config(subject, LEVEL_FIELD)
            .and_then(|it| Self::named(it.as_str()?).ok())
            .unwrap_or(Self::ALL[0])
    }

    fn is_transitive(self) -> bool {
        self.name.ends_with("_TRANSITIVE")
    }

    fn compare(self, new: &Definition, old: &Definition, is_lenient: bool) -> Comparison {
        if is_lenient {
            return self.find(Definition::lenient_differences, new, old);
        }
        let (reasons, used) = self.find(Definition::differences, new, old)?;
        if !reasons.is_empty() {
            return Ok((reasons, used));
        }
        let (reasons, more) = self.find(Definition::wrong_values, new, old)?;
        Ok((
            reasons.into_iter().map(|it| it + ". The policy LENIENT allows this change").collect(),
            used + more,
        ))
    }

    fn find(self, differences: Search, new: &Definition, old: &Definition) -> Comparison {
        let mut reasons = Vec::new();
        let mut used = 0;
        for direction in self.directions {
            let mut steps = Steps::default();
            for reason in differences(new, old, *direction, &mut steps)?.iter().map(ToString::to_string) {
                if !reasons.contains(&reason) {
                    reasons.push(reason);
                }
            }
            used += steps.used();
        }
        Ok((reasons, used))
    }
}

/// Finds differences between a new schema and an old one.
type Search = fn(&Definition, &Definition, Direction, &mut Steps) -> Result<Vec<Difference>, TooCostly>;
/// The differences, and the steps that it took to find them.
type Comparison = Result<(Vec<String>, u64), TooCostly>;

impl Registry {
    /// Why a valid schema cannot follow the versions of a subject, or `only` one of them. Empty if it can. The caller must hold
    /// [`changing`](Self::changing), so that only one new schema is in memory in its parsed form.
    pub(crate) async fn incompatibilities(
        self: &Arc<Self>,
        subject: &str,
        schema: &Schema,
        only: Option<Version>,
    ) -> Result<Vec<String>, Error> {
        let level = Level::of(&self.index(), subject);
        let versions = match only {
            _ if level.directions.is_empty() => Vec::new(),
            Some(version) => vec![version],
            None => self.versions_to_compare(subject, schema, level).await?,
        };
        if versions.is_empty() {
            return Ok(Vec::new());
        }
        let new = Arc::new(self.parse(&self.turn().await?, schema).await?.map_err(|why| invalid(&why))?);
        let is_lenient = config::is_lenient(&self.index(), subject);
        let mut steps = 0;
        for Version { number, id, .. } in versions {
            let cannot_compare = |why: &str| {
                Code::InvalidSchema.because(format!(
                    "the schema cannot be compared with version {number}, because {why}. The level NONE leaves out the comparison"
                ))
            };
            let (new, old) = match self.definition(id).await {
                Err(error) if !error.is_temporary() => return Err(cannot_compare(&error.to_string())),
                old => (new.clone(), old?),
            };
            let compared =
                self.turn().await?.run(Box::new(move || level.compare(&new, &old, is_lenient))).await?;
            let (reasons, used) = compared
                .ok()
                .filter(|_| steps <= STEPS_MAX)
                .ok_or_else(|| cannot_compare("that takes too many steps"))?;
            if !reasons.is_empty() {
                return Ok(reasons
                    .iter()
                    .map(|it| format!("{it} (version {number}, {})", level.name))
                    .collect());
            }
            steps += used;
        }
        Ok(Vec::new())
    }

    /// Newest first. `compatibilityGroup` names a property of the metadata; only versions with the same value are compared.
    async fn versions_to_compare(
        &self,
        subject: &str,
        schema: &Schema,
        level: Level,
    ) -> Result<Vec<Version>, Error> {
        let most = if level.is_transitive() { usize::MAX } else { 1 };
        let group =
            self.index().config(subject, "compatibilityGroup").and_then(|it| it.as_str().map(String::from));
        let Some(group) = group.filter(|group| schema.property(group).is_some()) else {
            return Ok(self.index().versions(subject, false).rev().take(most).collect());
        };
        let all = Vec::from_iter(self.index().versions(subject, false).rev());
        let mut chosen = Vec::new();
        for version in all {
            if chosen.len() < most
                && self.schema(version.id).await?.property(&group) == schema.property(&group)
            {
                chosen.push(version);
            }
        }
        Ok(chosen)
    }
}
