//! Moves the hub's changes of retained messages and matches into the index, and removes what is no longer needed there.

use std::{sync::Arc, time::Duration};

use ottla_records::Offset;
use tokio::time::{sleep, timeout};

use crate::{
    backlog::Backlog,
    index::{IndexError, IndexGuard},
    memory::Use,
    server::Server,
};

/// The longest time that a retained message stays in memory. More frequent changes of a topic cost only one write.
const INTERVAL: Duration = Duration::from_secs(1);

impl Server {
    /// Keeps the index up to date, for ever.
    pub(crate) async fn keep_index(&self) {
        let crowded = self.hub.borrow().crowded.clone();
        loop {
            let is_crowded = timeout(INTERVAL, crowded.notified()).await.is_ok();
            let updated = async {
                let mut index = self.index.lock().await;
                // A backup gets a cleared message until the journal has its tombstone.
                if !is_crowded && self.hub.borrow().retained.has_removal() {
                    self.hub.borrow().changes.checkpoint_wanted.notify_one();
                }
                self.index_retained(&mut index).await?;
                if is_crowded || !self.memory.has_space(Use::Unindexed, 0) {
                    self.index_matches(&mut index).await?;
                }
                let now = self.broker().time().now_for_all_deadlines();
                if self.index.summary().next_expiry.is_some_and(|expiry| expiry <= now) {
                    index.run(move |db| db.expire(now)).await?;
                }
                Ok::<_, IndexError>(())
            };
            if let Err(error) = updated.await {
                self.broker().failures().failed("keeping the state of MQTT", &error);
                sleep(INTERVAL).await;
            }
        }
    }

    pub(crate) async fn index_retained(&self, index: &mut IndexGuard<'_>) -> Result<(), IndexError> {
        let (rows, charge) = self.hub.borrow_mut().retained.take();
        if rows.is_empty() {
            return Ok(());
        }
        let rows = Arc::new(rows);
        let copy = rows.clone();
        let most = self.retained_max();
        let written = index.run(move |db| db.put_retained(&copy, most)).await;
        let written = written.map(|left_out| left_out.iter().for_each(|topic| self.report_unretained(topic)));
        if written.is_err() {
            self.hub.borrow_mut().retained.put_back(Arc::unwrap_or_clone(rows));
        }
        drop(charge);
        self.indexed.notify_waiters();
        written
    }

    pub(crate) async fn index_matches(&self, index: &mut IndexGuard<'_>) -> Result<(), IndexError> {
        let (matches, charge) = self.hub.borrow_mut().parked.take_matches();
        if matches.is_empty() {
            return Ok(());
        }
        let matches = Arc::new(matches);
        let copy = matches.clone();
        let written = index.run(move |db| db.add_matches(&*copy)).await;
        if written.is_err() {
            let parked = &mut self.hub.borrow_mut().parked;
            matches.iter().for_each(|(hash, matches)| parked.change_matches(*hash, |all| all.merge(matches)));
        }
        drop(charge);
        self.indexed.notify_waiters();
        written
    }

    /// Removes some matches that no parked session can need. A checkpoint must begin afterwards, because it saves the sessions
    /// that have taken their matches before it saves the removals.
    pub(crate) async fn sweep_matches(&self, index: &mut IndexGuard<'_>) -> Result<(), IndexError> {
        let mut useless = index.run(|db| db.next_matches()).await?;
        let start_of = |log| self.log(log).map(|(log, _)| log.bounds().log_start);
        let are_deleted = |matches: &Backlog| {
            matches.spans().iter().all(|span| span.end <= start_of(span.log).unwrap_or(Offset::ZERO))
        };
        useless.retain(|(hash, matches)| !self.hub.borrow().parked.is_watched(*hash) || are_deleted(matches));
        let hashes = Vec::from_iter(useless.into_iter().map(|(hash, _)| hash));
        if hashes.is_empty() { Ok(()) } else { index.run(move |db| db.remove_matches(hashes)).await }
    }
}
