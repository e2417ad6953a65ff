//! Producers of 16 KiB batches at a fixed rate. Each has a thread, a connection and a partition.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;
use ottla_bench_harness::failure::{Doing, Result};

use crate::{
    client::{Client, Topic},
    frames::{self, Batch, Template, groups::expect_none},
    generator::latencies,
    rows::{Context, Figures},
};

/// The number of partitions, and of producers.
pub const PARTITIONS: i32 = 8;
/// The time between two requests of a producer.
const INTERVAL: Duration = Duration::from_millis(8);

/// The start and the latency of each request.
pub type Samples = Vec<(Instant, Duration)>;

/// The latencies of the producers while the broker is quiet, and while it is busy with other work.
pub struct Disturbance {
    quiet: Histogram<u64>,
    busy: Histogram<u64>,
}

impl Disturbance {
    /// No latencies yet.
    pub fn new() -> Disturbance {
        Disturbance { quiet: latencies(), busy: latencies() }
    }

    /// Produces during a `quiet` time, and then during `work`. That returns for how long before its end the
    /// broker was busy.
    pub fn turn(
        &mut self,
        context: &Context,
        addr: SocketAddr,
        topic: &Topic,
        quiet: Duration,
        work: impl FnOnce() -> Result<Duration>,
    ) -> Result<()> {
        let (phases, samples) = during(context, addr, topic, || {
            context.pause(Duration::from_millis(300))?;
            let start = Instant::now();
            context.pause(quiet)?;
            let quiet = start..Instant::now();
            let busy = work()?;
            let end = Instant::now();
            // Requests that the end of the work has delayed must still be sent.
            context.pause(Duration::from_millis(100))?;
            Ok([quiet, end - busy..end])
        })?;
        for (phase, total) in phases.iter().zip([&mut self.quiet, &mut self.busy]) {
            for (_, time) in samples.iter().filter(|(start, _)| phase.contains(start)) {
                total.saturating_record(time.as_nanos() as u64);
            }
        }
        Ok(())
    }

    /// Adds the figures of all turns. `prefix` comes before each name.
    pub fn report(&self, prefix: &str, figures: &mut Figures) {
        for (phase, total) in [("quiet", &self.quiet), ("busy", &self.busy)] {
            figures.set(format!("{prefix}{phase}.requests"), total.len() as f64);
            figures.set_latencies(&format!("{prefix}{phase}."), total);
        }
        let [quiet, busy] = [&self.quiet, &self.busy].map(|total| total.value_at_quantile(0.99) as f64);
        figures.set(format!("{prefix}p99_ratio"), busy / quiet);
    }
}

/// Produces to each partition of the topic while `work` runs.
pub fn during<T>(
    context: &Context,
    addr: SocketAddr,
    topic: &Topic,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, Samples)> {
    let template = &frames::produce(&topic.name, &Batch::filled(16 << 10, 100, context.now_ms()));
    let (done, start) = (&AtomicBool::new(false), Instant::now());
    thread::scope(|scope| {
        let producers = Vec::from_iter((0..topic.partitions).map(|partition| {
            let due = start + INTERVAL * partition as u32 / topic.partitions as u32;
            scope.spawn(move || produce(addr, template, partition, due, done))
        }));
        let outcome = work();
        done.store(true, Ordering::Relaxed);
        let mut samples = Samples::new();
        for producer in producers {
            samples.extend(producer.join().expect("a producer does not panic")?);
        }
        Ok((outcome?, samples))
    })
}

fn produce(
    addr: SocketAddr,
    template: &Template,
    partition: i32,
    mut due: Instant,
    done: &AtomicBool,
) -> Result<Samples> {
    let mut client = Client::connect(addr, Duration::from_secs(60)).doing("connect")?;
    let mut frame = template.frame();
    template.patch(&mut frame, 0, partition);
    let mut samples = Samples::new();
    while !done.load(Ordering::Relaxed) {
        // A request that waits for the previous response counts from when it was due. Otherwise, a long stall
        // would be a single sample.
        let start = due.checked_duration_since(Instant::now()).map_or(due, |early| {
            thread::sleep(early);
            Instant::now()
        });
        let response = client.call(&frame).doing("produce")?;
        samples.push((start, start.elapsed()));
        expect_none("produce", frames::read_produced(&response).doing("produce")?.1)?;
        due += INTERVAL;
    }
    Ok(samples)
}
