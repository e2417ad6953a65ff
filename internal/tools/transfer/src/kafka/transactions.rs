//! The transactional ids in `__transaction_state`: `TransactionLogValue`, versions 0 and 1.

use std::collections::BTreeMap;

use ottla_engine::coordinator::transaction::Imported;
use ottla_records::{Outcome, ProducerId, ProducerInstance, Record};

use super::fields::Fields;

/// The name of the topic.
pub(crate) const TOPIC: &str = "__transaction_state";
const EMPTY: i8 = 0;
/// The state in which the producer has been told of the commit, but markers may be missing.
const PREPARE_COMMIT: i8 = 2;
const COMPLETE_COMMIT: i8 = 4;
const DEAD: i8 = 6;

#[derive(Default)]
pub struct TransactionalIds {
    /// Their states after the import, which aborts open transactions.
    pub all: BTreeMap<String, Imported>,
    /// The producers whose commits Kafka would complete at its next start.
    committing: BTreeMap<String, ProducerId>,
}

impl TransactionalIds {
    /// Applies the next record. `None` if it is invalid.
    pub fn apply(&mut self, record: &Record<'_>) -> Option<()> {
        let mut key = Fields(record.key?);
        if key.i16()? != 0 {
            return Some(());
        }
        let id = key.string()?;
        self.all.remove(&id);
        self.committing.remove(&id);
        let Some(mut value) = record.value.map(Fields) else { return Some(()) };
        let (0 | 1, producer, epoch, timeout_ms, state) =
            (value.i16()?, value.i64()?, value.i16()?, value.i32()?, value.i8()?)
        else {
            return None;
        };
        if state == PREPARE_COMMIT {
            self.committing.insert(id.clone(), ProducerId(producer));
        }
        let outcome = match state {
            EMPTY => None,
            PREPARE_COMMIT | COMPLETE_COMMIT => Some(Outcome::Commit),
            _ => Some(Outcome::Abort),
        };
        if state != DEAD && producer >= 0 && !id.is_empty() {
            self.all.insert(
                id,
                Imported { producer: ProducerInstance::new(producer, epoch), timeout_ms, outcome },
            );
        }
        Some(())
    }

    pub(crate) fn is_committing(&self, producer: ProducerId) -> bool {
        self.committing.values().any(|it| *it == producer)
    }
}
