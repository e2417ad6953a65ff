//! Producers of 16 KiB batches at a fixed rate. Each has a thread, a connection and a partition.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use ottla_bench_harness::failure::{Doing, Result};

use crate::{
    client::{Client, Topic},
    frames::{self, Batch, Template, groups::expect_none},
    rows::Context,
};

/// The time between two requests of a producer.
const INTERVAL: Duration = Duration::from_millis(8);

/// The start and the latency of each request.
pub type Samples = Vec<(Instant, Duration)>;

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
    let mut frame = [&template.head[..], &template.tail[..]].concat();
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
