//! The requests of the topic store in SQL. Each function does one request in the caller's transaction.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
};

use ottla_records::{LogId, ProducerId, TopicId};
use ottla_storage::{NewTopic, ProducerIdBlock, TopicRow, TopicState};
use rusqlite::{Connection, params};

use super::{
    arrivals,
    error::RequestError,
    statements::{first_value, run},
};

const NEXT_LOG_ID: &str = "next_log_id";
const NEXT_PRODUCER_ID: &str = "next_producer_id";
pub(super) const CLUSTER_ID: &str = "cluster_id";

/// All topics, sorted by id.
pub(super) fn load(db: &Connection) -> Result<Vec<TopicRow>, RequestError> {
    let mut rows = topics(db)?;
    let places: HashMap<TopicId, usize> = rows.iter().enumerate().map(|(at, row)| (row.id, at)).collect();
    add_logs(db, &mut rows, &places)?;
    add_settings(db, &mut rows, &places)?;
    Ok(rows)
}

/// Stores a new topic; `None` if a live topic has the name.
pub(super) fn create(db: &Connection, topic: &NewTopic) -> Result<Option<TopicRow>, RequestError> {
    if is_taken(db, &topic.name)? { Ok(None) } else { insert_new(db, topic).map(Some) }
}

/// Stores an ordered topic and its view. The inner error is a name that a live topic has.
pub(super) fn create_ordered(
    db: &Connection,
    [topic, view]: &[NewTopic; 2],
) -> Result<Result<[TopicRow; 2], String>, RequestError> {
    for name in [&topic.name, &view.name] {
        if is_taken(db, name)? {
            return Ok(Err(name.clone()));
        }
    }
    Ok(Ok([insert_new(db, topic)?, insert_new(db, view)?]))
}

fn is_taken(db: &Connection, name: &str) -> Result<bool, RequestError> {
    Ok(db.prepare_cached("SELECT 1 FROM topics WHERE name = ?1 AND state = 'live'")?.exists([name])?)
}

fn insert_new(db: &Connection, topic: &NewTopic) -> Result<TopicRow, RequestError> {
    let first = take_ids(db, NEXT_LOG_ID, topic.partitions)?;
    run(db, "INSERT INTO topics (id, name, state) VALUES (?1, ?2, 'live')", params![topic.id.0, topic.name])?;
    let logs = insert_partitions(db, topic.id, 0..topic.partitions, first)?;
    insert_settings(db, topic.id, &topic.settings)?;
    Ok(TopicRow {
        id: topic.id,
        name: topic.name.clone(),
        logs,
        settings: topic.settings.clone(),
        replicas: None,
        state: TopicState::Live,
    })
}

/// Stores a live topic whose log ids are already taken.
pub(crate) fn insert(db: &Connection, topic: &TopicRow) -> Result<(), RequestError> {
    run(db, "INSERT INTO topics (id, name, state) VALUES (?1, ?2, 'live')", params![topic.id.0, topic.name])?;
    for (index, log) in (0..).zip(&topic.logs) {
        insert_partitions(db, topic.id, index..index + 1, number(*log)?)?;
    }
    insert_settings(db, topic.id, &topic.settings)
}

/// Stores partitions with these indexes, whose logs have consecutive ids from `first` on.
fn insert_partitions(
    db: &Connection,
    topic: TopicId,
    indexes: Range<u32>,
    first: i64,
) -> Result<Vec<LogId>, RequestError> {
    let mut insert =
        db.prepare_cached("INSERT INTO partitions (topic, partition_index, log_id) VALUES (?1, ?2, ?3)")?;
    let mut logs = Vec::new();
    for (partition, log) in indexes.zip(first..) {
        insert.execute(params![topic.0, partition, log])?;
        logs.push(log_id(log)?);
    }
    Ok(logs)
}

fn insert_settings(
    db: &Connection,
    topic: TopicId,
    settings: &BTreeMap<String, String>,
) -> Result<(), RequestError> {
    let mut insert =
        db.prepare_cached("INSERT INTO topic_settings (topic, name, value) VALUES (?1, ?2, ?3)")?;
    for (name, value) in settings {
        insert.execute(params![topic.0, name, value])?;
    }
    Ok(())
}

fn is_live(db: &Connection, id: TopicId) -> Result<bool, RequestError> {
    Ok(db.prepare_cached("SELECT 1 FROM topics WHERE id = ?1 AND state = 'live'")?.exists([id.0])?)
}

/// Replaces the settings of a live topic. Returns `false` if there is none with this id.
pub(super) fn set_settings(
    db: &Connection,
    id: TopicId,
    settings: &BTreeMap<String, String>,
) -> Result<bool, RequestError> {
    if !is_live(db, id)? {
        return Ok(false);
    }
    run(db, "DELETE FROM topic_settings WHERE topic = ?1", [id.0])?;
    insert_settings(db, id, settings)?;
    Ok(true)
}

/// Adds partitions to a live topic until it has `count`. Returns the new logs; `None` if there is no live topic
/// with this id.
pub(super) fn add_partitions(
    db: &Connection,
    id: TopicId,
    count: u32,
) -> Result<Option<Vec<LogId>>, RequestError> {
    if !is_live(db, id)? {
        return Ok(None);
    }
    let present: u32 = db
        .prepare_cached("SELECT count(*) FROM partitions WHERE topic = ?1")?
        .query_row([id.0], |row| row.get(0))?;
    let first = take_ids(db, NEXT_LOG_ID, count.saturating_sub(present))?;
    Ok(Some(insert_partitions(db, id, present..count, first)?))
}

/// Marks a live topic as deleted. Returns `false` if there is no live topic with this id.
pub(crate) fn mark_deleting(db: &Connection, id: TopicId) -> Result<bool, RequestError> {
    let marked = db
        .prepare_cached("UPDATE topics SET state = 'deleting' WHERE id = ?1 AND state = 'live'")?
        .execute([id.0])?;
    arrivals::remove_of_topic(db, id)?;
    Ok(marked > 0)
}

/// Deletes the row of a topic that was marked as deleted, with its partitions and settings.
pub(super) fn drop_deleted(db: &Connection, id: TopicId) -> Result<(), RequestError> {
    run(db, "DELETE FROM topics WHERE id = ?1 AND state = 'deleting'", [id.0])
}

/// Records that nothing on the disk refers to this log any more. If its topic is marked as deleted, the log's
/// row is removed. The topic is removed with the last of its logs.
pub(super) fn log_is_gone(db: &Connection, log: LogId) -> Result<(), RequestError> {
    let select = "SELECT topic FROM partitions JOIN topics ON topics.id = topic
             WHERE log_id = ?1 AND state = 'deleting'";
    let Some(topic) = first_value(db, select, [number(log)?])? else { return Ok(()) };
    run(db, "DELETE FROM partitions WHERE log_id = ?1", [number(log)?])?;
    let left = db.prepare_cached("SELECT 1 FROM partitions WHERE topic = ?1")?.exists([topic])?;
    if left { Ok(()) } else { drop_deleted(db, TopicId(topic)) }
}

/// Reserves a block of producer ids.
pub(super) fn reserve_producer_ids(db: &Connection, count: u32) -> Result<ProducerIdBlock, RequestError> {
    Ok(ProducerIdBlock { first: ProducerId(take_ids(db, NEXT_PRODUCER_ID, count)?), count })
}

/// Keeps the producer ids before `next` out of later blocks.
pub(crate) fn skip_producer_ids(db: &Connection, next: i64) -> Result<(), RequestError> {
    db.execute("UPDATE meta SET value = max(value, ?2) WHERE key = ?1", params![NEXT_PRODUCER_ID, next])?;
    Ok(())
}

/// The stored cluster id. If there is none, stores `proposed` and returns it.
pub(crate) fn cluster_id(db: &Connection, proposed: &str) -> Result<String, RequestError> {
    if let Some(stored) = first_value(db, "SELECT value FROM meta WHERE key = ?1", [CLUSTER_ID])? {
        return Ok(stored);
    }
    run(db, "INSERT INTO meta (key, value) VALUES (?1, ?2)", [CLUSTER_ID, proposed])?;
    Ok(proposed.to_owned())
}

pub(crate) fn next_log_id(db: &Connection) -> Result<i64, RequestError> {
    next_id(db, NEXT_LOG_ID)
}

/// The first producer id that no block contains yet.
pub(crate) fn next_producer_id(db: &Connection) -> Result<i64, RequestError> {
    next_id(db, NEXT_PRODUCER_ID)
}

/// Takes `count` consecutive numbers from a counter, and returns the first.
fn take_ids(db: &Connection, counter: &str, count: u32) -> Result<i64, RequestError> {
    let first = next_id(db, counter)?;
    let next = first
        .checked_add(count.into())
        .ok_or_else(|| RequestError::Refused(format!("{counter} has reached its limit")))?;
    run(db, "UPDATE meta SET value = ?2 WHERE key = ?1", params![counter, next])?;
    Ok(first)
}

fn next_id(db: &Connection, counter: &str) -> Result<i64, RequestError> {
    let next: Option<i64> = first_value(db, "SELECT value FROM meta WHERE key = ?1", [counter])?;
    match next {
        Some(next) if next >= 0 => Ok(next),
        Some(next) => Err(RequestError::damage(format!("{counter} in table meta is {next}, below zero"))),
        None => Err(RequestError::damage(format!("{counter} is missing from table meta"))),
    }
}

fn topics(db: &Connection) -> Result<Vec<TopicRow>, RequestError> {
    let mut select = db.prepare_cached("SELECT id, name, state FROM topics ORDER BY id")?;
    let mut rows = select.query([])?;
    let mut topics = Vec::new();
    while let Some(row) = rows.next()? {
        let state: String = row.get(2)?;
        let state = match state.as_str() {
            "live" => TopicState::Live,
            "deleting" => TopicState::Deleting,
            other => return Err(RequestError::damage(format!("a row of table topics has state {other:?}"))),
        };
        topics.push(TopicRow {
            id: TopicId(row.get(0)?),
            name: row.get(1)?,
            logs: Vec::new(),
            settings: BTreeMap::new(),
            replicas: None,
            state,
        });
    }
    Ok(topics)
}

fn add_logs(
    db: &Connection,
    topics: &mut [TopicRow],
    places: &HashMap<TopicId, usize>,
) -> Result<(), RequestError> {
    let mut select = db.prepare_cached(
        "SELECT topic, partition_index, log_id FROM partitions ORDER BY topic, partition_index",
    )?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let topic = place(topics, places, TopicId(row.get(0)?), "partitions")?;
        let index: i64 = row.get(1)?;
        // A deleted topic may have lost some of its logs already.
        if topic.state == TopicState::Live && usize::try_from(index) != Ok(topic.logs.len()) {
            let missing = topic.logs.len();
            return Err(RequestError::damage(format!(
                "partition {missing} of topic {} is missing",
                topic.name
            )));
        }
        topic.logs.push(log_id(row.get(2)?)?);
    }
    Ok(())
}

fn add_settings(
    db: &Connection,
    topics: &mut [TopicRow],
    places: &HashMap<TopicId, usize>,
) -> Result<(), RequestError> {
    let mut select = db.prepare_cached("SELECT topic, name, value FROM topic_settings")?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let topic = place(topics, places, TopicId(row.get(0)?), "topic_settings")?;
        topic.settings.insert(row.get(1)?, row.get(2)?);
    }
    Ok(())
}

fn place<'a>(
    topics: &'a mut [TopicRow],
    places: &HashMap<TopicId, usize>,
    id: TopicId,
    table: &str,
) -> Result<&'a mut TopicRow, RequestError> {
    let topic = places.get(&id).and_then(|at| topics.get_mut(*at));
    topic.ok_or_else(|| {
        RequestError::damage(format!(
            "table {table} refers to topic {id}, which is missing from table topics"
        ))
    })
}

fn log_id(number: i64) -> Result<LogId, RequestError> {
    let id = u64::try_from(number).ok().filter(|id| *id > 0);
    id.map(LogId).ok_or_else(|| RequestError::damage(format!("table partitions has log id {number}")))
}

fn number(log: LogId) -> Result<i64, RequestError> {
    i64::try_from(log.0).map_err(|_| RequestError::Refused(format!("log id {log} was never assigned")))
}
