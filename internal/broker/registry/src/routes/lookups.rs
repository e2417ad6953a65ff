//! Lookups for the other parts of the broker, with the permissions and the errors of the routes.

use std::sync::Arc;

use super::{Action, Caller, Request, in_time, request::invalid_version};
use crate::{
    Error, Registry,
    index::{LATEST, Version},
};

/// A version of a subject, or its latest one. The name may be an alias. Soft-deleted versions do not count.
pub async fn find_version(
    registry: &Arc<Registry>,
    caller: &dyn Caller,
    name: &str,
    number: Option<u32>,
) -> Result<Version, Error> {
    let request = Request { registry, caller, query: "", body: &[] };
    let finding = async {
        let subject = request.subject(Action::Read, name)?;
        let number = match number {
            Some(given) => {
                i32::try_from(given).ok().filter(|it| *it > 0).ok_or_else(|| invalid_version(given))?
            }
            None => LATEST,
        };
        let version = registry.index().version(&subject, number, false)?;
        // The caller needs the schema next. Reading it into the cache here puts a time limit on a silent store.
        registry.schema(version.id).await.map(|_| version)
    };
    in_time(request.after_catching_up(finding)).await
}

/// The subjects of a schema that the caller may read, as far as this broker knows them. Soft-deleted versions count.
pub fn readable_subjects(registry: &Registry, caller: &dyn Caller, id: i32) -> Vec<Arc<str>> {
    let mut subjects = Vec::from_iter(registry.index().uses(id, "").map(|(subject, _)| subject.clone()));
    subjects.dedup();
    subjects.retain(|subject| caller.may(Action::Read, subject));
    subjects
}
