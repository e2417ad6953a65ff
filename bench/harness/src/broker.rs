//! The process of a broker: starting, watching, killing and cleaning up.
//!
//! Invariants: dropping a [`Broker`] kills the process that it has started. The kernel also kills the process
//! if the benchmark itself is killed. A borrowed [`Broker`] never sends a signal.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use crate::{
    disk,
    failure::{Doing, Result},
    kafka::Kafka,
    launcher::{Launched, enter_cgroups, free_port},
    ottla::Ottla,
    process::{self, Memory, Sampler},
    threads::Threads,
};

/// The file in a broker's directory that contains its key and certificate.
pub const KEYSTORE: &str = "keystore.pem";

/// The broker to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Apache Kafka.
    Kafka,
    /// Apache Kafka with `log.flush.interval.messages=1`, which syncs a batch before it acknowledges it.
    KafkaFlush,
    /// Ottla.
    Ottla,
    /// Ottla with `durability=os`, which acknowledges from the page cache as Apache Kafka does.
    OttlaOs,
    /// NATS JetStream.
    Nats,
    /// NATS JetStream with `sync_interval: always`, which syncs a message before it acknowledges it.
    NatsSync,
    /// Another binary of Ottla, to compare with.
    Baseline,
    /// A server that only makes requests durable.
    Floor,
    /// A broker that the user has started, and its name.
    Running(&'static str),
}

impl Kind {
    /// The name used in reports.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Kafka => "kafka",
            Kind::KafkaFlush => "kafka-flush",
            Kind::Ottla => "ottla",
            Kind::OttlaOs => "ottla-os",
            Kind::Nats => "nats",
            Kind::NatsSync => "nats-sync",
            Kind::Baseline => "baseline",
            Kind::Floor => "floor",
            Kind::Running(name) => name,
        }
    }

    /// Whether this is an Ottla that the benchmark starts.
    pub fn is_ottla(self) -> bool {
        matches!(self, Kind::Ottla | Kind::OttlaOs | Kind::Baseline)
    }

    /// Whether this is NATS JetStream, which has another protocol.
    pub fn is_nats(self) -> bool {
        matches!(self, Kind::Nats | Kind::NatsSync)
    }

    /// Whether this is an Apache Kafka that the benchmark starts.
    pub fn is_kafka(self) -> bool {
        matches!(self, Kind::Kafka | Kind::KafkaFlush)
    }
}

/// How to start each broker.
pub struct Installed {
    /// Apache Kafka, if it is measured.
    pub kafka: Option<Kafka>,
    /// Ottla, if it is measured.
    pub ottla: Option<Ottla>,
    /// The other binary of Ottla, if there is one.
    pub baseline: Option<Ottla>,
}

/// A second listener of a broker, with TLS.
#[derive(Clone)]
pub struct TlsListener {
    /// The address.
    pub addr: SocketAddr,
    /// The key and the certificate in PEM. The broker reads them from [`KEYSTORE`].
    pub keystore: String,
}

/// A broker that is prepared but not started, with its directory for data, settings and log.
pub struct Prepared {
    kind: Kind,
    dir: PathBuf,
    addr: SocketAddr,
    tls: Option<TlsListener>,
    http: Option<SocketAddr>,
    command: Command,
}

/// A running broker. Its directory is kept when the process ends.
pub struct Broker {
    kind: Kind,
    dir: PathBuf,
    addr: SocketAddr,
    tls: Option<TlsListener>,
    http: Option<SocketAddr>,
    uses_tls: bool,
    /// `None` if the process is borrowed.
    owned: Option<Launched>,
    pid: u32,
    /// The start of the names of topics, groups and transactions. Empty unless the process is borrowed.
    prefix: String,
    sampler: Sampler,
    started: Instant,
}

impl Prepared {
    /// Creates an empty directory in `parent`, with everything that the broker needs before its first start.
    pub fn new(installed: &Installed, kind: Kind, parent: &Path) -> Result<Prepared> {
        Prepared::with_keystore(installed, kind, parent, None)
    }

    /// The same. With a key and a certificate in PEM, the broker also gets a [`TlsListener`].
    pub fn with_keystore(
        installed: &Installed,
        kind: Kind,
        parent: &Path,
        keystore: Option<String>,
    ) -> Result<Prepared> {
        match kind {
            Kind::Kafka => Prepared::kafka(installed.kafka.as_ref().expect("installed"), parent, keystore),
            Kind::KafkaFlush => {
                let kafka = installed.kafka.as_ref().expect("installed");
                let prepared = Prepared::with(kind, parent, keystore, |dir, addr, tls| {
                    kafka.prepare(dir, addr, tls, free_port()?)
                })?;
                Ok(prepared.with_args(&["--override", "log.flush.interval.messages=1"]))
            }
            Kind::Floor | Kind::Nats | Kind::NatsSync | Kind::Running(_) => {
                Err(format!("{} is not installed", kind.name()).into())
            }
            Kind::Ottla | Kind::OttlaOs | Kind::Baseline => {
                let ottla = if kind == Kind::Baseline { &installed.baseline } else { &installed.ottla };
                let ottla = ottla.as_ref().expect("installed");
                let prepared = Prepared::with(kind, parent, keystore, |dir, addr, tls| {
                    let mut command = ottla.prepare(dir, addr, tls);
                    if kind == Kind::OttlaOs {
                        command.args(["--set", "durability=os"]);
                    }
                    Ok(command)
                })?;
                // The default port may belong to another broker.
                let http = free_port()?;
                Ok(Prepared { http: Some(http), ..prepared }
                    .with_args(&["--set", &format!("http.listen={http}")]))
            }
        }
    }

    /// The same for a given Apache Kafka.
    pub fn kafka(kafka: &Kafka, parent: &Path, keystore: Option<String>) -> Result<Prepared> {
        Prepared::with(Kind::Kafka, parent, keystore, |dir, addr, tls| {
            kafka.prepare(dir, addr, tls, free_port()?)
        })
    }

    /// The same for any program. `command` gets the directory, the address, and the address for TLS.
    pub fn with(
        kind: Kind,
        parent: &Path,
        keystore: Option<String>,
        command: impl FnOnce(&Path, SocketAddr, Option<SocketAddr>) -> Result<Command>,
    ) -> Result<Prepared> {
        let dir = parent.join(kind.name());
        disk::delete(&dir).doing(format_args!("delete {}", dir.display()))?;
        fs::create_dir_all(&dir).doing(format_args!("create {}", dir.display()))?;
        let addr = free_port()?;
        let tls = match keystore {
            Some(keystore) => {
                fs::write(dir.join(KEYSTORE), &keystore).doing("write the broker's key")?;
                Some(TlsListener { addr: free_port()?, keystore })
            }
            None => None,
        };
        let command = command(&dir, addr, tls.as_ref().map(|tls| tls.addr))?;
        Ok(Prepared { kind, dir, addr, tls, http: None, command })
    }

    /// Adds arguments to the broker's command line.
    pub fn with_args(mut self, args: &[&str]) -> Prepared {
        self.command.args(args);
        self
    }

    /// Makes the process enter cgroups before each start. `member_lists` are their files `cgroup.procs`.
    pub fn in_cgroups(mut self, member_lists: Vec<File>) -> Prepared {
        enter_cgroups(&mut self.command, member_lists);
        self
    }

    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Starts the process, without waiting until the broker responds.
    pub fn start(self) -> Result<Broker> {
        let Prepared { kind, dir, addr, tls, http, command } = self;
        let process = Launched::start(command, dir.join("log"))?;
        let pid = process.pid();
        let started = process.started();
        let uses_tls = tls.is_some();
        let owned = Some(process);
        let prefix = String::new();
        let sampler = Sampler::start(pid);
        Ok(Broker { kind, dir, addr, tls, http, uses_tls, owned, pid, prefix, sampler, started })
    }
}

impl Broker {
    /// Borrows a process that already runs. `dir` is for files of the benchmark. See [`Broker::scoped`] for
    /// `prefix`.
    pub fn borrow(kind: Kind, addr: SocketAddr, pid: u32, dir: &Path, prefix: String) -> Broker {
        let dir = dir.to_owned();
        let sampler = Sampler::start(pid);
        let started = Instant::now();
        Broker {
            kind,
            dir,
            addr,
            tls: None,
            http: None,
            uses_tls: false,
            owned: None,
            pid,
            prefix,
            sampler,
            started,
        }
    }

    /// Borrows the process of this broker. The result does not use TLS until [`Broker::use_tls`].
    pub fn lend(&self, prefix: String) -> Broker {
        let mut borrowed = Broker::borrow(self.kind, self.addr, self.pid, &self.dir, prefix);
        borrowed.tls = self.tls.clone();
        borrowed
    }

    /// Whether the process outlives this value.
    pub fn is_borrowed(&self) -> bool {
        self.owned.is_none()
    }

    /// The name for a topic, group or transaction. It differs from those of other users of the process.
    pub fn scoped(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Chooses whether [`Broker::tls`] returns the listener.
    pub fn use_tls(&mut self, uses_tls: bool) {
        self.uses_tls = uses_tls;
    }

    /// Which broker this is.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The address on which it listens without TLS.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Its listener with TLS, if it has one and the load is to use it.
    pub fn tls(&self) -> Option<&TlsListener> {
        self.tls.as_ref().filter(|_| self.uses_tls)
    }

    /// The address of its metrics, if it is an Ottla that the benchmark has started.
    pub fn http(&self) -> Option<SocketAddr> {
        self.http
    }

    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The broker's directory, which contains the data, the settings and the log.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// When the process was started.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// The CPU time of the process so far.
    pub fn cpu(&self) -> Result<Duration> {
        process::cpu(self.pid()).doing(format_args!("read the CPU time of {}", self.kind.name()))
    }

    /// The CPU time of each thread so far.
    pub fn threads(&self) -> Result<Threads> {
        Threads::of(self.pid).doing(format_args!("read the threads of {}", self.kind.name()))
    }

    /// The current memory, and the peak of the anonymous memory, in bytes.
    pub fn memory(&self) -> Result<(Memory, u64)> {
        let memory =
            process::memory(self.pid()).doing(format_args!("read the memory of {}", self.kind.name()))?;
        Ok((memory, self.sampler.anonymous_peak().max(memory.anonymous)))
    }

    /// Fails if the process has ended by itself. The error contains the end of the broker's log.
    pub fn check_alive(&mut self) -> Result<()> {
        let status = match &mut self.owned {
            Some(owned) => owned.exit_status()?.map(|it| it.to_string()),
            None => process::memory(self.pid).err().map(|error| error.to_string()),
        };
        let Some(status) = status else { return Ok(()) };
        Err(format!("{} ended by itself ({status}); its log ends:\n{}", self.kind.name(), self.log_end())
            .into())
    }

    /// Kills the process with SIGKILL, and keeps its data.
    pub fn kill(&mut self) -> Result<()> {
        self.owned()?.kill()
    }

    /// Sends SIGTERM, waits until the process has ended, and keeps its data.
    pub fn terminate(&mut self) -> Result<()> {
        let ended = self.owned()?.terminate();
        ended.map_err(|error| format!("{}: {error}; its log ends:\n{}", self.kind.name(), self.log_end()))?;
        Ok(())
    }

    /// Sets or removes an environment variable for [`Broker::restart`].
    pub fn set_variable(&mut self, name: &str, value: Option<&str>) -> Result<()> {
        self.owned().map(|process| process.set_variable(name, value))
    }

    /// Starts the process again with the same data and port, after [`Broker::kill`] or [`Broker::terminate`].
    pub fn restart(&mut self) -> Result<()> {
        self.owned()?.start_again()?;
        self.started = self.owned()?.started();
        self.pid = self.owned()?.pid();
        self.sampler = Sampler::start(self.pid);
        Ok(())
    }

    /// The last lines of the broker's log.
    pub fn log_end(&self) -> String {
        let Ok(text) = fs::read(self.dir.join("log")) else {
            return "(the benchmark does not have this log)".to_owned();
        };
        let text = String::from_utf8_lossy(&text[text.len().saturating_sub(4000)..]).into_owned();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }

    fn owned(&mut self) -> Result<&mut Launched> {
        let name = self.kind.name();
        Ok(self
            .owned
            .as_mut()
            .ok_or_else(|| format!("this row has not started {name}, and may not stop it"))?)
    }
}
