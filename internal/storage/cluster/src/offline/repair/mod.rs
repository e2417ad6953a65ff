//! Gives up the records that are missing or damaged, so that consumers can pass them. All other records keep their offsets.
//!
//! | module | contents |
//! |---|---|
//! | `loss` | describes what a repair gives up |
//! | `salvage` | finds the intact batches beside the damage |
//! | `remains` | reads the remaining batches of a log, for `aborts` |
//! | `aborts` | rebuilds the aborted transactions of unreadable segments and lost rows |
//! | `replace` | writes the objects and rows that replace the damaged ones |
//!
//! The plan only reads, and does the long downloads. The repair itself is an incarnation that borrows the shards of the damaged
//! logs: it offers to own them, brokers hand them over, and they load them again afterwards. So it is their only writer.
//! Each of its changes leaves a valid log, so the next repair can do the rest.

mod aborts;
mod loss;
mod remains;
mod replace;
mod salvage;

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ottla_records::{LeaderEpoch, LogId, crc::crc32c};
use ottla_storage::{Clock, Node, Random, Shard};
use thiserror::Error;
use tokio::time::{Instant, sleep};

pub use self::loss::Loss;
use self::{aborts::RebuiltLists, replace::Replacer};
use crate::{
    bucket::Bucket,
    format::Finding,
    incarnation::Incarnation,
    mark::Mark,
    membership::{JoinError, check_bucket, fence_itself, needs_takeover},
    meta::{Condition, Database, Lost, Meta, ShardSet},
    objects::{IncarnationId, ObjectError, ObjectId, Objects},
    offline::check::{Checker, DamagedLog, Fault},
};

/// The node id of a repair. No broker has it.
const NODE_ID: i32 = -2;
/// How often a call to the bucket is tried.
const ATTEMPTS: usize = 3;
/// The pause between two heartbeats, and between two attempts to claim the shards.
const PAUSE: Duration = Duration::from_millis(100);
/// How long brokers may take to hand the shards over.
const HANDOVER_MAX: Duration = Duration::from_secs(20);

/// The reasons why a repair stops.
#[derive(Debug, Error)]
pub enum RepairError {
    /// The database or the bucket does not work, or they do not belong together.
    #[error(transparent)]
    Unusable(#[from] JoinError),
    #[error(
        "another command is using the cluster, or a broker keeps its partitions. Run this command again later"
    )]
    InUse,
    /// Objects may be missing only because another copy of the database has replaced them.
    #[error(
        "this database is a backup or a copy that no broker has used yet. If the cluster should continue from it, start \
         a broker, confirm the takeover if it asks for that, stop it, and run this command again"
    )]
    Copy,
    #[error("the damage has changed since it was listed. Run this command again")]
    Changed,
    #[error(
        "the object {0} is back. Let a broker run until `ottla doctor` no longer names it, and run this command again"
    )]
    Returned(ObjectId),
}

impl From<Lost> for RepairError {
    fn from(lost: Lost) -> Self {
        Self::Unusable(lost.into())
    }
}

impl From<ObjectError> for RepairError {
    fn from(error: ObjectError) -> Self {
        Self::Unusable(error.into())
    }
}

/// A planned repair.
pub struct Repair<'a> {
    database: &'a dyn Database,
    bucket: Bucket,
    random: &'a dyn Random,
    reads_records: bool,
    /// The missing and damaged objects.
    objects: BTreeSet<ObjectId>,
    lists: RebuiltLists,
    losses: Vec<(LogId, Loss)>,
}

impl<'a> Repair<'a> {
    /// Finds the damage as [`check`](crate::check()) does, and changes no log.
    pub async fn plan(
        database: &'a dyn Database,
        objects: Arc<dyn Objects>,
        random: &'a dyn Random,
        reads_records: bool,
    ) -> Result<Self, RepairError> {
        let mut repair = Self {
            database,
            bucket: Bucket::new(objects, 1 << 20),
            random,
            reads_records,
            objects: BTreeSet::new(),
            lists: RebuiltLists::new(),
            losses: Vec::new(),
        };
        let meta = database.connect(IncarnationId(0)).await?;
        let found = repair.find_losses(&*meta).await;
        meta.close();
        found.map(|()| repair)
    }

    async fn find_losses(&mut self, meta: &dyn Meta) -> Result<(), RepairError> {
        check_bucket(&self.bucket, self.random, meta).await?;
        let (_, found) = Checker { only: None, ..self.checker(meta) }.confirmed_findings().await?;
        self.objects = objects_of(&found).map(|(object, _)| object).collect();
        // A merge during a check can look like a gap, but not twice at the same offsets.
        let (_, mut damaged) =
            self.checker(meta).check(found.keys().copied().map(Shard::of_log).collect()).await?;
        damaged.retain(|id, log| {
            let Some(earlier) = found.get(id) else { return false };
            log.faults.retain(|it| !matches!(it.0, Fault::Gap(_)) || earlier.faults.contains(it));
            true
        });
        for log in damaged.values() {
            let lists = aborts::rebuild(&self.checker(meta), log).await?;
            self.lists.extend(lists);
        }
        self.losses = self.confirm(meta, &damaged).await?;
        Ok(())
    }

    /// Everything that the repair gives up, sorted by log.
    pub fn losses(&self) -> &[(LogId, Loss)] {
        &self.losses
    }

    /// Gives up exactly the [`losses`](Self::losses). Running brokers do not serve the shards of those logs meanwhile.
    pub async fn apply(&self, clock: &dyn Clock) -> Result<(), RepairError> {
        let id = IncarnationId((self.random.next_u64() >> 1).cast_signed());
        let incarnation = Incarnation::new(id, self.database.connect(id).await?);
        let repaired = self.apply_as(&incarnation, clock).await;
        // If this fails, the next broker deletes the row.
        let _ = fence_itself(&incarnation).await;
        incarnation.meta.close();
        repaired
    }

    async fn apply_as(&self, incarnation: &Incarnation, clock: &dyn Clock) -> Result<(), RepairError> {
        self.join(&*incarnation.meta).await?;
        let is_over = Cell::new(false);
        let work = async {
            let repaired = self.repair_shards(incarnation, clock).await;
            is_over.set(true);
            repaired
        };
        // After a failed heartbeat, the calls of the work fail too.
        let heartbeats = async {
            while !is_over.get() && incarnation.meta.keep_alive().await.is_ok() {
                sleep(PAUSE).await;
            }
        };
        tokio::join!(work, heartbeats).0
    }

    async fn repair_shards(&self, incarnation: &Incarnation, clock: &dyn Clock) -> Result<(), RepairError> {
        let meta = &*incarnation.meta;
        let checker = self.checker(&*incarnation.meta);
        let shards: ShardSet = self.losses.iter().map(|(log, _)| Shard::of_log(*log)).collect();
        borrow(meta, shards).await?;
        let (_, damaged) = checker.check(shards).await?;
        if self.confirm(meta, &damaged).await? != self.losses {
            return Err(RepairError::Changed);
        }
        let replacer =
            Replacer { incarnation, checker, bucket: &self.bucket, lists: &self.lists, now: clock.wall() };
        let mut unreadable = BTreeSet::new();
        for log in damaged.values() {
            replacer.repair(log).await?;
            for (fault, _) in &log.faults {
                if let Fault::UnknownEnd(object) = fault {
                    unreadable.insert(*object);
                }
            }
        }
        // Brokers drop the other objects when they find no run in them.
        Ok(meta.drop_objects(unreadable.into_iter().collect(), shards).await?)
    }

    async fn join(&self, meta: &dyn Meta) -> Result<(), RepairError> {
        let brokers = meta.roster().await?.brokers;
        if brokers
            .iter()
            .any(|row| row.is_connected && (row.node.id < 0 || row.condition == Condition::TakingOver))
        {
            return Err(RepairError::InUse);
        }
        let is_copy = if self.bucket.is_database() {
            meta.has_moved().await?
        } else {
            let mark = Mark::read(&self.bucket, ATTEMPTS).await?;
            needs_takeover(&self.bucket, &mark, self.database, meta).await?
        };
        if is_copy {
            return Err(RepairError::Copy);
        }
        for row in brokers.iter().filter(|row| !row.is_connected) {
            meta.fence(row.incarnation, row.heartbeat).await?;
        }
        let has_joined = meta.join(&Node { id: NODE_ID, ..Node::default() }, Condition::Stopping).await?;
        if has_joined { Ok(()) } else { Err(RepairError::InUse) }
    }

    /// Returns the losses, if the bucket can be believed. A proxy or a policy may hide objects from downloads. So a missing
    /// object must also be absent from a listing, and the bucket must still show its token.
    async fn confirm(
        &self,
        meta: &dyn Meta,
        damaged: &BTreeMap<LogId, DamagedLog>,
    ) -> Result<Vec<(LogId, Loss)>, RepairError> {
        let objects = objects_of(damaged).filter(|(_, is_inline)| !is_inline).map(|(object, _)| object);
        let objects = objects.chain(self.origins(meta, damaged).await?);
        // Nothing stands between a broker and its database.
        for id in BTreeSet::from_iter(objects.filter(|_| !self.bucket.is_database())) {
            let prefix = id.incarnation.prefix();
            let previous = ObjectId { seq: id.seq - 1, ..id }.key();
            if self.checker(meta).get(id, 0, 1).await?.is_none()
                && self.bucket.list(&prefix, Some(&previous), ATTEMPTS).await?.contains(&id.key())
            {
                return Err(ObjectError::Failed(
                    format!("it lists the object {id}, but does not return it").into(),
                )
                .into());
            }
        }
        let mut losses = Vec::new();
        for (id, log) in damaged {
            let own = Loss::all_of(&self.checker(meta), log, &self.lists).await?;
            losses.extend(own.into_iter().map(|loss| (*id, loss)));
        }
        check_bucket(&self.bucket, self.random, meta).await?;
        Ok(losses)
    }

    /// The former objects of the damaged runs that have [stand-ins](crate::upkeep). Fails if one has its run again.
    async fn origins(
        &self,
        meta: &dyn Meta,
        damaged: &BTreeMap<LogId, DamagedLog>,
    ) -> Result<Vec<ObjectId>, RepairError> {
        let texts = meta.findings(damaged.keys().copied().map(Shard::of_log).collect()).await?;
        let mut origins = Vec::new();
        for finding in texts.iter().flat_map(|text| text.lines()).filter_map(Finding::parse) {
            let (Some((object, at)), Some(log)) = (finding.origin, damaged.get(&finding.log)) else {
                continue;
            };
            origins.push(object);
            for (fault, _) in &log.faults {
                if let Fault::SegmentRuns(_, runs) = fault
                    && let Some(run) = runs.iter().find(|run| run.next == finding.offsets.end)
                    && self
                        .checker(meta)
                        .get(object, at, run.len)
                        .await?
                        .is_some_and(|it| crc32c(&it) == run.crc)
                {
                    return Err(RepairError::Returned(object));
                }
            }
        }
        Ok(origins)
    }

    /// It downloads only the objects whose damage the plan has found.
    fn checker<'b>(&'b self, meta: &'b dyn Meta) -> Checker<'b> {
        Checker {
            meta,
            objects: &*self.bucket.objects,
            reads_records: self.reads_records,
            only: Some(&self.objects),
        }
    }
}

/// Asks the brokers for these shards, and claims them as they become free.
async fn borrow(meta: &dyn Meta, mut shards: ShardSet) -> Result<(), RepairError> {
    meta.offer_together(shards).await?;
    let began = Instant::now();
    loop {
        let claimed = meta.claim(shards, LeaderEpoch(0)).await?;
        shards = shards.without(&claimed.into_iter().map(|(shard, _)| shard).collect());
        if shards.is_empty() {
            return Ok(());
        } else if began.elapsed() >= HANDOVER_MAX {
            return Err(RepairError::InUse);
        }
        sleep(PAUSE).await;
    }
}

/// The objects with damage, and whether each is in its row.
fn objects_of(damaged: &BTreeMap<LogId, DamagedLog>) -> impl Iterator<Item = (ObjectId, bool)> {
    damaged.values().flat_map(|log| &log.faults).filter_map(|(fault, _)| match fault {
        Fault::Run(placed, _) => Some((placed.object, placed.is_inline)),
        Fault::Segment(row) | Fault::SegmentRuns(row, _) => Some((row.object, false)),
        Fault::UnknownEnd(object) => Some((*object, false)),
        Fault::State | Fault::Gap(_) | Fault::DirectoryCopy => None,
    })
}
