//! `ottla doctor`: `facts` asks the cluster, `judge` finds the faults without any I/O, and `report` prints them.

mod facts;
mod identity;
mod judge;
mod report;

use std::time::Duration;

pub use self::{
    identity::Identity,
    report::{Check, Fault, Report, Status, command_of},
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    position, terminal,
};

/// The flags of `ottla doctor`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Write one record to this topic, read it back, and show the times. The record stays in the topic
    #[arg(long, value_name = "TOPIC")]
    probe: Option<String>,
    /// Watch for groups that rebalance again and again, for this long or for 1m. Ctrl-C reports early
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "1m", value_parser = position::duration)]
    watch: Option<Duration>,
    /// Warn if a group is more than this many records behind. By default, that is 10000, unless the broker explains the lag
    #[arg(long, value_name = "RECORDS", value_parser = clap::value_parser!(i64).range(0..))]
    max_lag: Option<i64>,
    /// Warn if a transaction has been open for longer. By default, that is 5m
    #[arg(long, value_name = "DURATION", value_parser = position::duration)]
    max_transaction_age: Option<Duration>,
    /// Also examine this database of an Ottla cluster: postgres://USER:PASSWORD@HOST/DATABASE
    #[arg(long, value_name = "URL")]
    pub cluster: Option<String>,
    /// Also examine this bucket of an Ottla broker or cluster: s3://BUCKET/PREFIX. This writes two small test objects
    #[arg(long, value_name = "URL")]
    pub bucket: Option<String>,
    /// The key file of that bucket, if it is encrypted
    #[arg(long, value_name = "FILE", requires = "bucket")]
    pub bucket_key: Option<std::path::PathBuf>,
    /// The checks of that database and bucket. The binary makes them, because this crate knows no storage.
    #[arg(skip)]
    pub storage_checks: Vec<Check>,
}

/// Examines the cluster and prints the report.
pub(crate) async fn run(flags: Flags, context: &Context) -> Result {
    let facts = facts::gather(&flags, context).await?;
    let report = judge::all(&facts, &flags, &context.cluster_flags).with(flags.storage_checks);
    terminal::print(&report.render(context.format))?;
    if facts.cluster.is_none() {
        crate::terminal::note_backslashes();
        context.unused_profile_hint().iter().for_each(|hint| terminal::note(hint));
    }
    if report.needs_attention() { Err(Failure::new(Exit::NeedsAttention, "")) } else { Ok(()) }
}
