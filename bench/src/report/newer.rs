//! Adds single rows to an existing RESULTS.md.
//!
//! Invariant: no figure of the full run changes, and no table mixes two runs. A single row has a section of its
//! own at the end of the page, which names its day, binary, machine and options.

use ottla_bench_harness::machine::Machine;

use super::{Results, table::table};
use crate::{options::Options, rows};

const HEADING: &str = "\n## Separate measurements\n";
const INTRODUCTION: &str = "\nThese rows were measured by themselves. Each names its day and its binary. The sections from *Other losses* to *Rows*\n\
    do not include them.\n";
const SECTION: &str = "\n### ";
/// Ends the title of a row that ran without limits.
const UNLIMITED: &str = " by itself";

/// Returns `page` with the rows of this call. A row with a failed run is left out, so its earlier figures stay.
pub fn add_rows(mut page: String, results: &Results, machine: &Machine, options: &Options) -> String {
    for row in options.rows.iter().filter_map(|name| rows::find(name)) {
        let kinds = results.kinds(row.name);
        if kinds.is_empty() || kinds.iter().any(|&kind| results.failed(row.name, kind)) {
            eprintln!("not written, because a run failed or none ran: {}", row.name);
            continue;
        }
        let has_kafka = kinds.iter().any(|kind| kind.is_kafka());
        let lines = machine.lines.iter().filter(|(what, _)| has_kafka || *what != "Apache Kafka");
        let setup = Vec::from_iter(lines.map(|(what, value)| format!("{what}: {value}"))).join("; ");
        let rate = options.rate_mb_per_s.filter(|_| row.name == "followed-wide");
        let name = rate.map_or(row.name.to_owned(), |rate| format!("{} with {rate} MB/s", row.name));
        let title = match (options.machine, options.disk_limit) {
            (Some(machine), _) => format!("{name} on the {} machine", machine.name),
            (None, Some(rates)) => format!("{name} at {rates}"),
            (None, None) => format!("{name}{UNLIMITED}"),
        };
        let body = format!(
            "{}. Measured {}.\n\n{}\n<details><summary>Binary, machine and options</summary>\n\n\
             {setup}.\n\nPasses: {}. {}\n\n</details>\n",
            row.title,
            results.days(&[row]),
            table(results, row.name),
            options.passes,
            options.summary(),
        );
        page = with_section(&page, row.name, &title, &body);
    }
    page
}

/// Adds those sections of the `old` page that a full run does not measure: the rows with a limited machine or disk.
/// They must have the `memory_state` of the new page, because other figures cannot be compared with it.
pub fn keep_limited(mut page: String, old: &str, memory_state: &str) -> String {
    let separate = old.split_once(HEADING).map_or("", |(_, separate)| separate);
    for (title, body) in separate.split(SECTION).skip(1).filter_map(|section| section.split_once("\n\n")) {
        if let Some((row, _)) =
            title.split_once(' ').filter(|_| !title.ends_with(UNLIMITED) && body.contains(memory_state))
        {
            page = with_section(&page, row, title, body);
        }
    }
    page
}

/// Adds or replaces the section with this title, and links to it from the row's section of the full run.
fn with_section(page: &str, row: &str, title: &str, body: &str) -> String {
    let (full, newer) = page.split_once(HEADING).unwrap_or((page, ""));
    let section = format!("{title}\n\n{body}");
    let mut sections = Vec::from_iter(newer.split(SECTION).skip(1));
    let mut full = full.to_owned();
    if let Some(old) = sections.iter_mut().find(|old| old.lines().next() == Some(title)) {
        *old = &section;
    } else {
        sections.push(&section);
        let heading = format!("{SECTION}{row}\n");
        let anchor = title.to_lowercase().replace(' ', "-").replace('/', "");
        full = full.replace(&heading, &format!("{heading}\nSee also [{title}](#{anchor}).\n"));
    }
    format!("{full}{HEADING}{INTRODUCTION}{SECTION}{}", sections.join(SECTION))
}

#[cfg(test)]
mod tests {
    use ottla_bench_harness::broker::Kind;

    use super::*;
    use crate::{options, runner::Step};

    const PAGE: &str = "# Results\n\n### steady\n\nKafka's figures\n\n### steady-wide\n\nmore\n";

    fn check(page: &str, line: &str, binary: &str, results: &Results) -> String {
        let parsed = options::parse(line.split(' ').map(str::to_owned), "/bench".as_ref());
        let Ok(options::Command::Run(options)) = parsed else { panic!("{line}") };
        add_rows(page.to_owned(), results, &Machine { lines: vec![("Ottla", binary.to_owned())] }, &options)
    }

    fn on_day(day: f64) -> Results {
        Results::new(256.0).with(
            "steady",
            Kind::Ottla,
            &[("p99_ms", 1.0), ("unix_s", (day - 1.0) * 86_400.0)],
        )
    }

    #[test]
    fn a_row_replaces_only_its_own_section() {
        let page = check(PAGE, "--rows steady", "first", &on_day(1.0));
        let page = check(&page, "--rows steady --disk-limit 125", "second", &on_day(2.0));
        let page = check(&page, "--rows steady", "third", &on_day(3.0));
        let (full, newer) = page.split_once(HEADING).unwrap();
        let links = "See also [steady at 125 MB/s](#steady-at-125-mbs).\n\n\
                     See also [steady by itself](#steady-by-itself).\n\nKafka";
        assert_eq!(full, PAGE.replace("Kafka", links));
        let [_, plain, limited] = Vec::from_iter(newer.split(SECTION))[..] else { panic!("{newer}") };
        assert!(plain.contains("on 1970-01-03") && plain.contains("Ottla: third"), "{plain}");
        assert!(limited.contains("on 1970-01-02") && limited.contains("Ottla: second"), "{limited}");
    }

    #[test]
    fn a_full_run_keeps_only_the_rows_with_limits() {
        let limited = check(PAGE, "--rows steady --disk-limit 125", "first", &on_day(1.0));
        let both = check(&limited, "--rows steady", "second", &on_day(2.0));
        assert_eq!(keep_limited(PAGE.to_owned(), &both, "a full page cache"), limited);
        assert_eq!(keep_limited(PAGE.to_owned(), &both, "cold memory"), PAGE);
    }

    #[test]
    fn a_failed_row_is_not_written() {
        let mut results = on_day(1.0);
        results
            .add(Step { pass: 0, row: rows::find("steady").unwrap(), kind: Kind::Floor }, Err(String::new()));
        assert_eq!(check(PAGE, "--rows steady", "first", &results), PAGE);
    }
}
