//! The names of the rows, and the brokers that each of them measures.

use ottla_bench_harness::{broker::Kind, failure::Result};

use self::Trait::{
    Disk, Floor, Flush, Go, Java, KafkaOnce, Nats, NoBaseline, OldKafka, OnlyOttla, OttlaOs, Rented, Shared,
    Starts,
};
use crate::{
    floor::Mode::{self, Append, Ring, Spaced},
    rows::{
        Context, Figures, background, backlog, commit, compaction, delivered, encrypted, fetch, followed,
        groups, growth, java, latency, libraries, old_clients, ordered, partitions, produce, queue,
        rebalance, rented, schedule, start, timeline, transactions, unsorted, waiting, wake,
    },
};

/// One load, and its figures.
#[derive(Debug)]
pub struct Row {
    /// The name.
    pub name: &'static str,
    /// Another name for `--rows`.
    letter: Option<char>,
    /// A short description.
    pub title: &'static str,
    traits: &'static [Trait],
    /// Runs the row with one broker.
    pub run: fn(&Context, Kind) -> Result<Figures>,
}

/// A property of a row that decides how it is run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trait {
    /// It can use an Apache Kafka that other rows have used.
    Shared,
    /// It also measures Apache Kafka with a sync for each batch.
    Flush,
    /// It also measures the floor, in this mode.
    Floor(Mode),
    /// It compares the throughput with the disk's rate of appending.
    Disk,
    /// It must start the broker, because it restarts it, or needs its settings, its files or a new process.
    Starts,
    /// It does not measure Apache Kafka.
    OnlyOttla,
    /// It does not measure the baseline, which may lack the feature.
    NoBaseline,
    /// Apache Kafka runs only in the first pass, because it takes long.
    KafkaOnce,
    /// It needs an older version of Apache Kafka.
    OldKafka,
    /// It runs Java's client.
    Java,
    /// It runs the clients in `go/`.
    Go,
    /// It also measures Ottla with `durability=os`.
    OttlaOs,
    /// It also measures NATS JetStream.
    Nats,
    /// It is meant for `--machine`, and is no part of a full run.
    Rented,
}

/// All rows, in the order of the results.
#[rustfmt::skip]
pub static ALL: [Row; 64] = [
    row("sustained", None, produce::sustained, &[Shared, Flush, Disk, Floor(Append)],
        "Batches of 16 KiB to 16 partitions, 16 x 5, until they are on the disk"),
    row("sustained-wide", None, produce::sustained_wide, &[Shared, Flush, Disk, Floor(Append)],
        "Batches of 16 KiB to 256 partitions, 16 x 5, until they are on the disk"),
    row("sustained-widest", None, produce::sustained_widest, &[Starts, OnlyOttla, Disk, Floor(Append)],
        "Batches of 16 KiB to 10,000 partitions, 16 x 5, until they are on the disk"),
    row("sustained-expiring", None, produce::sustained_expiring, &[Starts, OnlyOttla, Disk],
        "Batches of 16 KiB to 16 partitions, 16 x 5, while retention deletes as much"),
    row("sustained-large", None, produce::sustained_large, &[Shared, Flush, Disk, Floor(Append)],
        "Batches of 1 MB to 4 partitions, 4 x 5, until they are on the disk"),
    row("burst", Some('a'), produce::burst, &[Shared, Flush, Disk],
        "A burst of batches of 16 KiB to 16 partitions, 16 x 5"),
    row("burst-large", Some('b'), produce::burst_large, &[Shared, Flush, Disk, Floor(Append)],
        "A burst of batches of 1 MB to 4 partitions, 4 x 5"),
    row("small-batches", Some('c'), produce::small_batches, &[Shared, Flush, Floor(Ring)],
        "One record of 100 B per request to 16 partitions, 64 x 1, 8 x 1 and 2 x 1"),
    row("one-in-flight", Some('d'), produce::one_in_flight, &[Shared, Flush, Floor(Ring)],
        "One produce request at a time"),
    row("not-durable", Some('q'), produce::not_durable, &[Shared, Starts],
        "One record of 100 B at a time, and Ottla with `durability=os`"),
    row("steady", None, latency::steady, &[Shared, Floor(Spaced)],
        "5,000 batches of 1 KiB a second to 16 partitions"),
    row("steady-wide", None, latency::steady_wide, &[Shared, Floor(Spaced)],
        "3,000 batches of 16 KiB a second to 256 partitions"),
    row("light-wide", None, latency::light_wide, &[Shared, Floor(Spaced)],
        "500 batches of 1 KiB a second to 256 partitions"),
    row("medium-wide", None, latency::medium_wide, &[Shared, Floor(Spaced)],
        "1,000 batches of 16 KiB a second to 256 partitions"),
    row("latency", None, latency::rising, &[Shared, Flush],
        "Batches of 1 KiB to 16 partitions at fixed rates, timed from when they were due"),
    row("followed", None, followed::run, &[Shared, Flush],
        "The loads of `steady` and `burst`, with a consumer on each partition"),
    row("delivered", None, delivered::fresh, &[Shared, Flush],
        "Batches of 16 KiB to 16 partitions, 16 x 5, counted when a consumer on each partition has them"),
    row("delivered-flooded", None, delivered::flooded, &[Shared],
        "The load of `delivered`, right after a flood to a topic that nobody reads"),
    row("delivery", Some('h'), wake::run, &[Shared, Flush],
        "One record to a consumer whose fetch waits"),
    row("java-producer", None, java::producer, &[Shared, Flush, Java],
        "Java's producer with its defaults: values of 1,000 B to 16 partitions"),
    row("java-consumer", None, java::consumer, &[Shared, Java],
        "Java's consumer with its defaults: values of 100 B from 4 partitions"),
    row("sarama", None, libraries::sarama, &[Shared, Flush, Go, OttlaOs, Nats],
        "sarama with its defaults: values of 500 B to 6 partitions. NATS gets them from nats.go, in one stream"),
    row("franz-go", None, libraries::franz_go, &[Shared, Go, OttlaOs],
        "franz-go with its defaults: values of 500 B to 6 partitions"),
    row("librdkafka", None, libraries::librdkafka, &[Shared, Go, OttlaOs],
        "librdkafka with its defaults, called from Go: values of 500 B to 6 partitions"),
    row("hot-fetch", Some('f'), fetch::hot, &[Shared],
        "Fetches of 1 MiB from the page cache"),
    row("cold-fetch", Some('g'), fetch::cold, &[Shared, Starts],
        "Fetches of 1 MiB from the disk, 1 x 1"),
    row("cold-unsorted", None, unsorted::cold, &[Starts, OnlyOttla],
        "Fetches of 1 MiB from the disk, from 256 partitions in turn, before and after sorting"),
    row("backlog-paced", None, backlog::paced, &[Shared, Go],
        "franz-go reads 300 MB from 6 partitions, which it has just written at 20 MB/s"),
    row("backlog-full", None, backlog::full, &[Shared, Flush, Go],
        "franz-go reads 750 MB from 6 partitions, which it has just written at full speed"),
    row("backlog-burst", None, backlog::burst, &[Shared, Flush, Go],
        "franz-go reads 1 GB from 64 partitions, right after a burst of small batches"),
    row("large-fetch", None, fetch::large, &[Shared, Starts],
        "Fetches of 16 MiB read 76 MiB from one partition"),
    row("waiting-fetches", None, waiting::min_bytes, &[Shared],
        "30 fetches wait for 1 B or for 1 MiB, while a partition gets 500 batches of 2 KiB a second"),
    row("catch-up", None, background::catch_up, &[Shared, Starts],
        "The load of `steady-wide`, while a consumer reads from the disk"),
    row("tls", Some('p'), encrypted::run, &[Shared, Starts],
        "TLS 1.3: batches of 16 KiB, 16 x 5, and fetches of 1 MiB, 4 x 1"),
    row("commits", Some('k'), commit::run, &[Shared, Flush],
        "Commits of one offset, 64 x 1 and 1 x 1"),
    row("transactions", Some('t'), transactions::new_protocol, &[Shared, Flush],
        "Transactions of 16 producers with 3 partitions each"),
    row("old-transactions", Some('u'), transactions::old_protocol, &[Shared],
        "The same with the protocol from before Kafka 4.0"),
    row("many-partitions", Some('e'), produce::many_partitions, &[Shared, Flush],
        "Batches of 1 KiB to 1,000 partitions, 16 x 5"),
    // This is the last row of a shared Kafka, which keeps the fetch sessions.
    row("idle-consumers", None, waiting::idle, &[Shared],
        "150 idle consumers of 2,000 partitions each, beside the load of `delivery`"),
    row("compaction", Some('v'), compaction::speed, &[Starts],
        "Compaction of 256 MiB, of which a quarter stays"),
    row("during-compaction", Some('w'), background::compaction, &[Starts, KafkaOnce],
        "The load of `steady-wide`, while the broker compacts"),
    row("during-scrubbing", None, background::scrubbing, &[Starts, OnlyOttla],
        "The load of `steady-wide`, while the broker scrubs"),
    row("during-deletion", None, background::deletion, &[Starts, OnlyOttla],
        "The load of `steady-wide`, while the broker deletes segments and a topic"),
    row("during-sorting", None, background::sorting, &[Starts, OnlyOttla, NoBaseline],
        "The load of `steady-wide`, while the broker sorts the records of a burst"),
    row("start", Some('i'), start::run, &[Starts, Flush],
        "From the start of the process to the first acknowledged record"),
    row("restart-unsorted", None, unsorted::restart, &[Starts, OnlyOttla, NoBaseline],
        "Restarts and memory with unsorted records, and with ten times as many"),
    row("idle", Some('j'), start::idle, &[Starts, Flush],
        "The memory of an idle broker"),
    row("rebalance", Some('l'), rebalance::run, &[KafkaOnce],
        "500 members join a group with 5,000 partitions, and then one more"),
    row("idle-groups", Some('m'), groups::idle, &[Starts, KafkaOnce],
        "Many idle groups of two members"),
    row("group-restart", Some('n'), groups::restart, &[Starts, KafkaOnce],
        "A restart with many groups"),
    row("old-clients", Some('o'), old_clients::run, &[Starts, KafkaOnce, OldKafka],
        "Clients from before Kafka 0.11, beside Apache Kafka 3.9.1"),
    row("ordered-costs", Some('x'), ordered::costs, &[Starts, OnlyOttla],
        "An ordered topic with a view, beside a topic without one"),
    row("ordered-group", Some('y'), ordered::group, &[Starts, KafkaOnce],
        "A topic with one order, and 12 consumers that need 1 ms for a record"),
    row("queue", None, queue::run, &[Flush],
        "A share group of 16 members on 1 and on 16 partitions, and one record to a waiting member"),
    row("schedule", None, schedule::run, &[Starts, OnlyOttla],
        "1,000 scheduled records a second, also while a million others wait"),
    row("scale", Some('r'), partitions::run, &[Starts, OnlyOttla],
        "10,000 and 100,000 partitions"),
    row("growth", Some('s'), growth::run, &[Starts, OnlyOttla],
        "Ten times the topics, groups, connections and bytes in a record"),
    row("followed-wide", None, timeline::run, &[Starts, OnlyOttla, Rented],
        "Batches of 16 KiB to 256 partitions at a fixed rate, with a consumer on each partition"),
    row("light-sorting", None, rented::light_sorting, &[Starts, OnlyOttla, Rented],
        "The load of `light-wide`, until the broker has sorted the records of a burst"),
    row("light-neighbour", None, rented::light_neighbour, &[Starts, OnlyOttla, Rented, Floor(Spaced)],
        "The load of `light-wide`, while another program writes 1 GB to the same file system"),
    row("after-burst", None, rented::after_burst, &[Starts, OnlyOttla, Rented],
        "A consumer after a burst of batches of 1 KiB to 200 partitions"),
    row("import", None, rented::import, &[Starts, OnlyOttla, Rented],
        "Ten batches a second, while an import to another topic takes the free space below 1 GiB"),
    row("time-search", None, rented::time_search, &[Starts, OnlyOttla, Rented],
        "A search by time in 12 partitions of 365 segments, after a restart with an empty page cache"),
    row("commit-bytes", None, rented::commit_bytes, &[Starts, OnlyOttla, Rented],
        "Twenty commits of one offset a second, on ext4 with a journal"),
];

/// The rows of `--quick`, in two sets whose names `--rows` accepts.
pub const QUICK: [(&str, &str); 2] = [
    (
        "latencies",
        "small-batches,one-in-flight,steady,steady-wide,followed,catch-up,commits,during-compaction,\
         during-scrubbing,during-deletion,during-sorting,start",
    ),
    (
        "throughputs",
        "sustained,sustained-wide,sustained-widest,sustained-expiring,sustained-large,cold-fetch,cold-unsorted",
    ),
];

/// A third set, of rows that read.
pub const READS: (&str, &str) =
    ("reads", "backlog-paced,backlog-full,backlog-burst,large-fetch,waiting-fetches,idle-consumers");

/// The rows that run by default.
pub fn of_full_run() -> Vec<&'static Row> {
    ALL.iter().filter(|row| !row.has(Rented)).collect()
}

/// The row with this name or letter.
pub fn find(name: &str) -> Option<&'static Row> {
    ALL.iter().find(|row| row.name == name || row.letter.is_some_and(|letter| name.chars().eq([letter])))
}

impl Row {
    /// Whether the row has this property.
    pub fn has(&self, wanted: Trait) -> bool {
        self.traits.contains(&wanted)
    }

    /// How the floor writes, if the row measures it.
    pub fn floor(&self) -> Option<Mode> {
        Mode::ALL.into_iter().find(|&mode| self.has(Floor(mode)))
    }

    /// Whether the row measures this broker.
    pub fn measures(&self, kind: Kind) -> bool {
        match kind {
            Kind::Ottla => true,
            Kind::OttlaOs => self.has(OttlaOs),
            Kind::Nats | Kind::NatsSync => self.has(Nats),
            Kind::Baseline => !self.has(NoBaseline),
            Kind::Floor => self.floor().is_some(),
            Kind::Kafka => !self.has(OnlyOttla),
            Kind::KafkaFlush => self.has(Flush),
            Kind::Running(_) => !self.has(Starts),
        }
    }
}

const fn row(
    name: &'static str,
    letter: Option<char>,
    run: fn(&Context, Kind) -> Result<Figures>,
    traits: &'static [Trait],
    title: &'static str,
) -> Row {
    Row { name, letter, title, traits, run }
}
