//! The broker as a process. It is killed when a test ends.

use std::{
    env,
    fs::{self, File},
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use ottla_storage::{Clock, SystemClock};
use ottla_testing_internal::{Process, Signal, TestClient, listening_addresses, time_limit};
use tempfile::TempDir;

/// The maximum duration of a clean shutdown.
const STOP_MAX: Duration = Duration::from_secs(5);
/// For tests that limit or count files or memory. By default, each core of the machine adds a thread, which takes both.
pub const ONE_THREAD: [&str; 2] = ["--set", "num.network.threads=1"];

/// The binary, without the settings, profiles and credentials in the variables of the person who runs the tests.
pub fn binary() -> Command {
    isolated(env!("CARGO_BIN_EXE_ottla"))
}

fn isolated(program: &str) -> Command {
    let kept = ["PATH", "TMPDIR", "RUST_BACKTRACE", "OTTLA_PORTABLE_IO", "OTTLA_TEST_SORTING"];
    let mut command = Command::new(program);
    command.env_clear().envs(kept.into_iter().filter_map(|name| Some((name, env::var_os(name)?))));
    command
}

pub fn command(dir: &Path, args: &[&str]) -> Command {
    let mut command = binary();
    let log = File::options().create(true).append(true).open(dir.join("log")).unwrap();
    command.arg("serve").args(args).current_dir(dir).stdin(Stdio::null()).stderr(log);
    command
}

/// The binary in a shell that first runs `limits`, such as `ulimit -n 64`.
pub fn limited(dir: &Path, limits: &str) -> Command {
    let mut shell = isolated("sh");
    shell.args(["-c", &format!("{limits}; exec \"$@\""), "sh", env!("CARGO_BIN_EXE_ottla")]);
    shell.current_dir(dir).stdin(Stdio::null());
    shell
}

/// A running broker with its own directory. Dropping it kills the broker.
pub struct Ottla {
    process: Process,
    /// The text it printed at startup.
    pub block: String,
    pub addresses: Vec<SocketAddr>,
}

impl Ottla {
    /// Starts a broker with its data in `dir`, on a free port of the loopback interface.
    pub fn start(dir: &Path, args: &[&str]) -> Self {
        Self::start_on(dir, &[&["--listen", "127.0.0.1:0"], args].concat())
    }

    /// Starts a broker within these [limits](limited).
    pub fn start_limited(dir: &Path, limits: &str, args: &[&str]) -> Self {
        let log = File::options().create(true).append(true).open(dir.join("log")).unwrap();
        Self::spawn(
            dir,
            limited(dir, limits).args(["serve", "--listen", "127.0.0.1:0"]).args(args).stderr(log),
        )
    }

    pub fn start_on(dir: &Path, args: &[&str]) -> Self {
        Self::spawn(dir, &mut command(dir, args))
    }

    pub fn spawn(dir: &Path, command: &mut Command) -> Self {
        let mut process = Process::spawn(command.stdout(Stdio::piped())).unwrap();
        // The number of topics is the last line that every start prints.
        let block = process.read_until(&|line| line.starts_with("topics ")).unwrap_or_else(|error| {
            panic!("no broker: {error}{}", fs::read_to_string(dir.join("log")).unwrap_or_default())
        });
        Self { process, addresses: listening_addresses(&block), block }
    }

    /// The path `/proc/PID/NAME` for this process.
    pub fn proc(&self, name: &str) -> String {
        format!("/proc/{}/{name}", self.process.id())
    }

    /// The anonymous memory of the process, in bytes.
    pub fn anonymous_bytes(&self) -> usize {
        let status = fs::read_to_string(self.proc("status")).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
    }

    pub fn client(&self) -> TestClient {
        TestClient::connect(self.addresses[0])
    }

    /// The rest of the startup line that begins with this word.
    pub fn line(&self, word: &str) -> Option<&str> {
        self.block.lines().find_map(|line| line.trim().strip_prefix(word)).map(str::trim)
    }

    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal).unwrap();
    }

    /// Stops the broker and returns the text it printed after the number of topics.
    pub fn stop_and_read(mut self) -> String {
        self.signal(Signal::TERM);
        let rest = self.process.read_to_end().unwrap();
        self.stop(Signal::TERM);
        rest
    }

    /// Sends a signal, and checks that the broker shuts down cleanly and in time.
    pub fn stop(self, signal: Signal) {
        let clock = SystemClock::new();
        assert_eq!(self.process.end(signal).unwrap().code(), Some(0));
        assert!(clock.monotonic() < time_limit(STOP_MAX), "it stops in time");
    }

    /// Waits until the broker ends by itself.
    pub fn exit_code(mut self) -> Option<i32> {
        self.process.read_to_end().unwrap();
        self.process.end(Signal::CONT).unwrap().code()
    }

    pub fn kill(self) {
        // Dropping kills the process, and waits for its end.
        drop(self.process);
    }
}

/// The address of the console in a broker's output.
pub fn http_address(output: &str) -> Option<SocketAddr> {
    let line = output.lines().find(|it| it.trim_start().starts_with("console"))?;
    line.split_whitespace().find_map(|it| it.strip_prefix("http://")?.parse().ok())
}

pub fn dir() -> TempDir {
    tempfile::tempdir().unwrap()
}
