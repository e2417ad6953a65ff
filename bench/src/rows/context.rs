//! The state shared by all rows: where their brokers come from, and how long their rounds are.
//!
//! Invariant: a row's topics on a broker that outlives the row have names of their own, and are deleted after it.

use std::{
    fs,
    net::SocketAddr,
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use ottla_bench_harness::{
    broker::{Broker, Installed, Kind, Prepared},
    disk::{self, Device},
    failure::{Doing, Failure, Result},
    kafka::Kafka,
};

use crate::{
    cache::Filler,
    cgroup::{Cgroups, DiskUse},
    client::{Topic, create_topic, delete_topic},
    floor,
    options::Options,
    rows::blame,
    stops::Sleeper,
    tls,
};

/// The additional warm-up rounds for code that a JVM has not compiled yet.
const JIT_ROUNDS: u32 = 4;
/// How long Apache Kafka may take to remove the files of deleted topics.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);

/// The state shared by all rows.
pub struct Context {
    /// The options of the run.
    pub options: Options,
    /// How to start each broker.
    pub installed: Installed,
    /// The older Apache Kafka for the row `old-clients`, if it is measured.
    pub older_kafka: Option<Kafka>,
    /// The block device that contains the data, if there is a single one.
    pub device: Option<Device>,
    /// Set by Ctrl-C.
    pub interrupted: Arc<AtomicBool>,
    /// An Apache Kafka that is warmed up, and serves one row after the other.
    pub shared: Option<Broker>,
    /// How the floor writes in the current row.
    pub floor: Option<floor::Mode>,
    /// Notices the stops of the machine.
    pub sleeper: Sleeper,
    /// The topics to delete after the current row.
    pub leftovers: Mutex<Vec<(SocketAddr, String)>>,
    /// Fills the page cache of `cgroups`. `None` with cold memory.
    pub filler: Option<Filler>,
    /// The limits. They must be dropped after `shared`.
    pub cgroups: Option<Cgroups>,
}

impl Context {
    /// The broker for a row: the shared one, the user's, or else a new one with an empty data directory. It may
    /// not respond yet.
    pub fn start(&self, kind: Kind) -> Result<Broker> {
        static LOANS: AtomicU32 = AtomicU32::new(0);
        if let Some(shared) = &self.shared {
            return Ok(shared.lend(format!("row{}-", LOANS.fetch_add(1, Ordering::Relaxed))));
        }
        if let Some(running) = self.options.running.iter().find(|running| running.kind == kind) {
            let prefix = format!("ottla-bench-{:x}-", self.now_ms());
            return Ok(Broker::borrow(kind, running.addr, running.pid, &self.options.dir, prefix));
        }
        self.prepare(kind)?.start()
    }

    /// The same with a broker that supports clients from before Kafka 0.11.
    pub fn start_for_old_clients(&self, kind: Kind) -> Result<Broker> {
        match kind {
            Kind::Kafka => {
                let kafka = self.older_kafka.as_ref().expect("installed");
                self.confine(Prepared::kafka(kafka, &self.options.dir, None)?)?.start()
            }
            _ => self.start(kind),
        }
    }

    /// The same with a second listener with TLS, which [`super::load`] then uses.
    pub fn start_with_tls(&self, kind: Kind) -> Result<Broker> {
        let mut broker = match self.shared {
            Some(_) => self.start(kind)?,
            None => {
                let keystore = Some(tls::keystore()?);
                self.confine(Prepared::with_keystore(&self.installed, kind, &self.options.dir, keystore)?)?
                    .start()?
            }
        };
        broker.use_tls(true);
        Ok(broker)
    }

    /// A new broker with an empty data directory, which has not started yet.
    pub fn prepare(&self, kind: Kind) -> Result<Prepared> {
        let Some(mode) = self.floor.filter(|_| kind == Kind::Floor) else {
            return self.confine(Prepared::new(&self.installed, kind, &self.options.dir)?);
        };
        self.confine(Prepared::with(kind, &self.options.dir, None, |dir, addr, _| {
            // This name stays valid if a build replaces the program.
            let mut command = Command::new("/proc/self/exe");
            command.args([floor::FLAG, mode.name(), &addr.to_string()]).arg(dir);
            Ok(command)
        })?)
    }

    /// Puts a broker into the cgroups, so that it sees their limits from its start.
    pub fn confine(&self, prepared: Prepared) -> Result<Prepared> {
        match &self.cgroups {
            Some(cgroups) => Ok(prepared.in_cgroups(cgroups.member_lists()?)),
            None => Ok(prepared),
        }
    }

    /// Runs `work` with a broker that has already created a topic.
    pub fn with_broker<T>(&self, kind: Kind, work: impl FnOnce(&mut Broker) -> Result<T>) -> Result<T> {
        let mut broker = self.start(kind)?;
        let first = Topic::on(&broker, "first", 1);
        create_topic(self, &mut broker, &first)?;
        work(&mut broker).map_err(|failure| blame(&mut broker, failure))
    }

    /// The resident memory of a broker in bytes, after a second without requests.
    pub fn resident_at_rest(&self, broker: &Broker) -> Result<u64> {
        self.pause(Duration::from_secs(1))?;
        Ok(broker.memory()?.0.resident)
    }

    /// Notes a topic for [`Context::clear`].
    pub fn delete_later(&self, addr: SocketAddr, topic: &str) {
        self.leftovers.lock().expect("no panic").push((addr, topic.to_owned()));
    }

    /// Deletes what a row has left: its topics on a broker that still runs, or else the broker's directory.
    pub fn clear(&self, kind: Kind) -> Result<()> {
        let topics = std::mem::take(&mut *self.leftovers.lock().expect("no panic"));
        // A failure must not leave the other topics behind.
        let deleted: Vec<Result<()>> = topics.iter().map(|(addr, name)| delete_topic(*addr, name)).collect();
        deleted.into_iter().collect::<Result<()>>()?;
        match (&self.shared, kind) {
            (Some(shared), _) => self.await_removal(shared, &topics)?,
            (None, Kind::Running(_)) => {}
            (None, _) => {
                let dir = self.options.dir.join(kind.name());
                disk::delete(&dir).doing(format_args!("delete {}", dir.display()))?;
            }
        }
        self.fill_cache()?;
        self.write_back()
    }

    /// Ends the shared broker, if there is one, and deletes its data.
    pub fn end_shared(&mut self) -> Result<()> {
        let Some(kind) = self.shared.take().map(|shared| shared.kind()) else { return Ok(()) };
        self.leftovers.lock().expect("no panic").clear();
        self.clear(kind)
    }

    /// Waits until Apache Kafka has removed the directories of these topics, which would disturb the next row.
    fn await_removal(&self, kafka: &Broker, topics: &[(SocketAddr, String)]) -> Result<()> {
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        let is_left = |name: &str| topics.iter().any(|(_, topic)| name.starts_with(topic));
        while Instant::now() < deadline {
            let mut entries = fs::read_dir(kafka.data()).doing("list Kafka's partitions")?.flatten();
            if !entries.any(|entry| is_left(&entry.file_name().to_string_lossy())) {
                return Ok(());
            }
            self.pause(Duration::from_millis(50))?;
        }
        Err("Kafka has not removed the files of deleted topics".into())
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

    /// Prepares a measurement: writes all dirty pages to the disk, and fills the brokers' page cache.
    pub fn settle(&self) -> Result<()> {
        self.write_back()?;
        self.fill_cache()
    }

    /// Writes all dirty pages of the data directory to the disk.
    pub fn write_back(&self) -> Result<()> {
        disk::settle(&self.options.dir).doing("write back the data directory")
    }

    /// Fills the free memory of the brokers. That is fastest right after it was freed, before the host takes it.
    pub fn fill_cache(&self) -> Result<()> {
        let Some((filler, cgroups)) = self.filler.as_ref().zip(self.cgroups.as_ref()) else { return Ok(()) };
        let filled = filler.fill(cgroups);
        // Ctrl-C also ends the process that fills.
        filled.or_else(|failure| self.check_interrupted().and(Err(failure)))
    }

    /// The reads and writes of the brokers so far. `None` if the disk has no limits.
    pub fn disk_use(&self) -> Result<Option<DiskUse>> {
        let limited = self.cgroups.as_ref().zip(self.device.as_ref());
        limited.map_or(Ok(None), |(cgroups, device)| cgroups.disk_use(device))
    }

    /// The disk's rate of durable appends in bytes per second, measured for this long.
    pub fn append_rate(&self, time: Duration) -> Result<f64> {
        self.write_back()?;
        let rate = disk::append_rate(&self.options.dir, time, || self.check_interrupted().is_err());
        self.check_interrupted()?;
        rate.doing("measure the disk")
    }

    /// The length of a normal round.
    pub fn round(&self) -> Duration {
        Duration::from_secs_f64(self.options.seconds)
    }

    /// The length of the measured round of a burst.
    pub fn burst(&self) -> Duration {
        Duration::from_secs_f64(self.options.burst_seconds)
    }

    /// The length of the measured round of a fixed load.
    pub fn fixed_round(&self) -> Duration {
        Duration::from_secs_f64(self.options.fixed_seconds)
    }

    /// How long a fixed load runs before that round.
    pub fn fixed_warm_up(&self, kind: Kind) -> Duration {
        let needs_no_jit = kind.is_ottla() || kind == Kind::Floor || self.shared.is_some();
        self.fixed_round() / 2 * (self.options.rounds - 1) * if needs_no_jit { 1 } else { JIT_ROUNDS }
    }

    /// The length of the measured round of a sustained row. A Kafka that syncs each batch has no dirty pages
    /// whose effect must fade, so a third is enough.
    pub fn long_round(&self, kind: Kind) -> Duration {
        Duration::from_secs_f64(self.options.long_seconds) / if kind == Kind::KafkaFlush { 3 } else { 1 }
    }

    /// The lengths of the rounds before the measured one. `new_code` says that the load needs code that the
    /// warm-up of the shared broker has not run.
    pub fn warm_ups(&self, broker: &Broker, new_code: bool) -> Vec<Duration> {
        let rounds = self.options.rounds - 1;
        let (rounds, time) = match broker.kind() {
            kind if kind.is_ottla() || kind.is_nats() || kind == Kind::Floor => (rounds, self.round() / 2),
            _ if rounds > 0 && (new_code || self.shared.is_none()) => (rounds + JIT_ROUNDS, self.round()),
            _ => (rounds, self.round()),
        };
        vec![time; rounds as usize]
    }

    /// The same, followed by the measured round.
    pub fn rounds(&self, broker: &Broker, new_code: bool) -> Vec<Duration> {
        [self.warm_ups(broker, new_code), vec![self.round()]].concat()
    }

    /// The current time in milliseconds since 1970, for the timestamps of records.
    pub fn now_ms(&self) -> i64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as i64)
    }
}
