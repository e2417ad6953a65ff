//! Gathers the direct and indirect references of a schema. The caller fetches each one, from a store or from a server.

use std::{collections::HashSet, vec};

use serde::{Deserialize, Serialize};

use crate::{IMPORTS_BYTES_MAX, IMPORTS_MAX, Import};

/// Another schema, which a schema uses under `name`. The registry stores and hashes its JSON, which must never change.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    pub version: i32,
}

impl Reference {
    /// As a version, it means the subject's latest one.
    pub const LATEST: i32 = -1;
}

/// A walk through the references of one schema, depth first.
#[derive(Debug, Default)]
pub struct ReferenceWalk<'a> {
    direct: &'a [Reference],
    /// The schemas from the root to the current one, with their unvisited references.
    path: Vec<(Option<Import>, vec::IntoIter<Reference>)>,
    fetched: HashSet<Reference>,
    /// The names and ids of the imports. Several subjects may have the same schema.
    entered: HashSet<(String, i32)>,
    bytes: usize,
    imports: Vec<Import>,
}

impl<'a> ReferenceWalk<'a> {
    pub fn new(direct: &'a [Reference]) -> Self {
        Self { direct, path: vec![(None, Vec::from(direct).into_iter())], ..Self::default() }
    }

    /// The next reference to fetch and to [enter](Self::enter).
    pub fn next_missing(&mut self) -> Option<Reference> {
        loop {
            let Some(reference) = self.path.last_mut()?.1.next() else {
                self.imports.extend(self.path.pop()?.0);
                continue;
            };
            // If the schema and one of its references need different versions under one name, the schema decides.
            let reference = self.direct.iter().find(|it| it.name == reference.name).unwrap_or(&reference);
            if self.fetched.insert(reference.clone()) {
                return Some(reference.clone());
            }
        }
    }

    /// Adds a fetched schema with its own references.
    ///
    /// # Errors
    /// The references are too many or too large.
    pub fn enter(&mut self, id: i32, import: Import, references: Vec<Reference>) -> Result<(), String> {
        if self.entered.insert((import.name.clone(), id)) {
            let names = references.iter().map(|it| size_of::<Reference>() + it.name.len() + it.subject.len());
            self.bytes += import.text.len() + names.sum::<usize>();
            self.path.push((Some(import), references.into_iter()));
        }
        if self.fetched.len() > IMPORTS_MAX || self.bytes > IMPORTS_BYTES_MAX {
            return Err(format!(
                "it may refer to at most {IMPORTS_MAX} schemas with {IMPORTS_BYTES_MAX} bytes, directly or indirectly"
            ));
        }
        Ok(())
    }

    /// The texts of all references, each after its own references.
    pub fn finish(self) -> Vec<Import> {
        self.imports
    }
}
