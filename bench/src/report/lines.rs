//! The lines of each row's table, with their requirements and aims. The raw figures have more.

use ottla_bench_harness::broker::Kind;

use super::{
    Results,
    numbers::digits,
    verdict::Required::{
        self, AtLeast, AtMost, Budget, Durable, LikeFlush, Limit, Minimum, OfBaseline, OfFloor, OfSteadyRate,
    },
};
use crate::{cgroup::CLOUD, rows::latency};

/// From this rate of appending, in MB/s, bursts are compared with Kafka's. A slower disk limits a durable broker.
const FAST_DISK: f64 = 500.0;
/// The p99 that is required on the machine `cloud` up to each rate in MB/s, with batches of 16 KiB to 256 partitions.
const CLOUD_P99_MS: [(f64, f64); 2] = [(17.0, 2.0), (50.0, 5.0)];

/// The label of a line, the name of its figure, and its unit.
type Shown = (&'static str, &'static str, &'static str);

const THROUGHPUT: Shown = ("throughput", "mb_per_s", "MB/s");
const REQUESTS: Shown = ("requests", "requests_per_s", "/s");
const RECORDS: Shown = ("records", "records_per_s", "/s");
const P50: Shown = ("p50", "p50_ms", "ms");
const P99: Shown = ("p99", "p99_ms", "ms");
const P999: Shown = ("p99.9", "p999_ms", "ms");
const LONGEST: Shown = ("longest wait", "max_ms", "ms");
const CPU_PER_GB: Shown = ("broker CPU per GB", "broker_cpu_ms_per_gb", "ms");
const CPU_PER_REQUEST: Shown = ("broker CPU per request", "broker_cpu_us_per_request", "us");
const GENERATOR: Shown = ("generator cores", "generator_cores", "");
const CLIENT: Shown = ("client cores", "client_cores", "");
const PER_FLUSH: Shown = ("acknowledgements per device flush", "acks_per_flush", "");
const DURABLE_WRITE: Shown = ("durable 4 KiB write by itself, p50", "durable_4k_p50_ms", "ms");
const WRITTEN: Shown = ("written to the device per request", "disk_kib_per_request", "KiB");
const WRITTEN_PER_BYTE: Shown = ("bytes written to the device per byte produced", "disk_bytes_per_byte", "");
const STOPS: [Shown; 2] = [
    ("machine stopped", "stopped_percent", "% of the time"),
    ("stolen time", "stolen_percent", "% of a core"),
];
const SORTING: [Shown; 2] =
    [("unsorted at the end", "unsorted_mb", "MB"), ("sorting afterwards", "sorting_s", "s")];
const CONSUMED: Shown = ("share consumed when the producers end", "consumed_share", "");
const READ: Shown = ("read from the device meanwhile", "disk_read_mb", "MB");
const SHARE_OF_LIMIT: Shown = ("share of the machine's limit", "share_of_limit", "");
const SHARE_OF_DISK: Shown = ("share of the disk", "share_of_disk", "");

/// A line of a table.
#[derive(Clone)]
pub struct Line {
    /// The text of its first column.
    pub what: String,
    /// The name of the figure.
    pub figure: String,
    /// The unit.
    pub unit: &'static str,
    /// What Ottla must reach.
    pub required: Option<Required>,
    /// What Ottla should reach.
    pub aim: Option<Required>,
}

/// The lines of a row.
pub fn lines(results: &Results, row: &str) -> Vec<Line> {
    let mut t = Lines::default();
    let is_fast = results.append_rate().is_some_and(|rate| rate.median >= FAST_DISK);
    let has_baseline = results.kinds(row).contains(&Kind::Baseline);
    let is_cloud = results.machine == Some(CLOUD);
    match row {
        "sustained" | "sustained-wide" | "sustained-widest" | "sustained-expiring" | "sustained-large"
        | "burst" | "burst-large" => bulk(&mut t, row, is_fast, has_baseline),
        "small-batches" => {
            small(&mut t);
            t.require(REQUESTS, AtLeast(2.0)).aim = Some(AtLeast(3.0));
            t.require(CPU_PER_REQUEST, AtMost(0.6));
            t.also(REQUESTS, OfFloor(0.8)).aim = Some(OfFloor(0.9));
            for (what, prefix) in [("8 connections", "8."), ("2 connections", "2.")] {
                t.case(what, prefix).show(&[REQUESTS, P50, P99, CPU_PER_REQUEST]);
            }
        }
        "one-in-flight" => {
            t.show(&[DURABLE_WRITE]);
            t.case("16 KiB", "16k.").show(&[THROUGHPUT, P50, P99, P999, CPU_PER_REQUEST]);
            t.require(P50, Durable(0.08));
            t.also(P50, LikeFlush);
            t.case("100 B", "100b.").show(&[REQUESTS, P50, P99, P999, CPU_PER_REQUEST]);
            t.require(P50, Durable(0.12));
            t.also(P50, LikeFlush);
            t.also(P50, OfFloor(1.3)).aim = Some(OfFloor(1.05));
            t.require(CPU_PER_REQUEST, OfFloor(2.0)).aim = Some(OfFloor(1.3));
            // One block, and the record's later copy in its segment.
            t.require(WRITTEN, Limit(4.5));
        }
        "not-durable" => {
            small(&mut t);
            t.require(P50, AtMost(1.0));
        }
        "many-partitions" => {
            small(&mut t);
            t.require(REQUESTS, AtLeast(1.5));
            t.require(("rate in the first second", "first_second_requests_per_s", "/s"), OfSteadyRate(1.5));
        }
        "steady" | "steady-wide" | "light-wide" | "medium-wide" => {
            t.show(&[DURABLE_WRITE]);
            t.show(&[
                REQUESTS,
                P50,
                P99,
                P999,
                LONGEST,
                CPU_PER_REQUEST,
                WRITTEN_PER_BYTE,
                ("writes to the device", "disk_writes_per_s", "/s"),
            ]);
            let p99 = match row {
                "light-wide" => Limit(5.0),
                "medium-wide" if is_cloud => Limit(CLOUD_P99_MS[0].1),
                "steady-wide" if is_cloud => Limit(CLOUD_P99_MS[1].1),
                "medium-wide" => Limit(10.0),
                _ => OfFloor(2.5),
            };
            t.require(P99, p99).aim = Some(OfFloor(1.2));
            if row == "steady" {
                t.require(P50, OfFloor(1.3));
            }
        }
        "followed" => {
            t.case("5,000 of 1 KiB a second", "steady.").show(&[P50, P99, CPU_PER_REQUEST, CONSUMED]);
            t.case("16 KiB, 16 x 5", "").show(&[THROUGHPUT, P50, P99, CPU_PER_GB, CONSUMED]).show(&SORTING);
            t.require(THROUGHPUT, AtLeast(2.0)).aim = Some(AtLeast(3.0));
        }
        "delivered" | "delivered-flooded" => delivered(&mut t),
        "followed-wide" => {
            t.show(&[THROUGHPUT, P50, P99, P999, LONGEST, CONSUMED, WRITTEN_PER_BYTE, SORTING[0]]);
            t.show(&[("its growth in the second half", "unsorted_growth_mb_per_s", "MB/s")]);
            let rate = results.median(row, Kind::Ottla, "mb_per_s").filter(|_| is_cloud).map(f64::round);
            let limit = rate.and_then(|rate| CLOUD_P99_MS.iter().find(|(most, _)| rate <= *most));
            t.line(P99).required = limit.map(|&(_, ms)| Limit(ms));
        }
        "latency" => {
            t.show(&[("highest rate that was kept up", "highest_rate_per_s", "/s")]);
            for rate in latency::RATES {
                t.case(&format!("{} /s", digits(rate.into())), &format!("{rate}.")).show(&[P50, P99]);
                if [1000, 5000].contains(&rate) {
                    t.require(P50, LikeFlush);
                    t.require(P99, LikeFlush);
                }
            }
        }
        "delivery" => {
            t.show(&[DURABLE_WRITE, CPU_PER_REQUEST]);
            t.case("to the consumer", "delivered_").show(&[P50, P99]).require(P50, Durable(0.15));
            t.also(P50, LikeFlush);
            t.case("acknowledgement", "ack_").show(&[P50, P99]);
        }
        "java-producer" | "java-consumer" => {
            t.show(&[RECORDS, THROUGHPUT, CPU_PER_GB, CLIENT]).require(RECORDS, AtLeast(1.0));
        }
        "sarama" | "franz-go" | "librdkafka" => library(&mut t, row),
        "hot-fetch" => {
            t.case("1 connection", "1.").show(&[THROUGHPUT, P50, P99, CPU_PER_GB, GENERATOR]);
            t.case("4 connections", "4.").show(&[THROUGHPUT, P50, P99, CPU_PER_GB, GENERATOR]);
            t.require(THROUGHPUT, AtLeast(1.2));
            t.require(CPU_PER_GB, AtMost(0.55)).aim = Some(AtMost(0.4));
        }
        "cold-fetch" => {
            t.show(&[THROUGHPUT, ("O_DIRECT reads of the same files", "direct_mb_per_s", "MB/s")]);
            t.require(("share of that rate", "share_of_direct", ""), Minimum(0.8)).aim = Some(Minimum(0.95));
            t.show(&[READ, CPU_PER_GB]).require(THROUGHPUT, AtLeast(1.0));
            t.require(CPU_PER_GB, Limit(900.0));
        }
        "backlog-paced" | "backlog-full" => backlog(&mut t, AtLeast(1.0)),
        "backlog-burst" => backlog(&mut t, AtLeast(0.9)),
        "large-fetch" => {
            for (what, prefix) in [("fresh", "fresh."), ("evicted", "evicted.")] {
                // Five are the minimum. One more may end where the segments end and the WAL begins.
                t.case(what, prefix).require(("round trips", "requests", ""), Limit(6.0));
                t.show(&[THROUGHPUT, READ]);
            }
        }
        "waiting-fetches" => waiting_fetches(&mut t),
        "idle-consumers" => idle_consumers(&mut t),
        "cold-unsorted" => cold_unsorted(&mut t, has_baseline),
        "restart-unsorted" => restart_unsorted(&mut t),
        "catch-up" => background(&mut t, "consumed"),
        "during-compaction" => background(&mut t, "compacted"),
        "during-scrubbing" => background(&mut t, "scrubbed"),
        "during-deletion" => background(&mut t, "deleted"),
        "during-sorting" => background(&mut t, "sorted"),
        "tls" => encrypted(&mut t),
        "commits" => commits(&mut t),
        "transactions" | "old-transactions" => {
            t.require(("transactions", "requests_per_s", "/s"), AtLeast(2.0));
            t.show(&[
                P50,
                P99,
                ("retries per transaction", "retries_per_transaction", ""),
                ("broker CPU per transaction", "broker_cpu_us_per_request", "us"),
                ("transactions per device flush", "acks_per_flush", ""),
            ]);
        }
        "compaction" => compaction(&mut t),
        "start" => start(&mut t),
        "idle" => {
            t.require(("resident memory", "idle_resident_mib", "MiB"), Limit(16.0));
            t.show(&[("anonymous memory", "idle_anonymous_mib", "MiB"), ("cores", "idle_cores", "")]);
            return t.all;
        }
        "rebalance" => rebalance(&mut t),
        "idle-groups" => idle_groups(&mut t),
        "group-restart" => group_restart(&mut t),
        "old-clients" => old_clients(&mut t),
        "ordered-costs" => ordered_costs(&mut t),
        "ordered-group" => {
            t.require(("records processed by the group", "records_per_s", "/s"), AtLeast(10.0));
            t.show(&[
                ("members with a partition", "busy_members", ""),
                ("records read back from the view", "view_records", ""),
            ]);
        }
        "queue" => queue(&mut t),
        "schedule" => schedule(&mut t),
        "scale" => scale(&mut t),
        "growth" => growth(&mut t),
        "light-sorting" => {
            t.show(&[P50, P99, P999, LONGEST]).require(P99, Limit(10.0));
            t.show(&[
                ("unsorted after the burst", "unsorted_mb", "MB"),
                ("sorting beside the load", "seconds", "s"),
            ]);
            t.require(("unsorted after that time", "left_mb", "MB"), Limit(0.0));
        }
        "light-neighbour" => {
            t.show(&[P50, P99, P999, LONGEST]).require(LONGEST, Limit(1000.0));
        }
        "after-burst" => {
            t.case("burst", "burst.").show(&[THROUGHPUT]).show(&SORTING);
            t.case("consumer after the burst", "after.").show(&[THROUGHPUT, READ]).show(&SORTING);
            t.case("consumer of segments", "segments.").show(&[THROUGHPUT, READ]);
            t.case("", "").require(("after the burst / segments", "share_of_segments", ""), Minimum(0.7));
        }
        "import" => {
            t.show(&[P50, LONGEST]).show(&SORTING).require(LONGEST, Limit(2000.0));
            t.case("import", "import.").show(&[("data", "mb", "MB"), THROUGHPUT]);
            t.require(("free space at the end", "free_mib", "MiB"), Limit(1024.0));
        }
        "time-search" => {
            t.show(&[("restart", "restart_s", "s")]).require(("first search", "first_s", "s"), Limit(3.0));
            t.show(&[("second search", "second_s", "s")]);
        }
        "commit-bytes" => {
            t.require(WRITTEN, Limit(16.0));
            t.show(&[("writes to the device per request", "disk_writes_per_request", "")]);
        }
        _ => return Vec::new(),
    }
    t.case("", "").require(("peak resident memory", "resident_peak_mib", "MiB"), Budget(64.0));
    t.show(&[("peak anonymous memory", "anonymous_peak_mib", "MiB")]);
    t.all
}

/// The lines so far, and the case to which further ones belong.
#[derive(Default)]
struct Lines {
    all: Vec<Line>,
    case: String,
    prefix: String,
}

impl Lines {
    /// Begins a case. `prefix` comes before the names of its figures.
    fn case(&mut self, what: &str, prefix: &str) -> &mut Lines {
        self.case = if what.is_empty() { String::new() } else { format!("{what}: ") };
        self.prefix = prefix.to_owned();
        self
    }

    /// Adds lines. The stops of the machine follow the last latency.
    fn show(&mut self, shown: &[Shown]) -> &mut Lines {
        let last_latency = shown.iter().rfind(|it| [P50, P99, P999, LONGEST].contains(it));
        for one in shown {
            self.line(*one);
            if Some(one) == last_latency {
                self.show(&STOPS);
            }
        }
        self
    }

    /// Repeats the line of a figure, with a second requirement.
    fn also(&mut self, shown: Shown, required: Required) -> &mut Line {
        let line = Line { required: Some(required), aim: None, ..self.line(shown).clone() };
        let index = 1 + self.all.iter().position(|it| it.figure == line.figure).expect("just added");
        self.all.insert(index, line);
        &mut self.all[index]
    }

    /// Adds a figure at two sizes, and a requirement for its growth.
    fn growth(
        &mut self,
        [usual, tenfold]: [&'static str; 2],
        (what, figure, unit): Shown,
        required: Required,
    ) {
        self.case(what, "usual.").line((usual, figure, unit));
        self.case(what, "tenfold.").line((tenfold, figure, unit));
        self.case(what, "growth.").require(("growth", figure, "times"), required);
    }

    fn require(&mut self, shown: Shown, required: Required) -> &mut Line {
        let line = self.line(shown);
        line.required = Some(required);
        line
    }

    /// The line of a figure of the current case. It is added if it is new.
    fn line(&mut self, (what, figure, unit): Shown) -> &mut Line {
        let what = format!("{}{what}", self.case);
        let figure = format!("{}{figure}", self.prefix);
        let index = self.all.iter().position(|line| line.figure == figure).unwrap_or_else(|| {
            self.all.push(Line { what, figure, unit, required: None, aim: None });
            self.all.len() - 1
        });
        &mut self.all[index]
    }
}

fn bulk(t: &mut Lines, row: &str, is_fast: bool, has_baseline: bool) {
    t.show(&[
        THROUGHPUT,
        ("the disk: durable appends by themselves", "append_mb_per_s", "MB/s"),
        SHARE_OF_DISK,
        SHARE_OF_LIMIT,
        ("final sync", "final_sync_s", "s"),
        P50,
        P99,
        P999,
        CPU_PER_GB,
        ("CPU per GB with the kernel's threads", "machine_cpu_ms_per_gb", "ms"),
        WRITTEN_PER_BYTE,
    ]);
    t.show(&SORTING);
    match row {
        "sustained" => {
            t.require(SHARE_OF_DISK, Minimum(0.75)).aim = Some(Minimum(0.95));
            t.require(CPU_PER_GB, Limit(2500.0)).aim = Some(Limit(1200.0));
            t.also(CPU_PER_GB, OfFloor(2.0)).aim = Some(OfFloor(1.4));
            t.require(THROUGHPUT, OfFloor(0.85)).aim = Some(OfFloor(0.95));
            t.also(THROUGHPUT, AtLeast(2.0));
        }
        "sustained-wide" => {
            t.require(SHARE_OF_LIMIT, Minimum(0.9));
            t.require(CPU_PER_GB, OfFloor(2.0)).aim = Some(OfFloor(1.4));
            t.require(SHARE_OF_DISK, Minimum(0.55)).aim = Some(Minimum(0.9));
            t.require(THROUGHPUT, OfFloor(0.85)).aim = Some(OfFloor(0.95));
        }
        "sustained-widest" => t.require(THROUGHPUT, OfFloor(0.7)).aim = Some(OfFloor(0.95)),
        "sustained-expiring" => {
            t.require(WRITTEN_PER_BYTE, Limit(1.15)).aim = Some(Limit(1.02));
            t.show(&[("length of all files at the end", "stored_mb", "MB")]);
        }
        "sustained-large" => {
            t.require(THROUGHPUT, OfFloor(0.9)).aim = Some(OfFloor(1.0));
            t.require(SHARE_OF_DISK, Minimum(0.85));
            if has_baseline {
                t.also(THROUGHPUT, OfBaseline(1.0, "mb_per_s"));
            }
        }
        "burst" if is_fast => {
            t.require(THROUGHPUT, AtLeast(2.0)).aim = Some(AtLeast(3.0));
            t.require(P99, LikeFlush);
        }
        "burst-large" if is_fast => {
            t.require(THROUGHPUT, OfFloor(0.9)).aim = Some(AtLeast(1.0));
            t.require(CPU_PER_GB, AtMost(0.5));
        }
        _ => {}
    }
}

fn delivered(t: &mut Lines) {
    t.case("flood", "flood.").show(&[("data", "gb", "GB"), THROUGHPUT, SORTING[0]]);
    t.case("", "").require(("delivered", "delivered_mb_per_s", "MB/s"), AtLeast(2.0));
    t.show(&[
        ("the disk right afterwards: durable appends", "disk_after.append_mb_per_s", "MB/s"),
        ("delivered / that rate", "delivered_per_append", ""),
        ("produced", "mb_per_s", "MB/s"),
        P50,
        P99,
        CPU_PER_GB,
        ("broker cores", "broker_cores", ""),
        WRITTEN_PER_BYTE,
        READ,
        CONSUMED,
        SORTING[0],
    ]);
}

fn small(t: &mut Lines) {
    t.show(&[REQUESTS, P50, P99, P999, CPU_PER_REQUEST, GENERATOR, PER_FLUSH]);
}

fn library(t: &mut Lines, row: &str) {
    let cpu = ("broker CPU per record", "broker_cpu_us_per_record", "us");
    if row == "sarama" {
        for (what, prefix) in [("1 caller", "sync:1."), ("8 callers", "sync:8."), ("64 callers", "sync:64.")]
        {
            t.case(what, prefix).show(&[RECORDS, cpu]).require(RECORDS, LikeFlush);
        }
    }
    t.case("asynchronous", "async.").show(&[RECORDS, cpu, CLIENT]);
    t.line(RECORDS).required = (row != "librdkafka").then_some(AtLeast(1.0));
    for rate in [500, 5000] {
        t.case(&format!("delivery at {} /s", digits(rate.into())), &format!("delivery:{rate}."));
        // The other libraries wait for more records by default, which takes most of the time.
        t.show(&[RECORDS, P50, P99]).line(P50).required = (row == "sarama").then_some(LikeFlush);
    }
}

fn backlog(t: &mut Lines, rate: Required) {
    let read = ("MB read from the disk per MB of backlog", "read_per_byte", "");
    t.case("writing", "").show(&[("throughput", "written_mb_per_s", "MB/s"), SORTING[0]]);
    t.case("reading", "").show(&[RECORDS, THROUGHPUT, CPU_PER_GB, CLIENT]).require(RECORDS, rate);
    t.case("writing and reading", "").show(&[read]);
    t.case("writing, reading and sorting", "total.").show(&[read, CPU_PER_GB]).require(read, Limit(0.1));
}

fn waiting_fetches(t: &mut Lines) {
    for (what, prefix) in [("1 B", "1b."), ("1 MiB", "1mib.")] {
        t.case(what, prefix).show(&[
            ("broker CPU per batch", "broker_cpu_us_per_request", "us"),
            ("broker cores", "broker_cores", ""),
            ("share consumed", "consumed_share", ""),
        ]);
    }
    t.case("", "").require(("broker CPU, 1 MiB / 1 B", "cpu_ratio", ""), Limit(1.0));
}

fn idle_consumers(t: &mut Lines) {
    t.show(&[("consumers with a session", "sessions", "")]);
    t.case("idle", "idle.").show(&[("fetches", "requests_per_s", "/s"), CPU_PER_REQUEST]);
    t.require(("broker CPU", "cpu_percent", "% of a core"), AtMost(1.0));
    t.case("delivery without them", "alone.delivered_").show(&[P50, P99]);
    t.case("delivery with them", "beside.delivered_").show(&[P50, P99]);
    t.case("", "").require(("p50 with / without", "delay_ratio", ""), Limit(2.0));
}

fn background(t: &mut Lines, done: &str) {
    t.show(&[DURABLE_WRITE]);
    t.case("quiet", "quiet.").show(&[P50, P99]);
    t.case("busy", "busy.").show(&[P50, P99, ("requests", "requests", "")]);
    t.case("", "").require(("p99 busy / quiet", "p99_ratio", ""), Limit(2.0)).aim = Some(Limit(1.2));
    t.case(&format!("{done} while busy"), "work_").show(&[("data", "mb", "MB"), THROUGHPUT]);
}

fn cold_unsorted(t: &mut Lines, has_baseline: bool) {
    t.require(("share of the records that are unsorted", "unsorted_share", ""), Minimum(0.8));
    t.case("segments", "segments.").show(&[THROUGHPUT, READ, CPU_PER_GB]);
    t.case("unsorted", "unsorted.").show(&[THROUGHPUT, READ, CPU_PER_GB]);
    if has_baseline {
        let of_segments = |times| OfBaseline(times, "segments.mb_per_s");
        t.require(THROUGHPUT, of_segments(0.7)).aim = Some(of_segments(1.0));
    }
    t.case("", "").require(("unsorted / segments", "share_of_segments", ""), Minimum(0.7)).aim =
        Some(Minimum(1.0));
}

fn restart_unsorted(t: &mut Lines) {
    let sizes = ["small", "large"];
    t.growth(sizes, ("unsorted data", "unsorted_gb", "GB"), Minimum(8.0));
    for shown in [
        ("first acknowledgement after SIGKILL", "kill.first_ack_ms", "ms"),
        ("first acknowledgement after SIGTERM", "term.first_ack_ms", "ms"),
        ("peak memory while writing", "writing_mib", "MiB"),
        ("memory after SIGKILL", "kill.resident_mib", "MiB"),
        ("memory after SIGTERM", "term.resident_mib", "MiB"),
    ] {
        // These figures must not grow. The limit allows for noise.
        t.growth(sizes, shown, Limit(1.5));
    }
}

fn encrypted(t: &mut Lines) {
    t.case("produce without TLS", "plain.").show(&[THROUGHPUT]);
    t.case("produce", "produce.").show(&[THROUGHPUT, P50, P99, CPU_PER_GB, GENERATOR]);
    t.require(CPU_PER_GB, AtMost(0.5));
    t.case("produce", "").require(("share of the rate without TLS", "share_of_plain", ""), Minimum(0.9));
    t.case("fetch", "fetch.").show(&[THROUGHPUT, P50, P99, CPU_PER_GB, GENERATOR]);
    t.require(THROUGHPUT, AtLeast(1.5));
    t.require(CPU_PER_GB, AtMost(0.5));
}

fn commits(t: &mut Lines) {
    t.show(&[DURABLE_WRITE]);
    for (what, prefix, shown, required) in [
        ("no members, 64 connections", "simple.", REQUESTS, AtLeast(1.2)),
        ("members, 64 connections", "member.", REQUESTS, AtLeast(1.2)),
        ("no member, 1 connection", "one.", P50, LikeFlush),
    ] {
        t.case(what, prefix).show(&[REQUESTS, P50, P99, CPU_PER_REQUEST, PER_FLUSH]).require(shown, required);
    }
    t.also(P50, Durable(0.15));
    t.show(&[WRITTEN]);
    // The limit allows for the writes of other programs.
    t.case("unchanged offset, 1 connection", "unchanged.").show(&[P50]).require(WRITTEN, Limit(0.01));
}

fn compaction(t: &mut Lines) {
    for (what, prefix) in [("values of 100 B", "100b."), ("values of 1 KiB", "1k.")] {
        t.case(what, prefix);
        t.require(("cleaning", "mb_per_s", "MB/s"), AtLeast(2.0));
        t.show(&[("share that stays", "surviving_share", ""), CPU_PER_GB]);
    }
}

fn start(t: &mut Lines) {
    let first = ("first acknowledgement", "first_ack_ms", "ms");
    t.case("empty", "empty.")
        .show(&[first, ("first response", "first_answer_ms", "ms"), ("CPU", "cpu_ms", "ms")])
        .show(&STOPS);
    t.require(first, AtMost(0.033)).aim = Some(Limit(10.0));
    t.case("after SIGKILL, evicted, 1,000 partitions", "killed.").require(first, AtMost(0.1));
    t.case("after SIGKILL", "killed.");
    t.show(&[("until all partitions answer", "all_partitions_ms", "ms"), ("data", "data_gb", "GB")]);
}

fn rebalance(t: &mut Lines) {
    let classic: &[Shown] = &[("of that, after the last JoinGroup was sent", "join_rest_ms", "ms")];
    let consumer: &[Shown] = &[
        ("of that, until the one has its first answer", "join_answer_ms", "ms"),
        ("of that, after its last heartbeat was due", "join_rest_ms", "ms"),
    ];
    for (what, prefix, parts) in [("classic", "classic.", classic), ("KIP-848", "consumer.", consumer)] {
        t.case(what, prefix).show(&[
            ("500 join, until settled", "first_ms", "ms"),
            ("500 join, until settled: broker CPU", "first_cpu_ms", "ms"),
            ("broker CPU of 500 that idle", "steady_cpu_percent", "% of a core"),
        ]);
        t.require(("one more joins, until settled", "join_ms", "ms"), AtMost(1.0));
        t.show(parts).show(&[("one more joins, until settled: broker CPU", "join_cpu_ms", "ms")]);
    }
}

fn idle_groups(t: &mut Lines) {
    t.show(&[("groups", "groups", ""), ("groups created", "groups_per_s", "/s")]);
    t.require(("broker CPU without heartbeats", "silent_cpu_percent", "% of a core"), Limit(10.0));
    t.require(("broker CPU with heartbeats", "heartbeat_cpu_percent", "% of a core"), Limit(10.0));
    t.show(&[
        ("heartbeats", "heartbeats_per_s", "/s"),
        ("broker CPU per heartbeat", "heartbeat_cpu_us", "us"),
    ]);
    t.case("heartbeat", "heartbeat_").show(&[P50, P99]);
    t.case("", "").require(("resident memory per group", "resident_kib_per_group", "KiB"), Limit(8.0));
    t.show(&[("anonymous memory per group", "anonymous_kib_per_group", "KiB")]);
}

fn group_restart(t: &mut Lines) {
    t.show(&[("groups", "groups", "")]);
    for (what, prefix) in [("start after SIGTERM", "term."), ("start after SIGKILL", "kill.")] {
        t.case(what, prefix).require(("first heartbeat accepted", "first_heartbeat_ms", "ms"), Limit(1000.0));
        t.show(&[
            ("every member's heartbeat accepted", "all_heartbeats_ms", "ms"),
            ("broker CPU until then", "cpu_ms", "ms"),
        ]);
    }
}

fn old_clients(t: &mut Lines) {
    for (what, prefix) in [
        ("produce messages", "produce.plain."),
        ("produce messages in gzip", "produce.gzip."),
        ("fetch messages", "fetch.plain."),
        ("fetch messages in gzip", "fetch.gzip."),
        ("fetch record batches as messages", "fetch.batches."),
    ] {
        t.case(what, prefix).show(&[THROUGHPUT, P50, P99, CPU_PER_GB, GENERATOR]);
    }
}

fn ordered_costs(t: &mut Lines) {
    for (what, figure, unit, required) in [
        ("100 B, 1 x 1, p50", "one.p50_ms", "ms", Some(Limit(1.1))),
        ("100 B, 64 x 1, requests", "100b.requests_per_s", "/s", Some(Minimum(0.7))),
        ("16 KiB, 16 x 5, throughput", "16k.mb_per_s", "MB/s", None),
        ("16 KiB, bytes written to the device per byte produced", "16k.disk_bytes_per_byte", "", None),
        ("16 KiB, bytes in segments per byte produced", "stored_per_byte", "", None),
    ] {
        t.case(what, "plain.").line(("without a view", figure, unit));
        t.case(what, "view.").line(("with a view", figure, unit));
        t.case(what, "ratio.").line(("with / without", figure, "")).required = required;
    }
}

fn queue(t: &mut Lines) {
    for (what, prefix) in [
        ("1 partition", "1."),
        ("16 partitions", "16."),
        ("1 partition, small fetches", "1.small."),
        ("16 partitions, small fetches", "16.small."),
    ] {
        t.case(what, prefix);
        t.require(("records accepted", "records_per_s", "/s"), AtLeast(2.0)).aim = Some(AtLeast(4.0));
        t.require(("broker CPU per record", "broker_cpu_ns_per_record", "ns"), AtMost(0.4)).aim =
            Some(AtMost(0.2));
        t.show(&[("records per fetch", "records_per_fetch", ""), GENERATOR]);
    }
    t.case("to a waiting member", "waiting.").show(&[P50, P99]);
    t.require(P50, LikeFlush).aim = Some(Durable(0.15));
    t.case("", "").show(&[DURABLE_WRITE]);
}

fn schedule(t: &mut Lines) {
    for (what, prefix) in [("few wait", "few."), ("a million wait", "million.")] {
        t.case(what, prefix).show(&[("late by, p50", "p50_ms", "ms")]);
        t.require(("late by, p99", "p99_ms", "ms"), Limit(100.0)).aim = Some(Limit(20.0));
        t.show(&STOPS);
        t.show(&[("resident memory", "resident_mib", "MiB"), ("anonymous memory", "anonymous_mib", "MiB")]);
    }
    t.case("", "million.").show(&[("scheduling the million", "records_per_s", "/s")]);
}

fn scale(t: &mut Lines) {
    for (what, prefix) in [("10,000 partitions", "10k."), ("100,000 partitions", "100k.")] {
        t.case(what, prefix).require(("creation", "create_s", "s"), Limit(10.0));
        t.require(("idle memory per partition", "resident_kib_per_partition", "KiB"), Limit(2.0));
        t.show(&[("restart", "restart_s", "s")]);
    }
    t.case("1 KiB over 1,000 partitions", "1k.").show(&[REQUESTS, P99]);
    t.case("1 KiB over 10,000 partitions", "10k.").show(&[REQUESTS, P99]);
    t.case("1 KiB", "")
        .require(("rate over 10,000 divided by rate over 1,000", "rate_10k_to_1k", ""), Minimum(0.8));
    for (what, prefix) in [("one busy partition", "busy."), ("9,999 slow partitions beside it", "slow.")] {
        t.case(what, prefix).show(&[THROUGHPUT, P99]).require(("maximum", "max_ms", "ms"), Limit(1000.0));
    }
}

fn growth(t: &mut Lines) {
    let thousands = ["1,000", "10,000"];
    let hundreds = ["500", "5,000"];
    let megabytes = ["1 MB", "10 MB"];
    for (what, sizes, figure, unit) in [
        ("create topics", thousands, "topics.time_ms", "ms"),
        ("delete topics", thousands, "topics.delete_ms", "ms"),
        ("memory of topics", thousands, "topics.memory_mib", "MiB"),
        ("create groups", thousands, "groups.time_ms", "ms"),
        ("memory of groups", thousands, "groups.memory_mib", "MiB"),
        ("open connections", hundreds, "connections.time_ms", "ms"),
        ("memory of connections", hundreds, "connections.memory_mib", "MiB"),
        ("time per record", megabytes, "record.time_ms", "ms"),
        ("peak memory for records", megabytes, "record.memory_mib", "MiB"),
    ] {
        t.growth(sizes, (what, figure, unit), Limit(10.0));
    }
}
