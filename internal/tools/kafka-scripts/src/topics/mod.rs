//! `kafka-topics`: its flags, and the actions that change topics.

mod describe;

use ottla_cli::config;
use ottla_cli_shared::{
    context::{Context, Pair, setting},
    lookup,
};
use ottla_client::{
    Admin, ErrorKind,
    admin::{ConfigResource, NewPartitions, NewTopic},
};

use crate::{
    args::{Args, parsed},
    error::{Exception, Result, illegal_argument},
    output::{line, say},
    script::Script,
    topic_pattern::{self, TopicPattern},
};

pub const SCRIPT: Script = Script {
    name: "kafka-topics",
    class: "TopicCommand",
    flags: "--create --list --describe --alter --delete --topic= --topic-id= --partitions= --replication-factor= \
        --replica-assignment= --config= --delete-config= --if-exists --if-not-exists --exclude-internal \
        --topics-with-overrides --under-replicated-partitions --unavailable-partitions --under-min-isr-partitions \
        --at-min-isr-partitions --partition-size-limit-per-response= --disable-rack-aware --force",
    error_prefix: Some("Error while executing topic command : "),
    run: |args, context| Box::pin(run(args, context)),
};

async fn run(args: &Args, context: &Context) -> Result {
    let action = args.one_of("list describe create alter delete")?;
    if !matches!(action, "list" | "describe") {
        args.required("topic")?;
        args.refuse_repeated("topic partitions replication-factor replica-assignment")?;
    }
    if action == "alter" && !args.has("config delete-config") {
        args.required("partitions")?;
    }
    // A flag that seems to limit a deletion must not be ignored.
    args.refuse_with(
        "delete",
        "partitions replication-factor config delete-config topic-id topics-with-overrides if-not-exists",
    )?;
    args.refuse_with("delete", describe::PARTITION_FILTERS)?;
    args.refuse_with("alter", "replication-factor topic-id")?;
    let admin = &context.admin().await?;
    match action {
        "create" => create(admin, args).await,
        "list" => match &matching(admin, args).await?[..] {
            [] => say!(),
            names => names.iter().try_for_each(|it| line(it)),
        },
        "describe" => describe::run(admin, &existing(admin, args).await?, args).await,
        "alter" => alter(admin, &existing(admin, args).await?, args).await,
        _ => delete(admin, &existing(admin, args).await?, args).await,
    }
}

async fn create(admin: &Admin, args: &Args) -> Result {
    args.refuse_with("replica-assignment", "partitions replication-factor")?;
    let name = args.required("topic")?;
    let settings = settings(args)?;
    if name.contains(['.', '_']) {
        line(
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. \
             To avoid issues it is best to use either, but not both.",
        )?;
    }
    let mut topic = NewTopic::new(name).assignments(assignments(args)?);
    match args.number::<i64>("replication-factor")?.map(i16::try_from) {
        Some(Ok(count @ 1..)) => topic = topic.replication_factor(count),
        Some(_) => {
            return Err(illegal_argument("The replication factor must be between 1 and 32767 inclusive"));
        }
        None => {}
    }
    match args.number("partitions")? {
        Some(count @ 1..) => topic = topic.partitions(count),
        Some(_) => return Err(illegal_argument("The partitions must be greater than 0")),
        None => {}
    }
    let topic = settings.iter().fold(topic, |topic, (name, value)| topic.setting(name, value));
    match admin.create_topics([topic]).await?.remove(0).1 {
        Ok(()) => {
            lookup::wait_until_known(admin, &[name.into()], 1).await;
            config::warn_of_no_effect(admin, ConfigResource::topic(name), &settings).await;
            say!("Created topic {name}.")
        }
        Err(error) if error.code_name() != Some("TOPIC_ALREADY_EXISTS") => Err(error.into()),
        Err(_) if args.has("if-not-exists") => Ok(()),
        Err(error) => {
            Err(Exception::from(error).with_message(format!("Topic '{name}' already exists.")).into())
        }
    }
}

async fn alter(admin: &Admin, names: &[String], args: &Args) -> Result {
    let set = settings(args)?;
    let unset = Vec::from_iter(args.values("delete-config").into_iter().map(String::from));
    let total = args.number::<i32>("partitions")?;
    let assignments = assignments(args)?;
    for topic in lookup::topics(admin, names).await? {
        // Kafka 2 could do this with --zookeeper.
        if args.has("config delete-config") {
            config::change(admin, ConfigResource::topic(&topic.name), &set, &unset).await?;
            say!("Updated config for topic {}.", topic.name)?;
        }
        // Unlike Kafka's script, this accepts the present number, so an init container can run again.
        if let Some(total) = total.filter(|it| usize::try_from(*it) != Ok(topic.partitions.len())) {
            let mut growth = NewPartitions::increase_to(&topic.name, total);
            if !assignments.is_empty() {
                growth = growth.assignments(assignments.iter().skip(topic.partitions.len()).cloned());
            }
            admin.create_partitions([growth]).await?.remove(0).1?;
            lookup::wait_until_known(admin, &[topic.name], total as usize).await;
        }
    }
    Ok(())
}

async fn delete(admin: &Admin, names: &[String], args: &Args) -> Result {
    for (_, result) in admin.delete_topics(names).await? {
        match result {
            Err(error) if args.has("if-exists") && error.kind() == ErrorKind::UnknownTopic => {}
            other => other?,
        }
    }
    Ok(())
}

async fn matching(admin: &Admin, args: &Args) -> Result<Vec<String>> {
    let mut names = topic_pattern::all_names(admin, args.has("exclude-internal")).await?;
    let is_name = |text: &str| text.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
    match args.value("topic").filter(|_| !args.has("topic-id")) {
        // As a regular expression, a.b would also delete a-b.
        Some(name) if args.has("delete alter") && is_name(name) => names.retain(|it| it == name),
        None | Some("") => {}
        Some(text) => {
            let pattern = TopicPattern::new(text)?;
            names.retain(|it| pattern.matches(it));
        }
    }
    Ok(names)
}

/// The same, but `--topic` must match unless the call has `--if-exists`.
async fn existing(admin: &Admin, args: &Args) -> Result<Vec<String>> {
    let names = matching(admin, args).await?;
    match args.value("topic") {
        Some(topic) if names.is_empty() && !args.has("if-exists") => {
            Err(illegal_argument(format!("Topic '{topic}' does not exist as expected")))
        }
        _ => Ok(names),
    }
}

fn settings(args: &Args) -> Result<Vec<Pair>> {
    let parse =
        |text| setting(text).map_err(|fault| illegal_argument(format!("Invalid topic config: {fault}")));
    args.values("config").into_iter().map(parse).collect()
}

/// Parses the brokers of each partition, as in `1:2,2:3`.
fn assignments(args: &Args) -> Result<Vec<Vec<i32>>> {
    const FLAG: &str = "replica-assignment";
    let partitions = args.value(FLAG).unwrap_or_default().split_terminator(',');
    partitions.map(|brokers| brokers.split(':').map(|it| parsed(FLAG, it)).collect()).collect()
}
