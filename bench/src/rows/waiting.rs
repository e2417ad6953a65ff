//! The cost of fetches that wait: for `fetch.min.bytes`, and on partitions without records.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
};

use crate::{
    calls::{Answer, Calls},
    client::{Topic, create_topic},
    frames::{self, Session, groups::expect_none},
    rows::{
        Context, Figures, Reading,
        fetch::Followers,
        followed,
        paced::{self, LIGHT, Load, Phase},
        wake,
    },
};

/// About 1 MiB a second.
const APPENDS: Load = Load { batch_bytes: 2 << 10, partitions: 1, ..LIGHT };
const IDLE_CONSUMERS: usize = 150;
const IDLE_PARTITIONS: i32 = 2000;
/// The default of Java's `fetch.max.wait.ms`.
const IDLE_WAIT: Duration = Duration::from_millis(500);
/// How long the broker may take to open all sessions.
const PATIENCE: Duration = Duration::from_secs(120);
const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;

/// The row `waiting-fetches`.
pub fn min_bytes(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        for (prefix, min_bytes) in [("1b.", 1), ("1mib.", 1 << 20)] {
            let topic = Topic::on(broker, &format!("{prefix}waiting"), APPENDS.partitions);
            let followers = Followers { per_partition: 30, min_bytes, wait_ms: 2000 };
            let batch = APPENDS.batch(context);
            let share = followed::follow(context, broker, &topic, &batch, followers, |broker, _| {
                context.settle()?;
                let ((phase, ()), samples) = paced::during(context, broker, &topic, APPENDS, || {
                    context.pause(context.warm_ups(broker, false).iter().sum())?;
                    Phase::of(context, broker, || context.pause(context.round() * 2))
                })?;
                samples.report(prefix, &phase, figures)
            })?;
            figures.set(format!("{prefix}consumed_share"), share);
        }
        figures.set_ratio("cpu_ratio", "1mib.broker_cpu_us_per_request", "1b.broker_cpu_us_per_request");
        Ok(())
    })
}

/// The row `idle-consumers`.
pub fn idle(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let [topic, alone, beside] = [("idle", IDLE_PARTITIONS), ("alone", 1), ("beside", 1)]
            .map(|(name, partitions)| Topic::on(broker, name, partitions));
        for topic in [&topic, &alone, &beside] {
            create_topic(context, broker, topic)?;
        }
        wake::rounds(context, broker, &alone, "alone.", figures)?;

        let mut consumers = IdleConsumers::open(context, broker, &topic)?;
        let done = AtomicBool::new(false);
        let fetches = AtomicU64::new(0);
        thread::scope(|scope| {
            let measuring = scope.spawn(|| {
                // The pair's rounds also warm up the broker for the round without the pair.
                let measured = wake::rounds(context, broker, &beside, "beside.", figures)
                    .and_then(|()| measure_idle(context, broker, &fetches, figures));
                done.store(true, Ordering::Relaxed);
                measured
            });
            consumers.poll(&done, &fetches).and(measuring.join().expect("measuring does not panic"))
        })?;
        figures.set("sessions", consumers.sessions.iter().filter(|session| session.id != 0).count() as f64);
        figures.set_ratio("delay_ratio", "beside.delivered_p50_ms", "alone.delivered_p50_ms");
        Ok(())
    })
}

fn measure_idle(
    context: &Context,
    broker: &Broker,
    fetches: &AtomicU64,
    figures: &mut Figures,
) -> Result<()> {
    let before = Reading::take(context, broker)?;
    let time = context.round() * 2;
    fetches.store(0, Ordering::Relaxed);
    context.pause(time)?;
    let fetches = fetches.load(Ordering::Relaxed) as f64;
    let used = Reading::take(context, broker)?.since(before);
    let seconds = time.as_secs_f64();
    figures.set("idle.requests_per_s", fetches / seconds);
    figures.set("idle.cpu_percent", used.broker_cpu.as_secs_f64() * 100.0 / seconds);
    figures.set("idle.broker_cpu_us_per_request", used.broker_cpu.as_secs_f64() * 1e6 / fetches);
    figures.set_threads("idle.", &used, seconds, fetches, 0.0);
    Ok(())
}

/// Consumers of all partitions of an empty topic. Each has a connection, and one fetch in flight.
struct IdleConsumers<'a> {
    calls: Calls<'a>,
    topic: &'a Topic,
    sessions: [Session; IDLE_CONSUMERS],
}

impl<'a> IdleConsumers<'a> {
    /// Connects, and asks for the sessions one after the other.
    fn open(context: &'a Context, broker: &Broker, topic: &'a Topic) -> Result<IdleConsumers<'a>> {
        let calls = Calls::connect(broker.addr(), IDLE_CONSUMERS, &context.interrupted)?;
        let mut consumers = IdleConsumers { calls, topic, sessions: [Session::default(); IDLE_CONSUMERS] };
        let deadline = Instant::now() + PATIENCE;
        for consumer in 0..IDLE_CONSUMERS {
            consumers.send(consumer, Duration::ZERO)?;
            let answer = loop {
                match consumers.calls.wait(deadline)?.pop() {
                    Some(answer) => break answer,
                    None if Instant::now() < deadline => {}
                    None => return Err(format!("opening the sessions took over {PATIENCE:?}").into()),
                }
            };
            consumers.receive(&answer)?;
        }
        Ok(consumers)
    }

    /// Fetches until `done` is set, and counts the responses. The first fetches are evenly spread over one wait.
    fn poll(&mut self, done: &AtomicBool, fetches: &AtomicU64) -> Result<()> {
        let mut unstarted = 0..IDLE_CONSUMERS;
        let mut due = Instant::now();
        while !done.load(Ordering::Relaxed) {
            if Instant::now() >= due {
                unstarted.next().map(|consumer| self.send(consumer, IDLE_WAIT)).transpose()?;
                due += if unstarted.is_empty() { PATIENCE } else { IDLE_WAIT / IDLE_CONSUMERS as u32 };
            }
            for answer in self.calls.wait(due)? {
                self.receive(&answer)?;
                fetches.fetch_add(1, Ordering::Relaxed);
                self.send(answer.tag, IDLE_WAIT)?;
            }
        }
        Ok(())
    }

    fn send(&mut self, consumer: usize, wait: Duration) -> Result<()> {
        let Topic { name, partitions, .. } = self.topic;
        let frame =
            frames::fetch_in_session(name, *partitions, self.sessions[consumer], wait.as_millis() as i32);
        self.calls.send(consumer, consumer, &frame)
    }

    /// Like Java's consumer, asks for a new session if the broker has refused or evicted one.
    fn receive(&mut self, answer: &Answer) -> Result<()> {
        let (code, id) = frames::read_session(&answer.frame).doing("fetch")?;
        let session = &mut self.sessions[answer.tag];
        if code == FETCH_SESSION_ID_NOT_FOUND {
            *session = Session::default();
            return Ok(());
        }
        expect_none("fetch", code)?;
        *session = Session { id, epoch: if id == 0 { 0 } else { session.epoch + 1 } };
        Ok(())
    }
}
