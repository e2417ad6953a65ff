//! The steps of a run.

use std::{rc::Rc, time::Duration};

use anyhow::{Context, Result, anyhow};
use clap::ValueEnum;
use fastrand::Rng;
use tokio::{
    select,
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep},
};

use crate::{
    Options,
    broker::Broker,
    faults::Fault,
    http,
    load::Load,
    metrics::Scrape,
    readers,
    resources::{Resources, Sample},
};

/// The number of lines of the broker's log that a failed run prints.
const LOG_LINES: usize = 15;

/// Performs a run and prints its summary. Returns whether it has passed.
pub async fn run(options: &Options) -> Result<bool> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let broker = Broker::new(options)?;
    let load = Load::new(broker.address, broker.http);
    let seed = options.seed.unwrap_or_else(|| fastrand::u64(..));
    let report = &load.report;
    report.event(format!("seed {seed}, {} minutes, broker on {}", options.minutes, broker.address));

    let mut resources = Resources::default();
    let mut run = Run { options, broker: &broker, load: &load, random: Rng::with_seed(seed) };
    report.check(select! {
        result = run.perform() => result,
        result = watch(&broker, &mut resources) => result,
        _ = interrupt.recv() => Err(anyhow!("interrupted")),
        _ = terminate.recv() => Err(anyhow!("terminated")),
    });
    report.check(resources.check());
    if let Some(line) = broker.log_lines()?.find(|line| line.contains("panicked")) {
        report.check(Err(anyhow!("the broker logged: {line}")));
    }

    let lines = broker.log_lines()?.count();
    if !report.has_passed() {
        println!("\nthe end of the broker's log:");
        broker.log_lines()?.skip(lines.saturating_sub(LOG_LINES)).for_each(|line| println!("  {line}"));
    }
    report.count("lines in the broker's log", lines as u64);
    let full = broker.log_lines()?.filter(|line| line.contains("the disk is full")).count();
    report.count("lines in the broker's log about a full disk", full as u64);
    for lane in &load.lanes {
        report.count("records acknowledged", lane.acknowledged.get());
        report.count("records read", lane.read.get());
        report.count("bytes of values", lane.acknowledged.get() * lane.size as u64);
    }
    println!("\n{resources}");
    report.print_summary();
    Ok(report.has_passed())
}

/// Measures the broker every second. Returns only if the broker ends by itself.
async fn watch(broker: &Broker<'_>, resources: &mut Resources) -> Result<()> {
    loop {
        sleep(Duration::from_secs(1)).await;
        if let Some(pid) = broker.pid()?
            && let Ok(sample) = Sample::take(pid)
        {
            resources.add(pid, sample);
        }
    }
}

struct Run<'a> {
    options: &'a Options,
    broker: &'a Broker<'a>,
    load: &'a Rc<Load>,
    random: Rng,
}

impl Run<'_> {
    async fn perform(&mut self) -> Result<()> {
        self.broker.start().await?;
        let mut clients = self.load.start(&mut self.random).await?;
        select! {
            result = self.phases() => result?,
            Some(result) = clients.join_next() => result??,
        }
        clients.shutdown().await;
        self.broker.stop().await?;
        self.broker.check_storage()
    }

    async fn phases(&mut self) -> Result<()> {
        let start = Instant::now();
        let mut faults = self.options.faults.clone();
        if faults.is_empty() {
            faults.extend(Fault::value_variants());
        }
        self.cause_faults(&faults, start + self.length() / 3).await?;
        let earlier = self.drain_and_scrape().await?;

        self.load.report.event("no restarts from here on");
        self.load.is_paused.set(false);
        faults.retain(|fault| !fault.restarts());
        self.cause_faults(&faults, start + self.length()).await?;
        if let Some((scrape, earlier)) = self.drain_and_scrape().await?.zip(earlier) {
            self.load.report.check(scrape.check(&earlier, &self.load.lanes));
            self.load.report.event("compared the metrics with the load");
        }
        self.read_again().await
    }

    /// Alternates between calm and a fault. Every fault has its turn before one is repeated.
    async fn cause_faults(&mut self, faults: &[Fault], end: Instant) -> Result<()> {
        let mut pending = Vec::new();
        while Instant::now() < end {
            // From 25 to 800 ms.
            self.load.interval.set(Duration::from_millis(25 << self.random.u8(..6)));
            let calm = (self.length() / 60).min(Duration::from_secs(30));
            sleep(calm.mul_f64(0.5 + self.random.f64())).await;
            if pending.is_empty() {
                pending.extend(faults);
                self.random.shuffle(&mut pending);
            }
            if let Some(fault) = pending.pop() {
                self.survive(fault).await.with_context(|| format!("fault {fault:?}"))?;
            }
        }
        Ok(())
    }

    async fn survive(&mut self, fault: Fault) -> Result<()> {
        let load = self.load;
        load.report.event(format!("{fault:?}, with bursts every {:?}", load.interval.get()));
        load.healthy_since.set(None);
        fault.cause(self.broker, load, &mut self.random).await?;
        let end = Instant::now();
        load.await_progress().await?;
        load.report.event(format!("  recovered in {:.1?}; {}", end.elapsed(), self.sample()?));
        self.read_again().await?;
        load.healthy_since.set(Some(Instant::now()));
        load.report.count(&format!("faults: {fault:?}"), 1);
        Ok(())
    }

    async fn read_again(&self) -> Result<()> {
        for lane in &self.load.lanes {
            let result = readers::read_again(self.load, lane).await;
            result.with_context(|| format!("reading topic {} again", lane.topic))?;
        }
        Ok(())
    }

    async fn drain_and_scrape(&self) -> Result<Option<Scrape>> {
        self.load.drain().await?;
        let Some(address) = self.load.http else { return Ok(None) };
        // The groups commit in the background, and the broker caches their lag.
        sleep(Duration::from_secs(8)).await;
        let text = http::get(address, "/metrics").await?;
        // If memory grows, these lines show where.
        for line in text.lines().filter(|line| line.starts_with("ottla_memory_bytes")) {
            self.load.report.event(line);
        }
        let acknowledged = self.load.lanes.iter().map(|lane| lane.acknowledged.get()).collect();
        Ok(Some(Scrape { text, acknowledged, sample: self.sample()? }))
    }

    fn sample(&self) -> Result<Sample> {
        Sample::take(self.broker.pid()?.context("the broker is not running")?)
    }

    fn length(&self) -> Duration {
        Duration::from_secs(60) * self.options.minutes
    }
}
