//! `ottla queue`. A queue is a share group with its topics.

mod control;
pub(crate) mod create;
mod describe;
mod letters;
mod list;
mod retry;
mod work;

pub(crate) use self::control::PAUSED;
use crate::{context::Context, failure::Result, terminal::Consent, waiting_jobs};

/// The subcommands of `ottla queue`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Set up a topic, a share group and a dead-letter topic. It only adds what is missing
    Create(create::Flags),
    /// Run a program for each job, or post each job to a URL
    Work(work::Flags),
    /// List the queues with their state, their backlog and their open dead letters
    List,
    /// Count the unfinished jobs, and the outcomes of the others
    Describe {
        /// The queues [default: all]
        #[arg(value_name = "QUEUE")]
        queues: Vec<String>,
    },
    /// Keep all jobs from the workers. Running jobs go on, and producers can add more
    Pause {
        /// The queue
        queue: String,
    },
    /// End a pause
    Resume {
        /// The queue
        queue: String,
    },
    /// Skip all jobs that are not running. Other groups of the topic still get them
    Purge {
        /// The queue
        queue: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Delete a queue, and those of its topics that nothing else uses
    Delete {
        /// The queue
        queue: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// List the dead letters that nobody has retried or discarded, with their reasons
    DeadLetters(letters::Flags),
    /// Send the jobs of dead letters to their topic again. It asks first if other groups would get them too
    Retry(retry::RetryFlags),
    /// Dismiss dead letters without retrying their jobs. The letters stay in their topic
    Discard(retry::DiscardFlags),
    /// List the scheduled jobs of a topic that has a schedule.target
    Waiting(waiting_jobs::ListFlags),
    /// Cancel the scheduled jobs of a key, or all of a topic
    Cancel(waiting_jobs::CancelFlags),
}

/// Runs a subcommand.
pub async fn run(command: Command, context: &Context) -> Result {
    match command {
        Command::Create(flags) => create::run(flags, context).await,
        Command::Work(flags) => work::run(flags, context).await,
        Command::Describe { queues } => describe::run(queues, context).await,
        Command::Waiting(flags) => waiting_jobs::list(flags, context).await,
        Command::Cancel(flags) => waiting_jobs::cancel(flags, context).await,
        Command::List => list::run(context).await,
        Command::Pause { queue } => control::set_paused(&queue, true, context).await,
        Command::Resume { queue } => control::set_paused(&queue, false, context).await,
        Command::Purge { queue, consent } => control::purge(&queue, consent, context).await,
        Command::Delete { queue, consent } => control::delete(&queue, consent, context).await,
        Command::DeadLetters(flags) => letters::run(flags, context).await,
        Command::Retry(flags) => retry::retry(flags, context).await,
        Command::Discard(flags) => retry::discard(flags, context).await,
    }
}
