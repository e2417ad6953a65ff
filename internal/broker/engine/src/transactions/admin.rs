//! Lets operators list and describe transactions, and end those that hang.

use std::{collections::HashSet, ops::ControlFlow, sync::Arc};

use futures_util::future::join_all;
use ottla_coordinator::transaction::{Record, Refusal, State, Transaction};
use ottla_health::catalogue::TRANSACTION_HANGING;
use ottla_records::{Marker, Outcome};
use ottla_storage::{AppendError, Log, conditions::Case};
use tokio::task::spawn_blocking;

use super::{
    TransactionError, Transactions, now,
    rows::{self, Pages},
};
use crate::{Ownership, Topic, groups::compile_for};

/// A transactional id in a list.
#[derive(Clone, Debug)]
pub struct TransactionOverview {
    pub id: Arc<str>,
    /// Its producer and its latest transaction.
    pub record: Record,
    pub state: State,
}

impl Transactions {
    /// The state of an id, if it is known.
    ///
    /// # Errors
    /// If the id is empty, or the store fails.
    pub async fn describe_transaction(&self, id: &str) -> Result<Option<Transaction>, TransactionError> {
        if id.is_empty() {
            return Err(TransactionError::EmptyId);
        }
        if !self.env.ownership.coordinates(id) {
            return Err(TransactionError::Moved);
        }
        if let Some(transaction) = self.inspect(id, Transaction::clone).await {
            return Ok(Some(transaction));
        }
        Ok(rows::restore(self.env.storage.groups(), id, now(&*self.env.clock)).await?)
    }

    /// Calls `each` with this broker's ids in order, until it breaks. A regular expression selects the ids that it matches whole.
    ///
    /// # Errors
    /// If the expression is invalid, or the store fails.
    pub async fn list_transactions(
        &self,
        pattern: Option<String>,
        each: impl FnMut(TransactionOverview) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, TransactionError> {
        self.list_ids(pattern, Ownership::coordinates, each).await
    }

    /// The same with the ids of all brokers. In a cluster, the store has each state that a client has been told.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn list_all_transactions(
        &self,
        each: impl FnMut(TransactionOverview) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, TransactionError> {
        self.list_ids(None, |_, _| true, each).await
    }

    async fn list_ids(
        &self,
        pattern: Option<String>,
        is_wanted: fn(&Ownership, &str) -> bool,
        mut each: impl FnMut(TransactionOverview) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, TransactionError> {
        let _one_at_a_time = self.listing.lock().await;
        let pattern = match pattern {
            Some(text) => {
                Some(off_thread(move || compile_for(&text, true)).await?.map_err(TransactionError::Pattern)?)
            }
            None => None,
        };
        let mut pages = Pages::default();
        while let Some(mut page) = pages.next(self.env.storage.groups()).await? {
            page.retain(|(id, _)| is_wanted(&self.env.ownership, id));
            if let Some(pattern) = pattern.clone() {
                page =
                    off_thread(move || page.into_iter().filter(|(id, _)| pattern.is_match(&**id)).collect())
                        .await?;
            }
            let current = page.into_iter().map(|(id, stored)| async move {
                let (record, state) = self
                    .inspect(&id, |it| (*it.record(), it.state()))
                    .await
                    .filter(|_| self.env.ownership.coordinates(&id))
                    .unwrap_or((stored, stored.state()));
                TransactionOverview { id, record, state }
            });
            if join_all(current).await.into_iter().try_for_each(&mut each).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Ends the transaction that the marker's producer has open in this log, if there is one. If it belongs to a
    /// transactional id, it can only be aborted, and that happens in all its partitions. The same holds for a view.
    pub async fn force_end(
        self: &Arc<Self>,
        topic: &Topic,
        log: &Arc<dyn Log>,
        marker: Marker,
    ) -> Result<(), TransactionError> {
        let open_in = move |log: &Arc<dyn Log>| {
            log.open_transactions().into_iter().find(|open| open.producer.id == marker.producer.id)
        };
        let find = {
            let log = log.clone();
            move || open_in(&log)
        };
        if topic.is_view() && marker.outcome == Outcome::Commit {
            return Err(Refusal::InvalidState.into());
        }
        if !self.env.ownership.leads(log) {
            return Err(AppendError::Moved.into());
        }
        let Some(open) = find() else { return Ok(()) };
        if marker.producer.epoch < open.producer.epoch {
            return Err(Refusal::Fenced.into());
        }
        // The transaction may end by itself meanwhile. The producer's next one must then stay.
        let producer = HashSet::from([open.producer.id]);
        let Some(id) = self.owners_in_memory(&producer).await.into_values().next() else {
            // A marker in one partition would tear a transaction that another broker coordinates.
            if !self.owners_in_cluster(&producer).await?.is_empty() {
                return Err(Refusal::InvalidState.into());
            }
            // The view must agree with its partitions.
            if let Some(ordered) = self.catalog.topics().viewed_by(topic).cloned() {
                for partition in ordered
                    .partitions
                    .iter()
                    .filter(|it| open_in(it).is_some_and(|it| it.producer == open.producer))
                {
                    self.append_marker(&ordered, partition, marker).await?;
                }
            }
            if find() == Some(open) {
                self.append_marker(topic, log, marker).await?;
            }
            return Ok(());
        };
        self.with_lock(&id, move |mut lock| async move {
            match (lock.transaction()?.state(), marker.outcome) {
                _ if find() != Some(open) => Ok(()),
                (State::Ongoing, Outcome::Abort) => lock.abort().await,
                _ => Err(Refusal::InvalidState.into()),
            }
        })
        .await
    }

    /// Reports the transactions that the start has found without an id, as long as they are open.
    pub(crate) fn review_hanging_transactions(&self) {
        let topics = self.catalog.topics();
        let cases = self.hanging.iter().filter_map(|(at, producer)| {
            let topic = topics.with_id(at.topic)?;
            let log = topic.partition(at.partition.0)?;
            log.open_transactions().iter().find(|open| open.producer == *producer)?;
            Some(Case::of_log(&log.name(), &format_args!("its producer id is {}", producer.id.0)))
        });
        self.env.conditions.set(&TRANSACTION_HANGING, cases.collect());
    }

    /// Reads the state of an id that is in memory.
    pub(super) async fn inspect<T>(&self, id: &str, read: impl FnOnce(&Transaction) -> T) -> Option<T> {
        self.get(id)?.lock().await.transaction.as_ref().map(read)
    }
}

async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, TransactionError> {
    spawn_blocking(work).await.map_err(|_| TransactionError::Stopping)
}
