//! Puts the topics together from the intact rows, the topic list, and the logs on the disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_records::{LogId, TopicId};
use ottla_storage::{ORDER_TOPIC, ORDER_VIEW, TopicRow, TopicState};
use rusqlite::{Connection, Row};

use super::{FoundLogs, losses::Losses};
use crate::{
    database::{RequestError, topics},
    topic_list::{ListedTopic, TopicList},
};

/// No broker has given out a log id beyond these.
const LOG_IDS: Range<LogId> = LogId(1)..LogId(1 << 61);
/// If the counter is lost, this many ids are left to the logs that have no trace.
const LOG_IDS_SKIPPED: u64 = 1_000_000;
/// The most empty partitions that fill gaps. Only a damaged index needs more.
const FILLED_MAX: usize = 100_000;

/// The lowest id for a new log that the list and the disk allow.
pub(super) fn next_log(list: &TopicList, found: &FoundLogs) -> LogId {
    let after_found = found.range(LOG_IDS).next_back().map_or(1, |log| log.0 + 1);
    list.next_log().min(LOG_IDS.end).max(LogId(after_found))
}

/// Writes the tables `topics` and `partitions` and the counter of logs again.
pub(super) fn restore(
    db: &Connection,
    list: &TopicList,
    found: &FoundLogs,
    losses: &mut Losses,
) -> Result<(), RequestError> {
    let mut known = stored_topics(db)?;
    let stored_next = topics::next_log_id(db).map_or(0, i64::cast_unsigned).min(LOG_IDS.end.0);
    let mut next = next_log(list, found).max(next_log(&known, found)).0.max(stored_next);
    if losses.affects(&["meta"]) && list.complete_below.is_none() {
        next += LOG_IDS_SKIPPED;
    }
    let is_uncertain = losses.affects(&["topics", "partitions"]);
    if is_uncertain {
        add_listed(&mut known, list, found);
    }
    db.execute_batch("DELETE FROM topics; DELETE FROM partitions")?;
    let mut new =
        NewTopics { db, losses, next, fillable: FILLED_MAX, placed: BTreeSet::new(), names: BTreeSet::new() };
    // If two topics have one name, the later one keeps it.
    let mut all = Vec::from_iter(known.topics.iter());
    all.sort_by_key(|(_, topic)| topic.logs.keys().next().copied());
    for (id, topic) in all.iter().rev().filter(|(_, topic)| !topic.is_deleted) {
        new.add_live(**id, topic)?;
    }
    let logs_of = |is_deleted| {
        all.iter().filter(move |it| it.1.is_deleted == is_deleted).flat_map(|it| it.1.logs.keys())
    };
    let deleted = Vec::from_iter(logs_of(true).copied().filter(|log| new.place(*log)));
    if let Some(first) = deleted.first() {
        let id = generated_id(*first, *b"isdelete");
        // No real topic has a space in its name.
        new.insert(id, "deleted before a repair".into(), deleted)?;
        topics::mark_deleting(db, id)?;
    }
    for log in logs_of(false).chain(found.iter().filter(|_| is_uncertain)) {
        let topic = ListedTopic { logs: BTreeMap::from_iter([(*log, 0)]), ..ListedTopic::default() };
        new.add_live(generated_id(*log, *b"recovery"), &topic)?;
    }
    db.execute("INSERT OR REPLACE INTO meta VALUES ('next_log_id', ?1)", [new.next.cast_signed()])?;
    Ok(pair_views(db, list)?)
}

fn stored_topics(db: &Connection) -> rusqlite::Result<TopicList> {
    type Add = fn(&mut ListedTopic, &Row<'_>) -> rusqlite::Result<()>;
    let name: Add = |topic, row| {
        (topic.name, topic.is_deleted) = (row.get(1)?, row.get(2)?);
        Ok(())
    };
    let partition: Add = |topic, row| {
        topic.logs.insert(LogId(row.get::<_, i64>(1)?.cast_unsigned()), row.get(2).unwrap_or(u32::MAX));
        Ok(())
    };
    let mut stored = TopicList::default();
    for (select, add) in [
        (
            "SELECT id, nullif(name, ''), false FROM offset_topics WHERE id IN (SELECT topic FROM partitions)",
            name,
        ),
        ("SELECT id, name, state = 'deleting' FROM topics", name),
        ("SELECT topic, log_id, partition_index FROM partitions WHERE length(topic) = 16", partition),
    ] {
        let mut select = db.prepare(select)?;
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            add(stored.topic(TopicId(row.get(0)?)), row)?;
        }
    }
    Ok(stored)
}

fn add_listed(known: &mut TopicList, list: &TopicList, found: &FoundLogs) {
    // A new list leaves out the topics whose deletion is complete.
    let is_gone = |log: &LogId| list.complete_below.is_some_and(|next| *log < next) && !found.contains(log);
    for (id, topic) in &mut known.topics {
        topic.is_deleted |=
            !list.topics.contains_key(id) && !topic.logs.is_empty() && topic.logs.keys().all(is_gone);
    }
    for (id, listed) in &list.topics {
        let topic = known.topic(*id);
        // An import can give the id of a deleted topic to a new one. That deletion must not reach the new logs.
        let is_earlier = |one: &ListedTopic, other: &ListedTopic| {
            one.is_deleted && !other.is_deleted && one.logs.keys().next_back() < other.logs.keys().next()
        };
        if is_earlier(topic, listed) {
            *topic = listed.clone();
        } else if !is_earlier(listed, topic) {
            topic.name = listed.name.clone().or(topic.name.take());
            topic.is_deleted |= listed.is_deleted;
            topic.logs.extend(listed.logs.iter());
        }
    }
}

struct NewTopics<'a> {
    db: &'a Connection,
    losses: &'a mut Losses,
    /// The id of the next new log.
    next: u64,
    /// How many more empty partitions may fill gaps.
    fillable: usize,
    /// The logs that have a topic.
    placed: BTreeSet<LogId>,
    names: BTreeSet<String>,
}

impl NewTopics<'_> {
    /// Returns whether the log is valid, and had no topic yet.
    fn place(&mut self, log: LogId) -> bool {
        LOG_IDS.contains(&log) && self.placed.insert(log)
    }

    /// Stores a topic with those of its logs that have no other topic.
    fn add_live(&mut self, id: TopicId, topic: &ListedTopic) -> Result<(), RequestError> {
        let mut logs = Vec::new();
        let fillable = self.fillable;
        let mut by_index = Vec::from_iter(topic.logs.iter());
        by_index.sort_by_key(|(_, index)| **index);
        for (log, index) in by_index {
            if let Some(gap) = (*index as usize).checked_sub(logs.len()).filter(|gap| *gap <= self.fillable)
                && self.place(*log)
            {
                let new = (self.next..).take(gap).map(LogId);
                self.losses.new_logs.extend(new.clone());
                logs.extend(new.chain([*log]));
                self.next += gap as u64;
                self.fillable -= gap;
            }
        }
        if logs.is_empty() || self.fillable < fillable {
            self.losses.incomplete_topics.extend(topic.name.clone());
        }
        let Some(first) = logs.first() else { return Ok(()) };
        let name = topic.name.clone().filter(|name| self.names.insert(name.clone())).unwrap_or_else(|| {
            let mut name = format!("recovered-{first}");
            while !self.names.insert(name.clone()) {
                name.push('x');
            }
            self.losses.renamed_topics.push(name.clone());
            name
        });
        self.insert(id, name, logs)
    }

    fn insert(&self, id: TopicId, name: String, logs: Vec<LogId>) -> Result<(), RequestError> {
        let settings = BTreeMap::new();
        let state = TopicState::Live;
        topics::insert(self.db, &TopicRow { id, name, logs, settings, replicas: None, state })
    }
}

/// The id is unique, because log ids are never reused.
fn generated_id(log: LogId, kind: [u8; 8]) -> TopicId {
    TopicId((u128::from(u64::from_be_bytes(kind)) << 64 | u128::from(log.0)).to_be_bytes())
}

/// Makes each ordered topic and its view name each other. A topic whose partner is lost becomes a plain one.
fn pair_views(db: &Connection, list: &TopicList) -> rusqlite::Result<()> {
    for (id, topic) in &list.topics {
        if let Some(view) = &topic.view {
            db.execute("INSERT OR IGNORE INTO topic_settings VALUES (?1, ?2, ?3)", (id.0, ORDER_VIEW, view))?;
        }
    }
    db.execute_batch(&format!(
        "DELETE FROM topic_settings WHERE topic NOT IN (SELECT id FROM topics WHERE state = 'live')
            OR name IN ('{ORDER_VIEW}', '{ORDER_TOPIC}') AND value NOT IN (SELECT name FROM topics);
        INSERT OR IGNORE INTO topic_settings
            SELECT partner.id, iif(link.name = '{ORDER_VIEW}', '{ORDER_TOPIC}', '{ORDER_VIEW}'), own.name
            FROM topic_settings AS link JOIN topics AS own ON own.id = link.topic
            JOIN topics AS partner ON partner.name = link.value AND partner.state = 'live'
            WHERE link.name IN ('{ORDER_VIEW}', '{ORDER_TOPIC}')"
    ))
}
