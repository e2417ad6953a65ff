//! The brokers of a run, each behind a proxy, and the faults that affect them.
//!
//! The proxies limit how much data a broker accepts. So the load, which is twice this limit, is the same on
//! every machine. Clients do not notice the proxies. If a broker is killed, its proxy refuses connections as
//! well. If a broker is stopped, the operating system still accepts data for the proxy, as it would for the
//! broker.

use std::{
    env,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use ottla_testing_internal::{Process, Signal, listening_addresses};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::{
    error::{Doing, Result},
    load::VALUE_BYTES,
    options::{BrokerKind, Fault, Options},
    roles::DONE,
};

/// The node that is killed if only one of three is.
pub const KILLED_NODE: i32 = 1;

/// The brokers of a run.
pub struct Brokers {
    how: Fault,
    kind: BrokerKind,
    program: PathBuf,
    /// `None` while an Ottla broker is killed.
    process: Option<Process>,
    // Must be declared after `process`, so that the brokers end first.
    proxies: Process,
    addresses: Vec<SocketAddr>,
    data: TempDir,
}

impl Brokers {
    /// Starts the brokers and proxies.
    ///
    /// # Errors
    /// The system refuses something, or a broker does not start.
    pub fn start(options: &Options) -> Result<Self> {
        let this = env::current_exe().doing("this program")?;
        let bytes_per_second = u64::from(options.rate) * VALUE_BYTES as u64;
        let count = options.brokers.count();
        let (proxies, addresses) =
            start(&this, &["proxies".into(), count.to_string(), bytes_per_second.to_string()], count)?;
        let data = tempfile::tempdir().doing("a directory for data")?;
        let program = options.ottla.clone().unwrap_or(this);
        let mut brokers = Self {
            how: options.how,
            kind: options.brokers,
            program,
            process: None,
            proxies,
            addresses,
            data,
        };
        brokers.start_process()?;
        Ok(brokers)
    }

    /// The addresses for clients.
    pub fn addresses(&self) -> Vec<String> {
        self.addresses.iter().map(ToString::to_string).collect()
    }

    /// Makes the brokers unavailable, as chosen for this run.
    ///
    /// # Errors
    /// A process of the run has ended.
    pub fn die(&mut self) -> Result<()> {
        match (self.how, self.kind) {
            (Fault::Kill, BrokerKind::Ottla) => {
                self.process = None;
                self.all_proxies("refuse")
            }
            (Fault::Kill, BrokerKind::Cluster) => {
                self.all_nodes("kill")?;
                self.all_proxies("refuse")
            }
            (Fault::Stop, _) => Ok(self.process()?.signal(Signal::STOP)?),
            (Fault::Swallow, _) => self.all_proxies("swallow"),
            (Fault::KillOne, _) => {
                tell(self.process()?, &format!("kill {KILLED_NODE}"))?;
                tell(&mut self.proxies, &format!("refuse {}", KILLED_NODE - 1))
            }
        }
    }

    /// Makes the brokers available again. Returns since when clients can reach them.
    ///
    /// # Errors
    /// A process of the run has ended, or a broker does not restart.
    pub fn come_back(&mut self) -> Result<Instant> {
        match (self.how, self.kind) {
            (Fault::Kill, BrokerKind::Ottla) => {
                self.start_process()?;
                self.all_proxies("accept")?;
            }
            (Fault::Kill, BrokerKind::Cluster) => {
                self.all_nodes("revive")?;
                self.all_proxies("accept")?;
            }
            (Fault::Stop, _) => self.process()?.signal(Signal::CONT)?,
            (Fault::Swallow, _) => self.all_proxies("pass")?,
            (Fault::KillOne, _) => {
                tell(self.process()?, &format!("revive {KILLED_NODE}"))?;
                tell(&mut self.proxies, &format!("accept {}", KILLED_NODE - 1))?;
            }
        }
        Ok(Instant::now())
    }

    fn start_process(&mut self) -> Result<()> {
        let proxies = self.addresses();
        let (process, addresses) = match self.kind {
            BrokerKind::Ottla => {
                let data = self.data.path().display().to_string();
                let args = ["serve", "--data", &data, "--advertise", &proxies[0], "--listen", "127.0.0.1:0"];
                start(&self.program, &args.map(str::to_owned), 1)?
            }
            BrokerKind::Cluster => {
                let args: Vec<String> = ["cluster".to_owned()].into_iter().chain(proxies).collect();
                start(&self.program, &args, self.kind.count())?
            }
        };
        for (number, address) in addresses.iter().enumerate() {
            tell(&mut self.proxies, &format!("server {number} {address}"))?;
        }
        self.process = Some(process);
        Ok(())
    }

    fn process(&mut self) -> Result<&mut Process> {
        self.process.as_mut().ok_or_else(|| "the broker is not running".into())
    }

    fn all_proxies(&mut self, command: &str) -> Result<()> {
        (0..self.kind.count()).try_for_each(|number| tell(&mut self.proxies, &format!("{command} {number}")))
    }

    fn all_nodes(&mut self, command: &str) -> Result<()> {
        let count = self.kind.count();
        (1..=count).try_for_each(|node| tell(self.process()?, &format!("{command} {node}")))
    }
}

/// Starts a program, and waits until it has reported `count` addresses.
fn start(program: &Path, args: &[String], count: u32) -> Result<(Process, Vec<SocketAddr>)> {
    let mut process =
        Process::spawn(Command::new(program).args(args).stdin(Stdio::piped()).stdout(Stdio::piped()))?;
    let mut addresses = Vec::new();
    while addresses.len() < count as usize {
        addresses.extend(listening_addresses(&process.read_until(&|_| true)?));
    }
    Ok((process, addresses))
}

/// Sends a command to a process, and waits until it is executed.
fn tell(process: &mut Process, command: &str) -> Result<()> {
    process.write_line(command).doing(command)?;
    match process.read_until(&|_| true).doing(command)?.trim() {
        DONE => Ok(()),
        reply => Err(format!("{command}: {reply}").into()),
    }
}
