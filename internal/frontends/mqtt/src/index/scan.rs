//! Finds the retained messages for a filter, in the order of their topics.
//!
//! The scan skips the names that cannot match. So its cost grows with the levels that the wildcards stand for, and not with
//! the number of all topics.

use ottla_mqtt_protocol::names;
use rusqlite::Result;

use super::Database;
use crate::{
    format::{self, RETAINED},
    record::Message,
};

/// A scan steps over this many names before it seeks. A seek costs about as much.
const STEPS_BEFORE_SEEK: usize = 4;

/// Stands for a filter that matches all names, also those that begin with `$`. No client can send it.
pub(crate) const ALL_TOPICS: &str = "";

/// The space that remains in a page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanLimits {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
    /// How many names it may look at.
    names: usize,
}

/// Some retained messages.
#[derive(Debug, Default)]
pub(crate) struct ScanPage {
    pub(crate) messages: Vec<Message>,
    /// The first name of the next page. `None` at the end.
    pub(crate) next: Option<String>,
}

impl ScanLimits {
    pub(crate) fn new(messages: usize) -> Self {
        Self { messages, bytes: 256 << 10, names: 4000 }
    }

    fn are_reached(&self) -> bool {
        self.messages == 0 || self.bytes == 0 || self.names == 0
    }
}

impl Database {
    /// One page for each filter, until they make a refill together. The first filter continues at `from`.
    pub(crate) fn scan_all(&self, filters: &[String], mut from: Option<String>) -> Result<Vec<ScanPage>> {
        let mut limits = ScanLimits::new(128);
        let mut pages = Vec::new();
        for filter in filters {
            pages.push(self.scan(filter, from.take(), &mut limits)?);
            if limits.are_reached() {
                break;
            }
        }
        Ok(pages)
    }

    /// The messages from a name on. The page has a next one only if a limit is reached.
    pub(crate) fn scan(
        &self,
        filter: &str,
        from: Option<String>,
        limits: &mut ScanLimits,
    ) -> Result<ScanPage> {
        let prefix = names::prefix(filter);
        let mut page = ScanPage::default();
        let mut from = from.filter(|from| **from > *prefix).unwrap_or_else(|| prefix.into());
        let mut keys = self.sql.prepare_cached("SELECT key, id FROM state WHERE key >= ? ORDER BY key")?;
        let mut values = self.sql.prepare_cached("SELECT value FROM state WHERE id = ?")?;
        'seeks: loop {
            let mut rows = keys.query([[RETAINED, &from].concat()])?;
            let mut steps = 0;
            while let Some(row) = rows.next()? {
                let name = row.get_ref(0)?.as_str()?.strip_prefix(RETAINED);
                let Some(name) = name.filter(|name| name.starts_with(prefix)) else { break };
                if limits.are_reached() {
                    page.next = Some(name.max(&from).into());
                    break;
                }
                limits.names -= 1;
                if *name < *from {
                    steps += 1;
                    if steps == STEPS_BEFORE_SEEK {
                        continue 'seeks;
                    }
                } else if filter == ALL_TOPICS || names::matches(filter, name) {
                    let message = values.query_row([row.get::<_, i64>(1)?], |row| {
                        Ok(row
                            .get_ref(0)?
                            .as_blob_or_null()?
                            .and_then(|value| format::decode_indexed(name, value)))
                    })?;
                    limits.messages -= usize::from(message.is_some());
                    limits.bytes = limits
                        .bytes
                        .saturating_sub(message.as_ref().map_or(0, |it| name.len() + it.body.len()));
                    page.messages.extend(message);
                } else if let Some(candidate) = next_candidate(filter, name) {
                    from = candidate;
                    steps = 0;
                } else {
                    break;
                }
            }
            return Ok(page);
        }
    }
}

/// For a name that does not match: a greater one, such that none between them matches. `None` if no greater name matches.
fn next_candidate(filter: &str, name: &str) -> Option<String> {
    // Wildcards do not match a `$` at the start, and `%` is the character after it.
    if name.starts_with('$') && filter.starts_with(['+', '#']) {
        return Some("%".into());
    }
    let mut wanted = filter.split('/');
    let mut parent_len = 0;
    for level in name.split('/') {
        let parent = &name[..parent_len];
        // `0` is the character after `/`.
        let after_parent = || parent.strip_suffix('/').map(|rest| format!("{rest}0"));
        match wanted.next() {
            Some(wanted) if wanted == "+" || wanted == level => parent_len += level.len() + 1,
            Some(wanted) => {
                let candidates = [format!("{parent}{wanted}"), format!("{parent}{wanted}/")];
                return candidates.into_iter().find(|candidate| **candidate > *name).or_else(after_parent);
            }
            None => return after_parent(),
        }
    }
    // The name has too few levels. A blank is the first character that names can have.
    Some(format!("{name} "))
}

#[cfg(test)]
mod tests {
    use ottla_mqtt_protocol::QoS;

    use super::*;
    use crate::record::Location;

    fn database(topics: &[String]) -> Database {
        let dir = tempfile::tempdir().unwrap();
        let mut db = Database::create(&dir.path().join("index")).unwrap();
        for topic in topics {
            let value =
                format::encode_indexed(&Message::retained(Location::NONE, topic, QoS::AtMostOnce, b"x"));
            db.put_all([(&[RETAINED, topic].concat(), &Some(value))]).unwrap();
        }
        db.finish_loading().unwrap();
        db
    }

    fn all(levels: &[&str]) -> Vec<String> {
        let longer = |texts: &[String]| {
            Vec::from_iter(texts.iter().flat_map(|text| levels.iter().map(move |it| format!("{text}/{it}"))))
        };
        let one = Vec::from_iter(levels.iter().map(|level| level.to_string()));
        [longer(&longer(&one)), longer(&one), one].concat()
    }

    #[test]
    fn pages_find_what_a_search_through_all_topics_finds() {
        let mut topics = all(&["", "a", "a-", "a0", "$a", "b", "é"]);
        topics.retain(|topic| names::is_name(topic));
        topics.sort();
        let db = database(&topics);
        for filter in all(&["", "a", "a-", "$a", "+", "#"]).into_iter().filter(|it| names::is_filter(it)) {
            let mut found = Vec::new();
            let mut from = None;
            loop {
                let page =
                    db.scan(&filter, from, &mut ScanLimits { names: 9, ..ScanLimits::new(5) }).unwrap();
                found.extend(page.messages.into_iter().map(|message| message.topic.into_string()));
                from = page.next;
                if from.is_none() {
                    break;
                }
            }
            assert!(
                found.iter().eq(topics.iter().filter(|topic| names::matches(&filter, topic))),
                "{filter}: {found:?}"
            );
        }
    }

    #[test]
    fn a_leading_wildcard_does_not_look_at_every_topic() {
        let db = database(&Vec::from_iter((0..5000).map(|number| format!("{}/{number}/state", number % 3))));
        let mut limits = ScanLimits { names: 100, ..ScanLimits::new(5) };
        let page = db.scan("+/4000/#", None, &mut limits).unwrap();
        assert_eq!((page.messages.len(), page.next), (1, None));
    }
}
