//! `ottla transaction`: transactional ids, and transactions that hold back readers.

use jiff::Timestamp;
use ottla_cli_shared::open_transactions::{self, OpenTransaction, Owner};
use ottla_client::{Admin, admin::TransactionDescription};

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup,
    table::{Cell, Table, row},
    terminal::{Consent, quoted},
};

/// The state of a transaction that is neither committed nor aborted.
const ONGOING: &str = "Ongoing";

/// The subcommands of `ottla transaction`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the transactional ids, or the open transactions in topics
    List {
        /// List the open transactions in this topic. Can be repeated
        #[arg(long, short)]
        topic: Vec<String>,
        /// List the open transactions that no coordinator knows
        #[arg(long)]
        hanging: bool,
    },
    /// Show the last transaction of transactional ids
    Describe {
        /// The transactional ids
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
    },
    /// Abort an open transaction and fence its producer, or abort hanging transactions
    Abort {
        /// The transactional id
        #[arg(required_unless_present = "topic", conflicts_with_all = ["topic", "partition"])]
        id: Option<String>,
        /// Abort the hanging transactions in this topic
        #[arg(long, short)]
        topic: Option<String>,
        /// Only in these partitions. Can be repeated
        #[arg(long, short, value_delimiter = ',')]
        partition: Vec<i32>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Runs a subcommand.
pub async fn run(command: Command, context: &Context) -> Result {
    let admin = &context.admin().await?;
    match command {
        Command::List { topic, hanging: false } if topic.is_empty() => list(admin, context).await,
        Command::List { topic, hanging } => list_open(admin, topic, hanging, context).await,
        Command::Describe { ids } => describe(admin, &ids, context).await,
        Command::Abort { id: Some(id), consent, .. } => abort(admin, &id, consent, context).await,
        Command::Abort { topic, partition, consent, .. } => {
            abort_hanging(admin, &topic.unwrap_or_default(), &partition, consent, context).await
        }
    }
}

async fn list(admin: &Admin, context: &Context) -> Result {
    let list = admin.list_transactions().await?;
    list.failures.into_iter().for_each(|(_, error)| context.fail(error.into()));
    let rows = list.transactions.into_iter().map(|it| row![it.id, it.state, it.producer_id]);
    let table = Table::of(&["id", "state", "producer_id"], rows);
    context.print_or(&table, "There are no transactional ids that you may see.")
}

async fn list_open(admin: &Admin, mut topics: Vec<String>, only_hanging: bool, context: &Context) -> Result {
    if topics.is_empty() {
        topics.extend(admin.list_topics().await?.into_iter().map(|it| it.name));
    }
    let mut partitions = Vec::new();
    for topic in lookup::topics(admin, &topics).await? {
        partitions.extend(lookup::partitions(&topic, &[])?);
    }
    let open = open_transactions::find(admin, &partitions).await?;
    if only_hanging {
        check_known(&open)?;
    }
    let rows = open.iter().filter(|it| !only_hanging || it.owner == Owner::Missing).map(|it| {
        let (id, state) = match &it.owner {
            Owner::Id(id, described) => (Some(&**id), &*described.state),
            Owner::Missing => (None, "Hanging"),
            Owner::Hidden | Owner::Unknown => (None, "Unknown"),
        };
        row![&*it.partition.0, it.partition.1, it.first_offset, id, state, it.producer.id]
    });
    let table = Table::of(&["topic", "partition", "first_offset", "id", "state", "producer_id"], rows);
    context.print_or(&table, if only_hanging { "No transaction hangs." } else { "No transaction is open." })
}

async fn describe(admin: &Admin, ids: &[String], context: &Context) -> Result {
    let mut table =
        Table::new(&["id", "state", "producer_id", "epoch", "timeout_ms", "started", "partitions"]);
    for (id, described) in admin.describe_transactions(lookup::distinct(ids)).await? {
        let Some(it) = context.check(found(&id, described)) else { continue };
        let started =
            it.start_timestamp.and_then(|ms| Some(format!("{:.0}", Timestamp::from_millisecond(ms).ok()?)));
        let partitions = it.partitions.iter().map(|(topic, number)| format!("{topic}:{number}").into());
        let epoch = i64::from(it.producer_epoch);
        let timeout = i64::try_from(it.timeout.as_millis()).ok();
        table.push(row![
            id,
            it.state,
            it.producer_id,
            epoch,
            timeout,
            started,
            Cell::List(partitions.collect())
        ]);
    }
    context.print(&table)
}

async fn abort(admin: &Admin, id: &str, consent: Consent, context: &Context) -> Result {
    let state = found(id, admin.describe_transactions([id]).await?.remove(0).1)?.state;
    if state != ONGOING {
        return Err(Failure::new(
            Exit::NotFound,
            format!("{id} has no open transaction: its state is {state}"),
        ));
    }
    consent.ask(&format!("Abort the transaction of {id}, and fence its producer?"))?;
    admin.abort_transaction(id).await?;
    // The producer may have committed in the meantime.
    let sentence =
        |row: &[String]| format!("Fenced the producer of {}, and aborted what it had not committed.", row[0]);
    context.print_changes(&Table::of(&["id"], [row![id]]), sentence)
}

async fn abort_hanging(
    admin: &Admin,
    topic: &str,
    chosen: &[i32],
    consent: Consent,
    context: &Context,
) -> Result {
    let partitions = lookup::partitions(&lookup::topic(admin, topic).await?, chosen)?;
    let open = open_transactions::find(admin, &partitions).await?;
    check_known(&open)?;
    if open.iter().all(|it| it.owner != Owner::Missing) {
        let failure =
            Failure::new(Exit::NotFound, format!("no transaction hangs in these partitions of {topic}"));
        return Err(match open.first().map(|it| &it.owner) {
            Some(Owner::Id(id, _)) => {
                failure.hint(format!("`ottla transaction abort {}` aborts an open one.", quoted(id)))
            }
            _ => failure,
        });
    }
    consent
        .ask(&format!("Abort the hanging transactions in {topic}? Their records will never be committed."))?;
    let mut table = Table::new(&["topic", "partition", "first_offset"]);
    // Look again, because the user may have taken a long time.
    let open = open_transactions::find(admin, &partitions).await?;
    check_known(&open)?;
    for it in open.iter().filter(|it| it.owner == Owner::Missing) {
        if context.check(admin.abort_hanging_transaction(topic, it.partition.1, &it.producer).await).is_some()
        {
            table.push(row![topic, it.partition.1, it.first_offset]);
        }
    }
    context.print_changes(&table, |row| {
        format!("Aborted the transaction at offset {} of {}:{}.", row[2], row[0], row[1])
    })
}

/// Fails if nobody can tell whether one of these transactions hangs.
fn check_known(open: &[OpenTransaction]) -> Result {
    let Some(it) = open.iter().find(|it| it.owner == Owner::Unknown) else { return Ok(()) };
    let (topic, number) = &it.partition;
    let message = format!(
        "it is unknown whether the transaction at offset {} of {topic}:{number} hangs: this user may not see all transactional ids",
        it.first_offset
    );
    Err(Failure::new(Exit::Denied, message)
        .hint("Only an Ottla after 0.6.0 tells, if all its brokers answer. With Kafka, run kafka-transactions.sh as a super user."))
}

fn found(
    id: &str,
    described: Result<TransactionDescription, ottla_client::Error>,
) -> Result<TransactionDescription> {
    described.map_err(|error| match error.code_name() {
        Some("TRANSACTIONAL_ID_NOT_FOUND") => {
            Failure::new(Exit::NotFound, format!("there is no transactional id {id}"))
                .hint("`ottla transaction list` lists the ids.")
        }
        _ => error.into(),
    })
}
