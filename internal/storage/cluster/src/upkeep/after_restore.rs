//! Looks for the objects that a restored database names, but that the original has deleted since. It hands the first missing
//! offset of each log to `damage`, which confirms and reports it.
//!
//! The scrub would take hours, and leaves out the objects that are no segments. This search only lists the bucket, and the broker
//! serves meanwhile.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    future::pending,
    time::Duration,
};

use ottla_records::{LogId, Offset};
use tokio::time::{Instant, sleep};

use crate::{
    bucket::Bucket,
    meta::{Lost, Meta, ShardSet},
    objects::{ALL_OBJECTS, ObjectId},
    read::Suspects,
    state::State,
};

/// A broker searches if it joins this soon after a restore, and searches each shard that it gets within this time.
const WITHIN: Duration = Duration::from_secs(3600);
/// How often it looks for new shards.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(60);
const ATTEMPTS: usize = 2;

pub(super) async fn find_missing(
    state: &State,
    bucket: &Bucket,
    suspects: &Suspects,
    meta: &dyn Meta,
) -> Result<Infallible, Lost> {
    // A backup of a database without a bucket has all its objects.
    if bucket.is_database() || meta.recent_loss(WITHIN).await?.is_none() {
        return pending().await;
    }
    let until = Instant::now() + WITHIN;
    let mut searched = ShardSet::EMPTY;
    while Instant::now() < until {
        sleep(PAUSE).await;
        let served = *state.read().shards.served();
        match search(state, bucket, meta, served.without(&searched)).await? {
            Some(missing) => {
                missing.into_iter().for_each(|(log, offset)| suspects.add(log, offset));
                searched = served;
            }
            None => sleep(PAUSE_AFTER_FAILURE).await,
        }
    }
    pending().await
}

/// For each log of these shards, an offset in its first missing object. `None` if a listing has failed.
async fn search(
    state: &State,
    bucket: &Bucket,
    meta: &dyn Meta,
    shards: ShardSet,
) -> Result<Option<BTreeMap<LogId, Offset>>, Lost> {
    let mut missing = BTreeMap::new();
    if shards.is_empty() {
        return Ok(Some(missing));
    }
    // The first offsets of an object may be deleted, so its last one stands for it.
    let mut note = |log: LogId, end: Offset| {
        let first = missing.entry(log).or_insert(end.plus(-1));
        *first = end.plus(-1).min(*first);
    };
    let mut listing = Listing { bucket, page: None };
    for (object, log, end) in uploaded_runs(state, &shards) {
        let Some(is_listed) = listing.has(object).await else { return Ok(None) };
        if !is_listed {
            note(log, end);
        }
    }
    let mut listing = Listing { bucket, page: None };
    let mut after = ObjectId::default();
    while let rows @ [.., last] = &meta.segments_by_object(shards, after).await?[..] {
        after = last.object;
        for row in rows {
            let Some(is_listed) = listing.has(row.object).await else { return Ok(None) };
            if !is_listed {
                note(row.log, row.end);
            }
        }
    }
    Ok(Some(missing))
}

/// The object, the log and the end of each run in the bucket that is not in a segment.
fn uploaded_runs(state: &State, shards: &ShardSet) -> BTreeSet<(ObjectId, LogId, Offset)> {
    let state = state.read();
    let mut runs = BTreeSet::new();
    for (log, content) in state.logs.all().iter().filter(|(log, _)| shards.has_log(**log)) {
        let uploaded = content.runs_after(content.start).filter(|it| !it.is_inline);
        runs.extend(uploaded.map(|it| (it.object, *log, it.run.next)));
    }
    runs
}

/// Follows the keys of the bucket, and skips the pages that nobody asks about.
struct Listing<'a> {
    bucket: &'a Bucket,
    /// An empty page is the end.
    page: Option<Vec<String>>,
}

impl Listing<'_> {
    /// The objects must come in the order of their keys. `None` if the listing fails.
    async fn has(&mut self, object: ObjectId) -> Option<bool> {
        let key = object.key();
        if self.page.as_ref().is_none_or(|keys| keys.last().is_some_and(|last| *last < key)) {
            let previous = ObjectId { seq: object.seq - 1, ..object }.key();
            self.page = self.bucket.list(ALL_OBJECTS, Some(&previous), ATTEMPTS).await.ok();
        }
        Some(self.page.as_ref()?.binary_search(&key).is_ok())
    }
}
