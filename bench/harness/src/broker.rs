//! The process of a broker: starting, watching, killing and cleaning up.
//!
//! Invariants: at most one broker runs at a time. Dropping a [`Broker`] kills its process by its id and
//! deletes its data. The kernel also kills the process if the benchmark itself is killed.

use std::{
    fs::{self, File},
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use crate::{
    disk,
    failure::{Doing, Result},
    kafka::Kafka,
    ottla::Ottla,
    process::{self, Memory, Sampler},
};

/// The file in a broker's directory that contains its key and certificate.
pub const KEYSTORE: &str = "keystore.pem";
/// How long a broker may take to end after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The broker to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Apache Kafka.
    Kafka,
    /// Ottla.
    Ottla,
}

impl Kind {
    /// The name used in reports.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Kafka => "kafka",
            Kind::Ottla => "ottla",
        }
    }
}

/// How to start each broker.
pub struct Installed {
    /// Apache Kafka, if it is measured.
    pub kafka: Option<Kafka>,
    /// Ottla, if it is measured.
    pub ottla: Option<Ottla>,
}

/// A second listener of a broker, with TLS.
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
    command: Command,
}

/// A running broker. Its directory is kept when the process ends.
pub struct Broker {
    kind: Kind,
    dir: PathBuf,
    addr: SocketAddr,
    tls: Option<TlsListener>,
    command: Command,
    child: Child,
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
            Kind::Ottla => {
                let ottla = installed.ottla.as_ref().expect("installed");
                Prepared::with(kind, parent, keystore, |dir, addr, tls| Ok(ottla.prepare(dir, addr, tls)))
            }
        }
    }

    /// The same for a given Apache Kafka.
    pub fn kafka(kafka: &Kafka, parent: &Path, keystore: Option<String>) -> Result<Prepared> {
        Prepared::with(Kind::Kafka, parent, keystore, |dir, addr, tls| {
            kafka.prepare(dir, addr, tls, free_port()?)
        })
    }

    fn with(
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
        Ok(Prepared { kind, dir, addr, tls, command })
    }

    /// Adds arguments to the broker's command line.
    pub fn with_args(mut self, args: &[&str]) -> Prepared {
        self.command.args(args);
        self
    }

    /// Starts the process, without waiting until the broker responds.
    pub fn start(mut self) -> Result<Broker> {
        let started = Instant::now();
        let child = spawn(&mut self.command, &self.dir).doing(format_args!("start {}", self.kind.name()))?;
        let sampler = Sampler::start(child.id());
        let Prepared { kind, dir, addr, tls, command } = self;
        Ok(Broker { kind, dir, addr, tls, command, child, sampler, started })
    }
}

impl Broker {
    /// Which broker this is.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The address on which it listens without TLS.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Its listener with TLS, if it has one.
    pub fn tls(&self) -> Option<&TlsListener> {
        self.tls.as_ref()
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
        self.child.id()
    }

    /// When the process was started.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// The CPU time of the process so far.
    pub fn cpu(&self) -> Result<Duration> {
        process::cpu(self.pid()).doing(format_args!("read the CPU time of {}", self.kind.name()))
    }

    /// The current memory, and the peak of the anonymous memory, in bytes.
    pub fn memory(&self) -> Result<(Memory, u64)> {
        let memory =
            process::memory(self.pid()).doing(format_args!("read the memory of {}", self.kind.name()))?;
        Ok((memory, self.sampler.anonymous_peak().max(memory.anonymous)))
    }

    /// Fails if the process has ended by itself. The error contains the end of the broker's log.
    pub fn check_alive(&mut self) -> Result<()> {
        match self.child.try_wait().doing("wait for the broker")? {
            None => Ok(()),
            Some(status) => Err(format!(
                "{} ended by itself ({status}); its log ends:\n{}",
                self.kind.name(),
                self.log_end()
            )
            .into()),
        }
    }

    /// Kills the process with SIGKILL, and keeps its data.
    pub fn kill(&mut self) -> Result<()> {
        self.child.kill().doing("kill the broker")?;
        self.child.wait().doing("wait for the killed broker")?;
        Ok(())
    }

    /// Sends SIGTERM, waits until the process has ended, and keeps its data.
    pub fn terminate(&mut self) -> Result<()> {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).doing("stop the broker")?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.child.try_wait().doing("wait for the broker")?.is_none() {
            if Instant::now() >= deadline {
                let (name, log) = (self.kind.name(), self.log_end());
                let seconds = STOP_TIMEOUT.as_secs();
                return Err(
                    format!("{name} still runs {seconds} s after SIGTERM; its log ends:\n{log}").into()
                );
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    /// Starts the process again with the same data and port, after [`Broker::kill`] or [`Broker::terminate`].
    pub fn restart(&mut self) -> Result<()> {
        self.started = Instant::now();
        self.child =
            spawn(&mut self.command, &self.dir).doing(format_args!("restart {}", self.kind.name()))?;
        self.sampler = Sampler::start(self.child.id());
        Ok(())
    }

    /// The last lines of the broker's log.
    pub fn log_end(&self) -> String {
        let text = fs::read(self.dir.join("log")).unwrap_or_default();
        let text = String::from_utf8_lossy(&text[text.len().saturating_sub(4000)..]).into_owned();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn(command: &mut Command, dir: &Path) -> io::Result<Child> {
    let log = File::options().create(true).append(true).open(dir.join("log"))?;
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    die_with_parent(command).spawn()
}

/// Makes the kernel kill the process when the thread that started it ends. That is the main thread of the
/// benchmark.
pub fn die_with_parent(command: &mut Command) -> &mut Command {
    let request =
        || Ok(rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?);
    // SAFETY: between fork and exec, the closure only makes one prctl system call. It neither allocates nor
    // locks.
    unsafe { command.pre_exec(request) }
}

/// A loopback address whose port was free a moment ago.
fn free_port() -> Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).doing("find a free port")?;
    listener.local_addr().doing("find a free port")
}
