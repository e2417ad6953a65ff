//! `ottla topic analyze`: sizes, keys, and the skew between partitions.

use ottla_client::consumer::Record;
use ottla_search::{Analysis, Encoding, Report};

use crate::{
    consume::{self, Sink, decode, matching, read_all},
    context::Context,
    failure::Result,
    interrupt::Interrupt,
    lookup,
    position::{self, Position},
    table::{Table, row},
    terminal,
};

/// The progress line changes after this many records.
const PROGRESS_RECORDS: u64 = 1 << 18;

/// The flags of `ottla topic analyze`.
#[derive(Debug, clap::Args)]
#[command(after_help = position::HELP)]
pub struct Flags {
    /// The topic
    topic: String,
    /// Where to start in each partition [default: beginning]
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    from: Option<Position>,
    /// How to show keys. Numbers are big-endian
    #[arg(long, value_name = "TYPE", value_parser = decode::encodings())]
    key_as: Option<Encoding>,
}

struct Counter {
    analysis: Analysis,
    read: u64,
}

impl Sink for Counter {
    fn take(&mut self, record: Record) -> Result {
        self.analysis.add(&matching::view(&record));
        self.read += 1;
        if self.read.is_multiple_of(PROGRESS_RECORDS) {
            terminal::progress(&format!("Read {} records", self.read));
        }
        Ok(())
    }
}

/// Reads the committed records to the end, and prints the report.
pub async fn run(flags: Flags, context: &Context) -> Result {
    let Flags { topic, from, key_as } = flags;
    let partitions = lookup::partitions(&lookup::topic(&context.admin().await?, &topic).await?, &[])?;
    let mut counter = Counter { analysis: Analysis::new(partitions.iter().map(|it| it.1)), read: 0 };
    let topics = vec![topic];
    let until = Some(Position::End);
    let range = consume::Flags {
        topics,
        from,
        until,
        read_committed: true,
        stops_at_transactions: true,
        ..Default::default()
    };
    terminal::take_over_progress();
    read_all(&range, &mut counter, &Interrupt::listen()?, context).await?;
    context.print(&table(&range.topics[0], counter.analysis.report(key_as)))
}

fn table(topic: &str, report: Report) -> Table {
    let sizes =
        [("key", report.key_size), ("value", report.value_size)].into_iter().filter_map(|(part, it)| {
            it.map(|it| row![part, it.min as i64, it.median as i64, it.p99 as i64, it.max as i64])
        });
    let top_keys = report.top_keys.into_iter().map(|it| row![it.key, it.records as i64]);
    let partitions =
        report.partitions.iter().map(|it| row![it.partition, it.records as i64, it.bytes as i64]);
    let row = row![
        topic,
        report.records as i64,
        report.bytes as i64,
        report.tombstones as i64,
        report.without_key as i64,
        report.keys as i64,
        report.keys_exact,
        report.top_keys_exact,
        report.skew,
        Table::of(&["size_of", "min", "median", "p99", "max"], sizes),
        Table::of(&["key", "records"], top_keys),
        Table::of(&["partition", "records", "bytes"], partitions),
    ];
    let columns = &[
        "topic",
        "records",
        "bytes",
        "tombstones",
        "without_key",
        "keys",
        "keys_exact",
        "top_keys_exact",
        "skew",
        "sizes",
        "top_keys",
        "partitions",
    ];
    Table::of(columns, [row])
}
