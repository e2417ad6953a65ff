//! `ottla produce`: `input` splits the input, `parser` makes a record of each piece, and `sender` sends and counts.
//! `keys` chooses the partitions of keys, and `merge` keeps the live keys of a copy. Both need the topic's `settings`.
//! `mistakes` refuses input that is not lines of text, and `encode` applies schemas.
//! `spool` keeps lines on the disk, and `supervisor` runs the program that writes them.

mod encode;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod input;
mod json_record;
mod keys;
mod merge;
mod mistakes;
mod parser;
mod sender;
mod settings;
mod spool;
pub mod supervisor;

use std::{
    ffi::OsString,
    fmt::Display,
    io::{ErrorKind, IsTerminal},
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_client::{
    Kafka,
    producer::{CommitError, Transaction},
};

use self::{
    input::{Next, Splitter},
    keys::Keys,
    merge::Merge,
    parser::Parser,
    sender::{Failures, Outcomes, Sender, Sink},
};
use crate::{
    context::Context,
    escapes::Separator,
    failure::{Exit, Failure, Result},
    home, lookup, terminal,
};

/// Larger than the client's default, because a file arrives much faster than the records of a service.
const BATCH_BYTES: usize = 256 << 10;
const LARGER_RECORDS: &str =
    "Larger records need -X max.request.size=BYTES, and max.message.bytes on the topic.";

/// The flags of `ottla produce`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The topic to write to
    topic: String,
    /// Send each file as one record; - is the standard input [default: each line of the standard input].
    /// With --spool, `-- PROGRAM ARGUMENTS` runs a program, and sends the lines of its output
    #[arg(value_name = "FILE")]
    files: Vec<OsString>,
    /// Send each line of the files as a record
    #[arg(long, short)]
    lines: bool,
    /// Each line describes a record, as `ottla consume -o json` prints it
    #[arg(long, conflicts_with_all = ["key_separator", "header_separator", "null"])]
    json: bool,
    /// Use the partition that each JSON line names
    #[arg(long, requires = "json", conflicts_with = "partition")]
    keep_partition: bool,
    /// The key of records that have none of their own
    #[arg(long, short)]
    key: Option<String>,
    /// Each line has a key before this text, such as : or '\t'
    #[arg(long, short = 'K', value_name = "TEXT")]
    pub key_separator: Option<Separator>,
    /// A header for every record. Can be repeated
    #[arg(long, short = 'H', value_name = "NAME=VALUE")]
    header: Vec<String>,
    /// Each line starts with headers, as in a=1,b=2, and then this text
    #[arg(long, value_name = "TEXT")]
    pub header_separator: Option<Separator>,
    /// A key, value or header value that equals this text is null
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// The text that ends a line [default: \n or \r\n]
    #[arg(long, short = 'D', value_name = "TEXT", allow_hyphen_values = true)]
    delimiter: Option<Separator>,
    /// Decompress the input, which is in the format of gzip
    #[arg(long)]
    gunzip: bool,
    /// Keep carriage returns and byte-order marks, do not convert UTF-16, and accept binary input
    #[arg(long)]
    exact: bool,
    /// The partition [default: where the topic has the key]
    #[arg(long, short, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    #[command(flatten)]
    schemas: Box<encode::Flags>,
    /// How to compress batches
    #[arg(long, short = 'z', value_name = "CODEC", value_parser = ["none", "gzip", "snappy", "lz4", "zstd"])]
    compression: Option<String>,
    /// How many replicas must confirm a record [default: all]
    #[arg(long, value_parser = ["all", "-1", "1", "0"], allow_negative_numbers = true)]
    acks: Option<String>,
    /// Write all records or none, in one transaction. Fences other producers with this id
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    transactional_id: Option<String>,
    /// Never make the input wait: keep unsent lines in this directory, also across restarts
    #[arg(long, value_name = "DIR", conflicts_with_all = [
        "json", "key_separator", "header_separator", "null", "gunzip", "schemas", "acks", "transactional_id",
    ])]
    spool: Option<PathBuf>,
    /// Drop new lines while the spool has this size [default: 1GiB]
    #[arg(long, value_name = "SIZE", requires = "spool", value_parser = spool::size)]
    spool_size: Option<u64>,
    /// Keep a stack trace in one record. Or add each line that matches REGEX to the record before it
    #[arg(long, value_name = "REGEX", requires = "spool", require_equals = true, value_parser = regex_lite::Regex::new)]
    multiline: Option<Option<regex_lite::Regex>>,
    /// With a program: also copy its output to the standard output, for `docker logs`
    #[arg(long, requires = "spool")]
    tee: bool,
    /// Print no report unless something fails
    #[arg(long, short)]
    quiet: bool,
    #[arg(skip)]
    pub console: Option<Box<ConsoleSyntax>>,
}

/// How Kafka's console producer reads a line. That program never prints a report.
#[derive(Debug)]
pub struct ConsoleSyntax {
    pub between_headers: Separator,
    pub after_header_name: Separator,
    /// Whether a line may lack its key, its headers or the value of a header.
    pub allows_missing_parts: bool,
}

/// Sends the input up to its end or the first failure, and reports the outcomes.
pub async fn run(flags: Flags, context: &Context) -> Result {
    if let Some(directory) = &flags.spool {
        if flags.tee || !flags.files.is_empty() {
            return Err(Failure::usage("--spool takes no files, and --tee needs a program")
                .hint("Write `< FILE` for a file, or `-- PROGRAM` at the end for a program."));
        }
        return spool::run(directory, &flags, context).await;
    }
    // A mistyped name must not leave half of the files sent.
    for path in flags.paths().filter(|path| *path != *input::STANDARD) {
        path.metadata().map_err(|error| unreadable(&path, error))?;
    }
    let kafka = connect(&flags, context).await?;
    let partitions = match lookup::topic(&kafka.admin(), &flags.topic).await {
        Err(failure)
            if failure.exit == Exit::NotFound
                && context.property("allow.auto.create.topics") == Some("true") =>
        {
            None
        }
        Err(failure) => return Err(failure),
        Ok(topic) => {
            lookup::partitions(&topic, flags.partition.as_slice())?;
            i32::try_from(topic.partitions.len()).ok()
        }
    };
    let parser =
        Parser::new(&flags, partitions, flags.schemas.encoders(&flags.topic, &kafka.admin(), context)?);
    let keys = Keys::new(&kafka, &flags, partitions, context);
    let merge = Merge::new(&kafka.admin(), &flags).await;
    terminal::take_over_progress();
    let failures = Arc::new(Failures::default());
    let has_deadline = context.has_own_timeout()
        || ["delivery.timeout.ms", "message.timeout.ms"].iter().any(|name| context.property(name).is_some());
    let builder = failures.producer(&kafka).extend_delivery_timeout(!has_deadline);
    let id = flags.transactional_id.as_deref().or(context.property("transactional.id"));
    let mut outcomes = if let Some(id) = id.filter(|id| !id.is_empty()) {
        let mut producer = builder.transactional_id(id).build_transactional().await?;
        let transaction = producer.begin().await?;
        let sender = Sender::new(kafka, Sink::Transaction(&transaction), failures)?;
        let interrupt = sender.interrupt.clone();
        let sent = send_all(sender, keys, merge, &flags, &parser, context).await;
        if interrupt.has_arrived() && context.exit() == Exit::Success {
            context.fail(Failure::new(Exit::Interrupted, "interrupted before the commit"));
        }
        end(transaction, sent.written + sent.not_written + sent.maybe_written, context).await
    } else {
        let producer = builder.build()?;
        send_all(
            Sender::new(kafka, Sink::Producer(&producer), failures)?,
            keys,
            merge,
            &flags,
            &parser,
            context,
        )
        .await
    };
    if acks(&flags, context) == "0" {
        outcomes.maybe_written += std::mem::take(&mut outcomes.written);
    }
    if flags.console.is_some() || flags.quiet && context.exit() == Exit::Success {
        Ok(())
    } else {
        outcomes.print(&flags.topic, context)
    }
}

async fn send_all(
    mut sender: Sender<'_>,
    mut keys: Option<Keys>,
    mut merge: Option<Merge>,
    flags: &Flags,
    parser: &Parser<'_>,
    context: &Context,
) -> Outcomes {
    for path in flags.paths().chain(flags.files.is_empty().then(|| input::STANDARD.into())) {
        let sent =
            send_file(&path, flags, parser, record_bytes_max(context), &mut keys, &mut merge, &mut sender)
                .await;
        if context.check(sent).is_none() {
            break;
        }
    }
    let mut outcomes = sender.finish().await;
    if let Some(merge) = merge.filter(|_| !flags.quiet) {
        merge.note_skipped();
    }
    if let Some(error) = outcomes.first_error.take() {
        context.fail(match error.kind() {
            ottla_client::ErrorKind::Closed => Failure::new(
                Exit::Interrupted,
                format!("interrupted before the cluster confirmed all records: {error}"),
            ),
            _ => error.into(),
        });
    }
    outcomes
}

/// Commits unless something has failed. All records have the same outcome.
async fn end(transaction: Transaction<'_>, records: usize, context: &Context) -> Outcomes {
    let none = Outcomes { written: 0, not_written: 0, maybe_written: 0, first_error: None };
    if context.exit() != Exit::Success {
        // If this fails, the coordinator aborts the transaction at its timeout.
        let _ = transaction.abort().await;
        terminal::note(
            "The transaction is not committed. Only readers with isolation.level=read_uncommitted can see parts of it.",
        );
        return Outcomes { not_written: records, ..none };
    }
    let Err(failed) = transaction.commit().await else { return Outcomes { written: records, ..none } };
    context.fail(failed.error().clone().into());
    match failed {
        CommitError::Unknown(_) => Outcomes { maybe_written: records, ..none },
        CommitError::Aborted(_) | CommitError::Fenced(_) => Outcomes { not_written: records, ..none },
    }
}

async fn send_file(
    path: &Path,
    flags: &Flags,
    parser: &Parser<'_>,
    record_bytes_max: usize,
    keys: &mut Option<Keys>,
    merge: &mut Option<Merge>,
    sender: &mut Sender<'_>,
) -> Result {
    let file = input::open(path).map_err(|error| unreadable(path, error))?;
    let is_typed = file.is_terminal();
    if is_typed && !flags.quiet {
        terminal::note("Type the records. Ctrl-D ends the input.");
    }
    sender.shows_progress = !is_typed && !flags.quiet;
    let mut reader = input::reader(file, flags.gunzip);
    // JSON needs up to six bytes for a byte of the record.
    let bytes_max = record_bytes_max.saturating_mul(if flags.json || parser.has_schema() { 8 } else { 1 });
    let mut splitter = if flags.has_lines() {
        Splitter::lines(flags.delimiter.as_ref(), flags.exact, bytes_max)
    } else {
        Splitter::whole(bytes_max)
    };
    let mut line = 1u64;
    let at = |line, mut failure: Failure| {
        let place = match (path == input::STANDARD, flags.has_lines()) {
            (true, true) => format!("line {line}"),
            (false, true) => format!("{}:{line}", path.display()),
            (_, false) => path.display().to_string(),
        };
        failure.message = format!("{place}: {}", failure.message);
        failure
    };
    let check = |line, text: &[u8]| match line {
        1 => mistakes::check_first_line(text, flags),
        _ => Ok(()),
    };
    while !sender.has_failed() {
        // The wrong kind of input also explains a line that is too long.
        let next =
            splitter.next().map_err(|failure| check(line, splitter.pending()).err().unwrap_or(failure));
        match next.map_err(|it| at(line, it))? {
            Next::Piece(piece) => {
                check(line, &piece).map_err(|it| at(line, it))?;
                let merged = merge.as_mut().map(|it| (it, piece.clone()));
                if let Some(mut record) = parser.record(piece).map_err(|it| at(line, it))?
                    && merged
                        .map_or(Ok(true), |(merge, text)| merge.admits(&text, &record))
                        .map_err(|it| at(line, it))?
                {
                    let sent = match keys.as_mut() {
                        Some(keys) if !keys.try_place(&mut record) => keys.send(record, sender).await,
                        _ => sender.send(record).await,
                    };
                    sent.map_err(|it| at(line, it))?;
                }
                line += 1;
            }
            // People end typed input with Ctrl-C as often as with Ctrl-D.
            Next::NeedsInput if sender.interrupt.has_arrived() && is_typed => break,
            Next::NeedsInput if sender.interrupt.has_arrived() => {
                return Err(at(line, sender::interrupted()));
            }
            Next::NeedsInput => {
                sender.show_progress();
                match splitter.fill(&mut reader) {
                    Err(error) if error.kind() != ErrorKind::WouldBlock => {
                        return Err(unreadable(path, error));
                    }
                    _ => keys.iter_mut().for_each(Keys::note_input),
                }
            }
            Next::End => break,
        }
    }
    Ok(())
}

impl Flags {
    fn paths(&self) -> impl Iterator<Item = PathBuf> {
        self.files.iter().map(home::expand)
    }

    fn has_lines(&self) -> bool {
        let separators = [&self.delimiter, &self.key_separator, &self.header_separator];
        self.files.is_empty() || self.lines || self.json || separators.iter().any(|it| it.is_some())
    }
}

async fn connect(flags: &Flags, context: &Context) -> Result<Kafka> {
    let batch = BATCH_BYTES.min(record_bytes_max(context)).to_string();
    let is_idempotent = matches!(acks(flags, context), "all" | "-1").to_string();
    let mut defaults = vec![("batch.size", &*batch), ("enable.idempotence", &is_idempotent)];
    // The client compares this with buffer.memory even if nothing is fetched.
    defaults.push(("fetch.max.bytes", "1"));
    let half = (context.timeout() / 2).as_millis().to_string();
    if let Some(limit) = context.property("default.api.timeout.ms") {
        defaults.extend([
            ("delivery.timeout.ms", limit),
            ("max.block.ms", limit),
            ("request.timeout.ms", &half),
        ]);
    }
    let chosen = [("acks", &flags.acks), ("compression.type", &flags.compression)];
    let chosen: Vec<_> = chosen.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect();
    context.connect(&defaults, &chosen).await
}

fn acks<'a>(flags: &'a Flags, context: &'a Context) -> &'a str {
    flags
        .acks
        .as_deref()
        .or(context.property("acks"))
        .or(context.property("request.required.acks"))
        .unwrap_or("all")
}

fn record_bytes_max(context: &Context) -> usize {
    let property = context.property("max.request.size").or(context.property("message.max.bytes"));
    property.and_then(|it| it.trim().parse().ok()).unwrap_or(1 << 20)
}

fn unreadable(path: &Path, error: impl Display) -> Failure {
    Failure::usage(format!("cannot read {}: {error}", path.display()))
}
