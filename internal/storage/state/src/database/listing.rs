//! Reads the content of the topic list from the database, and compares the database with the file.

use std::{io, path::Path, sync::mpsc};

use ottla_records::LogId;
use ottla_storage::{Disk, TopicRow};
use ottla_storage_files::{disk::replace_file, file_names::STATE_FILE};
use rusqlite::Connection;

use super::{
    StateDb,
    error::{RequestError, StateError},
    files::real_disk,
    read_only::ReadOnlyStateDb,
    registry, schema, topics,
};
use crate::topic_list::{Facts, TOPIC_LIST, TopicList, format, read_topic_list};

impl StateDb {
    /// Reads the list from a database that no broker is using.
    pub(crate) fn read_topic_list(path: &Path) -> Result<TopicList, StateError> {
        load(&ReadOnlyStateDb::open(path)?.db).map_err(|failure| StateError::of_request(path, failure))
    }

    /// Blocks until the reader has answered. `None` if it has failed. The caller may have `loaded` the topics and the next log id.
    pub fn topic_list(&self, loaded: Option<(Vec<TopicRow>, LogId)>) -> Option<TopicList> {
        let (answer, answered) = mpsc::channel();
        let with_topics = loaded.is_none();
        drop(self.read(move |db| {
            let list =
                if with_topics { load(db)? } else { TopicList { facts: facts(db)?, ..TopicList::default() } };
            let _ = answer.send(list);
            Ok(())
        }));
        let list = answered.recv().ok()?;
        Some(match loaded {
            Some((rows, next_log)) => complete_list(&rows, next_log, list.facts),
            None => list,
        })
    }
}

fn load(db: &Connection) -> Result<TopicList, RequestError> {
    Ok(complete_list(&topics::load(db)?, LogId(topics::next_log_id(db)?.cast_unsigned()), facts(db)?))
}

pub(crate) fn facts(db: &Connection) -> Result<Facts, RequestError> {
    let mut facts = Facts::default();
    if schema::has_registry(db)? {
        facts = Facts::of_schema(registry::highest_id(db)?);
    }
    if db.table_exists(None, "users")? {
        facts.has_users = db.prepare("SELECT 1 FROM users")?.exists([])?;
        facts.has_acls = db.prepare("SELECT 1 FROM acls")?.exists([])?;
    }
    Ok(Facts { cluster_id: stored_cluster_id(db)?, ..facts })
}

pub(super) fn stored_cluster_id(db: &Connection) -> rusqlite::Result<Option<String>> {
    db.query_row("SELECT (SELECT value FROM meta WHERE key = ?1)", [topics::CLUSTER_ID], |row| row.get(0))
}

fn complete_list(rows: &[TopicRow], next_log: LogId, facts: Facts) -> TopicList {
    TopicList { facts, complete_below: Some(next_log), ..TopicList::of_rows(rows) }
}

/// Durably writes the list of the database `state` into the directory `dir`.
pub fn write_topic_list(state: &Path, dir: &Path) -> Result<(), StateError> {
    let text = StateDb::read_topic_list(state)?.encode();
    replace_file(&real_disk(), dir, TOPIC_LIST, &text).map_err(|error| unusable(dir, error))
}

/// Fails if the list shows that a database with this next log id and cluster id is outdated, or belongs to another broker.
pub fn check_database(
    disk: &dyn Disk,
    dir: &Path,
    next_log: LogId,
    cluster_id: Option<&str>,
) -> Result<(), StateError> {
    let bytes = read_topic_list(disk, dir).map_err(|error| unusable(dir, error))?;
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

pub fn unusable(dir: &Path, error: io::Error) -> StateError {
    StateError::Io { path: dir.join(TOPIC_LIST), error }
}

/// The intact lines of the list in a data directory.
pub(crate) fn load_file(dir: &Path) -> Result<TopicList, StateError> {
    Ok(TopicList::parse(&read_topic_list(&real_disk(), dir).map_err(|error| unusable(dir, error))?))
}
