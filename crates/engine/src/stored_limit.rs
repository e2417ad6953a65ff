//! The limit for state that administrators store, and that every start loads into memory.
//!
//! Only growth is refused. So a broker starts with a smaller budget too, and clients can then remove the excess.

use ottla_storage::Storage;

use crate::{broker::Broker, settings::TopicSettings};

/// How many bytes an entry counts in addition to its texts.
pub(crate) const ENTRY_BYTES: usize = 256;

impl<S: Storage> Broker<S> {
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
        let more = new.throttled_bytes().saturating_sub(old.throttled_bytes());
        if more == 0 {
            return Ok(());
        }
        let before = self.topics().all().map(|topic| topic.given.throttled_bytes()).sum();
        self.check_growth("lists of throttled replicas", before, before + more)
    }
}
