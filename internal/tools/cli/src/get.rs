//! `ottla get`: the last value of a key. It reads backwards, in windows that grow.
//!
//! A key can be in any partition, because producers hash differently and topics grow. A tombstone hides only the values
//! of its own partition. Of the partitions whose last record of the key is a value, the one with the newest value counts. Once the
//! command has found a value, it reads only the records of the other partitions that are not older.

use std::{collections::BTreeMap, ops::Range};

use ottla_client::{Admin, config::IsolationLevel, consumer::Record};
use ottla_schema::ProtobufChoice;
use ottla_search::Encoding;

use crate::{
    consume::{
        self, Sink,
        compaction::RENEWALS_MAX,
        decode::{self, Decoder},
        output::Output,
        range_reader::{RangeReader, Unread},
        source::note_hidden,
        template::Template,
    },
    context::Context,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    lookup::{self, Partition},
    open_transactions,
    position::Position,
};

/// The offsets in the first window, and how many times larger each next one is.
const FIRST_WINDOW: i64 = 512;
const GROWTH: i64 = 8;

/// The flags of `ottla get`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The topic
    topic: String,
    /// The key
    #[arg(allow_negative_numbers = true)]
    key: String,
    /// Look in this partition [default: all]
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
    partition: Partition,
    unread: Range<i64>,
    /// The offset from which it goes back.
    end: i64,
    has_found: bool,
}

/// Prints the last committed record of a key. A missing or deleted key is a failure.
pub async fn run(flags: Flags, context: &Context) -> Result {
    let Flags { topic, key: text, partition, format, key_as, value_as, protobuf_as, schema_registry } = flags;
    let reading =
        consume::Flags { key_as, value_as, protobuf_as, schema_registry, quiet: true, ..Default::default() };
    // The decoder of the output does not suit, because its template may leave the key out.
    let mut decoder = Decoder::new(&reading, None, context)?;
    let shape = consume::Flags { format, ..reading };
    let mut output = Output::new(&shape, context)?;
    let kafka = context.connect(&[], &[]).await?;
    let admin = kafka.admin();
    output.decoder.connect(&admin);
    let description = lookup::topic(&admin, &topic).await?;
    decoder.connect(&admin);
    let key = decoder.parse_key(&text, &topic)?;
    let mut has_key = |record: &Record| decoder.has_key(record, &key);
    let partitions = lookup::partitions(&description, partition.as_slice())?;
    let mut reader = RangeReader::new(kafka, topic.as_str().into(), IsolationLevel::ReadCommitted, context);
    let newest = find(&mut has_key, &partitions, &mut reader, &admin).await?;
    if let Some(record) = newest {
        if record.value().is_some() {
            return output.take(record).and_then(|()| output.flush());
        }
        let place = format!("offset {} of partition {}", record.offset(), record.partition());
        return Err(Failure::new(Exit::NotFound, format!("the key {text} was deleted at {place}")));
    }
    let place = partition.map(|it| format!(" in partition {it}")).unwrap_or_default();
    Err(Failure::new(Exit::NotFound, format!("no record{place} has the key {text}")))
}

/// Of the last records that these partitions have of a key, the newest value, or else the newest tombstone.
async fn find(
    has_key: &mut dyn FnMut(&Record) -> Result<bool>,
    partitions: &[Partition],
    reader: &mut RangeReader,
    admin: &Admin,
) -> Result<Option<Record>> {
    let interrupt = Interrupt::listen()?;
    let firsts = Position::Beginning.offsets(admin, partitions).await?;
    let mut scans = Vec::from_iter(partitions.iter().zip(firsts).map(|(partition, first)| Scan {
        partition: partition.clone(),
        unread: first..first,
        end: first,
        has_found: false,
    }));
    let mut newest = None::<Record>;
    // A producer may write the key again during a pass, and compaction may remove the older record.
    for pass in 0..=RENEWALS_MAX {
        extend(&mut scans, admin, pass == 0).await?;
        let mut window = FIRST_WINDOW;
        loop {
            if let Some(record) = newest.as_ref().filter(|it| it.value().is_some()) {
                skip_older(&mut scans, record.timestamp(), admin).await?;
            }
            let mut windows = Unread::new();
            for Scan { partition, unread, .. } in scans.iter_mut().filter(|it| !it.unread.is_empty()) {
                let start = unread.end.saturating_sub(window).max(unread.start);
                windows.insert(partition.1 as usize, start..unread.end);
                unread.end = start;
            }
            if windows.is_empty() {
                break;
            }
            let mut lasts = BTreeMap::new();
            let mut keep = |record: Record| {
                if has_key(&record)? {
                    lasts.insert(record.partition(), record.into_owned());
                }
                Ok(())
            };
            reader.read(&mut windows, &mut keep, &interrupt).await?;
            for scan in scans.iter_mut().filter(|it| lasts.contains_key(&it.partition.1)) {
                scan.unread.end = scan.unread.start;
                scan.has_found = true;
            }
            let rank = |it: &Record| (it.value().is_some(), it.timestamp(), it.partition());
            newest = lasts.into_values().chain(newest).max_by_key(rank);
            window = window.saturating_mul(GROWTH);
        }
        scans.retain(|it| !it.has_found);
        if scans.is_empty() {
            break;
        }
    }
    Ok(newest)
}

/// Gives finished scans the committed offsets after their ends.
async fn extend(scans: &mut [Scan], admin: &Admin, notes_transactions: bool) -> Result {
    let partitions = Vec::from_iter(scans.iter().map(|it| it.partition.clone()));
    let ends = Position::End.offsets(admin, &partitions).await?;
    let held = BTreeMap::from_iter(open_transactions::held_back(admin, &partitions).await?);
    if notes_transactions {
        held.iter().for_each(|(partition, offset)| note_hidden(partition, *offset));
    }
    for (scan, end) in scans.iter_mut().zip(ends) {
        let end = held.get(&scan.partition).map_or(end, |held| end.min(*held)).max(scan.end);
        scan.unread = scan.end..end;
        scan.end = end;
    }
    Ok(())
}

/// Leaves out the offsets before the first record with this time or a later one.
async fn skip_older(scans: &mut [Scan], time: i64, admin: &Admin) -> Result {
    let unfinished = Vec::from_iter(scans.iter_mut().filter(|it| !it.unread.is_empty()));
    let partitions = Vec::from_iter(unfinished.iter().map(|it| it.partition.clone()));
    if !partitions.is_empty() {
        let starts = Position::Time(time.max(0)).offsets(admin, &partitions).await?;
        for (scan, start) in unfinished.into_iter().zip(starts) {
            scan.unread.start = scan.unread.start.max(start);
        }
    }
    Ok(())
}
