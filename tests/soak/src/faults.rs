//! The faults. Each one affects only the broker's process or its file system.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use fastrand::Rng;
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use crate::{
    broker::{Broker, DESCRIPTORS_MAX},
    http,
    load::Load,
    readers,
};

const DAY_SECONDS: i64 = 86_400;

/// A fault that the broker must survive.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Fault {
    /// SIGKILL, and a new start
    Kill,
    /// SIGTERM, and a new start
    Stop,
    /// The disk has no room
    FullDisk,
    /// SIGKILL, and a new start while the disk has no room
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
}

impl Fault {
    /// Whether the fault starts a new process.
    pub fn restarts(self) -> bool {
        matches!(self, Self::Kill | Self::Stop | Self::KillOnFullDisk)
    }

    /// Causes the fault, and removes its cause after some seconds.
    pub async fn cause(self, broker: &Broker<'_>, load: &Load, random: &mut Rng) -> Result<()> {
        let length = Duration::from_millis(random.u64(4000..12_000));
        match self {
            Self::Kill => {
                broker.kill();
                broker.start().await
            }
            Self::Stop => {
                broker.stop().await?;
                broker.start().await
            }
            Self::FullDisk | Self::KillOnFullDisk => {
                keep_full(broker, length).await?;
                if self.restarts() {
                    broker.kill();
                    broker.disk.fill()?;
                    broker.start().await?;
                    keep_full(broker, length / 2).await?;
                }
                load.report.check(serves_readers(load).await.context("on a full disk"));
                broker.disk.free()
            }
            Self::ClockAhead => jump(broker, load, random.i64(600..30 * DAY_SECONDS), length).await,
            Self::ClockBehind => jump(broker, load, -random.i64(600..DAY_SECONDS), length).await,
            Self::NoDescriptors => {
                broker.limit_descriptors(random.u64(3..40))?;
                sleep(length).await;
                broker.limit_descriptors(DESCRIPTORS_MAX)
            }
            Self::KafkaFlood => flood(load, load.address, length).await,
            Self::HttpFlood => flood(load, load.http.unwrap_or(load.address), length).await,
        }
    }
}

/// Also takes the space that the broker frees meanwhile.
async fn keep_full(broker: &Broker<'_>, length: Duration) -> Result<()> {
    let end = Instant::now() + length;
    while Instant::now() < end {
        broker.disk.fill()?;
        sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

async fn serves_readers(load: &Load) -> Result<()> {
    if let Some(address) = load.http {
        http::get(address, "/healthz").await?;
    }
    readers::read_again(load, &load.lanes[0]).await
}

async fn jump(broker: &Broker<'_>, load: &Load, seconds: i64, length: Duration) -> Result<()> {
    for (shift, wait) in [(seconds, length), (0, Duration::from_secs(3))] {
        broker.shift_clock(shift)?;
        sleep(wait).await;
        load.await_progress().await?;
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
