//! The table of arrivals. Each function works in the caller's transaction.

use ottla_records::{LogId, Offset, TimestampMs, TopicId};
use ottla_storage::Arrival;
use rusqlite::Connection;

use super::{error::RequestError, statements::run};

const TABLE: &str = "
CREATE TABLE arrivals (
    log_id INTEGER NOT NULL,
    end_offset INTEGER NOT NULL,
    arrived_at INTEGER NOT NULL,
    PRIMARY KEY (log_id, end_offset)
) STRICT, WITHOUT ROWID;
";

/// Adds the table if it is missing.
pub(super) fn add_table(db: &Connection) -> rusqlite::Result<()> {
    if db.table_exists(None, "arrivals")? {
        return Ok(());
    }
    db.execute_batch(TABLE)?;
    let fill = "INSERT INTO arrivals SELECT log_id, ?1, 1000 * (unixepoch() - ?2)
        FROM partitions JOIN topics ON topics.id = topic WHERE state = 'live'";
    db.execute(fill, [i64::MAX, Arrival::AGE_AT_UPGRADE.as_secs().cast_signed()]).map(drop)
}

pub(super) fn of_logs(db: &Connection, logs: &[LogId]) -> Result<Vec<Arrival>, RequestError> {
    let mut select = db.prepare_cached("SELECT end_offset, arrived_at FROM arrivals WHERE log_id = ?1")?;
    let mut found = Vec::new();
    for &log in logs {
        let mut rows = select.query([log.0.cast_signed()])?;
        while let Some(row) = rows.next()? {
            found.push(Arrival { log, end: Offset(row.get(0)?), at: TimestampMs(row.get(1)?) });
        }
    }
    found.sort();
    Ok(found)
}

pub(super) fn remove_of_topic(db: &Connection, id: TopicId) -> Result<(), RequestError> {
    // A restore changes a copy of an older database before it migrates that.
    if !db.table_exists(None, "arrivals")? {
        return Ok(());
    }
    run(db, "DELETE FROM arrivals WHERE log_id IN (SELECT log_id FROM partitions WHERE topic = ?1)", [id.0])
}

pub(super) fn change(db: &Connection, removed: &[Arrival], added: &[Arrival]) -> Result<(), RequestError> {
    for Arrival { log, end, .. } in removed {
        run(db, "DELETE FROM arrivals WHERE log_id = ?1 AND end_offset = ?2", [log.0.cast_signed(), end.0])?;
    }
    let insert = "INSERT OR IGNORE INTO arrivals SELECT log_id, ?2, ?3
        FROM partitions JOIN topics ON topics.id = topic WHERE log_id = ?1 AND state = 'live'";
    added.iter().try_for_each(|Arrival { log, end, at }| run(db, insert, [log.0.cast_signed(), end.0, at.0]))
}
