//! The table of a row, in Markdown.

use ottla_bench_harness::broker::Kind;

use super::{
    Results, label,
    lines::{Line, lines},
    numbers::digits,
    threads,
    verdict::Required,
};
use crate::rows::Row;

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
    markdown(&Vec::from_iter(headings.iter().map(String::as_str)), &body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{rows, runner::Step};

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
        let burst = |disk| both("burst", &[("p50_ms", 4.0)], &[("p99_ms", 3.5), ("append_mb_per_s", disk)]);
        check(&burst(500.0), "< Kafka's p50: yes");
        assert!(!table(&burst(499.0), "burst").contains("required"));
    }

    #[test]
    fn the_latency_limit_is_the_larger_of_two() {
        let figures = |durable| {
            both(
                "delivery",
                &[("delivered_p50_ms", 0.2)],
                &[("delivered_p50_ms", 0.3), ("durable_4k_p50_ms", durable)],
            )
        };
        check(&figures(0.1), "= 0.260 ms: **no**");
        check(&figures(0.2), "= 0.350 ms: yes");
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
