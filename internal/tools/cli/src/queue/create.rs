//! `ottla queue create`.
//!
//! Each step adds only what is missing, so a second run completes a failed one. The start offsets come last, because workers
//! take them as the sign that the queue exists.

use clap::value_parser;
use ottla_client::{
    Admin, ErrorKind,
    admin::{ConfigEntry, ConfigResource, ConfigSource, NewTopic},
};

use crate::{
    config,
    context::{Context, Pair, setting},
    failure::{Failure, Result},
    lookup::{self, WORK_QUEUE},
    operator,
    position::Position,
    retention,
    table::{Table, row},
    terminal::{self, Consent},
};

pub const OFFSET_RESET: &str = "share.auto.offset.reset";
pub const LETTERS_TOPIC: &str = "errors.deadletterqueue.topic.name";

pub const GROUP_DEFAULTS: &[(&str, &str)] = &[
    (WORK_QUEUE, "true"),
    (OFFSET_RESET, "earliest"),
    ("share.isolation.level", "read_committed"),
    // A partition with few jobs does not pause in an outage, so the retries alone must outlast a deployment.
    ("share.delivery.count.limit", "10"),
    ("share.retry.backoff.ms", "1000"),
    ("errors.deadletterqueue.copy.record.enable", "true"),
];
pub const WAITS: (&str, &str) = ("retention.wait.for.queues", "true");
pub const TAKES_LETTERS: (&str, &str) = (lookup::DEAD_LETTERS_ENABLE, "true");
/// A new topic must not inherit compaction, which would remove jobs.
pub const NO_COMPACTION: (&str, &str) = ("cleanup.policy", "delete");
pub const LETTERS_AT_RISK: &str = "a dead letter can replace an earlier one with its key";
/// A dead letter can be the last copy of its job.
pub const KEEPS_ALL: &[(&str, &str)] = &[NO_COMPACTION, ("retention.ms", "-1"), ("retention.bytes", "-1")];

/// The flags of `create`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The name of the queue and of its share group
    queue: String,
    /// The topic with the jobs [default: the topics that the group reads, or else the queue's name]
    #[arg(long, short)]
    topic: Option<String>,
    /// The number of partitions of a new topic. It does not limit the workers [default: the broker's num.partitions]
    #[arg(long, short, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// A setting of the group or the topic, such as share.delivery.count.limit=3. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    set: Vec<Pair>,
    #[command(flatten)]
    consent: Consent,
}

/// The dead-letter topic of a queue.
pub struct Letters {
    pub topic: String,
    /// The settings that must replace those of the topic. One that the broker has created has the retention of its source.
    pub lifted: Vec<Pair>,
}

struct Setup<'a> {
    admin: &'a Admin,
    has_changed: bool,
}

pub async fn run(flags: Flags, context: &Context) -> Result {
    let admin = &context.admin().await?;
    let queue = &flags.queue;
    let begun = lookup::queue_topics(admin, queue).await?;
    let is_new = begun.is_empty();
    let topics = match flags.topic {
        None if !is_new => begun,
        topic => vec![topic.unwrap_or_else(|| queue.clone())],
    };
    let (of_group, of_topic): (Vec<_>, Vec<_>) = flags.set.into_iter().partition(|it| is_of_group(&it.0));
    let group = ConfigResource::group(queue);
    let mut setup = Setup { admin, has_changed: false };
    let present = setup.settings(&group, &[WORK_QUEUE, OFFSET_RESET, LETTERS_TOPIC]).await?;
    if present.iter().all(|it| it.name != WORK_QUEUE) {
        return Err(Failure::other("this command needs an Ottla broker"));
    }
    let chosen = |name| given_value(&of_group, name).or_else(|| own_value(&present, name));
    let Letters { topic: letters, lifted } = choose_letters(admin, queue, chosen(LETTERS_TOPIC)).await?;
    if letters.is_empty() || topics.contains(&letters) {
        return Err(Failure::usage("a queue needs a separate topic for its dead letters")
            .hint(format!("Name one with --set {LETTERS_TOPIC}=dlq.NAME.")));
    }
    let start = start_of(chosen(OFFSET_RESET).unwrap_or_default())?;
    if !of_topic.is_empty() {
        for (topic, found) in admin.describe_topics(&topics[..]).await? {
            if found.is_ok() {
                retention::confirm(admin, &ConfigResource::topic(&topic), (&of_topic, &[]), flags.consent)
                    .await?;
            }
        }
    }

    if lifted.is_empty() && own_value(&present, LETTERS_TOPIC) != Some(&letters) {
        confirm_compacted_letters(&setup, &letters, flags.consent).await?;
    }

    let steps = async {
        for topic in &topics {
            setup.add_topic(topic, flags.partitions, &[NO_COMPACTION], &of_topic).await?;
            setup.configure(&ConfigResource::topic(topic), &[WAITS], &of_topic).await?;
        }
        setup.add_topic(&letters, None, KEEPS_ALL, &[]).await?;
        setup.configure(&ConfigResource::topic(&letters), &[TAKES_LETTERS], &lifted).await?;
        setup.configure(&group, &[GROUP_DEFAULTS, &[(LETTERS_TOPIC, &letters)]].concat(), &of_group).await?;
        for topic in &topics {
            setup.add_offsets(queue, topic, start).await?;
        }
        Ok(())
    };
    let outcome: Result = steps.await;
    if context.check(outcome).is_none() {
        if setup.has_changed {
            terminal::note("The queue is incomplete. Fix the cause, and run the command again.");
        }
        return Ok(());
    }
    let (result, verb) = match setup.has_changed {
        true if is_new => ("created", "Created"),
        true => ("updated", "Updated"),
        false => ("unchanged", "Found"),
    };
    let table = Table::of(
        &["queue", "topics", "dead_letter_topic", "result"],
        [row![queue, topics, letters, result]],
    );
    context.print_changes(&table, |row| {
        format!("{verb} queue {}, with jobs in topic {} and dead letters in {}.", row[0], row[1], row[2])
    })
}

/// Whether a setting belongs to a queue's group, and not to its topic.
pub fn is_of_group(name: &str) -> bool {
    name.starts_with("share.") || name.starts_with("errors.deadletterqueue.")
}

/// The default name of a queue's dead-letter topic.
pub fn default_letters(queue: &str) -> String {
    format!("dlq.{queue}")
}

/// Unless the user has `chosen` another topic, a queue takes over the one that the broker has created for its group.
pub async fn choose_letters(admin: &Admin, queue: &str, chosen: Option<&str>) -> Result<Letters> {
    let mut brokers = operator::brokers(admin).await?;
    let description = operator::describe_queue(admin, &mut brokers, queue).await?.unwrap_or_default();
    let (named, of_broker) = (description.named_letter_topic, description.default_letter_topic);
    let in_use = of_broker.as_deref().filter(|_| named.is_none() || named == of_broker);
    let topic = chosen.or(in_use).map_or_else(|| default_letters(queue), String::from);
    let takes_over = of_broker.as_deref() == Some(&*topic) && named != of_broker;
    let lifted = KEEPS_ALL.iter().filter(|_| takes_over).map(|&(name, value)| (name.into(), value.into()));
    Ok(Letters { topic, lifted: lifted.collect() })
}

/// Warns that a topic of a queue is compacted.
pub fn warn_of_compaction(topic: &str) {
    terminal::note(&format!(
        "warning: topic {topic} is compacted, so a record can replace an earlier one with its key."
    ));
}

/// Asks before a queue gets a compacted dead-letter topic. In a topic of jobs, compaction waits for the queue.
async fn confirm_compacted_letters(setup: &Setup<'_>, topic: &str, consent: Consent) -> Result {
    let exists = setup.admin.describe_topics([topic]).await?.remove(0).1.is_ok();
    if exists && setup.is_compacted(topic).await? {
        consent
            .ask(&format!("Topic {topic} is compacted, so {LETTERS_AT_RISK}. Use it for dead letters?"))?;
    }
    Ok(())
}

/// Lets a queue begin to read a topic.
pub async fn begin(admin: &Admin, queue: &str, topic: &str, start: Position) -> Result {
    Setup { admin, has_changed: false }.add_offsets(queue, topic, start).await
}

impl Setup<'_> {
    /// Creates a topic if it is missing. A user who finds the topic needs no permission to create it.
    async fn add_topic(
        &mut self,
        name: &str,
        partitions: Option<i32>,
        defaults: &[(&str, &str)],
        given: &[Pair],
    ) -> Result {
        let names = [name.to_owned()];
        match self.admin.describe_topics(&names[..]).await?.remove(0).1 {
            Ok(topic) => {
                let count = topic.partitions.len();
                if partitions.is_some_and(|it| it as usize != count) {
                    terminal::note(&format!(
                        "Topic {name} exists, and keeps its number of partitions: {count}."
                    ));
                }
                if self.is_compacted(name).await? {
                    warn_of_compaction(name);
                }
                return Ok(());
            }
            Err(error) if error.kind() == ErrorKind::UnknownTopic => {}
            Err(error) => return Err(error.into()),
        }
        let mut topic = partitions.into_iter().fold(NewTopic::new(name), NewTopic::partitions);
        for (name, value) in merged(defaults, given) {
            topic = topic.setting(name, value);
        }
        match self.admin.create_topics([topic]).await?.remove(0).1 {
            Ok(()) => self.has_changed = true,
            Err(error) if error.code_name() == Some("TOPIC_ALREADY_EXISTS") => {}
            Err(error) => return Err(error.into()),
        }
        lookup::wait_until_known(self.admin, &names, 1).await;
        Ok(())
    }

    /// Applies the given settings, and each default for which the resource has no value of its own.
    async fn configure(
        &mut self,
        resource: &ConfigResource,
        defaults: &[(&str, &str)],
        given: &[Pair],
    ) -> Result {
        let wanted = merged(defaults, given);
        let mut changes = Vec::new();
        let present = self.settings(resource, &Vec::from_iter(wanted.iter().map(|it| it.0))).await?;
        for (name, value) in wanted {
            match own_value(&present, name) {
                Some(own) if own == value => {}
                Some(own) if given_value(given, name).is_none() => {
                    terminal::note(&format!("Kept {name}={own}. A new queue has {value}."));
                }
                _ => changes.push((name.to_owned(), value.to_owned())),
            }
        }
        if !changes.is_empty() {
            config::change(self.admin, resource.clone(), &changes, &[]).await?;
            self.has_changed = true;
        }
        Ok(())
    }

    /// Stores a start offset for each partition that has none.
    async fn add_offsets(&mut self, queue: &str, topic: &str, start: Position) -> Result {
        let partitions = lookup::partitions(&lookup::topic(self.admin, topic).await?, &[])?;
        let stored = self.admin.list_share_group_offsets([queue]).await?.remove(0).1?;
        let missing = Vec::from_iter(partitions.iter().filter(|it| !stored.contains_key(*it)).cloned());
        if missing.is_empty() {
            return Ok(());
        }
        // All records of an added partition are new to the group.
        let start = if missing.len() < partitions.len() { Position::Beginning } else { start };
        let offsets = start.offsets(self.admin, &missing).await?;
        let starts =
            Vec::from_iter(missing.into_iter().zip(offsets).map(|((topic, number), at)| (topic, number, at)));
        match self.admin.alter_share_group_offsets(queue, starts).await {
            Ok(results) => results.into_iter().try_for_each(|(.., result)| result)?,
            // Running members begin the partitions of their topics themselves.
            Err(error) if error.code_name() == Some("NON_EMPTY_GROUP") => {
                terminal::note(&format!(
                    "The group has members, and begins topic {topic} when one of them reads it. If none does, stop them, and run the command again."
                ));
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        }
        self.has_changed = true;
        Ok(())
    }

    async fn is_compacted(&self, topic: &str) -> Result<bool> {
        let policy = self.settings(&ConfigResource::topic(topic), &[NO_COMPACTION.0]).await?;
        Ok(policy.iter().flat_map(|it| &it.value).any(|it| it.contains("compact")))
    }

    async fn settings(&self, resource: &ConfigResource, names: &[&str]) -> Result<Vec<ConfigEntry>> {
        Ok(self.admin.describe_named_configs([resource.clone()], names).await?.remove(0).1?.entries)
    }
}

/// The position that a value of `share.auto.offset.reset` stands for.
pub fn start_of(rule: &str) -> Result<Position> {
    match rule.strip_prefix("by_duration:") {
        Some(age) => age.parse().map_err(|_| Failure::usage(format!("{OFFSET_RESET} has no valid duration"))),
        None if rule.eq_ignore_ascii_case("latest") => Ok(Position::End),
        None => Ok(Position::Beginning),
    }
}

/// Each setting once. The last value counts.
fn merged<'a>(defaults: &[(&'a str, &'a str)], given: &'a [Pair]) -> Vec<(&'a str, &'a str)> {
    let mut all = defaults.to_vec();
    for (name, value) in given {
        all.retain(|it| it.0 != name);
        all.push((name, value));
    }
    all
}

fn given_value<'a>(given: &'a [Pair], name: &str) -> Option<&'a str> {
    given.iter().rfind(|it| it.0 == name).map(|it| &*it.1)
}

/// The value that somebody has set for this topic or group.
fn own_value<'a>(entries: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    let entry = entries.iter().find(|it| it.name == name)?;
    let is_own = matches!(entry.source, ConfigSource::DynamicTopicConfig | ConfigSource::DynamicGroupConfig);
    entry.value.as_deref().filter(|_| is_own)
}
