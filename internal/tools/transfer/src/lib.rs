//! Moves topics between the files of a stopped Apache Kafka and a data directory of Ottla: [`import`] and [`export`].
//! `docs/migrate/import-export.md` describes what they copy.
//!
//! Architecture invariants: the source is only read. Batches keep their offsets and bytes. Memory grows with the number of
//! partitions, committed offsets and versions of schemas, but not with the records. No content of a file becomes a path without a check.

mod copied;
mod error;
mod export;
mod import;
#[doc(hidden)]
pub mod kafka;
mod queues;
mod registry;
mod settings;

use std::{fmt, io::Write, path::Path};

use ottla_records::TimestampMs;
use ottla_storage::Random;
use ottla_storage_tools::{
    offline::{IMPORT_FOLDER, failed},
    private_file,
};
use ottla_text::amounts::counted;

use crate::error::Result;

pub use self::{export::export, import::import, settings::with_defaults};
pub use crate::error::TransferError;

const WITHOUT_MQTT: &str = "MQTT's sessions and retained messages stay behind";

/// The parameters of an import or an export.
pub struct Job<'a> {
    /// Ottla's data directory.
    pub data: &'a Path,
    /// The topics to copy. Empty for all topics, schemas, users and ACLs.
    pub topics: &'a [String],
    /// The current time.
    pub now: TimestampMs,
    /// The source of new ids.
    pub random: &'a dyn Random,
    /// Gets a line for each copied topic, and notes about everything that changes or stays behind.
    pub print: &'a dyn Fn(&str),
}

/// How much was copied.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Summary {
    /// The number of topics.
    pub topics: u64,
    /// The length of their batches.
    pub bytes: u64,
    /// The number of groups with committed offsets.
    pub groups: u64,
    /// The number of SCRAM passwords.
    pub passwords: u64,
    /// The number of ACLs.
    pub acls: u64,
}

impl Job<'_> {
    fn note(&self, text: &str) {
        (self.print)(&format!("note: {text}"));
    }

    fn wants(&self, topic: &str) -> bool {
        !kafka::is_internal(topic) && (self.topics.is_empty() || self.topics.iter().any(|it| it == topic))
    }

    /// Checks that each named topic was found.
    fn check_found(&self, is_found: &dyn Fn(&str) -> bool) -> Result<()> {
        match self.topics.iter().find(|name| !is_found(name)) {
            Some(name) => {
                Err(TransferError::Refused(format!("there is no topic {name}, or it is an internal one")))
            }
            None => Ok(()),
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} with {}, the offsets of {}, {} and {}",
            counted(self.topics, "topic"),
            counted(self.bytes, "byte"),
            counted(self.groups, "group"),
            counted(self.passwords, "password"),
            counted(self.acls, "ACL"),
        )
    }
}

/// Checks that `target`, which may be missing, does not lie in `source`. It may be the [`IMPORT_FOLDER`] of Kafka's directory.
fn check_outside(target: &Path, source: &Path) -> Result<()> {
    if target == source.join(IMPORT_FOLDER) && source.join(kafka::log_dir::META).exists() {
        return Ok(());
    }
    let existing = Path::new(".").join(target).ancestors().find_map(|it| it.canonicalize().ok());
    if existing.zip(source.canonicalize().ok()).is_some_and(|(target, source)| target.starts_with(source)) {
        let target = target.display();
        let source = source.display();
        return Err(TransferError::Refused(format!(
            "{target} lies in the source {source}: use another directory"
        )));
    }
    Ok(())
}

/// The file is not durable yet.
fn write_file(path: &Path, text: &str) -> Result<()> {
    let mut file = private_file().create_new(true).open(path).map_err(failed(path))?;
    Ok(file.write_all(text.as_bytes()).map_err(failed(path))?)
}
