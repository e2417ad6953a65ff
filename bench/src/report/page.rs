//! Writes RESULTS.md and its plots.

use std::{fs, io, path::Path};

use ottla_bench_harness::{
    failure::{Doing, Result},
    machine::Machine,
};

use super::{
    Results, newer, plots, summary,
    table::{markdown, tables},
    threads,
};
use crate::{
    options::{Options, STARTED},
    rows::{self, Row},
    runner,
};

const SUMMARY: &str = "## Summary\n\n";

/// Replaces the page in the output directory if all rows have their first pass, or with `--brief` if the summary is
/// complete. Otherwise, it adds to the page, and replaces the summary if its rows are complete.
pub fn write_page(results: &Results, machine: &Machine, options: &Options) -> Result<()> {
    let path = options.output.join("RESULTS.md");
    let all = rows::of_full_run();
    let steps = runner::due(&summary::main_rows(), &summary::COLUMNS, options);
    let has_summary = !options.is_limited() && steps.iter().all(|step| results.has(step));
    let is_complete = missing(results, &all).is_empty() || options.brief && has_summary;
    let text = match fs::read_to_string(&path) {
        Ok(page) if !is_complete => {
            let mut page = newer::add_rows(page, results, machine, options);
            if has_summary && !results.any_failed() {
                page = with_summary(&page, &summary_section(results, options)?);
            }
            page
        }
        Ok(old) => {
            newer::keep_limited(whole_page(results, &all, machine, options)?, &old, options.memory_state())
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(error).doing(format_args!("read {}", path.display()));
        }
        Err(_) => whole_page(results, &all, machine, options)?,
    };
    fs::write(&path, text.trim_end().to_owned() + "\n").doing(format_args!("write {}", path.display()))?;
    eprintln!("wrote {}", path.display());
    Ok(())
}

/// Replaces the plots, and returns the text of the page.
fn whole_page(
    results: &Results,
    all: &[&'static Row],
    machine: &Machine,
    options: &Options,
) -> Result<String> {
    let dir = &options.output;
    let throughput = image(dir, "throughput", "Throughput of producing", plots::throughput(results))?;
    let latency = image(dir, "latency", "Latency at a fixed load", plots::latency(results))?;
    let mut text = format!(
        "# Results\n\n\
         `ottla-bench --write-results` wrote this page. All figures from *Other losses* to *Rows* are of the binary in *Setup*, and\n\
         were measured {days}. [README.md](README.md) describes the rows and the method.\n\
         [ANALYSIS.md](ANALYSIS.md) explains the figures that miss their requirements.\n\n\
         {missing}\
         {SUMMARY}{summary}\n\
         ## Other losses\n\n\
         {losses}\n\
         ## Setup\n\n{setup}\n\
         ## Requirements\n\n{verdicts}\n\
         ## Ceilings\n\n\
         A serial thread is the only one of its name, so more cores do not help it. Its ceiling is the rate at which it would fill a\n\
         core of this machine's speed. The lowest ceiling of a load limits that load, however many cores and disks there are. A thread\n\
         that handles requests in groups gets cheaper per request as the load grows, so its ceiling is a cautious estimate. Bold\n\
         ceilings are below 5 GB/s or two million a second. Numbered threads and short-lived helpers are left out.\n\
         A larger machine has several threads named `flusher`, `bypass` and `cleaner`, so their ceilings hold only for one partition.\n\
         [The analysis](ANALYSIS.md#ceilings) has the others at full load, and [the overview](../docs/internals/overview.md) says what\n\
         each thread does.\n\n\
         {ceilings}\n\
         ## Rows\n\n\
         *C x F* means C connections with F requests in flight on each. A requirement such as ≥ 2x refers to Kafka with its defaults.\n\n\
         {throughput}{latency}{tables}",
        days = results.days(all),
        missing = missing(results, all),
        summary = summary_section(results, options)?,
        losses = losses_section(results),
        setup = setup(results, machine, options),
        verdicts = summary::verdicts(results),
        ceilings = threads::ceilings(results),
        tables = tables(results, &Vec::from_iter(&rows::ALL), false),
    );
    if results.any_failed() {
        let failures = results.failures().replace(&*options.dir.to_string_lossy(), "DIR");
        text += &format!("## Failures\n\n```\n{}\n```\n", failures.trim_end());
    }
    Ok(text)
}

/// Replaces the plot of the summary, and returns the text below its heading.
fn summary_section(results: &Results, options: &Options) -> Result<String> {
    Ok(format!(
        "Ottla acknowledges a record when it is on the disk. Apache Kafka with its defaults does so earlier. *Kafka with flush* has\n\
         `log.flush.interval.messages=1`, and is as durable as Ottla. Each figure is the median of {} passes {}, in which the brokers took turns.\n\
         {}{}\n\
         A broker has no latency at a rate that it could not keep up with. The last column has the [stolen time](METHOD.md#stops-of-the-machine) of the three brokers.\n\n{}{}",
        options.passes,
        results.days(&summary::main_rows()),
        options.memory_state(),
        if options.brief { " Kafka with flush ran only in the first pass." } else { "" },
        image(&options.output, "summary", "Ottla against Kafka in the main rows", plots::summary(results))?,
        summary::table(results, &summary::headlines(results)),
    ))
}

fn losses_section(results: &Results) -> String {
    let losses = summary::losses(results);
    let mut text = if losses.is_empty() {
        "Apart from durable round trips, Ottla loses in the main figure of no other row on this page.\n"
            .to_owned()
    } else {
        format!(
            "Ottla loses in the main figure of these other rows. [Their tables](#rows) show whether they ran more than once.\n\n{}",
            summary::table(results, &losses)
        )
    };
    if let Some(table) = summary::lost_round_trips(results) {
        text += &format!(
            "\nThese durable round trips are slower than those of Kafka with flush, or take more than {} times as long as the floor's:\n\n{table}",
            summary::FLOOR_TIMES
        );
    }
    text
}

fn with_summary(page: &str, summary: &str) -> String {
    let (before, rest) = page.split_once(SUMMARY).unwrap_or((page, ""));
    let after = rest.find("\n## ").map_or("", |start| &rest[start..]);
    format!("{before}{SUMMARY}{summary}{after}")
}

/// Writes a plot, and returns its paragraph. Without a plot, it removes that of an earlier page.
fn image(dir: &Path, name: &str, description: &str, svg: Option<String>) -> Result<String> {
    let path = dir.join(format!("plots/{name}.svg"));
    let Some(svg) = svg else {
        let _ = fs::remove_file(path);
        return Ok(String::new());
    };
    fs::create_dir_all(dir.join("plots")).doing(format_args!("create {}/plots", dir.display()))?;
    fs::write(&path, svg).doing(format_args!("write {}", path.display()))?;
    Ok(format!("![{description}](plots/{name}.svg)\n\n"))
}

/// A paragraph that names the rows which lack a run of the first pass, if there are any.
fn missing(results: &Results, all: &[&'static Row]) -> String {
    let lacks_run = |row: &Row| {
        runner::plan(all, &STARTED, 1).iter().any(|it| it.row.name == row.name && !results.has(it))
    };
    let names = Vec::from_iter(all.iter().filter(|row| lacks_run(row)).map(|row| row.name)).join(", ");
    if names.is_empty() {
        names
    } else {
        format!("**This page is incomplete.** These rows lack runs: {names}.\n\n")
    }
}

fn setup(results: &Results, machine: &Machine, options: &Options) -> String {
    let mut lines =
        Vec::from_iter(machine.lines.iter().map(|(what, value)| vec![(*what).to_owned(), value.clone()]));
    lines.extend(
        results
            .append_rate()
            .map(|rate| vec!["*the disk*: durable appends of 1 MiB".to_owned(), rate.text("MB/s")]),
    );
    let passes = match options.passes {
        1 => "There was one pass.".to_owned(),
        passes => format!(
            "A figure with a range is the median of up to {passes} passes, with the lowest and the highest in parentheses.\n\
             Below, **a measurement without a range is from a single pass.**"
        ),
    };
    format!("{}\n{}\n\n{passes}\n", markdown(&["", ""], &lines), options.summary())
}

#[cfg(test)]
mod tests {
    use ottla_bench_harness::broker::Kind;

    use super::*;

    #[test]
    fn a_row_is_missing_until_each_of_its_brokers_has_one_pass() {
        let rows = [rows::find("idle").unwrap()];
        let results = Results::new(256.0).with("idle", Kind::Ottla, &[]).with("idle", Kind::Kafka, &[]);
        assert!(missing(&results, &rows).contains("lack runs: idle."));
        assert_eq!(missing(&results.with("idle", Kind::KafkaFlush, &[]), &rows), "");
    }

    #[test]
    fn a_new_summary_leaves_the_other_sections() {
        let page = "# Results\n\n## Summary\n\nold\n\n## Setup\n\nmachine\n\n## Rows\n";
        assert_eq!(with_summary(page, "new\n"), page.replace("old", "new"));
    }
}
