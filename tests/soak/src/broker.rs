//! A broker as a child process. It keeps its addresses and its data across restarts.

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

use crate::{Options, storage::Storage, workload::RETENTION_BYTES};

/// The broker's `--memory`, in bytes.
pub const BUDGET: u64 = 64 << 20;
/// The broker's limit of open files.
pub const DESCRIPTORS_MAX: u64 = 512;

const SETTINGS: [&str; 9] = [
    "log.segment.bytes=1048576",
    "log.retention.check.interval.ms=1000",
    "log.cleaner.backoff.ms=1000",
    // Records come from the future while the broker's clock is behind.
    "log.message.timestamp.after.max.ms=604800000",
    // A member that could not leave must not stop its group for long.
    "group.consumer.min.session.timeout.ms=15000",
    "group.consumer.session.timeout.ms=15000",
    "auto.create.topics.enable=false",
    "mqtt.topic=qos1",
    // A session must outlast the longest jump of the clock.
    "mqtt.max.session.expiry.ms=31536000000",
];
const CONFIGURATION: &str = "[[mqtt.route]]\nfilter = 'qos2/#'\ntopic = 'qos2'\n";

/// The place of libfaketime in Debian.
pub fn debian_faketime() -> String {
    format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", env::consts::ARCH)
}

/// The addresses of a broker.
#[derive(Clone, Copy)]
pub struct Addresses {
    pub kafka: SocketAddr,
    pub http: SocketAddr,
    pub mqtt: SocketAddr,
}

/// A broker that is running or stopped.
pub struct Broker<'a> {
    /// Counts from 1.
    pub id: u8,
    pub addresses: Addresses,
    pub storage: &'a Storage,
    options: &'a Options,
    /// The files that must stay writable while the disk is full.
    files: TempDir,
    child: RefCell<Option<Process>>,
}

impl<'a> Broker<'a> {
    /// Prepares the brokers of a run without starting them.
    pub fn all(options: &'a Options, storage: &'a Storage) -> Result<Vec<Self>> {
        // The system does not assign these ports by itself, so they stay free during a restart.
        let mut free = (fastrand::u16(20_000..28_000)..29_000)
            .map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
            .filter(|address| TcpListener::bind(address).is_ok());
        let mut next = || free.next().context("no ports are free");
        let prepare = |id| {
            let addresses = Addresses { kafka: next()?, http: next()?, mqtt: next()? };
            let files = TempDir::with_prefix("ottla-soak-")?;
            let broker = Self { id, addresses, storage, options, files, child: RefCell::default() };
            broker.shift_clock(0)?;
            fs::write(broker.file("ottla.toml"), CONFIGURATION)?;
            Ok(broker)
        };
        (1..=if options.cluster { 3 } else { 1 }).map(prepare).collect()
    }

    /// Starts the process, and waits until it listens.
    pub async fn start(&self) -> Result<()> {
        let mut command = Command::new("prlimit");
        // The broker must not see the credentials and proxies of the machine.
        command.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path)));
        command.arg(format!("--nofile={DESCRIPTORS_MAX}")).args(["setpriv", "--pdeathsig", "KILL", "env"]);
        if !self.options.cluster && Path::new(&self.options.faketime).exists() {
            command.arg(format!("LD_PRELOAD={}", self.options.faketime));
            command.args(["FAKETIME_CACHE_DURATION=1", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"]);
            command.env("FAKETIME_TIMESTAMP_FILE", self.file("clock"));
        }
        command.arg(&self.options.ottla).args(["serve", "--config"]).arg(self.file("ottla.toml"));
        match self.storage {
            Storage::Disk(disk) => command.args(["--set=wal.max=32MiB", "--data"]).arg(disk.data()),
            Storage::Servers(servers) => servers.add_to(&mut command).args([
                "--set=cluster.deletion.delay.ms=10000",
                "--node-id",
                &self.id.to_string(),
            ]),
        };
        let Addresses { kafka, http, mqtt } = self.addresses;
        command.args([
            format!("--listen={kafka}"),
            format!("--set=http.listen={http}"),
            format!("--mqtt={mqtt}"),
        ]);
        command.args([format!("--memory={BUDGET}"), format!("--set=log.retention.bytes={RETENTION_BYTES}")]);
        command.args(SETTINGS.map(|setting| format!("--set={setting}")));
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
            Some(status) => bail!("broker {} ended by itself: {status}", self.id),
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

    /// The lines that the broker has logged.
    pub fn log_lines(&self) -> impl Iterator<Item = String> {
        // A broker that was never started has no log.
        File::open(self.log()).into_iter().flat_map(|file| BufReader::new(file).lines().map_while(Result::ok))
    }

    fn log(&self) -> PathBuf {
        match &self.options.log {
            Some(path) if self.options.cluster => path.with_added_extension(self.id.to_string()),
            Some(path) => path.clone(),
            None => self.file("log"),
        }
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
