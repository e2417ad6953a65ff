//! Plans the deletion of versions. A soft deletion hides a version, but records with its id stay readable. Only then can a permanent
//! deletion remove it.

use std::collections::BTreeSet;

use ottla_storage::{SchemaChange, SchemaKey};

use crate::{
    Error,
    error::Code,
    index::{Index, LATEST, Version},
    registry::Planned,
    rows::{VersionHead, removal, to_json},
};

pub(crate) fn of_subject(index: &Index, subject: &str, is_permanent: bool) -> Result<Planned, Error> {
    match (index.version(subject, LATEST, true)?.is_deleted, is_permanent) {
        (true, false) => {
            return Err(Code::SubjectSoftDeleted.because(again(&format!("the subject '{subject}'"))));
        }
        (false, true) => {
            return Err(Code::SubjectNotSoftDeleted.because(too_early(&format!("the subject '{subject}'"))));
        }
        _ => {}
    }
    let versions = Vec::from_iter(index.versions(subject, is_permanent));
    let mut rows = rows(index, subject, &versions, is_permanent)?;
    if is_permanent && index.settings(subject).is_some() {
        rows.push(removal(SchemaKey::Settings(subject.into())));
    }
    Ok(Planned { rows, answer: to_json(&Vec::from_iter(versions.iter().map(|it| it.number))) })
}

pub(crate) fn of_version(
    index: &Index,
    subject: &str,
    number: i32,
    is_permanent: bool,
) -> Result<Planned, Error> {
    let version = index.version(subject, number, true)?;
    let name = format!("version {} of the subject '{subject}'", version.number);
    match (version.is_deleted, is_permanent) {
        (true, false) => Err(Code::VersionSoftDeleted.because(again(&name))),
        (false, true) => Err(Code::VersionNotSoftDeleted.because(too_early(&name))),
        _ => Ok(Planned {
            rows: rows(index, subject, &[version], is_permanent)?,
            answer: version.number.to_string(),
        }),
    }
}

fn again(name: &str) -> String {
    format!("{name} is soft-deleted already; a permanent deletion removes it")
}

fn too_early(name: &str) -> String {
    format!("{name} must be soft-deleted before it can be deleted permanently")
}

/// `versions` are sorted.
fn rows(
    index: &Index,
    subject: &str,
    versions: &[Version],
    is_permanent: bool,
) -> Result<Vec<SchemaChange>, Error> {
    index.check_writable(subject)?;
    let is_chosen = |number| versions.binary_search_by_key(&number, |it| it.number).is_ok();
    let stays_in_use = |id| {
        let mut uses = index.uses(id, "").filter(|(_, it)| is_permanent || !it.is_deleted);
        uses.any(|(other, it)| **other != *subject || !is_chosen(it.number))
    };
    if let Some((id, number)) =
        index.referrers(subject).find(|(id, number)| is_chosen(*number) && stays_in_use(*id))
    {
        let how = if is_permanent { " permanently" } else { "" };
        return Err(Code::Referenced.because(format!(
            "the schema with the id {id} refers to version {number} of the subject '{subject}'; delete its versions{how} first"
        )));
    }
    if !is_permanent {
        return Ok(versions
            .iter()
            .map(|it| VersionHead { id: it.id, deleted: true }.row(subject, it.number))
            .collect());
    }
    let unused =
        BTreeSet::from_iter(versions.iter().map(|it| it.id)).into_iter().filter(|id| !stays_in_use(*id));
    // From the newest on, so that the index moves no other version.
    let keys = versions.iter().rev().map(|it| SchemaKey::Version(subject.into(), it.number));
    Ok(keys.chain(unused.map(SchemaKey::Schema)).map(removal).collect())
}
