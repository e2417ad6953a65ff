//! Short runs of the outage program: seconds instead of minutes, with the same limits.
//!
//! Each run is a separate process, because the resources of a whole process are measured.

use std::process::Command;

use ottla_sweep::sample_or_full;
use ottla_testing_internal::checks_times;

/// Whether a run has missed only limits on speed, as it may on a busy machine.
fn is_only_slow(verdict: &str) -> bool {
    let has = |mark| verdict.lines().any(|line| line.starts_with(mark));
    has("SLOW") && !has("NOT")
}

/// Performs a run. Prints its output if a limit is exceeded.
#[track_caller]
fn check(how: &str, brokers: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla-outage"));
    command.args(["--how", how, "--brokers", brokers, "--dead", "5", "--seconds", "12"]);
    // The budget fills equally quickly at both rates.
    command.args(sample_or_full(["--rate", "200", "--budget", "2"], ["--rate", "800", "--budget", "8"]));
    // The timeouts are short enough for requests to time out and records to fail during the outage.
    command.args(["--request-timeout", "2", "--delivery-timeout", "3"]);
    let run = command.output().expect("the program starts");
    let told = String::from_utf8_lossy(&run.stdout);
    let log = String::from_utf8_lossy(&run.stderr);
    assert!(
        run.status.success() || (!checks_times() && is_only_slow(&told)),
        "{how}, {brokers}:\n{log}\n{told}"
    );
    println!("{how}, {brokers}:\n{told}");
}

#[test]
fn a_broker_is_killed() {
    check("kill", "ottla");
}

#[test]
fn a_broker_is_stopped_and_continued() {
    check("stop", "ottla");
}

#[test]
fn a_network_swallows_everything() {
    check("swallow", "ottla");
}

#[test]
fn one_of_three_brokers_is_killed() {
    check("kill-one", "cluster");
}
