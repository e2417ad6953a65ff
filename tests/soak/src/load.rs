//! The state that the clients of a run share, and the means to steer them.

use std::{cell::Cell, net::SocketAddr, rc::Rc, time::Duration};

use anyhow::{Result, ensure};
use fastrand::Rng;
use ottla_client::Kafka;
use ottla_testing_internal::{PATIENCE, within};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{
    churn,
    lane::{Kind, Lane},
    readers,
    report::Report,
    writers,
};

/// The clients of a run.
pub struct Load {
    /// The broker's address for Kafka clients.
    pub address: SocketAddr,
    /// The broker's address for HTTP, if the run uses it.
    pub http: Option<SocketAddr>,
    /// The topics with numbered records.
    pub lanes: Vec<Rc<Lane>>,
    /// The output.
    pub report: Report,
    /// The time between two bursts of a writer.
    pub interval: Cell<Duration>,
    /// Whether the clients must stop changing the broker's data.
    pub is_paused: Cell<bool>,
    /// Whether a topic beside the lanes may exist.
    pub has_extra_topic: Cell<bool>,
    /// The newest timestamp that the broker has given to a record, in milliseconds.
    pub broker_time: Cell<i64>,
    /// When the broker recovered from the last fault. `None` during a fault.
    pub healthy_since: Cell<Option<Instant>>,
}

impl Load {
    /// A load without clients.
    pub fn new(address: SocketAddr, http: Option<SocketAddr>) -> Rc<Self> {
        Rc::new(Self {
            address,
            http,
            lanes: Lane::all(),
            report: Report::new(),
            interval: Cell::new(Duration::from_millis(100)),
            is_paused: Cell::new(false),
            has_extra_topic: Cell::new(false),
            broker_time: Cell::new(0),
            healthy_since: Cell::new(Some(Instant::now())),
        })
    }

    /// Creates the topics and starts the clients. A task ends only if it finds a problem.
    pub async fn start(self: &Rc<Self>, random: &mut Rng) -> Result<JoinSet<Result<()>>> {
        let topics = self.lanes.iter().map(|lane| lane.new_topic());
        for (_, result) in self.client()?.admin().create_topics(topics).await? {
            result?;
        }
        let mut tasks = JoinSet::new();
        for lane in &self.lanes {
            if lane.kind != Kind::Transactional {
                tasks.spawn_local(writers::write(self.clone(), lane.clone(), random.fork()));
            }
            tasks.spawn_local(readers::read(self.clone(), lane.clone()));
        }
        tasks.spawn_local(writers::write_transactions(self.clone(), random.fork()));
        tasks.spawn_local(churn::topics(self.clone(), random.fork()));
        tasks.spawn_local(churn::connections(self.clone(), random.fork()));
        if let Some(address) = self.http {
            tasks.spawn_local(churn::http_requests(self.clone(), address));
        }
        Ok(tasks)
    }

    /// A client with its own connections.
    pub fn client(&self) -> Result<Kafka> {
        Ok(Kafka::builder([self.address.to_string()]).client_id("soak").on_current_runtime().build()?)
    }

    /// Runs an operation that may fail only if it overlaps with a fault. Counts its successes under `name`.
    pub async fn attempt<T>(&self, name: &str, operation: impl Future<Output = Result<T>>) -> Option<T> {
        let start = Instant::now();
        match operation.await {
            Ok(value) => {
                self.report.count(name, 1);
                return Some(value);
            }
            Err(error) if self.healthy_since.get().is_some_and(|since| since < start) => {
                self.report.check(Err(error.context(format!("{name}: failed without a fault"))));
            }
            Err(_) => self.report.count("operations that failed during a fault", 1),
        }
        sleep(Duration::from_millis(500)).await;
        None
    }

    /// Waits until every lane has carried a record that was sent after this call.
    pub async fn await_progress(&self) -> Result<()> {
        let sent: Vec<u64> = self.lanes.iter().map(|lane| lane.sent.get()).collect();
        for (lane, sent) in self.lanes.iter().zip(sent) {
            ensure!(within(PATIENCE, async || lane.read.get() > sent).await, stuck(lane));
        }
        Ok(())
    }

    /// Pauses the clients, and waits until exactly the acknowledged records have been read.
    pub async fn drain(&self) -> Result<()> {
        self.is_paused.set(true);
        for lane in &self.lanes {
            let is_drained = async || lane.sent == lane.acknowledged && lane.read == lane.acknowledged;
            ensure!(within(PATIENCE, is_drained).await, stuck(lane));
        }
        ensure!(within(PATIENCE, async || !self.has_extra_topic.get()).await, "a topic was not deleted");
        Ok(())
    }
}

fn stuck(lane: &Lane) -> String {
    let (sent, acknowledged, read) = (lane.sent.get(), lane.acknowledged.get(), lane.read.get());
    format!("topic {} is stuck at {sent} sent, {acknowledged} acknowledged and {read} read", lane.topic)
}
