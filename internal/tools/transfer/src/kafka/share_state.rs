//! The keys in `__share_group_state`: `ShareSnapshotKey` and `ShareUpdateKey`, which have the same fields.

use std::collections::BTreeSet;

use ottla_records::{Record, TopicId};

use super::fields::Fields;

/// Each share group with a topic and a partition in which it has a state.
#[derive(Default)]
pub(crate) struct SharePartitions(pub(crate) BTreeSet<(String, TopicId, i32)>);

impl SharePartitions {
    /// Applies the next record. `None` if it is invalid.
    pub(crate) fn apply(&mut self, record: &Record<'_>) -> Option<()> {
        let mut key = Fields(record.key?);
        if !matches!(key.i16()?, 0 | 1) {
            return Some(());
        }
        let key = (key.string()?, TopicId(key.array()?), key.i32()?);
        if record.value.is_some() {
            self.0.insert(key);
        } else {
            self.0.remove(&key);
        }
        Some(())
    }
}
