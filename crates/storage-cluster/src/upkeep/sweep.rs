//! Deletes objects from the bucket when no row has named them for a while. One broker does this for the cluster: the owner
//! of the first shard. It does no harm if two do.

use std::{convert::Infallible, time::Duration};

use ottla_records::LogId;
use ottla_storage::BucketCall;
use tokio::time::sleep;

use crate::{
    membership::mark,
    meta::Lost,
    objects::{IncarnationId, ObjectId},
    shared::{Incarnation, Shared},
};

const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// After this many failed attempts, a step waits for the next round.
const ATTEMPTS: usize = 2;
/// Each deletion gets as much time as the upload of this many bytes. It may need a request of its own.
const BYTES_PER_DELETION: usize = 4000;
/// A database reads and writes each page of an object to delete it.
const BYTES_PER_DELETION_IN_DATABASE: usize = 100_000;

/// Deletes what is due, again and again.
pub(super) async fn keep_sweeping(shared: &Shared, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let delay = shared.options.deletion_delay;
    // The incarnation whose objects are being listed, with the last key so far.
    let mut listing = None;
    loop {
        let mut has_more = false;
        if shared.state.lock().epoch(LogId(0)).is_some() {
            has_more = incarnation.meta.purge().await? | delete_dead(shared, incarnation).await?;
            if listing.is_none() {
                listing = incarnation.meta.unswept_incarnation(delay).await?.map(|ended| (ended, None));
            }
            has_more |= find_orphans(shared, incarnation, &mut listing).await?;
        }
        if !has_more {
            sleep((delay / 4).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }
}

/// Deletes some dead objects, and then their rows. Returns whether it deleted any.
async fn delete_dead(shared: &Shared, incarnation: &Incarnation) -> Result<bool, Lost> {
    let dead = incarnation.meta.dead_objects(shared.options.deletion_delay).await?;
    let delete = || shared.bucket.objects.delete(dead.iter().map(|object| object.key()).collect());
    if dead.is_empty() || !mark::is_confirmed(shared, incarnation).await? {
        return Ok(false);
    }
    let each = if shared.bucket.is_database() { BYTES_PER_DELETION_IN_DATABASE } else { BYTES_PER_DELETION };
    if let Err(error) = shared.bucket.call(BucketCall::Delete, dead.len() * each, ATTEMPTS, delete).await {
        tracing::warn!("old objects cannot be deleted from the {}: {error}", shared.bucket.name());
        return Ok(false);
    }
    shared.state.lock().metrics.deleted_objects += dead.len() as u64;
    incarnation.meta.forget_objects(dead).await?;
    Ok(true)
}

/// Marks some orphaned uploads of a dead incarnation for deletion: those that never got a row. Returns whether it made progress.
async fn find_orphans(
    shared: &Shared,
    incarnation: &Incarnation,
    listing: &mut Option<(IncarnationId, Option<String>)>,
) -> Result<bool, Lost> {
    let Some((ended, after)) = listing else { return Ok(false) };
    let prefix = ended.prefix();
    let list = || shared.bucket.objects.list(&prefix, after.as_deref());
    let mut keys = match shared.bucket.call(BucketCall::List, 0, ATTEMPTS, list).await {
        Ok(keys) => keys,
        Err(error) => {
            tracing::warn!(
                "unfinished uploads stay in the {}, because {prefix} cannot be listed: {error}",
                shared.bucket.name()
            );
            return Ok(false);
        }
    };
    incarnation.meta.mark_dead(keys.iter().filter_map(|key| ObjectId::of_key(*ended, key)).collect()).await?;
    *after = keys.pop();
    if after.is_none() {
        incarnation.meta.mark_swept(*ended).await?;
        *listing = None;
    }
    Ok(true)
}
