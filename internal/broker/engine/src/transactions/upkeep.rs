//! Background work: time-outs, missing markers, and expired ids.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use ottla_coordinator::transaction::{Record, Transaction};
use tokio::time::sleep;

use super::{TransactionError, Transactions, now, rows::Pages};
use crate::services::periodic;

/// How long an idle id stays in memory.
const IDLE: Duration = Duration::from_secs(120);
/// How many overdue transactions end at a time.
const AT_ONCE: usize = 250;

impl Transactions {
    /// Ends overdue transactions and deletes expired ids. It must run as long as producers can use transactions, and never
    /// returns.
    pub async fn keep_transactions(self: Arc<Self>) {
        let ending = async {
            loop {
                self.end_overdue_transactions().await;
                sleep(periodic::TRANSACTION_TIMEOUTS).await;
            }
        };
        let expiring = async {
            loop {
                sleep(periodic::transactional_id_expiry(&self.env.settings())).await;
                let task = "deleting expired transactional ids";
                match self.expire_transactional_ids().await {
                    Ok(()) => self.env.failures.task_succeeded(task),
                    Err(error @ TransactionError::Store(_)) => self.env.failures.task_failed(task, &error),
                    // The id has moved, or is in use again.
                    Err(_) => {}
                }
            }
        };
        tokio::join!(ending, expiring);
    }

    async fn end_overdue_transactions(self: &Arc<Self>) {
        let now = now(&*self.env.clock);
        let is_overdue = |it: &Transaction| {
            it.is_timed_out(now) || it.overdue_store(now).is_some() || !it.markers().is_empty()
        };
        let ids = self.ids(|slot| slot.and_then(|slot| slot.transaction.as_ref()).is_some_and(is_overdue));
        for ids in ids.chunks(AT_ONCE) {
            // Taking the lock runs the overdue steps. After an error, the next tick tries again.
            join_all(ids.iter().map(|id| self.with_lock(id, |_| async { Ok(()) }))).await;
        }
        self.evict(now.monotonic.saturating_sub(IDLE.min(self.env.settings().transactional_id_expiration)));
    }

    async fn expire_transactional_ids(self: &Arc<Self>) -> Result<(), TransactionError> {
        let age = self.env.settings().transactional_id_expiration;
        let limit =
            self.env.time.now_for_age(age).0.saturating_sub(age.as_millis().try_into().unwrap_or(i64::MAX));
        let is_old = move |record: &Record| record.updated_at.0 <= limit;
        let mut pages = Pages::default();
        while let Some(page) = pages.next(self.env.storage.groups()).await? {
            // An id in memory was used a moment ago, whatever the wall clock says.
            let old = page.iter().filter(|(id, record)| {
                is_old(record) && self.env.ownership.coordinates(id) && self.get(id).is_none()
            });
            let deletions = old.map(|(id, _)| {
                self.with_lock(id, move |mut lock| async move {
                    if lock.slot.transaction.take_if(|it| it.is_idle() && is_old(it.record())).is_some() {
                        lock.coordinator.env.storage.groups().delete_transaction(&lock.id).await?;
                    }
                    Ok(())
                })
            });
            join_all(deletions).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }
}
