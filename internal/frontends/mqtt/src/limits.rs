//! The limits for the number of sessions and of retained messages. Without a setting, only the disk limits them.

use ottla_engine::settings::Value;

use crate::server::Server;

const SESSIONS: &str = "mqtt.max.sessions";
const RETAINED: &str = "mqtt.max.retained.messages";
/// A start warns of a missing limit from this number on.
const MANY: usize = 100_000;

impl Server {
    /// Checks that a client may have a persistent session. The error is the reason against it.
    pub(crate) fn check_new_session(&self, key: &str) -> Result<(), String> {
        let hub = self.hub.borrow();
        let is_reached = |most: &usize| hub.clients() >= *most && hub.sessions.find(key).is_none();
        let Some(most) = self.limit(SESSIONS).filter(is_reached) else { return Ok(()) };
        let why = format!("the limit of {most} sessions is reached ({SESSIONS})");
        self.broker().failures().refused_request("beginning an MQTT session", &why);
        Err(why)
    }

    pub(crate) fn retained_max(&self) -> usize {
        self.limit(RETAINED).unwrap_or(usize::MAX)
    }

    pub(crate) fn report_unretained(&self, topic: &str) {
        let most = self.retained_max();
        let topic = &topic[..topic.floor_char_boundary(200)];
        let why =
            format_args!("the limit of {most} is reached ({RETAINED}), so {topic:?} has no retained message");
        self.broker().failures().refused_request("retaining an MQTT message", &why);
    }

    pub(crate) fn warn_of_missing_limits(&self) {
        for (name, what, count) in [
            (SESSIONS, "sessions", self.hub.borrow().clients()),
            (RETAINED, "retained messages", self.index.summary().retained),
        ] {
            if count >= MANY && self.limit(name).is_none() {
                // No condition: nothing fails, and a large fleet has so many.
                tracing::warn!("MQTT has {count} {what}, and only the disk limits their number; set {name}");
            }
        }
    }

    fn limit(&self, name: &str) -> Option<usize> {
        match self.broker().settings().given(name) {
            Some(Value::Number(most)) => usize::try_from(*most).ok(),
            _ => None,
        }
    }
}
