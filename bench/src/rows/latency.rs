//! The row `latency`: the latency of producing at fixed, rising rates.
//!
//! Invariant: a latency counts from when its request was due, even if the request had to wait for a free slot.
//! So a stall of the broker counts for every request that it delays.

use std::{
    num::NonZeroU64,
    panic::resume_unwind,
    thread,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;
use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
};

use crate::{
    calls::Calls,
    client::{Topic, create_topic},
    frames::{self, Batch, groups::expect_none},
    generator::{Outcome, latencies},
    rows::{Context, Figures, Reading, blame},
};

/// The requests per second of each step.
pub const RATES: [u32; 7] = [1000, 2000, 5000, 10_000, 20_000, 40_000, 80_000];
/// Each connection has a partition of its own.
const CONNECTIONS: usize = 16;
/// The default of Java's `max.in.flight.requests.per.connection`.
const IN_FLIGHT: u8 = 5;
/// A broker is overloaded if a request cannot be sent for this long.
const BACKLOG_MAX: Duration = Duration::from_secs(1);
/// How long the last responses may take.
const PATIENCE: Duration = Duration::from_secs(60);

/// The row `latency`.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    let mut broker = context.start(kind)?;
    let topic = Topic::on(&broker, "latency", CONNECTIONS as i32);
    create_topic(context, &mut broker, &topic)?;
    // The steps have their own thread, because brokers would inherit the timer slack of the main thread.
    let steps = thread::scope(|scope| scope.spawn(|| steps(context, &broker, &topic)).join());
    let steps = steps.unwrap_or_else(|panic| resume_unwind(panic));
    let mut figures = steps.map_err(|failure| blame(&mut broker, failure))?;
    figures.set_totals(&broker)?;
    Ok(figures)
}

/// Raises the rate until the broker is overloaded.
fn steps(context: &Context, broker: &Broker, topic: &Topic) -> Result<Figures> {
    rustix::thread::set_current_timer_slack(NonZeroU64::new(1)).doing("make timers exact")?;
    let mut figures = Figures::default();
    for time in context.warm_ups(broker, false) {
        step(context, broker, topic, Schedule::new(RATES[2], time))?;
    }
    figures.set("highest_rate_per_s", 0.0);
    for rate in RATES {
        context.settle()?;
        let before = Reading::take(context, broker)?;
        let schedule = Schedule::new(rate, context.round() * 2 / 3);
        let Some((outcome, lateness)) = step(context, broker, topic, schedule)? else { break };
        figures.set_round(&format!("{rate}."), &outcome, &Reading::take(context, broker)?.since(before));
        figures.set_latencies(&format!("{rate}.sent_late_"), &lateness);
        if outcome.requests as f64 / outcome.elapsed.as_secs_f64() >= 0.95 * f64::from(rate) {
            figures.set("highest_rate_per_s", rate.into());
        }
    }
    Ok(figures)
}

/// Sends the requests of a schedule. Also returns how late they were sent. `None` if the broker is overloaded.
fn step(
    context: &Context,
    broker: &Broker,
    topic: &Topic,
    mut schedule: Schedule,
) -> Result<Option<(Outcome, Histogram<u64>)>> {
    let template = frames::produce(&topic.name, &Batch::filled(1 << 10, 100, context.now_ms()));
    let mut frame = template.head.clone();
    let mut calls = Calls::connect(broker.addr(), CONNECTIONS, &context.interrupted)?;
    let (mut latency, mut lateness) = (latencies(), latencies());
    let started = Instant::now();
    let deadline = schedule.due(schedule.total) + PATIENCE;
    while !schedule.is_done() {
        let now = started.elapsed();
        if now > deadline {
            return Err(format!("requests got no response within {} s", PATIENCE.as_secs()).into());
        }
        while let Some(number) = schedule.take(now) {
            template.patch(&mut frame, 0, (number % CONNECTIONS) as i32);
            calls.send(number % CONNECTIONS, number, &frame)?;
        }
        for answer in calls.wait_exactly(started + schedule.next_due().unwrap_or(deadline))? {
            expect_none("produce", frames::read_produced(&answer.frame).doing("produce")?.1)?;
            let due = started + schedule.answered(answer.tag);
            latency.saturating_record((answer.at - due).as_nanos() as u64);
            lateness.saturating_record((answer.sent - due).as_nanos() as u64);
        }
    }
    let requests = latency.len();
    let bytes = requests * template.batch_bytes as u64;
    let outcome = Outcome { elapsed: started.elapsed(), requests, bytes, latency, per_second: Vec::new() };
    Ok((!schedule.overloaded).then_some((outcome, lateness)))
}

/// When each request is due, and whether it can be sent. Times count from the start. The connections get the
/// requests in turn.
struct Schedule {
    rate: u32,
    total: usize,
    /// The number of requests that each connection has sent.
    sent: [usize; CONNECTIONS],
    in_flight: [u8; CONNECTIONS],
    overloaded: bool,
}

impl Schedule {
    fn new(rate: u32, time: Duration) -> Schedule {
        let total = (time.as_secs_f64() * f64::from(rate)).round() as usize;
        Schedule { rate, total, sent: [0; CONNECTIONS], in_flight: [0; CONNECTIONS], overloaded: false }
    }

    fn due(&self, number: usize) -> Duration {
        Duration::from_secs(number as u64) / self.rate
    }

    /// The earliest unsent request among the connections with a free slot.
    fn next(&self) -> Option<usize> {
        let free = (0..CONNECTIONS).filter(|&connection| self.in_flight[connection] < IN_FLIGHT);
        let first = free.map(|connection| self.sent[connection] * CONNECTIONS + connection).min();
        first.filter(|&number| number < self.total && !self.overloaded)
    }

    fn next_due(&self) -> Option<Duration> {
        self.next().map(|number| self.due(number))
    }

    /// The number of a request to send now.
    fn take(&mut self, now: Duration) -> Option<usize> {
        let number = self.next()?;
        if now.checked_sub(self.due(number))? > BACKLOG_MAX {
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

    fn take_all(schedule: &mut Schedule, now_ms: u64) -> Vec<usize> {
        std::iter::from_fn(|| schedule.take(Duration::from_millis(now_ms))).collect()
    }

    #[test]
    fn a_request_is_sent_when_it_is_due() {
        let mut schedule = Schedule::new(1000, Duration::from_millis(5));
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
        let mut schedule = Schedule::new(1000, Duration::from_secs(1));
        assert_eq!(take_all(&mut schedule, 500).len(), 80);
        assert_eq!(schedule.next_due(), None);
        schedule.answered(3);
        assert_eq!(take_all(&mut schedule, 600), [83]);
        assert_eq!(schedule.answered(83), Duration::from_millis(83));
    }

    #[test]
    fn a_long_backlog_ends_the_step() {
        let mut schedule = Schedule::new(1000, Duration::from_secs(5));
        assert_eq!(take_all(&mut schedule, 0), [0]);
        assert!(take_all(&mut schedule, 1002).is_empty());
        schedule.answered(0);
        assert!(schedule.is_done() && schedule.overloaded);
    }
}
