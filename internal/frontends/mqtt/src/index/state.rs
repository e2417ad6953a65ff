//! The table `state`: retained messages and matches, with the keys and values that they have in the journal. The value of a
//! retained message also has its time.
//!
//! A row gets a new id when it changes after the journal has read it. So the journal finds all changes by their ids. A
//! removed key keeps a row without a value until the journal has saved that.

use std::collections::BTreeMap;

use ottla_records::TimestampMs;
use rusqlite::{OptionalExtension, Result, params};

use super::Database;
use crate::{
    backlog::Backlog,
    format::{self, MATCHES, RETAINED},
    record::Message,
};

/// How many rows one step looks at.
const STEP: i64 = 2000;

/// A key with its value. `None` removes it.
pub(crate) type Row = (String, Option<Vec<u8>>);

impl Database {
    pub(crate) fn put_all<'a>(
        &mut self,
        rows: impl IntoIterator<Item = (&'a String, &'a Option<Vec<u8>>)>,
    ) -> Result<()> {
        self.write_all(rows, |db, (key, value)| db.put(key, value.as_deref()))
    }

    /// Changes retained messages, but adds none beyond `most`. Returns one of the topics that it has left out.
    pub(crate) fn put_retained(
        &mut self,
        rows: &BTreeMap<String, Option<Vec<u8>>>,
        most: usize,
    ) -> Result<Option<String>> {
        self.put_all(rows.iter().filter(|(_, value)| value.is_none()))?;
        let mut left_out = None;
        self.write_all(rows.iter().filter(|(_, value)| value.is_some()), |db, (key, value)| {
            if db.retained >= most && db.get(key)?.is_none() {
                left_out = key.strip_prefix(RETAINED);
                return Ok(0);
            }
            db.put(key, value.as_deref())
        })?;
        Ok(left_out.map(str::to_owned))
    }

    pub(crate) fn retained(&self, topic: &str) -> Result<Option<Message>> {
        Ok(self.get(&[RETAINED, topic].concat())?.and_then(|value| format::decode_indexed(topic, &value)))
    }

    /// Removes some of the retained messages that have expired.
    pub(crate) fn expire(&mut self, now: TimestampMs) -> Result<()> {
        let expired: Result<Vec<String>> = self
            .sql
            .prepare_cached("SELECT key FROM state WHERE expires <= ? LIMIT ?")?
            .query_map([now.0, STEP], |row| row.get(0))?
            .collect();
        self.write_all(expired?, |db, key| db.put(&key, None))
    }

    /// The records that have matched the filter with this hash.
    pub(crate) fn matches(&self, hash: u64) -> Result<Backlog> {
        Ok(self
            .get(&format::matches_key(hash))?
            .and_then(|value| format::decode_matches(&value))
            .unwrap_or_default())
    }

    pub(crate) fn add_matches<'a>(
        &mut self,
        new: impl IntoIterator<Item = (&'a u64, &'a Backlog)>,
    ) -> Result<()> {
        self.write_all(new, |db, (hash, new)| {
            let mut all = db.matches(*hash)?;
            all.merge(new);
            db.put(&format::matches_key(*hash), Some(&format::encode_matches(&all)))
        })
    }

    /// The next few hashes with their matches. After the last one, it begins again.
    pub(crate) fn next_matches(&mut self) -> Result<Vec<(u64, Backlog)>> {
        let after = Some(std::mem::take(&mut self.swept)).filter(|key| !key.is_empty());
        let mut statement =
            self.sql.prepare_cached("SELECT key, value FROM state WHERE key > ? ORDER BY key LIMIT ?")?;
        let mut rows = statement.query(params![after.as_deref().unwrap_or(MATCHES), STEP])?;
        let mut found = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        while let Some(row) = rows.next()? {
            let key = row.get_ref(0)?.as_str()?;
            let Some(hash) = format::hash_of_key(key) else { break };
            let matches = row.get_ref(1)?.as_blob_or_null()?.and_then(format::decode_matches);
            count += 1;
            bytes += matches.as_ref().map_or(0, Backlog::bytes);
            found.extend(matches.map(|matches| (hash, matches)));
            if count == STEP || bytes > 256 << 10 {
                self.swept = key.into();
                break;
            }
        }
        Ok(found)
    }

    pub(crate) fn remove_matches(&mut self, hashes: Vec<u64>) -> Result<()> {
        self.write_all(hashes, |db, hash| db.put(&format::matches_key(hash), None))
    }

    /// Begins to give the unsaved rows to the journal. Returns the id of the last one, if there is any.
    pub(crate) fn begin_saving(&mut self) -> Option<i64> {
        self.taken = self.saved;
        (self.saved < self.last_id).then_some(self.last_id)
    }

    /// Notes that the rows of the last call are saved. Returns the next ones, up to an id and a size.
    pub(crate) fn next_unsaved(&mut self, last_id: i64, bytes_max: usize) -> Result<Vec<Row>> {
        self.execute(
            "DELETE FROM state WHERE id > ? AND id <= ? AND value IS NULL",
            [self.saved, self.taken],
        )?;
        self.saved = self.taken;
        let mut statement = self.sql.prepare_cached(
            "SELECT id, key, value FROM state WHERE id > ? AND id <= ? ORDER BY id LIMIT ?",
        )?;
        let mut rows = statement.query([self.taken, last_id, STEP])?;
        let mut found = Vec::new();
        let mut bytes = 0;
        while bytes < bytes_max
            && let Some(row) = rows.next()?
        {
            let (key, value): Row = (row.get(1)?, row.get(2)?);
            self.taken = row.get(0)?;
            bytes = bytes + key.len() + value.as_ref().map_or(0, Vec::len);
            found.push((key, value));
        }
        if found.is_empty() {
            self.taken = last_id;
            self.saved = last_id;
        }
        Ok(found)
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let mut statement = self.sql.prepare_cached("SELECT value FROM state WHERE key = ?")?;
        Ok(statement.query_row([key], |row| row.get(0)).optional()?.flatten())
    }

    /// Returns the size of the row.
    fn put(&mut self, key: &str, value: Option<&[u8]>) -> Result<usize> {
        let old: Option<(i64, bool)> = self
            .sql
            .prepare_cached("SELECT id, value IS NOT NULL FROM state WHERE key = ?")?
            .query_row([key], |row| Ok((row.get(0)?, row.get(1)?)))
            .optional()?;
        let had_value = old.is_some_and(|(_, has_value)| has_value);
        if !had_value && value.is_none() {
            return Ok(0);
        }
        let is_retained = key.starts_with(RETAINED);
        let expires = value.filter(|_| is_retained).and_then(format::expiry_of_retained).map(|time| time.0);
        match old {
            Some((id, _)) if value.is_none() && self.is_loading() => {
                self.execute("DELETE FROM state WHERE id = ?", [id])?
            }
            Some((id, _)) if id > self.taken => self.execute(
                "UPDATE state SET expires = ?, value = ? WHERE id = ?",
                params![expires, value, id],
            )?,
            _ => {
                self.last_id += 1;
                self.execute(
                    "REPLACE INTO state VALUES (?, ?, ?, ?)",
                    params![self.last_id, key, expires, value],
                )?
            }
        }
        if is_retained {
            self.retained = self.retained + usize::from(value.is_some()) - usize::from(had_value);
        }
        Ok(key.len() + value.map_or(0, <[u8]>::len))
    }
}
