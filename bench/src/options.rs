//! Parses the command line.

use std::{
    net::{SocketAddr, ToSocketAddrs},
    path::PathBuf,
};

use ottla_bench_harness::broker::Kind;

use crate::{
    cgroup::{MACHINES, Rates, Rented},
    report, rows,
};

/// The output of `--help`.
pub const HELP: &str = "\
ottla-bench: compares Ottla with Apache Kafka, and with the floor: a server that only makes requests durable

  --rows NAME,…       only these rows (default: all); latencies and throughputs name the two halves of --quick,
                      and reads names backlog-…, large-fetch, waiting-fetches and idle-consumers
  --list              print the names of the rows
  --only NAME,…       start only these brokers: ottla, ottla-os, floor, kafka, kafka-flush, nats, nats-sync
  --baseline PATH     also measure this binary of Ottla, such as an older one
  --broker NAME=HOST:PORT,PID
                      measure a broker that runs on this machine, and start only those of --only; may be repeated
  --write-results     write the measured rows to RESULTS.md; implies --resume and 3 passes
  --output DIR        where that page and its plots are (default: the directory of the benchmark)
  --resume            keep finished runs, and skip those that were kept for this binary, machine and options
  --threads           also print the CPU time of each thread of Ottla and of a --broker
  --seconds N         length of every round (default 2.5, but 10 for a burst or a fixed load, and 60 for a sustained row)
  --long-seconds N    length of the measured round of a sustained row
  --rounds N          rounds per row; all but the last are for warming up (default 2)
  --passes N          repeat everything and report medians (default 1)
  --skip-sorting      do not measure how long Ottla sorts after a sustained row and after the row followed
  --fresh             start a new Apache Kafka for every row
  --quick             the rows of the write path in 3 short passes without Kafka: about 20 minutes
  --brief             only the rows and cases of the summary, with bursts of 5 s, and Kafka with flush in one pass;
                      with --write-results, the new page has only the rows that were measured with this binary
  --cold-memory       do not fill the brokers' page cache before each round (filling it needs root)
  --rate N            the MB/s of the row followed-wide (default 49)
  --flood-gb N        this many GB before the load of the row delivered-flooded (default 35)
  --full              20 GB in the rows start and restart-unsorted, and 8 GB of cold data (default 2 GB each)
  --kill-gb N         this many GB in the rows start and restart-unsorted
  --cold-gb N         this many GB of cold data, in the rows cold-…, catch-up, during-… and those of --machine
  --groups N          this many groups in the rows idle-groups and group-restart (default 10000)
  --ottla PATH        the broker to measure (default: built from this checkout)
  --memory SIZE       Ottla's memory budget (default 256MiB; with --machine, Ottla chooses it)
  --ottla-set K=V     an additional setting of Ottla; may be repeated
  --kafka-set K=V     an additional setting of Apache Kafka; may be repeated
  --dir PATH          where data goes (default: .cache/run in the directory of the benchmark)
  --disk-limit N[,W]  limit writes to the disk of --dir to N MB/s, and to W operations a second (needs root)
  --machine NAME      limit the broker like a rented server, and run the rows for it on Ottla (needs root):
                      cloud has 1 GiB, 125 MB/s and 3,000 operations a second; cheap has 256 MiB, half a core, 20 and 300;
                      cloud-8g is cloud with 8 GiB, which also fits Kafka (add --only kafka,ottla)
  --json PATH         where raw figures go, one JSON object per line (default: .cache/figures.jsonl)
  --verify            check the CRC of all fetched data (costs CPU time of the generator)
  --strace            an additional round under strace in each produce row; its counts are in the raw figures
";

/// The default of `--flood-gb`.
const FLOOD_BYTES: u64 = 35_000_000_000;

/// The options of a run.
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// The directory of the benchmark.
    pub home: PathBuf,
    /// The names of the rows, in the order of the results.
    pub rows: Vec<&'static str>,
    /// The brokers to measure.
    pub kinds: Vec<Kind>,
    /// The brokers that the user has started.
    pub running: Vec<Running>,
    /// The length of a round in seconds.
    pub seconds: f64,
    /// The length of the measured round of a burst in seconds.
    pub burst_seconds: f64,
    /// The length of the measured round of a fixed load in seconds.
    pub fixed_seconds: f64,
    /// The length of the measured round of a sustained row in seconds.
    pub long_seconds: f64,
    /// Whether a row ends without waiting until Ottla has sorted the records of its load.
    pub skip_sorting: bool,
    /// Whether every row gets a new Apache Kafka.
    pub fresh: bool,
    /// Whether the rows of the summary measure only the cases that it shows, and Kafka with flush runs once.
    pub brief: bool,
    /// Whether the page cache of the brokers is left as it is.
    pub cold_memory: bool,
    /// The load of `followed-wide`. `None` is that of `steady-wide`.
    pub rate_mb_per_s: Option<u32>,
    /// The size of the flood in bytes.
    pub flood_bytes: u64,
    /// The number of rounds per row. Only the last one counts.
    pub rounds: u32,
    /// How often to repeat everything.
    pub passes: u32,
    /// The size of the data before SIGKILL, in bytes.
    pub kill_bytes: u64,
    /// The number of groups in the rows with many groups.
    pub groups: usize,
    /// The size of the hot data in bytes. Each topic that old clients fetch has a quarter of it.
    pub hot_bytes: u64,
    /// The size of the cold data in bytes.
    pub cold_bytes: u64,
    /// The Ottla binary. `None` builds it.
    pub ottla: Option<PathBuf>,
    /// Another binary of Ottla, to compare with.
    pub baseline: Option<PathBuf>,
    /// Ottla's memory budget, as passed on the command line. `None` lets Ottla choose.
    pub memory: Option<String>,
    /// Additional settings of Ottla, each as `name=value`.
    pub ottla_settings: Vec<String>,
    /// Additional settings of Kafka, each as `name=value`.
    pub kafka_settings: Vec<String>,
    /// The directory for all data.
    pub dir: PathBuf,
    /// The limit on writes to the disk.
    pub disk_limit: Option<Rates>,
    /// The limits of each broker.
    pub machine: Option<Rented>,
    /// The file for the raw figures.
    pub json: PathBuf,
    /// Whether to write RESULTS.md.
    pub write_results: bool,
    /// The directory for RESULTS.md and its plots.
    pub output: PathBuf,
    /// Whether to keep finished runs, and to use those of earlier calls.
    pub resume: bool,
    /// Whether to print the CPU time of threads.
    pub threads: bool,
    /// Whether to check the CRCs of fetched batches.
    pub verify: bool,
    /// Whether to add a round under strace.
    pub strace: bool,
}

/// A broker that the user has started.
#[derive(Debug, Clone, PartialEq)]
pub struct Running {
    /// Its name.
    pub kind: Kind,
    /// Its listener without TLS.
    pub addr: SocketAddr,
    /// Its process id.
    pub pid: u32,
}

/// The brokers that the benchmark starts by default.
pub const STARTED: [Kind; 7] =
    [Kind::Kafka, Kind::KafkaFlush, Kind::Nats, Kind::NatsSync, Kind::Floor, Kind::OttlaOs, Kind::Ottla];

/// The command that the user gave.
#[derive(Debug, PartialEq)]
pub enum Command {
    /// Run the benchmark.
    Run(Box<Options>),
    /// Print [`HELP`].
    Help,
    /// Print the rows.
    List,
}

/// Parses the arguments after the program's name. `home` is the directory of the benchmark.
pub fn parse(args: impl IntoIterator<Item = String>, home: &std::path::Path) -> Result<Command, String> {
    let mut options = Options {
        home: home.to_owned(),
        rows: rows::of_full_run().iter().map(|row| row.name).collect(),
        kinds: Vec::new(),
        running: Vec::new(),
        seconds: 2.5,
        burst_seconds: 10.0,
        fixed_seconds: 10.0,
        long_seconds: 60.0,
        skip_sorting: false,
        fresh: false,
        brief: false,
        cold_memory: false,
        rate_mb_per_s: None,
        flood_bytes: FLOOD_BYTES,
        rounds: 2,
        passes: 1,
        kill_bytes: 2_000_000_000,
        groups: 10_000,
        hot_bytes: 1 << 30,
        cold_bytes: 2_000_000_000,
        ottla: None,
        baseline: None,
        memory: Some("256MiB".to_owned()),
        ottla_settings: Vec::new(),
        kafka_settings: Vec::new(),
        dir: home.join(".cache/run"),
        disk_limit: None,
        machine: None,
        json: home.join(".cache/figures.jsonl"),
        write_results: false,
        output: home.to_owned(),
        resume: false,
        threads: false,
        verify: false,
        strace: false,
    };
    let args = Vec::from_iter(args);
    // `--quick`, `--brief` and `--machine` change defaults first, so their position does not matter.
    let quick = args.iter().any(|arg| arg == "--quick");
    if quick {
        options.rows = row_names(&rows::QUICK.map(|(name, _)| name).join(","))?;
        options.seconds = 1.5;
        options.burst_seconds = 4.0;
        options.fixed_seconds = 4.0;
        options.long_seconds = 10.0;
        options.hot_bytes = 256 << 20;
        options.cold_bytes = 1_000_000_000;
        options.kill_bytes = 300_000_000;
    }
    if args.iter().any(|arg| arg == "--brief") {
        options.brief = true;
        options.rows = report::main_rows().iter().map(|row| row.name).collect();
        options.burst_seconds = 5.0;
    }
    let mut only = None;
    let mut passes = None;
    let mut long_seconds = None;
    if let Some([_, name]) = args.array_windows().rfind(|[arg, _]| arg == "--machine") {
        options.set_machine(name)?;
        only = Some(vec![Kind::Ottla]);
    }
    let is_round = |seconds: f64| (0.2..=3600.0).contains(&seconds);
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
        match arg.as_str() {
            "--help" | "-h" => return Ok(Command::Help),
            "--list" => return Ok(Command::List),
            "--rows" => options.rows = row_names(&value()?)?,
            "--only" => only = Some(value()?.split(',').map(kind).collect::<Result<Vec<_>, _>>()?),
            "--broker" => options.running.push(running(&value()?, &options.running)?),
            "--seconds" => options.set_seconds(number(&arg, &value()?, is_round)?),
            "--long-seconds" => long_seconds = Some(number(&arg, &value()?, is_round)?),
            "--skip-sorting" => options.skip_sorting = true,
            "--fresh" => options.fresh = true,
            "--rounds" => options.rounds = number(&arg, &value()?, |n| (1..=100).contains(&n))?,
            "--passes" => passes = Some(number(&arg, &value()?, |n| (1..=100).contains(&n))?),
            "--quick" | "--brief" => {}
            "--cold-memory" => options.cold_memory = true,
            "--rate" => options.rate_mb_per_s = Some(number(&arg, &value()?, |n| (1..=2000).contains(&n))?),
            "--flood-gb" => options.flood_bytes = gigabytes(&arg, &value()?)?,
            "--machine" => drop(value()?),
            "--baseline" => options.baseline = Some(value()?.into()),
            "--full" => (options.kill_bytes, options.cold_bytes) = (20_000_000_000, 8_000_000_000),
            "--kill-gb" => options.kill_bytes = gigabytes(&arg, &value()?)?,
            "--cold-gb" => options.cold_bytes = gigabytes(&arg, &value()?)?,
            "--groups" => options.groups = number(&arg, &value()?, |n| (1..=99_999).contains(&n))?,
            "--ottla" => options.ottla = Some(value()?.into()),
            "--memory" => {
                let text = options.memory.insert(value()?);
                size(text).ok_or_else(|| format!("--memory {text}: not a size such as 256MiB"))?;
            }
            "--ottla-set" => options.ottla_settings.push(setting(&arg, value()?)?),
            "--kafka-set" => options.kafka_settings.push(setting(&arg, value()?)?),
            "--dir" => options.dir = value()?.into(),
            "--disk-limit" => options.disk_limit = Some(rates(&arg, &value()?)?),
            "--json" => options.json = value()?.into(),
            "--write-results" => (options.write_results, options.resume) = (true, true),
            "--output" => options.output = value()?.into(),
            "--resume" => options.resume = true,
            "--threads" => options.threads = true,
            "--verify" => options.verify = true,
            "--strace" => options.strace = true,
            _ => return Err(format!("unknown option {arg}; see --help")),
        }
    }
    options.long_seconds = long_seconds.unwrap_or(options.long_seconds);
    options.passes = passes.unwrap_or(if options.write_results || quick { 3 } else { 1 });
    let is_started = |kind: &Kind| match &only {
        Some(only) => only.contains(kind),
        None => options.running.is_empty() && (!quick || matches!(kind, Kind::Floor | Kind::Ottla)),
    };
    let running = options.running.iter().map(|running| running.kind);
    let baseline = options.baseline.as_ref().map(|_| Kind::Baseline);
    options.kinds = STARTED.into_iter().filter(is_started).chain(baseline).chain(running).collect();
    if options.disk_limit.is_some() && options.machine.is_some() {
        return Err("--machine has its own limits; leave out --disk-limit".to_owned());
    }
    if options.is_limited() && !options.running.is_empty() {
        return Err("--disk-limit and --machine cannot limit a --broker".to_owned());
    }
    Ok(Command::Run(Box::new(options)))
}

impl Options {
    /// Describes every option that changes the figures, without any path.
    pub fn summary(&self) -> String {
        let mut text = format!(
            "Rounds of {} s, bursts of {} s, fixed loads of {} s, and sustained rounds of {} s; {} rounds per row, \
             of which the last counts; {} MiB of hot data, {} GB of cold data, and {} GB before SIGKILL; {} groups; \
             Ottla with {}",
            self.seconds,
            self.burst_seconds,
            self.fixed_seconds,
            self.long_seconds,
            self.rounds,
            self.hot_bytes >> 20,
            self.cold_bytes as f64 / 1e9,
            self.kill_bytes as f64 / 1e9,
            self.groups,
            self.memory.as_ref().map_or("its default budget".to_owned(), |size| format!("`--memory {size}`"))
        );
        for (is_set, flag) in [
            (self.skip_sorting, "skip-sorting"),
            (self.fresh, "fresh"),
            (self.brief, "brief"),
            (self.verify, "verify"),
            (self.strace, "strace"),
        ] {
            if is_set {
                text += &format!("; `--{flag}`");
            }
        }
        if let Some(rate) = self.rate_mb_per_s {
            text += &format!("; `--rate {rate}`");
        }
        if self.flood_bytes != FLOOD_BYTES {
            text += &format!("; a flood of {} GB", self.flood_bytes as f64 / 1e9);
        }
        if let Some(limit) = self.disk_limit {
            text += &format!("; the disk limited to {limit}");
        }
        for (name, settings) in [("Ottla", &self.ottla_settings), ("Kafka", &self.kafka_settings)] {
            for setting in settings {
                text += &format!("; {name} with `{setting}`");
            }
        }
        format!("{text}. {}", self.memory_state())
    }

    /// A sentence that says whether the page cache was full.
    pub fn memory_state(&self) -> &'static str {
        if self.cold_memory {
            "These figures are with cold memory, which can slow down a broker that writes through the page cache."
        } else {
            "Every broker had a full page cache."
        }
    }

    /// Ottla's memory budget in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let default_mib = self.machine.map_or(256, |machine| (machine.memory_mib / 2).min(256));
        self.memory.as_deref().and_then(size).unwrap_or(default_mib << 20)
    }

    /// Whether cgroups slow the brokers down.
    pub fn is_limited(&self) -> bool {
        self.disk_limit.is_some() || self.machine.is_some()
    }

    fn set_machine(&mut self, name: &str) -> Result<(), String> {
        let machine = MACHINES.into_iter().find(|machine| machine.name == name);
        let machine =
            machine.ok_or_else(|| format!("--machine {name}: it must be cloud, cloud-8g or cheap"))?;
        self.machine = Some(machine);
        self.rows = row_names(machine.rows)?;
        self.cold_bytes = machine.cold_bytes;
        self.memory = None;
        self.fixed_seconds = 25.0;
        self.long_seconds = 15.0;
        Ok(())
    }

    fn set_seconds(&mut self, seconds: f64) {
        self.seconds = seconds;
        self.burst_seconds = seconds;
        self.fixed_seconds = seconds;
        self.long_seconds = seconds;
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

fn gigabytes(arg: &str, text: &str) -> Result<u64, String> {
    Ok((number::<f64>(arg, text, |n| (0.3..=1000.0).contains(&n))? * 1e9) as u64)
}

fn rates(arg: &str, text: &str) -> Result<Rates, String> {
    let (megabytes, writes) = text.split_once(',').map_or((text, None), |(left, right)| (left, Some(right)));
    Ok(Rates {
        mb_per_s: number(arg, megabytes, |n| (10..=100_000).contains(&n))?,
        operations_per_s: writes
            .map(|text| number(arg, text, |n| (100..=10_000_000).contains(&n)))
            .transpose()?,
    })
}

fn row_names(list: &str) -> Result<Vec<&'static str>, String> {
    let known = rows::ALL.iter().map(|row| row.name);
    let hint = format!("the rows are {}", Vec::from_iter(known.clone()).join(", "));
    let mut asked = Vec::new();
    let expand = |name| {
        let mut sets = rows::QUICK.into_iter().chain([rows::READS]);
        sets.find(|(set, _)| *set == name).map_or(name, |(_, rows)| rows).split(',')
    };
    for name in list.split(',').map(str::trim).filter(|name| !name.is_empty()).flat_map(expand) {
        asked.push(rows::find(name).ok_or_else(|| format!("--rows: there is no row {name}; {hint}"))?.name);
    }
    if asked.is_empty() {
        return Err(format!("--rows contains no row; {hint}"));
    }
    Ok(known.filter(|name| asked.contains(name)).collect())
}

fn kind(name: &str) -> Result<Kind, String> {
    let found = STARTED.into_iter().find(|kind| kind.name() == name);
    found.ok_or_else(|| format!("--only {name}: it must be one of {}", STARTED.map(Kind::name).join(", ")))
}

fn running(text: &str, others: &[Running]) -> Result<Running, String> {
    let wrong = |what: &str| format!("--broker {text}: {what}");
    let parts = text.split_once('=').and_then(|(name, rest)| Some((name, rest.rsplit_once(',')?)));
    let (name, (addr, pid)) = parts.ok_or_else(|| wrong("it must have the form NAME=HOST:PORT,PID"))?;
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
        return Err(wrong("a name consists of letters, digits, dots, hyphens and underscores"));
    }
    if kind(name).is_ok()
        || name == Kind::Baseline.name()
        || others.iter().any(|other| other.kind.name() == name)
    {
        return Err(wrong("another column has this name"));
    }
    let pid = pid.parse().map_err(|_| wrong("the process id must be a number"))?;
    let addrs = addr.to_socket_addrs().map_err(|error| wrong(&error.to_string()))?;
    // Most brokers listen only on the IPv4 address of a name such as localhost.
    let addr = addrs.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| wrong("the host has no address"))?;
    Ok(Running { kind: Kind::Running(name.to_owned().leak()), addr, pid })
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
            Command::Help | Command::List => Err("no run".to_owned()),
        }
    }

    #[test]
    fn rows_are_sorted_in_the_order_of_the_table() {
        assert_eq!(
            check("--rows hot-fetch,d,a,burst").unwrap().rows,
            ["burst", "one-in-flight", "hot-fetch"]
        );
        assert!(('a'..='y').all(|letter| check(&format!("--rows {letter}")).is_ok()));
        assert_eq!(check("--rows reads").unwrap().rows.len(), 6);
        assert!(check("--rows a,z").unwrap_err().contains("there is no row z"));
        assert!(check("--rows ,").unwrap_err().contains("contains no row"));
    }

    #[test]
    fn quick_changes_only_defaults() {
        let quick = check("--quick").unwrap();
        assert_eq!((quick.rows.len(), quick.passes, quick.kinds), (19, 3, vec![Kind::Floor, Kind::Ottla]));
        let own = check("--rows steady --seconds 7 --only ottla --baseline old --quick").unwrap();
        assert_eq!((own.rows, own.fixed_seconds), (vec!["steady"], 7.0));
        assert_eq!(own.kinds, [Kind::Ottla, Kind::Baseline]);
    }

    #[test]
    fn brief_changes_only_defaults() {
        assert!(check("--brief").unwrap().rows.contains(&"delivered"));
        let own = check("--rows steady --seconds 7 --brief").unwrap();
        assert_eq!((own.rows, own.burst_seconds), (vec!["steady"], 7.0));
    }

    #[test]
    fn the_summary_says_whether_the_memory_was_cold() {
        assert!(check("").unwrap().summary().contains("a full page cache"));
        assert!(check("--cold-memory").unwrap().summary().contains("cold memory"));
    }

    #[test]
    fn a_disk_limit_may_have_operations() {
        let limit = |line| check(line).unwrap().disk_limit.unwrap().to_string();
        assert_eq!(limit("--disk-limit 300"), "300 MB/s");
        assert_eq!(limit("--disk-limit 125,3000"), "125 MB/s and 3000 writes a second");
    }

    #[test]
    fn a_machine_has_its_own_defaults() {
        let cheap = check("--machine cheap").unwrap();
        assert_eq!((cheap.memory_bytes(), cheap.memory, cheap.kinds), (128 << 20, None, vec![Kind::Ottla]));
        assert!(cheap.rows.contains(&"import") && !check("").unwrap().rows.contains(&"import"));
        let own = check("--rows steady --seconds 7 --machine cloud").unwrap();
        assert_eq!((own.rows, own.fixed_seconds), (vec!["steady"], 7.0));
        for line in ["--machine", "--machine large", "--machine cloud --disk-limit 125"] {
            assert!(check(line).unwrap_err().starts_with("--machine"), "{line}");
        }
    }

    #[test]
    fn numbers_have_ranges() {
        assert_eq!(check("--seconds 3").unwrap().long_seconds, 3.0);
        assert_eq!(check("--long-seconds 9 --seconds 3").unwrap().long_seconds, 9.0);
        assert_eq!(check("").unwrap().long_seconds, 60.0);
        for line in [
            "--seconds 0",
            "--seconds x",
            "--rounds 0",
            "--passes -1",
            "--kill-gb NaN",
            "--groups 0",
            "--disk-limit 0",
            "--disk-limit 125,",
        ] {
            assert!(check(line).unwrap_err().contains("must be a number in the valid range"), "{line}");
        }
    }

    #[test]
    fn errors_for_invalid_options_name_the_valid_values() {
        assert!(check("--only both").unwrap_err().contains("one of kafka, kafka-flush, nats"));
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
            summary.contains("Kafka with `num.io.threads=2`") && summary.contains("Rounds of 2.5 s"),
            "{summary}"
        );
        assert!(!summary.contains("secret"));
    }

    #[test]
    fn a_running_broker_replaces_the_started_ones_unless_they_are_named() {
        let broker = "--broker mine=127.0.0.1:9,77";
        assert_eq!(check(broker).unwrap().kinds, [Kind::Running("mine")]);
        assert_eq!(
            check(&format!("{broker} --only ottla")).unwrap().kinds,
            [Kind::Ottla, Kind::Running("mine")]
        );
        for (line, error) in [
            ("--broker mine=127.0.0.1:9", "NAME=HOST:PORT,PID"),
            ("--broker kafka=127.0.0.1:9,77", "another column"),
            ("--broker a|b=127.0.0.1:9,77", "letters, digits"),
            ("--broker mine=127.0.0.1:9,x", "must be a number"),
        ] {
            assert!(check(line).unwrap_err().contains(error), "{line}");
        }
    }

    #[test]
    fn sizes_have_units() {
        assert_eq!(check("--memory 64MiB").unwrap().memory_bytes(), 64 << 20);
        assert_eq!(size("99999999999999999999"), None);
        assert_eq!(size("99999999999GiB"), None);
    }
}
