//! Finds problems in a state database, which may be damaged.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    path::Path,
};

use ottla_records::{RecordBatch, TopicId};
use ottla_storage::{OffsetTopic, TopicRow, TopicState};
use rusqlite::Connection;

use super::{
    catalog_tables,
    error::{RequestError, StateError},
    offsets::topic_numbered,
    schema, topics,
};

/// A problem in the state database.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StateProblem {
    /// Describes the fault.
    pub what: String,
    /// Whether the broker ignores the affected rows and continues.
    pub is_unused: bool,
}

impl fmt::Display for StateProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}

/// Finds all problems. If part of the database cannot be read, that is reported as a problem too, and may
/// hide others.
pub(super) fn problems(db: &Connection, version: usize) -> Vec<StateProblem> {
    let mut checks: Vec<Check> = vec![integrity, foreign_keys, invariants];
    if version >= 2 {
        checks.extend([members as Check, offsets]);
    }
    match version {
        ..2 => {}
        2..6 => checks.push(|db| leftovers(db, "")),
        _ => checks
            .extend([transactions as Check, |db| leftovers(db, "SELECT group_number FROM pending_offsets")]),
    }
    checks.extend([queues as Check, registry, catalog]);
    let mut found = Vec::new();
    for check in checks {
        let problems = check(db).unwrap_or_else(|failure| vec![harmful(failure.to_string())]);
        found.extend(problems);
    }
    found
}

/// Refuses a database without trailers whose structure is damaged. A copy with trailers would hide that damage.
pub(super) fn refuse_malformed(db: &Connection, path: &Path) -> Result<(), StateError> {
    // A check and a repair only read, so they would not see a violated constraint.
    let ignore_constraints = |is_on| db.pragma_update(None, "ignore_check_constraints", is_on);
    let check = || {
        ignore_constraints(true)?;
        let first: String = db.query_row("PRAGMA main.integrity_check(1)", [], |row| row.get(0))?;
        ignore_constraints(false).map(|()| first)
    };
    match check().map_err(|error| StateError::of(path, &error))?.lines().last() {
        Some("ok") => Ok(()),
        what => Err(StateError::Damaged { path: path.into(), what: what.unwrap_or_default().into() }),
    }
}

type Check = fn(&Connection) -> Result<Vec<StateProblem>, RequestError>;

fn harmful(what: String) -> StateProblem {
    StateProblem { what, is_unused: false }
}

fn unused(what: String) -> StateProblem {
    StateProblem { what, is_unused: true }
}

/// SQLite's own check of pages, rows and indexes. It does not check CHECK constraints if the database is
/// read-only.
fn integrity(db: &Connection) -> Result<Vec<StateProblem>, RequestError> {
    let mut check = db.prepare("PRAGMA integrity_check")?;
    let lines = check.query_map([], |row| row.get::<_, String>(0))?.collect::<Result<Vec<_>, _>>()?;
    Ok(lines.into_iter().filter(|line| line != "ok").map(harmful).collect())
}

fn foreign_keys(db: &Connection) -> Result<Vec<StateProblem>, RequestError> {
    let mut check = db.prepare("PRAGMA foreign_key_check")?;
    let orphan = |row: &rusqlite::Row<'_>| {
        let table: String = row.get(0)?;
        let parent: String = row.get(2)?;
        Ok(harmful(format!("a row of table {table} refers to a missing row of table {parent}")))
    };
    Ok(check.query_map([], orphan)?.collect::<Result<_, _>>()?)
}

/// Checks the relations between rows that no constraint covers.
fn invariants(db: &Connection) -> Result<Vec<StateProblem>, RequestError> {
    let rows = topics::load(db)?;
    let next_log_id = topics::next_log_id(db)?;
    topics::next_producer_id(db)?;
    let mut problems: Vec<String> = rows
        .iter()
        .filter(|row| row.state == TopicState::Live && row.logs.is_empty())
        .map(|row| format!("topic {} has no partitions", row.name))
        .collect();
    let mut seen = HashSet::new();
    for (row, log) in rows.iter().flat_map(|row| row.logs.iter().map(move |log| (row, log))) {
        if !seen.insert(*log) {
            problems.push(format!("log id {log} of topic {} also belongs to another partition", row.name));
        }
        if i64::try_from(log.0).is_ok_and(|id| id >= next_log_id) {
            problems.push(format!(
                "log id {log} of topic {} is not below next_log_id {next_log_id} and would be assigned again",
                row.name
            ));
        }
    }
    let mut names = HashSet::new();
    let live = rows.iter().filter(|row: &&TopicRow| row.state == TopicState::Live);
    problems.extend(
        live.filter(|row| !names.insert(&row.name))
            .map(|row| format!("two live topics are named {}", row.name)),
    );
    Ok(problems.into_iter().map(harmful).collect())
}

/// Finds members whose group does not exist.
fn members(db: &Connection) -> Result<Vec<StateProblem>, RequestError> {
    let mut select = db.prepare(
        "SELECT group_number, count(*) FROM group_members WHERE NOT EXISTS
         (SELECT 1 FROM groups WHERE number = group_number AND kind IS NOT NULL) GROUP BY group_number",
    )?;
    let problem = |row: &rusqlite::Row<'_>| {
        let group: i64 = row.get(0)?;
        let count: i64 = row.get(1)?;
        Ok(unused(format!(
            "table group_members has {count} rows of group {group}, which is missing from table groups"
        )))
    };
    Ok(select.query_map([], problem)?.collect::<Result<_, _>>()?)
}

/// Finds offsets of groups, topics or partitions that do not exist.
fn offsets(db: &Connection) -> Result<Vec<StateProblem>, RequestError> {
    let mut problems = Vec::new();
    let mut select = db.prepare(
        "SELECT group_number, count(*) FROM group_offsets
         WHERE group_number NOT IN (SELECT number FROM groups) GROUP BY group_number",
    )?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let group: i64 = row.get(0)?;
        let count: i64 = row.get(1)?;
        problems.push(unused(format!(
            "table group_offsets has {count} rows of group {group}, which is missing from table groups"
        )));
    }
    let there: HashMap<TopicId, TopicRow> = topics::load(db)?.into_iter().map(|row| (row.id, row)).collect();
    let mut select = db.prepare(
        "SELECT topic_number, count(*), min(partition_index), max(partition_index) FROM group_offsets
         GROUP BY topic_number",
    )?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let number: i64 = row.get(0)?;
        let count: i64 = row.get(1)?;
        let least: i64 = row.get(2)?;
        let greatest: i64 = row.get(3)?;
        if let Some(partition) = [least, greatest].into_iter().find(|number| !is_partition(*number)) {
            problems.push(harmful(format!("a row of table group_offsets has partition {partition}")));
            continue;
        }
        let OffsetTopic { id, name } = match topic_numbered(db, number) {
            Ok(topic) => topic,
            // The broker treats such an offset as damage when it reads it.
            Err(failure) => {
                problems.push(harmful(failure.to_string()));
                continue;
            }
        };
        match there.get(&id) {
            None => problems.push(unused(format!(
                "{count} offsets are committed for topic {name} ({id}), which does not exist"
            ))),
            Some(topic) if topic.name != *name => problems.push(unused(format!(
                "{count} offsets are committed for topic {name} ({id}), whose name is {}",
                topic.name
            ))),
            Some(topic) if topic.state == TopicState::Live && !has_partition(topic, greatest) => {
                problems.push(unused(format!(
                    "an offset is committed for partition {greatest} of topic {name}, which has {} \
                     partitions",
                    topic.logs.len()
                )));
            }
            Some(_) => {}
        }
    }
    Ok(problems)
}

fn is_partition(number: i64) -> bool {
    (0..=i64::from(i32::MAX)).contains(&number)
}

fn has_partition(topic: &TopicRow, partition: i64) -> bool {
    usize::try_from(partition).is_ok_and(|partition| partition < topic.logs.len())
}

/// Finds partitions and offsets of transactions that refer to missing rows.
fn transactions(db: &Connection) -> Result<Vec<StateProblem>, RequestError> {
    const NOT_OPEN: &str = "transaction_number NOT IN
        (SELECT number FROM transactions WHERE started_at IS NOT NULL AND is_committed IS NULL)";
    let rules = [
        ("transaction_partitions", NOT_OPEN, "of no open transaction"),
        ("pending_offsets", NOT_OPEN, "of no open transaction"),
        ("pending_offsets", "group_number NOT IN (SELECT number FROM groups)", "of a missing group"),
        ("pending_offsets", "topic_number NOT IN (SELECT number FROM offset_topics)", "of a missing topic"),
    ];
    let mut problems = Vec::new();
    for (table, condition, what) in rules {
        let select = format!("SELECT count(*) FROM {table} WHERE {condition}");
        let count: i64 = db.query_row(&select, [], |row| row.get(0))?;
        problems.extend((count > 0).then(|| harmful(format!("table {table} has {count} rows {what}"))));
    }
    Ok(problems)
}

/// Finds waiting records that are damaged or that the totals of their routes omit, and rows of share groups that do not exist.
fn queues(db: &Connection) -> Result<Vec<StateProblem>, RequestError> {
    if !schema::has_queues(db)? {
        return Ok(Vec::new());
    }
    const MISCOUNTED: &str = "(records, bytes) <>
        (SELECT count(*), coalesce(sum(length(batch)), 0) FROM forwards WHERE lane = lanes.number)";
    const NO_GROUP: &str = "group_id <> '' AND group_id NOT IN
        (SELECT id FROM groups WHERE kind = 'consumer' AND protocol_type = 'share')";
    let rules = [
        ("forwards", "lane NOT IN (SELECT number FROM lanes)", "without a row in table lanes", false),
        ("lanes", MISCOUNTED, "whose totals differ from table forwards", false),
        ("shares", NO_GROUP, "of a missing share group", true),
    ];
    let mut problems = Vec::new();
    for (table, condition, what, is_unused) in rules {
        let select = format!("SELECT count(*) FROM {table} WHERE {condition}");
        let count: i64 = db.query_row(&select, [], |row| row.get(0))?;
        let what = format!("table {table} has {count} rows {what}");
        problems.extend((count > 0).then_some(StateProblem { what, is_unused }));
    }
    let mut select = db.prepare("SELECT batch FROM forwards")?;
    let mut damaged = 0;
    for batch in select.query_map([], |row| row.get::<_, Vec<u8>>(0))? {
        damaged += u64::from(!RecordBatch::parse(batch?.into()).is_ok_and(|it| it.check_crc().is_ok()));
    }
    problems.extend((damaged > 0).then(|| harmful(format!("table forwards has {damaged} damaged batches"))));
    Ok(problems)
}

/// Finds rows of the schema registry whose JSON is damaged or missing.
fn registry(db: &Connection) -> Result<Vec<StateProblem>, RequestError> {
    if !schema::has_registry(db)? {
        return Ok(Vec::new());
    }
    let select = "SELECT count(*) FROM registry WHERE head IS NOT NULL
        AND (NOT json_valid(head) OR kind = 'schema' AND NOT json_valid(coalesce(body, '')))";
    let count: i64 = db.query_row(select, [], |row| row.get(0))?;
    Ok(Vec::from_iter((count > 0).then(|| harmful(format!("the schema registry has {count} damaged rows")))))
}

fn catalog(db: &Connection) -> Result<Vec<StateProblem>, RequestError> {
    Ok(catalog_tables::problems(db)?.into_iter().map(harmful).collect())
}

/// Finds groups without a kind and without offsets. The query `pending` selects those with pending offsets.
fn leftovers(db: &Connection, pending: &str) -> Result<Vec<StateProblem>, RequestError> {
    let mut select = db.prepare(&format!(
        "SELECT id FROM groups WHERE kind IS NULL AND number NOT IN ({pending})
         AND NOT EXISTS (SELECT 1 FROM group_offsets WHERE group_number = number)",
    ))?;
    let problem = |row: &rusqlite::Row<'_>| {
        let id: String = row.get(0)?;
        Ok(unused(format!("group {id:?} has neither a kind nor offsets")))
    };
    Ok(select.query_map([], problem)?.collect::<Result<_, _>>()?)
}
