//! Log lines about events that clients could repeat endlessly. Each kind is logged at most once a minute.
//!
//! A healthy broker has these events too. Faults belong in the table of conditions instead: see [`failures`](crate::services::failures).

use std::{
    collections::HashMap,
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use ottla_storage::Clock;
use parking_lot::Mutex;

use crate::settings::{Scope, Setting, SettingChanges, TopicSettings};

/// The minimum time between two lines of the same kind.
const INTERVAL: Duration = Duration::from_secs(60);

/// Lines that name a client are divided into this many groups, so that one noisy client seldom hides another.
const CLIENT_GROUPS: u64 = 8;

/// The maximum length of a client's text in the log, in bytes.
const QUOTED_MAX: usize = 1000;

/// Escapes and shortens a text that a client has chosen, so that it can neither forge lines nor fill the log.
pub fn quoted(thing: &dyn fmt::Debug) -> String {
    let mut text = format!("{thing:?}");
    if text.len() > QUOTED_MAX {
        text.truncate(text.floor_char_boundary(QUOTED_MAX));
        text.push('…');
    }
    text
}

/// When each kind was last logged. The kinds are constants, so clients cannot create new ones.
pub struct Notices {
    clock: Arc<dyn Clock>,
    logged: Mutex<HashMap<(&'static str, u64), Logged>>,
}

/// The state of one kind of line.
#[derive(Clone, Copy, Debug)]
struct Logged {
    last: Duration,
    suppressed: u64,
}

impl Notices {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, logged: Mutex::default() }
    }

    /// Logs which settings of a new topic have no effect yet.
    pub fn without_effect(&self, topic: &str, settings: &TopicSettings) {
        for (setting, value) in settings.without_effect() {
            if let Some(suppressed) = self.due(setting.name) {
                let Setting { name, doc, .. } = setting;
                // No condition: frameworks give such settings by themselves, and the topic works.
                tracing::warn!(topic, suppressed, "{name}={value} has no effect yet: {doc}");
            }
        }
    }

    /// Logs which of the settings that a client has given to a broker or a group have no effect.
    pub(crate) fn set_without_effect(&self, scope: Scope, changes: &SettingChanges) {
        for Setting { name, doc, .. } in changes.without_effect(scope) {
            if let Some(suppressed) = self.due(name) {
                // No condition: settings that promise a protection are refused instead.
                tracing::warn!(suppressed, "a client has set {name}, which has no effect: {doc}");
            }
        }
    }

    /// Logs a failure that needs no operator.
    pub fn failed(&self, what: &'static str, error: &dyn fmt::Display) {
        if let Some(suppressed) = self.due(what) {
            // No condition: the failure has not lasted yet, or the caller gives the reason.
            tracing::warn!(suppressed, "{what} failed: {error}");
        }
    }

    /// Logs why a client's connection was closed. The client will probably reconnect at once.
    pub fn closed(&self, kind: &'static str, peer: SocketAddr, why: &dyn fmt::Display) {
        match self.due(kind) {
            // No condition: port scanners and probing clients cause this. Refused records and logins have their own.
            Some(suppressed) => tracing::warn!(%peer, suppressed, "connection closed: {why}"),
            None => tracing::debug!(%peer, "connection closed: {why}"),
        }
    }

    /// Logs what happened to a client with a name.
    pub fn of_client(&self, kind: &'static str, client: &str, peer: SocketAddr, what: &dyn fmt::Display) {
        let mut hasher = DefaultHasher::new();
        client.hash(&mut hasher);
        match self.due_in_group((kind, hasher.finish() % CLIENT_GROUPS)) {
            // No condition: reconnects and denied subscriptions are ordinary. Refused records raise one for their topic.
            Some(suppressed) => tracing::warn!(%peer, client = ?client, suppressed, "{what}"),
            None => tracing::debug!(%peer, client = ?client, "{what}"),
        }
    }

    /// Logs that a new topic has fewer replicas than its client requested.
    pub fn fewer_replicas(&self, topic: &str, wanted: i16) {
        if let Some(suppressed) = self.due("fewer replicas") {
            // No condition: many tools ask for three replicas by default, and the topic works.
            tracing::warn!(
                topic,
                suppressed,
                "replication factor {wanted} reduced to 1, the number of brokers"
            );
        }
    }

    /// Whether a line of this kind may be logged now. Returns the number of lines suppressed before it.
    pub(crate) fn due(&self, kind: &'static str) -> Option<u64> {
        self.due_in_group((kind, 0))
    }

    fn due_in_group(&self, kind: (&'static str, u64)) -> Option<u64> {
        let now = self.clock.monotonic();
        let mut logged = self.logged.lock();
        match logged.get_mut(&kind) {
            Some(logged) if now.saturating_sub(logged.last) < INTERVAL => {
                logged.suppressed += 1;
                None
            }
            before => {
                let suppressed = before.map_or(0, |logged| logged.suppressed);
                logged.insert(kind, Logged { last: now, suppressed: 0 });
                Some(suppressed)
            }
        }
    }
}

impl fmt::Debug for Notices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Notices").field("logged", &*self.logged.lock()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::ManualClock;

    use super::*;

    #[test]
    fn names_cannot_forge_lines_and_are_cut() {
        assert_eq!(quoted(&"a\nb\"\u{1b}[0m"), r#""a\nb\"\u{1b}[0m""#);
        let long = quoted(&"ä".repeat(1000));
        assert_eq!(long.len(), 999 + "…".len());
    }

    #[test]
    fn each_kind_is_logged_once_a_minute() {
        let clock = Arc::new(ManualClock::at(0));
        let notices = Notices::new(clock.clone());
        assert_eq!(notices.due("one"), Some(0));
        assert_eq!(notices.due("other"), Some(0), "each kind has its own limit");
        clock.advance(INTERVAL - Duration::from_millis(1));
        assert_eq!((notices.due("one"), notices.due("one")), (None, None));
        clock.advance(Duration::from_millis(1));
        assert_eq!(notices.due("one"), Some(2));
        assert_eq!(notices.due("one"), None);
        clock.advance(INTERVAL);
        assert_eq!(notices.due("one"), Some(1), "suppressed lines are reported only once");
    }
}
