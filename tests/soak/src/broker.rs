//! The broker as a child process. It keeps its addresses and its data across restarts.

use std::{
    cell::RefCell,
    env,
    fs::{self, File},
    io::{BufRead, BufReader},
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail, ensure};
use ottla_testing_internal::{PATIENCE, Process, Signal, within};
use tempfile::TempDir;

use crate::{Options, disk::Disk};

/// The broker's `--memory`, in bytes.
pub const BUDGET: u64 = 64 << 20;
/// The broker's limit of open files.
pub const DESCRIPTORS_MAX: u64 = 512;

const SETTINGS: [&str; 8] = [
    "log.segment.bytes=1048576",
    "log.retention.check.interval.ms=1000",
    "log.cleaner.backoff.ms=1000",
    // Records come from the future while the broker's clock is behind.
    "log.message.timestamp.after.max.ms=604800000",
    // A member that could not leave must not stop its group for long.
    "group.consumer.min.session.timeout.ms=15000",
    "group.consumer.session.timeout.ms=15000",
    "auto.create.topics.enable=false",
    "wal.max=32MiB",
];

/// The place of libfaketime in Debian.
pub fn debian_faketime() -> String {
    format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", env::consts::ARCH)
}

/// A broker that is running or stopped.
pub struct Broker<'a> {
    /// The address for Kafka clients.
    pub address: SocketAddr,
    /// The address for HTTP, if the run uses it.
    pub http: Option<SocketAddr>,
    /// The file system of the data directory.
    pub disk: Disk,
    options: &'a Options,
    /// The files that must stay writable while the disk is full.
    files: TempDir,
    child: RefCell<Option<Process>>,
}

impl<'a> Broker<'a> {
    /// Prepares a broker without starting it.
    pub fn new(options: &'a Options) -> Result<Self> {
        ensure!(options.ottla.is_file(), "{} is not a file", options.ottla.display());
        // The system does not assign these ports by itself, so they stay free during a restart.
        let mut free = (fastrand::u16(20_000..28_000)..29_000)
            .map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
            .filter(|address| TcpListener::bind(address).is_ok());
        let (address, http) = free.next().zip(free.next()).context("no ports are free")?;
        let broker = Self {
            address,
            http: (!options.no_http).then_some(http),
            disk: Disk::mount()?,
            options,
            files: TempDir::with_prefix("ottla-soak-")?,
            child: RefCell::default(),
        };
        broker.shift_clock(0)?;
        Ok(broker)
    }

    /// Starts the process, and waits until it listens.
    pub async fn start(&self) -> Result<()> {
        let mut command = Command::new("prlimit");
        command.arg(format!("--nofile={DESCRIPTORS_MAX}")).args(["setpriv", "--pdeathsig", "KILL", "env"]);
        if Path::new(&self.options.faketime).exists() {
            command.arg(format!("LD_PRELOAD={}", self.options.faketime));
            command.args(["FAKETIME_CACHE_DURATION=1", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"]);
            command.env("FAKETIME_TIMESTAMP_FILE", self.file("clock"));
        }
        command.arg(&self.options.ottla).arg("serve").arg("--data").arg(self.disk.data());
        command.arg(format!("--listen={}", self.address)).arg(format!("--memory={BUDGET}"));
        command.args(SETTINGS.map(|setting| format!("--set={setting}")));
        command.args(self.http.map(|address| format!("--set=http.listen={address}")));
        command.stdin(Stdio::null()).stdout(File::create(self.file("output"))?);
        command.stderr(File::options().create(true).append(true).open(self.log())?);
        self.child.replace(Some(Process::spawn(&mut command)?));
        let listens =
            async || fs::read_to_string(self.file("output")).is_ok_and(|it| it.contains("listening on"));
        ensure!(within(PATIENCE, listens).await, "the broker did not start");
        Ok(())
    }

    /// Ends the process with SIGKILL.
    pub fn kill(&self) {
        self.child.take();
    }

    /// Ends the process with SIGTERM. Fails unless it exits with code 0.
    pub async fn stop(&self) -> Result<()> {
        let mut child = self.child.take().context("the broker is not running")?;
        child.signal(Signal::TERM)?;
        ensure!(
            within(PATIENCE, async || child.status().is_some()).await,
            "the broker did not stop after SIGTERM"
        );
        let status = child.wait()?;
        ensure!(status.success(), "the broker did not stop cleanly after SIGTERM: {status}");
        Ok(())
    }

    /// The id of the process, unless the test has stopped it. Fails if the process has ended by itself.
    pub fn pid(&self) -> Result<Option<u32>> {
        let Some(child) = &mut *self.child.borrow_mut() else { return Ok(None) };
        match child.status() {
            Some(status) => bail!("the broker ended by itself: {status}"),
            None => Ok(Some(child.id())),
        }
    }

    /// Sets the soft limit of open files of the running process.
    pub fn limit_descriptors(&self, limit: u64) -> Result<()> {
        let pid = self.pid()?.context("the broker is not running")?;
        let arguments = [format!("--pid={pid}"), format!("--nofile={limit}:")];
        ensure!(Command::new("prlimit").args(arguments).status()?.success(), "prlimit failed");
        Ok(())
    }

    /// Sets the difference between the broker's wall clock and the machine's.
    pub fn shift_clock(&self, seconds: i64) -> Result<()> {
        fs::write(self.file("clock.new"), format!("{seconds:+}\n"))?;
        Ok(fs::rename(self.file("clock.new"), self.file("clock"))?)
    }

    /// Runs `ottla storage check`. The broker must be stopped.
    pub fn check_storage(&self) -> Result<()> {
        let result =
            Command::new(&self.options.ottla).args(["storage", "check"]).arg(self.disk.data()).output()?;
        let output = [result.stdout, result.stderr].concat();
        ensure!(result.status.success(), "ottla storage check: {}", String::from_utf8_lossy(&output));
        Ok(())
    }

    /// The lines that the broker has logged.
    pub fn log_lines(&self) -> Result<impl Iterator<Item = String>> {
        Ok(BufReader::new(File::open(self.log())?).lines().map_while(Result::ok))
    }

    fn log(&self) -> PathBuf {
        self.options.log.clone().unwrap_or_else(|| self.file("log"))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }
}

impl Drop for Broker<'_> {
    fn drop(&mut self) {
        self.kill();
    }
}
