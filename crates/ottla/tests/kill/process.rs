//! The broker as a separate process.

use std::{
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::Path,
    process::{Child, ChildStdout, Command, ExitStatus, Stdio},
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use ottla_testing_internal::time_limit;
use rustix::process::{Pid, Signal, kill_process};

/// The maximum duration of a clean shutdown that the broker promises.
const STOP_MAX: Duration = Duration::from_secs(5);

pub struct Broker {
    child: Child,
    /// Kept open, so that the broker can continue to write to it.
    _output: BufReader<ChildStdout>,
    pub address: SocketAddr,
}

fn spawn(data: &Path) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(["serve", "--listen", "127.0.0.1:0", "--memory", "64MiB", "--set", "wal.max=32MiB"]);
    // Each way of writing must survive a kill, and recover what the others have left.
    static STARTS: AtomicUsize = AtomicUsize::new(0);
    let ways = ["durability=fsync", "wal.bypass.bytes=8192", "durability=os"];
    command.args(["--set", ways[STARTS.fetch_add(1, Ordering::Relaxed) % ways.len()]]);
    command.arg("--data").arg(data).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    command.spawn().unwrap()
}

impl Broker {
    /// Starts the broker and waits until it listens.
    pub fn start(data: &Path) -> Self {
        let mut child = spawn(data);
        let mut output = BufReader::new(child.stdout.take().unwrap());
        let mut address = None;
        let mut line = String::new();
        while address.is_none() {
            line.clear();
            if output.read_line(&mut line).unwrap() == 0 {
                panic!("the broker did not start: {}", child.wait().unwrap());
            }
            address = line.trim().strip_prefix("listening on ").map(|address| address.parse().unwrap());
        }
        Self { child, _output: output, address: address.unwrap() }
    }

    /// Starts the broker and kills it after this time, while it may still be starting.
    pub fn start_and_kill(data: &Path, after: Duration) {
        let mut child = spawn(data);
        // A fixed wait, because the broker may be killed at any moment.
        thread::park_timeout(after);
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Ends the broker with SIGKILL.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Ends the broker with SIGTERM and returns its exit status.
    pub fn terminate(mut self) -> ExitStatus {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, Signal::TERM).unwrap();
        let limit = time_limit(STOP_MAX);
        let (ended, end) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(|| ended.send(self.child.wait().unwrap()).unwrap());
            end.recv_timeout(limit).unwrap_or_else(|_| {
                kill_process(pid, Signal::KILL).unwrap();
                panic!("the broker did not stop within {limit:?}");
            })
        })
    }
}

impl Drop for Broker {
    /// Leaves no process behind if the test fails.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
