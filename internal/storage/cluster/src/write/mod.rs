//! The way of a batch from its append to its acknowledgement.
//!
//! 1. `append` hands it to the state, which checks its producer, gives it its offsets, and puts it into a draft.
//! 2. `seal` makes objects of the drafts. A small object travels inside its row, and `upload` puts a large one into the bucket.
//! 3. `commit` stores the rows. The high watermark rises, and the producers get their answers. `pace` limits how often.
//!
//! `transactions` verifies the first batch of a transaction in a log, and writes the markers. `relay` brings batches
//! from other brokers to step 1. `upload_limit` finds out how large an object may be.
//!
//! Invariant: a batch that has its offsets is committed, unless the incarnation ends. So nothing is ever undone.

mod append;
mod commit;
mod pace;
mod relay;
mod seal;
mod transactions;
mod upload;
mod upload_limit;

use std::{sync::Arc, time::Duration};

use ottla_budget::ClusterPlan;
use ottla_records::TimestampMs;
use ottla_storage::{TimeJudge, conditions::Conditions};

pub(crate) use self::{
    commit::commit_objects,
    relay::{Moves, relay_batches, serve_relays},
    transactions::follow_transactions,
    upload::upload_objects,
    upload_limit::measure_upload_limit,
};
use crate::{
    bucket::Bucket, cache::Cache, meta::Database, peers::Peers, state::State, status::Status, tasks::Tasks,
};

/// The parts of the storage that appends use.
pub(crate) struct Writer {
    pub(crate) node: i32,
    pub(crate) limits: ClusterPlan,
    pub(crate) upload_interval: Duration,
    pub(crate) state: Arc<State>,
    pub(crate) status: Arc<Status>,
    pub(crate) bucket: Arc<Bucket>,
    pub(crate) cache: Arc<Cache>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) time: Arc<TimeJudge>,
    pub(crate) started_at: TimestampMs,
    pub(crate) tasks: Tasks,
    pub(crate) database: Arc<dyn Database>,
    pub(crate) conditions: Conditions,
    pub(crate) moves: Arc<Moves>,
}
