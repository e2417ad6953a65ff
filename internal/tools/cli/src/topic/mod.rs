//! `ottla topic`: its flags, and the commands that create, grow and delete.

mod analyze;
mod delete_records;
mod replicas;
mod show;

use clap::value_parser;
use ottla_client::{
    Admin, ErrorKind,
    admin::{ConfigResource, NewPartitions, NewTopic, TopicDescription},
};

use crate::{
    config,
    context::{Context, Pair, setting},
    deletion_plan,
    failure::{Failure, Result},
    lookup,
    position::{self, Position},
    retention,
    table::{Table, row},
    terminal::{self, Consent},
};

/// The subcommands of `ottla topic`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create topics
    Create(Create),
    /// List the topics
    List {
        /// Include Kafka's own topics
        #[arg(long)]
        internal: bool,
    },
    /// Show partitions, offsets, sizes and settings
    Describe {
        /// The topics [default: all]
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
    },
    /// Read a topic, and show the sizes of its records, its keys, and the skew between its partitions
    Analyze(analyze::Flags),
    /// Change the settings, partitions or replicas of a topic
    Alter(Alter),
    /// Add partitions. New records with a key may then go to another partition than before
    AddPartitions {
        /// The topic
        topic: String,
        /// How many partitions to add
        #[arg(value_parser = value_parser!(i32).range(1..))]
        count: i32,
    },
    /// Make the first replica of each partition its leader
    ElectLeaders {
        /// The topic
        topic: String,
        /// Let any replica lead a partition that has no leader. Records that this replica lacks are lost
        #[arg(long)]
        unclean: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Delete the oldest records of a topic
    #[command(after_help = position::HELP)]
    DeleteRecords(DeleteRecords),
    /// Delete topics with all their records
    Delete(Delete),
}

/// The flags of `create`.
#[derive(Debug, clap::Args)]
pub struct Create {
    /// The names
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    /// The number of partitions [default: the broker's num.partitions]
    #[arg(long, short, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// The number of copies [default: the broker's default.replication.factor]
    #[arg(long, short, value_name = "N", alias = "replication-factor", value_parser = value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// A setting, such as retention.ms=7d or retention.bytes=1GiB. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", alias = "config", value_parser = setting)]
    set: Vec<Pair>,
    /// Accept a topic that exists, and leave it as it is
    #[arg(long)]
    if_not_exists: bool,
}

/// The flags of `alter`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").args(["set", "unset", "partitions", "replicas"]).required(true).multiple(true))]
pub struct Alter {
    /// The topic
    topic: String,
    /// Change a setting. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    set: Vec<Pair>,
    /// Return a setting to its default. Can be repeated
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    /// The new number of partitions. It can only grow
    #[arg(long, short, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// The new number of copies. The brokers copy the records in the background
    #[arg(long, short, value_name = "N", alias = "replication-factor", value_parser = value_parser!(u16).range(1..))]
    replicas: Option<u16>,
    #[command(flatten)]
    consent: Consent,
}

/// The flags of `delete-records`.
#[derive(Debug, clap::Args)]
pub struct DeleteRecords {
    /// The topic
    topic: String,
    /// Delete the records before this position; `end` deletes all
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    before: Position,
    /// Only these partitions, separated by commas
    #[arg(long, short, value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Delete the records before this position from the topic's view. An ordered topic needs this unless you delete all records
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    view_before: Option<Position>,
    #[command(flatten)]
    consent: Consent,
}

/// The flags of `delete`.
#[derive(Debug, clap::Args)]
pub struct Delete {
    /// The topics
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    /// Accept a topic that does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    consent: Consent,
}

/// Runs a subcommand.
pub async fn run(command: Command, context: &Context) -> Result {
    let admin = &context.admin().await?;
    match command {
        Command::Create(flags) => create(admin, flags, context).await,
        Command::List { internal } => show::list(admin, internal, context).await,
        Command::Describe { topics } => show::describe(admin, topics, context).await,
        Command::Analyze(flags) => analyze::run(flags, context).await,
        Command::Alter(flags) => alter(admin, flags, context).await,
        Command::AddPartitions { topic, count } => {
            let topic = lookup::topic(admin, &topic).await?;
            let total = count.saturating_add(topic.partitions.len() as i32);
            grow(admin, &topic, total).await?;
            let table = Table::of(&["topic", "partitions"], [row![topic.name, total]]);
            context.print_changes(&table, |row| format!("Topic {} has {} partitions now.", row[0], row[1]))
        }
        Command::ElectLeaders { topic, unclean, consent } => {
            let topic = lookup::topic(admin, &topic).await?;
            if unclean {
                consent.ask("Accept the loss of records that the new leaders lack?")?;
            }
            replicas::elect_leaders(admin, &topic, unclean, context).await
        }
        Command::DeleteRecords(flags) => delete_records::run(admin, flags, context).await,
        Command::Delete(flags) => delete(admin, flags, context).await,
    }
}

async fn create(admin: &Admin, flags: Create, context: &Context) -> Result {
    let topics = lookup::distinct(&flags.topics).into_iter().map(|name| {
        let topic = flags.partitions.into_iter().fold(NewTopic::new(name), NewTopic::partitions);
        let topic = flags.replicas.into_iter().fold(topic, NewTopic::replication_factor);
        flags.set.iter().fold(topic, |topic, (name, value)| topic.setting(name, value))
    });
    let mut created = Vec::new();
    for (name, result) in admin.create_topics(topics).await? {
        match result {
            Ok(()) => created.push(name),
            Err(error) if flags.if_not_exists && error.code_name() == Some("TOPIC_ALREADY_EXISTS") => {}
            Err(error) => context.fail(error.into()),
        }
    }
    lookup::wait_until_known(admin, &created, 1).await;
    if let Some(name) = created.first() {
        config::warn_of_no_effect(admin, ConfigResource::topic(name), &flags.set).await;
    }
    // By default, a single Ottla broker accepts any number of replicas.
    if let Some(wanted @ 2..) = flags.replicas
        && !created.is_empty()
        && admin.describe_cluster().await.is_ok_and(|cluster| cluster.brokers.len() == 1)
    {
        terminal::note(&format!("The cluster has one broker, so it keeps one copy instead of {wanted}."));
    }
    let table = Table::of(&["topic"], created.iter().map(|name| row![name]));
    let view = flags.set.iter().rfind(|(name, _)| name == lookup::ORDER_VIEW);
    let with_view = view.map(|(_, view)| format!(" and its view {}", view.trim())).unwrap_or_default();
    context.print_changes(&table, |row| format!("Created topic {}{with_view}.", row[0]))
}

async fn alter(admin: &Admin, flags: Alter, context: &Context) -> Result {
    let name = &flags.topic;
    let topic = lookup::topic(admin, name).await?;
    if let Some(count) = flags.replicas
        && topic.partitions.iter().any(|it| it.replicas.len() > count.into())
    {
        flags.consent.ask(&format!("Delete all but {count} of the copies of topic {name}?"))?;
    }
    retention::confirm(admin, &ConfigResource::topic(name), (&flags.set, &flags.unset), flags.consent)
        .await?;
    let mut changes = Table::new(config::CHANGE_COLUMNS);
    let steps = async {
        // Settings come first, because a mistake in them should stop the changes that cannot be undone.
        if !(flags.set.is_empty() && flags.unset.is_empty()) {
            changes = config::change(admin, ConfigResource::topic(name), &flags.set, &flags.unset).await?;
        }
        if let Some(total) = flags.partitions {
            grow(admin, &topic, total).await?;
            changes.push(row!["partitions", total.to_string()]);
        }
        if let Some(count) = flags.replicas {
            replicas::set_count(admin, &lookup::topic(admin, name).await?, count.into()).await?;
            changes.push(row!["replicas", count.to_string()]);
        }
        Ok(())
    };
    let outcome: Result = steps.await;
    config::print_changes(&changes, &flags.unset, context).and(outcome)
}

async fn grow(admin: &Admin, topic: &TopicDescription, total: i32) -> Result {
    let name = &topic.name;
    let count = topic.partitions.len();
    if count > total as usize {
        return Err(Failure::usage(format!(
            "topic {name} has {count} partitions, and the number can only grow"
        ))
        .hint("Create a smaller topic, and copy the records."));
    }
    if count < total as usize {
        admin.create_partitions([NewPartitions::increase_to(name, total)]).await?.remove(0).1?;
        lookup::wait_until_known(admin, std::slice::from_ref(name), total as usize).await;
    }
    Ok(())
}

async fn delete(admin: &Admin, flags: Delete, context: &Context) -> Result {
    let names = lookup::distinct(&flags.topics);
    let topics = names.iter().copied().map(ConfigResource::topic);
    let described = admin
        .describe_named_configs(topics, &[lookup::ORDER_VIEW, lookup::SCHEDULE_TARGET])
        .await
        .unwrap_or_default();
    let setting = |index: usize, name: &str| described.get(index)?.1.as_ref().ok()?.get(name)?.value.clone();
    let views = (0..names.len()).filter_map(|index| setting(index, lookup::ORDER_VIEW));
    let all = Vec::from_iter(flags.topics.iter().cloned().chain(views));
    let all = lookup::distinct(&all);
    let question = format!("Delete {} with all records?", all.join(", "));
    let has_schedule = |index| setting(index, lookup::SCHEDULE_TARGET).is_some_and(|it| !it.is_empty());
    let sources = Vec::from_iter(names.iter().enumerate().map(|(index, name)| (*name, has_schedule(index))));
    deletion_plan::confirm_deletion(admin, &all, &sources, &question, flags.consent).await?;
    let mut table = Table::new(&["topic"]);
    for (name, result) in admin.delete_topics(names).await? {
        match result {
            Ok(()) => table.push(row![name]),
            Err(error) if flags.if_exists && error.kind() == ErrorKind::UnknownTopic => {}
            Err(error) => context.fail(lookup::topic_failure(admin, &name, error).await),
        }
    }
    context.print_changes(&table, |row| format!("Deleted topic {}.", row[0]))
}
