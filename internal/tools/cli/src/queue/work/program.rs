//! Runs a program for each job.
//!
//! Each run has its own process group. So Ctrl-C at a terminal reaches only the worker, and a time limit also ends the
//! program's children.

use std::{
    env,
    ffi::OsString,
    fs::File,
    io,
    os::unix::{fs::FileExt, process::CommandExt},
    path::PathBuf,
    process::{Child, Command, ExitStatus},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::{
    signal::unix::{self, SignalKind},
    time::{sleep, timeout},
};

use super::{
    error_output::ErrorOutput,
    executable,
    flags::Flags,
    job::{Fault, Job, Outcome},
};
use crate::failure::{Failure, Result};

const VARIABLE_PREFIX: &str = "OTTLA_JOB_";
/// How long the worker repeats a failed start, and how often. A deployment may be replacing the program.
const START_PATIENCE: Duration = Duration::from_secs(3);
const START_INTERVAL: Duration = Duration::from_millis(100);
/// The time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(5);
/// How often the worker looks for the processes of a job during that time.
const GRACE_INTERVAL: Duration = Duration::from_millis(50);

/// The process groups of the running jobs.
static GROUPS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

pub struct Program<'a> {
    path: PathBuf,
    /// The name and the arguments.
    words: &'a [OsString],
    time_limit: Duration,
    keeps_output: bool,
}

struct Process {
    child: Child,
    /// Signals the end of any child.
    ends: unix::Signal,
    output: Option<ErrorOutput>,
}

/// Kills all running jobs before the worker exits. Without the worker, they would run while others have their records.
pub fn kill_all() {
    let groups = groups();
    for group in groups.iter() {
        let _ = kill_process_group(*group, Signal::KILL);
    }
    // The lock stays, so that no further job starts.
    std::mem::forget(groups);
}

impl<'a> Program<'a> {
    /// The flags must name a program.
    pub fn find(flags: &'a Flags) -> Result<Self> {
        let words = &flags.program;
        let path = executable::find(&words[0]).map_err(|why| {
            Failure::usage(format!("cannot run {}: {why}", words[0].display())).hint(
                "No shell reads the command. Give the program's path and each argument as separate words.",
            )
        })?;
        Ok(Self { path, words, time_limit: flags.job_timeout, keeps_output: flags.error_output })
    }

    /// The reason why the program cannot start now, if there is one.
    pub fn obstacle(&self) -> Option<String> {
        executable::check(&self.path).err().map(|why| self.cannot_run(&why))
    }

    pub async fn run(&self, job: &Job) -> Outcome {
        let since = Instant::now();
        let mut process = loop {
            match self.start(job) {
                Ok(started) => break started,
                Err(_) if since.elapsed() < START_PATIENCE => sleep(START_INTERVAL).await,
                Err(error) => return Outcome::NotStarted(self.cannot_run(&error.to_string())),
            }
        };
        let (code, reason) = match timeout(self.time_limit, process.wait()).await {
            Ok(Ok(status)) => match status.code() {
                Some(0) => return Outcome::Done,
                Some(code) => (code.try_into().ok(), format!("exit code {code}")),
                None => (None, status.to_string()),
            },
            Ok(Err(error)) => (None, format!("cannot wait for the program: {error}")),
            Err(_) => {
                process.stop().await;
                (None, "it ran for longer than --job-timeout".into())
            }
        };
        let output = match process.output.take() {
            Some(output) => output.end().await,
            None => Vec::new(),
        };
        Outcome::Failed(Fault { code, reason, output, delay: None })
    }

    fn start(&self, job: &Job) -> io::Result<Process> {
        let ends = unix::signal(SignalKind::child())?;
        let input = unnamed_file()?;
        // A pipe would end early if the worker were killed, and a part would look like the whole job.
        input.write_all_at(job.value(), 0)?;
        let mut command = Command::new(&self.path);
        command.arg0(&self.words[0]).args(&self.words[1..]).stdin(input).process_group(0);
        // The worker may itself run as a job.
        for (name, _) in env::vars_os().filter(|(it, _)| it.to_string_lossy().starts_with(VARIABLE_PREFIX)) {
            command.env_remove(name);
        }
        command
            .envs(job.facts().into_iter().map(|(name, value)| (format!("{VARIABLE_PREFIX}{name}"), value)));
        let output = self.keeps_output.then(|| ErrorOutput::of(&mut command)).transpose()?;
        #[cfg(target_os = "linux")]
        end_with_worker(&mut command);
        let mut groups = groups();
        let child = command.spawn()?;
        groups.push(Pid::from_child(&child));
        Ok(Process { child, ends, output })
    }

    fn cannot_run(&self, why: &str) -> String {
        format!("cannot run {}: {why}", self.words[0].display())
    }
}

impl Process {
    async fn wait(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status);
            }
            self.ends.recv().await;
        }
    }

    /// Ends the program and its children. It gives up on a process that even SIGKILL does not end.
    async fn stop(&mut self) {
        let group = Pid::from_child(&self.child);
        let _ = kill_process_group(group, Signal::TERM);
        let all_ended = async {
            let _ = self.wait().await;
            // A shell ends at once, while its children still clean up.
            while test_kill_process_group(group).is_ok() {
                sleep(GRACE_INTERVAL).await;
            }
        };
        if timeout(GRACE, all_ended).await.is_err() {
            let _ = kill_process_group(group, Signal::KILL);
            let _ = timeout(GRACE, self.wait()).await;
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        groups().retain(|it| *it != Pid::from_child(&self.child));
    }
}

/// Makes the kernel stop the program if the worker is killed, because the broker then gives the job to another worker.
#[cfg(target_os = "linux")]
fn end_with_worker(command: &mut Command) {
    let request = || Ok(rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?);
    // SAFETY: between fork and exec, the closure makes one system call. It neither allocates nor locks.
    unsafe { command.pre_exec(request) };
}

/// This file needs no writable directory, which a container may lack.
#[cfg(target_os = "linux")]
fn unnamed_file() -> io::Result<File> {
    Ok(rustix::fs::memfd_create("job", rustix::fs::MemfdFlags::CLOEXEC)?.into())
}

#[cfg(not(target_os = "linux"))]
fn unnamed_file() -> io::Result<File> {
    tempfile::tempfile()
}

fn groups() -> MutexGuard<'static, Vec<Pid>> {
    GROUPS.lock().unwrap_or_else(PoisonError::into_inner)
}
