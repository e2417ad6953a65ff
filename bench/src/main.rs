//! Compares Ottla with Apache Kafka under the same load, and prints a table.
//!
//! This file decides which row runs on which broker in which order, and where the results go. `rows/` has the
//! rows, `generator.rs` the load, `harness/` the processes of the brokers, and `report.rs` the table.
//!
//! Invariants: only one broker runs at a time. However the benchmark ends, it leaves no broker and no data
//! behind.

mod calls;
mod cgroup;
mod client;
mod frames;
mod generator;
mod options;
mod report;
mod rows;
mod tls;
mod trace;

use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use ottla_bench_harness::{
    broker::{Installed, Kind},
    disk::{self, Device, DiskSpeed},
    failure::{Doing, Failure, Result},
    kafka::Kafka,
    machine::Machine,
    ottla::Ottla,
};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::{
    cgroup::WriteLimit,
    options::{Command, Options},
    report::Results,
    rows::Context,
};

fn main() -> ExitCode {
    let home = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let options = match options::parse(std::env::args().skip(1), &home) {
        Ok(Command::Run(options)) => *options,
        Ok(Command::Help) => {
            print!("{}", options::HELP);
            return ExitCode::SUCCESS;
        }
        Err(message) => {
            eprintln!("{message}");
            return ExitCode::from(2);
        }
    };
    match run(options, &home) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(failure) => {
            eprintln!("{failure}");
            if failure == Failure::Interrupted { ExitCode::from(130) } else { ExitCode::FAILURE }
        }
    }
}

/// Runs everything. Returns `true` if no run failed.
fn run(options: Options, home: &Path) -> Result<bool> {
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        // The second signal ends the process at once. The kernel then kills the broker.
        signal_hook::flag::register_conditional_shutdown(signal, 130, Arc::clone(&interrupted))
            .and_then(|_| signal_hook::flag::register(signal, Arc::clone(&interrupted)))
            .doing("watch for Ctrl-C")?;
    }
    let kinds =
        [Kind::Kafka, Kind::Ottla].into_iter().filter(|kind| options.only.is_none_or(|only| only == *kind));
    let kinds: Vec<Kind> = kinds.collect();
    // Whether Apache Kafka is measured in any row that is (or is not) for old clients.
    let kafka_in = |old: bool| {
        let mut ids = options.rows.iter().filter(|id| rows::measures(id, Kind::Kafka));
        kinds.contains(&Kind::Kafka) && ids.any(|id| (id == rows::OLD_CLIENTS) == old)
    };
    let installed = Installed {
        kafka: kafka_in(false).then(|| Kafka::install(&options.kafka_settings, home)).transpose()?,
        ottla: kinds
            .contains(&Kind::Ottla)
            .then(|| Ottla::install(options.ottla.as_deref(), &options.memory, &options.ottla_settings, home))
            .transpose()?,
    };
    let older_kafka = kafka_in(true)
        .then(|| Kafka::install_version(rows::old_clients::KAFKA, &options.kafka_settings, home))
        .transpose()?;
    let scratch = Scratch::create(&options.dir)?;
    let options = Options { dir: scratch.dir.clone(), ..options };
    let device = Device::of(&options.dir).doing("find the disk")?;
    let write_limit = options.disk_limit_mb_per_s.map(|rate| {
        let device = device.as_ref().ok_or("the data directory is not on a single block device")?;
        WriteLimit::enter(device, rate * 1_000_000)
    });
    let write_limit = write_limit.transpose().doing("--disk-limit (see README.md)")?;
    let limits = disk::limits(&options.dir, Duration::from_secs(1)).doing("measure the disk")?;
    let mut machine = Machine::describe(&options.dir, &limits).doing("describe the machine")?;
    if let Some((limit, rate)) = write_limit.as_ref().zip(options.disk_limit_mb_per_s) {
        machine.lines.push(("limit on writes", format!("{rate} MB/s, by cgroup {:?}", limit.version)));
    }
    for (what, value) in &machine.lines {
        eprintln!("{what}: {value}");
    }
    let context = Context { options, installed, older_kafka, device, interrupted };
    let results = measure(&context, &kinds)?;

    let speed = if write_limit.is_some() { DiskSpeed::Slow } else { DiskSpeed::of(&limits) };
    let table = results.table(rows::mib(context.options.memory_bytes()), speed);
    let failures = results.failures();
    print!("{table}");
    if !failures.is_empty() {
        print!("\n{failures}");
    }
    eprintln!("raw figures: {}", context.options.json.display());
    if context.options.write_results {
        let path = home.join("RESULTS.md");
        fs::write(&path, report::page(&machine, &context.options.summary(), &table, &failures))
            .doing("write RESULTS.md")?;
    }
    Ok(!results.any_failed())
}

/// Runs each row on each broker. The order of the brokers changes from row to row and from pass to pass, so
/// that a machine that becomes slower or faster favours neither.
fn measure(context: &Context, kinds: &[Kind]) -> Result<Results> {
    let options = &context.options;
    if let Some(parent) = options.json.parent() {
        fs::create_dir_all(parent).doing(format_args!("create {}", parent.display()))?;
    }
    let mut json = File::create(&options.json).doing(format_args!("create {}", options.json.display()))?;
    let mut results = Results::default();
    for pass in 0..options.passes {
        let chosen = rows::ALL.iter().filter(|row| options.rows.iter().any(|id| id == row.id));
        for (index, row) in chosen.enumerate() {
            let mut order = kinds.to_vec();
            order.retain(|kind| rows::measures(row.id, *kind));
            if (index + pass as usize) % 2 == 1 {
                order.reverse();
            }
            for kind in order {
                eprintln!("row {} ({}): {}", row.id, row.title, kind.name());
                let run = match row.run(context, kind) {
                    Ok(figures) => Ok(figures),
                    Err(Failure::Interrupted) => return Err(Failure::Interrupted),
                    Err(Failure::Failed(message)) => {
                        eprintln!("FAILED: {message}");
                        Err(message)
                    }
                };
                let line = report::raw(pass, row.id, kind, context.now_ms(), &run);
                writeln!(json, "{line}").doing("write the raw figures")?;
                results.add(row.id, kind, run);
                // The next broker must not pay for writes that this one has left.
                context.settle()?;
            }
            // Delete the data only after both brokers have run. After many deletions, ext4 without a journal
            // creates files slowly for some minutes, and the second broker would be at a disadvantage.
            context.clear()?;
        }
    }
    Ok(results)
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
