//! The topic list: a copy of the facts that a repair needs if the state database is lost. `docs/internals/formats/topic-list.md`
//! describes the file.
//!
//! Invariant: a change of topics is in the database before it is in the list. So a database that lacks a listed log is outdated.

pub(crate) mod format;

use std::{io, path::Path};

use ottla_storage::{Access, Disk, FileKind};
use ottla_storage_files::disk::{read_around_bad_blocks, unless_missing};

pub(crate) use self::format::ListedTopic;
pub use self::format::{Facts, TopicList};

pub const TOPIC_LIST: &str = "topics.list";
/// The name of a new list until it is durable.
pub const NEW_TOPIC_LIST: &str = "topics.list.new";

/// A longer file is damaged.
const BYTES_MAX: u64 = 256 << 20;

/// A missing file counts as empty.
pub fn read_topic_list(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<u8>> {
    let Some(file) = unless_missing(disk.open(&dir.join(TOPIC_LIST), Access::Read, FileKind::Cached))? else {
        return Ok(Vec::new());
    };
    let mut bytes = vec![0; file.len()?.min(BYTES_MAX) as usize];
    read_around_bad_blocks(file.as_ref(), &mut bytes, 0)?;
    Ok(bytes)
}
