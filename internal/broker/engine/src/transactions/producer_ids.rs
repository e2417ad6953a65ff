//! Gives out producer ids.

use ottla_records::{ProducerId, TimestampMs};
use ottla_storage::{StateStoreError, clock_numbers::lowest_producer_id};

use super::Transactions;

/// How many producer ids are reserved at a time.
const PRODUCER_ID_BLOCK: u32 = 1000;
/// If the stored producer ids are ahead of the clock by more than this many milliseconds, the clock was set back.
const CLOCK_BEHIND_MS: i64 = 60_000;

impl Transactions {
    /// A new producer id, unique forever. Even a restored copy does not give it out again.
    pub async fn next_producer_id(&self) -> Result<ProducerId, StateStoreError> {
        let mut ids = self.producer_ids.lock().await;
        if ids.1 == 0 {
            let store = self.env.storage.topics();
            let now = self.env.time.now_for_numbers().max(self.env.started_at);
            let mut block = store.reserve_producer_ids(PRODUCER_ID_BLOCK, lowest_producer_id(now)).await?;
            // Without a clock to rely on, a random leap makes it unlikely that a copy meets the ids of its original.
            if ids.0 == 0
                && block.first > lowest_producer_id(TimestampMs(now.0.saturating_add(CLOCK_BEHIND_MS)))
            {
                let leap = i64::from(self.env.random.next_u64() as u32);
                block = store
                    .reserve_producer_ids(PRODUCER_ID_BLOCK, ProducerId(block.first.0.saturating_add(leap)))
                    .await?;
            }
            *ids = (block.first.0, block.count);
        }
        let id = ids.0;
        *ids = (id + 1, ids.1 - 1);
        Ok(ProducerId(id))
    }

    /// Whether a producer id was given out before this start. After a restore from a backup, its next epochs may already be used.
    pub(super) fn is_inherited(&self, id: ProducerId) -> bool {
        id < lowest_producer_id(self.env.started_at)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_storage::{ManualClock, SeededRandom};
    use ottla_storage_memory::{MemoryOptions, MemoryStorage};

    use super::*;
    use crate::{Broker, settings::BrokerSettings};

    #[tokio::test]
    async fn producer_ids_continue_across_blocks() {
        let storage = MemoryStorage::new(MemoryOptions::default());
        let clock = Arc::new(ManualClock::default());
        let random = Arc::new(SeededRandom::new(1));
        let broker =
            Broker::start(Arc::new(storage), BrokerSettings::default(), clock, random).await.unwrap();
        for expected in 0..i64::from(PRODUCER_ID_BLOCK) + 5 {
            assert_eq!(broker.transactions().next_producer_id().await.unwrap(), ProducerId(expected));
        }
    }
}
