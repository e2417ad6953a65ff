//! The table `sessions`: each parked session, with the values that it has in the journal.

use ottla_records::TimestampMs;
use rusqlite::{Result, params};

use super::Database;
use crate::backlog::Backlog;

/// The number of the row with the session itself. The parts of its subscriptions have their own numbers.
const SESSION_ROW: i64 = -1;

/// A session without a connection.
#[derive(Debug)]
pub(crate) struct ParkedSession {
    pub(crate) key: String,
    /// When its connection ended, by [`Hub::now`](crate::hub::Hub::now).
    pub(crate) left_at: TimestampMs,
    /// When it must return to the hub, for its will or its end, by the same clock.
    pub(crate) due: TimestampMs,
    pub(crate) value: Vec<u8>,
    pub(crate) parts: Vec<(u32, Vec<u8>)>,
    /// The records that have matched its filters since. They are not stored with it.
    pub(crate) matches: Backlog,
}

impl Database {
    pub(crate) fn park(&mut self, sessions: &[ParkedSession]) -> Result<()> {
        self.write_all(sessions, |db, session| {
            let ParkedSession { key, left_at, due, value, parts, .. } = session;
            db.execute(
                "REPLACE INTO sessions VALUES (?, ?, ?, ?, ?)",
                params![key.as_bytes(), SESSION_ROW, left_at.0, due.0, value],
            )?;
            parts.iter().try_for_each(|(part, value)| db.put_part(key, Some(*part), Some(value)))?;
            Ok(session.bytes())
        })
    }

    /// Stores or removes a part of a session's subscriptions. Without a part, it can only remove the session's own row.
    pub(crate) fn put_part(&self, key: &str, part: Option<u32>, value: Option<&[u8]>) -> Result<()> {
        let key = key.as_bytes();
        let part = part.map_or(SESSION_ROW, i64::from);
        match value {
            Some(value) => {
                self.execute("REPLACE INTO sessions VALUES (?, ?, NULL, NULL, ?)", params![key, part, value])
            }
            None => self.execute("DELETE FROM sessions WHERE key = ? AND part = ?", params![key, part]),
        }
    }

    pub(crate) fn set_due(&mut self, keys: Vec<String>, due: TimestampMs) -> Result<()> {
        self.write_all(keys, |db, key| {
            let update = "UPDATE sessions SET due = ? WHERE key = ? AND part = ?";
            db.execute(update, params![due.0, key.as_bytes(), SESSION_ROW]).map(|()| key.len())
        })
    }

    /// A session. Its value is empty if a repair of the journal has left only parts of it.
    pub(crate) fn session(&self, key: &str) -> Result<Option<ParkedSession>> {
        let mut statement =
            self.sql.prepare_cached("SELECT part, left_at, due, value FROM sessions WHERE key = ?")?;
        let mut rows = statement.query([key.as_bytes()])?;
        let mut found = None;
        while let Some(row) = rows.next()? {
            let session = found.get_or_insert_with(|| ParkedSession::new(key, Vec::new()));
            match u32::try_from(row.get::<_, i64>(0)?) {
                Ok(part) => session.parts.push((part, row.get(3)?)),
                Err(_) => {
                    (session.left_at.0, session.due.0, session.value) =
                        (row.get(1)?, row.get(2)?, row.get(3)?)
                }
            }
        }
        Ok(found)
    }

    /// The first keys from this one on.
    pub(crate) fn session_keys(&self, from: &str, count: u32) -> Result<Vec<String>> {
        self.keys(
            "SELECT DISTINCT key FROM sessions WHERE key >= ? ORDER BY key LIMIT ?",
            params![from.as_bytes(), count],
        )
    }

    /// The keys of some sessions that are due.
    pub(crate) fn due_keys(&self, now: TimestampMs, count: u32) -> Result<Vec<String>> {
        self.keys("SELECT key FROM sessions WHERE due <= ? ORDER BY due LIMIT ?", params![now.0, count])
    }

    pub(super) fn delete_unparked(&mut self) -> Result<()> {
        let keys = std::mem::take(&mut self.unparked);
        let delete =
            |db: &mut Self, key: &String| db.execute("DELETE FROM sessions WHERE key = ?", [key.as_bytes()]);
        self.write_all(&keys, |db, key| delete(db, key).map(|()| key.len()))
            .inspect_err(|_| self.unparked = keys.clone())
    }

    fn keys(&self, query: &str, parameters: impl rusqlite::Params) -> Result<Vec<String>> {
        let key = |row: &rusqlite::Row<'_>| Ok(String::from_utf8_lossy(row.get_ref(0)?.as_blob()?).into());
        self.sql.prepare_cached(query)?.query_map(parameters, key)?.collect()
    }
}

impl ParkedSession {
    pub(crate) fn new(key: &str, value: Vec<u8>) -> Self {
        let left_at = TimestampMs(0);
        let due = TimestampMs(0);
        let matches = Backlog::default();
        Self { key: key.into(), left_at, due, value, parts: Vec::new(), matches }
    }

    /// The length of its values.
    pub(crate) fn bytes(&self) -> usize {
        self.value.len() + self.parts.iter().map(|(_, value)| value.len()).sum::<usize>()
    }
}
