//! The limit for state that administrators store, and that every start loads into memory.
//!
//! Only growth is refused. So a broker starts with a smaller budget too, and clients can then remove the excess.

use crate::{broker::Broker, settings::TopicSettings};

/// How many bytes an entry counts in addition to its texts.
pub(crate) const ENTRY_BYTES: usize = 256;

impl Broker {
    /// Checks that a kind of stored state may change its size from `before` to `after` bytes. The error is a message.
    pub(crate) fn check_growth(&self, kind: &str, before: usize, after: usize) -> Result<(), String> {
        let most = self.settings().memory_shares().stored;
        if after > before && after > most {
            return Err(format!(
                "all {kind} may take at most {most} bytes: remove some, or raise memory.budget"
            ));
        }
        Ok(())
    }

    /// The same for a topic whose settings change.
    pub(crate) fn check_topic_growth(&self, old: &TopicSettings, new: &TopicSettings) -> Result<(), String> {
        self.check_throttled_growth(0, new.throttled_bytes().saturating_sub(old.throttled_bytes()))?;
        self.check_settings_memory(old, new)
    }

    /// The same for `more` bytes of throttled replicas, after `pending` bytes that are not published yet.
    pub(crate) fn check_throttled_growth(&self, pending: usize, more: usize) -> Result<(), String> {
        let before = self.topics().throttled_bytes() + pending;
        self.check_growth("lists of throttled replicas", before, before + more)
    }
}
