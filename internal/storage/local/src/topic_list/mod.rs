//! The topic list: a copy of the facts that a repair needs if the state database is lost. `docs/internals/formats/topic-list.md`
//! describes the file.
//!
//! Invariant: a change of topics is in the database before it is in the list. So a database that lacks a listed log is outdated.

mod format;
mod stores;
mod writer;

use std::{
    io::{self, ErrorKind},
    path::Path,
};

use ottla_records::LogId;
use ottla_storage::{Access, Disk, FileKind};

pub use self::format::TopicList;
pub(crate) use self::{
    format::{Facts, ListedTopic},
    stores::ListingStores,
};
use crate::{
    bad_blocks::read_around_bad_blocks,
    disk::{RealDisk, replace_file},
    file_names::STATE_FILE,
    state::{StateDb, StateError},
};

pub const TOPIC_LIST: &str = "topics.list";
/// The name of a new list until it is durable.
pub const NEW_TOPIC_LIST: &str = "topics.list.new";

/// A longer file is damaged.
const BYTES_MAX: u64 = 256 << 20;

/// Durably writes the list of the database `state` into the directory `dir`.
pub fn write_topic_list(state: &Path, dir: &Path) -> Result<(), StateError> {
    let text = StateDb::read_topic_list(state)?.encode();
    replace_file(&RealDisk::new(false), dir, TOPIC_LIST, &text).map_err(|error| unusable(dir, error))
}

/// Fails if the list shows that a database with this next log id and cluster id is outdated, or belongs to another broker.
pub fn check_database(
    disk: &dyn Disk,
    dir: &Path,
    next_log: LogId,
    cluster_id: Option<&str>,
) -> Result<(), StateError> {
    let bytes = read(disk, dir).map_err(|error| unusable(dir, error))?;
    let what = match cluster_id.zip(format::cluster_id(&bytes)) {
        Some((own, listed)) if own != listed => {
            format!(
                "it belongs to another broker: its cluster id is {own:?}, but {TOPIC_LIST} has {listed:?}"
            )
        }
        _ if format::last_next_log(&bytes) <= next_log => return Ok(()),
        _ => format!("it is older than the logs: it does not list the newest partitions of {TOPIC_LIST}"),
    };
    Err(StateError::Damaged { path: dir.join(STATE_FILE), what })
}

/// The intact lines of the list in a data directory.
pub(crate) fn load(dir: &Path) -> Result<TopicList, StateError> {
    Ok(TopicList::parse(&read(&RealDisk::new(false), dir).map_err(|error| unusable(dir, error))?))
}

/// A missing file counts as empty.
fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<u8>> {
    let file = match disk.open(&dir.join(TOPIC_LIST), Access::Read, FileKind::Cached) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        file => file?,
    };
    let mut bytes = vec![0; file.len()?.min(BYTES_MAX) as usize];
    read_around_bad_blocks(file.as_ref(), &mut bytes, 0)?;
    Ok(bytes)
}

fn unusable(dir: &Path, error: io::Error) -> StateError {
    StateError::Io { path: dir.join(TOPIC_LIST), error }
}
