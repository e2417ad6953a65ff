//! The faults. Each one affects only a broker's process or its storage.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use fastrand::Rng;
use ottla_testing_internal::PATIENCE;
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use crate::{
    Options,
    broker::{Broker, DESCRIPTORS_MAX},
    http,
    load::Load,
    readers,
    workload::Kind,
};

const DAY_SECONDS: i64 = 86_400;

/// A fault that the broker must survive.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Fault {
    /// SIGKILL, and a new start
    Kill,
    /// SIGTERM, and a new start
    Stop,
    /// The disk has no space
    FullDisk,
    /// SIGKILL, and a new start while the disk has no space
    KillOnFullDisk,
    /// The clock jumps ahead by up to 30 days, and later back
    ClockAhead,
    /// The clock jumps back by up to a day, and later ahead
    ClockBehind,
    /// The limit of open files falls below the number in use
    NoDescriptors,
    /// More connections arrive than the broker has descriptors
    KafkaFlood,
    /// The same on the HTTP port
    HttpFlood,
    /// Postgres stops or crashes, and starts again
    PostgresRestart,
    /// MinIO is killed, and starts again
    BucketRestart,
}

impl Fault {
    /// Whether the fault starts a new process.
    pub fn restarts(self) -> bool {
        matches!(
            self,
            Self::Kill | Self::Stop | Self::KillOnFullDisk | Self::PostgresRestart | Self::BucketRestart
        )
    }

    /// Whether a run with these options can have the fault.
    pub fn applies(self, options: &Options) -> bool {
        match self {
            Self::Kill | Self::Stop | Self::KafkaFlood | Self::HttpFlood => true,
            Self::PostgresRestart | Self::BucketRestart => options.cluster,
            _ => !options.cluster,
        }
    }

    /// Causes the fault, and removes its cause after some seconds.
    pub async fn cause(self, broker: &Broker<'_>, load: &Load, random: &mut Rng) -> Result<()> {
        let length = Duration::from_millis(random.u64(4000..12_000));
        match self {
            Self::Kill => {
                broker.kill();
                start_again(broker, load, random).await
            }
            Self::Stop => {
                broker.stop().await?;
                start_again(broker, load, random).await
            }
            Self::FullDisk | Self::KillOnFullDisk => {
                await_full(broker, load).await?;
                keep_full(broker, length).await?;
                if self.restarts() {
                    broker.kill();
                    broker.storage.disk()?.fill()?;
                    broker.start().await?;
                    keep_full(broker, length / 2).await?;
                }
                load.report.check(serves_readers(load).await.context("on a full disk"));
                broker.storage.disk()?.free()
            }
            Self::ClockAhead => jump(broker, load, random.i64(600..30 * DAY_SECONDS), length).await,
            Self::ClockBehind => jump(broker, load, -random.i64(600..DAY_SECONDS), length).await,
            Self::NoDescriptors => {
                broker.limit_descriptors(random.u64(3..40))?;
                sleep(length).await;
                broker.limit_descriptors(DESCRIPTORS_MAX)
            }
            Self::KafkaFlood => flood(load, broker.addresses.kafka, length).await,
            Self::HttpFlood => flood(load, broker.addresses.http, length).await,
            Self::PostgresRestart => {
                let postgres = &broker.storage.servers()?.postgres;
                if random.bool() {
                    postgres.borrow_mut().stop()
                } else {
                    postgres.borrow_mut().kill()
                }
                sleep(length).await;
                postgres.borrow_mut().start_again();
                Ok(())
            }
            Self::BucketRestart => {
                let s3 = &broker.storage.servers()?.s3;
                s3.borrow_mut().kill();
                sleep(length).await;
                s3.borrow_mut().start_again();
                Ok(())
            }
        }
    }
}

/// In a cluster, the other brokers must first take over in half of the cases.
async fn start_again(broker: &Broker<'_>, load: &Load, random: &mut Rng) -> Result<()> {
    if load.is_cluster() && random.bool() {
        load.await_progress(None).await.context("without the broker")?;
    }
    broker.start().await
}

/// Fills the disk, and raises the load until the broker notices. A low load would fit into the files that it has allocated.
async fn await_full(broker: &Broker<'_>, load: &Load) -> Result<()> {
    let interval = load.interval.replace(Duration::from_millis(50));
    let end = Instant::now() + 2 * PATIENCE;
    while load.uses_http && !http::get(load.any_http(), "/metrics").await?.contains("\nottla_disk_full 1") {
        ensure!(Instant::now() < end, "the broker does not report the full disk");
        keep_full(broker, Duration::from_millis(500)).await?;
    }
    load.interval.set(interval);
    Ok(())
}

/// Also takes the space that the broker frees meanwhile.
async fn keep_full(broker: &Broker<'_>, length: Duration) -> Result<()> {
    let end = Instant::now() + length;
    while Instant::now() < end {
        broker.storage.disk()?.fill()?;
        sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

async fn serves_readers(load: &Load) -> Result<()> {
    if load.uses_http {
        http::get(load.any_http(), "/healthz").await?;
    }
    readers::read_again(load, &load.workloads[0]).await
}

async fn jump(broker: &Broker<'_>, load: &Load, seconds: i64, length: Duration) -> Result<()> {
    for (shift, wait) in [(seconds, length), (0, Duration::from_secs(3))] {
        broker.shift_clock(shift)?;
        sleep(wait).await;
        // Scheduled records are not due while the clock is behind.
        load.await_progress((shift < 0).then_some(Kind::Scheduled)).await?;
        let seen = load.broker_time.get() / 1000 - UNIX_EPOCH.elapsed()?.as_secs() as i64;
        ensure!(
            (seen - shift).abs() < 120,
            "the jump did not arrive: the broker's clock is off by {seen} s instead of {shift} s. Use libfaketime \
             and a dynamically linked broker, or select other faults with --faults"
        );
        load.report.count("clock jumps seen in the broker's timestamps", 1);
    }
    Ok(())
}

async fn flood(load: &Load, address: std::net::SocketAddr, length: Duration) -> Result<()> {
    let mut connections = Vec::new();
    for _ in 0..DESCRIPTORS_MAX + 100 {
        // Connecting hangs when the listener's backlog is full.
        let Ok(connection) = timeout(Duration::from_secs(2), TcpStream::connect(address)).await else {
            break;
        };
        connections.extend(connection.ok());
    }
    load.report.count("connections in floods", connections.len() as u64);
    sleep(length).await;
    Ok(())
}
