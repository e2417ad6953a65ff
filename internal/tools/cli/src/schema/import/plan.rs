//! Compares the source with the broker's registry. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use ottla_cli_shared::registry::{BrokerRegistry, Refusal, SCHEMA_BYTES_MAX, Schema, Version, path_segment};
use serde_json::{Value, json};

use super::contents::{Contents, SubjectVersion};
use crate::{failure::Result, schema::settings};

#[derive(Default)]
pub struct Plan<'a> {
    /// The versions to write, each after its references.
    pub changes: Vec<&'a Version>,
    /// The schema to send for an id, if it has several spellings.
    pub schemas: BTreeMap<i32, Schema>,
    /// How many of the changes only delete or restore a version.
    pub updated: usize,
    /// How many versions the source lacks.
    pub only_here: usize,
    /// The present modes of the registry and of the subjects that the import changes.
    pub modes: BTreeMap<String, String>,
    pub conflicts: Vec<String>,
}

impl<'a> Plan<'a> {
    pub fn new(source: &'a Contents, registry: &BrokerRegistry) -> Result<Self> {
        let present: Vec<Version> = registry.list("/schemas?deleted=true")?;
        let by_subject_version =
            BTreeMap::from_iter(present.iter().map(|it| ((it.subject.clone(), it.number), it)));
        let by_id = BTreeMap::from_iter(present.iter().map(|it| (it.id, it)));
        let only_here = by_subject_version.keys().filter(|it| !source.versions.contains_key(it)).count();
        let mut plan = Self { only_here, ..Self::default() };
        let mut firsts = BTreeMap::new();
        let mut available = BTreeSet::from_iter(by_subject_version.keys().cloned());
        for version in in_order(source) {
            let subject_version = (version.subject.clone(), version.number);
            let id = version.id;
            let first = *firsts.entry(id).or_insert(version);
            let here = by_subject_version.get(&subject_version);
            let conflict = if let Some(here) = here.filter(|it| it.id != id) {
                Some(format!("has the id {id} in the source, but {} here", here.id))
            } else if !are_alike(&first.schema, &version.schema) {
                Some(format!(
                    "has the id {id}, which the source also gives to another schema in {}",
                    first.subject
                ))
            } else if let Some(owner) = by_id.get(&id)
                && !is_same(&first.schema, owner, registry)?
            {
                Some(format!(
                    "has the id {id}, which here is another schema: version {} of {}",
                    owner.number, owner.subject
                ))
            } else {
                fault(version, &available)
            };
            plan.conflicts.extend(
                conflict.map(|it| format!("Version {} of {} {it}.", subject_version.1, subject_version.0)),
            );
            let stored = &by_id.get(&id).unwrap_or(&first).schema;
            if *stored != version.schema {
                plan.schemas.insert(id, stored.clone());
            }
            if here.is_none_or(|it| it.is_deleted != version.is_deleted) {
                plan.updated += usize::from(here.is_some());
                plan.changes.push(version);
            }
            available.insert(subject_version);
        }
        // These requests also find an invalid name and a missing permission.
        let changed =
            plan.changes.iter().map(|it| &it.subject).chain(source.configs.keys()).chain(source.modes.keys());
        for subject in BTreeSet::from_iter(changed.map(String::as_str).chain([""])) {
            let mode = settings::own_mode(registry, subject)
                .map_err(|it| it.within(&format!("subject {subject}")))?;
            plan.modes.extend(mode.map(|it| (subject.into(), it)));
        }
        Ok(plan)
    }
}

/// Why the registry would refuse a version.
fn fault(version: &Version, available: &BTreeSet<SubjectVersion>) -> Option<String> {
    if version.id < 1 || version.number < 1 || version.subject.is_empty() {
        return Some("needs a subject, and an id and a version from 1".into());
    } else if !(1..=SCHEMA_BYTES_MAX).contains(&version.schema.text.len()) {
        return Some(format!("is empty, or has more than {SCHEMA_BYTES_MAX} bytes"));
    }
    let (subject, number) = references(version).find(|it| !version.is_deleted && !available.contains(it))?;
    Some(format!("refers to version {number} of {subject}, which is missing or refers back to it"))
}

fn references(version: &Version) -> impl Iterator<Item = SubjectVersion> {
    version.schema.references.iter().map(|it| (it.subject.clone(), it.version))
}

/// Each version follows its references. The order of ids is not enough, because the source may have imported them too.
fn in_order(source: &Contents) -> Vec<&Version> {
    let mut ordered = Vec::new();
    let mut seen = BTreeSet::new();
    let mut stack = Vec::from_iter(source.versions.values().rev().map(|it| (it, false)));
    while let Some((version, is_ready)) = stack.pop() {
        if is_ready {
            ordered.push(version);
        } else if seen.insert((&version.subject, version.number)) {
            stack.push((version, true));
            stack.extend(references(version).filter_map(|it| Some((source.versions.get(&it)?, false))));
        }
    }
    ordered
}

/// Whether two schemas differ at most in their layout.
fn are_alike(one: &Schema, other: &Schema) -> bool {
    let essence = |schema: &Schema| {
        let words = |_| Value::from(String::from_iter(schema.text.split_whitespace()));
        (schema.format, schema.references.clone(), serde_json::from_str(&schema.text).unwrap_or_else(words))
    };
    one == other || essence(one) == essence(other)
}

/// The registry decides whether two spellings are the same schema.
fn is_same(schema: &Schema, here: &Version, registry: &BrokerRegistry) -> Result<bool> {
    if are_alike(schema, &here.schema)
        && (&schema.metadata, &schema.rule_set) == (&here.schema.metadata, &here.schema.rule_set)
    {
        return Ok(true);
    }
    let target = format!("/subjects/{}?deleted=true", path_segment(&here.subject));
    match registry.call::<Version>("POST", &target, &json!(schema)) {
        Err(Refusal::Answered { status: 404 | 422, .. }) => Ok(false),
        found => Ok(found?.id == here.id),
    }
}
