//! `ottla completions` and `ottla man`, generated from the definition of the command line.

use std::{
    fs,
    io::{self, Write},
    path::Path,
    process::ExitCode,
};

use clap::CommandFactory;
use clap_complete::Shell;

use crate::args::Args;

/// Prints the completions.
pub fn completions(shell: Shell) -> ExitCode {
    // The generator panics if a write fails.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Args::command(), "ottla", &mut script);
    report(io::stdout().write_all(&script), "the completions")
}

/// Writes one page for each command.
pub fn pages(dir: &Path) -> ExitCode {
    let written = fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Args::command(), dir));
    report(written, &format!("to {}", dir.display()))
}

fn report(written: io::Result<()>, what: &str) -> ExitCode {
    match written {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            eprintln!("ottla: cannot write {what}: {error}");
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}
