//! The rows of the table: what each measures, and its figures.
//!
//! Every row starts its own broker with an empty data directory, so that the peak memory belongs to this row.
//! A row has several rounds. Only the last one counts, and the others warm up the broker. Before each round,
//! all dirty pages are written to the disk. Otherwise, a broker that acknowledges from the page cache would
//! leave its writes to the next round.

pub mod commit;
pub mod compaction;
pub mod encrypted;
pub mod fetch;
pub mod groups;
pub mod growth;
pub mod old_clients;
pub mod ordered;
pub mod partitions;
pub mod produce;
pub mod rebalance;
pub mod start;
pub mod transactions;
pub mod wake;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use ottla_bench_harness::{
    broker::{Broker, Installed, Kind, Prepared},
    disk::{self, Counters, Device},
    failure::{Doing, Failure, Result},
    kafka::Kafka,
    process,
};

use crate::{
    client::{Topic, create_topic},
    generator::{Generator, Outcome, Until, Work},
    options::Options,
    tls,
};

/// A row of the table.
pub struct Row {
    /// The letter.
    pub id: &'static str,
    /// A short description.
    pub title: &'static str,
    run: fn(&Context, Kind) -> Result<Figures>,
}

/// All rows, in the order of the table.
pub const ALL: [Row; 25] = [
    Row { id: "a", title: "16 KiB batches, 16 connections x 5 in flight, 16 partitions", run: produce::a },
    Row { id: "b", title: "1 MB batches, 4 x 5, 4 partitions", run: produce::b },
    Row { id: "c", title: "one 100 B record a request, 64 x 1, 16 partitions", run: produce::c },
    Row { id: "d", title: "one connection, one in flight", run: produce::d },
    Row { id: "e", title: "1 KiB batches over 1,000 partitions, 16 x 5", run: produce::e },
    Row { id: "f", title: "fetch of hot data, 1 MiB", run: fetch::hot },
    Row { id: "g", title: "fetch of cold data, 1 MiB, 1 connection", run: fetch::cold },
    Row { id: "h", title: "one record to a long-polling consumer", run: wake::run },
    Row { id: "i", title: "start to first acknowledgement", run: start::run },
    Row { id: "j", title: "memory of an idle broker", run: start::idle },
    Row { id: "k", title: "offset commits, 64 x 1, and one connection", run: commit::run },
    Row { id: "l", title: "a group of 500 members over 5,000 partitions, and one more", run: rebalance::run },
    Row { id: "m", title: "many groups of two members, which idle", run: groups::idle },
    Row { id: "n", title: "a restart with many groups", run: groups::restart },
    Row {
        id: OLD_CLIENTS,
        title: "clients from before Kafka 0.11, beside Kafka 3.9.1",
        run: old_clients::run,
    },
    Row { id: "p", title: "TLS 1.3: produce as in row a, fetch as in row f, 4 x 1", run: encrypted::run },
    Row { id: "q", title: "one 100 B record in flight, Ottla with durability=os", run: produce::q },
    Row { id: "r", title: "10,000 and 100,000 partitions", run: partitions::run },
    Row { id: "s", title: "ten times the topics, groups, connections and record size", run: growth::run },
    Row { id: "t", title: "transactions, 16 producers x 3 partitions", run: transactions::new_protocol },
    Row { id: "u", title: "the same with the protocol before Kafka 4.0", run: transactions::old_protocol },
    Row { id: "v", title: "compaction of 256 MiB, of which a quarter stays", run: compaction::speed },
    Row {
        id: "w",
        title: "1,000 batches of 16 KiB a second during compaction",
        run: compaction::disturbance,
    },
    Row { id: "x", title: "a topic with a view, beside one without", run: ordered::costs },
    Row { id: "y", title: "one order, and 12 consumers that need 1 ms for a record", run: ordered::group },
];
/// The row that needs an older version of Apache Kafka.
pub const OLD_CLIENTS: &str = "o";

/// Whether a row measures this broker. Rows r, s and x compare Ottla with itself.
pub fn measures(row: &str, kind: Kind) -> bool {
    kind == Kind::Ottla || !["r", "s", "x"].contains(&row)
}

impl Row {
    /// Runs the row with one broker, and measures the limits of the disk before and after it.
    ///
    /// A disk may be slower after a row with much load, for example a virtual disk with a rate limit.
    /// Requirements that refer to the durable write use the faster of the two results, which is the stricter
    /// limit.
    pub fn run(&self, context: &Context, kind: Kind) -> Result<Figures> {
        // A cgroup grants bytes in slices of up to 100 ms, which would distort a short measurement.
        let time =
            Duration::from_millis(if context.options.disk_limit_mb_per_s.is_some() { 2000 } else { 500 });
        let limits = || {
            context.settle()?;
            disk::limits(&context.options.dir, time).doing("measure the disk")
        };
        let before = limits()?;
        let mut figures = (self.run)(context, kind)?;
        let after = limits()?;
        for (when, limits) in [("before", &before), ("after", &after)] {
            figures.set(format!("disk_{when}.durable_4k_p50_ms"), limits.write_4k_p50.as_secs_f64() * 1e3);
            figures.set(format!("disk_{when}.durable_4k_p99_ms"), limits.write_4k_p99.as_secs_f64() * 1e3);
            figures.set(format!("disk_{when}.sequential_mb_per_s"), limits.sequential / 1e6);
        }
        let faster = before.write_4k_p50.min(after.write_4k_p50);
        figures.set("durable_4k_p50_ms", faster.as_secs_f64() * 1e3);
        figures.set("durable_sequential_mb_per_s", before.sequential.max(after.sequential) / 1e6);
        figures.set_ratio("share_of_sequential", "mb_per_s", "durable_sequential_mb_per_s");
        Ok(figures)
    }
}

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

    /// Adds the memory of a broker at the end of its row.
    pub fn set_memory(&mut self, broker: &Broker) -> Result<()> {
        let (memory, anonymous_peak) = broker.memory()?;
        self.set("resident_peak_mib", mib(memory.peak));
        self.set("anonymous_peak_mib", mib(anonymous_peak));
        Ok(())
    }

    /// Adds the results of a round. `prefix` comes before each name.
    pub fn set_round(&mut self, prefix: &str, outcome: &Outcome, used: &Used) {
        let seconds = outcome.elapsed.as_secs_f64();
        let requests = outcome.requests as f64;
        let gigabytes = outcome.bytes as f64 / 1e9;
        let mut set = |name: &str, value: f64| self.set(format!("{prefix}{name}"), value);
        set("seconds", seconds);
        set("requests", requests);
        set("mb_per_s", gigabytes * 1e3 / seconds);
        set("requests_per_s", requests / seconds);
        for (name, quantile) in [("p50_ms", 0.5), ("p99_ms", 0.99), ("p999_ms", 0.999), ("max_ms", 1.0)] {
            set(name, outcome.latency.value_at_quantile(quantile) as f64 / 1e6);
        }
        set("broker_cpu_ms_per_gb", used.broker_cpu.as_secs_f64() * 1e3 / gigabytes);
        set("broker_cpu_us_per_request", used.broker_cpu.as_secs_f64() * 1e6 / requests);
        set("broker_cores", used.broker_cpu.as_secs_f64() / seconds);
        set("generator_cpu_us_per_request", used.own_cpu.as_secs_f64() * 1e6 / requests);
        set("generator_cores", used.own_cpu.as_secs_f64() / seconds);
        if let Some(disk) = used.disk {
            set("acks_per_write", requests / disk.writes as f64);
            set("acks_per_flush", requests / disk.flushes as f64);
            set("disk_writes", disk.writes as f64);
            set("disk_flushes", disk.flushes as f64);
            set("disk_write_mb", disk.bytes_written as f64 / 1e6);
            set("disk_bytes_per_byte", disk.bytes_written as f64 / outcome.bytes as f64);
            set("disk_read_mb", disk.bytes_read as f64 / 1e6);
        }
    }
}

/// The state shared by all rows.
pub struct Context {
    /// The options of the run.
    pub options: Options,
    /// How to start each broker.
    pub installed: Installed,
    /// The older Apache Kafka for row o, if it is measured.
    pub older_kafka: Option<Kafka>,
    /// The block device that contains the data, if there is a single one.
    pub device: Option<Device>,
    /// Set by Ctrl-C.
    pub interrupted: Arc<AtomicBool>,
}

impl Context {
    /// Starts a broker with an empty data directory, without waiting until it responds.
    pub fn start(&self, kind: Kind) -> Result<Broker> {
        Prepared::new(&self.installed, kind, &self.options.dir)?.start()
    }

    /// The same with a broker that supports clients from before Kafka 0.11.
    pub fn start_for_old_clients(&self, kind: Kind) -> Result<Broker> {
        match kind {
            Kind::Kafka => {
                let kafka = self.older_kafka.as_ref().expect("installed");
                Prepared::kafka(kafka, &self.options.dir, None)?.start()
            }
            Kind::Ottla => self.start(kind),
        }
    }

    /// Starts a broker that also has a listener with TLS, which [`load`] then uses.
    pub fn start_with_tls(&self, kind: Kind) -> Result<Broker> {
        Prepared::with_keystore(&self.installed, kind, &self.options.dir, Some(tls::keystore()?))?.start()
    }

    /// Runs `work` with a new broker that has already created a topic.
    pub fn with_broker<T>(&self, kind: Kind, work: impl FnOnce(&mut Broker) -> Result<T>) -> Result<T> {
        let mut broker = self.start(kind)?;
        create_topic(self, &mut broker, &Topic::new("first", 1))?;
        work(&mut broker).map_err(|failure| blame(&mut broker, failure))
    }

    /// The resident memory of a broker in bytes, after a second without requests.
    pub fn resident_at_rest(&self, broker: &Broker) -> Result<u64> {
        self.pause(Duration::from_secs(1))?;
        Ok(broker.memory()?.0.resident)
    }

    /// Deletes the data of all brokers of a row.
    pub fn clear(&self) -> Result<()> {
        for kind in [Kind::Kafka, Kind::Ottla] {
            let dir = self.options.dir.join(kind.name());
            disk::delete(&dir).doing(format_args!("delete {}", dir.display()))?;
        }
        Ok(())
    }

    /// Fails after Ctrl-C.
    pub fn check_interrupted(&self) -> Result<()> {
        if self.interrupted.load(Ordering::Relaxed) { Err(Failure::Interrupted) } else { Ok(()) }
    }

    /// Waits. Fails early after Ctrl-C.
    pub fn pause(&self, time: Duration) -> Result<()> {
        let end = Instant::now() + time;
        while let Some(left) = end.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) {
            self.check_interrupted()?;
            thread::sleep(left.min(Duration::from_millis(50)));
        }
        self.check_interrupted()
    }

    /// Writes all dirty pages of the data directory to the disk.
    pub fn settle(&self) -> Result<()> {
        disk::settle(&self.options.dir).doing("write back the data directory")
    }

    /// The length of a normal round.
    pub fn round(&self) -> Duration {
        Duration::from_secs_f64(self.options.seconds)
    }

    /// The current time in milliseconds since 1970, for the timestamps of records.
    pub fn now_ms(&self) -> i64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as i64)
    }
}

/// CPU and disk counters at one time.
pub struct Reading {
    broker_cpu: Duration,
    own_cpu: Duration,
    disk: Option<Counters>,
}

/// The CPU time and disk operations of a round.
pub struct Used {
    /// The CPU time of the broker.
    pub broker_cpu: Duration,
    /// The CPU time of the generator.
    pub own_cpu: Duration,
    /// The operations of the whole device, including those of other programs.
    pub disk: Option<Counters>,
}

impl Reading {
    /// Reads all counters.
    pub fn take(context: &Context, broker: &Broker) -> Result<Reading> {
        let disk =
            context.device.as_ref().map(Device::counters).transpose().doing("read the disk's counters")?;
        Ok(Reading { broker_cpu: broker.cpu()?, own_cpu: process::own_cpu(), disk })
    }

    /// The increase since `earlier`.
    pub fn since(self, earlier: Reading) -> Used {
        Used {
            broker_cpu: self.broker_cpu - earlier.broker_cpu,
            own_cpu: self.own_cpu - earlier.own_cpu,
            disk: self.disk.zip(earlier.disk).map(|(now, then)| now.since(then)),
        }
    }
}

/// Runs a load on this many connections, and waits for the remaining responses. The connections use TLS if
/// the broker has a listener for it.
pub fn load(
    context: &Context,
    broker: &Broker,
    connections: usize,
    in_flight: usize,
    work: impl Work,
    until: Until,
) -> Result<(Outcome, Used)> {
    let (addr, tls) = match broker.tls() {
        Some(listener) => (listener.addr, Some(tls::trusting(&listener.keystore)?)),
        None => (broker.addr(), None),
    };
    let mut generator =
        Generator::connect_with(addr, tls.as_ref(), connections, in_flight, work, &context.interrupted)?;
    let before = Reading::take(context, broker)?;
    let outcome = generator.run(until)?;
    let used = Reading::take(context, broker)?.since(before);
    generator.drain()?;
    Ok((outcome, used))
}

/// Adds the end of the broker's log to an error that the broker may have caused.
pub fn blame(broker: &mut Broker, failure: Failure) -> Failure {
    match failure {
        Failure::Interrupted => failure,
        Failure::Failed(message) => match broker.check_alive() {
            Err(death) => Failure::Failed(format!("{message}; {death}")),
            Ok(()) => Failure::Failed(format!(
                "{message}; {}'s log ends:\n{}",
                broker.kind().name(),
                broker.log_end()
            )),
        },
    }
}

/// Converts bytes to MiB.
pub fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
