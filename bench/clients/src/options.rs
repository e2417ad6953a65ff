//! Parses the command line.

use std::path::{Path, PathBuf};

use crate::{cases, clients::Client, host::Kind};

/// The output of `--help`.
pub const HELP: &str = "\
ottla-client-bench: compares Rust clients for Kafka, with one process per client and case

  --cases a,b,…         only these cases (default: all; see README.md)
  --brokers sink,ottla,kafka
                        only these brokers (default: all three; the sink only acknowledges)
  --clients a,b,…       only these clients
  --passes N            repeat everything and report medians (default 3)
  --quick               few records, one pass, only the sink: a test that everything works
  --ottla PATH          the Ottla binary (default: built from this checkout)
  --memory SIZE         Ottla's memory budget (default 256MiB)
  --ottla-set K=V       an additional setting of Ottla; may be repeated
  --kafka-set K=V       an additional setting of Apache Kafka; may be repeated
  --dir PATH            where brokers keep their data (default: ../.cache/run)
  --json PATH           where raw figures go, one JSON object per line (default: .cache/figures.jsonl)
  --write-results       also write the tables to RESULTS.md
";

/// The options of a run.
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// The ids of the cases, in the order of the table.
    pub cases: Vec<String>,
    /// The brokers, in the order of the table.
    pub brokers: Vec<Kind>,
    /// The clients to run in the cases that include them. Empty means all.
    pub clients: Vec<Client>,
    /// How often to repeat everything.
    pub passes: u32,
    /// Whether to use few records.
    pub quick: bool,
    /// The Ottla binary. `None` builds it.
    pub ottla: Option<PathBuf>,
    /// Ottla's memory budget, as passed on the command line.
    pub memory: String,
    /// Additional settings of Ottla, each as `name=value`.
    pub ottla_settings: Vec<String>,
    /// Additional settings of Apache Kafka, each as `name=value`.
    pub kafka_settings: Vec<String>,
    /// The directory for all data.
    pub dir: PathBuf,
    /// The file for the raw figures.
    pub json: PathBuf,
    /// Whether to write RESULTS.md.
    pub write_results: bool,
}

/// The command that the user gave.
#[derive(Debug, PartialEq)]
pub enum Command {
    /// Run the benchmark.
    Bench(Box<Options>),
    /// Print [`HELP`].
    Help,
}

/// Parses the arguments after the program's name. `home` is the directory of the benchmark.
pub fn parse(args: impl IntoIterator<Item = String>, home: &Path) -> Result<Command, String> {
    let mut args = args.into_iter();
    let mut options = Options {
        cases: cases::ALL.iter().map(|case| case.id.to_owned()).collect(),
        brokers: vec![Kind::Sink, Kind::Ottla, Kind::Kafka],
        clients: Vec::new(),
        passes: 3,
        quick: false,
        ottla: None,
        memory: "256MiB".to_owned(),
        ottla_settings: Vec::new(),
        kafka_settings: Vec::new(),
        dir: home.join("../.cache/run"),
        json: home.join(".cache/figures.jsonl"),
        write_results: false,
    };
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
        match arg.as_str() {
            "--help" | "-h" => return Ok(Command::Help),
            "--cases" => {
                let known =
                    |id: &str| cases::ALL.iter().find(|case| case.id == id).map(|case| case.id.to_owned());
                options.cases = list(&arg, &value()?, known)?;
            }
            "--brokers" => options.brokers = list(&arg, &value()?, Kind::parse)?,
            "--clients" => options.clients = list(&arg, &value()?, Client::parse)?,
            "--passes" => options.passes = number(&arg, &value()?, 1, 100)?,
            "--quick" => {
                options.quick = true;
                options.passes = 1;
                options.brokers = vec![Kind::Sink];
            }
            "--ottla" => options.ottla = Some(value()?.into()),
            "--memory" => options.memory = value()?,
            "--ottla-set" => options.ottla_settings.push(setting(&arg, value()?)?),
            "--kafka-set" => options.kafka_settings.push(setting(&arg, value()?)?),
            "--dir" => options.dir = value()?.into(),
            "--json" => options.json = value()?.into(),
            "--write-results" => options.write_results = true,
            _ => return Err(format!("unknown option {arg}; see --help")),
        }
    }
    Ok(Command::Bench(Box::new(options)))
}

fn list<T>(arg: &str, text: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, String> {
    let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
    let parsed: Result<Vec<T>, String> = names
        .map(|name| parse(name).ok_or_else(|| format!("{arg}: there is no {name}; see --help")))
        .collect();
    parsed.and_then(|list| if list.is_empty() { Err(format!("{arg} has an empty list")) } else { Ok(list) })
}

fn setting(arg: &str, value: String) -> Result<String, String> {
    match value.split_once('=') {
        Some((name, _)) if !name.is_empty() && !value.contains('\n') => Ok(value),
        _ => Err(format!("{arg} {value}: it must have the form name=value")),
    }
}

fn number<T: std::str::FromStr + PartialOrd>(arg: &str, text: &str, min: T, max: T) -> Result<T, String> {
    text.parse()
        .ok()
        .filter(|n| (min..=max).contains(n))
        .ok_or_else(|| format!("{arg} {text}: it must be a number in the valid range"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str) -> Result<Command, String> {
        parse(line.split_whitespace().map(str::to_owned), Path::new("/bench/clients"))
    }

    #[test]
    fn errors_for_invalid_options_name_the_valid_values() {
        for (line, says) in [
            ("--fast", "--help"),
            ("--cases x", "there is no x"),
            ("--cases ,", "has an empty list"),
            ("--brokers redpanda", "there is no redpanda"),
            ("--passes 0", "must be a number in the valid range"),
            ("--passes", "needs a value"),
            ("--kafka-set x", "name=value"),
        ] {
            let error = check(line).unwrap_err();
            assert!(error.contains(says), "{line}: {error}");
        }
    }

    #[test]
    fn options_after_quick_override_it() {
        let Ok(Command::Bench(options)) = check("--quick --passes 2 --cases one,send-100") else {
            panic!("it runs")
        };
        assert_eq!((options.passes, options.brokers), (2, vec![Kind::Sink]));
        assert_eq!(options.cases, ["one", "send-100"]);
    }
}
