//! Starts, stops and restarts the process of a broker, for all benchmarks in Rust.

use std::{
    fs::File,
    io::{self, PipeReader, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use crate::failure::{Doing, Result};

/// How long a broker may take to end after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// A process that appends its output to a log. Dropping it kills the process.
pub struct Launched {
    command: Command,
    log: PathBuf,
    child: Child,
    clock: StartClock,
}

impl Launched {
    /// Starts the process, without waiting until it responds.
    pub fn start(mut command: Command, log: PathBuf) -> Result<Self> {
        let clock = StartClock::attach(&mut command).doing("create a pipe")?;
        let child = spawn(die_with_parent(&mut command), &log)
            .doing(format_args!("run {}", command.get_program().display()))?;
        let mut launched = Self { command, log, child, clock };
        launched.clock.read()?;
        Ok(launched)
    }

    /// Starts the same command after the process has ended.
    pub fn start_again(&mut self) -> Result<()> {
        self.child = spawn(&mut self.command, &self.log).doing("restart the broker")?;
        self.clock.read()
    }

    /// When the process began to load its program.
    pub fn started(&self) -> Instant {
        self.clock.started
    }

    /// Sets or removes an environment variable for the next start.
    pub fn set_variable(&mut self, name: &str, value: Option<&str>) {
        match value {
            Some(value) => self.command.env(name, value),
            None => self.command.env_remove(name),
        };
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// `None` while the process runs.
    pub fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        self.child.try_wait().doing("wait for the broker")
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub fn kill(&mut self) -> Result<()> {
        self.child.kill().doing("kill the broker")?;
        self.child.wait().doing("wait for the killed broker")?;
        Ok(())
    }

    /// Sends SIGTERM, and waits until the process has ended.
    pub fn terminate(&mut self) -> Result<ExitStatus> {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).doing("stop the broker")?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(status) = self.exit_status()? {
                return Ok(status);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Err(format!("the broker still runs {STOP_TIMEOUT:?} after SIGTERM").into())
    }
}

impl Drop for Launched {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

/// Lets a new process report the time just before its exec. Entering a cgroup comes earlier, and can take as
/// long as Ottla's whole start.
struct StartClock {
    origin: Instant,
    /// Each start writes its nanoseconds since `origin`.
    reports: PipeReader,
    started: Instant,
}

impl StartClock {
    fn attach(command: &mut Command) -> io::Result<StartClock> {
        let (reports, mut writer) = io::pipe()?;
        let origin = Instant::now();
        let report = move || writer.write_all(&(origin.elapsed().as_nanos() as u64).to_ne_bytes());
        // SAFETY: between fork and exec, the closure only reads the clock and writes to a pipe. It neither
        // allocates nor locks.
        unsafe { command.pre_exec(report) };
        Ok(StartClock { origin, reports, started: origin })
    }

    fn read(&mut self) -> Result<()> {
        let mut nanoseconds = [0; 8];
        self.reports.read_exact(&mut nanoseconds).doing("read the time of the start")?;
        self.started = self.origin + Duration::from_nanos(u64::from_ne_bytes(nanoseconds));
        Ok(())
    }
}

/// The command that runs Ottla with its data in `dir`/data.
pub fn ottla_command(binary: &Path, dir: &Path, address: &str) -> Command {
    let mut command = Command::new(binary);
    command.args(["serve", "--listen", address, "--data"]).arg(dir.join("data"));
    command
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

/// Makes the process enter cgroups before each start. `member_lists` are their files `cgroup.procs`.
pub fn enter_cgroups(command: &mut Command, member_lists: Vec<File>) {
    let enter = move || member_lists.iter().try_for_each(|mut list| list.write_all(b"0"));
    // SAFETY: between fork and exec, the closure only writes to open files. It neither allocates nor locks.
    unsafe { command.pre_exec(enter) };
}

/// Runs a tool, and fails unless it succeeds. Its output goes to the standard error.
pub fn run_to_end(command: &mut Command) -> Result<()> {
    let status = command.stdin(Stdio::null()).stdout(io::stderr()).status();
    let status = status.doing(format_args!("run {}", command.get_program().display()))?;
    if status.success() { Ok(()) } else { Err(format!("{command:?} failed ({status}); see above").into()) }
}

/// A loopback address whose port was free a moment ago.
pub fn free_port() -> Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).doing("find a free port")?;
    listener.local_addr().doing("find a free port")
}

fn spawn(command: &mut Command, log: &Path) -> io::Result<Child> {
    let log = File::options().create(true).append(true).open(log)?;
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()
}
