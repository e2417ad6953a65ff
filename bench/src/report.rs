//! The table of results: its figures, their requirements, and whether they are met.
//!
//! The table has the most important figures. The file of raw figures has all of them.

use std::{collections::BTreeMap, fmt::Write};

use ottla_bench_harness::{broker::Kind, disk::DiskSpeed, machine::Machine};
use serde_json::json;

use crate::rows::{self, Figures};

/// The figures of one run of a row, or the reason why there are none.
pub type Run = Result<Figures, String>;

/// All runs.
#[derive(Default)]
pub struct Results {
    runs: BTreeMap<(&'static str, &'static str), Vec<Run>>,
}

/// The requirement for Ottla's figure.
#[derive(Debug, Clone, Copy)]
enum Required {
    /// None. The figure is only for information.
    Nothing,
    /// At least Kafka's figure multiplied by this factor.
    AtLeast(f64),
    /// At most Kafka's figure multiplied by this factor.
    AtMost(f64),
    /// At least another figure of Kafka multiplied by this factor.
    AtLeastOf(f64, &'static str),
    /// Less than another figure of Kafka.
    Below(&'static str),
    /// At most the larger of two values: Kafka's figure multiplied by the first number, or the duration of a
    /// durable 4 KiB write plus the second number in milliseconds.
    OrDurable(f64, f64),
    /// At most the duration of a durable 4 KiB write plus this many milliseconds.
    Durable(f64),
    /// At least this value.
    Floor(f64),
    /// At least this share of another figure of Ottla.
    Share(f64, &'static str),
    /// At most this value, in the unit of the line.
    Limit(f64),
    /// At most the memory budget plus this many MiB.
    Budget(f64),
}

/// A line of the table.
struct Line {
    row: &'static str,
    what: String,
    figure: String,
    unit: &'static str,
    required: Required,
}

impl Results {
    /// Adds a run.
    pub fn add(&mut self, row: &'static str, kind: Kind, run: Run) {
        self.runs.entry((row, kind.name())).or_default().push(run);
    }

    /// Whether any run failed.
    pub fn any_failed(&self) -> bool {
        self.runs.values().flatten().any(Result::is_err)
    }

    /// The table in Markdown. `budget_mib` is Ottla's memory budget.
    pub fn table(&self, budget_mib: f64, speed: DiskSpeed) -> String {
        let mut text = String::from(
            "| row | | Kafka | Ottla | ratio | required | met? |\n|---|---|---|---|---|---|---|\n",
        );
        for line in lines(speed) {
            if !self.runs.keys().any(|(row, _)| *row == line.row) {
                continue;
            }
            let kafka = self.cell(&line, Kind::Kafka);
            let ottla = self.cell(&line, Kind::Ottla);
            let ratio = match (&kafka, &ottla) {
                (Cell::Value(kafka), Cell::Value(ottla)) if *kafka > 0.0 => {
                    format!("{}x", digits(ottla / kafka))
                }
                _ => "–".to_owned(),
            };
            let (required, met) = self.judge(&line, &kafka, &ottla, budget_mib);
            let (kafka, ottla) = (kafka.text(line.unit), ottla.text(line.unit));
            let _ = writeln!(
                text,
                "| {} | {} | {kafka} | {ottla} | {ratio} | {required} | {met} |",
                line.row, line.what
            );
        }
        text
    }

    /// The error messages of failed runs, each as a paragraph.
    pub fn failures(&self) -> String {
        let mut text = String::new();
        for ((row, kind), runs) in &self.runs {
            for message in runs.iter().filter_map(|run| run.as_ref().err()) {
                let _ = writeln!(text, "FAILED: row {row}, {kind}: {message}\n");
            }
        }
        text
    }

    fn cell(&self, line: &Line, kind: Kind) -> Cell {
        self.value(line.row, kind, &line.figure)
    }

    fn value(&self, row: &'static str, kind: Kind, figure: &str) -> Cell {
        let Some(runs) = self.runs.get(&(row, kind.name())) else { return Cell::Absent };
        let mut values = Vec::new();
        for run in runs {
            match run {
                Err(_) => return Cell::Failed,
                Ok(figures) => values.extend(figures.0.get(figure).filter(|value| value.is_finite())),
            }
        }
        median(&mut values).map_or(Cell::Absent, Cell::Value)
    }

    /// Describes the requirement, and says whether it is met.
    fn judge(&self, line: &Line, kafka: &Cell, ottla: &Cell, budget_mib: f64) -> (String, &'static str) {
        let other = |kind, figure| self.value(line.row, kind, figure).number();
        let kafka = kafka.number();
        let (words, at_least, limit) = match line.required {
            Required::Nothing => return (String::new(), ""),
            Required::AtLeast(times) => (format!("≥ {times}x"), true, kafka.map(|kafka| times * kafka)),
            Required::AtMost(times) => {
                (format!("≤ {}x", digits(times)), false, kafka.map(|kafka| times * kafka))
            }
            Required::AtLeastOf(times, figure) => {
                let limit = other(Kind::Kafka, figure).map(|kafka| times * kafka);
                (format!("≥ {times}x Kafka's steady rate"), true, limit)
            }
            Required::Below(figure) => ("< Kafka's p50".to_owned(), false, other(Kind::Kafka, figure)),
            Required::OrDurable(times, plus) => {
                let durable = other(Kind::Ottla, "durable_4k_p50_ms").map(|write| write + plus);
                let limit = kafka.zip(durable).map(|(kafka, durable)| (times * kafka).max(durable));
                let words = match limit {
                    Some(limit) => format!("≤ {} ms: {times}x, or durable write + {plus} ms", digits(limit)),
                    None => format!("≤ {times}x, or durable write + {plus} ms"),
                };
                (words, false, limit)
            }
            Required::Durable(plus) => {
                let limit = other(Kind::Ottla, "durable_4k_p50_ms").map(|write| write + plus);
                (format!("≤ durable write + {plus} ms"), false, limit)
            }
            Required::Floor(floor) => (format!("≥ {floor}"), true, Some(floor)),
            Required::Share(share, figure) => {
                let direct = other(Kind::Ottla, figure);
                (format!("≥ {} % of O_DIRECT", share * 100.0), true, direct.map(|direct| share * direct))
            }
            Required::Limit(limit) => (format!("≤ {} {}", digits(limit), line.unit), false, Some(limit)),
            Required::Budget(plus) => {
                (format!("≤ {} MiB", digits(budget_mib + plus)), false, Some(budget_mib + plus))
            }
        };
        let met = match (ottla.number(), limit) {
            (Some(ottla), Some(limit)) if at_least => ottla >= limit,
            (Some(ottla), Some(limit)) => ottla <= limit,
            _ => return (words, if matches!(ottla, Cell::Failed) { "no" } else { "–" }),
        };
        (words, if met { "yes" } else { "no" })
    }
}

/// A line for the file of raw figures.
pub fn raw(pass: u32, row: &str, kind: Kind, unix_ms: i64, run: &Run) -> String {
    let (figures, failed) = match run {
        Ok(figures) => (Some(&figures.0), None),
        Err(message) => (None, Some(message)),
    };
    let line = json!({
        "unix_ms": unix_ms, "pass": pass, "row": row, "broker": kind.name(), "failed": failed, "figures": figures,
    });
    line.to_string()
}

/// The page with the results.
pub fn page(machine: &Machine, summary: &str, table: &str, failures: &str) -> String {
    let mut text = String::from(
        "# Results\n\n\
         Written by `--write-results`. [README.md](README.md) describes the rows. Absolute figures depend on this\n\
         machine, so compare the ratios.\n\n",
    );
    let _ = writeln!(text, "{summary}\n\n| | |\n|---|---|");
    for (what, value) in &machine.lines {
        let _ = writeln!(text, "| {what} | {value} |");
    }
    let _ = write!(text, "\n{table}");
    for row in &rows::ALL {
        let _ = write!(text, "{}`{}` {}", if row.id == "a" { "\nRows: " } else { "; " }, row.id, row.title);
    }
    text.push_str(".\n");
    if !failures.is_empty() {
        let _ = write!(text, "\n```\n{failures}```\n");
    }
    text
}

enum Cell {
    Absent,
    Failed,
    Value(f64),
}

impl Cell {
    fn number(&self) -> Option<f64> {
        match self {
            Cell::Value(value) => Some(*value),
            Cell::Absent | Cell::Failed => None,
        }
    }

    fn text(&self, unit: &str) -> String {
        match self {
            Cell::Absent => "–".to_owned(),
            Cell::Failed => "FAILED".to_owned(),
            Cell::Value(value) => format!("{} {unit}", digits(*value)).trim_end().to_owned(),
        }
    }
}

fn lines(speed: DiskSpeed) -> Vec<Line> {
    use Required::{
        AtLeast, AtLeastOf, AtMost, Below, Budget, Durable, Floor, Limit, Nothing, OrDurable, Share,
    };
    let mut lines = Vec::new();
    // The requirements for throughput, p50, p99, CPU per GB, and CPU per request.
    for (row, what, on_fast_disk) in [
        ("a", "16 KiB", [AtLeast(3.0), Nothing, Below("p50_ms"), Nothing, Nothing]),
        ("b", "1 MB", [AtLeast(1.0), Nothing, Nothing, AtMost(0.5), Nothing]),
    ] {
        let (required, share) = match speed {
            DiskSpeed::Fast => (on_fast_disk, Nothing),
            DiskSpeed::Slow => ([Nothing; 5], Floor(0.85)),
        };
        lines.extend(produce(row, what, "", required));
        let mut add = |what, figure, required| lines.push(line(row, what, figure, "", required));
        add("share of the disk's durable sequential rate", "share_of_sequential", share);
        add("bytes written to the device per byte produced", "disk_bytes_per_byte", Nothing);
    }
    lines.extend(produce("c", "100 B", "", [AtLeast(1.4), Nothing, Nothing, Nothing, AtMost(0.6)]));
    let one = [Nothing, Durable(0.12), Nothing, Nothing, Nothing];
    lines.extend(produce("d", "16 KiB", "16k.", one));
    lines.extend(produce("d", "100 B", "100b.", one));
    lines.extend(produce("e", "1,000 partitions", "", [AtLeast(1.5), Nothing, Nothing, Nothing, Nothing]));
    let first = "first_second_requests_per_s";
    let steady = AtLeastOf(1.5, "requests_per_s");
    lines.push(line("e", "1,000 partitions: rate in the first second", first, "/s", steady));
    for (what, prefix, rate, cpu) in
        [("1 connection", "1.", Nothing, Nothing), ("4 connections", "4.", AtLeast(1.2), AtMost(0.9))]
    {
        let mut add = |name, figure, unit, required| {
            lines.push(line("f", format!("{what}: {name}"), format!("{prefix}{figure}"), unit, required));
        };
        add("throughput", "mb_per_s", "MB/s", rate);
        add("p50", "p50_ms", "ms", Nothing);
        add("p99", "p99_ms", "ms", Nothing);
        add("broker CPU", "broker_cpu_ms_per_gb", "ms/GB", cpu);
        add("generator cores", "generator_cores", "", Nothing);
    }
    lines.push(line("g", "throughput", "mb_per_s", "MB/s", Share(0.8, "direct_mb_per_s")));
    lines.push(line("g", "O_DIRECT reads of the same files", "direct_mb_per_s", "MB/s", Nothing));
    lines.push(line("g", "read from the device meanwhile", "disk_read_mb", "MB", Nothing));
    lines.push(line("g", "broker CPU", "broker_cpu_ms_per_gb", "ms/GB", Nothing));
    lines.push(line("h", "to the consumer, p50", "delivered_p50_ms", "ms", OrDurable(1.3, 0.15)));
    lines.push(line("h", "to the consumer, p99", "delivered_p99_ms", "ms", Nothing));
    lines.push(line("h", "acknowledgement, p50", "ack_p50_ms", "ms", Nothing));
    lines.push(line("h", "acknowledgement, p99", "ack_p99_ms", "ms", Nothing));
    lines.push(line("h", "broker CPU per record", "broker_cpu_us_per_request", "us", Nothing));
    lines.push(line("i", "empty", "empty.first_ack_ms", "ms", AtMost(1.0 / 30.0)));
    lines.push(line("i", "empty: CPU", "empty.cpu_ms", "ms", Nothing));
    lines.push(line(
        "i",
        "after SIGKILL, evicted, 1,000 partitions",
        "killed.first_ack_ms",
        "ms",
        AtMost(0.1),
    ));
    lines.push(line(
        "i",
        "after SIGKILL: until all partitions answer",
        "killed.all_partitions_ms",
        "ms",
        Nothing,
    ));
    lines.push(line("i", "after SIGKILL: data", "killed.data_gb", "GB", Nothing));
    lines.push(line("j", "idle, resident", "idle_resident_mib", "MiB", Limit(16.0)));
    lines.push(line("j", "idle, anonymous", "idle_anonymous_mib", "MiB", Nothing));
    lines.push(line("j", "idle, cores", "idle_cores", "", Nothing));
    lines.extend(commits());
    lines.extend(rebalances());
    lines.extend(many_groups());
    lines.extend(old_clients());
    lines.extend(encrypted());
    lines.extend(produce("q", "100 B, not durable", "", [Nothing, AtMost(1.0), Nothing, Nothing, Nothing]));
    lines.extend(many_partitions());
    lines.extend(growth());
    lines.extend(transactions("t", "new protocol"));
    lines.extend(transactions("u", "old protocol"));
    lines.extend(compaction("100 B", "100b."));
    lines.extend(compaction("1 KiB", "1k."));
    lines.extend(ordered());
    for row in [
        "a", "b", "c", "d", "e", "f", "g", "h", "i", "k", "l", "m", "n", "o", "p", "q", "r", "t", "u", "v",
        "w",
    ] {
        lines.push(line(row, "peak resident memory", "resident_peak_mib", "MiB", Budget(64.0)));
        lines.push(line(row, "peak anonymous memory", "anonymous_peak_mib", "MiB", Nothing));
    }
    lines.sort_by_key(|line| line.row);
    let sequential = ("durable 1 MiB writes by themselves", "durable_sequential_mb_per_s", "MB/s");
    let small = ("durable 4 KiB write by itself, p50", "durable_4k_p50_ms", "ms");
    for (row, (what, figure, unit)) in [
        ("a", sequential),
        ("b", sequential),
        ("p", sequential),
        ("a", small),
        ("d", small),
        ("h", small),
        ("k", small),
        ("t", small),
        ("u", small),
    ] {
        let at = lines.iter().position(|line| line.row == row).expect("a row of the table");
        lines.insert(at, line(row, what, figure, unit, Nothing));
    }
    lines
}

fn produce(row: &'static str, what: &str, prefix: &str, required: [Required; 5]) -> Vec<Line> {
    let [rate, p50, p99, per_gb, per_request] = required;
    let by_requests = row == "c" || row == "e";
    let (mb_rate, request_rate) =
        if by_requests { (Required::Nothing, rate) } else { (rate, Required::Nothing) };
    [
        ("throughput", "mb_per_s", "MB/s", mb_rate),
        ("requests", "requests_per_s", "/s", request_rate),
        ("p50", "p50_ms", "ms", p50),
        ("p99", "p99_ms", "ms", p99),
        ("p99.9", "p999_ms", "ms", Required::Nothing),
        ("broker CPU per GB", "broker_cpu_ms_per_gb", "ms", per_gb),
        ("broker CPU per request", "broker_cpu_us_per_request", "us", per_request),
        ("generator CPU per request", "generator_cpu_us_per_request", "us", Required::Nothing),
        ("acknowledgements per device flush", "acks_per_flush", "", Required::Nothing),
        ("acknowledgements per device write", "acks_per_write", "", Required::Nothing),
    ]
    .map(|(name, figure, unit, required)| {
        line(row, format!("{what}: {name}"), format!("{prefix}{figure}"), unit, required)
    })
    .into()
}

/// Row k.
fn commits() -> Vec<Line> {
    use Required::{AtLeast, AtMost, Nothing};
    let cases = [
        ("no members, 64 connections", "simple.", AtLeast(1.2), Nothing),
        ("members, 64 connections", "member.", AtLeast(1.2), Nothing),
        ("no member, 1 connection", "one.", Nothing, AtMost(1.5)),
    ];
    let mut lines = Vec::new();
    for (what, prefix, rate, p50) in cases {
        let mut add = |name, figure, unit, required| {
            lines.push(line("k", format!("{what}: {name}"), format!("{prefix}{figure}"), unit, required));
        };
        add("commits", "requests_per_s", "/s", rate);
        add("p50", "p50_ms", "ms", p50);
        add("p99", "p99_ms", "ms", Nothing);
        add("p99.9", "p999_ms", "ms", Nothing);
        add("broker CPU per commit", "broker_cpu_us_per_request", "us", Nothing);
        add("generator CPU per commit", "generator_cpu_us_per_request", "us", Nothing);
        add("commits per device flush", "acks_per_flush", "", Nothing);
    }
    lines
}

/// Rows t and u.
fn transactions(row: &'static str, what: &str) -> [Line; 7] {
    use Required::{AtLeast, Nothing};
    [
        ("transactions", "requests_per_s", "/s", AtLeast(2.0)),
        ("p50", "p50_ms", "ms", Nothing),
        ("p99", "p99_ms", "ms", Nothing),
        ("retries per transaction", "retries_per_transaction", "", Nothing),
        ("broker CPU per transaction", "broker_cpu_us_per_request", "us", Nothing),
        ("generator CPU per transaction", "generator_cpu_us_per_request", "us", Nothing),
        ("transactions per device flush", "acks_per_flush", "", Nothing),
    ]
    .map(|(name, figure, unit, required)| line(row, format!("{what}: {name}"), figure, unit, required))
}

/// Rows v and w.
fn compaction(values: &str, prefix: &str) -> [Line; 7] {
    use Required::{AtLeast, Limit, Nothing};
    [
        ("v", "cleaning", "mb_per_s", "MB/s", AtLeast(2.0)),
        ("v", "share that stays", "surviving_share", "", Nothing),
        ("v", "broker CPU per GB", "broker_cpu_ms_per_gb", "ms", Nothing),
        ("w", "produce p99 without cleaning", "idle.p99_ms", "ms", Nothing),
        ("w", "produce p99 during cleaning", "cleaning.p99_ms", "ms", Nothing),
        ("w", "p99 during / without", "p99_ratio", "", Limit(1.2)),
        ("w", "requests during cleaning", "cleaning.requests", "", Nothing),
    ]
    .map(|(row, name, figure, unit, required)| {
        line(row, format!("values of {values}: {name}"), format!("{prefix}{figure}"), unit, required)
    })
}

/// Rows x and y.
fn ordered() -> Vec<Line> {
    use Required::{AtLeast, Floor, Limit, Nothing};
    let mut lines = Vec::new();
    for (what, figure, unit, required) in [
        ("100 B, 1 x 1: p50", "one.p50_ms", "ms", Limit(1.1)),
        ("100 B, 64 x 1: requests", "100b.requests_per_s", "/s", Floor(0.7)),
        ("16 KiB, 16 x 5: throughput", "16k.mb_per_s", "MB/s", Nothing),
        ("16 KiB: bytes written to the device per byte produced", "16k.disk_bytes_per_byte", "", Nothing),
        ("16 KiB: bytes in segments per byte produced", "stored_per_byte", "", Nothing),
    ] {
        lines.push(line("x", format!("{what}, without a view"), format!("plain.{figure}"), unit, Nothing));
        lines.push(line("x", format!("{what}, with a view"), format!("view.{figure}"), unit, Nothing));
        lines.push(line("x", format!("{what}, with / without"), format!("ratio.{figure}"), "", required));
    }
    lines.push(line("y", "records processed by the group", "records_per_s", "/s", AtLeast(10.0)));
    lines.push(line("y", "members with a partition", "busy_members", "", Nothing));
    lines.push(line("y", "records read back from the view", "view_records", "", Nothing));
    lines
}

/// Row l.
fn rebalances() -> Vec<Line> {
    use Required::{AtMost, Nothing};
    let mut lines = Vec::new();
    for (what, prefix) in [("classic", "classic."), ("KIP-848", "consumer.")] {
        let mut add = |name, figure, unit, required| {
            lines.push(line("l", format!("{what}: {name}"), format!("{prefix}{figure}"), unit, required));
        };
        add("500 join, until settled", "first_ms", "ms", Nothing);
        add("500 join, until settled: broker CPU", "first_cpu_ms", "ms", Nothing);
        add("broker CPU of 500 that idle", "steady_cpu_percent", "% of a core", Nothing);
        add("one more joins, until settled", "join_ms", "ms", AtMost(1.0));
        if prefix == "classic." {
            add("of that, after the last JoinGroup was sent", "join_rest_ms", "ms", Nothing);
        } else {
            add("of that, until the one has its first answer", "join_answer_ms", "ms", Nothing);
            add("of that, after its last heartbeat was due", "join_rest_ms", "ms", Nothing);
        }
        add("one more joins, until settled: broker CPU", "join_cpu_ms", "ms", Nothing);
    }
    lines
}

/// Rows m and n.
fn many_groups() -> Vec<Line> {
    use Required::{Limit, Nothing};
    let mut lines = vec![
        line("m", "groups", "groups", "", Nothing),
        line("m", "groups created", "groups_per_s", "/s", Nothing),
        line("m", "broker CPU without heartbeats", "silent_cpu_percent", "% of a core", Limit(10.0)),
        line("m", "heartbeats", "heartbeats_per_s", "/s", Nothing),
        line("m", "broker CPU with heartbeats", "heartbeat_cpu_percent", "% of a core", Limit(10.0)),
        line("m", "broker CPU per heartbeat", "heartbeat_cpu_us", "us", Nothing),
        line("m", "heartbeat, p50", "heartbeat_p50_ms", "ms", Nothing),
        line("m", "heartbeat, p99", "heartbeat_p99_ms", "ms", Nothing),
        line("m", "resident memory per group", "resident_kib_per_group", "KiB", Limit(8.0)),
        line("m", "anonymous memory per group", "anonymous_kib_per_group", "KiB", Nothing),
        line("n", "groups", "groups", "", Nothing),
    ];
    for (what, prefix) in [("SIGTERM", "term."), ("SIGKILL", "kill.")] {
        let mut add = |name, figure, required| {
            let what = format!("start after {what}: {name}");
            lines.push(line("n", what, format!("{prefix}{figure}"), "ms", required));
        };
        add("first heartbeat accepted", "first_heartbeat_ms", Limit(1000.0));
        add("every member's heartbeat accepted", "all_heartbeats_ms", Nothing);
        add("broker CPU until then", "cpu_ms", Nothing);
    }
    lines
}

/// Row o.
fn old_clients() -> Vec<Line> {
    let cases = [
        ("produce messages", "produce.plain."),
        ("produce messages in gzip", "produce.gzip."),
        ("fetch messages", "fetch.plain."),
        ("fetch messages in gzip", "fetch.gzip."),
        ("fetch record batches as messages", "fetch.batches."),
    ];
    let figures = [
        ("throughput", "mb_per_s", "MB/s"),
        ("p50", "p50_ms", "ms"),
        ("p99", "p99_ms", "ms"),
        ("broker CPU per GB", "broker_cpu_ms_per_gb", "ms"),
        ("generator cores", "generator_cores", ""),
    ];
    let mut lines = Vec::new();
    for (what, prefix) in cases {
        for (name, figure, unit) in figures {
            let (what, figure) = (format!("{what}: {name}"), format!("{prefix}{figure}"));
            lines.push(line("o", what, figure, unit, Required::Nothing));
        }
    }
    lines
}

/// Row p.
fn encrypted() -> Vec<Line> {
    use Required::{AtLeast, AtMost, Nothing};
    let mut lines = Vec::new();
    for (what, prefix) in [("TLS, produce 16 KiB", "produce."), ("TLS, fetch", "fetch.")] {
        let mut add = |name, figure, unit, required| {
            lines.push(line("p", format!("{what}: {name}"), format!("{prefix}{figure}"), unit, required));
        };
        add("throughput", "mb_per_s", "MB/s", AtLeast(1.5));
        add("p50", "p50_ms", "ms", Nothing);
        add("p99", "p99_ms", "ms", Nothing);
        add("broker CPU per GB", "broker_cpu_ms_per_gb", "ms", AtMost(0.5));
        add("generator cores", "generator_cores", "", Nothing);
    }
    lines
}

/// Row r.
fn many_partitions() -> Vec<Line> {
    use Required::{Floor, Limit, Nothing};
    let mut lines = Vec::new();
    let mut add = |(what, prefix), name, figure, unit, required| {
        lines.push(line("r", format!("{what}: {name}"), format!("{prefix}{figure}"), unit, required));
    };
    for case in [("10,000 partitions", "10k."), ("100,000 partitions", "100k.")] {
        add(case, "creation", "create_s", "s", Limit(10.0));
        add(case, "idle memory per partition", "resident_kib_per_partition", "KiB", Limit(2.0));
        add(case, "restart", "restart_s", "s", Nothing);
    }
    for case in [("1 KiB over 1,000 partitions", "1k."), ("1 KiB over 10,000 partitions", "10k.")] {
        add(case, "requests", "requests_per_s", "/s", Nothing);
        add(case, "p99", "p99_ms", "ms", Nothing);
    }
    add(("1 KiB", ""), "rate over 10,000 divided by rate over 1,000", "rate_10k_to_1k", "", Floor(0.8));
    let busy = ("one busy partition", "busy.");
    add(busy, "throughput", "mb_per_s", "MB/s", Nothing);
    for case in [busy, ("9,999 slow partitions beside it", "slow.")] {
        add(case, "p99", "p99_ms", "ms", Nothing);
        add(case, "maximum", "max_ms", "ms", Limit(1000.0));
    }
    lines
}

/// Row s.
fn growth() -> Vec<Line> {
    use Required::{Limit, Nothing};
    let (thousands, hundreds, megabytes) = (["1,000", "10,000"], ["500", "5,000"], ["1 MB", "10 MB"]);
    let mut lines = Vec::new();
    for (what, [usual, tenfold], figure, unit) in [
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
        lines.push(line("s", format!("{what}: {usual}"), format!("usual.{figure}"), unit, Nothing));
        lines.push(line("s", format!("{what}: {tenfold}"), format!("tenfold.{figure}"), unit, Nothing));
        lines.push(line("s", format!("{what}: growth"), format!("growth.{figure}"), "times", Limit(10.0)));
    }
    lines
}

fn line(
    row: &'static str,
    what: impl Into<String>,
    figure: impl Into<String>,
    unit: &'static str,
    required: Required,
) -> Line {
    Line { row, what: what.into(), figure: figure.into(), unit, required }
}

fn median(values: &mut [f64]) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => None,
        odd if odd % 2 == 1 => Some(values[middle]),
        _ => Some(f64::midpoint(values[middle - 1], values[middle])),
    }
}

/// Formats a number with three significant digits. Larger numbers are rounded to integers, with separators.
fn digits(value: f64) -> String {
    let magnitude = value.abs();
    if magnitude >= 100.0 {
        let plain = format!("{magnitude:.0}");
        let mut text = String::new();
        for (index, digit) in plain.chars().enumerate() {
            if index > 0 && (plain.len() - index) % 3 == 0 {
                text.push(',');
            }
            text.push(digit);
        }
        return if value < 0.0 { format!("-{text}") } else { text };
    }
    let decimals = if magnitude >= 10.0 {
        1
    } else if magnitude >= 1.0 {
        2
    } else {
        3
    };
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(row: &'static str, kafka: &[(&str, f64)], ottla: &[(&str, f64)]) -> Results {
        let figures = |pairs: &[(&str, f64)]| {
            Ok(Figures(pairs.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect()))
        };
        let mut results = Results::default();
        results.add(row, Kind::Kafka, figures(kafka));
        results.add(row, Kind::Ottla, figures(ottla));
        results
    }

    fn check(results: &Results, what: &str, expected: &str) {
        let table = results.table(256.0, DiskSpeed::Fast);
        let found = table.lines().find(|line| line.contains(what)).unwrap_or("no such line");
        assert_eq!(found, expected);
    }

    #[test]
    fn throughput_is_compared_with_kafka() {
        let met = results("a", &[("mb_per_s", 300.0)], &[("mb_per_s", 900.0)]);
        check(&met, "throughput", "| a | 16 KiB: throughput | 300 MB/s | 900 MB/s | 3.00x | ≥ 3x | yes |");
        let missed = results("a", &[("mb_per_s", 300.0)], &[("mb_per_s", 899.0)]);
        check(&missed, "throughput", "| a | 16 KiB: throughput | 300 MB/s | 899 MB/s | 3.00x | ≥ 3x | no |");
    }

    #[test]
    fn on_a_slow_disk_throughput_is_compared_with_the_disk() {
        for (share, end) in [(0.85, "| 0.850 | – | ≥ 0.85 | yes |"), (0.84, "| 0.840 | – | ≥ 0.85 | no |")]
        {
            let table = results("b", &[], &[("share_of_sequential", share)]).table(256.0, DiskSpeed::Slow);
            assert!(table.contains(end) && !table.contains("≥ 1x"), "{table}");
        }
    }

    #[test]
    fn p99_is_compared_with_the_p50_of_kafka() {
        let figures =
            |p99| results("a", &[("p50_ms", 4.0), ("p99_ms", 9.0)], &[("p50_ms", 1.0), ("p99_ms", p99)]);
        check(
            &figures(3.5),
            "p99 ",
            "| a | 16 KiB: p99 | 9.00 ms | 3.50 ms | 0.389x | < Kafka's p50 | yes |",
        );
        check(&figures(4.5), "p99 ", "| a | 16 KiB: p99 | 9.00 ms | 4.50 ms | 0.500x | < Kafka's p50 | no |");
    }

    #[test]
    fn the_latency_limit_is_the_larger_of_two() {
        let figures = |durable| {
            results(
                "h",
                &[("delivered_p50_ms", 0.2)],
                &[("delivered_p50_ms", 0.3), ("durable_4k_p50_ms", durable)],
            )
        };
        let line = "| h | to the consumer, p50 | 0.200 ms | 0.300 ms | 1.50x |";
        let words = "1.3x, or durable write + 0.15 ms";
        check(&figures(0.1), "consumer, p50", &format!("{line} ≤ 0.260 ms: {words} | no |"));
        check(&figures(0.2), "consumer, p50", &format!("{line} ≤ 0.350 ms: {words} | yes |"));
    }

    #[test]
    fn a_failed_run_has_no_figure_and_does_not_meet_its_requirement() {
        let mut results = results("a", &[("mb_per_s", 300.0)], &[("mb_per_s", 900.0)]);
        results.add("a", Kind::Ottla, Err("error 56".to_owned()));
        check(&results, "throughput", "| a | 16 KiB: throughput | 300 MB/s | FAILED | – | ≥ 3x | no |");
        assert!(results.any_failed());
        assert!(results.failures().contains("row a, ottla: error 56"));
    }

    #[test]
    fn a_single_broker_has_no_ratio_and_no_verdict() {
        let mut results = Results::default();
        results.add("c", Kind::Kafka, Ok(Figures([("requests_per_s".to_owned(), 54_321.0)].into())));
        check(&results, "requests", "| c | 100 B: requests | 54,321 /s | – | – | ≥ 1.4x | – |");
    }

    #[test]
    fn figures_are_medians_of_all_passes() {
        assert_eq!(median(&mut [3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(&mut [4.0, 1.0]), Some(2.5));
        assert_eq!(median(&mut []), None);
    }

    #[test]
    fn the_lines_of_a_row_are_together() {
        let shown: Vec<&str> = lines(DiskSpeed::Fast).iter().map(|line| line.row).collect();
        assert!(shown.is_sorted());
        assert!(rows::ALL.iter().all(|row| shown.contains(&row.id)));
    }

    #[test]
    fn raw_figures_are_json() {
        let text = raw(1, "a", Kind::Ottla, 5, &Err("a \"quoted\" failure".to_owned()));
        let value: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(value["failed"], "a \"quoted\" failure");
        assert!(value["figures"].is_null());
    }
}
