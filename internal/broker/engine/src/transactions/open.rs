//! The open transactions of partitions, and the ids that they belong to. A transaction without an id hangs: no coordinator
//! will ever end it.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use ottla_coordinator::{assignor::TopicPartition, transaction::Transaction};
use ottla_records::ProducerId;
use ottla_storage::OpenTransaction;

use super::{TransactionError, Transactions, partition_of, rows::Pages};
use crate::{Topic, Topics};

/// Transactional ids, by their producers.
type Owners = HashMap<ProducerId, Arc<str>>;

/// A transaction that holds back the readers of a partition.
pub struct OpenInPartition {
    pub topic: Arc<Topic>,
    pub partition: usize,
    pub transaction: OpenTransaction,
    /// Its transactional id. `None` if it hangs.
    pub id: Option<Arc<str>>,
}

impl Topics {
    /// The partitions in which a transaction has not ended yet, sorted. Tools take an open transaction for hanging if its
    /// partition is not listed. So the list includes views.
    pub fn in_transaction(&self, transaction: &Transaction) -> Vec<TopicPartition> {
        let in_view = |it: TopicPartition| Some(partition_of(self.view_of(self.with_id(it.topic)?)?, 0));
        let mut partitions =
            Vec::from_iter(transaction.partitions().chain(transaction.partitions().filter_map(in_view)));
        partitions.sort();
        partitions.dedup();
        partitions
    }
}

impl Transactions {
    /// The open transactions in the partitions of these topics that this broker leads.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn open_transactions(
        &self,
        topics: &[Arc<Topic>],
    ) -> Result<Vec<OpenInPartition>, TransactionError> {
        let mut found = Vec::new();
        for topic in topics {
            for (partition, log) in
                topic.partitions.iter().enumerate().filter(|(_, log)| self.env.ownership.leads(log))
            {
                let open =
                    |transaction| OpenInPartition { topic: topic.clone(), partition, transaction, id: None };
                found.extend(log.open_transactions().into_iter().map(open));
            }
        }
        let mut producers: HashSet<_> = found.iter().map(|it| it.transaction.producer.id).collect();
        let mut owners = self.owners_in_memory(&producers).await;
        producers.retain(|producer| !owners.contains_key(producer));
        owners.extend(self.owners_in_cluster(&producers).await?);
        found.retain_mut(|it| {
            it.id = owners.get(&it.transaction.producer.id).cloned();
            // A transaction that has ended meanwhile would seem to hang.
            it.id.is_some() || it.topic.partitions[it.partition].open_transactions().contains(&it.transaction)
        });
        Ok(found)
    }

    /// The partition and the first offset of each hanging transaction of a topic, in the partitions that this broker leads.
    pub(crate) async fn hanging_in(&self, topic: &str) -> Result<Vec<(usize, i64)>, TransactionError> {
        let topic = self.catalog.topics().named(topic).cloned();
        let hanging =
            self.open_transactions(topic.as_slice()).await?.into_iter().filter(|it| it.id.is_none());
        Ok(hanging.map(|it| (it.partition, it.transaction.first.0)).collect())
    }

    /// Each group with each transactional id whose open transaction has offsets of it, sorted.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn pending_groups(&self) -> Result<Vec<(String, String)>, TransactionError> {
        Ok(self.env.storage.groups().pending_groups().await?)
    }

    /// The ids in memory that have one of these producers. They include all unfinished transactions of this coordinator.
    pub(super) async fn owners_in_memory(&self, producers: &HashSet<ProducerId>) -> Owners {
        let owned = |it: &Transaction| -> HashSet<ProducerId> {
            let of_markers = it.markers().iter().map(|(_, marker)| marker.producer.id);
            of_markers.chain([it.record().producer.id]).filter(|id| producers.contains(id)).collect()
        };
        let owns = |it: &Transaction| !owned(it).is_empty();
        let mut owners = Owners::new();
        if producers.is_empty() {
            return owners;
        }
        for id in self.ids(|slot| slot.is_none_or(|slot| slot.transaction.as_ref().is_some_and(owns))) {
            let found = self.inspect(&id, owned).await.unwrap_or_default();
            owners.extend(found.into_iter().map(|producer| (producer, id.clone())));
            if owners.len() == producers.len() {
                break;
            }
        }
        owners
    }

    /// The stored ids that have or had one of these producers, whichever broker coordinates them. A single broker finds none.
    pub(super) async fn owners_in_cluster(
        &self,
        producers: &HashSet<ProducerId>,
    ) -> Result<Owners, TransactionError> {
        let mut owners = Owners::new();
        let mut pages = Pages::default();
        while !self.env.ownership.owns_all_shards() && owners.len() < producers.len() {
            let Some(page) = pages.next(self.env.storage.groups()).await? else { break };
            for (id, record) in page {
                let known = record.previous.map(|it| it.producer.id).into_iter().chain([record.producer.id]);
                owners.extend(known.filter(|it| producers.contains(it)).map(|it| (it, id.clone())));
            }
        }
        Ok(owners)
    }
}
