//! The state that the clients of a run share, and the means to steer them.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::SocketAddr,
    rc::Rc,
    time::Duration,
};

use anyhow::{Error, Result, anyhow, ensure};
use fastrand::Rng;
use ottla_client::Kafka;
use ottla_testing_internal::{PATIENCE, within};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    Options,
    broker::Addresses,
    churn, mqtt, queues, readers,
    report::Report,
    schemas, search,
    workload::{Kind, Workload},
    writers,
};

/// A cluster also moves partitions without a fault: to balance them, or because a busy machine delays a broker. So an
/// operation may fail this often in a row there, and in the long run once for this many successes.
const CLUSTER_FAILURES_MAX: u32 = 20;

/// The clients of a run.
pub struct Load {
    /// The addresses of each broker.
    pub brokers: Vec<Addresses>,
    /// Whether the run sends HTTP requests.
    pub uses_http: bool,
    /// The topics with numbered records.
    pub workloads: Vec<Rc<Workload>>,
    /// The output.
    pub report: Report,
    /// The time between two bursts of a writer.
    pub interval: Cell<Duration>,
    /// Whether the clients must stop changing the broker's data.
    pub is_paused: Cell<bool>,
    /// Whether a topic beside the workloads may exist.
    pub has_extra_topic: Cell<bool>,
    /// The newest timestamp that the broker has given to a record, in milliseconds.
    pub broker_time: Cell<i64>,
    /// When the broker recovered from the last fault. `None` during the start or a fault.
    pub healthy_since: Cell<Option<Instant>>,
    /// The share of the full load.
    percent: u32,
    /// For each operation, the successes that must still make up for its failures without a fault.
    owed_successes: RefCell<BTreeMap<&'static str, u32>>,
}

impl Load {
    /// A load without clients.
    pub fn new(options: &Options, brokers: Vec<Addresses>) -> Rc<Self> {
        let mut workloads = Workload::all();
        workloads
            .retain(|workload| !(options.no_http && matches!(workload.kind, Kind::Http | Kind::Validated)));
        Rc::new(Self {
            brokers,
            uses_http: !options.no_http,
            workloads,
            report: Report::new(),
            interval: Cell::new(Duration::from_millis(100)),
            is_paused: Cell::new(false),
            has_extra_topic: Cell::new(false),
            broker_time: Cell::new(0),
            healthy_since: Cell::new(None),
            percent: options.load,
            owed_successes: RefCell::default(),
        })
    }

    /// Creates the topics and starts the clients. A task ends only if it finds a problem.
    pub async fn start(self: &Rc<Self>, random: &mut Rng) -> Result<JoinSet<Result<()>>> {
        let admin = self.client()?.admin();
        let mut tasks = JoinSet::new();
        for workload in &self.workloads {
            for topic in workload.new_topics() {
                admin.create_topics([topic]).await?.into_iter().try_for_each(|(_, it)| it.map(drop))?;
            }
            if workload.kind == Kind::Queue {
                admin
                    .alter_configs([queues::group_settings(workload)])
                    .await?
                    .into_iter()
                    .try_for_each(|(_, it)| it)?;
            } else if workload.kind == Kind::Validated {
                workload.schema.set(schemas::register(self, workload.topic, workload.size).await?);
                tasks.spawn_local(schemas::churn(self.clone(), workload.clone(), random.fork()));
            }
            if !matches!(workload.kind, Kind::Mqtt(_)) {
                tasks.spawn_local(readers::read(self.clone(), workload.clone()));
            }
            let load = self.clone();
            let workload = workload.clone();
            let random = random.fork();
            match workload.kind {
                Kind::Transactional => continue,
                Kind::Http => tasks.spawn_local(search::write(load, workload, random)),
                Kind::Mqtt(qos) => tasks.spawn_local(mqtt::exchange(load, workload, qos, random)),
                _ => tasks.spawn_local(writers::write(load, workload, random)),
            };
        }
        tasks.spawn_local(writers::write_transactions(self.clone(), random.fork()));
        tasks.spawn_local(churn::topics(self.clone(), random.fork()));
        tasks.spawn_local(churn::connections(self.clone(), random.fork()));
        if self.uses_http {
            tasks.spawn_local(churn::http_requests(self.clone()));
        }
        Ok(tasks)
    }

    /// A client with its own connections.
    pub fn client(&self) -> Result<Kafka> {
        let seeds = self.brokers.iter().map(|it| it.kafka.to_string());
        Ok(Kafka::builder(seeds).client_id("soak").on_current_runtime().build()?)
    }

    pub fn is_cluster(&self) -> bool {
        self.brokers.len() > 1
    }

    pub fn any_broker(&self) -> Addresses {
        self.brokers[fastrand::usize(..self.brokers.len())]
    }

    pub fn any_http(&self) -> SocketAddr {
        self.any_broker().http
    }

    /// Converts a pause under the full load to one under this load.
    pub fn scaled(&self, pause: Duration) -> Duration {
        pause * 100 / self.percent
    }

    /// Runs an operation that may fail only if it overlaps with a fault, and must never hang. Counts its successes under `name`.
    pub async fn attempt<T>(
        &self,
        name: &'static str,
        operation: impl Future<Output = Result<T>>,
    ) -> Option<T> {
        let start = Instant::now();
        let Ok(result) = timeout(3 * PATIENCE, operation).await else {
            self.report.check(Err(anyhow!("{name}: the operation hangs")));
            return None;
        };
        self.judge(name, start, result).await
    }

    /// Repeats an [attempt](Self::attempt) until it succeeds.
    pub async fn insist<T>(&self, name: &'static str, operation: impl AsyncFn() -> Result<T>) -> T {
        loop {
            if let Some(value) = self.attempt(name, operation()).await {
                return value;
            }
        }
    }

    /// Judges the result of an attempt that began at `start`, and pauses after a failure.
    pub async fn judge<T>(&self, name: &'static str, start: Instant, result: Result<T>) -> Option<T> {
        match result {
            Ok(value) => {
                self.report.count(name, 1);
                self.owed_successes.borrow_mut().entry(name).and_modify(|it| *it = it.saturating_sub(1));
                return Some(value);
            }
            Err(error) if self.healthy_since.get().is_some_and(|since| since < start) => {
                self.note_failure(name, error.context(format!("{name}: failed without a fault")));
            }
            Err(_) => self.report.count("operations that failed during a fault", 1),
        }
        sleep(Duration::from_millis(500)).await;
        None
    }

    /// Waits until every workload has carried a record that was sent after this call.
    pub async fn await_progress(&self, except: Option<Kind>) -> Result<()> {
        let sent: Vec<u64> = self.workloads.iter().map(|workload| workload.sent.get()).collect();
        for (workload, sent) in
            self.workloads.iter().zip(sent).filter(|(workload, _)| Some(workload.kind) != except)
        {
            ensure!(within(PATIENCE, async || workload.read.get() > sent).await, stuck(workload));
        }
        Ok(())
    }

    /// Pauses the clients, and waits until exactly the acknowledged records have been read.
    pub async fn drain(&self) -> Result<()> {
        self.is_paused.set(true);
        for workload in &self.workloads {
            let is_drained =
                async || workload.sent == workload.acknowledged && workload.read == workload.acknowledged;
            ensure!(within(PATIENCE, is_drained).await, stuck(workload));
        }
        ensure!(within(PATIENCE, async || !self.has_extra_topic.get()).await, "a topic was not deleted");
        Ok(())
    }

    fn note_failure(&self, name: &'static str, error: Error) {
        let mut owed = self.owed_successes.borrow_mut();
        let owed = owed.entry(name).or_default();
        *owed += CLUSTER_FAILURES_MAX;
        if self.is_cluster() && *owed <= CLUSTER_FAILURES_MAX.pow(2) {
            self.report.event(format!("tolerated: {error:#}"));
            self.report.count("operations that failed without a fault", 1);
        } else {
            self.report.check(Err(error));
        }
    }
}

fn stuck(workload: &Workload) -> String {
    let sent = workload.sent.get();
    let acknowledged = workload.acknowledged.get();
    let read = workload.read.get();
    format!("topic {} is stuck at {sent} sent, {acknowledged} acknowledged and {read} read", workload.topic)
}
