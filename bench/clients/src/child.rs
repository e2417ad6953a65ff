//! Child processes of the benchmark. Each runs this program in another role.
//!
//! Invariant: dropping a process kills it by its id. The kernel also kills it if the benchmark itself is
//! killed.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use ottla_bench_harness::{
    failure::{Doing, Failure, Result},
    launcher::die_with_parent,
};

/// A child process with its standard input and output.
pub struct Role {
    name: String,
    child: Child,
    stdin: ChildStdin,
    lines: mpsc::Receiver<String>,
    ended: bool,
}

/// The resources that a process has used until its end, as reported by the kernel.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// The user and system time of all threads.
    pub cpu: Duration,
    /// The peak of the resident memory in bytes.
    pub resident_peak: u64,
    /// Whether the exit code was 0.
    pub success: bool,
}

impl Role {
    /// Starts this program with other arguments.
    pub fn start(name: &str, args: &[String]) -> Result<Role> {
        let program = std::env::current_exe().doing("find this program")?;
        let mut command = Command::new(program);
        command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = die_with_parent(&mut command).spawn().doing(format_args!("start {name}"))?;
        let stdin = child.stdin.take().expect("it is piped");
        let lines = read_lines(child.stdout.take().expect("it is piped"));
        Ok(Role { name: name.to_owned(), child, stdin, lines, ended: false })
    }

    /// Sends a line to the process.
    pub fn say(&mut self, line: &str) -> Result<()> {
        writeln!(self.stdin, "{line}").doing(format_args!("send a line to {}", self.name))
    }

    /// Receives the next line of the process.
    pub fn line(&self, timeout: Duration) -> Result<String> {
        self.lines.recv_timeout(timeout).map_err(|error| match error {
            mpsc::RecvTimeoutError::Timeout => {
                Failure::Failed(format!("{} did not respond within {} s", self.name, timeout.as_secs()))
            }
            mpsc::RecvTimeoutError::Disconnected => {
                Failure::Failed(format!("{} has ended; see its errors above or in its log", self.name))
            }
        })
    }

    /// Sends a line, and receives the response, which is JSON.
    pub fn ask(&mut self, line: &str, timeout: Duration) -> Result<serde_json::Value> {
        self.say(line)?;
        let answer: serde_json::Value =
            serde_json::from_str(&self.line(timeout)?).doing(format_args!("read {}", self.name))?;
        match answer.get("error") {
            None => Ok(answer),
            Some(error) => Err(format!("{}: {error}", self.name).into()),
        }
    }

    /// Waits until the process has ended by itself.
    pub fn wait(&mut self) -> Result<Usage> {
        let mut status = 0;
        let mut usage = std::mem::MaybeUninit::<libc::rusage>::zeroed();
        // SAFETY: the process is our child and was not waited for yet. Both pointers are valid for writes.
        let waited = unsafe { libc::wait4(self.child.id() as i32, &raw mut status, 0, usage.as_mut_ptr()) };
        if waited < 0 {
            return Err(std::io::Error::last_os_error()).doing(format_args!("wait for {}", self.name));
        }
        self.ended = true;
        // SAFETY: the value was zeroed, which is valid for this type, and wait4 has filled it.
        let usage = unsafe { usage.assume_init() };
        let time = |time: libc::timeval| Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1000);
        Ok(Usage {
            cpu: time(usage.ru_utime) + time(usage.ru_stime),
            resident_peak: usage.ru_maxrss as u64 * 1024,
            success: libc::WIFEXITED(status) && libc::WEXITSTATUS(status) == 0,
        })
    }
}

impl Drop for Role {
    fn drop(&mut self) {
        if !self.ended {
            // This also works for a stopped process.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

fn read_lines(stdout: ChildStdout) -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(stdout).lines().map_while(std::io::Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    lines
}
