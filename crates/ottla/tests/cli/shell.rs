//! A shell in an empty directory, with `ottla` in its path.

use std::{
    env,
    path::Path,
    process::{Command, Stdio},
};

use tempfile::TempDir;

/// `eventually COMMAND` repeats a command until it succeeds. Its pauses grow, because each try starts processes.
const PRELUDE: &str = r#"set -o pipefail; exec 2>&1
eventually() { local ms=100; until eval "$1" >/dev/null 2>&1; do sleep 0.$ms; ((ms > 800 || (ms += ms / 8))); done; }"#;

pub struct Shell {
    pub dir: TempDir,
    bootstrap: String,
}

impl Shell {
    pub fn new(bootstrap: impl ToString) -> Self {
        Self { dir: tempfile::tempdir().unwrap(), bootstrap: bootstrap.to_string() }
    }

    /// A program with this shell's directory and variables.
    pub fn command(&self, program: &str) -> Command {
        let binaries = Path::new(env!("CARGO_BIN_EXE_ottla")).parent().unwrap();
        let mut command = Command::new(program);
        command.current_dir(&self.dir).stdin(Stdio::null()).env_clear();
        command.env("PATH", format!("{}:{}", binaries.display(), env::var("PATH").unwrap()));
        command.env("HOME", self.dir.path()).env("OTTLA_BOOTSTRAP", &self.bootstrap).env("TZ", "UTC0");
        command
    }

    /// Runs a script, for at most three minutes. Returns its output and errors, and `[exit N]` if it fails.
    pub fn run(&self, script: &str) -> String {
        let script = format!("{PRELUDE}\n{script}");
        let output =
            self.command("timeout").args(["-s", "KILL", "180", "bash", "-c", &script]).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            text
        } else {
            format!("{text}[exit {}]\n", output.status.code().unwrap_or(-1))
        }
    }

    /// Runs a script, and compares the output. `[..]` stands for any text within a line.
    #[track_caller]
    pub fn check(&self, script: &str, expected: &str) {
        let actual = self.run(script);
        assert!(matches(&actual, expected), "$ {script}\n{actual}--- expected:\n{expected}");
    }
}

pub fn matches(actual: &str, expected: &str) -> bool {
    let actual = actual.trim_end().lines();
    let expected = expected.trim_end().lines();
    actual.clone().count() == expected.clone().count()
        && actual.zip(expected).all(|(line, it)| line_matches(line, it))
}

fn line_matches(line: &str, pattern: &str) -> bool {
    let Some((start, rest)) = pattern.split_once("[..]") else { return line == pattern };
    let Some(line) = line.strip_prefix(start) else { return false };
    (0..=line.len()).filter_map(|at| line.get(at..)).any(|tail| line_matches(tail, rest))
}
