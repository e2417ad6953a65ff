//! The figures of a run, and the counters that they come from.

use std::{collections::BTreeMap, time::Duration};

use hdrhistogram::Histogram;
use ottla_bench_harness::{
    broker::Broker,
    disk::{Counters, Device},
    failure::{Doing, Result},
    process,
    threads::{Named, Threads},
};

use crate::{
    generator::Outcome,
    rows::{Context, mib},
    stops::{Mark, Stops},
};

/// The figures of threads are named with the prefix of their round, this word, the name of the threads, a dot
/// and a unit.
pub const THREAD: &str = "thread.";
/// The name for the CPU time of the process that no living thread accounts for.
pub const ENDED: &str = "(ended)";
/// The error of a difference between two CPU times of a process, which the kernel reports in ticks.
const TICKS_ERROR: Duration = Duration::from_millis(30);

/// The figures of one row and one broker, by name. Names end with their unit.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Figures(pub BTreeMap<String, f64>);

impl Figures {
    /// Adds a figure.
    pub fn set(&mut self, name: impl Into<String>, value: f64) {
        self.0.insert(name.into(), value);
    }

    /// Adds the ratio of two figures, if both exist.
    pub fn set_ratio(&mut self, name: &str, dividend: &str, divisor: &str) {
        if let Some((dividend, divisor)) = self.0.get(dividend).zip(self.0.get(divisor)) {
            self.set(name, dividend / divisor);
        }
    }

    /// The same for all figures except those of threads. The arguments are prefixes.
    pub fn set_ratios(&mut self, ratio: &str, dividend: &str, divisor: &str) {
        let names =
            Vec::from_iter(self.0.keys().filter_map(|name| name.strip_prefix(dividend)).map(str::to_owned));
        for name in names.iter().filter(|name| !name.contains(THREAD)) {
            self.set_ratio(
                &format!("{ratio}{name}"),
                &format!("{dividend}{name}"),
                &format!("{divisor}{name}"),
            );
        }
    }

    /// Adds the peak memory of a broker, and the CPU time of its threads, at the end of its row.
    pub fn set_totals(&mut self, broker: &Broker) -> Result<()> {
        let (memory, anonymous_peak) = broker.memory()?;
        self.set("resident_peak_mib", mib(memory.peak));
        self.set("anonymous_peak_mib", mib(anonymous_peak));
        self.set_life("", broker)
    }

    /// Adds the CPU time of a broker's threads since its start, unless it has served others before.
    pub fn set_life(&mut self, prefix: &str, broker: &Broker) -> Result<()> {
        if !broker.is_borrowed() {
            let threads = with_ended(broker.threads()?.since(&Threads::default()), broker.cpu()?);
            self.set_named(
                &format!("{prefix}life."),
                &threads,
                broker.started().elapsed().as_secs_f64(),
                0.0,
                0.0,
            );
        }
        Ok(())
    }

    /// Adds the CPU time of the threads in a round. It has no figures per request or per GB if their number is 0.
    pub fn set_threads(&mut self, prefix: &str, used: &Used, seconds: f64, requests: f64, bytes: f64) {
        self.set_named(prefix, &used.threads, seconds, requests, bytes);
    }

    /// Adds the quantiles of latencies in nanoseconds.
    pub fn set_latencies(&mut self, prefix: &str, latency: &Histogram<u64>) {
        for (name, quantile) in [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p999", 0.999), ("max", 1.0)] {
            self.set(format!("{prefix}{name}_ms"), latency.value_at_quantile(quantile) as f64 / 1e6);
        }
    }

    /// Adds the stops of the machine during the latencies that have this prefix.
    pub fn set_stops(&mut self, prefix: &str, stops: Stops) {
        self.set(format!("{prefix}stopped_percent"), stops.stopped_percent);
        self.set(format!("{prefix}stolen_percent"), stops.stolen_percent);
    }

    /// Adds the results of a round. `prefix` comes before each name.
    pub fn set_round(&mut self, prefix: &str, outcome: &Outcome, used: &Used) {
        let seconds = outcome.elapsed.as_secs_f64();
        let requests = outcome.requests as f64;
        let gigabytes = outcome.bytes as f64 / 1e9;
        self.set_latencies(prefix, &outcome.latency);
        self.set_stops(prefix, used.stops);
        self.set_threads(prefix, used, seconds, requests, outcome.bytes as f64);
        let mut set = |name: &str, value: f64| self.set(format!("{prefix}{name}"), value);
        set("seconds", seconds);
        set("requests", requests);
        set("mb_per_s", gigabytes * 1e3 / seconds);
        set("requests_per_s", requests / seconds);
        set("broker_cpu_ms_per_gb", used.broker_cpu.as_secs_f64() * 1e3 / gigabytes);
        set("broker_cpu_us_per_request", used.broker_cpu.as_secs_f64() * 1e6 / requests);
        set("broker_cores", used.broker_cpu.as_secs_f64() / seconds);
        set("generator_cpu_us_per_request", used.own_cpu.as_secs_f64() * 1e6 / requests);
        set("generator_cores", used.own_cpu.as_secs_f64() / seconds);
        set(
            "machine_cpu_ms_per_gb",
            used.machine_cpu.saturating_sub(used.own_cpu).as_secs_f64() * 1e3 / gigabytes,
        );
        if let Some(time) = used.final_sync {
            set("final_sync_s", time.as_secs_f64());
        }
        if let Some(disk) = used.disk {
            set("acks_per_write", requests / disk.writes as f64);
            set("acks_per_flush", requests / disk.flushes as f64);
            set("disk_writes", disk.writes as f64);
            set("disk_flushes", disk.flushes as f64);
            set("disk_write_mb", disk.bytes_written as f64 / 1e6);
            set("disk_bytes_per_byte", disk.bytes_written as f64 / outcome.bytes as f64);
            set("disk_kib_per_request", disk.bytes_written as f64 / 1024.0 / requests);
            set("disk_writes_per_s", disk.writes as f64 / seconds);
            set("disk_read_mb", disk.bytes_read as f64 / 1e6);
        }
    }

    /// Replaces the figures of threads that have this prefix.
    fn set_named(
        &mut self,
        prefix: &str,
        threads: &BTreeMap<String, Named>,
        seconds: f64,
        requests: f64,
        bytes: f64,
    ) {
        let start = format!("{prefix}{THREAD}");
        self.0.retain(|name, _| !name.starts_with(&start));
        for (name, named) in threads {
            let cpu = named.cpu.as_secs_f64();
            let figures = [
                ("count", f64::from(named.count)),
                ("cpu_ms", cpu * 1e3),
                ("cores", cpu / seconds),
                ("us_per_request", cpu * 1e6 / requests),
                ("ms_per_gb", cpu * 1e12 / bytes),
            ];
            for (unit, value) in figures.into_iter().filter(|(_, value)| value.is_finite()) {
                self.set(format!("{start}{name}.{unit}"), value);
            }
        }
    }
}

/// CPU and disk counters at one time.
pub struct Reading {
    broker_cpu: Duration,
    own_cpu: Duration,
    machine_cpu: Duration,
    threads: Threads,
    stops: Mark,
    disk: Option<Counters>,
}

/// The CPU time and disk operations of a round.
#[derive(Clone)]
pub struct Used {
    /// The CPU time of the broker.
    pub broker_cpu: Duration,
    /// The CPU time of the generator.
    pub own_cpu: Duration,
    /// The CPU time of all programs and of the kernel.
    pub machine_cpu: Duration,
    /// The CPU time of the broker's threads, by name.
    pub threads: BTreeMap<String, Named>,
    /// The stops of the machine.
    pub stops: Stops,
    /// The duration of the sync that ended the round, if there was one.
    pub final_sync: Option<Duration>,
    /// The operations of the whole device, including those of other programs.
    pub disk: Option<Counters>,
}

impl Reading {
    /// Reads all counters.
    pub fn take(context: &Context, broker: &Broker) -> Result<Reading> {
        let disk =
            context.device.as_ref().map(Device::counters).transpose().doing("read the disk's counters")?;
        let machine_cpu = process::machine_cpu().doing("read the machine's CPU time")?;
        let broker_cpu = broker.cpu()?;
        let threads = broker.threads()?;
        Ok(Reading {
            broker_cpu,
            own_cpu: process::own_cpu(),
            machine_cpu,
            threads,
            stops: context.sleeper.mark()?,
            disk,
        })
    }

    /// The increase since `earlier`.
    pub fn since(self, earlier: Reading) -> Used {
        let broker_cpu = self.broker_cpu - earlier.broker_cpu;
        Used {
            broker_cpu,
            machine_cpu: self.machine_cpu.saturating_sub(earlier.machine_cpu),
            threads: with_ended(self.threads.since(&earlier.threads), broker_cpu),
            stops: self.stops.since(earlier.stops),
            final_sync: None,
            own_cpu: self.own_cpu - earlier.own_cpu,
            disk: self.disk.zip(earlier.disk).map(|(now, then)| now.since(then)),
        }
    }
}

/// Adds the part of a process's CPU time that belongs to threads that have ended.
fn with_ended(mut threads: BTreeMap<String, Named>, process: Duration) -> BTreeMap<String, Named> {
    let cpu = process.saturating_sub(threads.values().map(|named| named.cpu).sum());
    if cpu > TICKS_ERROR {
        threads.insert(ENDED.to_owned(), Named { count: 0, cpu });
    }
    threads
}
