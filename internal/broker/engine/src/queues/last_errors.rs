//! Remembers the last error that a worker has reported for each queue and topic.
//!
//! A queue that pauses its retries writes no dead letters, so nothing else tells why its jobs fail. The errors are only in memory, and
//! outlast the sessions of their workers.

use std::{collections::VecDeque, sync::Arc};

use ottla_operator::LastError;
use ottla_records::TopicId;
use ottla_storage::ShareKey;
use parking_lot::Mutex;

/// Above this, the oldest errors are forgotten.
const BYTES_MAX: usize = 128 << 10;
/// About the memory of an entry without the id of its group, if its error has the greatest length.
const ENTRY_BYTES: usize = 384;

/// The newest entry is the last.
#[derive(Default)]
pub(super) struct LastErrors(Mutex<VecDeque<Entry>>);

struct Entry {
    group: Arc<str>,
    topic: TopicId,
    error: LastError,
}

impl LastErrors {
    pub(super) fn set(&self, key: &ShareKey, error: LastError) {
        let mut entries = self.0.lock();
        let earlier = entries.iter().rposition(|it| it.is_for(key)).and_then(|at| entries.remove(at));
        entries.push_back(Entry { group: key.group.clone(), topic: key.partition.topic, error });
        if earlier.is_none() {
            let mut bytes: usize = entries.iter().map(Entry::bytes).sum();
            while bytes > BYTES_MAX
                && let Some(oldest) = entries.pop_front()
            {
                bytes -= oldest.bytes();
            }
        }
    }

    pub(super) fn get(&self, key: &ShareKey) -> Option<LastError> {
        self.0.lock().iter().rfind(|it| it.is_for(key)).map(|it| it.error.clone())
    }
}

impl Entry {
    fn is_for(&self, key: &ShareKey) -> bool {
        self.topic == key.partition.topic && self.group == key.group
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.group.len()
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::PartitionIndex;
    use ottla_storage::OffsetKey;

    use super::*;

    #[test]
    fn the_queue_that_has_not_failed_for_longest_is_forgotten_first() {
        let errors = LastErrors::default();
        let partition = OffsetKey { topic: TopicId([1; 16]), partition: PartitionIndex(0) };
        let key = |name: &str| ShareKey { group: name.repeat(32_000).into(), partition };
        for (time, name) in (0..).zip(["a", "b", "c", "a", "d", "e"]) {
            errors.set(&key(name), LastError { time, error: "exit code 1".into() });
        }
        let times = ["a", "b", "c", "d", "e"].map(|name| errors.get(&key(name)).map(|it| it.time));
        assert_eq!(times, [Some(3), None, Some(2), Some(4), Some(5)]);
    }
}
