//! Measures the process every second: memory, threads, file descriptors, tasks, log lines, records.

use std::{
    fmt, fs,
    fs::File,
    io::{BufWriter, Write},
    path::Path,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    runtime::{Handle, Runtime},
    task::JoinHandle,
    time::{Instant, interval},
};

use crate::{
    client::Client,
    error::{Doing, Result},
    load::Reports,
    log,
};

/// Whether resident memory includes the pages of the program's file. In a debug build, these are 27 MiB, and
/// grow with the code of the built-in broker. They say nothing about the client.
pub const COUNTS_CODE: bool = !cfg!(debug_assertions);

/// One measurement of the process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// The time since the start.
    pub at: Duration,
    pub rss_kib: u64,
    pub threads: u64,
    pub fds: u64,
    /// Tasks of the client.
    pub tasks: u64,
    pub log_lines: u64,
    pub accepted: u64,
    pub delivered: u64,
    pub failed: u64,
}

/// Measures the process.
#[derive(Clone)]
pub struct Meter {
    began: Instant,
    client: Client,
    reports: Arc<Reports>,
    /// The runtime with the client's tasks.
    runtime: Handle,
}

/// The measurements taken every second.
pub struct Watching {
    seen: Arc<Mutex<Seen>>,
    task: JoinHandle<()>,
}

struct Seen {
    file: Option<BufWriter<File>>,
    most: Sample,
}

impl Meter {
    pub fn new(client: Client, reports: Arc<Reports>, runtime: Handle) -> Self {
        Self { began: Instant::now(), client, reports, runtime }
    }

    /// Measures the process now.
    pub fn sample(&self) -> Sample {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let (accepted, delivered, failed) = match &self.client {
            Client::Ottla(kafka) => {
                let records = kafka.metrics().producer;
                (records.records_accepted, records.records_delivered, records.records_failed)
            }
            Client::Other(_) => {
                let Reports { accepted, delivered, failed, .. } = &*self.reports;
                (
                    accepted.load(Relaxed),
                    delivered.iter().map(|it| it.load(Relaxed)).sum(),
                    failed.load(Relaxed),
                )
            }
        };
        Sample {
            at: self.began.elapsed(),
            rss_kib: figure(&status, if COUNTS_CODE { "VmRSS:" } else { "RssAnon:" }),
            threads: figure(&status, "Threads:"),
            // Do not count the descriptor that reads this directory.
            fds: fs::read_dir("/proc/self/fd").map_or(0, Iterator::count).saturating_sub(1) as u64,
            tasks: self.runtime.metrics().num_alive_tasks() as u64,
            log_lines: log::lines(),
            accepted,
            delivered,
            failed,
        }
    }

    /// Starts measuring every second, and writes the results to a file.
    ///
    /// # Errors
    /// The file cannot be created.
    pub fn watch(&self, samples: Option<&Path>, runtime: &Runtime) -> Result<Watching> {
        let file = samples.map(|path| File::create(path).doing(path.display())).transpose()?;
        let seen = Arc::new(Mutex::new(Seen { file: file.map(BufWriter::new), most: Sample::default() }));
        let meter = self.clone();
        let watched = seen.clone();
        let task = runtime.spawn(async move {
            let mut ticks = interval(Duration::from_secs(1));
            loop {
                ticks.tick().await;
                watched.lock().take(meter.sample());
            }
        });
        Ok(Watching { seen, task })
    }
}

impl Watching {
    /// Stops measuring. Returns the maximum of each value, including this last sample.
    ///
    /// # Errors
    /// The file of samples cannot be written.
    pub fn stop(self, last: Sample) -> Result<Sample> {
        self.task.abort();
        let mut seen = self.seen.lock();
        seen.take(last);
        if COUNTS_CODE {
            // Use the peak memory reported by the operating system, which misses no peaks.
            let status = fs::read_to_string("/proc/self/status").doing("/proc/self/status")?;
            seen.most.rss_kib = seen.most.rss_kib.max(figure(&status, "VmHWM:"));
        }
        if let Some(file) = &mut seen.file {
            file.flush().doing("samples")?;
        }
        Ok(seen.most)
    }
}

impl Seen {
    fn take(&mut self, sample: Sample) {
        let most = &mut self.most;
        most.rss_kib = most.rss_kib.max(sample.rss_kib);
        most.threads = most.threads.max(sample.threads);
        most.fds = most.fds.max(sample.fds);
        most.tasks = most.tasks.max(sample.tasks);
        most.log_lines = most.log_lines.max(sample.log_lines);
        if let Some(file) = &mut self.file {
            // If this fails, the flush at the end reports it.
            let _ = writeln!(file, "{sample}");
        }
    }
}

/// Formats the sample as a JSON object on one line.
impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, rss_kib, threads, fds, tasks, log_lines, accepted, delivered, failed } = self;
        write!(
            f,
            "{{\"t\":{:.1},\"rss_kib\":{rss_kib},\"threads\":{threads},\"fds\":{fds},\"tasks\":{tasks},\
             \"log_lines\":{log_lines},\"accepted\":{accepted},\"delivered\":{delivered},\"failed\":{failed}}}",
            at.as_secs_f64()
        )
    }
}

fn figure(status: &str, name: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_written_as_one_line() {
        let sample = Sample { at: Duration::from_millis(1040), rss_kib: 5, failed: 7, ..Sample::default() };
        assert_eq!(
            sample.to_string(),
            "{\"t\":1.0,\"rss_kib\":5,\"threads\":0,\"fds\":0,\"tasks\":0,\"log_lines\":0,\"accepted\":0,\
             \"delivered\":0,\"failed\":7}"
        );
        assert_eq!(figure("Name:\tx\nVmRSS:\t   5120 kB\nThreads:\t3\n", "VmRSS:"), 5120);
    }
}
