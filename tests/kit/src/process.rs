//! A child process that cannot outlive its test, and the addresses that a broker prints.

use std::{
    io::{self, BufRead, BufReader, ErrorKind, Read, Write},
    net::SocketAddr,
    process::{Child, ChildStdout, Command, ExitStatus},
};

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

use crate::eventually;

/// A child process. Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    /// Stays open, so that the process can always write.
    stdout: Option<BufReader<ChildStdout>>,
}

impl Process {
    /// Starts a command. It must pipe the streams that the caller reads or writes.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let name = command.get_program().display().to_string();
        let mut child =
            command.spawn().map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))?;
        Ok(Self { name, stdout: child.stdout.take().map(BufReader::new), child })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Reads the output up to and including the first line that `is_last` accepts. If the output ends earlier,
    /// the error contains it.
    pub fn read_until(&mut self, is_last: &dyn Fn(&str) -> bool) -> io::Result<String> {
        let mut output = String::new();
        loop {
            let start = output.len();
            if self.stdout().read_line(&mut output)? == 0 {
                let status = self.wait()?;
                let message = format!("{} has ended with {status}\n{output}", self.name);
                return Err(io::Error::new(ErrorKind::UnexpectedEof, message));
            }
            if is_last(output[start..].trim()) {
                return Ok(output);
            }
        }
    }

    /// Reads the rest of the output.
    pub fn read_to_end(&mut self) -> io::Result<String> {
        let mut output = String::new();
        self.stdout().read_to_string(&mut output).map(|_| output)
    }

    pub fn write_line(&mut self, line: &str) -> io::Result<()> {
        writeln!(self.child.stdin.as_mut().expect("the input is piped"), "{line}")
    }

    /// Sends a signal. Do not call it after [`status`](Self::status) or [`wait`](Self::wait) has reported the end,
    /// because another process may have the id by then.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// The exit status, if the process has ended.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child has a status")
    }

    /// Waits until the process has ended. Fails if it hangs.
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        if !eventually(|| self.status().is_some()) {
            return Err(io::Error::new(ErrorKind::TimedOut, format!("{} does not end", self.name)));
        }
        self.child.wait()
    }

    /// Sends a signal unless the process has ended already, and [waits](Self::wait).
    pub fn end(mut self, signal: Signal) -> io::Result<ExitStatus> {
        if self.status().is_none() {
            self.signal(signal)?;
        }
        self.wait()
    }

    fn stdout(&mut self) -> &mut BufReader<ChildStdout> {
        self.stdout.as_mut().expect("the output is piped")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The addresses of the lines `listening on ADDRESS` in the output of `ottla serve`.
pub fn listening_addresses(output: &str) -> Vec<SocketAddr> {
    let address =
        |line: &str| line.trim().strip_prefix("listening on ")?.split_whitespace().next()?.parse().ok();
    output.lines().filter_map(address).collect()
}
