//! Gives up objects, and deletes them.
//!
//! An object is deleted only after all of these steps:
//! 1. No row needs it any more, so the database moves it to the table `dead`. That happens in one of three ways:
//!    - Each shard with runs in it has [given it up](drop_unused). Its owner does that when no run and no withheld log in its
//!      memory uses the object. It speaks only for the shards that it serves, whose runs leave the memory only after the
//!      database has stored their replacement or their deletion.
//!    - It is a segment, and a stored change has replaced it, has moved its log's start past it, or has deleted its log.
//!    - It never got a row: its uploader has discarded it, or has [ended](Sweep::find_orphans) [some time](ORPHAN_AGE_MAX) ago.
//! 2. It has been dead for the deletion delay, because a backup of the database may still name it.
//! 3. The database has the [identity](crate::identity) that its tables store: it is the original or a standby of it, or the
//!    operator has confirmed it. A restored dump deletes nothing before that. After a takeover, older objects also
//!    wait for the operator, because a disk snapshot looks like a standby.
//! 4. The bucket's mark shows that this database is the current copy.
//!
//! One broker *sweeps* for the cluster: the owner of the first shard. It does no harm if two do. An object that the bucket refuses
//! to delete, or a prefix that it refuses to list, waits behind the others.

use std::{convert::Infallible, time::Duration};

use ottla_health::catalogue::OBJECTS_NOT_DELETED;
use ottla_storage::{
    BucketCall,
    conditions::{Case, Conditions},
};
use tokio::time::{Instant, sleep};

use super::Upkeep;
use crate::{
    bucket::Bucket,
    identity::{self, Deletable},
    incarnation::Incarnation,
    mark,
    meta::Lost,
    objects::{IncarnationId, ObjectError, ObjectId},
    state::State,
};

/// How many objects one statement gives up.
const DROPS_AT_ONCE: usize = 2000;
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// After this many failed attempts, a step waits for the next round.
const ATTEMPTS: usize = 2;
/// Each deletion gets as much time as the upload of this many bytes. It may need a request of its own.
const BYTES_PER_DELETION: usize = 4000;
/// A database may have to write each page of an object to delete it.
const BYTES_PER_DELETION_IN_DATABASE: usize = 100_000;
/// Refused deletions are tried again after this time, or after the delay if that is shorter.
const RETRY_AFTER: Duration = Duration::from_secs(600);
/// The uploads of an incarnation are listed when it has been over for the deletion delay, or for this time. They may be copies
/// of deleted records, and wait for the delay afterwards.
const ORPHAN_AGE_MAX: Duration = Duration::from_hours(12);
/// A longer delay would leave the database's range of times.
const DELAY_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The progress of the sweep.
struct Sweep<'a> {
    state: &'a State,
    bucket: &'a Bucket,
    conditions: &'a Conditions,
    incarnation: &'a Incarnation,
    /// How many of the oldest dead objects the bucket has refused to delete in this pass over them.
    refused: usize,
    pass_began: Instant,
    longest_page: usize,
    /// The ended incarnation that had the last turn.
    last_listed: Option<IncarnationId>,
    /// The last key so far, if the listing of that incarnation goes on.
    last_key: Option<String>,
}

/// Tells the database which objects this broker's shards no longer need.
pub(super) async fn drop_unused(state: &State, incarnation: &Incarnation) -> Result<(), Lost> {
    loop {
        let _staying = incarnation.moving.read().await;
        let (unused, shards) = state.take_unused(DROPS_AT_ONCE);
        if unused.is_empty() {
            return Ok(());
        }
        incarnation.meta.drop_objects(unused, shards).await?;
    }
}

/// Deletes what is due, again and again.
pub(super) async fn keep_sweeping(upkeep: &Upkeep, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let Upkeep { state, bucket, conditions, takeover_code, .. } = upkeep;
    let mut sweep = Sweep {
        state,
        bucket,
        conditions,
        incarnation,
        refused: 0,
        pass_began: Instant::now(),
        longest_page: 1,
        last_listed: None,
        last_key: None,
    };
    // Each copy of a database without a bucket has its own objects. A takeover ends all incarnations, so `All` is final.
    let mut deletable = if bucket.is_database() { Deletable::All } else { Deletable::Nothing };
    loop {
        if deletable != Deletable::All {
            let code = takeover_code.lock().clone();
            if let Some(code) = code {
                identity::confirm_with(&*incarnation.meta, &code).await?;
            }
            deletable = identity::deletable(&*incarnation.meta, conditions).await?;
        }
        let delay = state.read().logs.deletion_delay().min(DELAY_MAX);
        let has_first_shard = state.read().is_keeper();
        if !has_first_shard {
            conditions.set(&OBJECTS_NOT_DELETED, Vec::new());
        }
        let has_more = has_first_shard
            && (incarnation.meta.purge().await?
                | (deletable != Deletable::Nothing && sweep.delete_dead(delay).await?)
                | sweep.find_orphans(delay.min(ORPHAN_AGE_MAX)).await?);
        if !has_more {
            sleep((delay / 4).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }
}

impl Sweep<'_> {
    /// Deletes some dead objects, and then their rows. Returns whether it made progress.
    async fn delete_dead(&mut self, delay: Duration) -> Result<bool, Lost> {
        let meta = &self.incarnation.meta;
        let bucket = self.bucket;
        let mut dead = meta.dead_objects(delay, self.refused).await?;
        // A page that is shorter than another one ends the pass.
        self.longest_page = self.longest_page.max(dead.len());
        if self.refused > 0
            && dead.len() < self.longest_page
            && self.pass_began.elapsed() >= RETRY_AFTER.min(delay)
        {
            self.refused = 0;
            self.pass_began = Instant::now();
            return Ok(true);
        }
        if dead.is_empty() {
            self.note_deleted();
            return Ok(false);
        }
        if !mark::is_confirmed(bucket, self.incarnation).await? {
            return Ok(false);
        }
        let delete = || bucket.objects.delete(dead.iter().map(|object| object.key()).collect());
        let each = if bucket.is_database() { BYTES_PER_DELETION_IN_DATABASE } else { BYTES_PER_DELETION };
        match bucket.call(BucketCall::Delete, dead.len() * each, ATTEMPTS, delete).await {
            Ok(()) => self.note_deleted(),
            Err(ObjectError::Undeleted { keys, why }) => {
                let count = keys.len();
                let example = keys.first().map_or("", String::as_str);
                let detail = format!("old objects such as {example} stay: {why}");
                self.conditions.raise(&OBJECTS_NOT_DELETED, Case::of_broker(&detail));
                self.refused += count;
                dead.retain(|object| !keys.contains(&object.key()));
            }
            Err(error) => {
                self.conditions.raise(&OBJECTS_NOT_DELETED, Case::of_broker(&error));
                dead.clear();
            }
        }
        if dead.is_empty() {
            return Ok(false);
        }
        self.state.counters.deleted_objects.add(dead.len() as u64);
        meta.forget_objects(dead).await?;
        Ok(true)
    }

    /// Ends the condition, unless refused objects wait for the next pass.
    fn note_deleted(&self) {
        if self.refused == 0 {
            self.conditions.clear(&OBJECTS_NOT_DELETED, "");
        }
    }

    /// Marks some orphaned uploads of a dead incarnation for deletion: those that never got a row. Returns whether it made progress.
    async fn find_orphans(&mut self, age: Duration) -> Result<bool, Lost> {
        let meta = &self.incarnation.meta;
        let bucket = self.bucket;
        let after = self.last_key.take();
        if after.is_none() {
            self.last_listed = meta.unswept_incarnation(age, self.last_listed).await?;
        }
        let Some(ended) = self.last_listed else { return Ok(false) };
        let prefix = ended.prefix();
        let mut keys = match bucket.list(&prefix, after.as_deref(), ATTEMPTS).await {
            Ok(keys) => keys,
            Err(error) => {
                let detail = format!("unfinished uploads stay, because {prefix} cannot be listed: {error}");
                self.conditions.raise(&OBJECTS_NOT_DELETED, Case::new(&prefix, &detail));
                return Ok(false);
            }
        };
        self.conditions.clear(&OBJECTS_NOT_DELETED, &prefix);
        meta.mark_dead(keys.iter().filter_map(|key| ObjectId::of_key(ended, key)).collect()).await?;
        self.last_key = keys.pop();
        if self.last_key.is_none() {
            meta.mark_swept(ended).await?;
        }
        Ok(true)
    }
}
