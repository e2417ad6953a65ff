//! Rule 4: bounds the number of stopped groups that keep their offsets for longer than `offsets.retention.minutes`.

use std::{collections::BTreeSet, sync::Arc};

/// The most such groups of one broker.
const GROUPS_MAX: usize = 1000;
/// A group counts as having run for a day if its beginning is unknown.
const UNKNOWN_LIFETIME_MS: i64 = ottla_health::consumers::DAY_MS;

/// The groups that have run for the longest time.
#[derive(Default)]
pub(crate) struct StoppedGroups(BTreeSet<(i64, Arc<str>)>);

impl StoppedGroups {
    /// Adds a group that has run for this long. Returns the group that must go, if there are too many.
    pub(crate) fn add(&mut self, group: Arc<str>, lifetime_ms: Option<i64>) -> Option<Arc<str>> {
        self.0.insert((lifetime_ms.unwrap_or(UNKNOWN_LIFETIME_MS), group));
        if self.0.len() > GROUPS_MAX { self.0.pop_first().map(|(_, group)| group) } else { None }
    }
}
