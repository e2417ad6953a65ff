//! `ottla queue`. A queue is a share group with its topics. `work` is in `ottla-cli-base`.

pub(crate) mod create;
mod describe;
mod retry;
pub(crate) mod waiting;

use ottla_cli_base::work;

use crate::{context::Context, failure::Result};

/// The subcommands of `ottla queue`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Set up a topic, a share group and a dead-letter topic. It only adds what is missing
    Create(create::Flags),
    /// Run a program for each job, or post each job to a URL
    Work(work::Flags),
    /// Count the unfinished jobs, and the outcomes of the others
    Describe {
        /// The queues [default: all]
        #[arg(value_name = "QUEUE")]
        queues: Vec<String>,
    },
    /// Send the dead letters to their topic again. All groups of that topic get them
    Retry {
        /// The queue
        queue: String,
    },
    /// List the scheduled jobs of a topic that has a schedule.target
    Waiting(waiting::ListFlags),
    /// Cancel the scheduled jobs of a key, or all of a topic
    Cancel(waiting::CancelFlags),
}

/// Runs a subcommand.
pub async fn run(command: Command, context: &Context) -> Result {
    match command {
        Command::Create(flags) => create::run(flags, context).await,
        Command::Work(flags) => work::run(flags, context).await,
        Command::Describe { queues } => describe::run(queues, context).await,
        Command::Waiting(flags) => waiting::list(flags, context).await,
        Command::Cancel(flags) => waiting::cancel(flags, context).await,
        Command::Retry { queue } => retry::run(&queue, context).await,
    }
}
