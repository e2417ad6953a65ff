//! The lists of subjects, versions and schemas. They leave out the subjects that the caller may not read.

use std::{ops::Bound, sync::Arc};

use ottla_budget::RAISE_BUDGET;
use serde_json::json;
use tokio::task::yield_now;

use super::{Action, Answer, Request, request::DEFAULT_CONTEXT};
use crate::{
    Error,
    compatibility::Level,
    error::Code,
    index::{LATEST, Version},
    rows::to_json,
};

/// After this many subjects, a list releases the index and lets other tasks run.
const SUBJECTS_PER_STEP: usize = 250;
/// As a prefix, it selects the subjects of all contexts.
const ALL_CONTEXTS: &str = ":*:";

/// A JSON array with the items that `offset` and `limit` select.
struct Page {
    json: String,
    to_skip: usize,
    to_take: usize,
    bytes_max: usize,
}

impl Page {
    /// Counts the next item, and returns whether it belongs to the page.
    fn wants_next(&mut self) -> bool {
        let is_wanted = self.to_skip == 0 && self.to_take > 0;
        self.to_skip = self.to_skip.saturating_sub(1);
        self.to_take -= usize::from(is_wanted);
        is_wanted
    }

    fn push(&mut self, item: &str) -> Result<(), Error> {
        if self.json.len() > self.bytes_max {
            return Err(Code::TooLarge.because(format!(
                "the list has more than {} bytes; ask for a part with offset and limit, or {RAISE_BUDGET}",
                self.bytes_max
            )));
        }
        self.json.extend([if self.json.len() > 1 { "," } else { "" }, item]);
        Ok(())
    }

    fn finish(self) -> Answer {
        Ok(self.json + "]")
    }
}

impl Request<'_> {
    pub(super) fn list(&self, items: &mut dyn Iterator<Item = String>) -> Answer {
        let mut page = self.page()?;
        for item in items.skip(page.to_skip).take(page.to_take) {
            page.push(&item)?;
        }
        page.finish()
    }

    /// There is only the default context.
    pub(super) fn list_contexts(&self) -> Answer {
        let prefix = self.parameter("contextPrefix");
        self.list(&mut ["."].iter().filter(|it| it.starts_with(&*prefix)).map(to_json))
    }

    pub(super) fn list_versions(&self, name: &str) -> Answer {
        let subject = self.subject(Action::Read, name)?;
        let is_listed = self.deletion_filter();
        let negates = self.flag("deletedAsNegative");
        let index = self.registry.index();
        index.version(&subject, LATEST, negates || is_listed(true))?;
        self.list(
            &mut index
                .versions(&subject, true)
                .filter(|it| negates || is_listed(it.is_deleted))
                .map(|it| if negates && it.is_deleted { -it.number } else { it.number }.to_string()),
        )
    }

    /// `summary=true` is Ottla's own parameter. It describes each subject, for the console and the command line.
    pub(super) async fn list_subjects(&self) -> Answer {
        let mut page = self.page()?;
        let is_listed = self.deletion_filter();
        let is_summary = self.flag("summary");
        let (_listing, mut after) = (self.registry.listing.lock().await, None);
        while page.to_take > 0
            && let Some(subjects) = self.next_subjects(&mut after).await
        {
            let index = self.registry.index();
            for subject in subjects {
                let Ok(latest) = index.version(&subject, LATEST, true) else { continue };
                let summary = || {
                    json!({
                        "subject": subject,
                        "version": latest.number,
                        "id": latest.id,
                        "deleted": latest.is_deleted,
                        "versions": index.versions(&subject, is_listed(true)).count(),
                        "schemaType": index.identity(latest.id).ok().map(|it| it.format),
                        "compatibilityLevel": Level::of(&index, &subject).name,
                    })
                };
                if is_listed(latest.is_deleted) && page.wants_next() {
                    page.push(&if is_summary { summary().to_string() } else { to_json(&subject) })?;
                }
            }
        }
        page.finish()
    }

    pub(super) async fn list_schemas(&self) -> Answer {
        let mut page = self.page()?;
        let with_deleted = self.flag("deleted");
        let is_latest_only = self.flag("latestOnly");
        let rule_type = self.parameter("ruleType");
        let (_listing, mut after) = (self.registry.listing.lock().await, None);
        while page.to_take > 0
            && let Some(subjects) = self.next_subjects(&mut after).await
        {
            for subject in subjects {
                let versions = match is_latest_only {
                    true => Vec::from_iter(self.registry.index().version(&subject, LATEST, with_deleted)),
                    false => self.registry.index().versions(&subject, with_deleted).collect(),
                };
                for version in versions {
                    match self.list_schema(&mut page, &subject, version, &rule_type).await {
                        // Somebody has just deleted it.
                        Err(error) if error.status() == 404 => {}
                        listed => listed?,
                    }
                }
            }
        }
        page.finish()
    }

    async fn list_schema(
        &self,
        page: &mut Page,
        subject: &str,
        version: Version,
        rule_type: &str,
    ) -> Result<(), Error> {
        let is_listed = rule_type.is_empty() || self.registry.schema(version.id).await?.has_rule(rule_type);
        if is_listed && page.wants_next() {
            page.push(&self.version_json(subject, version).await?)?;
        }
        Ok(())
    }

    /// Some more subjects that begin with `subjectPrefix` and contain `search`, which is Ottla's own parameter. `None` at the end.
    async fn next_subjects(&self, after: &mut Option<Arc<str>>) -> Option<Vec<Arc<str>>> {
        yield_now().await;
        let prefix = self.parameter("subjectPrefix");
        let search = self.parameter("search").to_lowercase();
        let prefix =
            [DEFAULT_CONTEXT, ALL_CONTEXTS].iter().find_map(|it| prefix.strip_prefix(it)).unwrap_or(&prefix);
        let index = self.registry.index();
        let names = index
            .subjects(after.as_deref().map_or(Bound::Included(prefix), Bound::Excluded))
            .map(|it| it.0.clone());
        let mut names = Vec::from_iter(names.take_while(|it| it.starts_with(prefix)).take(SUBJECTS_PER_STEP));
        drop(index);
        *after = Some(names.last()?.clone());
        names.retain(|it| {
            (search.is_empty() || it.to_lowercase().contains(&search)) && self.caller.may(Action::Read, it)
        });
        Some(names)
    }

    /// Tells from an item's deletion whether the item is listed. Python's client writes `deleted_only`.
    fn deletion_filter(&self) -> impl Fn(bool) -> bool + use<> {
        let only = self.flag("deletedOnly") || self.flag("deleted_only");
        let also = self.flag("deleted");
        move |is_deleted| if only { is_deleted } else { also || !is_deleted }
    }

    /// A limit below 1 means none.
    fn page(&self) -> Result<Page, Error> {
        let number = |name| match &*self.parameter(name) {
            "" => Ok(0),
            text => text
                .parse::<i64>()
                .map(|it| usize::try_from(it).unwrap_or(0))
                .map_err(|_| Code::BadRequest.because(format!("the parameter {name} must be a number"))),
        };
        let to_take = Some(number("limit")?).filter(|it| *it > 0).unwrap_or(usize::MAX);
        Ok(Page {
            json: "[".into(),
            to_skip: number("offset")?,
            to_take,
            bytes_max: self.registry.list_bytes_max,
        })
    }
}
