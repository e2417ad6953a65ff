//! Background work on the logs that this broker leads, and on the bucket.
//!
//! | module | contents |
//! |---|---|
//! | `plan` | which runs to merge |
//! | `sparse` | finds the objects that are mostly dead |
//! | `merge` | makes new objects and segments of them |
//! | `small_segments` | joins the small segments of quiet logs |
//! | `save` | stores a change of logs, and applies it in memory |
//! | `compact` | removes records that later ones have replaced |
//! | `retention` | deletes old records |
//! | `erase` | removes deleted and expired records from a log's first segment |
//! | `scrub` | looks for missing and damaged segments |
//! | `after_restore` | looks for the objects that a restored database misses |
//! | `damage` | confirms, stores and reports missing or damaged objects |
//! | `stand_in` | lets merging pass a damaged run |
//! | `deletion` | gives up unused objects, and deletes them |
//! | `lifetime` | how long a new object will probably exist |

mod after_restore;
mod compact;
mod damage;
mod deletion;
mod erase;
mod lifetime;
mod merge;
mod plan;
mod retention;
mod save;
mod scrub;
mod small_segments;
mod sparse;
mod stand_in;

use std::{convert::Infallible, sync::Arc};

use ottla_budget::{Budget, ClusterPlan, as_own_holder};
use ottla_storage::{Random, TimeJudge, conditions::Conditions};
use parking_lot::Mutex;

pub(crate) use self::{compact::Cleaning, damage::LoadedFindings, erase::Heads, retention::delete_records};
use crate::{
    bucket::Bucket,
    cache::Cache,
    incarnation::Incarnation,
    meta::{Database, Lost},
    options::Options,
    read::Reader,
    state::State,
};

/// The parts of the storage that merging, retention and compaction use.
pub(crate) struct Upkeep {
    pub(crate) options: Options,
    pub(crate) limits: ClusterPlan,
    pub(crate) state: Arc<State>,
    pub(crate) bucket: Arc<Bucket>,
    pub(crate) cache: Arc<Cache>,
    pub(crate) time: Arc<TimeJudge>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) conditions: Conditions,
    pub(crate) reader: Arc<Reader>,
    pub(crate) database: Arc<dyn Database>,
    /// The memory that merges and compaction share.
    pub(crate) merging: Budget,
    pub(crate) cleaning: Cleaning,
    pub(crate) findings: LoadedFindings,
    pub(crate) heads: Heads,
    /// The live setting `cluster.bucket.takeover`.
    pub(crate) takeover_code: Mutex<Option<String>>,
}

/// Runs all upkeep until the incarnation ends.
pub(crate) async fn run(upkeep: &Upkeep, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let Upkeep { state, bucket, .. } = upkeep;
    tokio::select! {
        biased;
        lost = as_own_holder(merge::keep_merging(upkeep, incarnation)) => lost,
        lost = as_own_holder(small_segments::keep_joining(upkeep, incarnation)) => lost,
        lost = as_own_holder(retention::keep_retention(upkeep, incarnation)) => lost,
        lost = as_own_holder(erase::keep_erasing(upkeep, incarnation)) => lost,
        lost = as_own_holder(compact::keep_compacting(upkeep, incarnation)) => lost,
        lost = as_own_holder(deletion::keep_sweeping(upkeep, incarnation)) => lost,
        lost = as_own_holder(sparse::keep_measuring(state, upkeep.options.retention_interval, incarnation)) => lost,
        lost = as_own_holder(damage::keep_confirming(upkeep, incarnation)) => lost,
        lost = after_restore::find_missing(state, bucket, &upkeep.reader.suspects, &*incarnation.meta) => lost,
        lost = as_own_holder(scrub::keep_scrubbing(upkeep, incarnation)) => lost,
    }
}
