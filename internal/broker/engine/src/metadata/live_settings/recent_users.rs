//! A note with the users who were last disconnected, or last removed. Its count tells a reader which names are new.

use serde::{Deserialize, Serialize};

/// The note keeps this many names.
const USERS_MAX: usize = 100;

#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct RecentUsers {
    /// How many names were ever added.
    pub(crate) count: usize,
    /// The latest names, the newest last.
    users: Vec<String>,
}

impl RecentUsers {
    /// The users whose connections the brokers of a cluster must close. A note also reaches a broker that was frozen or cut off.
    pub(crate) const DISCONNECTED: &str = "disconnected.users";

    pub(crate) fn read(note: Option<&str>) -> Self {
        note.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    pub(crate) fn add(&mut self, user: &str) {
        self.count += 1;
        self.users.push(user.into());
        self.users.drain(..self.users.len().saturating_sub(USERS_MAX));
    }

    /// The names that were added after the first `seen`. `None` if the list no longer has them all.
    pub(crate) fn since(&self, seen: usize) -> Option<&[String]> {
        Some(&self.users[self.users.len().checked_sub(self.count.saturating_sub(seen))?..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_learns_the_names_that_it_has_missed_or_that_they_are_gone() {
        let mut list = RecentUsers::default();
        (1..=102).for_each(|number| list.add(&number.to_string()));
        assert_eq!(list.since(100).unwrap(), ["101", "102"]);
        assert_eq!(
            [1, 2, 102, 103].map(|seen| list.since(seen).map(<[_]>::len)),
            [None, Some(100), Some(0), Some(0)]
        );
    }
}
