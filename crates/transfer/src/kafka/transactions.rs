//! The decisions in `__transaction_state`: `TransactionLogValue`, versions 0 and 1.

use std::collections::BTreeMap;

use ottla_records::{ProducerId, Record};

use super::fields::Fields;

/// The name of the topic.
pub(crate) const TOPIC: &str = "__transaction_state";
/// The state in which the producer has been told of the commit, but markers may be missing.
const PREPARE_COMMIT: i8 = 2;

/// The producers whose commits Kafka would complete at its next start, by transactional id.
#[derive(Default)]
pub(crate) struct Committing(BTreeMap<String, ProducerId>);

impl Committing {
    /// Applies the next record. `None` if it is invalid.
    pub(crate) fn apply(&mut self, record: &Record<'_>) -> Option<()> {
        let mut key = Fields(record.key?);
        if key.i16()? != 0 {
            return Some(());
        }
        let id = key.string()?;
        self.0.remove(&id);
        let Some(mut value) = record.value.map(Fields) else { return Some(()) };
        let (0 | 1, producer, _epoch, _timeout) = (value.i16()?, value.i64()?, value.i16()?, value.i32()?)
        else {
            return None;
        };
        if value.i8()? == PREPARE_COMMIT {
            self.0.insert(id, ProducerId(producer));
        }
        Some(())
    }

    pub(crate) fn contains(&self, producer: ProducerId) -> bool {
        self.0.values().any(|it| *it == producer)
    }
}
