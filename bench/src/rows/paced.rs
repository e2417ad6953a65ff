//! Produces at a fixed rate, from a thread of its own.
//!
//! Invariant: a latency counts from when its request was due, even if the request had to wait for a free slot.
//! So a stall of the broker counts for every request that it delays.

use std::{
    num::NonZeroU64,
    ops::Range,
    sync::OnceLock,
    thread,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::Broker,
    failure::{Doing, Result},
    process,
};

use crate::{
    calls::Calls,
    client::Topic,
    frames::{self, Batch, groups::expect_none},
    generator::{Outcome, latencies},
    rows::{Context, Figures, Reading, Used},
};

/// The load of `steady`.
pub const SMALL: Load =
    Load { rate: 5000, batch_bytes: 1 << 10, partitions: 16, backlog_max: Duration::from_secs(20) };
/// The load of `steady-wide`.
pub const WIDE: Load = Load { rate: 3000, batch_bytes: 16 << 10, partitions: 256, ..SMALL };
/// The load of `light-wide`.
pub const LIGHT: Load = Load { rate: 500, partitions: WIDE.partitions, ..SMALL };
const CONNECTIONS: usize = 16;
/// The default of Java's `max.in.flight.requests.per.connection`.
const IN_FLIGHT: u8 = 5;
/// How long a response may take.
const PATIENCE: Duration = Duration::from_secs(60);

/// Evenly spaced requests, which go to the connections and to the partitions in turn.
#[derive(Clone, Copy)]
pub struct Load {
    /// Requests per second.
    pub rate: u32,
    /// The length of each request's batch.
    pub batch_bytes: usize,
    /// The number of partitions.
    pub partitions: i32,
    /// The broker is overloaded if a request cannot be sent for this long.
    pub backlog_max: Duration,
}

impl Load {
    /// The batch of each request.
    pub fn batch(&self, context: &Context) -> Batch {
        Batch::filled(self.batch_bytes, 100, context.now_ms())
    }
}

/// A measured part of the time of a load.
pub struct Phase {
    time: Range<Instant>,
    used: Used,
}

impl Phase {
    /// The time in which `work` runs, and its result.
    pub fn of<T>(context: &Context, broker: &Broker, work: impl FnOnce() -> Result<T>) -> Result<(Phase, T)> {
        let before = Reading::take(context, broker)?;
        let start = Instant::now();
        let result = work()?;
        Ok((
            Phase { time: start..Instant::now(), used: Reading::take(context, broker)?.since(before) },
            result,
        ))
    }

    /// Waits for the warm-up, and then for the measured round.
    pub fn after_warm_up(context: &Context, broker: &Broker) -> Result<Phase> {
        context.pause(context.fixed_warm_up(broker.kind()))?;
        Ok(Phase::of(context, broker, || context.pause(context.fixed_round()))?.0)
    }
}

/// The times of all requests of a load.
pub struct Samples {
    load: Load,
    /// When each request was due, sent and answered.
    times: Vec<[Instant; 3]>,
    /// The CPU time of the thread that sent them.
    cpu: Duration,
    /// Whether the load ended early, because the broker was too slow.
    pub overloaded: bool,
}

impl Samples {
    /// Adds the figures of the requests that were due in a phase. Fails if the broker was overloaded.
    pub fn report(&self, prefix: &str, phase: &Phase, figures: &mut Figures) -> Result<()> {
        if self.overloaded {
            return Err(format!("the broker fell {:?} behind the load", self.load.backlog_max).into());
        }
        let mut latency = latencies();
        let mut lateness = latencies();
        let mut end = phase.time.end;
        for &[due, sent, answered] in self.times.iter().filter(|[due, ..]| phase.time.contains(due)) {
            latency.saturating_record((answered - due).as_nanos() as u64);
            lateness.saturating_record((sent - due).as_nanos() as u64);
            end = end.max(answered);
        }
        let requests = latency.len();
        let elapsed = end - phase.time.start;
        if requests == 0 {
            return Err("no request was due during the measurement".into());
        }
        let bytes = requests * self.load.batch_bytes as u64;
        let own_cpu = phase.used.own_cpu + self.cpu.mul_f64(requests as f64 / self.times.len() as f64);
        let outcome = Outcome { elapsed, requests, bytes, latency, per_second: Vec::new() };
        figures.set_round(prefix, &outcome, &Used { own_cpu, ..phase.used.clone() });
        figures.set_latencies(&format!("{prefix}sent_late_"), &lateness);
        Ok(())
    }
}

/// Sends a load for its warm-up and its measured round.
pub fn measure(
    context: &Context,
    broker: &Broker,
    topic: &Topic,
    load: Load,
    prefix: &str,
    figures: &mut Figures,
) -> Result<()> {
    context.settle()?;
    let (phase, samples) = during(context, broker, topic, load, || Phase::after_warm_up(context, broker))?;
    samples.report(prefix, &phase, figures)
}

/// Sends all requests of a load that become due while `work` runs.
pub fn during<T>(
    context: &Context,
    broker: &Broker,
    topic: &Topic,
    load: Load,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, Samples)> {
    let end = OnceLock::new();
    thread::scope(|scope| {
        let sender = scope.spawn(|| send(context, broker, topic, load, &end));
        let result = work();
        end.get_or_init(Instant::now);
        let samples = sender.join().expect("the sender does not panic")?;
        Ok((result?, samples))
    })
}

fn send(
    context: &Context,
    broker: &Broker,
    topic: &Topic,
    load: Load,
    end: &OnceLock<Instant>,
) -> Result<Samples> {
    rustix::thread::set_current_timer_slack(NonZeroU64::new(1)).doing("make timers exact")?;
    let mut calls = Calls::connect(broker.addr(), CONNECTIONS, &context.interrupted)?;
    let template = frames::produce(&topic.name, &load.batch(context));
    let mut frame = template.frame();
    let mut schedule = Schedule::new(load);
    let mut times = Vec::new();
    let started = Instant::now();
    let mut deadline = started + PATIENCE;
    while !schedule.is_done() {
        let now = Instant::now();
        if now > deadline {
            return Err(format!("requests got no response within {} s", PATIENCE.as_secs()).into());
        }
        while let Some(number) = schedule.take(now - started) {
            template.patch(&mut frame, 0, (number % load.partitions as usize) as i32);
            calls.send(number % CONNECTIONS, number, &frame)?;
        }
        for answer in calls.wait_exactly(schedule.next_due().map_or(deadline, |due| started + due))? {
            expect_none("produce", frames::read_produced(&answer.frame).doing("produce")?.1)?;
            times.push([started + schedule.answered(answer.tag), answer.sent, answer.at]);
            deadline = answer.at + PATIENCE;
        }
        schedule.end = end.get().map_or(Duration::MAX, |end| *end - started);
    }
    Ok(Samples { load, times, cpu: process::own_cpu(), overloaded: schedule.overloaded })
}

/// When each request is due, and whether it can be sent. Times count from the start. The connections get the
/// requests in turn.
struct Schedule {
    load: Load,
    /// No request is due from this time on.
    end: Duration,
    /// The number of requests that each connection has sent.
    sent: [usize; CONNECTIONS],
    in_flight: [u8; CONNECTIONS],
    overloaded: bool,
}

impl Schedule {
    fn new(load: Load) -> Schedule {
        Schedule {
            load,
            end: Duration::MAX,
            sent: [0; CONNECTIONS],
            in_flight: [0; CONNECTIONS],
            overloaded: false,
        }
    }

    fn due(&self, number: usize) -> Duration {
        Duration::from_secs(number as u64) / self.load.rate
    }

    /// The earliest unsent request among the connections with a free slot.
    fn next(&self) -> Option<usize> {
        let free = (0..CONNECTIONS).filter(|&connection| self.in_flight[connection] < IN_FLIGHT);
        let first = free.map(|connection| self.sent[connection] * CONNECTIONS + connection).min();
        first.filter(|&number| self.due(number) < self.end && !self.overloaded)
    }

    fn next_due(&self) -> Option<Duration> {
        self.next().map(|number| self.due(number))
    }

    /// The number of a request to send now.
    fn take(&mut self, now: Duration) -> Option<usize> {
        let number = self.next()?;
        if now.checked_sub(self.due(number))? > self.load.backlog_max {
            self.overloaded = true;
            return None;
        }
        self.sent[number % CONNECTIONS] += 1;
        self.in_flight[number % CONNECTIONS] += 1;
        Some(number)
    }

    /// Frees the slot of a request. Returns when it was due.
    fn answered(&mut self, number: usize) -> Duration {
        self.in_flight[number % CONNECTIONS] -= 1;
        self.due(number)
    }

    fn is_done(&self) -> bool {
        self.next().is_none() && self.in_flight == [0; CONNECTIONS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn each_millisecond(end: Duration) -> Schedule {
        Schedule { end, ..Schedule::new(Load { rate: 1000, backlog_max: Duration::from_secs(1), ..SMALL }) }
    }

    fn take_all(schedule: &mut Schedule, now_ms: u64) -> Vec<usize> {
        std::iter::from_fn(|| schedule.take(Duration::from_millis(now_ms))).collect()
    }

    #[test]
    fn a_request_is_sent_when_it_is_due() {
        let mut schedule = each_millisecond(Duration::from_millis(5));
        assert_eq!(take_all(&mut schedule, 2), [0, 1, 2]);
        assert_eq!(schedule.next_due(), Some(Duration::from_millis(3)));
        assert_eq!(take_all(&mut schedule, 100), [3, 4]);
        for number in 0..5 {
            assert!(!schedule.is_done());
            schedule.answered(number);
        }
        assert!(schedule.is_done() && !schedule.overloaded);
    }

    #[test]
    fn a_request_that_waited_for_a_slot_keeps_its_due_time() {
        let mut schedule = each_millisecond(Duration::from_secs(1));
        assert_eq!(take_all(&mut schedule, 500).len(), 80);
        assert_eq!(schedule.next_due(), None);
        schedule.answered(3);
        assert_eq!(take_all(&mut schedule, 600), [83]);
        assert_eq!(schedule.answered(83), Duration::from_millis(83));
    }

    #[test]
    fn a_long_backlog_ends_the_step() {
        let mut schedule = each_millisecond(Duration::from_secs(5));
        assert_eq!(take_all(&mut schedule, 0), [0]);
        assert!(take_all(&mut schedule, 1002).is_empty());
        schedule.answered(0);
        assert!(schedule.is_done() && schedule.overloaded);
    }
}
