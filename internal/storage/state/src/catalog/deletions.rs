//! The deletions of topics that the bucket has yet to list. Each is a row of `meta`, so that it survives a crash.

use std::io;

use ottla_records::{TimestampMs, TopicId};
use rusqlite::Connection;

use super::Catalog;
use crate::database::{StateDb, run};

/// A row has the key `deleted ID`, and the value `TIME PARTITIONS NAME`.
const IS_DELETION: &str = "key > 'deleted ' AND key < 'deleted!'";

/// A topic that was deleted.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DeletedTopic {
    pub name: String,
    pub id: TopicId,
    pub partitions: u32,
    /// Just before the deletion, so the last moment up to this time still has the topic.
    pub time: TimestampMs,
}

impl StateDb {
    /// Call this just before a topic is marked as deleted. It does not wait, and is durable no later than that mark.
    pub fn note_deletion(&self, id: TopicId, now: TimestampMs) {
        let insert = "INSERT OR REPLACE INTO meta
            SELECT ?1, concat_ws(' ', ?2, (SELECT count(*) FROM partitions WHERE topic = ?3), name)
            FROM topics WHERE id = ?3 AND state = 'live'";
        drop(self.quietly(move |db: &Connection| run(db, insert, (key(id), now.0 - 1, id.0))));
    }
}

impl Catalog {
    /// Some of the deletions that were noted and not yet forgotten.
    pub fn deletions(&self, max: usize) -> io::Result<Vec<DeletedTopic>> {
        let read = move |db: &Connection| {
            let mut select =
                db.prepare_cached(&format!("SELECT key || ' ' || value FROM meta WHERE {IS_DELETION}"))?;
            let rows = select.query_map([], |row| row.get::<_, String>(0))?;
            let topics = rows.filter_map(|row| row.map(|row| parse(&row)).transpose()).take(max);
            Ok(topics.collect::<Result<Vec<_>, _>>()?)
        };
        self.transact(false, read)
    }

    pub fn forget_deletions(&self, topics: &[DeletedTopic]) -> io::Result<()> {
        let keys = Vec::from_iter(topics.iter().map(|topic| key(topic.id)));
        let delete = move |db: &Connection| {
            keys.iter().try_for_each(|key| run(db, "DELETE FROM meta WHERE key = ?1", [key]))
        };
        self.transact(true, delete)
    }
}

fn key(id: TopicId) -> String {
    format!("deleted {id}")
}

fn parse(row: &str) -> Option<DeletedTopic> {
    let [_, id, time, partitions, name] = Vec::from_iter(row.split(' '))[..] else { return None };
    let time = TimestampMs(time.parse().ok()?);
    Some(DeletedTopic { name: name.into(), id: id.parse().ok()?, partitions: partitions.parse().ok()?, time })
}
