//! Everything that the source of an import has.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use ottla_cli_shared::registry::{Reference, Version};
use serde_json::{Map, Value};

use crate::schema::settings::{IMPORT, READWRITE};

/// A subject, and the number of a version.
pub type SubjectVersion = (String, i32);

/// The empty subject stands for the whole registry.
#[derive(Default)]
pub struct Contents {
    pub versions: BTreeMap<SubjectVersion, Version>,
    pub configs: BTreeMap<String, Value>,
    pub modes: BTreeMap<String, String>,
    /// It includes the ids of permanently deleted schemas, if the source tells them.
    pub highest_id: i32,
    pub in_other_contexts: BTreeSet<String>,
}

impl Contents {
    pub fn add(&mut self, mut version: Version) {
        version.subject = unqualified(&version.subject).into();
        for reference in &mut version.schema.references {
            reference.subject = unqualified(&reference.subject).into();
        }
        // Each context counts its own ids.
        if !is_in_other_context(&version.subject) {
            self.highest_id = self.highest_id.max(version.id);
        }
        self.versions.insert((version.subject.clone(), version.number), version);
    }

    pub fn set_config(&mut self, subject: &str, config: Option<Map<String, Value>>) {
        let mut config = config.unwrap_or_default();
        // These three describe a record of the topic.
        config.retain(|name, value| !value.is_null() && !matches!(&**name, "subject" | "offset" | "ts"));
        self.configs.remove(subject);
        self.configs.extend((!config.is_empty()).then(|| (subject.into(), config.into())));
    }

    pub fn set_mode(&mut self, subject: &str, mode: Option<&str>) {
        self.modes.remove(subject);
        // These two modes mean that the source is part of another migration.
        let mode = mode.filter(|it| !matches!(*it, IMPORT | "FORWARD"));
        self.modes.extend(mode.map(|it| (subject.into(), it.into())));
    }

    /// Sets other contexts aside, and gives references to a latest version its number.
    pub fn finish(mut self) -> Self {
        let others = self.versions.keys().map(|it| &it.0).filter(|it| is_in_other_context(it));
        self.in_other_contexts.extend(others.cloned());
        self.versions.retain(|(subject, _), _| !is_in_other_context(subject));
        self.configs.retain(|subject, _| !is_in_other_context(subject));
        self.modes.retain(|subject, _| !is_in_other_context(subject));
        let live = self.versions.iter().filter(|(_, it)| !it.is_deleted);
        let latest = BTreeMap::from_iter(live.map(|(subject_version, _)| subject_version.clone()));
        for reference in self.versions.values_mut().flat_map(|it| &mut it.schema.references) {
            if let (Reference::LATEST, Some(number)) = (reference.version, latest.get(&reference.subject)) {
                reference.version = *number;
            }
        }
        self
    }

    pub fn subjects(&self) -> BTreeSet<&str> {
        self.versions.keys().map(|it| &*it.0).collect()
    }

    pub fn is_writable(&self) -> bool {
        self.modes.get("").is_none_or(|it| it == READWRITE)
    }
}

/// The versions of a subject up to a number.
pub fn up_to(subject: &str, number: i32) -> RangeInclusive<SubjectVersion> {
    (subject.into(), i32::MIN)..=(subject.into(), number)
}

/// Removes the name of the default context.
pub fn unqualified(subject: &str) -> &str {
    subject.strip_prefix(":.:").unwrap_or(subject)
}

pub fn is_in_other_context(subject: &str) -> bool {
    unqualified(subject).starts_with(":.")
}
