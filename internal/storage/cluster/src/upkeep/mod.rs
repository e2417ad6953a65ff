//! Background work on the logs that this broker leads, and on the bucket.
//!
//! | module | contents |
//! |---|---|
//! | `plan` | which runs to merge |
//! | `sparse` | finds the objects that are mostly dead |
//! | `merge` | makes new objects and segments of them |
//! | `save` | stores a change of logs, and applies it in memory |
//! | `compact` | removes records that later ones have replaced |
//! | `retention` | deletes old records |
//! | `damage` | confirms and reports missing or damaged objects |
//! | `sweep` | deletes objects that no row names |

mod compact;
mod damage;
mod merge;
mod plan;
mod retention;
mod save;
mod sparse;
mod sweep;

use std::{convert::Infallible, sync::Arc};

use ottla_budget::as_own_holder;

pub(crate) use self::retention::delete_records;

use crate::{incarnation::Incarnation, meta::Lost, shared::Shared};

/// Runs all upkeep until the incarnation ends.
pub(crate) async fn run(shared: &Arc<Shared>, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    tokio::select! {
        biased;
        lost = as_own_holder(merge::keep_merging(shared, incarnation)) => lost,
        lost = as_own_holder(retention::keep_retention(shared, incarnation)) => lost,
        lost = as_own_holder(compact::keep_compacting(shared, incarnation)) => lost,
        lost = as_own_holder(sweep::keep_sweeping(shared, incarnation)) => lost,
        lost = as_own_holder(sparse::keep_measuring(shared, incarnation)) => lost,
        never = as_own_holder(damage::keep_confirming(shared)) => Ok(never),
    }
}
