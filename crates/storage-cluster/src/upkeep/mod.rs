//! Background work on the logs that this broker leads, and on the bucket.
//!
//! | module | contents |
//! |---|---|
//! | `plan` | which runs to merge |
//! | `merge` | makes new objects and segments of them |
//! | `save` | stores a change of logs, and applies it in memory |
//! | `retention` | deletes old records |
//! | `sweep` | deletes objects that no row names |

mod merge;
mod plan;
mod retention;
mod save;
mod sweep;

use std::convert::Infallible;

pub(crate) use self::retention::delete_records;
use crate::{
    meta::Lost,
    shared::{Life, Shared},
};

/// Runs all upkeep until the life ends.
pub(crate) async fn run(shared: &Shared, life: &Life) -> Result<Infallible, Lost> {
    tokio::select! {
        biased;
        lost = merge::keep_merging(shared, life) => lost,
        lost = retention::keep_retention(shared, life) => lost,
        lost = sweep::keep_sweeping(shared, life) => lost,
    }
}
