//! A broker's process and its directory. Dropping them kills the process and deletes the directory.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::{PATIENCE, Result, system};

/// How a process ends.
#[derive(Clone, Copy)]
pub enum Stop {
    /// By SIGTERM. It must end with code 0.
    InOrder,
    Kill,
}

pub struct Process {
    command: Command,
    pub child: Child,
    pub directory: Directory,
}

impl Process {
    pub fn start(mut command: Command, directory: Directory) -> Result<Self> {
        let child = spawn(&mut command, &directory)?;
        Ok(Self { command, child, directory })
    }

    pub fn stop(&mut self, stop: Stop) -> Result<()> {
        match stop {
            Stop::InOrder => system::terminate(self.child.id())?,
            Stop::Kill => self.child.kill()?,
        }
        let start = Instant::now();
        while start.elapsed() < PATIENCE {
            match (self.child.try_wait()?, stop) {
                (None, _) => std::thread::sleep(Duration::from_millis(10)),
                (Some(status), Stop::InOrder) if !status.success() => {
                    return Err(format!("the broker ended with {status}").into());
                }
                (Some(_), _) => return Ok(()),
            }
        }
        Err(format!("the broker did not stop within {PATIENCE:?}").into())
    }

    /// Call `stop` first.
    pub fn start_again(&mut self) -> Result<()> {
        self.child = spawn(&mut self.command, &self.directory)?;
        Ok(())
    }

    pub fn output(&self) -> String {
        fs::read_to_string(self.directory.0.join("output")).unwrap_or_default()
    }

    pub fn wait_for<T>(&mut self, what: &str, probe: impl Fn(&Self) -> Result<Option<T>>) -> Result<T> {
        let start = Instant::now();
        while start.elapsed() < PATIENCE {
            system::check_interrupt()?;
            if let Some(status) = self.child.try_wait()? {
                return Err(format!("the broker ended with {status}\n{}", self.output()).into());
            }
            if let Some(value) = probe(self)? {
                return Ok(value);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Err(format!("waited {PATIENCE:?} for {what}").into())
    }

    /// Whether this process listens on the port. A trial connection could reach another program that took the port first.
    pub fn listens(&self, port: u16) -> Result<bool> {
        const LISTEN: &str = "0A";
        // The table has the listeners first.
        for line in BufReader::new(File::open("/proc/net/tcp")?).lines().skip(1) {
            let line = line?;
            let fields: Vec<_> = line.split_whitespace().collect();
            let [_, local, _, LISTEN, _, _, _, _, _, inode, ..] = fields[..] else { break };
            if local.ends_with(&format!(":{port:04X}")) {
                let socket = PathBuf::from(format!("socket:[{inode}]"));
                let mut files = fs::read_dir(format!("/proc/{}/fd", self.child.id()))?.flatten();
                return Ok(files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == socket)));
            }
        }
        Ok(false)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub struct Directory(pub PathBuf);

impl Directory {
    pub fn create(parent: &Path) -> Result<Self> {
        let path = std::path::absolute(parent)?.join(format!("ottla-mqtt-bench-{}", std::process::id()));
        fs::create_dir(&path).map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Replaces the file with the output of an earlier start.
fn spawn(command: &mut Command, directory: &Directory) -> Result<Child> {
    let output = File::create(directory.0.join("output"))?;
    let child = command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).spawn();
    Ok(child.map_err(|error| format!("cannot run {}: {error}", command.get_program().display()))?)
}
