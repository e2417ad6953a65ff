//! Compares Ottla with Apache Kafka and with the floor (`floor/`) under the same load.
//!
//! This file prepares the brokers and the directory, and decides where the results go. `runner.rs` has the order
//! of the runs, `rows/` the rows, `generator.rs` the load, `harness/` the processes of the brokers, and `report/`
//! the tables and plots.
//!
//! Invariants: only one broker runs at a time. However the benchmark ends, it leaves no broker and no data
//! behind.

mod cache;
mod calls;
mod cgroup;
mod client;
mod floor;
mod frames;
mod generator;
mod journal;
mod options;
mod report;
mod rows;
mod runner;
mod stops;
mod tls;
mod trace;

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::Duration,
};

use ottla_bench_harness::{
    broker::{Installed, Kind},
    disk::{self, Device},
    failure::{Doing, Failure, Result},
    kafka::{self, Kafka},
    machine::Machine,
    ottla::Ottla,
    process,
};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::{
    cache::Filler,
    cgroup::Cgroups,
    client::Client,
    journal::{Binary, Journal},
    options::{Command, Options},
    report::Results,
    rows::{Context, Row, Trait},
    stops::Sleeper,
};

fn main() -> ExitCode {
    let args = Vec::from_iter(std::env::args().skip(1));
    if let [flag, mode, addr, dir] = &args[..]
        && flag == floor::FLAG
    {
        let Err(error) = floor::run(mode, addr, Path::new(dir));
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    if args == [cache::FLAG] {
        let read = cache::read_filler().inspect_err(|error| eprintln!("{error}"));
        return if read.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let home = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let options = match options::parse(args, &home) {
        Ok(Command::Run(options)) => *options,
        Ok(Command::Help) => {
            print!("{}", options::HELP);
            return ExitCode::SUCCESS;
        }
        Ok(Command::List) => {
            rows::ALL.iter().for_each(|row| println!("{:18} {}", row.name, row.title));
            return ExitCode::SUCCESS;
        }
        Err(message) => {
            eprintln!("{message}");
            return ExitCode::from(2);
        }
    };
    match run(options) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(failure) => {
            eprintln!("{failure}");
            if failure == Failure::Interrupted { ExitCode::from(130) } else { ExitCode::FAILURE }
        }
    }
}

/// Runs everything. Returns `true` if no run failed.
fn run(options: Options) -> Result<bool> {
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        // The second signal ends the process at once. The kernel then kills the broker.
        signal_hook::flag::register_conditional_shutdown(signal, 130, Arc::clone(&interrupted))
            .and_then(|_| signal_hook::flag::register(signal, Arc::clone(&interrupted)))
            .doing("watch for Ctrl-C")?;
    }
    let chosen: Vec<&Row> = options.rows.iter().filter_map(|name| rows::find(name)).collect();
    check_running(&options, &chosen)?;
    let (installed, older_kafka) = install(&options, &chosen)?;
    let binary = installed.ottla.as_ref().map(|ottla| Binary::identify(ottla.binary())).transpose()?;
    let scratch = Scratch::create(&options.dir)?;
    let options = Options { dir: scratch.dir.clone(), ..options };
    let device = Device::of(&options.dir).doing("find the disk")?;
    let mut cgroups = limit(&options, device.as_ref()).doing("set the limits (see METHOD.md)")?;
    let filler = fill_cache(&options, &mut cgroups)
        .inspect_err(|why| eprintln!("no full page cache (see METHOD.md): {why}"))
        .ok();
    let options = Options { cold_memory: filler.is_none(), ..options };
    let limits = disk::limits(&options.dir, Duration::from_secs(1)).doing("measure the disk")?;
    let mut machine = Machine::describe(&options.dir, &limits).doing("describe the machine")?;
    if let Some(version) = options.resume.then(kafka::java_version).flatten() {
        machine.lines.push(("Apache Kafka", format!("{} on {version}", kafka::VERSION)));
    }
    if let Some((limit, rates)) = cgroups.as_ref().zip(options.disk_limit) {
        machine.lines.push(("limit on writes", format!("{rates}, by cgroup {:?}", limit.version)));
    }
    if let Some((cgroups, rented)) = cgroups.as_ref().zip(options.machine) {
        machine.lines.push(("limits of the broker", format!("{rented}, by cgroup {:?}", cgroups.version)));
    }
    if let Some(cgroups) = cgroups.as_ref().filter(|_| filler.is_some() && options.machine.is_none()) {
        let mib = cgroups.memory_limit()? >> 20;
        machine.lines.push(("memory of the broker", format!("{mib} MiB, by cgroup {:?}", cgroups.version)));
    }
    machine.lines.extend(binary.as_ref().map(|binary| ("Ottla", binary.describe())));
    for (what, value) in &machine.lines {
        eprintln!("{what}: {value}");
    }
    let mut results = Results::new(rows::mib(options.memory_bytes()));
    results.machine = options.machine;
    let mut journal = Journal::open(&options, &machine, binary, &mut results)?;
    // Kept runs do not depend on the baseline, so the journal must not see this line.
    if let Some(baseline) = &installed.baseline {
        machine.lines.push(("baseline", Binary::identify(baseline.binary())?.describe()));
    }
    let leftovers = Mutex::default();
    let mut context = Context {
        options,
        installed,
        older_kafka,
        device,
        interrupted,
        shared: None,
        floor: None,
        sleeper: Sleeper::start(),
        leftovers,
        filler,
        cgroups,
    };
    runner::measure(&mut context, &chosen, &mut journal, &mut results)?;

    let options = &context.options;
    print!("{}", report::tables(&results, &chosen, options.threads));
    println!("{}\n", options.memory_state());
    print!("{}", results.failures());
    eprintln!("raw figures: {}", options.json.display());
    if options.write_results {
        report::write_page(&results, &machine, options)?;
    }
    Ok(!results.any_failed())
}

/// Creates the cgroups of `--machine` or `--disk-limit`.
fn limit(options: &Options, device: Option<&Device>) -> Result<Option<Cgroups>> {
    let device = device.ok_or("the data directory is not on a single block device");
    match (options.machine, options.disk_limit) {
        (Some(machine), _) => Cgroups::imitate(device?, machine).map(Some),
        (None, Some(rates)) => Cgroups::limit_writes(device?, rates).map(Some),
        (None, None) => Ok(None),
    }
}

/// Gives the brokers a limited memory whose page cache is full. An error says why the memory stays cold.
fn fill_cache(options: &Options, cgroups: &mut Option<Cgroups>) -> Result<Filler> {
    if options.cold_memory {
        return Err("--cold-memory is set".into());
    }
    if !options.running.is_empty() {
        return Err("the benchmark cannot fill that of a --broker, and treats all brokers alike".into());
    }
    if let Some(cgroups) = cgroups {
        if options.machine.is_none() {
            cgroups.limit_memory(cache::memory_bytes()?)?;
        }
        return Filler::create(&options.dir, cgroups);
    }
    let mut created = Cgroups::create()?;
    created.limit_memory(cache::memory_bytes()?)?;
    let filler = Filler::create(&options.dir, &created)?;
    *cgroups = Some(created);
    Ok(filler)
}

/// Fails if a broker of the user does not run, and says which rows cannot measure it.
fn check_running(options: &Options, chosen: &[&Row]) -> Result<()> {
    for running in &options.running {
        let name = running.kind.name();
        process::memory(running.pid).doing(format_args!("--broker {name}: find process {}", running.pid))?;
        Client::connect(running.addr, Duration::from_secs(10))
            .doing(format_args!("--broker {name}: connect to {}", running.addr))?;
        let left_out =
            Vec::from_iter(chosen.iter().filter(|row| !row.measures(running.kind)).map(|row| row.name));
        if !left_out.is_empty() {
            println!("Left out for {name}, because they must start the broker: {}.\n", left_out.join(", "));
        }
    }
    Ok(())
}

/// Downloads or builds what the rows need. Also returns the older Apache Kafka.
fn install(options: &Options, chosen: &[&Row]) -> Result<(Installed, Option<Kafka>)> {
    let home = &options.home;
    let settings = &options.kafka_settings;
    let starts_kafka = |row: &Row| options.kinds.iter().any(|&kind| kind.is_kafka() && row.measures(kind));
    let new = chosen.iter().any(|row| row.has(Trait::Java) || starts_kafka(row) && !row.has(Trait::OldKafka));
    let old = chosen.iter().any(|row| starts_kafka(row) && row.has(Trait::OldKafka));
    if chosen.iter().any(|row| row.has(Trait::Go)) {
        let starts_nats = |row: &&Row| options.kinds.iter().any(|&kind| kind.is_nats() && row.measures(kind));
        rows::libraries::install(home, chosen.iter().any(starts_nats))?;
    }
    // Kept runs belong to a binary, even if this call does not start it.
    let ottla =
        options.kinds.iter().any(|kind| matches!(kind, Kind::Ottla | Kind::OttlaOs)) || options.resume;
    let install = |binary| Ottla::install(binary, options.memory.as_deref(), &options.ottla_settings, home);
    let installed = Installed {
        kafka: new.then(|| Kafka::install(settings, home)).transpose()?,
        ottla: ottla.then(|| install(options.ottla.as_deref())).transpose()?,
        baseline: options.baseline.as_deref().map(|path| install(Some(path))).transpose()?,
    };
    Ok((
        installed,
        old.then(|| Kafka::install_version(rows::old_clients::KAFKA, settings, home)).transpose()?,
    ))
}

/// A directory of the benchmark, which is deleted at the end.
struct Scratch {
    dir: PathBuf,
    /// The parent directory. It is locked, so that no second benchmark uses it at the same time.
    _lock: File,
}

impl Scratch {
    /// Creates a new directory inside `parent`, and deletes what a killed benchmark has left there.
    /// Everything else in `parent` stays unchanged.
    fn create(parent: &Path) -> Result<Scratch> {
        fs::create_dir_all(parent).doing(format_args!("create {}", parent.display()))?;
        let parent = parent.canonicalize().doing(format_args!("find {}", parent.display()))?;
        let dir = parent.join("ottla-bench-data");
        let lock = File::open(&parent).doing(format_args!("open {}", parent.display()))?;
        lock.try_lock().doing(format_args!("another bench uses {}", parent.display()))?;
        disk::delete(&dir).doing(format_args!("delete {}", dir.display()))?;
        fs::create_dir(&dir).doing(format_args!("create {}", dir.display()))?;
        Ok(Scratch { dir, _lock: lock })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}
