//! Compares Rust clients for Kafka: CPU time per record, and latency.
//!
//! This file selects the role of the process: the runner that a user starts, or one of its child processes.
//! The cases are in `cases.rs`, their order in `runner.rs`, the work of a client's process in `programs.rs`
//! and `groups.rs`, the clients in `clients/`, and the broker that only acknowledges in `sink/`.
//!
//! Invariants: only one client runs at a time. However the benchmark ends, it leaves no process behind.

mod cases;
mod child;
mod clients;
mod groups;
mod host;
mod load;
mod options;
mod programs;
mod report;
mod runner;
mod sink;
mod wire;

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use ottla_bench_harness::{
    disk,
    failure::{Doing, Failure, Result},
    machine::Machine,
};
use serde_json::json;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::{
    clients::Client,
    options::{Command, Options},
    programs::{Job, Program},
};

fn main() -> ExitCode {
    let home = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let Some(code) = role(&args) {
        return code;
    }
    let command = match options::parse(args, &home) {
        Ok(command) => command,
        Err(message) => {
            eprintln!("{message}");
            return ExitCode::from(2);
        }
    };
    let done = match command {
        Command::Help => {
            print!("{}", options::HELP);
            return ExitCode::SUCCESS;
        }
        Command::Bench(options) => bench(&options, &home),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(failure) => {
            eprintln!("{failure}");
            if failure == Failure::Interrupted { ExitCode::from(130) } else { ExitCode::FAILURE }
        }
    }
}

/// Runs the role that the runner has given to this process. `None` if the process was started by a user.
fn role(args: &[String]) -> Option<ExitCode> {
    let words: Vec<&str> = args.iter().map(String::as_str).collect();
    let done = match words[..] {
        ["sink"] => sink::run(),
        ["client", client, program, bootstrap, topic, records, value_bytes] => {
            // Exit without closing the client.
            std::process::exit(client_process(client, program, bootstrap, topic, records, value_bytes));
        }
        _ => return None,
    };
    Some(match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("{failure}");
            ExitCode::FAILURE
        }
    })
}

fn client_process(
    client: &str,
    program: &str,
    bootstrap: &str,
    topic: &str,
    records: &str,
    value_bytes: &str,
) -> i32 {
    let job = || -> Result<Job> {
        Ok(Job {
            client: Client::parse(client).ok_or("no such client")?,
            program: Program::parse(program).ok_or("no such program")?,
            bootstrap: bootstrap.to_owned(),
            topic: topic.to_owned(),
            records: records.parse().doing("records")?,
            value_bytes: value_bytes.parse().doing("bytes of a value")?,
        })
    };
    match job().and_then(|job| programs::run(&job)) {
        Ok(figures) => {
            println!("{figures}");
            0
        }
        Err(failure) => {
            println!("{}", json!({ "error": failure.to_string() }));
            1
        }
    }
}

/// Runs all cases. Returns `true` if no run failed.
fn bench(options: &Options, home: &Path) -> Result<bool> {
    let interrupted = watch_signals()?;
    fs::create_dir_all(&options.dir).doing(format_args!("create {}", options.dir.display()))?;
    let limits = disk::limits(&options.dir, Duration::from_millis(300)).doing("measure the disk")?;
    let machine = Machine::describe(&options.dir, &limits).doing("describe the machine")?;
    let results = runner::run(options, home, &interrupted)?;
    let (_, librdkafka) = rdkafka::util::get_rdkafka_version();
    let tables = format!("rdkafka ran with librdkafka {librdkafka}.\n\n{}", results.tables());
    let failures = results.failures();
    print!("{tables}{failures}");
    eprintln!("raw figures: {}", options.json.display());
    if options.write_results {
        fs::write(home.join("RESULTS.md"), page(options, &machine, &tables, &failures))
            .doing("write RESULTS.md")?;
    }
    Ok(!results.any_failed())
}

fn page(options: &Options, machine: &Machine, tables: &str, failures: &str) -> String {
    let mut text = format!(
        "# Rust clients for Kafka: results\n\n\
         Written by `ottla-client-bench --write-results`. [README.md](README.md) describes the method. Figures are medians \
         of {} pass(es). Absolute figures depend on the machine, so compare the ratios.\n\n",
        options.passes
    );
    for (what, value) in machine.lines.iter().filter(|(what, _)| !what.contains("durable")) {
        text += &format!("- {what}: {value}\n");
    }
    text + "\n" + tables + failures
}

fn watch_signals() -> Result<Arc<AtomicBool>> {
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        // The second signal ends the process at once. The kernel then kills its child processes.
        signal_hook::flag::register_conditional_shutdown(signal, 130, Arc::clone(&interrupted))
            .and_then(|_| signal_hook::flag::register(signal, Arc::clone(&interrupted)))
            .doing("watch for Ctrl-C")?;
    }
    Ok(interrupted)
}
