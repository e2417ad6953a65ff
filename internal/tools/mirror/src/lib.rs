//! `ottla mirror`: copies one cluster to another. `docs/internals/mirror.md` explains the design.
//!
//! | module | job |
//! |---|---|
//! | `run`, `switch` | the commands |
//! | `rest` | when an idle mirror skips rounds |
//! | `mirror`, `topic`, `partition` | the types that the other modules share |
//! | `selection`, `topics`, `settings` | which topics are copied, and how they look in the target |
//! | `progress`, `offset_map`, `compare`, `strangers`, `conflicts` | how far a partition is copied, and whether it is a copy |
//! | `copier`, `pack` | the records |
//! | `source_group` | lets the source's retention wait for the mirror |
//! | `groups`, `share_groups`, `group_settings` | the offsets and settings of groups |
//! | `permissions`, `acl_notes`, `wider_access` | ACLs and users |
//! | `transactions` | transactional ids |
//! | `behaviour` | a topic's view and schedule |
//! | `left_behind` | warnings and refusals for the features that are not copied |
//! | `undelete` | the copy of one topic for `ottla storage undelete` |
//!
//! The mirror stores nothing on its own machine, and deletes no record. In the source, it changes only the offsets of its own group.

#![allow(clippy::disallowed_methods, reason = "commands use the real time, and tests run them as processes")]

mod acl_notes;
mod behaviour;
#[doc(hidden)]
pub mod commit_text;
mod compare;
mod conflicts;
mod copier;
mod group_settings;
mod groups;
mod left_behind;
mod mirror;
mod notes;
#[doc(hidden)]
pub mod offset_map;
mod pack;
mod partition;
mod permissions;
mod progress;
mod read;
mod report;
mod rest;
mod run;
mod selection;
mod settings;
mod share_groups;
mod source_group;
mod strangers;
mod switch;
mod topic;
mod topics;
mod transactions;
pub mod undelete;
mod wider_access;

use std::{path::PathBuf, time::Duration};

use ottla_cli_shared::{
    context::{Context, Options},
    failure::{Exit, Failure, Result},
    position,
    table::Format,
    terminal,
};
use ottla_client::{Admin, Kafka};

pub use self::selection::OF_BROKERS;
use self::{notes::Notes, selection::Selection};
use crate::mirror::{Consent, Mirror, in_source, in_target};

/// The flags of `ottla mirror`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    clusters: Clusters,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Copy continuously. After a stop or a crash, it continues where it was
    Run(run::Flags),
    /// Show how far each topic is copied. Exits with 6 unless the target has every record
    Status,
    /// Wait until a group has stopped in the source, and give it its exact offsets in the target
    SwitchGroup {
        /// The group
        group: String,
        #[command(flatten)]
        limit: switch::Limit,
    },
    /// Wait until producers and groups have stopped in the source, and the target has everything
    Switch {
        /// How long the source must stay unchanged
        #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = position::duration)]
        quiet_for: Duration,
        #[command(flatten)]
        limit: switch::Limit,
    },
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Clusters and output")]
struct Clusters {
    /// Brokers of the source, separated by commas
    #[arg(long, global = true, value_name = "HOST:PORT")]
    from: Option<String>,
    /// A section of ~/.config/ottla/profiles.toml for the source
    #[arg(long, global = true, value_name = "NAME")]
    from_profile: Option<String>,
    /// A file of client properties for the source
    #[arg(long, global = true, value_name = "FILE")]
    from_properties: Option<PathBuf>,
    /// Brokers of the target, separated by commas
    #[arg(long, global = true, value_name = "HOST:PORT")]
    to: Option<String>,
    /// A section of ~/.config/ottla/profiles.toml for the target
    #[arg(long, global = true, value_name = "NAME")]
    to_profile: Option<String>,
    /// A file of client properties for the target
    #[arg(long, global = true, value_name = "FILE")]
    to_properties: Option<PathBuf>,
    /// How long to wait for one response, and for the clusters at the start [default: 15s]
    #[arg(long, global = true, value_name = "DURATION", value_parser = position::duration)]
    timeout: Option<Duration>,
    /// The form of the output
    #[arg(long, short, global = true, value_name = "FORMAT", default_value = "table")]
    output: Format,
}

impl Flags {
    /// The options of the source, and of the output.
    pub fn source(&self) -> Options {
        let it = &self.clusters;
        Options::one_of_two(
            it.from.clone(),
            it.from_profile.clone(),
            it.from_properties.clone(),
            it.timeout,
            it.output,
        )
    }
}

/// Runs the command. `context` is that of the source.
pub async fn run(flags: Flags, context: &Context) -> Result {
    let Flags { command, clusters: it, selection, consent } = flags;
    let of_target =
        Context::new(&Options::one_of_two(it.to, it.to_profile, it.to_properties, it.timeout, it.output))?;
    for (side, flag) in [(context, "--from"), (&of_target, "--to")] {
        if side.property("bootstrap.servers").or(side.property("metadata.broker.list")).is_none() {
            return Err(Failure::usage(format!("{flag} is missing"))
                .hint("Name the source with --from HOST:PORT, and the target with --to HOST:PORT."));
        }
    }
    let source = connect(context).await.map_err(in_source)?;
    let target = connect(&of_target).await.map_err(in_target)?;
    let keeps_offsets = target.admin().keeps_offsets().await.map_err(in_target)?;
    let is_one_cluster = are_one_cluster(&source.admin(), &target.admin()).await?;
    let mirror = Mirror {
        keeps_offsets,
        is_one_cluster,
        writes_to_source: is_one_cluster && !(keeps_offsets && differ_in_directory(&source, &target).await),
        source,
        target,
        selection,
        consent,
        notes: Notes::default(),
        timeout: context.timeout(),
    };
    terminal::take_over_progress();
    match command {
        Command::Run(flags) => run::run(&mirror, &flags, context.format).await,
        Command::Status => switch::status(&mirror, context).await,
        Command::SwitchGroup { group, limit } => switch::switch_group(&mirror, &group, limit).await,
        Command::Switch { quiet_for, limit } => switch::switch(&mirror, quiet_for, limit).await,
    }
}

async fn connect(side: &Context) -> Result<Kafka> {
    let defaults = [
        ("client.id", "ottla-mirror"),
        ("buffer.memory", "67108864"),
        ("max.partition.fetch.bytes", "4194304"),
    ];
    let flags = [
        ("allow.auto.create.topics", "false"),
        ("isolation.level", "read_committed"),
        ("enable.partition.eof", "true"),
        ("auto.offset.reset", "none"),
    ];
    side.connect(&defaults, &flags).await.map_err(|failure| match failure.exit {
        Exit::Usage => failure,
        _ => failure.hint(format!("`ottla doctor{}` looks for the cause.", side.cluster_flags)),
    })
}

/// Whether both are single brokers with different data directories. A restored backup has all ids of its original.
async fn differ_in_directory(source: &Kafka, target: &Kafka) -> bool {
    let directory = async |admin: Admin| {
        let brokers = admin.describe_cluster().await.ok()?.brokers;
        let [broker] = &brokers[..] else { return None };
        let (_, directories) = admin.describe_log_dirs([broker.id]).await.ok()?.pop()?;
        Some(directories.ok()?.pop().filter(|it| it.error.is_none())?.path)
    };
    directory(source.admin()).await.zip(directory(target.admin()).await).is_some_and(|(from, to)| from != to)
}

/// Neither ids nor addresses are enough: many clusters have the id of a tutorial, and one cluster can have several listeners.
async fn are_one_cluster(source: &Admin, target: &Admin) -> Result<bool> {
    let from = source.describe_cluster().await.map_err(in_source)?;
    let to = target.describe_cluster().await.map_err(in_target)?;
    if from.cluster_id != to.cluster_id || source.keeps_offsets().await? != target.keeps_offsets().await? {
        return Ok(false);
    }
    let topics = source.list_topics().await?;
    let first = Vec::from_iter(topics.first().map(|it| &*it.name));
    let described = [source.describe_topics(first.clone()).await?, target.describe_topics(first).await?];
    let [id, other_id] = described.map(|mut it| it.pop()?.1.ok()?.id);
    Ok((id.is_some() && id == other_id) || from.brokers.iter().any(|it| to.brokers.contains(it)))
}
