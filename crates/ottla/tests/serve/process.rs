//! The broker as a process. It is killed when a test ends.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Read},
    net::SocketAddr,
    path::Path,
    process::{Child, ChildStdout, Command, ExitStatus, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use ottla_testing_internal::{TestClient, time_limit};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// The maximum duration of a clean shutdown.
const STOP_MAX: Duration = Duration::from_secs(5);
/// The timeout for everything else. Only a hang reaches it.
const PATIENCE: Duration = Duration::from_secs(60);

pub fn command(dir: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    let log = File::options().create(true).append(true).open(dir.join("log")).unwrap();
    command.arg("serve").args(args).current_dir(dir).stdin(Stdio::null()).stderr(log).env_remove("OTTLA_LOG");
    command
}

/// The binary in a shell that first runs `limits`, such as `ulimit -n 64`.
pub fn limited(dir: &Path, limits: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{limits}; exec \"$@\""), "sh", env!("CARGO_BIN_EXE_ottla")]);
    shell.current_dir(dir).stdin(Stdio::null()).env_remove("OTTLA_LOG");
    shell
}

/// A running broker with its own directory. Dropping it kills the broker.
pub struct Ottla {
    child: Child,
    /// The text it printed at startup.
    pub block: String,
    pub addresses: Vec<SocketAddr>,
    stdout: BufReader<ChildStdout>,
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
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut stdout = BufReader::new(child.stdout.take().unwrap());
        let mut block = String::new();
        // The number of topics is the last line that every start prints.
        while !block.lines().last().is_some_and(|line| line.trim_start().starts_with("topics ")) {
            if stdout.read_line(&mut block).unwrap() == 0 {
                let log = fs::read_to_string(dir.join("log")).unwrap_or_default();
                panic!("no broker: {:?}\n{block}{log}", child.wait());
            }
        }
        let address =
            |line: &str| line.trim().strip_prefix("listening on ")?.split_whitespace().next()?.parse().ok();
        let addresses = block.lines().filter_map(address).collect();
        Self { child, block, addresses, stdout }
    }

    /// The contents of `/proc/PID/NAME` for this process.
    pub fn proc(&self, name: &str) -> String {
        format!("/proc/{}/{name}", self.child.id())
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
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Waits for the process to end, but not longer than `most`.
    pub fn ended_within(mut self, most: Duration) -> Option<ExitStatus> {
        let (tell, told) = mpsc::channel();
        let pid = Pid::from_child(&self.child);
        let waiter = thread::spawn(move || tell.send(self.child.wait().unwrap()));
        let ended = told.recv_timeout(most).ok();
        if ended.is_none() {
            kill_process(pid, Signal::KILL).unwrap();
        }
        let _ = waiter.join().unwrap();
        ended
    }

    /// Stops the broker and returns the text it printed after the number of topics.
    pub fn stop_and_read(mut self) -> String {
        self.signal(Signal::TERM);
        let mut rest = String::new();
        self.stdout.read_to_string(&mut rest).unwrap();
        self.stop(Signal::TERM);
        rest
    }

    pub fn stop(self, signal: Signal) {
        self.signal(signal);
        let ended = self.ended_within(time_limit(STOP_MAX));
        assert_eq!(ended.expect("it stops in time").code(), Some(0));
    }

    pub fn kill(self) {
        self.signal(Signal::KILL);
        self.ended_within(PATIENCE).expect("a killed process ends");
    }
}

impl Drop for Ottla {
    fn drop(&mut self) {
        // The process may already have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub fn dir() -> TempDir {
    tempfile::tempdir().unwrap()
}
