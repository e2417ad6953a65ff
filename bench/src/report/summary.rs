//! The main figures for the project's README, the other rows that Ottla loses, and the missed requirements.

use ottla_bench_harness::broker::Kind;

use super::{
    Results, label,
    lines::lines,
    numbers::{digits, with_unit},
    table::{cell, markdown},
};
use crate::rows::{self, Row};

/// The brokers in the summary.
pub const COLUMNS: [Kind; 3] = [Kind::Kafka, Kind::KafkaFlush, Kind::Ottla];
/// The row, the figure and the description of each figure of the summary.
const MAIN: [(&str, &str, &str); 12] = [
    ("delivered", "delivered_mb_per_s", "deliver from 16 producers to 16 consumers"),
    ("backlog-full", "written_mb_per_s", "write 750 MB with franz-go"),
    ("small-batches", "requests_per_s", "write single records, 64 clients"),
    ("transactions", "requests_per_s", "commit transactions, 16 producers"),
    ("backlog-full", "mb_per_s", "read those 750 MB with franz-go"),
    ("backlog-burst", "mb_per_s", "read a fresh burst from 64 partitions"),
    ("latency", "1000.p50_ms", "latency at 1,000 writes/s, p50"),
    ("latency", "1000.p99_ms", "latency at 1,000 writes/s, p99"),
    ("latency", "5000.p50_ms", "latency at 5,000 writes/s, p50"),
    ("latency", "5000.p99_ms", "latency at 5,000 writes/s, p99"),
    ("start", "empty.first_ack_ms", "start, until the first record"),
    ("idle", "idle_resident_mib", "memory when idle"),
];
/// The main figures of the other rows that measure Kafka. The page lists those in which Ottla loses.
const IF_LOST: [(&str, &str, &str); 38] = [
    ("sustained", "mb_per_s", "produce, 16 KiB batches"),
    ("followed", "mb_per_s", "produce with consumers, 16 KiB batches"),
    ("delivered-flooded", "delivered_mb_per_s", "deliver to consumers after a flood"),
    ("sustained-wide", "mb_per_s", "produce, 16 KiB batches, 256 partitions"),
    ("sustained-large", "mb_per_s", "batches of 1 MB, sustained"),
    ("java-producer", "mb_per_s", "Java's producer"),
    ("java-consumer", "mb_per_s", "Java's consumer"),
    ("sarama", "async.records_per_s", "sarama, asynchronous"),
    ("franz-go", "async.records_per_s", "franz-go, asynchronous"),
    ("librdkafka", "async.records_per_s", "librdkafka, asynchronous"),
    ("hot-fetch", "4.mb_per_s", "fetches from memory"),
    ("burst", "mb_per_s", "batches of 16 KiB, in a burst"),
    ("burst-large", "mb_per_s", "batches of 1 MB, in a burst"),
    ("not-durable", "p50_ms", "one request without durability, p50"),
    ("cold-fetch", "mb_per_s", "fetches from the disk"),
    ("backlog-paced", "records_per_s", "reading a backlog that was written at 20 MB/s"),
    ("large-fetch", "fresh.requests", "round trips with fetches of 16 MiB"),
    ("waiting-fetches", "1mib.broker_cpu_us_per_request", "CPU time per batch while 30 fetches wait"),
    ("idle-consumers", "idle.cpu_percent", "CPU time for 150 idle consumers"),
    ("catch-up", "busy.p99_ms", "p99 while a consumer catches up"),
    ("tls", "produce.mb_per_s", "producing over TLS"),
    ("tls", "fetch.mb_per_s", "fetching over TLS"),
    ("commits", "member.requests_per_s", "commits of offsets"),
    ("old-transactions", "requests_per_s", "transactions, older protocol"),
    ("many-partitions", "requests_per_s", "requests to 1,000 partitions"),
    ("compaction", "100b.mb_per_s", "compaction, values of 100 B"),
    ("compaction", "1k.mb_per_s", "compaction, values of 1 KiB"),
    ("during-compaction", "busy.p99_ms", "p99 during compaction"),
    ("start", "killed.first_ack_ms", "start after SIGKILL"),
    ("rebalance", "classic.first_ms", "500 members join a group"),
    ("idle-groups", "heartbeat_cpu_us", "CPU time per heartbeat"),
    ("group-restart", "kill.all_heartbeats_ms", "restart with many groups"),
    ("old-clients", "produce.plain.mb_per_s", "old producers"),
    ("old-clients", "produce.gzip.mb_per_s", "old producers with gzip"),
    ("old-clients", "fetch.plain.mb_per_s", "old consumers"),
    ("ordered-group", "records_per_s", "a group on a topic with one order"),
    ("queue", "1.records_per_s", "a share group on 1 partition"),
    ("queue", "16.records_per_s", "a share group on 16 partitions"),
];
/// The figures in which a client waits for each sync. Kafka with its defaults does not sync, so it is no measure.
const ROUND_TRIPS: [(&str, &str, &str); 12] = [
    ("latency", "10000.p99_ms", "latency at 10,000 writes/s, p99"),
    ("one-in-flight", "16k.p50_ms", "one request of 16 KiB at a time, p50"),
    ("one-in-flight", "100b.p50_ms", "one request of 100 B at a time, p50"),
    ("sarama", "sync:1.records_per_s", "sarama, one synchronous caller"),
    ("sarama", "sync:64.records_per_s", "sarama, 64 synchronous callers"),
    ("steady", "p99_ms", "p99 at 5,000 batches of 1 KiB a second"),
    ("steady-wide", "p99_ms", "p99 at 3,000 batches of 16 KiB a second"),
    ("light-wide", "p99_ms", "p99 at 500 batches of 1 KiB a second"),
    ("medium-wide", "p99_ms", "p99 at 1,000 batches of 16 KiB a second"),
    ("delivery", "delivered_p50_ms", "from producer to consumer, p50"),
    ("commits", "one.p50_ms", "one commit at a time, p50"),
    ("queue", "waiting.p50_ms", "from producer to a share group, p50"),
];
/// A round trip is lost if it takes more than this many times as long as the floor's.
pub const FLOOR_TIMES: f64 = 2.0;

/// A figure of the summary.
pub struct Headline {
    row: &'static str,
    figure: &'static str,
    /// The description.
    pub what: &'static str,
}

impl Headline {
    fn new((row, figure, what): (&'static str, &'static str, &'static str)) -> Headline {
        Headline { row, figure, what }
    }

    /// How many times better Ottla is than another broker. Below 1, Ottla loses.
    pub fn advantage(&self, results: &Results, over: Kind) -> Option<f64> {
        let median = |kind| results.median(self.row, kind, self.figure);
        let ratio = median(Kind::Ottla)? / median(over)?;
        Some(if self.figure.ends_with("_per_s") { ratio } else { 1.0 / ratio }).filter(|it| it.is_normal())
    }

    /// Whether Ottla's advantage is below `least`. An overloaded broker has no figure.
    fn is_lost(&self, results: &Results, to: Kind, least: f64) -> bool {
        let has = |kind| results.median(self.row, kind, self.figure).is_some();
        let overloaded = results.kinds(self.row).contains(&Kind::Ottla) && !has(Kind::Ottla);
        self.advantage(results, to).map_or(overloaded && has(to), |it| it < least)
    }

    /// The description, and the median of each of these brokers.
    fn cells(&self, results: &Results, kinds: [Kind; 3]) -> Vec<String> {
        let line = lines(results, self.row).into_iter().find(|line| line.figure == self.figure);
        let unit = line.expect("a headline has a line").unit;
        let median = |kind| results.median(self.row, kind, self.figure);
        let mut cells = vec![self.what.to_owned()];
        cells.extend(kinds.map(|kind| median(kind).map_or("–".to_owned(), |value| with_unit(value, unit))));
        cells
    }

    /// The stolen time of each broker while this figure was measured, or else during its whole run.
    fn stolen(&self, results: &Results) -> String {
        let kinds = ["mb_per_s", "requests_per_s", "records_per_s", "p50_ms", "p99_ms", "first_ack_ms"];
        let case = kinds.iter().find_map(|kind| self.figure.strip_suffix(kind)).unwrap_or("run.");
        let of = |kind| {
            let median = |prefix| results.median(self.row, kind, &format!("{prefix}stolen_percent"));
            let percent = results.median(self.row, kind, self.figure).and(median(case).or(median("run.")));
            percent.map_or("–".to_owned(), |percent| format!("{percent:.1}"))
        };
        COLUMNS.map(of).join(" / ")
    }
}

/// The figures of the summary that were measured.
pub fn headlines(results: &Results) -> Vec<Headline> {
    MAIN.map(Headline::new).into_iter().filter(|it| !results.kinds(it.row).is_empty()).collect()
}

/// The rows that the summary needs.
pub fn main_rows() -> Vec<&'static Row> {
    rows::ALL.iter().filter(|row| MAIN.iter().any(|(name, ..)| *name == row.name)).collect()
}

/// The figures outside the summary in which Ottla loses.
pub fn losses(results: &Results) -> Vec<Headline> {
    let is_lost =
        |it: &Headline| it.is_lost(results, Kind::Kafka, 1.0) || it.is_lost(results, Kind::KafkaFlush, 1.0);
    IF_LOST.map(Headline::new).into_iter().filter(is_lost).collect()
}

/// A table of the durable round trips that Ottla loses, if there are any.
pub fn lost_round_trips(results: &Results) -> Option<String> {
    let kinds = [Kind::Floor, Kind::KafkaFlush, Kind::Ottla];
    let lost = ROUND_TRIPS.map(Headline::new).into_iter().filter(|it| {
        it.is_lost(results, Kind::Floor, 1.0 / FLOOR_TIMES) || it.is_lost(results, Kind::KafkaFlush, 1.0)
    });
    let body = Vec::from_iter(lost.map(|it| it.cells(results, kinds)));
    (!body.is_empty()).then(|| markdown(&[&[""][..], &kinds.map(label)].concat(), &body))
}

/// A table of these figures. It has no links, so that it can be copied.
pub fn table(results: &Results, headlines: &[Headline]) -> String {
    let mut body = Vec::new();
    for headline in headlines {
        let mut cells = headline.cells(results, COLUMNS);
        cells.push(match headline.advantage(results, Kind::Kafka) {
            Some(times) if times < 1.0 => format!("**{}x worse**", digits(1.0 / times)),
            Some(times) => format!("{}x better", digits(times)),
            None => "–".to_owned(),
        });
        cells.push(headline.stolen(results));
        body.push(cells);
    }
    markdown(&[&[""][..], &COLUMNS.map(label), &["Ottla against Kafka", "stolen time in %"]].concat(), &body)
}

/// How many requirements are met, and a table of the others.
pub fn verdicts(results: &Results) -> String {
    let mut met = 0;
    let mut missed = Vec::new();
    for row in rows::ALL.iter().map(|row| row.name) {
        for line in lines(results, row) {
            let Some(verdict) = line.required.map(|required| required.judge(results, row, &line)) else {
                continue;
            };
            match verdict.met {
                Some(true) => met += 1,
                Some(false) => {
                    let [kafka, flush, floor, ottla] =
                        [Kind::Kafka, Kind::KafkaFlush, Kind::Floor, Kind::Ottla]
                            .map(|kind| cell(results, row, kind, &line));
                    missed.push(vec![
                        format!("[{row}](#{row})"),
                        line.what,
                        kafka,
                        flush,
                        floor,
                        ottla,
                        verdict.words,
                    ]);
                }
                None => {}
            }
        }
    }
    let count = format!("Ottla meets {met} of {} requirements.", met + missed.len());
    if missed.is_empty() {
        return count + "\n";
    }
    format!(
        "{count} It misses these:\n\n{}",
        markdown(&["row", "", "Kafka", "Kafka with flush", "floor", "Ottla", "required"], &missed)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_with_kafka_has_a_headline_and_every_headline_a_line() {
        let all = [&MAIN[..], &IF_LOST, &ROUND_TRIPS].concat();
        for row in rows::ALL.iter().filter(|row| row.measures(Kind::Kafka)) {
            assert!(all.iter().any(|(name, ..)| *name == row.name), "{}", row.name);
        }
        for (row, figure, _) in all {
            assert!(
                lines(&Results::new(256.0), row).iter().any(|line| line.figure == figure),
                "{row} {figure}"
            );
        }
    }

    #[test]
    fn the_stolen_time_is_that_of_the_figure() {
        let kafka = [("1000.p50_ms", 1.0), ("1000.stolen_percent", 0.5), ("run.stolen_percent", 9.0)];
        let results = Results::new(256.0)
            .with("latency", Kind::Kafka, &kafka)
            .with("latency", Kind::KafkaFlush, &[("run.stolen_percent", 3.0)])
            .with("latency", Kind::Ottla, &[("1000.p50_ms", 1.0), ("run.stolen_percent", 2.0)]);
        assert_eq!(Headline::new(("latency", "1000.p50_ms", "")).stolen(&results), "0.5 / – / 2.0");
    }

    #[test]
    fn kafka_runs_every_pass_of_the_summary() {
        assert!(main_rows().iter().all(|row| !row.has(rows::Trait::KafkaOnce)));
    }

    #[test]
    fn a_round_trip_is_lost_only_to_the_floor_or_to_kafka_with_flush() {
        let is_listed = |other, p50| {
            let results = Results::new(256.0).with("one-in-flight", other, &[("100b.p50_ms", p50)]);
            let results = results.with("one-in-flight", Kind::Ottla, &[("100b.p50_ms", 1.0)]);
            !losses(&results).is_empty() || lost_round_trips(&results).is_some()
        };
        assert!(!is_listed(Kind::Kafka, 0.1) && !is_listed(Kind::Floor, 0.6));
        assert!(is_listed(Kind::KafkaFlush, 0.9) && is_listed(Kind::Floor, 0.4));
    }

    #[test]
    fn a_minor_row_is_listed_if_ottla_loses() {
        let summary = |row, figure, ottla| {
            let results = Results::new(256.0).with(row, Kind::Kafka, &[(figure, 2.0)]);
            let results = results.with(row, Kind::Ottla, &[(figure, ottla)]);
            table(&results, &losses(&results)).lines().nth(2).map(str::to_owned)
        };
        assert!(summary("burst", "mb_per_s", 1.0).unwrap().contains("2.00x worse"));
        assert_eq!(summary("burst", "mb_per_s", 4.0), None);
        assert!(summary("not-durable", "p50_ms", 4.0).unwrap().contains("2.00x worse"));
        assert_eq!(summary("not-durable", "p50_ms", 1.0), None);
    }
}
