//! `ottla consume`: `source` reads the chosen records, `matching` filters them, `decode` and `template` shape them, and
//! `output` writes them. `ottla topic analyze` reads in the same way, and `share` reads from a queue.
//! `range_reader` serves the commands that look for keys.

pub(crate) mod compaction;
pub(crate) mod decode;
mod growth;
pub(crate) mod matching;
pub(crate) mod output;
mod range;
pub(crate) mod range_reader;
mod schemas;
pub(crate) mod share;
mod share_batch;
pub(crate) mod source;
pub mod template;
pub(crate) mod unreadable;

use std::{
    pin::pin,
    task::{self, Poll, Waker},
    time::{Duration, Instant},
};

use ottla_client::{
    Error,
    consumer::{Event, Record},
};

use ottla_schema::ProtobufChoice;
use ottla_search::Encoding;

use self::{output::Output, source::Source, template::Template, unreadable::check_storage};
use crate::{
    context::Context,
    escapes::Separator,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    lookup,
    position::{self, Position},
    terminal,
};

/// How often an idle command looks at its output and its time limits.
const TICK: Duration = Duration::from_millis(100);
/// How often an idle command checks that the cluster answers.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The flags of `ottla consume`.
#[derive(Debug, Default, clap::Args)]
#[command(after_help = format!("{}\n\n{}", position::HELP, template::HELP))]
pub struct Flags {
    /// The topics to read
    #[arg(value_name = "TOPIC", required_unless_present = "include")]
    pub(crate) topics: Vec<String>,
    /// Whether the command waits for a broker that has gone, even if it has a timeout.
    #[arg(skip)]
    pub outlasts_outages: bool,
    /// Whether a group also commits the records that still wait in a pipe.
    #[arg(skip)]
    pub commits_unread: bool,
    /// Whether a partition ends at an open transaction. Otherwise the command waits for it, and then fails.
    #[arg(skip)]
    pub stops_at_transactions: bool,
    /// Read the topics whose whole name matches
    #[arg(long, value_name = "REGEX", conflicts_with = "topics")]
    pub(crate) include: Option<String>,
    /// Read the view of an ordered topic, which has the records of all partitions in one order
    #[arg(long, conflicts_with_all = ["include", "partition"])]
    pub(crate) ordered: bool,
    /// With `--ordered`, the topic that the user has named. Its subjects count for the view.
    #[arg(skip)]
    pub(crate) viewed: Option<String>,
    /// Where to start in each partition, unless the group has committed an offset [default: beginning]
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    pub(crate) from: Option<Position>,
    /// Stop before this position, or at the end if that comes first [default: wait for new records]
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    pub(crate) until: Option<Position>,
    /// Stop after this many records
    #[arg(long, short = 'n', value_name = "N")]
    pub(crate) count: Option<u64>,
    /// Stop if nothing arrives for this long
    #[arg(long, value_name = "DURATION", value_parser = position::duration)]
    pub(crate) idle: Option<Duration>,
    /// Join this group, and commit the printed records
    #[arg(long, short, conflicts_with = "partition")]
    pub(crate) group: Option<String>,
    /// Join this share group, and accept the printed records. To run a program for each job, use `ottla queue work`
    #[arg(long, value_name = "GROUP")]
    #[arg(conflicts_with_all = ["group", "include", "partition", "from", "until", "read_committed", "grep", "text", "filter"])]
    pub(crate) share: Option<String>,
    /// With --share: acquire, print and accept up to this many records at a time [default: 1, or up to 500 into a file]
    #[arg(long, value_name = "N", requires = "share", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) batch: Option<u16>,
    /// Read only these partitions. Can be repeated
    #[arg(long, short, value_delimiter = ',')]
    pub(crate) partition: Vec<i32>,
    /// Skip aborted transactions, and wait for open ones. This is the default, unless you set isolation.level
    #[arg(long)]
    pub(crate) read_committed: bool,
    #[command(flatten)]
    pub(crate) matching: Box<matching::Flags>,
    /// How to print a record [default: '%s\n']
    #[arg(long, short, value_name = "TEMPLATE", allow_hyphen_values = true)]
    pub format: Option<Template>,
    /// Print the key and this text before each value
    #[arg(long, short = 'K', value_name = "TEXT", conflicts_with = "format")]
    pub(crate) key_separator: Option<Separator>,
    /// Print this text for a null key, value or header value [default: nothing]
    #[arg(long, value_name = "TEXT")]
    pub(crate) null: Option<String>,
    /// How to show keys. Numbers are big-endian
    #[arg(long, value_name = "TYPE", value_parser = decode::encodings())]
    pub(crate) key_as: Option<Encoding>,
    /// How to show values
    #[arg(long, value_name = "TYPE", value_parser = decode::encodings())]
    pub(crate) value_as: Option<Encoding>,
    /// How to read ambiguous Protobuf records: java or python for their writer, or a message's name for KafkaJS
    #[arg(long, value_name = "CHOICE")]
    pub(crate) protobuf_as: Option<ProtobufChoice>,
    /// Decode with the schemas of this registry [default: the property schema.registry.url, or the broker's registry]
    #[arg(long, value_name = "URL")]
    pub(crate) schema_registry: Option<String>,
    /// Print no progress and no final count
    #[arg(long, short)]
    pub(crate) quiet: bool,
}

/// Where the records go.
pub(crate) trait Sink {
    fn take(&mut self, record: Record) -> Result;

    fn flush(&mut self) -> Result {
        Ok(())
    }

    /// The number of records that count for `--count`.
    fn count(&self) -> u64 {
        0
    }

    /// Whether the reader has closed the pipe.
    fn is_closed(&self) -> bool {
        false
    }

    /// Says in the progress line why nothing is printed.
    fn show_waiting(&mut self, _awaited: &str) {}
}

impl Sink for &mut dyn FnMut(&Record) -> Result {
    fn take(&mut self, record: Record) -> Result {
        self(&record)
    }
}

/// Calls `each` with all committed records that a topic has now.
pub async fn for_each(topic: &str, mut each: &mut dyn FnMut(&Record) -> Result, context: &Context) -> Result {
    let flags = Flags {
        topics: vec![topic.into()],
        until: Some(Position::End),
        read_committed: true,
        ..Flags::default()
    };
    read_all(&flags, &mut each, &Interrupt::listen()?, context).await
}

/// Gives a sink all records up to `--until`.
pub(crate) async fn read_all(
    flags: &Flags,
    sink: &mut dyn Sink,
    interrupt: &Interrupt,
    context: &Context,
) -> Result {
    let mut source = Source::open(flags, context).await?;
    copy(&mut source, sink, interrupt, flags, context).await
}

/// Prints records until a limit, a signal or a failure. Then it flushes, commits and leaves the group.
pub async fn run(mut flags: Flags, context: &Context) -> Result {
    if flags.ordered {
        flags.viewed = flags.topics.first().cloned();
        flags.topics = vec![view(&flags.topics, context).await?];
    }
    if let Some(group) = &flags.share {
        return share::run(group, &flags, context).await;
    }
    print_topics(&flags, context).await.map(drop)
}

/// How [`print_topics`] has ended.
pub struct Printed {
    pub count: u64,
    pub is_interrupted: bool,
    /// Whether `--idle` has ended it.
    pub is_idle: bool,
}

/// [`run`] without `--ordered` and `--share`.
pub async fn print_topics(flags: &Flags, context: &Context) -> Result<Printed> {
    let mut output = Output::new(flags, context)?;
    let mut source = Source::open(flags, context).await?;
    output.decoder.connect(&source.admin);
    let interrupt = Interrupt::listen()?;
    output.interrupt = Some(interrupt.clone());
    terminal::take_over_progress();
    context.check(copy(&mut source, &mut output, &interrupt, flags, context).await);
    context.check(output.flush());
    let is_complete = is_done(&source, &output, flags);
    let closed = source.close().await;
    // A member that could not join repeats its error, and has nothing to commit.
    if output.has_read() || context.exit() == Exit::Success {
        context.check(closed);
    }
    output.skipped.warn();
    if interrupt.has_arrived() && !flags.quiet {
        terminal::note(&format!("{}.", output.summary()));
    }
    let is_interrupted = interrupt.has_arrived();
    let is_idle = !is_complete && !is_interrupted && !output.is_closed() && context.exit() == Exit::Success;
    Ok(Printed { count: output.count(), is_interrupted, is_idle })
}

async fn view(topics: &[String], context: &Context) -> Result<String> {
    let [topic] = lookup::distinct(topics)[..] else {
        return Err(Failure::usage(
            "--ordered reads one topic, because different topics have no common order",
        ));
    };
    lookup::view(&context.admin().await?, topic).await?.ok_or_else(|| {
        Failure::usage(format!("topic {topic} has no view"))
            .hint("Read a plain topic or a view without --ordered. A new topic gets a view with `--set order.view=NAME`.")
    })
}

async fn copy(
    source: &mut Source,
    output: &mut dyn Sink,
    interrupt: &Interrupt,
    flags: &Flags,
    context: &Context,
) -> Result {
    while flags.count != Some(output.count()) && (!source.has_ended() || source.follow_compaction().await?) {
        if interrupt.has_arrived() {
            // A signal is the normal end of a command that has no other.
            let is_early = flags.until.is_some() || flags.count.is_some();
            return if is_early { Err(Failure::new(Exit::Interrupted, "")) } else { Ok(()) };
        }
        let event = match print_arrived(source, output, interrupt, flags)? {
            Poll::Ready(Some(event)) => event,
            Poll::Ready(None) => continue,
            Poll::Pending => match wait(source, output, interrupt, flags, context).await? {
                Some(event) => event,
                None if interrupt.has_arrived() => continue,
                None => break,
            },
        };
        match event {
            Ok(Event::Record(record)) => print(record, source, output)?,
            other => {
                // After a rebalance or a seek, it would be too late to acknowledge.
                output.flush()?;
                source.handle(other).await?;
            }
        }
    }
    Ok(())
}

/// Prints the records that have arrived already, which need neither a timer nor a flush. Returns the first event that is
/// no record, `None` if the command should end, or `Pending` if it would have to wait.
fn print_arrived(
    source: &mut Source,
    output: &mut dyn Sink,
    interrupt: &Interrupt,
    flags: &Flags,
) -> Result<Poll<Option<Result<Event, Error>>>> {
    while !is_done(source, output, flags) && !interrupt.has_arrived() {
        let polled = pin!(source.next_event()).poll(&mut task::Context::from_waker(Waker::noop()));
        match polled {
            Poll::Ready(Ok(Event::Record(record))) => print(record, source, output)?,
            other => return Ok(other.map(Some)),
        }
    }
    Ok(Poll::Ready(None))
}

fn print(record: Record, source: &mut Source, output: &mut dyn Sink) -> Result {
    if source.admit(&record)? { output.take(record) } else { Ok(()) }
}

fn is_done(source: &Source, output: &dyn Sink, flags: &Flags) -> bool {
    source.has_ended() || flags.count == Some(output.count())
}

/// Flushes, and waits for an event. Returns `None` if the command should end instead.
async fn wait(
    source: &mut Source,
    output: &mut dyn Sink,
    interrupt: &Interrupt,
    flags: &Flags,
    context: &Context,
) -> Result<Option<Result<Event, Error>>> {
    output.flush()?;
    // Other partitions may keep the command from ever becoming idle.
    source.warn_of_storage();
    let since = Instant::now();
    if let Ok(event) = tokio::time::timeout(TICK, source.next_event()).await {
        return Ok(Some(event));
    }
    let check = source.cluster_check();
    let gives_up = flags.until.is_some() || (context.has_own_timeout() && !flags.outlasts_outages);
    let mut outage = pin!(outage(&check, gives_up));
    let mut moved_at = since;
    loop {
        if source.transfers.have_moved() {
            moved_at = Instant::now();
        }
        let is_overdue =
            if context.has_own_timeout() { since } else { moved_at }.elapsed() > context.timeout();
        // Joining takes seconds, but a member may also never get a partition.
        let mut is_idle = flags.idle.is_some_and(|limit| moved_at.elapsed() >= limit)
            && (source.has_partitions() || is_overdue);
        let checks = async {
            if is_idle {
                check().await?;
                check_storage(source.storage_error())?;
                if source.has_grown().await? {
                    is_idle = false;
                    moved_at = Instant::now();
                }
            }
            if is_idle || (is_overdue && source.has_met_transaction) {
                let was_waiting = source.has_met_transaction;
                source.check_transactions(since.elapsed() > context.timeout()).await?;
                // The records behind a transaction that has just ended need time to arrive.
                if was_waiting || source.has_met_transaction {
                    is_idle = false;
                    moved_at = Instant::now();
                }
            }
            source.check_other_members().await
        };
        tokio::select! {
            checked = checks => checked?,
            () = interrupt.arrived() => return Ok(None),
        }
        if is_idle || interrupt.has_arrived() || source.has_ended() || output.is_closed() {
            return Ok(None);
        }
        if is_overdue && flags.until.is_some() && flags.group.is_none() {
            let failure = Failure::new(Exit::Unreachable, "the remaining records have not arrived in time");
            return Err(failure.hint("`ottla doctor` looks for the cause, and --timeout allows more time."));
        }
        source.warn_of_storage();
        output.show_waiting(source.awaited());
        tokio::select! {
            event = source.next_event() => return Ok(Some(event)),
            failure = &mut outage => return Err(failure),
            () = tokio::time::sleep(TICK) => {}
        }
    }
}

/// Repeats a check until it fails. Unless `gives_up`, it then only says so, and never returns.
async fn outage(check: &impl AsyncFn() -> Result, gives_up: bool) -> Failure {
    let failure = loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if let Err(failure) = check().await {
            break failure;
        }
    };
    if gives_up {
        return failure;
    }
    terminal::note(&format!("Still trying: {}", failure.message));
    std::future::pending().await
}
