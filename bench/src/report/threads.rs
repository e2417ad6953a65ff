//! The CPU time of threads, and the ceilings that serial threads set.

use std::collections::BTreeSet;

use ottla_bench_harness::{broker::Kind, threads::NUMBERED};

use super::{
    Results, label,
    numbers::{digits, with_unit},
    table::markdown,
};
use crate::rows::THREAD;

/// A thread with a smaller share of a core does no work for the load.
const CORES_MIN: f64 = 0.005;
/// The row, the prefix of the round, and the description of each load that has a ceiling.
const LOADS: [(&str, &str, &str, Per); 9] = [
    ("small-batches", "", "requests of 100 B", Per::Request("request")),
    ("many-partitions", "", "requests of 1 KiB to 1,000 partitions", Per::Request("request")),
    ("commits", "member.", "commits of offsets", Per::Request("commit")),
    ("transactions", "", "transactions", Per::Request("transaction")),
    ("sustained", "", "batches of 16 KiB", Per::Gigabyte),
    ("sustained-wide", "", "batches of 16 KiB to 256 partitions", Per::Gigabyte),
    ("sustained-large", "", "batches of 1 MB", Per::Gigabyte),
    ("compaction", "100b.", "compaction, values of 100 B", Per::Gigabyte),
    ("compaction", "1k.", "compaction, values of 1 KiB", Per::Gigabyte),
];

/// The unit of work of a load.
#[derive(Clone, Copy)]
enum Per {
    /// A request, and its name.
    Request(&'static str),
    Gigabyte,
}

/// A table of the busy threads in each round of a row, for Ottla and for the user's brokers.
pub fn of_row(results: &Results, row: &str) -> String {
    let mut text = String::new();
    for kind in results.kinds(row).into_iter().filter(|kind| !kind.is_kafka()) {
        let mut body = Vec::new();
        for (round, name) in busy(results, row, kind) {
            let mut cells = vec![round.trim_end_matches('.').to_owned(), name.clone()];
            let median = |unit| results.median(row, kind, &format!("{round}{THREAD}{name}.{unit}"));
            cells.push(median("count").unwrap_or_default().to_string());
            let units = ["cores", "cpu_ms", "us_per_request", "ms_per_gb"];
            cells.extend(units.map(|unit| median(unit).map(digits).unwrap_or_default()));
            body.push(cells);
        }
        let threads = format!("threads of {}", label(kind));
        let headings = ["round", &threads, "count", "cores", "CPU, ms", "us per request", "ms per GB"];
        text += &(markdown(&headings, &body) + "\n");
    }
    text
}

/// For each load, Ottla's serial threads, from the lowest ceiling to the highest.
pub fn ceilings(results: &Results) -> String {
    let mut body = Vec::new();
    for (row, prefix, what, per) in LOADS {
        for (_, name) in busy(results, row, Kind::Ottla).into_iter().filter(|(round, _)| round == prefix) {
            let spread = |unit| results.spread(row, Kind::Ottla, &format!("{prefix}{THREAD}{name}.{unit}"));
            let is_serial = !name.ends_with(NUMBERED) && spread("count").is_some_and(|it| it.max == 1.0);
            let (figure, unit, dividend, rate_unit, aim) = match per {
                Per::Request(noun) => ("us_per_request", format!("us per {noun}"), 1e6, "/s", 2e6),
                Per::Gigabyte => ("ms_per_gb", "ms per GB".to_owned(), 1e3, "GB/s", 5.0),
            };
            let Some(cost) = spread(figure).filter(|_| is_serial) else { continue };
            let rate = dividend / cost.median;
            let mark = if rate < aim { "**" } else { "" };
            let ceiling = format!("{mark}{}{mark}", with_unit(rate, rate_unit));
            body.push(vec![format!("[{what}](#{row})"), format!("`{name}`"), cost.text(&unit), ceiling]);
        }
    }
    markdown(&["load", "thread", "CPU time", "ceiling"], &body)
}

/// The prefix of the round and the name of all busy threads. Within a round, the busiest come first.
fn busy(results: &Results, row: &str, kind: Kind) -> Vec<(String, String)> {
    let figures: BTreeSet<&String> =
        results.runs_of(row, kind).flatten().flat_map(|run| run.0.keys()).collect();
    let parse = |figure: &'_ String| {
        let (round, name) = figure.strip_suffix(".cores")?.split_once(THREAD)?;
        let cores = results.median(row, kind, figure).filter(|cores| *cores >= CORES_MIN)?;
        Some((round.to_owned(), name.to_owned(), cores))
    };
    let mut threads = Vec::from_iter(figures.into_iter().filter_map(parse));
    threads.sort_by(|a, b| a.0.cmp(&b.0).then(b.2.total_cmp(&a.2)));
    threads.into_iter().map(|(round, name, _)| (round, name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_thread_that_is_alone_has_a_ceiling() {
        let mut figures = Vec::new();
        for (name, count, cores) in
            [("wal", 1.0, 0.3), ("network-N", 1.0, 0.5), ("bypass", 4.0, 0.2), ("space", 1.0, 0.0)]
        {
            let values = [("count", count), ("cores", cores), ("ms_per_gb", 250.0)];
            figures.extend(values.map(|(unit, value)| (format!("thread.{name}.{unit}"), value)));
        }
        let figures = Vec::from_iter(figures.iter().map(|(name, value)| (name.as_str(), *value)));
        let table = ceilings(&Results::new(256.0).with("sustained", Kind::Ottla, &figures));
        let expected = "| [batches of 16 KiB](#sustained) | `wal` | 250 ms per GB | **4.00 GB/s** |";
        assert_eq!(Vec::from_iter(table.lines().skip(2)), [expected]);
    }
}
