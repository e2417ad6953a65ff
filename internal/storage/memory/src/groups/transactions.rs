//! Transactional ids in memory. Their pending offsets lie with the groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    mem,
    sync::Arc,
};

use async_trait::async_trait;
use ottla_records::Outcome;
use ottla_storage::{
    BoxFuture, OffsetKey, StateStoreError, TransactionChange, TransactionRow, TransactionStore,
};

use super::{Group, MemoryGroups};

/// The row and the partitions of each id.
pub(super) type Transactions = BTreeMap<Arc<str>, (TransactionRow, BTreeSet<OffsetKey>)>;

#[async_trait]
impl TransactionStore for MemoryGroups {
    async fn load_transactions(
        &self,
        first: &str,
        max: usize,
    ) -> Result<Vec<TransactionRow>, StateStoreError> {
        self.read(|_| {
            self.transactions
                .lock()
                .range(Arc::from(first)..)
                .take(max)
                .map(|(_, (row, _))| row.clone())
                .collect()
        })
    }

    async fn transaction_partitions(&self, id: &str) -> Result<Vec<OffsetKey>, StateStoreError> {
        self.read(|_| {
            self.transactions.lock().get(id).into_iter().flat_map(|(_, keys)| keys).copied().collect()
        })
    }

    fn change_transaction(
        &self,
        TransactionChange { row, partitions, offsets }: TransactionChange,
    ) -> BoxFuture<Result<(), StateStoreError>> {
        Box::pin(ready(self.change(|groups| {
            let mut transactions = self.transactions.lock();
            let mut keys = transactions.remove(&row.id).map(|(_, keys)| keys).unwrap_or_default();
            keys.extend(partitions);
            if let Some((group, offsets)) = offsets {
                groups
                    .0
                    .entry(group)
                    .or_default()
                    .pending
                    .extend(offsets.into_iter().map(|offset| (row.id.clone(), offset)));
            }
            if let Some(outcome) = row.outcome {
                keys.clear();
                groups.0.values_mut().for_each(|group| end(group, &row.id, outcome));
            }
            groups.0.retain(|_, group| !group.is_empty());
            transactions.insert(row.id.clone(), (row, keys));
            Ok(())
        })))
    }

    async fn delete_transaction(&self, id: &str) -> Result<(), StateStoreError> {
        self.change(|_| {
            self.transactions.lock().remove(id);
            Ok(())
        })
    }

    async fn pending_offsets(&self, group: &str) -> Result<Vec<OffsetKey>, StateStoreError> {
        self.read(|groups| {
            let pending = groups.0.get(group).into_iter().flat_map(|group| &group.pending);
            Vec::from_iter(BTreeSet::from_iter(pending.map(|(_, row)| row.key)))
        })
    }

    async fn pending_groups(&self) -> Result<Vec<(String, String)>, StateStoreError> {
        self.read(|groups| {
            let pending = groups.0.iter().flat_map(|(name, group)| {
                group.pending.iter().map(move |(id, _)| (name.to_string(), id.to_string()))
            });
            Vec::from_iter(BTreeSet::from_iter(pending))
        })
    }
}

/// Commits or drops the offsets that a transaction has sent for the group.
fn end(group: &mut Group, id: &str, outcome: Outcome) {
    for (sender, row) in mem::take(&mut group.pending) {
        if *sender != *id {
            group.pending.push((sender, row));
        } else if outcome == Outcome::Commit {
            group.pending.retain(|(_, earlier)| earlier.key != row.key);
            group.offsets.insert(row.key, row);
        }
    }
}
