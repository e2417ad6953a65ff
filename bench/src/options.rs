//! Parses the command line.

use std::path::PathBuf;

use ottla_bench_harness::broker::Kind;

use crate::rows;

/// The output of `--help`.
pub const HELP: &str = "\
ottla-bench: compares Ottla with Apache Kafka under the same load

  --rows a,b,…        only these rows (default: all; see README.md)
  --only ottla|kafka  only this broker
  --seconds N         length of a round (default 10; the measured round of row b takes 60)
  --rounds N          rounds per row; all but the last are for warming up (default 3)
  --passes N          repeat everything and report medians (default 1)
  --quick             rows a, c, d, f, h, k in short rounds: an overview in less than two minutes
  --full              20 GB in row i and 8 GB in row g (default 2 GB each)
  --kill-gb N         this many GB in row i
  --groups N          this many groups in rows m and n (default 10000)
  --ottla PATH        the broker to measure (default: built from this checkout)
  --memory SIZE       Ottla's memory budget (default 256MiB)
  --ottla-set K=V     an additional setting of Ottla; may be repeated
  --kafka-set K=V     an additional setting of Apache Kafka; may be repeated
  --dir PATH          where data goes (default: .cache/run in the directory of the benchmark)
  --disk-limit N      limit writes to the disk of --dir to N MB/s, with a cgroup (needs root)
  --json PATH         where raw figures go, one JSON object per line (default: .cache/figures.jsonl)
  --write-results     also write the table to RESULTS.md
  --verify            check the CRC of all fetched data (costs CPU time of the generator)
  --strace            an additional round under strace in each produce row; its counts are in the raw figures
";

/// The options of a run.
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// The ids of the rows, in the order of the table.
    pub rows: Vec<String>,
    /// The only broker to run. `None` runs both.
    pub only: Option<Kind>,
    /// The length of a round in seconds.
    pub seconds: f64,
    /// The length of the measured round of row b in seconds.
    pub long_seconds: f64,
    /// The number of rounds per row. Only the last one counts.
    pub rounds: u32,
    /// How often to repeat everything.
    pub passes: u32,
    /// The size of the data in row i, in bytes.
    pub kill_bytes: u64,
    /// The number of groups in rows m and n.
    pub groups: usize,
    /// The size of the data in rows f and p, in bytes. Each topic that row o fetches has a quarter of it.
    pub hot_bytes: u64,
    /// The size of the data in row g, in bytes.
    pub cold_bytes: u64,
    /// The Ottla binary. `None` builds it.
    pub ottla: Option<PathBuf>,
    /// Ottla's memory budget, as passed on the command line.
    pub memory: String,
    /// Additional settings of Ottla, each as `name=value`.
    pub ottla_settings: Vec<String>,
    /// Additional settings of Kafka, each as `name=value`.
    pub kafka_settings: Vec<String>,
    /// The directory for all data.
    pub dir: PathBuf,
    /// The limit on writes to the disk, in MB/s.
    pub disk_limit_mb_per_s: Option<u64>,
    /// The file for the raw figures.
    pub json: PathBuf,
    /// Whether to write RESULTS.md.
    pub write_results: bool,
    /// Whether to check the CRCs of fetched batches.
    pub verify: bool,
    /// Whether to add a round under strace.
    pub strace: bool,
}

/// The command that the user gave.
#[derive(Debug, PartialEq)]
pub enum Command {
    /// Run the benchmark.
    Run(Box<Options>),
    /// Print [`HELP`].
    Help,
}

/// Parses the arguments after the program's name. `home` is the directory of the benchmark.
pub fn parse(args: impl IntoIterator<Item = String>, home: &std::path::Path) -> Result<Command, String> {
    let mut options = Options {
        rows: rows::ALL.iter().map(|row| row.id.to_owned()).collect(),
        only: None,
        seconds: 10.0,
        long_seconds: 60.0,
        rounds: 3,
        passes: 1,
        kill_bytes: 2_000_000_000,
        groups: 10_000,
        hot_bytes: 1 << 30,
        cold_bytes: 2_000_000_000,
        ottla: None,
        memory: "256MiB".to_owned(),
        ottla_settings: Vec::new(),
        kafka_settings: Vec::new(),
        dir: home.join(".cache/run"),
        disk_limit_mb_per_s: None,
        json: home.join(".cache/figures.jsonl"),
        write_results: false,
        verify: false,
        strace: false,
    };
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
        match arg.as_str() {
            "--help" | "-h" => return Ok(Command::Help),
            "--rows" => options.rows = row_ids(&value()?)?,
            "--only" => options.only = Some(kind(&value()?)?),
            "--seconds" => {
                options.seconds = number::<f64>(&arg, &value()?, |n| (0.2..=3600.0).contains(&n))?;
                options.long_seconds = options.seconds;
            }
            "--rounds" => options.rounds = number(&arg, &value()?, |n| (1..=100).contains(&n))?,
            "--passes" => options.passes = number(&arg, &value()?, |n| (1..=100).contains(&n))?,
            "--quick" => {
                options.rows = ["a", "c", "d", "f", "h", "k"].map(str::to_owned).to_vec();
                (options.seconds, options.long_seconds, options.rounds) = (1.5, 1.5, 2);
                options.hot_bytes = 256 << 20;
            }
            "--full" => (options.kill_bytes, options.cold_bytes) = (20_000_000_000, 8_000_000_000),
            "--kill-gb" => {
                let gigabytes = number::<f64>(&arg, &value()?, |n| (0.3..=1000.0).contains(&n))?;
                options.kill_bytes = (gigabytes * 1e9) as u64;
            }
            "--groups" => options.groups = number(&arg, &value()?, |n| (1..=99_999).contains(&n))?,
            "--ottla" => options.ottla = Some(value()?.into()),
            "--memory" => {
                options.memory = value()?;
                size(&options.memory)
                    .ok_or_else(|| format!("--memory {}: not a size such as 256MiB", options.memory))?;
            }
            "--ottla-set" => options.ottla_settings.push(setting(&arg, value()?)?),
            "--kafka-set" => options.kafka_settings.push(setting(&arg, value()?)?),
            "--dir" => options.dir = value()?.into(),
            "--disk-limit" => {
                options.disk_limit_mb_per_s = Some(number(&arg, &value()?, |n| (10..=100_000).contains(&n))?);
            }
            "--json" => options.json = value()?.into(),
            "--write-results" => options.write_results = true,
            "--verify" => options.verify = true,
            "--strace" => options.strace = true,
            _ => return Err(format!("unknown option {arg}; see --help")),
        }
    }
    Ok(Command::Run(Box::new(options)))
}

impl Options {
    /// Describes how the figures were measured, without any path.
    pub fn summary(&self) -> String {
        let mut text = format!(
            "Rounds of {} s ({} s in row b), {} per row, of which the last counts; {} pass(es); {:.1} GB in row i; \
             {} groups in rows m and n; Ottla with `--memory {}`",
            self.seconds,
            self.long_seconds,
            self.rounds,
            self.passes,
            self.kill_bytes as f64 / 1e9,
            self.groups,
            self.memory
        );
        for (name, settings) in [("Ottla", &self.ottla_settings), ("Kafka", &self.kafka_settings)] {
            for setting in settings {
                text += &format!("; {name} with `{setting}`");
            }
        }
        text + "."
    }

    /// Ottla's memory budget in bytes.
    pub fn memory_bytes(&self) -> u64 {
        size(&self.memory).expect("parsed before")
    }
}

fn size(text: &str) -> Option<u64> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let unit: u64 = match &text[digits..] {
        "" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        _ => return None,
    };
    text[..digits].parse::<u64>().ok()?.checked_mul(unit)
}

fn row_ids(list: &str) -> Result<Vec<String>, String> {
    let asked: Vec<&str> = list.split(',').map(str::trim).filter(|id| !id.is_empty()).collect();
    let known: Vec<&str> = rows::ALL.iter().map(|row| row.id).collect();
    if let Some(unknown) = asked.iter().find(|id| !known.contains(id)) {
        return Err(format!("--rows: there is no row {unknown}; the rows are {}", known.join(",")));
    }
    if asked.is_empty() {
        return Err(format!("--rows contains no row; the rows are {}", known.join(",")));
    }
    Ok(known.into_iter().filter(|id| asked.contains(id)).map(str::to_owned).collect())
}

fn kind(name: &str) -> Result<Kind, String> {
    match name {
        "ottla" => Ok(Kind::Ottla),
        "kafka" => Ok(Kind::Kafka),
        _ => Err(format!("--only {name}: it must be ottla or kafka")),
    }
}

fn setting(arg: &str, value: String) -> Result<String, String> {
    match value.split_once('=') {
        Some((name, _)) if !name.is_empty() && !value.contains('\n') => Ok(value),
        _ => Err(format!("{arg} {value}: it must have the form name=value")),
    }
}

fn number<T: std::str::FromStr + Copy>(arg: &str, text: &str, fits: impl Fn(T) -> bool) -> Result<T, String> {
    text.parse()
        .ok()
        .filter(|&n| fits(n))
        .ok_or_else(|| format!("{arg} {text}: it must be a number in the valid range"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str) -> Result<Options, String> {
        let args = line.split_whitespace().map(str::to_owned);
        match parse(args, std::path::Path::new("/bench"))? {
            Command::Run(options) => Ok(*options),
            Command::Help => Err("help".to_owned()),
        }
    }

    #[test]
    fn rows_are_sorted_in_the_order_of_the_table() {
        assert_eq!(check("--rows d,a").unwrap().rows, ["a", "d"]);
        assert!(check("--rows a,z").unwrap_err().contains("there is no row z"));
        assert!(check("--rows ,").unwrap_err().contains("contains no row"));
    }

    #[test]
    fn numbers_have_ranges() {
        assert_eq!(check("--seconds 3").unwrap().long_seconds, 3.0);
        assert_eq!(check("").unwrap().long_seconds, 60.0);
        for line in [
            "--seconds 0",
            "--seconds x",
            "--rounds 0",
            "--passes -1",
            "--kill-gb NaN",
            "--groups 0",
            "--disk-limit 0",
        ] {
            assert!(check(line).unwrap_err().contains("must be a number in the valid range"), "{line}");
        }
    }

    #[test]
    fn errors_for_invalid_options_name_the_valid_values() {
        assert!(check("--only both").unwrap_err().contains("ottla or kafka"));
        assert!(check("--seconds").unwrap_err().contains("needs a value"));
        assert!(check("--fast").unwrap_err().contains("--help"));
        assert!(check("--kafka-set x").unwrap_err().contains("name=value"));
        assert!(check("--memory lots").unwrap_err().contains("256MiB"));
    }

    #[test]
    fn the_summary_names_settings_and_no_path() {
        let summary =
            check("--ottla a/secret --dir a/secret --kafka-set num.io.threads=2").unwrap().summary();
        assert!(
            summary.contains("Kafka with `num.io.threads=2`") && summary.contains("Rounds of 10 s"),
            "{summary}"
        );
        assert!(!summary.contains("secret"));
    }

    #[test]
    fn sizes_have_units() {
        assert_eq!(check("--memory 64MiB").unwrap().memory_bytes(), 64 << 20);
        assert_eq!(size("99999999999999999999"), None);
        assert_eq!(size("99999999999GiB"), None);
    }
}
