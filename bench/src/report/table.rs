//! The table of a row, in Markdown.

use ottla_bench_harness::broker::Kind;

use super::{
    Results, label,
    lines::{Line, lines},
    numbers::digits,
    threads,
    verdict::Required,
};
use crate::rows::{Row, timeline};

/// The heading and the name of each figure of a part of a round.
const OF_PARTS: [(&str, &str); 9] = [
    ("p50, ms", "p50_ms"),
    ("p99, ms", "p99_ms"),
    ("longest wait, ms", "max_ms"),
    ("written, MB/s", "written_mb_per_s"),
    ("writes a second", "writes_per_s"),
    ("read, MB/s", "read_mb_per_s"),
    ("reads a second", "reads_per_s"),
    ("unsorted, MB", "unsorted_mb"),
    ("machine stopped, %", "stopped_percent"),
];

/// A section for each of these rows that has run. `with_threads` adds the CPU time of threads.
pub fn tables(results: &Results, rows: &[&Row], with_threads: bool) -> String {
    let mut text = String::new();
    for row in rows.iter().filter(|row| !results.kinds(row.name).is_empty()) {
        text += &format!("### {}\n\n{}.\n\n{}\n", row.name, row.title, table(results, row.name));
        if with_threads {
            text += &threads::of_row(results, row.name);
        }
    }
    text
}

/// A table with these headings.
pub fn markdown(headings: &[&str], lines: &[Vec<String>]) -> String {
    let mut text = format!("| {} |\n{}|\n", headings.join(" | "), "|---".repeat(headings.len()));
    for cells in lines {
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text
}

/// A broker's figure with its spread.
pub fn cell(results: &Results, row: &str, kind: Kind, line: &Line) -> String {
    match results.spread(row, kind, &line.figure) {
        Some(spread) => spread.text(line.unit),
        None if results.failed(row, kind) => "FAILED".to_owned(),
        None => "–".to_owned(),
    }
}

/// The table of a row. It has no line without figures, and no empty column.
pub fn table(results: &Results, row: &str) -> String {
    let kinds = results.kinds(row);
    let others =
        Vec::from_iter(kinds.iter().copied().filter(|kind| !matches!(kind, Kind::Ottla | Kind::OttlaOs)));
    let mut headings = vec![String::new()];
    headings.extend(kinds.iter().map(|kind| label(*kind).to_owned()));
    headings.extend(others.iter().map(|kind| format!("Ottla / {}", label(*kind))));
    headings.extend(["required", "aim"].map(str::to_owned));
    let mut body = Vec::new();
    for line in lines(results, row) {
        let mut cells = vec![line.what.clone()];
        cells.extend(kinds.iter().map(|kind| cell(results, row, *kind, &line)));
        if cells[1..].iter().all(|cell| cell == "–") {
            continue;
        }
        let median = |kind| results.median(row, kind, &line.figure);
        cells.extend(others.iter().map(|kind| match (median(Kind::Ottla), median(*kind)) {
            (Some(ottla), Some(other)) if other > 0.0 => format!("{}x", digits(ottla / other)),
            _ => String::new(),
        }));
        let judge = |required: Required| required.judge(results, row, &line).text();
        let judged = [line.required, line.aim].map(|it| it.filter(|_| kinds.contains(&Kind::Ottla)));
        cells.extend(judged.map(|required| required.map(judge).unwrap_or_default()));
        body.push(cells);
    }
    for column in (1..headings.len()).rev() {
        if body.iter().all(|cells| cells[column].is_empty()) {
            headings.remove(column);
            body.iter_mut().for_each(|cells| drop(cells.remove(column)));
        }
    }
    let parts = kinds.iter().filter_map(|&kind| parts(results, row, kind));
    markdown(&Vec::from_iter(headings.iter().map(String::as_str)), &body) + &String::from_iter(parts)
}

/// A table with a line for each part of the round, if the row has parts.
fn parts(results: &Results, row: &str, kind: Kind) -> Option<String> {
    let mut body = Vec::new();
    let mut seconds = 0.0;
    for part in 1..=timeline::PARTS {
        let median = |figure| results.median(row, kind, &format!("{}{figure}", timeline::prefix(part)));
        seconds += median("seconds")?;
        let mut cells = vec![format!("{} s", digits(seconds))];
        cells.extend(OF_PARTS.map(|(_, figure)| median(figure).map_or("–".to_owned(), digits)));
        body.push(cells);
    }
    let first = format!("{}, until", label(kind));
    let headings = [&[first.as_str()][..], &OF_PARTS.map(|(heading, _)| heading)].concat();
    Some(format!("\n{}", markdown(&headings, &body)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cgroup::CLOUD, rows, runner::Step};

    fn both(row: &str, kafka: &[(&str, f64)], ottla: &[(&str, f64)]) -> Results {
        Results::new(256.0).with(row, Kind::Kafka, kafka).with(row, Kind::Ottla, ottla)
    }

    fn check(results: &Results, expected: &str) {
        let table = table(results, results.runs[0].0.row.name);
        assert!(table.contains(expected), "{table}");
    }

    #[test]
    fn the_median_is_compared_with_each_kafka_the_requirement_and_the_aim() {
        let rate = |value| [("requests_per_s", value)];
        let results = both("small-batches", &rate(300.0), &rate(599.0));
        check(&results, "| requests | 300 /s | 599 /s | 2.00x | ≥ 2x: **no** | ≥ 3x: **no** |");
        let results = results
            .with("small-batches", Kind::Ottla, &rate(900.0))
            .with("small-batches", Kind::Ottla, &rate(600.0))
            .with("small-batches", Kind::KafkaFlush, &rate(100.0));
        check(&results, "| 300 /s | 100 /s | 600 /s (599–900) | 2.00x | 6.00x | ≥ 2x: yes | ≥ 3x: **no** |");
    }

    #[test]
    fn a_sustained_rate_is_compared_with_the_disk() {
        check(
            &both("sustained", &[], &[("share_of_disk", 0.75)]),
            "| 0.750 | ≥ 0.75: yes | ≥ 0.95: **no** |",
        );
    }

    #[test]
    fn a_rate_must_reach_its_share_of_the_floor_and_a_time_must_stay_below_its_multiple() {
        let with_floor = |row, figure, ottla| {
            Results::new(256.0).with(row, Kind::Floor, &[(figure, 1.0)]).with(
                row,
                Kind::Ottla,
                &[(figure, ottla)],
            )
        };
        check(
            &with_floor("small-batches", "requests_per_s", 0.85),
            "≥ 0.8x the floor: yes | ≥ 0.9x the floor: **no**",
        );
        check(&with_floor("steady", "p99_ms", 2.0), "≤ 2.5x the floor: yes | ≤ 1.2x the floor: **no**");
    }

    #[test]
    fn a_burst_is_compared_with_kafka_only_on_a_fast_disk() {
        let burst =
            |disk| both("burst", &[("mb_per_s", 4.0)], &[("mb_per_s", 8.0), ("append_mb_per_s", disk)]);
        check(&burst(500.0), "≥ 2x: yes");
        assert!(!table(&burst(499.0), "burst").contains("required"));
    }

    #[test]
    fn a_durable_round_trip_is_compared_with_the_disk_and_with_kafka_with_flush() {
        let p50 = |ms| [("delivered_p50_ms", ms), ("durable_4k_p50_ms", 0.1)];
        let results = both("delivery", &p50(0.2), &p50(0.3)).with("delivery", Kind::KafkaFlush, &p50(0.5));
        check(&results, "= 0.250 ms: **no**");
        check(&results, "≤ Kafka with flush: yes");
    }

    #[test]
    fn the_tail_on_the_cloud_machine_has_a_limit_for_each_rate() {
        let on_cloud = |row, rate| Results {
            machine: Some(CLOUD),
            ..Results::new(256.0).with(row, Kind::Ottla, &[("mb_per_s", rate), ("p99_ms", 3.0)])
        };
        check(&on_cloud("medium-wide", 16.4), "≤ 2.00 ms: **no**");
        check(&on_cloud("steady-wide", 49.2), "≤ 5.00 ms: yes");
        check(&on_cloud("followed-wide", 17.01), "≤ 2.00 ms: **no**");
        check(&on_cloud("followed-wide", 50.01), "≤ 5.00 ms: yes");
        assert!(!table(&on_cloud("followed-wide", 80.0), "followed-wide").contains("required"));
    }

    #[test]
    fn a_failed_run_has_no_figure_and_does_not_meet_its_requirement() {
        let mut results = both("small-batches", &[("requests_per_s", 300.0)], &[("requests_per_s", 900.0)]);
        let row = rows::find("small-batches").unwrap();
        results.add(Step { pass: 1, row, kind: Kind::Ottla }, Err("error 56".to_owned()));
        check(&results, "| requests | 300 /s | FAILED | ≥ 2x: **no** |");
        assert!(results.any_failed());
        assert!(results.failures().contains("small-batches, ottla: error 56"));
    }

    #[test]
    fn a_single_broker_has_no_ratio_and_no_verdict() {
        let results = Results::new(256.0).with("c", Kind::Running("mine"), &[("requests_per_s", 54_321.0)]);
        check(&results, "|  | mine |\n|---|---|\n| requests | 54,321 /s |\n");
    }

    #[test]
    fn every_row_has_lines() {
        assert!(rows::ALL.iter().all(|row| !lines(&Results::new(256.0), row.name).is_empty()));
    }
}
