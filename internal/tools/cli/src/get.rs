//! `ottla get`: the last value of a key. It reads backwards, in windows that grow.
//!
//! Producers with different hashes send a key to different partitions. Of the last records in those, the newest counts.
//! If they lack the key, the other partitions follow, because the topic may have grown since the key was written.

use std::{ops::Range, slice};

use ottla_client::{Admin, consumer::Record};
use ottla_schema::ProtobufChoice;
use ottla_search::{Encoding, Key, STRAY_KEY_WARNING};

use crate::{
    consume::{
        self, Sink,
        compaction::RENEWALS_MAX,
        decode::{self, Decoder},
        output::Output,
        read_all,
        template::Template,
    },
    context::Context,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    lookup::{self, Partition},
    position::Position,
    terminal,
};

/// The offsets in the first window, and how many times larger each next one is.
const FIRST_WINDOW: i64 = 4096;
const GROWTH: i64 = 8;

/// The flags of `ottla get`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The topic
    topic: String,
    /// The key
    #[arg(allow_negative_numbers = true)]
    key: String,
    /// Look in this partition [default: first those that the usual hashes of the key choose]
    #[arg(long, short)]
    partition: Option<i32>,
    /// How to print the record, as for consume [default: '%s\n']
    #[arg(long, short, value_name = "TEMPLATE", allow_hyphen_values = true)]
    format: Option<Template>,
    /// The type of the key. Numbers are big-endian
    #[arg(long, value_name = "TYPE", value_parser = decode::encodings())]
    key_as: Option<Encoding>,
    /// How to show the value
    #[arg(long, value_name = "TYPE", value_parser = decode::encodings())]
    value_as: Option<Encoding>,
    /// How to read ambiguous Protobuf records: java or python for their writer, or a message's name for KafkaJS
    #[arg(long, value_name = "CHOICE")]
    protobuf_as: Option<ProtobufChoice>,
    /// Decode with the schemas of this registry [default: the property schema.registry.url, or the broker's registry]
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
}

/// The lookup in one partition.
struct Scan {
    unread: Range<i64>,
    /// The offset from which it goes back.
    end: i64,
    has_found: bool,
}

/// Keeps the last record with a key.
struct Last<'a> {
    key: Key,
    /// The decoder of the output does not suit, because its template may leave the key out.
    decoder: Decoder<'a>,
    record: Option<Record>,
}

impl Sink for Last<'_> {
    fn take(&mut self, record: Record) -> Result {
        if self.decoder.has_key(&record, &self.key)? {
            self.record = Some(record);
        }
        Ok(())
    }
}

/// Prints the last committed record of a key. A missing or deleted key is a failure.
pub async fn run(flags: Flags, context: &Context) -> Result {
    let Flags { topic, key: text, partition, format, key_as, value_as, protobuf_as, schema_registry } = flags;
    let reading =
        consume::Flags { key_as, value_as, protobuf_as, schema_registry, quiet: true, ..Default::default() };
    let mut decoder = Decoder::new(&reading, None, context)?;
    let shape = consume::Flags { format, ..reading };
    let mut output = Output::new(&shape, context)?;
    let admin = context.admin().await?;
    output.decoder.connect(&admin);
    let description = lookup::topic(&admin, &topic).await?;
    decoder.connect(&admin);
    let mut last = Last { key: decoder.parse_key(&text, &topic)?, decoder, record: None };
    let by_hash =
        || Vec::from_iter(last.key.partitions(description.partitions.len()).into_iter().map(|it| it as i32));
    let numbers = partition.map_or_else(by_hash, |it| vec![it]);
    let interrupt = Interrupt::listen()?;
    let candidates = lookup::partitions(&description, &numbers)?;
    let mut newest = find(&mut last, &candidates, &admin, &interrupt, context).await?;
    if newest.is_none() && partition.is_none() {
        let mut others = lookup::partitions(&description, &[])?;
        others.retain(|it| !candidates.contains(it));
        newest = find(&mut last, &others, &admin, &interrupt, context).await?;
        if newest.as_ref().is_some_and(|it| it.value().is_some()) {
            terminal::note(&format!("Warning: {STRAY_KEY_WARNING}."));
        }
    }
    if let Some(record) = newest {
        if record.value().is_some() {
            return output.take(record).and_then(|()| output.flush());
        }
        let candidate = format!("offset {} of partition {}", record.offset(), record.partition());
        return Err(Failure::new(Exit::NotFound, format!("the key {text} was deleted at {candidate}")));
    }
    let candidate = partition.map(|it| format!(" in partition {it}")).unwrap_or_default();
    Err(Failure::new(Exit::NotFound, format!("no record{candidate} has the key {text}")))
}

/// The newest of the last records that these partitions have of a key.
async fn find(
    last: &mut Last<'_>,
    candidates: &[Partition],
    admin: &Admin,
    interrupt: &Interrupt,
    context: &Context,
) -> Result<Option<Record>> {
    if candidates.is_empty() {
        return Ok(None);
    }
    let mut newest = None::<Record>;
    let mut window = FIRST_WINDOW;
    let firsts = Position::Beginning.offsets(admin, candidates).await?;
    let ends = Position::End.offsets(admin, candidates).await?;
    let mut scans = Vec::from_iter(firsts.iter().zip(ends).map(|(first, end)| Scan {
        unread: *first..end,
        end,
        has_found: false,
    }));
    let is_finished = |scans: &[Scan]| scans.iter().all(|it| it.unread.is_empty());
    let mut renewals = 0;
    // The partitions take turns, so that one without the key is not read to its start.
    while !is_finished(&scans) {
        for ((candidate, Scan { unread: rest, has_found, .. }), first) in
            candidates.iter().zip(&mut scans).zip(&firsts)
        {
            if let Some(record) = newest.as_ref().filter(|_| rest.start < rest.end) {
                let later = Position::Time(record.timestamp().saturating_add(1).max(0));
                rest.start = rest.start.max(later.offsets(admin, slice::from_ref(candidate)).await?[0]);
            }
            if rest.start >= rest.end {
                continue;
            }
            let start = rest.end.saturating_sub(window).max(rest.start);
            let range = consume::Flags {
                topics: vec![candidate.0.to_string()],
                partition: vec![candidate.1],
                from: Some(if start == *first { Position::Beginning } else { Position::Offset(start) }),
                until: Some(Position::Offset(rest.end)),
                read_committed: true,
                stops_at_transactions: true,
                ..Default::default()
            };
            read_all(&range, last, interrupt, context).await?;
            *has_found = last.record.is_some();
            rest.end = if *has_found { rest.start } else { start };
            newest = last.record.take().into_iter().chain(newest).max_by_key(Record::timestamp);
        }
        window = window.saturating_mul(GROWTH);
        // A producer may have written the key again since, and compaction may have removed the older record.
        if is_finished(&scans) && scans.iter().any(|it| !it.has_found) && renewals < RENEWALS_MAX {
            let ends = Position::End.offsets(admin, candidates).await?;
            for (scan, end) in scans.iter_mut().zip(ends).filter(|(it, _)| !it.has_found) {
                scan.unread = scan.end..end;
                scan.end = end;
            }
            renewals += 1;
        }
    }
    Ok(newest)
}
