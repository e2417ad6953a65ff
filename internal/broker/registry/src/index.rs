//! Everything that the store has, apart from the texts of schemas.
//!
//! Rows arrive in the order of their last change, so no row may depend on an earlier one.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use ottla_storage::{SchemaKey, SchemaRow};
use serde_json::Value;

use crate::{
    Digest, Error,
    error::Code,
    rows::{Identity, Mode, SchemaHead, SettingsHead, VersionHead},
};

/// The subject that stands for the whole registry.
pub(crate) const GLOBAL: &str = "";
/// The version that stands for the latest one.
pub(crate) const LATEST: i32 = -1;

/// The memory of entries without their names, in maps that are half full.
const SCHEMA_BYTES: usize = 140;
const VERSION_BYTES: usize = 70;
const SUBJECT_BYTES: usize = 140;
const REFERENCE_BYTES: usize = 80;
/// Parsed JSON takes about this many times the bytes of its text.
pub(crate) const JSON_GROWTH: usize = 20;

/// A version of a subject, with the id of its schema.
#[derive(Clone, Copy)]
pub struct Version {
    pub number: i32,
    pub id: i32,
    pub(crate) is_deleted: bool,
}

#[derive(Default)]
pub(crate) struct Index {
    /// That of the last row.
    pub(crate) revision: u64,
    pub(crate) highest_id: i32,
    /// New ids are above this one too. The rows may come from a snapshot, whose original has given out further ids.
    pub(crate) skipped_id: i32,
    /// An estimate of its memory.
    pub(crate) bytes: usize,
    schemas: BTreeMap<i32, Identity>,
    /// The ids by the first bytes of their GUIDs and fingerprints.
    by_digest: BTreeSet<(u32, i32)>,
    references: BTreeMap<i32, Box<[(String, i32)]>>,
    /// The versions are sorted, and a subject has at least one.
    subjects: BTreeMap<Arc<str>, Vec<Version>>,
    /// The id, the subject and the number of each version.
    uses: BTreeSet<(i32, Arc<str>, i32)>,
    /// With the memory of each.
    settings: BTreeMap<String, (SettingsHead, usize)>,
}

impl Index {
    pub(crate) fn apply(&mut self, row: &SchemaRow) -> serde_json::Result<()> {
        let head = row.head.as_deref().unwrap_or("null");
        match &row.key {
            SchemaKey::Schema(id) => self.set_schema(*id, serde_json::from_str(head)?),
            SchemaKey::Version(subject, number) => {
                self.set_version(subject, *number, serde_json::from_str(head)?)
            }
            SchemaKey::Settings(subject) => {
                self.set_settings(subject, serde_json::from_str(head)?, head.len())
            }
        }
        self.revision = row.revision;
        Ok(())
    }

    /// The numbers of schemas, subjects and versions.
    pub(crate) fn counts(&self) -> [usize; 3] {
        [self.schemas.len(), self.subjects.len(), self.uses.len()]
    }

    pub(crate) fn identity(&self, id: i32) -> Result<Identity, Error> {
        self.schemas.get(&id).copied().ok_or_else(|| Error::no_schema(id))
    }

    /// The ids whose `field` is `digest`, from the lowest on. An import can give one schema several ids.
    pub(crate) fn ids(&self, digest: Digest, field: fn(&Identity) -> Digest) -> impl Iterator<Item = i32> {
        let similar = self.by_digest.range((prefix(digest), i32::MIN)..=(prefix(digest), i32::MAX));
        similar.map(|(_, id)| *id).filter(move |id| self.schemas.get(id).map(field) == Some(digest))
    }

    pub(crate) fn subjects(&self, from: Bound<&str>) -> impl Iterator<Item = (&Arc<str>, &Vec<Version>)> {
        self.subjects.range::<str, _>((from, Bound::Unbounded))
    }

    /// The versions of a subject, from the oldest on.
    pub(crate) fn versions(
        &self,
        subject: &str,
        with_deleted: bool,
    ) -> impl DoubleEndedIterator<Item = Version> {
        self.subjects
            .get(subject)
            .into_iter()
            .flatten()
            .copied()
            .filter(move |it| with_deleted || !it.is_deleted)
    }

    /// `number` may be [`LATEST`], which is a deleted version only if all are deleted.
    pub(crate) fn version(&self, subject: &str, number: i32, with_deleted: bool) -> Result<Version, Error> {
        let last = |with_deleted| self.versions(subject, with_deleted).next_back();
        let latest = last(false).or_else(|| last(with_deleted)).ok_or_else(|| Error::no_subject(subject))?;
        let found = if number == LATEST { Some(latest) } else { self.numbered(subject, number) };
        found.filter(|it| with_deleted || !it.is_deleted).ok_or_else(|| Error::no_version(number))
    }

    /// The versions that have this schema, sorted by subject, from the subject `from` on.
    pub(crate) fn uses(&self, id: i32, from: &str) -> impl Iterator<Item = (&Arc<str>, Version)> {
        let uses = self.uses.range((id, from.into(), i32::MIN)..).take_while(move |it| it.0 == id);
        uses.filter_map(|(_, subject, number)| Some((subject, self.numbered(subject, *number)?)))
    }

    /// The versions of one subject that have this schema.
    pub(crate) fn uses_in(&self, id: i32, subject: &str) -> impl Iterator<Item = Version> {
        self.uses(id, subject).take_while(move |(other, _)| ***other == *subject).map(|(_, version)| version)
    }

    pub(crate) fn has_references(&self, id: i32) -> bool {
        self.references.contains_key(&id)
    }

    /// The id of each schema that refers to this subject, with the version that it refers to.
    pub(crate) fn referrers(&self, subject: &str) -> impl Iterator<Item = (i32, i32)> {
        self.references.iter().flat_map(move |(id, references)| {
            references.iter().filter(move |it| it.0 == subject).map(|it| (*id, it.1))
        })
    }

    /// The subject's own settings.
    pub(crate) fn settings(&self, subject: &str) -> Option<&SettingsHead> {
        self.settings.get(subject).map(|(settings, _)| settings)
    }

    /// The subjects that have a mode of their own.
    pub(crate) fn with_own_mode(&self) -> impl Iterator<Item = (&str, &SettingsHead)> {
        let all = self.settings.iter().map(|(subject, (settings, _))| (subject.as_str(), settings));
        all.filter(|(subject, settings)| *subject != GLOBAL && settings.mode.is_some())
    }

    /// A field of the subject's configuration, or else of the registry's.
    pub(crate) fn config(&self, subject: &str, field: &str) -> Option<&Value> {
        [subject, GLOBAL].into_iter().find_map(|owner| self.settings(owner)?.config.get(field))
    }

    pub(crate) fn mode(&self, subject: &str) -> Mode {
        let [own, global] = [subject, GLOBAL].map(|owner| self.settings(owner).and_then(|it| it.mode));
        global.filter(|it| *it == Mode::ReadOnlyOverride).or(own).or(global).unwrap_or_default()
    }

    pub(crate) fn check_writable(&self, subject: &str) -> Result<(), Error> {
        if matches!(self.mode(subject), Mode::ReadOnly | Mode::ReadOnlyOverride) {
            let owner =
                if subject == GLOBAL { "the registry".into() } else { format!("the subject '{subject}'") };
            return Err(Code::NotPermitted.because(format!("{owner} is in read-only mode")));
        }
        Ok(())
    }

    fn numbered(&self, subject: &str, number: i32) -> Option<Version> {
        let versions = self.subjects.get(subject)?;
        versions.binary_search_by_key(&number, |it| it.number).ok().map(|at| versions[at])
    }

    fn set_schema(&mut self, id: i32, head: Option<SchemaHead>) {
        let keys = |it: Identity| [it.guid, it.fingerprint, it.normalized].map(|digest| (prefix(digest), id));
        let bytes = |references: &[(String, i32)]| {
            SCHEMA_BYTES + references.iter().map(|it| REFERENCE_BYTES + it.0.len()).sum::<usize>()
        };
        self.highest_id = self.highest_id.max(id);
        if let Some(old) = self.schemas.remove(&id) {
            self.bytes -= bytes(&self.references.remove(&id).unwrap_or_default());
            for key in keys(old) {
                self.by_digest.remove(&key);
            }
        }
        let Some(SchemaHead { identity, references }) = head else { return };
        self.bytes += bytes(&references);
        self.by_digest.extend(keys(identity));
        self.schemas.insert(id, identity);
        if !references.is_empty() {
            self.references.insert(id, references.into());
        }
    }

    fn set_version(&mut self, subject: &str, number: i32, head: Option<VersionHead>) {
        let bytes = |count: usize| count.min(1) * (SUBJECT_BYTES + subject.len()) + count * VERSION_BYTES;
        let (name, mut versions) =
            self.subjects.remove_entry(subject).unwrap_or_else(|| (subject.into(), Vec::with_capacity(1)));
        self.bytes -= bytes(versions.len());
        let at = versions.partition_point(|it| it.number < number);
        let end = versions.partition_point(|it| it.number <= number);
        let new = head.map(|it| Version { number, id: it.id, is_deleted: it.deleted });
        for old in versions.splice(at..end, new) {
            self.uses.remove(&(old.id, name.clone(), number));
        }
        self.uses.extend(new.map(|it| (it.id, name.clone(), number)));
        // The id stays taken even if a repair has lost its schema.
        self.highest_id = self.highest_id.max(new.map_or(0, |it| it.id));
        self.bytes += bytes(versions.len());
        if !versions.is_empty() {
            self.subjects.insert(name, versions);
        }
    }

    fn set_settings(&mut self, subject: &str, head: Option<SettingsHead>, json_bytes: usize) {
        self.bytes -= self.settings.remove(subject).map_or(0, |(_, bytes)| bytes);
        if let Some(head) = head {
            let bytes = subject.len() + json_bytes * JSON_GROWTH;
            self.bytes += bytes;
            self.settings.insert(subject.into(), (head, bytes));
        }
    }
}

fn prefix(Digest([a, b, c, d, ..]): Digest) -> u32 {
    u32::from_be_bytes([a, b, c, d])
}
