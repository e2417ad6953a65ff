//! Commits the rows of fresh objects, and acknowledges their batches.
//!
//! A batch is acknowledged when all of this holds:
//! 1. Its bytes are durable: in the bucket before the commit, or inside the row itself.
//! 2. The database has committed that row. It refuses if the incarnation is fenced, and any error ends the incarnation.
//! 3. Its log still exists after that commit.
//!
//! The duplicate of an earlier batch is answered as soon as all batches before it are acknowledged.

use std::convert::Infallible;

use ottla_storage::Clock;
use tokio::time::{Instant, sleep_until};

use super::{
    pace::CommitPace,
    seal::{into_rows, seal},
};
use crate::{cache::Cache, incarnation::Incarnation, meta::Lost, state::State};

/// Commits the small draft and the finished uploads, one statement at a time.
pub(crate) async fn commit_objects(
    state: &State,
    cache: &Cache,
    clock: &dyn Clock,
    incarnation: &Incarnation,
) -> Result<Infallible, Lost> {
    let mut pace = CommitPace::default();
    loop {
        state.signals.to_commit.notified().await;
        let began = Instant::now();
        let (small, uploaded) = state.begin_commit();
        let idempotent = small.batches.iter().filter(|batch| batch.header.has_sequence());
        let interval = pace.interval_after(idempotent.map(|batch| (batch.header.producer_id, batch.log)));
        // A log's small batches are older than its uploads.
        let inline = into_rows(small).into_iter().map(|draft| {
            let mut sealed = seal(incarnation, draft, clock.wall());
            sealed.row.body = sealed.batches.extract(0..sealed.batches.len());
            sealed
        });
        let objects: Vec<_> = inline.chain(uploaded).collect();
        if objects.is_empty() {
            continue;
        }
        let (_, topics_version) =
            incarnation.commit(&Vec::from_iter(objects.iter().map(|it| it.row.clone()))).await?;
        // Another broker may have deleted a log. A client may already have created its topic again, and would expect its records there.
        let unconfirmed = state.begin_confirming(&objects, topics_version);
        if !unconfirmed.is_empty() {
            incarnation
                .meta
                .missing_logs(&unconfirmed)
                .await?
                .into_iter()
                .for_each(|log| state.delete_log(log, None));
        }
        objects.iter().for_each(|sealed| cache.add_fresh(sealed.row.id, sealed.batches.clone()));
        state.acknowledge(&objects, began.elapsed());
        drop(objects);
        sleep_until(began + interval).await;
    }
}
