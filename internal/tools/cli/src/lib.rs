//! The commands of `ottla` that work with any Kafka cluster. They reach it through `ottla-client` alone.
//!
//! Each command has a module with its flags. Results go to the standard output, and everything else to the standard
//! error. Text from a cluster passes [`terminal::escaped`] before it reaches a terminal.
//!
//! `mirror` is the crate `ottla-mirror`. The connection, profiles, tables and the terminal are in `ottla-cli-shared`.
//! `children` helps the commands that run other programs, and `escapes` reads separators and templates.

#![allow(clippy::disallowed_methods, reason = "commands use the real time, and tests run them as processes")]

pub mod acl;
mod alert;
mod apply;
mod backup_checks;
mod children;
mod client_config;
mod cluster;
pub mod config;
mod config_file;
pub mod consume;
mod deletion_plan;
pub mod doctor;
pub mod escapes;
mod get;
mod grant;
pub mod group;
pub mod habits;
mod mqtt;
pub mod password;
pub mod produce;
mod profile;
mod queue;
mod quota;
mod retention;
mod schema;
mod topic;
mod transaction;
pub mod user;
mod user_lock;
mod waiting_jobs;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use futures_util::{FutureExt, future::LocalBoxFuture};
use ottla_cli_shared::{context, failure, open_transactions, operator, registry, slow_transfers, units};
pub use ottla_cli_shared::{
    home, interrupt, lookup, own_broker, position, profile_file, properties, properties_file, table,
    terminal, text,
};
pub use ottla_mirror::undelete;

#[cfg(feature = "fuzzing")]
pub use apply::fuzzing;
pub use context::Context;
use context::Options;
use failure::Result;
pub use failure::{Exit, Failure};
#[doc(hidden)]
pub use group::offsets_file;
pub use table::Format;

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create, list, describe, change or delete topics
    Topic(Family<topic::Command>),
    /// Write lines, files or JSON to a topic
    Produce(Single<produce::Flags>),
    /// Print the records of topics
    Consume(Single<consume::Flags>),
    /// Print the last value of a key
    Get(Single<get::Flags>),
    /// Create, run, pause or purge a job queue, and retry its dead jobs
    Queue(Family<queue::Command>),
    /// Add, check, show, delete or import schemas
    Schema(Family<schema::Command>),
    /// Show consumer groups and their lag, move their offsets, or delete them
    Group(Family<group::Command>),
    /// List, describe or abort transactions
    Transaction(Family<transaction::Command>),
    /// Show or change the settings of a topic, a broker or a group
    Config(Family<config::Command>),
    /// Show the brokers, and the APIs that they support
    Cluster(Family<cluster::Command>),
    /// Add, list, disconnect or remove users
    User(Single<user::Flags>),
    /// Add, list or remove permissions
    Acl(Family<acl::Command>),
    /// Show or change the limits of clients
    Quota(Family<quota::Command>),
    /// Make the cluster match a file of topics, queues, users, permissions and quotas
    Apply(Single<apply::Flags>),
    /// Show the sessions and retained messages of MQTT, or disconnect a device
    Mqtt(Family<mqtt::Command>),
    /// Copy topics, groups and permissions to another cluster, and switch over to it
    Mirror(ottla_mirror::Flags),
    /// Save the connections to clusters under names, and select one
    #[command(subcommand)]
    Profile(profile::Command),
    /// Test the alerts that the brokers send
    Alert(Family<alert::Command>),
    /// Find out what is wrong with the connection or the cluster, and how to fix it
    Doctor(Single<doctor::Flags>),
}

/// A command with subcommands, and the options that all commands have.
#[derive(Debug, Args)]
pub struct Family<C: Subcommand> {
    #[command(subcommand)]
    command: C,
    #[command(flatten)]
    options: Options,
}

/// The flags of a command, and the options that all commands have.
#[derive(Debug, Args)]
pub struct Single<F: Args> {
    /// The command's own flags.
    #[command(flatten)]
    pub flags: F,
    /// The shared options.
    #[command(flatten)]
    pub options: Options,
}

/// Runs a command and returns its exit code.
pub fn run(command: Command) -> ExitCode {
    match command {
        Command::Topic(it) => execute(&it.options, async |context| topic::run(it.command, context).await),
        Command::Produce(ref it) if let Some(code) = produce::supervisor::run_if_asked(&it.flags) => code,
        Command::Produce(it) => execute(&it.options, async |context| produce::run(it.flags, context).await),
        Command::Consume(it) => execute(&it.options, async |context| consume::run(it.flags, context).await),
        Command::Get(it) => execute(&it.options, async |context| get::run(it.flags, context).await),
        // Jobs can leave orphans.
        Command::Queue(Family { command: queue::Command::Work(_), .. })
            if let Some(code) = children::run_as_child_of_init() =>
        {
            code
        }
        Command::Queue(it) => execute(&it.options, async |context| queue::run(it.command, context).await),
        Command::Schema(it) => execute(&it.options, async |context| schema::run(it.command, context).await),
        Command::Group(it) => execute(&it.options, async |context| group::run(it.command, context).await),
        Command::Transaction(it) => {
            execute(&it.options, async |context| transaction::run(it.command, context).await)
        }
        Command::Config(it) => execute(&it.options, async |context| config::run(it.command, context).await),
        Command::Cluster(it) => execute(&it.options, async |context| cluster::run(it.command, context).await),
        Command::User(it) => execute(&it.options, async |context| user::run(it.flags.command, context).await),
        Command::Acl(it) => execute(&it.options, async |context| acl::run(it.command, context).await),
        Command::Quota(it) => execute(&it.options, async |context| quota::run(it.command, context).await),
        Command::Apply(it) => execute(&it.options, async |context| apply::run(it.flags, context).await),
        Command::Mqtt(it) => execute(&it.options, async |context| mqtt::run(it.command, context).await),
        Command::Mirror(it) => execute(&it.source(), async |context| ottla_mirror::run(it, context).await),
        Command::Profile(it) => {
            ExitCode::from(profile::run(it).map_or_else(Failure::report, |()| Exit::Success) as u8)
        }
        Command::Alert(it) => execute(&it.options, async |context| alert::run(it.command, context).await),
        Command::Doctor(it) => execute(&it.options, async |context| doctor::run(it.flags, context).await),
    }
}

/// Runs a command on this thread. It may block, because the client has a thread of its own.
pub fn block_on<T>(command: LocalBoxFuture<'_, T>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::other(format!("cannot start: {error}")))?;
    runtime.handle().spawn(terminal::show_waiting());
    let outcome = runtime.block_on(command);
    // A name lookup cannot be cancelled, and must not delay the exit.
    runtime.shutdown_background();
    Ok(outcome)
}

fn execute(options: &Options, run: impl AsyncFnOnce(&Context) -> Result) -> ExitCode {
    let outcome = Context::new(options).and_then(|context| {
        context.check(block_on(run(&context).boxed_local())?);
        Ok(context.exit())
    });
    terminal::clear_progress();
    ExitCode::from(outcome.unwrap_or_else(Failure::report) as u8)
}
