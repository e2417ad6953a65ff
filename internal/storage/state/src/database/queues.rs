//! The requests of the queue store in SQL. Each function does one request in the caller's transaction.

use std::slice;

use bytes::Bytes;
use ottla_records::{Offset, PartitionIndex, TimestampMs, TopicId};
use ottla_storage::{
    OffsetKey, PENDING_RECORDS_MAX, PendingRecord, QueueChange, Route, RouteRow, RouteSummary, ShareKey,
    ShareRow,
};
use rusqlite::{Connection, OptionalExtension, Row, Rows, params};

use super::{error::RequestError, offsets, repeats::Repeats, statements::run};

pub(super) fn change(
    db: &Connection,
    repeats: &Repeats,
    changes: &[QueueChange],
) -> Result<(), RequestError> {
    changes.iter().try_for_each(|change| match change {
        QueueChange::Reset(row) => put(db, row),
        QueueChange::Advance(row) => advance(db, row),
        QueueChange::Forget { group, topic } => {
            let sql = match group {
                Some(_) => "DELETE FROM shares WHERE group_id = ?1 AND topic = coalesce(?2, topic)",
                None => "DELETE FROM shares WHERE ?1 IS NULL AND topic = ?2",
            };
            run(db, sql, params![group.as_deref(), topic.map(|it| it.0)])
        }
        QueueChange::NoteLog(at, (start, end)) => {
            let sql =
                "UPDATE shares SET log_start = ?3, log_end = ?4 WHERE topic = ?1 AND partition_index = ?2";
            run(db, sql, params![at.topic.0, at.partition.0, start.0, end.0])
        }
        QueueChange::Add(route, records) => add(db, route, records),
        QueueChange::Remove(route, numbers) => remove(db, route, numbers).map(drop),
        QueueChange::Take(route, numbers) => match remove(db, route, numbers)? == numbers.len() {
            true => Ok(()),
            false => Err(RequestError::Refused("the pending records have changed meanwhile".into())),
        },
        QueueChange::Rename(from, to) => rename(db, from, to),
        QueueChange::Expect(group, key, expected) => {
            let found = offsets::read(db, repeats, group, &[*key])?.pop();
            match found.map(|it| (it.offset, it.metadata)) == *expected {
                true => Ok(()),
                false => Err(RequestError::Refused("the committed offset has changed meanwhile".into())),
            }
        }
        QueueChange::Commit(group, row) => offsets::commit(db, repeats, group, slice::from_ref(row)),
    })
}

fn put(db: &Connection, row: &ShareRow) -> Result<(), RequestError> {
    write(db, "INSERT OR REPLACE INTO shares VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)", row).map(drop)
}

fn advance(db: &Connection, row: &ShareRow) -> Result<(), RequestError> {
    let sql =
        "UPDATE shares SET version = ?4, start = ?5, finished = ?6, log_start = ?7, log_end = ?8, state = ?9
        WHERE group_id = ?1 AND topic = ?2 AND partition_index = ?3 AND version = ?4 - 1";
    match write(db, sql, row)? {
        0 => Err(RequestError::Refused("the state of the share group has changed meanwhile".into())),
        _ => Ok(()),
    }
}

fn write(db: &Connection, sql: &str, row: &ShareRow) -> Result<usize, RequestError> {
    let ShareRow { key: ShareKey { group, partition: at }, version, start, finished, log, state } = row;
    let values =
        params![&**group, at.topic.0, at.partition.0, version, start.0, finished, log.0.0, log.1.0, &**state];
    Ok(db.prepare_cached(sql)?.execute(values)?)
}

pub(super) fn claim(
    db: &Connection,
    key: &ShareKey,
    version: i64,
    new: Option<&ShareRow>,
) -> Result<Option<ShareRow>, RequestError> {
    let mut select = db.prepare_cached(
        "SELECT 1 FROM groups WHERE id = ?1 AND kind = 'consumer' AND protocol_type = 'share'",
    )?;
    let has_group = key.group.is_empty() || select.exists([&*key.group])?;
    let found = shares(db, &key.group, Some(key.partition))?.pop().or(new.filter(|_| has_group).cloned());
    found.map(|row| ShareRow { version, ..row }).map(|row| put(db, &row).map(|()| row)).transpose()
}

pub(super) fn shares(
    db: &Connection,
    group: &str,
    at: Option<OffsetKey>,
) -> Result<Vec<ShareRow>, RequestError> {
    let (first, last) = at.map_or((([0; 16], 0), ([0xff; 16], i32::MAX)), |it| {
        ((it.topic.0, it.partition.0), (it.topic.0, it.partition.0))
    });
    let mut select = db.prepare_cached(
        "SELECT * FROM shares WHERE group_id = ?1 AND (topic, partition_index) BETWEEN (?2, ?3) AND (?4, ?5) ORDER BY topic, partition_index",
    )?;
    Ok(select
        .query_map(params![group, first.0, first.1, last.0, last.1], share_row)?
        .collect::<Result<_, _>>()?)
}

fn share_row(row: &Row<'_>) -> rusqlite::Result<ShareRow> {
    let partition = OffsetKey { topic: TopicId(row.get(1)?), partition: PartitionIndex(row.get(2)?) };
    Ok(ShareRow {
        key: ShareKey { group: row.get(0)?, partition },
        version: row.get(3)?,
        start: Offset(row.get(4)?),
        finished: row.get(5)?,
        log: (Offset(row.get(6)?), Offset(row.get(7)?)),
        state: row.get::<_, Vec<u8>>(8)?.into(),
    })
}

pub(super) fn topics(db: &Connection) -> Result<Vec<TopicId>, RequestError> {
    let mut select = db.prepare_cached("SELECT DISTINCT topic FROM shares ORDER BY topic")?;
    Ok(select.query_map([], |row| row.get(0).map(TopicId))?.collect::<Result<_, _>>()?)
}

pub(super) fn number_of(db: &Connection, route: &RouteRow) -> rusqlite::Result<Option<i64>> {
    let sql = "SELECT number FROM lanes WHERE topic = ?1 AND partition_index = ?2 AND has_dead_letters = ?3 AND source = ?4";
    let values = params![&*route.topic, route.partition, route.has_dead_letters, &*route.source];
    db.prepare_cached(sql)?.query_row(values, |row| row.get(0)).optional()
}

fn rename(db: &Connection, from: &RouteRow, to: &RouteRow) -> Result<(), RequestError> {
    let sql = "UPDATE lanes SET topic = ?1, partition_index = ?2, has_dead_letters = ?3, source = ?4 WHERE number = ?5";
    let values = params![&*to.topic, to.partition, to.has_dead_letters, &*to.source, number_of(db, from)?];
    Ok(db.execute(sql, values).map(drop)?)
}

/// Adds to the totals of a route, and returns its number. A route without records has no row.
fn count(db: &Connection, route: &RouteRow, records: i64, bytes: i64) -> Result<i64, RequestError> {
    let mut add = db.prepare_cached(
        "INSERT INTO lanes (topic, partition_index, has_dead_letters, records, bytes, source) VALUES (?1, ?2, ?3, ?4, ?5, ?6)
         ON CONFLICT DO UPDATE SET records = records + ?4, bytes = bytes + ?5 RETURNING number",
    )?;
    let values =
        params![&*route.topic, route.partition, route.has_dead_letters, records, bytes, &*route.source];
    let number = add.query_row(values, |row| row.get(0))?;
    run(db, "DELETE FROM lanes WHERE number = ?1 AND records = 0", [number])?;
    Ok(number)
}

fn add(db: &Connection, route: &RouteRow, records: &[PendingRecord]) -> Result<(), RequestError> {
    let number =
        count(db, route, records.len() as i64, records.iter().map(|it| it.batch.len() as i64).sum())?;
    let mut insert = db.prepare_cached("INSERT INTO forwards (lane, due, batch) VALUES (?1, ?2, ?3)")?;
    records.iter().try_for_each(|it| Ok(insert.execute(params![number, it.due.0, &*it.batch]).map(drop)?))
}

/// Returns how many of the records were there.
fn remove(db: &Connection, route: &RouteRow, numbers: &[i64]) -> Result<usize, RequestError> {
    let Some(route_number) = number_of(db, route)? else { return Ok(0) };
    let mut delete =
        db.prepare_cached("DELETE FROM forwards WHERE number = ?1 AND lane = ?2 RETURNING length(batch)")?;
    let mut records = 0;
    let mut bytes = 0;
    for number in numbers {
        for length in delete.query_map([*number, route_number], |row| row.get::<_, i64>(0))? {
            (records, bytes) = (records + 1, bytes + length?);
        }
    }
    count(db, route, -records, -bytes).map(|_| records as usize)
}

pub(super) fn routes(db: &Connection) -> Result<Vec<RouteSummary>, RequestError> {
    let mut select = db.prepare_cached(
        "SELECT topic, partition_index, has_dead_letters, records, bytes, (SELECT coalesce(min(due), 0) FROM forwards WHERE lane = lanes.number),
         source FROM lanes ORDER BY 1, 2, 3, source",
    )?;
    let summary = |row: &Row<'_>| {
        Ok(RouteSummary {
            route: Route::from_row(RouteRow {
                topic: row.get(0)?,
                partition: row.get(1)?,
                has_dead_letters: row.get(2)?,
                source: row.get(6)?,
            }),
            records: row.get::<_, i64>(3)?.unsigned_abs(),
            bytes: row.get::<_, i64>(4)?.unsigned_abs(),
            first_due: TimestampMs(row.get(5)?),
        })
    };
    Ok(select.query_map([], summary)?.collect::<Result<_, _>>()?)
}

pub(super) fn pending_records(
    db: &Connection,
    route: &Route,
    time: TimestampMs,
    bytes_max: usize,
) -> Result<Vec<(i64, PendingRecord)>, RequestError> {
    let mut select = db.prepare_cached(
        "SELECT number, due, batch FROM forwards WHERE due <= ?4
         AND lane = (SELECT number FROM lanes WHERE topic = ?1 AND partition_index = ?2 AND has_dead_letters = ?3 AND source = ?5)
         ORDER BY due, number",
    )?;
    let route = route.to_row();
    let rows = select.query(params![
        &*route.topic,
        route.partition,
        route.has_dead_letters,
        time.0,
        &*route.source
    ])?;
    first_records(rows, bytes_max)
}

pub(super) fn pending_records_after(
    db: &Connection,
    route: &Route,
    (due, number): (TimestampMs, i64),
    bytes_max: usize,
) -> Result<Vec<(i64, PendingRecord)>, RequestError> {
    // With `(due, number) > (?2, ?3)`, SQLite would scan all records that have the same due time.
    let mut select = db.prepare_cached(
        "SELECT number, due, batch FROM forwards WHERE lane = ?1 AND due = ?2 AND number > ?3
         UNION ALL SELECT number, due, batch FROM forwards WHERE lane = ?1 AND due > ?2 ORDER BY due, number",
    )?;
    first_records(select.query(params![number_of(db, &route.to_row())?, due.0, number])?, bytes_max)
}

fn first_records(mut rows: Rows<'_>, bytes_max: usize) -> Result<Vec<(i64, PendingRecord)>, RequestError> {
    let mut found = Vec::new();
    let mut bytes = 0;
    while found.len() < PENDING_RECORDS_MAX
        && bytes <= bytes_max
        && let Some(row) = rows.next()?
    {
        let batch = Bytes::from(row.get::<_, Vec<u8>>(2)?);
        bytes += batch.len();
        found.push((row.get(0)?, PendingRecord { due: TimestampMs(row.get(1)?), batch }));
    }
    Ok(found)
}
