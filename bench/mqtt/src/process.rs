//! A broker's process and its directory. Dropping them kills the process and deletes the directory.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use ottla_bench_harness::launcher::Launched;

use crate::{PATIENCE, Result, system};

/// How a process ends.
#[derive(Clone, Copy)]
pub enum Stop {
    /// By SIGTERM. It must end with code 0.
    InOrder,
    Kill,
}

pub struct Process {
    pub launched: Launched,
    pub directory: Directory,
}

impl Process {
    pub fn start(command: Command, directory: Directory) -> Result<Self> {
        Ok(Self { launched: Launched::start(command, directory.0.join("output"))?, directory })
    }

    pub fn stop(&mut self, stop: Stop) -> Result<()> {
        match stop {
            Stop::InOrder => match self.launched.terminate()? {
                status if status.success() => Ok(()),
                status => Err(format!("the broker ended with {status}").into()),
            },
            Stop::Kill => Ok(self.launched.kill()?),
        }
    }

    /// Discards the earlier output. Call `stop` first.
    pub fn start_again(&mut self) -> Result<()> {
        fs::remove_file(self.directory.0.join("output"))?;
        Ok(self.launched.start_again()?)
    }

    pub fn output(&self) -> String {
        fs::read_to_string(self.directory.0.join("output")).unwrap_or_default()
    }

    pub fn wait_for<T>(&mut self, what: &str, probe: impl Fn(&Self) -> Result<Option<T>>) -> Result<T> {
        let start = Instant::now();
        while start.elapsed() < PATIENCE {
            system::check_interrupt()?;
            if let Some(status) = self.launched.exit_status()? {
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
                let mut files = fs::read_dir(format!("/proc/{}/fd", self.launched.pid()))?.flatten();
                return Ok(files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == socket)));
            }
        }
        Ok(false)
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
