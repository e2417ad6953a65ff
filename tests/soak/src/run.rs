//! The steps of a run.

use std::{process, rc::Rc, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use clap::ValueEnum;
use fastrand::Rng;
use ottla_testing_internal::PATIENCE;
use serde_json::{Value, json};
use tokio::{
    select,
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep},
};

use crate::{
    Options,
    broker::{Addresses, Broker},
    faults::Fault,
    http,
    load::Load,
    metrics::Scrape,
    readers,
    report::Report,
    resources::{Resources, Sample},
    storage::Storage,
};

/// The number of lines of the broker's log that a failed run prints.
const LOG_LINES: usize = 15;
/// With longer pauses between bursts, a workload would seem to be stuck.
const INTERVAL_MAX: Duration = Duration::from_secs(2);
/// The shortest time under load before the first fault.
const HEALTHY_TIME_MIN: Duration = Duration::from_secs(30);
/// The load sends invalid records and fails jobs on purpose. The refusal of a valid record fails its writer.
const INTENDED_CONDITIONS: [&str; 2] = ["condition=refused-schema", "condition=queue-dead-letters"];

/// Performs a run and prints its summary. Returns whether it has passed.
pub async fn run(options: &Options) -> Result<bool> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let storage = Storage::new(options)?;
    let brokers = Broker::all(options, &storage)?;
    let load = Load::new(options, brokers.iter().map(|it| it.addresses).collect());
    let seed = options.seed.unwrap_or_else(|| fastrand::u64(..));
    let report = &load.report;
    report.event(format!("seed {seed}, {} minutes, {} % of the full load", options.minutes, options.load));

    let mut resources = Vec::from_iter(brokers.iter().map(|_| Resources::default()));
    let mut run =
        Run { options, storage: &storage, brokers: &brokers, load: &load, random: Rng::with_seed(seed) };
    report.check(select! {
        result = run.perform() => result,
        result = watch(&brokers, &mut resources) => result,
        _ = interrupt.recv() => Err(anyhow!("interrupted")),
        _ = terminate.recv() => Err(anyhow!("terminated")),
    });
    for (broker, resources) in brokers.iter().zip(resources) {
        println!("\nbroker {}: {resources}", broker.id);
        report.check(resources.check().with_context(|| format!("broker {}", broker.id)));
        check_log(broker, report);
    }
    for workload in &load.workloads {
        report.count("records acknowledged", workload.acknowledged.get());
        report.count("records read", workload.read.get());
        report.count(&format!("records read of topic {}", workload.topic), workload.read.get());
        report.count("bytes of values", workload.acknowledged.get() * workload.size as u64);
    }
    println!("this program: {}\n", Sample::take(process::id())?);
    report.print_summary();
    Ok(report.has_passed())
}

fn check_log(broker: &Broker<'_>, report: &Report) {
    if let Some(line) = broker.log_lines().find(|line| line.contains("panicked")) {
        report.check(Err(anyhow!("broker {} logged: {line}", broker.id)));
    }
    let lines = broker.log_lines().count();
    if !report.has_passed() {
        println!("the end of its log:");
        broker.log_lines().skip(lines.saturating_sub(LOG_LINES)).for_each(|line| println!("  {line}"));
    }
    report.count("lines in the logs", lines as u64);
    let full = broker.log_lines().filter(|line| line.contains("the disk is full")).count();
    report.count("lines in the logs about a full disk", full as u64);
}

/// Measures the brokers every second. Returns only if one ends by itself.
async fn watch(brokers: &[Broker<'_>], resources: &mut [Resources]) -> Result<()> {
    loop {
        sleep(Duration::from_secs(1)).await;
        for (broker, resources) in brokers.iter().zip(&mut *resources) {
            if let Some(pid) = broker.pid()?
                && let Ok(sample) = Sample::take(pid)
            {
                resources.add(pid, sample);
            }
        }
    }
}

struct Run<'a> {
    options: &'a Options,
    storage: &'a Storage,
    brokers: &'a [Broker<'a>],
    load: &'a Rc<Load>,
    random: Rng,
}

impl Run<'_> {
    async fn perform(&mut self) -> Result<()> {
        // The files of `--log` may have the lines of earlier runs.
        let earlier_lines = Vec::from_iter(self.brokers.iter().map(|it| it.log_lines().count()));
        for broker in self.brokers {
            broker.start().await?;
            let Addresses { kafka, http, mqtt } = broker.addresses;
            self.load
                .report
                .event(format!("broker {}: Kafka on {kafka}, HTTP on {http}, MQTT on {mqtt}", broker.id));
        }
        let mut clients = self.load.start(&mut self.random).await?;
        select! {
            result = self.phases(&earlier_lines) => result?,
            Some(result) = clients.join_next() => result??,
        }
        clients.shutdown().await;
        for broker in self.brokers {
            broker.stop().await?;
        }
        self.storage.check(self.options)
    }

    async fn phases(&mut self, earlier_lines: &[usize]) -> Result<()> {
        self.load.await_progress(None).await?;
        let start = Instant::now();
        self.load.healthy_since.set(Some(start));
        self.check_health(earlier_lines).await?;
        let mut faults = self.options.faults.clone();
        if faults.is_empty() {
            faults.extend(Fault::value_variants().iter().filter(|it| it.applies(self.options)));
        }
        self.cause_faults(&faults, faults.len(), start + self.length() / 3).await?;
        let earlier = self.drain_and_scrape().await?;

        self.load.report.event("no restarts from here on");
        self.load.is_paused.set(false);
        faults.retain(|fault| !fault.restarts());
        self.cause_faults(&faults, 1, start + self.length()).await?;
        if let Some((mut scrape, earlier)) = self.drain_and_scrape().await?.zip(earlier) {
            // The groups commit in the background, and the brokers cache their lag.
            let end = Instant::now() + PATIENCE;
            while scrape.check(&earlier, &self.load.workloads).is_err() && Instant::now() < end {
                sleep(Duration::from_secs(2)).await;
                scrape = self.scrape().await?;
            }
            self.load.report.check(scrape.check(&earlier, &self.load.workloads));
            self.load.report.event("compared the metrics with the load");
        }
        self.read_again().await
    }

    /// Runs the highest load without a fault. No broker may have raised a warning or a problem by then.
    async fn check_health(&self, earlier_lines: &[usize]) -> Result<()> {
        self.load.interval.set(self.load.scaled(Duration::from_millis(25)).min(INTERVAL_MAX));
        sleep((self.length() / 20).max(HEALTHY_TIME_MIN)).await;
        let admin = self.load.client()?.admin();
        let report = &self.load.report;
        for broker in admin.describe_cluster().await?.brokers {
            // This call repeats all measurements.
            let answer = admin.operate(broker.id, r#""conditions""#.into()).await?.unwrap_or_default();
            let unknown = &serde_json::from_slice::<Value>(&answer)?["Ok"]["unknown"];
            ensure!(*unknown == json!([]), "broker {} has unknown conditions: {unknown}", broker.id);
        }
        // The log also has the cases that have ended.
        let is_fault =
            |line: &String| line.contains("condition=") && (line.contains("WARN") || line.contains("ERROR"));
        for (broker, earlier) in self.brokers.iter().zip(earlier_lines) {
            for line in broker
                .log_lines()
                .skip(*earlier)
                .filter(is_fault)
                .filter(|it| !INTENDED_CONDITIONS.iter().any(|code| it.contains(code)))
            {
                report.check(Err(anyhow!("broker {} raised a condition without a fault: {line}", broker.id)));
            }
        }
        report.event("checked the conditions before the first fault");
        Ok(())
    }

    /// Alternates between calm and a fault. Every fault has its turn before one is repeated.
    async fn cause_faults(&mut self, faults: &[Fault], turns_min: usize, end: Instant) -> Result<()> {
        let mut pending = Vec::new();
        for _ in (0..).take_while(|turn| *turn < turns_min || Instant::now() < end) {
            // From 25 to 800 ms under the full load.
            let interval = Duration::from_millis(25 << self.random.u8(..6));
            self.load.interval.set(self.load.scaled(interval).min(INTERVAL_MAX));
            let calm = (self.length() / 60).min(Duration::from_secs(30));
            sleep(calm.mul_f64(0.5 + self.random.f64())).await;
            // A restart must not rescue a workload that is stuck.
            self.load.await_progress(None).await?;
            if pending.is_empty() {
                pending.extend(faults);
                self.random.shuffle(&mut pending);
            }
            if let Some(fault) = pending.pop() {
                self.survive(fault).await.with_context(|| format!("fault {fault:?}"))?;
            }
            for broker in self.brokers {
                self.load.report.event(format!("  broker {}: {}", broker.id, sample(broker)?));
            }
            if let Storage::Servers(servers) = self.storage {
                self.load.report.event(format!("  {}", servers.check_size()?));
            }
        }
        Ok(())
    }

    async fn survive(&mut self, fault: Fault) -> Result<()> {
        let load = self.load;
        let broker = &self.brokers[self.random.usize(..self.brokers.len())];
        let target = match fault {
            Fault::PostgresRestart | Fault::BucketRestart => String::new(),
            _ => format!(" for broker {}", broker.id),
        };
        load.report.event(format!("{fault:?}{target}, with bursts every {:.0?}", load.interval.get()));
        load.healthy_since.set(None);
        fault.cause(broker, load, &mut self.random).await?;
        let end = Instant::now();
        load.await_progress(None).await?;
        load.report.event(format!("  recovered in {:.1?}", end.elapsed()));
        // This costs as much under a low load, so it must be rarer then.
        if fault.restarts() || self.random.u32(..100) < self.options.load {
            self.read_again().await?;
        }
        load.healthy_since.set(Some(Instant::now()));
        load.report.count(&format!("faults: {fault:?}"), 1);
        Ok(())
    }

    async fn read_again(&self) -> Result<()> {
        for workload in &self.load.workloads {
            let result = readers::read_again(self.load, workload).await;
            result.with_context(|| format!("reading topic {} again", workload.topic))?;
        }
        Ok(())
    }

    async fn drain_and_scrape(&self) -> Result<Option<Scrape>> {
        self.load.drain().await?;
        if !self.load.uses_http {
            return Ok(None);
        }
        let scrape = self.scrape().await?;
        // If memory grows, these lines show where.
        for line in scrape.text.lines().filter(|line| line.starts_with("ottla_memory_bytes")) {
            self.load.report.event(line);
        }
        Ok(Some(scrape))
    }

    async fn scrape(&self) -> Result<Scrape> {
        let mut text = String::new();
        let mut samples = Vec::new();
        for broker in self.brokers {
            text += &http::get(broker.addresses.http, "/metrics").await?;
            samples.push(sample(broker)?);
        }
        let acknowledged = self.load.workloads.iter().map(|workload| workload.acknowledged.get()).collect();
        Ok(Scrape { text, acknowledged, samples })
    }

    fn length(&self) -> Duration {
        Duration::from_secs(60) * self.options.minutes
    }
}

fn sample(broker: &Broker<'_>) -> Result<Sample> {
    Sample::take(broker.pid()?.context("the broker is not running")?)
}
