//! `ottla get`: the last value of a key. It reads backwards, in windows that grow.

use ottla_client::consumer::Record;
use ottla_search::{Encoding, Key};

use super::{Sink, decode, output::Output, read_all, template::Template};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    lookup,
    position::Position,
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
    /// Look in this partition [default: the one that the hash of the key chooses]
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
    /// Decode Avro, Protobuf and JSON Schema [default: the property schema.registry.url]
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
}

/// Keeps the last record with a key.
struct Last<'a> {
    key: &'a Key,
    record: Option<Record>,
}

impl Sink for Last<'_> {
    fn take(&mut self, record: Record) -> Result {
        if record.key().is_some_and(|it| self.key.is(it)) {
            self.record = Some(record);
        }
        Ok(())
    }
}

/// Prints the last committed record of a key. A missing or deleted key is a failure.
pub async fn run(flags: Flags, context: &Context) -> Result {
    let Flags { topic, key: text, partition, format, key_as, value_as, schema_registry } = flags;
    let key = Key::parse(&text, key_as.unwrap_or(Encoding::Raw)).map_err(Failure::usage)?;
    let shape = super::Flags { format, key_as, value_as, schema_registry, quiet: true, ..Default::default() };
    let mut output = Output::new(&shape, context)?;
    let admin = context.admin().await?;
    let description = lookup::topic(&admin, &topic).await?;
    let by_hash =
        || Vec::from_iter(key.partitions(description.partitions.len()).into_iter().map(|it| it as i32));
    let numbers = partition.map_or_else(by_hash, |it| vec![it]);
    let interrupt = Interrupt::listen()?;
    for number in &numbers {
        let place = lookup::partitions(&description, &[*number])?;
        let first = Position::Beginning.offsets(&admin, &place).await?[0];
        let (mut end, mut window) = (Position::End.offsets(&admin, &place).await?[0], FIRST_WINDOW);
        let mut last = Last { key: &key, record: None };
        while last.record.is_none() && end > first {
            let start = end.saturating_sub(window).max(first);
            let range = super::Flags {
                topics: vec![topic.clone()],
                partition: vec![*number],
                from: Some(if start == first { Position::Beginning } else { Position::Offset(start) }),
                until: Some(Position::Offset(end)),
                read_committed: true,
                ..Default::default()
            };
            read_all(&range, &mut last, &interrupt, context).await?;
            (end, window) = (start, window.saturating_mul(GROWTH));
        }
        match last.record {
            Some(record) if record.value().is_some() => {
                return output.take(record).and_then(|()| output.flush());
            }
            Some(tombstone) => {
                let place = format!("offset {} of partition {number}", tombstone.offset());
                return Err(Failure::new(Exit::NotFound, format!("the key {text} was deleted at {place}")));
            }
            None => {}
        }
    }
    let failure = Failure::new(Exit::NotFound, format!("no record has the key {text}"));
    if numbers.len() == description.partitions.len() {
        return Err(failure);
    }
    Err(failure.hint(format!(
        "It is not in the partitions {numbers:?}. If the topic has grown, or a producer chooses partitions itself, \
         search all with `ottla consume {topic} --in key --text KEY --until end`."
    )))
}
